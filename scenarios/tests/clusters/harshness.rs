//! What takes harshness out of a run: a plan's section `programs`, `setup_complete` and `power_cuts`.

use afterimage_prerequisites::{program, require};

use super::assertions::{always, own_workload};
use super::{REPLAY, toy};
use crate::shell::Shell;

/// Never syncs its ID, and does not start without it.
const KEEPS_ID: &str = "if [ -e /data/old ]; then grep -q 7 /data/id || exit 1; \
                        else touch /data/old; sync; echo 7 > /data/id; fi";

fn node(command: &str) -> String {
    let ready = own_workload();
    format!("[[node]]\ncommand = '''{command}; {ready}; exec sleep 999'''\n")
}

fn file(tables: &str) -> String {
    format!("version = 1\nstart_limit = '5s'\nrecovery_limit = '2s'\n{tables}")
}

impl Shell {
    /// The faults end right after the last step.
    #[track_caller]
    fn replays_with(&self, keys: &str, steps: &str, status: i32, expected: &[&str]) -> String {
        let nodes = self.read("toy.toml").matches("[[node]]").count();
        let last = steps.rsplit('@').next().unwrap();
        let end_ms = last.split(' ').next().unwrap().parse::<u64>().unwrap() + 1;
        let head = format!("plan 5\nscenario toy\ncluster nodes={nodes} duration_ms={end_ms}");
        let plan = format!("{head}\ndisk profile=ext4-ordered\nprograms {keys}\n{steps}");
        self.put("a.plan", &plan);
        self.prints(REPLAY, status, expected)
    }
}

fn cut_at(ms: u64) -> String {
    format!("s9 @{ms} crash n1 keep=none")
}

#[test]
fn an_old_write_survives_only_with_write_back_and_a_lost_one_has_its_age() {
    let shell = require!(toy());
    shell.put("toy.toml", &file(&node(KEEPS_ID)));
    shell.replays_with("write_back", &cut_at(42_000), 0, &[]);
    let young = ["The oldest lost change, to id, was 40 s old"];
    let text = shell.replays_with("write_back", &cut_at(40_500), 1, &young);
    assert!(!text.contains("Linux"), "{text}");
    let old = ["was 300 s old", "within 41 s, but the plan lacks"];
    shell.replays_with("", &cut_at(300_000), 1, &old);
    let slow = format!("s1 @1 slow n1 factor=9 for=60000\n{}", cut_at(50_000));
    shell.replays_with("write_back", &slow, 1, &["was 50 s old"]);

    shell.sh("sed s/toy/raft-3/ a.plan > engine.plan", 0);
    shell.refuses("replay engine.plan", "`programs` needs a cluster file");
    shell.sh("sed -i s/ext4-ordered/posix-worst/ a.plan", 0);
    shell.refuses(REPLAY, "`write_back` needs the profile");
}

#[test]
fn stores_into_a_large_map_are_written_back_too() {
    let shell = require!(toy());
    require!(program("/usr/bin/python3"));
    shell.put(
        "map.py",
        "import mmap, time\nfile = open('/data/id', 'r+b')\nstores = mmap.mmap(file.fileno(), 0)\n\
         stores[0] = ord('7')\ntime.sleep(999)",
    );
    let stores = "yes | head -c 999999 > /data/id; sync; /usr/bin/python3 -S map.py & sleep 1";
    let command = KEEPS_ID.replace("echo 7 > /data/id", stores);
    shell.put("toy.toml", &file(&node(&command)));
    shell.replays_with("write_back", &cut_at(47_000), 0, &[]);
    shell.replays_with("write_back", &cut_at(30_000), 1, &["fail(node-restarts)"]);
}

#[test]
fn a_synced_start_covers_a_late_node_and_nothing_after_the_faults_begin() {
    let shell = require!(toy());
    shell.put("toy.toml", &file(&node(KEEPS_ID)));
    let early = ["and of the first start", "attacks the first start"];
    shell.replays_with("", &cut_at(1), 1, &early);
    for (sleep_s, status) in [(1, 0), (3, 1)] {
        let late = node(&format!("[ -e /data/old ] || sleep {sleep_s}; {KEEPS_ID}"));
        shell.put("toy.toml", &file(&(late + &node("true"))));
        let text = shell.replays_with("synced_start", &cut_at(2000), status, &[]);
        assert!(!text.contains("first start"), "{text}");
    }
}

#[test]
fn a_clock_is_set_right_after_the_faults_or_the_failure_says_that_it_is_not() {
    let shell = require!(toy());
    let command = format!(
        "(sleep 3; date +%Y | grep -q 2030 || {}) & true",
        always(false)
    );
    shell.put("toy.toml", &file(&node(&command)));
    let jump = "s1 @100 jump n1 back by=144000";
    shell.replays_with("clocks_heal", jump, 0, &[]);
    shell.replays_with("", jump, 1, &["The clock of n1 is still 144000 ms behind"]);
    let lasting = format!("{jump}\ns2 @4000 reset n1");
    let text = shell.replays_with("clocks_heal", &lasting, 1, &["failed its assertion"]);
    assert!(!text.contains("clocks_heal"), "{text}");
}

#[test]
fn faults_wait_for_setup_complete_only_if_a_program_sends_it() {
    let shell = require!(toy());
    let event =
        r#"echo '{"antithesis_setup":{"status":"complete"}}' >> $ANTITHESIS_SDK_LOCAL_OUTPUT"#;
    let with_setup = |sleep_s: u32, end: &str| {
        let setup = format!("mkdir /data/db || exit 1; sleep {sleep_s}; touch /data/done");
        let command = format!(
            "{}; [ -e /data/done ] || {{ {setup}; }}; {end}",
            always(true)
        );
        shell.put("toy.toml", &file(&node(&command)));
    };
    let kill = "s1 @700 kill n1";
    with_setup(3, event);
    let text = shell.replays_with("", kill, 0, &[]);
    assert!(!text.contains("setup_complete"), "{text}");
    with_setup(3, "true");
    shell.replays_with("", kill, 1, &["fail(node-restarts)"]);
    with_setup(6, event);
    let warning = "`setup_complete` came after the faults had begun";
    shell.replays_with("", "s1 @7000 kill n1", 0, &[warning]);
}

#[test]
fn setup_complete_counts_even_if_it_is_the_first_line_of_an_sdk() {
    let shell = require!(toy());
    let event =
        r#"echo '{"antithesis_setup":{"status":"complete"}}' > $ANTITHESIS_SDK_LOCAL_OUTPUT"#;
    let tables = format!("[leader]\ncommand = '''sleep 1.5; {event}; exec sleep 999'''\n");
    let cluster = super::cluster_file("set", 1, "") + &tables;
    shell.put("toy.toml", &cluster);
    shell.replays_with("", "s1 @100 kill n1 down=1", 0, &[]);
    for (until, has_kill) in [("1s", false), ("2s", true)] {
        let line = format!("afterimage {REPLAY} --trace --until {until}");
        let trace = String::from_utf8(shell.script(&line).stdout).unwrap();
        assert!(trace.contains("invoke"), "{trace}");
        assert_eq!(trace.contains("n1: killed"), has_kill, "{trace}");
    }
}

#[test]
fn a_file_can_limit_power_cuts_to_one_minority() {
    let shell = require!(toy());
    let nodes = node("true") + &node(KEEPS_ID) + &node("true");
    let limited = file(&format!("power_cuts = 'minority'\n{nodes}"));
    let cuts = |first, second| {
        format!("s1 @100 crash {first} keep=none\ns2 @3000 crash {second} keep=none")
    };
    shell.put("toy.toml", &file(&nodes));
    shell.replays_with("", &cuts("n1", "n2"), 1, &["n2 does not start again"]);
    shell.put("toy.toml", &limited);
    shell.replays_with("", &cuts("n2", "n1"), 1, &["n2 does not start again"]);
    shell.replays_with("", &cuts("n1", "n1"), 0, &[]);
    let skipped = "with n2, the nodes that lose power would be no minority";
    shell.replays_with("", &cuts("n1", "n2"), 3, &[skipped]);

    shell.put("toy.toml", &limited.replacen(&node("true"), "", 1));
    shell.refuses(REPLAY, "line 4: a minority needs three nodes or more");
}

#[test]
fn a_campaign_lists_lost_data_before_a_failed_first_start() {
    let shell = require!(toy());
    let cluster = super::cluster_file("set", 1, "late-sync").replace(
        r#"["./toy", "server"]"#,
        &format!("'''{KEEPS_ID}; exec ./toy server'''"),
    );
    let head = "faults = ['power-cut']\nrestart_limit = 1\n";
    shell.put("toy.toml", &format!("{head}{cluster}"));
    let line = "cluster toy.toml --first-seed 5 --seeds 3 --no-shrink --keep-going --json r";
    let text = shell.prints(line, 1, &["writes of the first start were lost"]);
    let place = |headline| text.find(headline).expect(&text);
    assert!(place("# An acknowledged write is gone.") < place("# A node does not start again."));
    let report: serde_json::Value = shell.read("r").parse().unwrap();
    let impact = &report["failures"][0]["impact"];
    assert_eq!(impact["harm"], "failed-start", "{text}");
    assert_eq!(impact["first_start"], true);
}
