//! What the simulator learns from a program's behaviour, to aim faults and operations.

use afterimage_prerequisites::{program, require};

use super::{REPLAY, cluster_file, toy};

#[test]
fn a_step_can_wait_for_the_reply_after_a_rare_event() {
    let shell = require!(toy());
    // The server renames its log after each eighth number, and the next reply follows that.
    let file = cluster_file("set", 1, "renames-first");
    let steps = "s1 @100 await any until=commits nth=26\n\
                 s2 @100 await any until=sends:reply-rare\ns3 @100 jump n1";
    shell.put_cluster(&file, steps);
    let trace = shell.prints(&format!("{REPLAY} --trace"), 0, &[]);
    let (before, _) = trace.split_once("its clock jumps").unwrap();
    let last = before.lines().rfind(|line| line.contains(" invoke "));
    assert!(last.unwrap().contains("add null 33"), "{trace}");
}

#[test]
fn the_leader_is_not_a_node_that_only_passes_writes_on() {
    let shell = require!(toy());
    let file = cluster_file("set", 1, "").replace(r#""add""#, "'add', '10.0.0.2'")
        + "[[node]]\ncommand = 'BUG= exec ./toy proxy 10.0.0.1'\n";
    let steps = "s1 @100 await n2 until=commits nth=8\ns2 @100 kill leader down=50";
    shell.put_cluster(&file, steps);
    shell.prints(&format!("{REPLAY} --trace"), 0, &["s2 n1: killed"]);
}

#[test]
fn a_paused_node_mostly_gets_its_request_just_before_it_goes_on() {
    let shell = require!(toy());
    require!(program("/usr/bin/python3"));
    shell.put("adapter.py", include_str!("adapter.py"));
    let file = "version = 1\nmodel = 'set'\nrecovery_limit = '2s'\n\
                [[node]]\ncommand = 'BUG= exec ./toy server'\n[workload]\ntimeout = '300ms'\n\
                [[adapter]]\ncount = 1\ncommand = 'BUG= exec /usr/bin/python3 -S adapter.py'\n";
    let pause = |id| format!("s{id}1 await any until=commits\ns{id}2 pause n1 for=1000\n");
    let steps = String::from_iter((1..=8).map(pause));
    // The last pause outlasts the faults, and must not hold up the final read.
    shell.put_cluster(
        file,
        &(steps + "s98 await any until=commits\ns99 pause n1 for=60000"),
    );
    // That pause may find nothing to delay, which makes a hand-written plan vacuous.
    let report = shell.script(&format!("afterimage {REPLAY} --history h"));
    let text = String::from_utf8_lossy(&report.stdout);
    assert!(text.contains("served") && !text.contains("fail("), "{text}");
    let timeouts = shell.read("h").matches(r#""type":"info""#).count();
    assert!((1..12).contains(&timeouts), "{timeouts}");
}
