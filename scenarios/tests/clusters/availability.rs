//! `available_within`: a healthy majority must take writes during the faults.

use afterimage_prerequisites::require;

use super::{REPLAY, cluster_file, toy};

/// n1 acknowledges only what n2 has too, although n1 and n3 are a majority.
fn needing_n2(top: &str) -> String {
    let third = "[[node]]\ncommand = 'BUG= exec ./toy server'\nserves = 'never'\n";
    let ready = "[ready]\ncommand = 'BUG= ./toy final read 10.0.0.3'\n";
    format!("{top}\n{}{third}{ready}", cluster_file("set", 2, ""))
}

#[test]
fn only_a_healthy_and_linked_majority_must_take_writes() {
    let shell = require!(toy());
    let (checked, cut) = ("available_within = '1s'", "s1 @100 partition n2 for=3000");
    for (top, more, fails) in [
        (checked, "", true),
        ("", "", false),
        ("available_within = '3s'", "", false),
        (checked, "s2 @100 kill n3 down=3000", false),
        (checked, "s2 @100 pause n3 for=3000", false),
        (checked, "s2 @100 slow n3 for=3000", false),
        (checked, "s2 @100 full n3 for=3000", false),
        (checked, "s2 @100 hold n3 to=n1 for=3000", false),
    ] {
        shell.put_cluster(&needing_n2(top), &format!("{cut}\n{more}"));
        let plan = shell.read("a.plan").replace("ms=1000", "ms=3200");
        shell.put("a.plan", &plan);
        // A further step may find nothing to hit.
        let output = shell.script(&format!("afterimage {REPLAY}"));
        let text = String::from_utf8_lossy(&output.stdout);
        let has_failed = text.contains("fail(majority-writes)");
        assert_eq!(has_failed, fails, "{top} {more}: {text}");
        assert!(has_failed || text.contains("served"), "{text}");
        // This outage outlasts its limit too, but ends before a further operation has failed.
        let is_reported = has_failed || top.contains("3s");
        assert_eq!(text.contains("the majority n1, n3"), is_reported, "{text}");
    }
}

#[test]
fn generated_plans_outlast_the_limit() {
    let shell = require!(toy());
    let top = "faults = ['partition']\navailable_within = '20s'";
    shell.put("toy.toml", &needing_n2(top).replace("'5s'", "'60s'"));
    let line = "cluster toy.toml --seeds 40 --jobs 1 --no-shrink";
    shell.prints(line, 1, &["majority-writes"]);
    let file = "version = 1\navailable_within = '1s'\n[[node]]\ncommand = 'true'";
    shell.put("toy.toml", file);
    shell.refuses(line, "line 2: `available_within` needs a `model`");
}

#[test]
fn only_a_write_late_in_a_long_fault_tests_the_limit() {
    let shell = require!(toy());
    let file = needing_n2("available_within = '1s'");
    for (fault, status, row) in [
        (
            "kill n3 down=500",
            0,
            "sampled no write succeeded in a fault",
        ),
        ("kill n3 down=1500", 0, ""),
        // Nothing is served during this fault, but it ends before a further operation has failed.
        ("pause n2 for=1150", 3, "blind an outage outlasted"),
    ] {
        shell.put_cluster(&file, &format!("s1 @100 {fault}"));
        let plan = shell.read("a.plan").replace("ms=1000", "ms=2000");
        shell.put("a.plan", &plan);
        let text = shell.prints(REPLAY, status, &[row]);
        assert_eq!(
            text.contains("`available_within`"),
            !row.is_empty(),
            "{text}"
        );
    }
}

#[test]
fn an_outage_is_reported_whichever_node_the_client_has_asked() {
    let shell = require!(toy());
    // The client asks only n1, which may be the only node that refuses.
    let file = needing_n2("available_within = '1s'").replace("serves = 'never'\n", "");
    for (down_ms, is_reported) in [(1800, true), (500, false)] {
        shell.put_cluster(&file, &format!("s1 @100 kill n1 down={down_ms}"));
        shell.sh("sed -i s/ms=1000/ms=2000/ a.plan", 0);
        let text = shell.prints(REPLAY, 3, &["n3 has never served"]);
        let has_row = text.contains("note      majority-writes: no write has succeeded");
        assert_eq!(has_row, is_reported, "{text}");
    }
}
