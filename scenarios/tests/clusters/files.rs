//! Cluster files, the seed files that contain them, and the consent that their commands need.

use afterimage_prerequisites::require;

use super::{KILL, cluster_file, toy};
use crate::shell::Shell;

const GOLDEN: &str = include_str!("../golden/cluster-1.toml");

#[test]
fn a_mistake_is_refused_with_its_line() {
    let shell = Shell::new();
    let good = "version = 1\nmodel = 'kv'\n#top\n[[node]]\ncommand = ['true']\n#node\n[[client]]\ncommand = 'sh c.sh'\n#client";
    for (old, new, expected) in [
        ("version = 1", "version = 2\nnew = 1", "line 1: version 2"),
        ("version = 1", "", "missing field `version`"),
        ("'kv'", "'tree'", "line 2: unknown model `tree`"),
        (
            "'kv'",
            "'list-append'",
            "line 2: the model list-append needs `isolation`",
        ),
        (
            "#top",
            "isolation = 'serializable'",
            "line 3: `isolation` is for the model list-append",
        ),
        (
            "#top",
            "isolation = 'strong'",
            "line 3: the isolation level is read-committed,",
        ),
        ("'kv'", "'set'", "line 2: this model needs [final]"),
        ("#top", "fault = []", "line 3: unknown field `fault`"),
        (
            "#top",
            "faults = ['fire']",
            "line 3: unknown variant `fire`",
        ),
        (
            "#top",
            "faults = ['partition']",
            "line 3: `faults` has no fault",
        ),
        ("#top", "start_limit = '0s'", "line 3: a limit is"),
        ("#top", "call_limit = 0", "line 3: `call_limit` is at least"),
        ("#node", "serves = 'no'", "line 6: unknown variant `no`"),
        ("#client", "serves = 'never'", "line 9: only nodes have"),
        ("['true']", "[]", "line 5: `command` is empty"),
        ("['true']", "['true', 1.5]", "line 5: `command` must be"),
        ("['true']", "['no-such']", "line 5: no executable `no-such`"),
        ("#node", "count = 8", "line 6: a cluster has 1 to 7 nodes"),
        ("#node", "count = 0", "line 6: a cluster has 1 to 7 nodes"),
        ("#node", "data = 'd'", "line 6: `data` must be an absolute"),
        ("#node", "env = { 'A=' = '' }", "line 6: a variable needs"),
        ("#client", "data = '/d'", "line 9: only nodes have `data`"),
    ] {
        shell.put("a.toml", &good.replace(old, new));
        shell.refuses("cluster a.toml", expected);
    }
    shell.put("a.toml", good);
    shell.put("c.sh", "true");
    for line in [
        "cluster a.toml --json a.toml",
        "cluster a.toml --junit c.sh",
        "shrink 1 --cluster a.toml -o a.toml",
    ] {
        shell.refuses(line, "is an input of this command");
    }
}

#[test]
fn a_file_from_windows_is_read() {
    let file = cluster_file("register", 1, "").replace('\n', "\r\n");
    require!(toy()).replays(&format!("\u{feff}{file}"), KILL, 0, &[]);
}

#[test]
fn stored_commands_run_only_with_consent() {
    let shell = require!(toy());
    shell.sh("mkdir -p seeds other/seeds; cp toy other", 0);
    shell.put("seeds/a.toml", GOLDEN);
    let needs_consent = |line: &str| {
        shell.refuses(
            line,
            "add --trust-cluster. The commands: BUG=late-sync ./toy server",
        );
    };
    shell.prints("regress --trust-cluster", 0, &["was written: ./toy"]);
    for command in ["replay", "shrink", "keep", "regress", "renew"] {
        needs_consent(&format!("{command} seeds/a.toml"));
    }
    shell.put("toy.toml", GOLDEN.split("\"\"\"\n").nth(1).unwrap());
    shell.put(
        "log",
        "  portable  afterimage replay 1 --cluster toy.toml --trust-cluster",
    );
    shell.prints("keep - < log", 2, &["add --trust-cluster"]);

    shell.text("replay seeds/a.toml --cluster toy.toml", 1);
    shell.text("regress", 0);
    shell.put("other/seeds/a.toml", GOLDEN);
    needs_consent("regress other/seeds");
    shell.put("seeds/a.toml", &GOLDEN.replace("sleep 999", "sleep 998"));
    needs_consent("regress");
    shell.put(
        "seeds/a.toml",
        &GOLDEN.replacen("version = 1", "version = 2", 1),
    );
    shell.refuses("regress", "line 17: version 2 of `cluster`");
}

#[test]
fn a_plan_that_misses_its_bug_is_renewed() {
    let shell = require!(toy());
    shell.sh("mkdir seeds", 0);
    shell.put("seeds/a.toml", &GOLDEN.replace("s202 @300", "s202 @340"));
    shell.prints(
        "renew seeds --trust-cluster --budget 30 --jobs 1",
        0,
        &["renewed after"],
    );
    shell.text("regress --trust-cluster", 0);
}

#[test]
fn a_kept_plan_says_what_no_longer_hits() {
    let shell = require!(toy());
    let fixed = GOLDEN
        .replace("late-sync", "")
        .replace("\"..\"", "'.'")
        .replace("fail(acked-durable)", "pass");
    shell.put(
        "a.toml",
        &format!(
            "reaches = ['power-cut']\n{}",
            fixed.replace("=none", "=999#")
        ),
    );
    shell.prints(
        "regress a.toml --trust-cluster",
        0,
        &["s201 had no effect", "its `keep=` names"],
    );
}

#[test]
fn a_command_has_its_own_path_and_may_have_numbers() {
    let shell = require!(toy());
    shell.sh(
        "mkdir bin; printf '#!/bin/sh\necho own $1 $A $B' > script; install script bin/true",
        0,
    );
    let node = "[[node]]\ncommand = ['true', 1]\nenv = { PATH = 'bin', A = 2, B = false }";
    shell.replays(
        &(cluster_file("set", 1, "") + node),
        KILL,
        3,
        &["n2 | own 1 2 false"],
    );
}
