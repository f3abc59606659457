//! Wiped disks and flipped bits: what a damaged node may do, and what the others must.

use afterimage_prerequisites::require;

use super::{cluster_file, toy};
use crate::shell::Shell;

const PROXY: &str = "exec ./toy proxy 10.0.0.1";
const ROT: &str = "s1 @950 rot n2 file=sum";

/// A node that does `on_damage` unless its file `sum` is intact, and then `rest`.
fn checking(on_damage: &str, rest: &str) -> String {
    let check = format!(
        "[ -e /data/sum ] || echo intact > /data/sum; grep -qx intact /data/sum || {on_damage}"
    );
    format!("[[node]]\ncommand = '{check}; {rest}'\nenv = {{ BUG = '' }}\n")
}

/// The client asks the server n1 and the node n2 in turn. n3 is a server that nobody needs.
fn with_proxies(on_damage: &str) -> String {
    cluster_file("set", 1, "").replace(r#""add""#, "'add', '10.0.0.2'")
        + &checking(on_damage, PROXY)
        + &checking("true", "exec ./toy server")
        + "serves = 'never'\n[ready]\ncommand = 'BUG= ./toy final read 10.0.0.3'\n"
}

impl Shell {
    /// Like `replays`, in the version of plans that has `wipe`.
    #[track_caller]
    fn damages(&self, file: &str, steps: &str, status: i32, expected: &[&str]) -> String {
        self.put_cluster(file, steps);
        self.put("a.plan", &self.read("a.plan").replace("plan 1", "plan 2"));
        self.prints(super::REPLAY, status, expected)
    }
}

#[test]
fn a_damaged_node_may_exit_hang_or_refuse_its_clients() {
    let shell = require!(toy());
    for (on_damage, rule, warns) in [
        ("exit 9", "node-restarts", true),
        ("sleep 999", "serves-again", true),
        ("export BUG=never-serves", "serves-again", false),
    ] {
        let file = with_proxies(on_damage);
        let text = shell.damages(&file, ROT, 0, &[]);
        assert_eq!(text.contains("did not come back"), warns, "{text}");
        assert_eq!(super::has_gap(&text), warns, "{text}");
        // Now n2 spoils its own file, and the damage is elsewhere.
        let file = file.replace(PROXY, &format!("echo > /data/sum; {PROXY}"));
        let steps = "s1 @950 rot n3 file=sum\ns2 @950 kill n2";
        shell.damages(&file, steps, 1, &[rule, "n2"]);
    }
    let segfaults = with_proxies("kill -SEGV $$");
    shell.damages(&segfaults, ROT, 1, &["node-restarts", "SIGSEGV"]);
}

#[test]
fn an_action_may_need_a_damaged_node() {
    let shell = require!(toy());
    let action =
        "[[action]]\nname = 'a'\ntimeout = '1s'\ncommand = 'BUG= ./toy final read 10.0.0.2'";
    let file = with_proxies("exit 9") + action;
    let steps = format!("{ROT}\ns2 @960 act n1 name=a\ns3 @970 act n1 name=a");
    let expected = [
        "the action `a` was given up",
        "s2 had no effect: the action never succeeded",
        "its step 1 kept failing (exit status: ",
        "s3 had no effect: skipped: the operator has given up `a`",
    ];
    shell.damages(&file, &steps, 3, &expected);
}

#[test]
fn a_damaged_node_that_serves_again_excuses_only_an_action_for_itself() {
    let shell = require!(toy());
    let action = "[[action]]\nname = 'a'\ntimeout = '1s'\ncommand = 'exit 4'";
    for (on_damage, target, expected) in [
        ("true", "n3", "the action `a` for n3 has not succeeded"),
        ("true", "n2", "the action `a` was given up"),
        (
            "export BUG=never-serves",
            "n3",
            "the action `a` was given up",
        ),
    ] {
        let steps = format!("{ROT}\ns2 @990 act {target} name=a");
        shell.damages(&(with_proxies(on_damage) + action), &steps, 3, &[expected]);
    }
}

#[test]
fn a_damaged_node_must_not_return_wrong_data() {
    let shell = require!(toy());
    let file = with_proxies("true");
    let wiped = ["elements-kept", "n1 is stopped, and its disk is wiped"];
    shell.damages(&file, "s1 @500 wipe n1", 1, &wiped);
    let flipped = ["elements-", "a bit of its disk flips (rot in log"];
    shell.damages(&file, "s1 @500 rot n1 sector=0 bit=20", 1, &flipped);
    shell.put("toy.toml", &format!("faults = ['wipe']\n{file}"));
    let line = "cluster toy.toml --seeds 9 --jobs 1 --no-shrink";
    shell.prints(line, 1, &wiped);
}

#[test]
fn the_other_nodes_must_serve_without_a_damaged_one() {
    let shell = require!(toy());
    let server = r#"["./toy", "server"]"#;
    let needs_n2 = cluster_file("set", 1, "").replace(server, "'./toy server 10.0.0.2'")
        + &checking("exit 9", "exec ./toy server").repeat(2)
        + "[ready]\ncommand = 'BUG= ./toy final read 10.0.0.3'\n";
    shell.damages(&needs_n2, ROT, 1, &["serves-again"]);
}

#[test]
fn damage_and_actions_together_leave_a_majority() {
    let shell = require!(toy());
    let renew = "steps = ['stop', 'wipe', { command = 'sleep 0.1' }, 'start']";
    let file = with_proxies("exit 9") + &format!("[[action]]\nname = 'renew'\n{renew}");
    let steps = "s1 rot n2 file=none\ns2 rot n2 file=sum\ns3 wipe n3\ns4 act n3 name=renew\n\
                 s5 @300 act n2 name=renew\ns6 @350 wipe n2\ns7 @350 wipe n3\ns8 @900 wipe n3";
    let expected = [
        "s1 had no effect: skipped: nothing to damage",
        "s3 had no effect: skipped: with n3, the damaged nodes would be no minority",
        "s4 had no effect: skipped: too few undamaged nodes would be left without n3",
        "s6 had no effect: skipped: an action is changing n2",
        "s7 had no effect: skipped: with n3",
    ];
    let text = shell.damages(&file, steps, 3, &expected);
    assert_eq!(text.matches("had no effect: ").count(), 5, "{text}");
}

#[test]
fn a_damaged_node_does_not_return_beside_another() {
    let shell = require!(toy());
    let file = with_proxies("true")
        + &checking("true", PROXY)
        + "[[action]]\nname = 'remove'\nsteps = ['stop']\n\
           [[action]]\nname = 'add'\ntarget = 'spare'\nsteps = ['start']";
    let steps = "s1 wipe n4\ns2 act n4 name=remove\ns3 @100 act n4 name=add\n\
                 s4 @200 act n4 name=remove\ns5 @300 wipe n3\ns6 @400 act n4 name=add";
    let expected = ["s6 had no effect: skipped: with n4, the damaged nodes would be no minority"];
    let text = shell.damages(&file, steps, 3, &expected);
    assert_eq!(text.matches("had no effect: ").count(), 1, "{text}");
}
