//! Tests the rows of "Where a check stands down" in `docs/internals/fault-model.md` that need a whole world.

use afterimage_engine_sim::mutants::find;
use afterimage_sim::plan::{Plan, SeedFile};
use afterimage_sim::run::{Detail, RunOptions};

fn verdict(plan: &Plan, bug: Option<&str>) -> String {
    let options = RunOptions::with_mutant(bug.map(|name| find(name).unwrap()));
    afterimage_engine_sim::runner(None)
        .run_with(plan, options)
        .headline()
}

#[test]
fn a_healthy_majority_must_serve_beside_a_damaged_member() {
    // The cache hides the damage, so the members count as damaged until the faults end.
    let with_damaged = |steps: &str| {
        let text = format!(
            "plan 4\nscenario raft-5\ncluster duration_ms=6000 segment_bytes=4000000 snapshot_every=9999\nworkload clients=1 reads=0/1\n\
            s1 @500 transfer n1\ns2 @1000 rot n2 file=log-* sector=0\n{steps}\n\
            s4 @1500 slow n1 factor=100000 for=9000"
        );
        verdict(&text.parse().unwrap(), Some("stalled-leader-stays"))
    };
    assert_eq!(with_damaged(""), "fail(majority-serves)");
    assert_eq!(with_damaged("s3 @1000 rot n3 file=log-* sector=0"), "pass");
}

#[test]
fn only_repeated_requests_extend_the_time_to_converge() {
    let file: SeedFile = include_str!("../../seeds/retries-outrun-the-log.toml")
        .parse()
        .unwrap();
    let mut plan = file.plan;
    assert_eq!(verdict(&plan, None), "pass");
    (plan.workload.timeout_ms, plan.cluster.converge_ms) = (60_000, 1);
    assert_eq!(verdict(&plan, None), "fail(converges)");
}

#[test]
fn the_log_waits_for_a_stalled_install_only_if_that_has_borrowed_the_reserve() {
    for (free_bytes, must_wait) in [(0, true), (1 << 20, false)] {
        let text = format!(
            "plan 4\nscenario store\ncluster reserve_bytes=32768\nhost abandons\n\
            s1 append 1/1:8\ns2 full bytes={free_bytes}\ns3 install last=9 term=1 bytes=3001 background\n\
            s4 space\ns5 append 1/2:8"
        );
        let options = RunOptions::default().traced(Detail::Story);
        let outcome = afterimage_engine_sim::runner(None).run_with(&text.parse().unwrap(), options);
        assert_eq!(outcome.headline(), "pass");
        let trace = outcome.trace.unwrap();
        assert_eq!(trace.contains("stalled"), must_wait, "{trace}");
        assert!(trace.contains("durable         2"), "{trace}");
    }
}

#[test]
fn an_empty_member_may_refuse_the_second_leader_of_a_term() {
    // The founder goes back and leads term 2 alone, beside its successor. Both add n3.
    let text = "plan 3\nscenario repair\nseed 0x57beadf\ncluster nodes=1 spares=2 duration_ms=7600\n\
        node lends_reads\nnet latency_us=9503..12503\nworkload clients=1\n\
        s10 @511 add_learner n2 for=0\ns11 @811 promote n2 for=0\ns2 @1197 remove n1 for=0\n\
        s12 @6178 roll_back n1 down=53 by=5850\ns5 @7200 add_learner n3 for=0";
    assert_eq!(verdict(&text.parse().unwrap(), None), "outside-fault-model");
}

/// The faults of a run that passes with these of the seed file's steps left out.
fn faults_without(seed_file: &str, steps: &[u32]) -> Vec<&'static str> {
    let mut plan = seed_file.parse::<SeedFile>().unwrap().plan;
    plan.steps.retain(|step| !steps.contains(&step.id));
    let run = afterimage_engine_sim::runner(None).run_with(&plan, RunOptions::default());
    assert_eq!(run.headline(), "pass", "without {steps:?}");
    run.faults.into_keys().collect()
}

#[test]
fn only_a_founder_on_an_older_disk_is_replaced_for_its_damage() {
    let file = include_str!("../../seeds/founder-damaged-before-its-first-open.toml");
    assert!(faults_without(file, &[]).contains(&"founder-replaced"));
    // Without the rollbacks, the founder must repair the damage itself.
    assert!(!faults_without(file, &[28, 30]).contains(&"founder-replaced"));
}

#[test]
fn former_learners_may_wait_only_if_no_voter_has_kept_its_log() {
    let file = include_str!("../../seeds/all-voters-back-to-learners.toml");
    assert!(faults_without(file, &[]).contains(&"member-gone"));
    for spared in [21, 22] {
        assert!(!faults_without(file, &[spared]).contains(&"member-gone"));
    }
}

#[test]
fn a_joiner_that_lacks_a_lost_entry_takes_part_in_the_accepted_loss() {
    // n4 has begun to catch up, and entry 17 is lost everywhere.
    let text = "plan 4\nscenario repair\nseed 1\n\
        cluster nodes=3 spares=1 duration_ms=3000 append_bytes_max=256 inflight_max=1 snapshot_every=100000\n\
        workload clients=1 reads=0/1 think_ms_max=20\n\
        s1 @500 partition n4 for=800\ns2 @500 add_learner n4\n\
        s3 @1300 await n4 until=receives:append nth=6\n\
        s4 @1300 lose n1,n2,n3 to=n4 kind=append for=5000\n\
        s5 @1400 wipe n1 down=100\ns6 @1400 wipe n2 down=100\ns7 @1400 rot_entries n3 mask=1024 down=100";
    let run =
        afterimage_engine_sim::runner(None).run_with(&text.parse().unwrap(), RunOptions::default());
    assert_eq!(run.headline(), "pass");
    assert!(run.faults.contains_key("loss-accepted"));
}

/// The error is armed before the disk fills up, so the checks of the reserve are on when it strikes.
fn on_a_full_disk(scenario: &str, reserve_bytes: u64, error: &str, steps: &str) -> Plan {
    let text = format!(
        "plan 4\nscenario {scenario}\ncluster reserve_bytes={reserve_bytes}\n\
        s1 append 1/1:100 1/2:100\ns2 fail {error}\ns3 full bytes=0\ns4 append 1/3:3000\n{steps}"
    );
    text.parse().unwrap()
}

const WAY_OUT: &str = "s5 save upto=2 bytes=100\ns6 clean\ns7 append 1/4:100\ns8 restart";

#[test]
fn no_planned_error_is_taken_for_a_lack_of_space() {
    let ops = "open create write allocate set_len sync rename unlink sync_dir".split(' ');
    for (op, nth) in ops.flat_map(|op| [1, 2, 3].map(|nth| (op, nth))) {
        for fault in ["enospc", "eio"] {
            let error = format!("op={op} nth={nth} fault={fault}");
            for scenario in ["store", "member-store"] {
                for steps in ["s5 restart", WAY_OUT] {
                    let plan = on_a_full_disk(scenario, 65536, &error, steps);
                    let found = verdict(&plan, None);
                    // Some of these operations never come.
                    assert!(
                        found == "pass" || found.starts_with("vacuous"),
                        "{found}\n{plan}"
                    );
                }
            }
        }
    }
}

#[test]
fn a_planned_error_excuses_no_later_lack_of_space() {
    let survived = "op=write:log-* nth=1 fault=enospc";
    let too_small = on_a_full_disk("store", 512, survived, "s5 restart");
    assert_eq!(verdict(&too_small, None), "fail(store-obeys)");
    let plan = on_a_full_disk("store", 65536, survived, WAY_OUT);
    assert_eq!(verdict(&plan, None), "pass");
    for bug in ["reserve-kept", "reserve-not-renewed"] {
        assert_eq!(verdict(&plan, Some(bug)), "fail(store-obeys)", "{bug}");
    }
}

#[test]
fn a_doubt_that_was_never_saved_is_counted_and_its_witnesses_repeat_it() {
    let file = include_str!("../../seeds/clearance-before-the-doubt-is-saved.toml");
    assert!(faults_without(file, &[]).contains(&"doubt-not-saved"));
    // Without the second crash, the member keeps its doubt.
    assert!(!faults_without(file, &[18]).contains(&"doubt-not-saved"));

    let plan = file.parse::<SeedFile>().unwrap().plan;
    let options = RunOptions::default().traced(Detail::Story);
    let trace = afterimage_engine_sim::runner(None)
        .run_with(&plan, options)
        .trace
        .unwrap();
    let of_n2 = trace.lines().filter(|line| line.contains(" n2 "));
    let notices = of_n2.filter(|line| line.contains("remembers more"));
    assert_eq!(notices.count(), 2, "{trace}");
}
