//! Tests that a step of a plan that has no effect is named, with the reason.

use std::fs;

use afterimage_sim::plan::{Plan, SeedFile};
use serde_json::json;

use crate::shell::Shell;

/// In each of these, step 1 has an effect. So the run is not vacuous for lack of any fault.
const CLUSTER: &str = "plan 1\nscenario raft-3\ncluster spares=1 duration_ms=2500\n\
                       s1 @100 kill n3 down=50\n";
const STORE: &str = "plan 1\nscenario store\ns1 kill\ns8 restart\n";
const TYPO: &str = "s2 @1000 crash leader op=sync:lgo-* down=300";

/// Checks that `s2` is the only idle step of the plan, and has this reason.
#[track_caller]
fn assert_idle(start: &str, steps: &str, status: i32, reason: &str) {
    let shell = Shell::new();
    shell.put("my.plan", &format!("{start}{steps}"));
    let output = shell.text("replay my.plan", status);
    let verdict = if status == 0 { "pass" } else { "vacuous" };
    let expected = format!("0x0: {verdict}; s2 had no effect: {reason}");
    assert!(
        output.lines().next().unwrap().contains(&expected),
        "{steps}\n{output}"
    );
}

#[test]
fn an_idle_step_makes_a_written_cluster_plan_vacuous() {
    for (steps, reason) in [
        (TYPO, "no file operation matched `sync:lgo-*`"),
        ("s2 @1000 crash n1 op=sync nth=9999", "only "),
        (
            "s2 @1000 crash n1 op=read nth=1",
            "a power cut strikes only",
        ),
        (
            "s2 @1000 crash n1 during=recovery",
            "no matching file operation came at",
        ),
        (
            "s2 @1000 crash n1 op=sync\ns3 @1000 crash n1 op=write",
            "another fault came first",
        ),
        ("s2 @110 crash n3", "skipped: n3 is down"),
        (
            "s2 @1000 fail n1 op=sync:lgo-*\ns3 @1000 fail n1 op=sync:log-*",
            "no file operation",
        ),
        (
            "s3 @1000 fail n1 op=sync\ns2 @1000 fail n1 op=sync",
            "another fault came first",
        ),
        (
            "s2 @1000 full n1 bytes=99999999\ns3 @1000 fail n1 op=write fault=enospc",
            "no file operation ran out",
        ),
        ("s2 @1000 rot n1 file=lgo-*", "skipped: nothing to damage"),
        (
            "s2 @1000 partition n4 for=300\ns3 @1000 partition n1 for=300",
            "it dropped no message",
        ),
        (
            "s2 @1000 lose n4 kind=append\ns3 @1000 lose leader kind=append for=500",
            "it dropped no",
        ),
        ("s2 @1 partition leader", "skipped: no leader now"),
        (
            "s2 @1000 pause n4 for=100\ns3 @1000 pause n1 for=100",
            "it delayed nothing",
        ),
        (
            "s2 @1000 slow n4 factor=9\ns3 @1000 slow n1 factor=9",
            "it delayed nothing",
        ),
        ("s2 @1000 add_learner n1", "no leader accepted the request"),
        (
            "s2 @1000 await n1 until=dies within=100",
            "skipped: timed out waiting for n1",
        ),
        (
            "s2 @1000 await n1 until=dies within=60000",
            "what it waits for did not happen",
        ),
        ("s2 @1000 mend 1", "skipped: nothing is left of s1"),
        ("s2 @9000 kill n1", "the faults had ended"),
        ("s3 @900 heal\ns2 @1000 kill n1", "the faults had ended"),
    ] {
        assert_idle(CLUSTER, steps, 3, reason);
    }
    assert_idle(
        CLUSTER,
        "s2 @1000 evict n1",
        0,
        "the page cache did not differ",
    );
}

#[test]
fn a_loss_is_idle_if_there_is_nothing_to_lose() {
    let start = CLUSTER.replace("plan 1", "plan 3") + "s3 @200 delete n1 file=hardstate\n";
    for (step, reason) in [
        ("s2 @1000 delete n2 file=lgo-*", "the member had no file"),
        (
            "s2 @1000 rot_entries n2 mask=0",
            "the member's log had none",
        ),
    ] {
        assert_idle(&start, step, 3, reason);
    }
}

#[test]
fn an_idle_step_makes_a_written_store_plan_vacuous() {
    for (step, reason) in [
        ("s2 crash op=sync:lgo-*", "skipped: no such operation"),
        ("s2 kill_at op=sync:lgo-*", "skipped: no such operation"),
        ("s2 fail op=sync:lgo-*", "no file operation matched"),
        (
            "s2 fail op=sync\ns3 heal\ns4 fail op=sync",
            "no file operation matched",
        ),
        ("s2 full bytes=0\ns3 space", "no file operation ran out"),
        ("s2 commit upto=7", "skipped: not in the log"),
    ] {
        assert_idle(STORE, &format!("{step}\ns9 append 1/1:8"), 3, reason);
    }
    let not_open = "skipped: the store is not open";
    assert_idle(STORE, "s3 kill\ns2 check", 3, not_open);
    assert_idle(STORE, "s3 kill\ns2 append 1/1:8", 0, not_open);
}

#[test]
fn steps_that_had_an_effect_give_a_plain_pass() {
    let shell = Shell::new();
    for (start, steps) in [
        (
            CLUSTER,
            "s2 @1000 crash leader op=sync:log-* nth=2\ns3 @1000 crash follower.0",
        ),
        (
            CLUSTER,
            "s2 @50 crash n3 during=recovery\ns3 @1000 jump n1 by=500",
        ),
        (
            CLUSTER,
            "s2 @1000 full n1 bytes=0\ns3 @1000 kill n1 down=10",
        ),
        (
            CLUSTER,
            "s2 @900 fail n1 op=write fault=short\ns3 @900 fail n2 op=sync nth=3",
        ),
        (
            CLUSTER,
            "s2 @1000 partition n1 for=900\ns3 @1300 mend 2\ns4 @1400 add_learner n4",
        ),
        (
            CLUSTER,
            "s2 @110 await n3 until=up\ns3 @120 await n1 until=up\ns4 @1000 heal",
        ),
        (
            STORE,
            "s2 fail op=sync\ns3 append 1/1:8\ns4 evict\ns5 restart\ns6 check",
        ),
        (
            STORE,
            "s2 full bytes=0\ns3 append 1/1:90000\ns4 full bytes=999999",
        ),
    ] {
        shell.put("my.plan", &format!("{start}{steps}"));
        let output = shell.text("replay my.plan", 0);
        assert!(output.contains("0x0: pass\n"), "{steps}\n{output}");
    }
}

#[test]
fn each_report_names_the_idle_steps() {
    let shell = Shell::new();
    shell.put(
        "my.plan",
        &format!("{CLUSTER}{TYPO}\ns3 @9000 kill n1 down=5"),
    );
    let output = shell.text("replay my.plan --html run.html --events run.jsonl", 3);
    assert!(
        output.contains("vacuous; 2 of 3 steps had no effect\n  step      s2 "),
        "{output}"
    );
    let report = shell.json("replay my.plan", 3);
    assert_eq!(report["verdict"], "vacuous");
    let reason = "the faults had ended before its time";
    let expected = json!({"id": 3, "step": "s3 @9000 kill n1 down=5", "reason": reason});
    assert_eq!(report["idle_steps"][1], expected);
    let events = shell.read("run.jsonl");
    let first: serde_json::Value = serde_json::from_str(events.lines().next().unwrap()).unwrap();
    assert_eq!(first["run"]["idle_steps"], report["idle_steps"]);
    assert!(first["run"]["title"][1].as_str().unwrap().contains(reason));
    assert!(shell.read("run.html").contains("0x0: vacuous"));
    let report = shell.json("regress .", 1);
    assert_eq!(report["failures"][0]["got"], "vacuous");
    assert_eq!(report["idle_steps"][1]["reason"], reason);
}

#[test]
fn seed_files_and_printed_plans_pass_and_say_what_was_idle() {
    let shell = Shell::new();
    let plan = format!("{CLUSTER}{TYPO}\n");
    fs::create_dir(shell.path("seeds")).unwrap();
    let seed_file = format!("about = ''\nexpect = [{{ verdict = 'pass' }}]\nplan = '''\n{plan}'''");
    shell.put("seeds/a.toml", &seed_file);
    shell.put(
        "seeds/b.plan",
        &format!("# why\n{}", plan.parse::<Plan>().unwrap()),
    );
    for name in ["a.toml", "b.plan"] {
        let output = shell.text(&format!("replay seeds/{name}"), 0);
        assert!(output.contains("0x0: pass; s2 had no effect"), "{output}");
    }
    let output = shell.text("regress", 0);
    assert_eq!(output.matches("s2 had no effect").count(), 2, "{output}");
}

#[test]
fn a_seed_file_must_reach_its_coverage_points() {
    let shell = Shell::new();
    let put = |keep: &str| {
        let plan = format!(
            "plan 1\nscenario store\ns1 append 1/1:8\ns2 crash op=sync keep={keep}\ns3 append 1/2:2000\n\
             s4 restart\ns5 evict"
        );
        shell.put(
            "a.toml",
            &format!(
                "about = ''\nexpect = [{{ verdict = 'pass' }}]\nreaches = ['torn-tail-cut']\n\
                 plan = '''\n{plan}'''"
            ),
        );
    };
    put("none");
    let report = shell.json("regress .", 1);
    assert_eq!(report["failures"][0]["got"], "vacuous");
    assert_eq!(report["failures"][0]["unreached"][0], "torn-tail-cut");
    assert!(shell.text("regress .", 1).contains("s5 had no effect"));
    shell.text("renew a.toml", 0);
    assert!(!shell.text("regress .", 0).contains("had no effect"));
}

#[test]
fn a_seed_file_can_require_a_defensive_branch() {
    let shell = Shell::new();
    let file = include_str!("../../seeds/learner-has-the-newest-log.toml");
    shell.put("a.toml", file);
    shell.text("regress .", 0);
    shell.put("a.toml", &file.replace("s4 @1000 promote", "# promote"));
    let report = shell.json("regress .", 1);
    assert_eq!(report["failures"][0]["unreached"][0], "learner-stands-in");
}

#[test]
fn a_kept_failure_requires_what_its_steps_have_reached() {
    let shell = Shell::new();
    // The members can't elect another leader in time.
    shell.put(
        "a.plan",
        "plan 4\nscenario raft-3\ncluster duration_ms=1000 converge_ms=100\ns1 @999 kill leader",
    );
    shell.text("keep a.plan --budget 1", 0);
    let kept: SeedFile = shell.read("seeds/converges-raft-3.toml").parse().unwrap();
    assert!(kept.reaches.contains(&"kill".to_owned()), "{kept}");
}

#[test]
fn each_of_our_seed_files_can_fail() {
    for file in fs::read_dir(crate::shell::root().join("seeds")).unwrap() {
        let path = file.unwrap().path();
        if path.extension().is_some_and(|it| it == "toml") {
            let file: SeedFile = fs::read_to_string(&path).unwrap().parse().unwrap();
            let has_bug = file.expect.iter().any(|it| it.mutant.is_some());
            assert!(has_bug || !file.reaches.is_empty(), "{path:?}");
        }
    }
}
