//! Host names, the order of the first starts, setup steps, helpers and health checks.

use afterimage_prerequisites::{program, require};

use super::images::{file, node, with_base_image};
use super::{KILL, REPLAY, cluster_file, toy};

/// A server on `[::]` that answers each connection with its host name.
const SERVE: &str = "exec nc -ll -p 80 -e hostname";

fn table(header: &str, keys: &str, script: &str) -> String {
    format!("{header}\nimage = 'base'\n{keys}\ncommand = '''{script}'''\n")
}

const REACHED: &str = r#"echo '{"antithesis_assert": {"message": "works", "id": "works", "assert_type": "reachability", "display_type": "Reachable", "hit": true, "must_hit": true, "condition": true}}' >>$ANTITHESIS_SDK_LOCAL_OUTPUT"#;

#[test]
fn machines_start_in_their_order_and_the_faults_wait_for_the_last() {
    let shell = require!(with_base_image());
    let after_second = |name| format!("sleep 1; echo '>' {name}");
    let tables = [
        table(
            "[[node]]",
            "hostname = 'db{id}'\naliases = ['db']\nafter = ['store']",
            &format!("{}; {SERVE}", after_second("node $(nc store 80)")),
        ),
        table(
            "[[helper]]",
            "hostname = 'store'\nhealth = 'test -e /up'",
            &format!("(sleep 2; echo '> helper'; touch /up) & {SERVE}"),
        ),
        table(
            "[[setup]]",
            "",
            "[ -e /tried ] || { touch /tried; exit 1; }; echo '>' setup {nodes} $(nc db 80) $(nc n1 80)",
        ),
        table("[[setup]]", "", &after_second("second")),
        table(
            "[[client]]",
            "",
            &format!("echo '> client'; {REACHED}; exec sleep 9999"),
        ),
        table("[ready]", "", &after_second("ready")),
    ];
    let lines = shell.printed(
        &file(&tables.concat()).replace("'5s'", "'20s'"),
        "s1 @0 kill n1 down=50",
    );
    let expected = [
        "helper",
        "node store",
        "setup db1 db1 db1",
        "second",
        "client",
        "ready",
        "node store",
    ];
    assert_eq!(lines, expected);
    shell.prints(REPLAY, 3, &["machines n1 is db1, h1 is store"]);
}

#[test]
fn a_start_that_does_not_end_names_what_it_waits_for() {
    let shell = require!(with_base_image());
    let server = table("[[node]]", "", SERVE);
    for (tables, expected) in [
        (
            server.clone() + &table("[setup]", "", "echo no table; false"),
            "the step setup has not succeeded within 5000 ms of the start setup | no table",
        ),
        (
            table("[[node]]", "health = 'echo sick; false'", SERVE) + &table("[setup]", "", "true"),
            "the `health` of n1 has not succeeded within 5000 ms of the start: sick",
        ),
        (
            server.clone() + &table("[[node]]", "health = 'false'\nafter = ['n1']", SERVE),
            "`start_limit` is over, of which n2 spent",
        ),
        (
            table("[[node]]", "", "true"),
            "or be a [[setup]] if it only runs once",
        ),
        (
            server + &table("[[helper]]", "", "exit 3"),
            "the helper h1 has ended (exit status: 3)",
        ),
    ] {
        shell.replays(&file(&tables), "", 3, &[expected]);
    }
    for (tables, expected) in [
        (
            table("[[node]]", "after = ['db']", SERVE),
            "line 7: no node, helper, client or setup step is called db",
        ),
        (
            table("[[node]]", "after = ['h1']", SERVE)
                + &table("[[helper]]", "after = ['n1']", SERVE),
            "h1 and n1 would wait for each other",
        ),
        (
            table("[[node]]", "count = 2\nhostname = 'db'", SERVE),
            "another machine is called db",
        ),
        (
            table("[[node]]", "hostname = 'a b'", SERVE),
            "a host name has",
        ),
        (
            table("[[node]]", "takes_faults = true", SERVE),
            "only helpers have `takes_faults`",
        ),
    ] {
        shell.put_cluster(&file(&tables), "");
        shell.refuses(REPLAY, expected);
    }
}

#[test]
fn a_node_must_be_healthy_again_after_the_faults_unless_it_is_exempt() {
    let shell = require!(with_base_image());
    let script =
        format!("[ -e /data/old ] && rm /data/well || touch /data/old /data/well; {SERVE}");
    let tables = file(&table("[[node]]", "health = 'test -e /data/well'", &script));
    shell.replays(&tables, "", 0, &[]);
    shell.replays(
        &tables,
        KILL,
        1,
        &["fail(serves-again)", "the `health` of n1 has not succeeded"],
    );
    shell.put_cluster(&(tables + "serves = 'as-leader'"), KILL);
    shell.runs_to_its_end(REPLAY);
}

#[test]
fn a_helper_stays_with_the_larger_side_and_takes_faults_only_on_request() {
    let shell = require!(with_base_image());
    let asks =
        "(while sleep 0.2; do timeout 1 nc h1 80 >/dev/null || echo '>' {name} alone; done &)";
    let nodes = node("base", asks).repeat(3);
    let helper = |keys| {
        table(
            "[[helper]]",
            keys,
            &format!("echo '>' helper {{nodes}}; {SERVE}"),
        )
    };
    let plan = |nodes: u32, step: &str| {
        format!("plan 4\nscenario toy\ncluster nodes={nodes} duration_ms=4000\ns1 @0 {step}")
    };
    let trace = || shell.runs_to_its_end(&format!("{REPLAY} --trace"));
    shell.put("toy.toml", &file(&(nodes.clone() + &helper(""))));
    for alone in ["n1", "n2", "n3"] {
        shell.put("a.plan", &plan(3, &format!("partition {alone} for=3000")));
        let trace = trace();
        let lost = ["n1", "n2", "n3"].map(|node| trace.contains(&format!("> {node} alone")));
        assert_eq!(
            lost,
            ["n1", "n2", "n3"].map(|node| node == alone),
            "{trace}"
        );
    }
    shell.put(
        "toy.toml",
        &file(&(nodes + &helper("takes_faults = true\nhostname = 'h1'"))),
    );
    shell.put("a.plan", &plan(4, "kill n4 down=50"));
    assert_eq!(trace().matches("> helper n1,n2,n3\n").count(), 2);
    // It has the only copy of its data.
    shell.put("a.plan", &plan(4, "wipe n4 down=50"));
    assert!(
        shell
            .sh(&format!("afterimage {REPLAY} --trace || true"), 0)
            .contains("no minority")
    );
}

#[test]
fn a_program_of_the_host_has_its_name_a_health_check_and_its_limits() {
    let shell = require!(toy());
    require!(program("getent"));
    let keys = "[[node]]\nhostname = 'db'\nhealth = 'echo \">\" $(getent hosts db) $(cat /sys/fs/cgroup/memory.max) \
                $(stat -fc %T /sys/fs/cgroup) $(grep -c cgroup2 /proc/self/mountinfo) $(grep -c \"open files\" /proc/self/limits)'";
    let lines = shell.printed(
        &cluster_file("register", 1, "").replace("[[node]]", keys),
        "",
    );
    assert_eq!(lines.last().unwrap(), "10.0.0.1 db n1 max cgroup2fs 1 1");
}
