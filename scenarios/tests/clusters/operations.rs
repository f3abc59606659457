//! What operators do: actions, spares and upgrades.

use afterimage_prerequisites::{program, require};

use super::{KILL, REPLAY, cluster_file, toy};
use crate::shell::Shell;

const GOLDEN: &str = include_str!("../golden/cluster-1-operations.toml");
const ACT: &str = "s1 @300 act n1 name=a";

fn action(name: &str, keys: &str) -> String {
    format!("[[action]]\nname = '{name}'\nenv = {{ BUG = '' }}\n{keys}\n")
}

/// One server, and the action `a`.
fn with_action(keys: &str) -> String {
    cluster_file("set", 1, "") + &action("a", keys)
}

impl Shell {
    /// Returns the trace of a plan with these steps, with single spaces.
    #[track_caller]
    fn traces(&self, file: &str, steps: &str, status: i32, expected: &[&str]) -> String {
        self.put_cluster(file, steps);
        let trace = self.prints(&format!("{REPLAY} --trace"), status, expected);
        Vec::from_iter(trace.split_whitespace()).join(" ")
    }
}

#[test]
fn a_command_is_repeated_until_it_succeeds() {
    let shell = require!(toy());
    // The tenth number is written after more than a second.
    let command =
        "command = 'echo for {name} on $(uname -n); ./toy final read {address} | grep -q ,10,'";
    let expected = [
        "for n1 on operator",
        "the command has ended (exit status: 1)",
        "`a` has succeeded",
    ];
    shell.traces(&with_action(command), ACT, 0, &expected);
}

#[test]
fn the_recovery_is_checked_after_the_last_action() {
    let shell = require!(toy());
    // The only node is away for longer than `recovery_limit`, twice.
    let file = with_action("steps = ['stop', { command = 'sleep 6' }, 'start']");
    let steps = format!("{ACT}\ns2 @400 act n1 name=a");
    let trace = shell.traces(&file, &steps, 0, &[]);
    assert_eq!(trace.matches("`a` has succeeded").count(), 2, "{trace}");
}

#[test]
fn an_action_that_never_succeeds_is_reported() {
    let shell = require!(toy());
    let failing = with_action("timeout = '1s'\ncommand = 'echo no quorum; exit 4'");
    let mistake =
        "even without faults, the action `a` for n1 has not succeeded (exit status: 4: no quorum)";
    let steps = format!("{ACT}\ns2 @300 act n1 name=a\ns3 @300 kill n1");
    shell.replays(&failing, &steps, 3, &[mistake]);
    shell.put("toy.toml", &format!("faults = ['kill']\n{failing}"));
    shell.prints("cluster toy.toml --seeds 1", 3, &[mistake]);
    // The node stays stopped, and the explanation says why.
    let hanging = with_action("timeout = '1s'\nsteps = ['stop', { command = 'sleep 9' }, 'start']");
    let expected = ["serves-again", "gives up the action a", "no end within"];
    shell.replays(&hanging, ACT, 1, &expected);
    let unknown = ["the cluster file has no action `b`"];
    shell.replays(&failing, "s1 act n1 name=b", 2, &unknown);
}

#[test]
fn an_action_that_a_fault_blocks_for_good_is_a_failure() {
    let shell = require!(toy());
    let check = "{ command = '! grep -q xx /data/starts || ! echo unhealthy', on = 'target' }";
    let server = "[[node]]\ncommand = 'printf x >> /data/starts; BUG= exec ./toy server'\n";
    let file = cluster_file("set", 1, "")
        + &format!("{server}serves = 'never'\n").repeat(2)
        + "[ready]\ncommand = 'for n in 2 3; do BUG= ./toy final read 10.0.0.$n || exit; done'\n"
        + &action(
            "a",
            &format!("timeout = '1s'\nsteps = ['stop', {check}, 'start']"),
        );
    let act = "s3 @600 act n2 name=a";
    shell.replays(&file, act, 0, &[]);
    let steps = format!("s1 @100 kill n2 down=50\n{act}");
    let expected = "the action `a` for n2 has not succeeded (exit status: 1: unhealthy)";
    shell.replays(&file, &steps, 1, &["fail(serves-again)", expected]);
}

#[test]
fn a_node_is_restored_on_its_own_disk() {
    let shell = require!(toy());
    shell.put(
        "restore",
        r#"sleep 0.2
        for number in $(./toy final read 10.0.0.2 | sed -n 's/.*\[\(.*\)\].*/\1/p' | tr , ' '); do
            printf "\\$(printf %o $number)\\0\\0\\0"
        done > /data/log && sync /data/log /data"#,
    );
    let file = |place: &str| {
        let restore = format!("{{ command = 'sh restore', on = '{place}' }}");
        cluster_file("set", 2, "").replace(r#""read", "10.0.0.2""#, "'read', '10.0.0.1'")
            + &action(
                "a",
                &format!("steps = ['stop', 'wipe', {restore}, 'start']"),
            )
    };
    // A power cut interrupts the first attempt.
    let steps = format!("{ACT}\ns2 @400 crash n1 down=60000");
    shell.traces(&file("target"), &steps, 0, &["s2 n1: power cut"]);
    let expected = ["elements-kept", "The operator begins the action a for n1"];
    shell.replays(&file("operator"), ACT, 1, &expected);
}

/// n2 and n3 serve nobody, and exit when `leave` tells them to.
fn with_members(shell: &Shell, steps: &str) -> String {
    shell.put("leave", r#"printf 'c\0\0\0' > /dev/tcp/$1/7000; sleep 0.2"#);
    let member = "[[node]]\ncommand = 'BUG=exits exec ./toy server'\nserves = 'never'\n";
    let ready = "export BUG=; ./toy final read 10.0.0.2 && ./toy final read 10.0.0.3";
    cluster_file("set", 1, "")
        + &member.repeat(2)
        + &format!("[ready]\ncommand = '{ready}'\n")
        + &action("a", &format!("steps = [{steps}]"))
}

#[test]
fn only_the_target_may_exit_and_only_during_its_removal() {
    let shell = require!(toy());
    require!(program("bash"));
    let leave = |node: &str, may_exit: bool| {
        format!("{{ command = 'bash leave {node}', may_exit = {may_exit} }}")
    };
    let (allowed, forbidden) = (leave("{address}", true), leave("{address}", false));
    let remove = "s1 @900 act n2 name=a";
    let file = with_members(&shell, &format!("{allowed}, 'stop'"));
    let trace = shell.traces(&file, remove, 0, &["too many numbers"]);
    assert!(!super::has_gap(&trace), "{trace}");
    let harmless = "{ command = 'true', may_exit = true }, 'stop'";
    let wait = "{ command = 'sleep 1; ./toy final read {address}' }";
    for (steps, node) in [
        (format!("{forbidden}, 'stop'"), "n2"),
        (format!("{}, 'stop'", leave("10.0.0.3", true)), "n3"),
        (format!("{forbidden}, {harmless}"), "n2"),
        (format!("{harmless}, 'start', {wait}, {forbidden}"), "n2"),
    ] {
        let expected = ["node-stays-up", &format!("{node} has exited by itself")];
        shell.replays(&with_members(&shell, &steps), remove, 1, &expected);
    }
}

#[test]
fn a_spare_runs_only_between_its_addition_and_its_removal() {
    let shell = require!(toy());
    let file = cluster_file("set", 1, "").replace(r#""add""#, "'add', '10.0.0.2'")
        + "[[node]]\nspare = true\ncommand = 'BUG= exec ./toy proxy 10.0.0.1'\n"
        + &action("add", "target = 'spare'\nsteps = ['start']")
        + &action("remove", "steps = ['stop']");
    let text = shell.replays(&file, KILL, 0, &[", n2 0"]);
    assert!(!super::has_gap(&text), "{text}");
    let add = "s1 @100 act any name=add";
    let text = shell.replays(&file, add, 0, &["served n1"]);
    assert!(!text.contains(", n2 0"), "{text}");
    // By then, n2 has served side by side with n1.
    let remove = format!("{add}\ns2 @100 await n2 until=commits nth=6\ns3 @100 act n2 name=remove");
    shell.replays(&file, &remove, 0, &[]);
    let unfit = "s1 act n1 name=add\ns2 act n2 name=remove\ns3 act n1 name=remove\ns4 jump n2";
    let expected = [
        "s1 had no effect: skipped: n1 is switched on",
        "s2 had no effect: skipped: n2 is switched off",
        "s3 had no effect: skipped: too few nodes would be left",
        "s4 had no effect: skipped: n2 is switched off",
        "the action `add` was skipped each time",
    ];
    shell.replays(&file, unfit, 3, &expected);
}

#[test]
fn adapters_ask_only_the_nodes_that_are_switched_on() {
    let shell = require!(toy());
    require!(program("/usr/bin/python3"));
    shell.put("adapter.py", include_str!("adapter.py"));
    let file = "version = 1\nmodel = 'set'\n[[node]]\ncommand = 'BUG= exec ./toy server'\n\
                [[node]]\nspare = true\ncommand = 'BUG= exec ./toy proxy 10.0.0.1'\n\
                [[adapter]]\ncount = 1\ncommand = 'BUG= exec /usr/bin/python3 -S adapter.py'\n"
        .to_owned()
        + &action("add", "target = 'spare'\nsteps = ['start']");
    shell.put_cluster(&file, "s1 @900 act any name=add");
    let trace = shell.prints(&format!("{REPLAY} --trace --history h"), 0, &[]);
    let (before, _) = trace.split_once("`add` begins").unwrap();
    let history = shell.read("h");
    let invocations = history.lines().filter(|line| line.contains("invoke"));
    let asks_spare = Vec::from_iter(invocations.map(|line| line.contains(r#""node":"n2""#)));
    let (early, late) = asks_spare.split_at(before.matches(" invoke ").count());
    assert!(early.len() > 3 && !early.contains(&true), "{history}");
    assert!(late.contains(&true), "{history}");
}

#[test]
fn an_action_may_aim_at_the_leader_or_at_a_follower() {
    let shell = require!(toy());
    let file = cluster_file("set", 2, "")
        + "[leader]\ncommand = 'echo n2; sleep 999'\n"
        + &action("lead", "target = 'leader'\ncommand = 'echo leader {name}'")
        + &action(
            "follow",
            "target = 'follower'\ncommand = 'echo standby {name}'",
        );
    let steps = "s1 @300 act any name=lead\ns2 @300 act any name=follow";
    shell.traces(&file, steps, 0, &["leader n2", "standby n1"]);
}

fn with_upgrade(bug: &str) -> String {
    let upgrade = format!("[[node]]\nupgrade = 'echo second; BUG={bug} exec ./toy server'");
    cluster_file("set", 1, "").replace("[[node]]", &upgrade)
}

#[test]
fn an_upgraded_node_keeps_its_disk_and_its_second_command() {
    let shell = require!(toy());
    let steps = "s1 @100 kill n1 down=50\ns2 @300 upgrade n1 down=50\ns3 @600 kill n1 down=50";
    let trace = shell.traces(&with_upgrade(""), steps, 0, &[]);
    let (before, after) = trace.split_once("killed for its upgrade").unwrap();
    let starts = [before, after].map(|part| part.matches("log second").count());
    assert_eq!(starts, [0, 2], "{trace}");
    let expected = ["node-restarts", "n1 starts with its upgrade command"];
    shell.replays(&with_upgrade("no-restart"), steps, 1, &expected);
    let without = ["skipped: n1 has no `upgrade`"];
    shell.replays(&cluster_file("set", 1, ""), steps, 3, &without);
}

#[test]
fn generated_plans_find_a_bad_upgrade_without_any_fault() {
    let shell = require!(toy());
    let file = format!("faults = []\n{}", with_upgrade("no-restart"));
    shell.put("toy.toml", &file);
    let line = "cluster toy.toml --seeds 1 --no-shrink";
    shell.prints(line, 1, &["node-restarts"]);
}

#[test]
fn a_harmful_action_is_found_shrunk_and_replayed() {
    let shell = require!(toy());
    shell.put("compact", "truncate -s 4 /data/log");
    let compact = "steps = ['stop', { command = 'sh compact', on = 'target' }, 'start']";
    let file = with_action(compact) + &action("harmless", "command = 'true'");
    shell.put("toy.toml", &format!("faults = ['reset']\n{file}"));
    let report = shell.json("cluster toy.toml --seeds 3 --jobs 1", 1);
    let failure = &report["failures"][0];
    let seed_file = failure["file"].as_str().unwrap();
    let text = shell.read(seed_file);
    assert_eq!(failure["shrunk"]["steps"], 1, "{text}");
    assert!(text.contains(" act n1 name=a\n"), "{text}");
    let replay = format!("replay {seed_file}");
    assert_eq!(shell.json(&replay, 1)["detail"], failure["detail"]);
    shell.put("compact", "true");
    shell.prints(
        &replay,
        0,
        &["changed since the file was written", " compact"],
    );
}

#[test]
fn each_stored_command_is_shown_before_it_may_run() {
    let shell = require!(toy());
    shell.sh("mkdir seeds", 0);
    shell.put("seeds/a.toml", GOLDEN);
    for command in [
        "BUG=upgraded ./toy server",
        "BUG=add ./toy final read 10.0.0.1",
        "touch /data/n4",
        "echo leave n3",
        "echo compact n2",
    ] {
        shell.refuses("regress", command);
    }
    shell.prints("regress --trust-cluster", 0, &["1 passed"]);
}

#[test]
fn a_mistake_in_an_action_is_refused_with_its_line() {
    let shell = Shell::new();
    let good = "version = 1\nmodel = 'kv'\n#top\n[[node]]\ncommand = 'true'\n#node\n\
                [[client]]\ncommand = 'true'\n#client\n[[action]]\nname = 'a'\nsteps = [\n'stop',\n'start',\n]\n#action";
    let other = "[[action]]\nname = 'a'\ncommand = 'true'";
    let spare = "[[node]]\ncommand = 'true'\nspare = true";
    for (old, new, expected) in [
        ("'a'", "'a b'", "line 11: a name is 1 to 32 of"),
        ("#action", other, "line 17: there is another action `a`"),
        (
            "#action",
            "command = 'true'",
            "line 11: an action has either",
        ),
        ("#action", "timeout = '0s'", "line 16: a limit is"),
        ("#action", "target = 'n1'", "line 16: unknown variant `n1`"),
        (
            "#action",
            "target = 'follower'",
            "line 11: a single node has",
        ),
        (
            "#action",
            "target = 'spare'",
            "line 13: the target is stopped",
        ),
        ("'stop',", "", "line 14: this step needs a stopped target"),
        ("'stop'", "'wipe'", "line 13: this step needs a stopped"),
        (
            "'stop'",
            "{ command = 'true', on = 'target' }",
            "line 13: this step needs",
        ),
        (
            "'stop'",
            "{ command = 'true', may_exit = true }",
            "line 13: the step after",
        ),
        (
            "'stop'",
            "'halt'",
            r#"line 13: invalid type: string "halt", expected "stop""#,
        ),
        ("'stop'", "{ run = 'true' }", "line 13: unknown field `run`"),
        ("'stop'", "{ command = [] }", "line 13: `command` is empty"),
        (
            "'stop'",
            "{ command = ['no-such'] }, 'stop'",
            "line 13: no executable `no-such`",
        ),
        (
            "'start',",
            "",
            "line 11: this action would leave the only node",
        ),
        (
            "steps = [\n'stop',",
            "target = 'spare'\nsteps = [",
            "line 11: no node is a spare",
        ),
        ("#node", "spare = true", "line 6: at least one node must be"),
        ("#node", spare, "line 8: a spare needs an action"),
        (
            "#node",
            "upgrade = ['no-such']",
            "line 6: no executable `no-such`",
        ),
        (
            "#client",
            "upgrade = 'true'",
            "line 9: only nodes have `upgrade`",
        ),
        ("#client", "spare = true", "line 9: only nodes have `spare`"),
        (
            "#top",
            "faults = ['kill', 'wipe']",
            "line 3: `wipe` and `bit-flip` damage",
        ),
    ] {
        shell.put("a.toml", &good.replace(old, new));
        shell.refuses("cluster a.toml", expected);
    }
    shell.put("c.sh", "true");
    shell.put("a.toml", &good.replace("#node", "upgrade = 'sh c.sh'"));
    shell.refuses("cluster a.toml --json c.sh", "is an input of this command");
}
