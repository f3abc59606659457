//! Whole runs of written plans: the rules of the checker against those of the engine.

use afterimage_engine_sim::mutants;
use afterimage_sim::report::RunReport;
use afterimage_sim::run::{Detail, RunOptions};
use afterimage_sim::verdict::Verdict;

fn run(steps: &str, bug: Option<&str>) -> RunReport {
    let plan = format!("plan 1\nscenario raft-3\n{steps}").parse().unwrap();
    let mutant = bug.map(|name| mutants::find(name).unwrap());
    afterimage_engine_sim::runner(None)
        .run_with(&plan, RunOptions::with_mutant(mutant).traced(Detail::Story))
}

fn passes(steps: &str) -> RunReport {
    let report = run(steps, None);
    assert_eq!(
        report.verdict,
        Verdict::Pass,
        "{steps}: {:?}",
        report.violation
    );
    report
}

/// The plan passes, and fails with the bug. Returns the explanation.
fn fails_only_with(bug: &str, steps: &str) -> String {
    passes(steps);
    let report = run(steps, Some(bug));
    assert_eq!(
        report.verdict,
        Verdict::Fail(afterimage_sim::verdict::Invariant::Converges),
        "{steps}"
    );
    let story = report.walkthrough.as_ref().unwrap().story(&report).unwrap();
    format!("{} {}", story.finding, story.reason)
}

#[test]
fn a_leader_with_a_bad_disk_is_named() {
    for (fault, sickness) in [
        ("full leader bytes=0", "which has a full disk"),
        ("slow leader factor=1000000", "which has a slow disk"),
    ] {
        // So early that a full disk has no log to purge.
        let steps = format!("cluster duration_ms=8000\ns1 @330 {fault} for=15000");
        let text = fails_only_with("stalled-leader-stays", &steps);
        for part in [
            "has had no answer for 3",
            "a majority, have been healthy and linked since",
            sickness,
        ] {
            assert!(text.contains(part), "{text}");
        }
    }
}

/// The follower is busy all the time, with snapshots that it never gets to the end of.
#[test]
fn a_snapshot_that_each_leader_begins_again_is_no_progress() {
    let steps = "cluster nodes=5 election_ticks=10 duration_ms=22000 snapshot_every=8 \
                 trail_entries=0 append_bytes_max=1000 chunk_bytes=1024 segment_bytes=4000\n\
                 net latency_us=2000..2000 bandwidth=75\n\
                 workload clients=2 keys=256 value_bytes_max=500 think_ms_max=50 reads=0/1 readers=0\n\
                 s1 @1000 kill follower.0 down=8000\n\
                 s2 @9100 kill follower.1 down=3600000\ns3 @9100 kill follower.2 down=3600000";
    let text = fails_only_with("impatient-leader", steps);
    assert!(text.contains("has had no answer"), "{text}");
}

#[test]
fn a_leader_that_only_the_stalled_hear_gives_way() {
    // n1 leads with n2, whose disk hangs, and n3. n3, n4 and n5 could serve.
    let steps = "cluster nodes=5 duration_ms=9000\ns1 @1000 transfer n1\n\
                 s2 @2000 slow n2 factor=1000000 for=9000\n\
                 s3 @2000 lose n1 to=n4,n5 kind=* for=9000";
    let text = fails_only_with("stuck-leader-stays", steps);
    assert!(text.contains("n3, n4 and n5, a majority"), "{text}");
    assert!(
        text.contains("n1, which has no working link with n4 and n5"),
        "{text}"
    );
}

#[test]
fn a_leader_stays_if_nobody_could_do_better() {
    // Reads go on, which an election would end: no vote can be written.
    for others in ["n2", "n1"] {
        let report = passes(&format!(
            "cluster duration_ms=8000\nworkload readers=1\ns1 @1000 transfer n1\n\
             s2 @2000 full {others} bytes=0 for=9000\ns3 @2000 full n3 bytes=0 for=9000\n\
             s4 @2000 full n2 bytes=0 for=9000"
        ));
        let before = passes("cluster duration_ms=2000\ns1 @1000 transfer n1");
        assert_eq!(
            report.activity.elections, before.activity.elections,
            "{others}"
        );
    }
}

#[test]
fn without_a_healthy_majority_nothing_is_demanded() {
    for second in [
        "kill n2 down=9000",
        "full n2 bytes=0 for=9000",
        "slow n2 factor=1000000 for=9000",
        "pause n2 for=7000",
        "lose n2 to=n3 kind=*",
        "partition n3 for=9000 flap=40",
    ] {
        let steps = "cluster duration_ms=8000\ns1 @1000 kill n1 down=9000";
        let report = passes(&format!("{steps}\ns2 @1000 {second}"));
        assert!(
            report.watermarks["ms-served-despite-a-fault"] < 100,
            "{second}"
        );
    }
}

#[test]
fn the_report_says_for_how_long_a_majority_was_checked() {
    let report = passes("cluster duration_ms=8000\ns1 @1000 kill n1 down=5000");
    assert!((4000..=5000).contains(&report.watermarks["ms-served-despite-a-fault"]));
}

#[test]
fn a_hung_disk_works_again_when_its_fault_ends() {
    let alone = "cluster nodes=1 duration_ms=3000";
    let hung = passes(&format!("{alone}\ns1 @1000 slow n1 factor=1000000 for=500"));
    let healthy = passes(&format!("{alone}\ns1 @1000 slow n1 factor=2 for=1"));
    let (hung, healthy) = (hung.activity.client_ops, healthy.activity.client_ops);
    assert!(
        hung < healthy && hung > healthy * 3 / 4,
        "{hung} of {healthy}"
    );
}

#[test]
fn the_removal_of_a_live_voter_beside_a_dead_one_is_refused() {
    let steps = "cluster duration_ms=6000\ns1 @500 transfer n1\ns2 @1000 kill n2 down=9000\n\
                 s3 @3000 remove n3";
    let text = fails_only_with("live-voter-removed", steps);
    assert!(
        text.starts_with("The leader n1 makes n1 and n2 the voters"),
        "{text}"
    );
    let right = passes(&steps.replace("remove n3", "remove n2"));
    assert_eq!(right.faults["member-remove"], 1);
}

#[test]
fn a_removed_member_is_told_even_if_it_was_away() {
    for away in ["", "\ns3 @900 kill n3 down=2000"] {
        let steps =
            format!("cluster duration_ms=9000\ns1 @500 transfer n1\ns2 @1500 remove n3{away}");
        let text = fails_only_with("removed-never-told", &steps);
        assert!(
            text.starts_with("n3 is no member, and has campaigned"),
            "{text}"
        );
    }
}

/// The checker does not see this waste, because it ends within an election timeout.
#[test]
fn a_probe_that_waits_for_a_sync_is_not_sent_again() {
    use afterimage_engine::rule::Rule;

    let most_sends = || {
        let plan = "plan 1\nscenario raft-3\ncluster duration_ms=3000 snapshot_every=9999\n\
                    net latency_us=5000..5000\nworkload clients=1 think_ms_max=100\n\
                    s1 @500 transfer n1\ns2 @1000 kill n3 down=1000\n\
                    s3 @2055 slow n3 factor=200 for=2000";
        let options = RunOptions::default().traced(Detail::Story);
        let plan = plan.parse().unwrap();
        let trace = afterimage_engine_sim::runner(None)
            .run_here(&plan, &options)
            .trace
            .unwrap();
        let mut sends = std::collections::BTreeMap::new();
        let (_, while_slow) = trace.split_once("s3 n3: disk").expect("the step");
        for line in while_slow
            .lines()
            .filter(|line| line.contains(" n3 append term="))
        {
            let entries = line.rsplit(' ').next().filter(|last| last.contains('/'));
            *sends.entry(entries).or_insert(0) += u32::from(entries.is_some());
        }
        sends.into_values().max().unwrap()
    };
    assert!(most_sends() <= 2);
    let _bug = Rule::ProbesAreRepeatedEmpty.broken();
    assert!(most_sends() > 2);
}

/// The elections that fail for lack of its vote keep postponing that of a member that could win. Few
/// seeds get as far as that.
#[test]
fn a_member_that_can_store_no_vote_promises_none() {
    use afterimage_engine::rule::Rule;

    let promises = || {
        let plan = "plan 1\nscenario raft-3\ncluster duration_ms=4000\ns1 @500 transfer n1\n\
                    s2 @1000 slow n3 factor=1000000 for=3000\ns3 @2000 kill n1 down=2000";
        let options = RunOptions::default().traced(Detail::Story);
        let trace = afterimage_engine_sim::runner(None)
            .run_here(&plan.parse().unwrap(), &options)
            .trace
            .unwrap();
        let (_, after_kill) = trace.split_once("n1: killed").unwrap();
        let (stalled, _) = after_kill.split_once("healed").unwrap();
        assert!(
            stalled.contains("n3       receive    n2 pre-vote"),
            "{stalled}"
        );
        let is_promise = |line: &str| line.contains("n3       send") && line.ends_with("granted");
        stalled.lines().any(is_promise)
    };
    assert!(!promises());
    let _bug = Rule::StalledMembersPromiseNoVote.broken();
    assert!(promises());
}

/// Too few seeds get there for the catalogue of seeded bugs.
#[test]
fn no_leader_is_elected_unless_the_learner_with_the_newest_log_stands_in() {
    use afterimage_engine::rule::Rule;
    use afterimage_sim::plan::SeedFile;

    let file = include_str!("../../seeds/learner-has-the-newest-log.toml");
    let plan = file.parse::<SeedFile>().unwrap().plan;
    let run = || afterimage_engine_sim::runner(None).run_here(&plan, &RunOptions::default());
    assert_eq!(run().verdict, Verdict::Pass);
    let _bug = Rule::LearnersStandIn.broken();
    assert_eq!(run().verdict.to_string(), "fail(converges)");
}

/// The removal has reached nobody, and n4 needs several elections.
#[test]
fn a_resigned_leader_waits_for_a_voter_that_it_has_tried_to_remove() {
    let report = passes(
        "seed 2\ncluster nodes=4 duration_ms=5000\nworkload clients=0\n\
         s1 @400 transfer n1 for=100\ns2 @700 lose n1 kind=append\ns3 @701 remove n4 for=0\n\
         s4 @701 lose n2,n3 kind=pre-vote\ns5 @701 lose n2,n3 to=n4 kind=vote-reply for=1700",
    );
    let trace = report.trace.unwrap();
    let (_, later) = trace.split_once("s3 n1 proposes").unwrap();
    let elected = later.lines().find(|line| line.contains(" leader term="));
    assert!(elected.unwrap().ends_with("leader=n4"), "{elected:?}");
}

#[test]
fn a_distant_follower_catches_up_with_one_entry_in_each_message() {
    passes(
        "cluster duration_ms=12000 snapshot_every=9999 append_bytes_max=1 chunk_bytes=16 \
         inflight_max=16\nnet latency_us=25000..25000\n\
         workload clients=3 reads=0/1 think_ms_max=5\ns1 @1000 kill follower.0 down=2000",
    );
}

#[test]
fn a_member_whose_disk_hangs_lets_nobody_begin_an_election() {
    let report = passes(
        "cluster duration_ms=6000\ns1 @1000 transfer n1\n\
         s2 @2000 slow n2 factor=1000000 for=9000\ns3 @3000 kill n1 down=9000",
    );
    let trace = report.trace.unwrap();
    let (_, alone) = trace.split_once(" s3 ").unwrap();
    let (alone, _) = alone.split_once("\n   6000.000").unwrap();
    assert!(alone.contains(" pre-candidate term="), "{alone}");
    assert!(!alone.contains(" candidate term="), "{alone}");
}

/// Whether a node saves a snapshot after its restart, and before the end of the faults gives it space.
/// These disks are too small for the checker to demand anything.
fn saves_on_a_full_disk(plan: &str) -> bool {
    let options = RunOptions::default().traced(Detail::Story);
    let report = afterimage_engine_sim::runner(None).run_with(&plan.parse().unwrap(), options);
    assert_eq!(report.verdict, Verdict::Pass);
    let trace = report.trace.unwrap();
    let (_, after_kill) = trace.split_once("killed").unwrap();
    let (while_full, _) = after_kill.split_once("healed").unwrap();
    while_full.contains(" saved ")
}

#[test]
fn a_log_is_purged_after_a_restart_although_its_snapshot_has_taken_half_of_the_reserve() {
    assert!(saves_on_a_full_disk(
        "plan 4
        scenario serving
        seed 0x1
        cluster nodes=1 election_ticks=10 segment_bytes=4194304 snapshot_every=100000 duration_ms=2500 reserve_bytes=1000000
        workload clients=2 value_bytes_max=2000 reads=0/1 keys=8
        s1 full n1 bytes=100000 for=3600000
        s2 @20 await n1 until=saves
        s3 @20 kill n1 down=50"
    ));
}

/// The leader still hears its peer, and so uses the reserve for the election.
#[test]
fn a_deposed_leader_leaves_room_for_the_first_entry_of_its_next_term() {
    assert!(saves_on_a_full_disk(
        "plan 4
        scenario dense
        seed 3
        cluster nodes=2 election_ticks=30 segment_bytes=4096 snapshot_every=100000 duration_ms=2900 reserve_bytes=40960
        workload clients=64 value_bytes_max=1000 reads=0/1 timeout_ms=50 keys=1
        s1 full n1 bytes=170000 for=3600000
        s9 full n2 bytes=170000 for=3600000
        s2 @20 await any until=leads
        s3 @20 partition any one_way for=1500
        s4 @1400 kill any down=50"
    ));
}

#[test]
fn an_election_leaves_room_for_batches_that_are_large_for_the_reserve() {
    assert!(saves_on_a_full_disk(
        "plan 4
        scenario dense
        seed 1
        cluster nodes=2 election_ticks=30 segment_bytes=4096 snapshot_every=100000 duration_ms=4000 reserve_bytes=24576
        workload clients=64 value_bytes_max=1000 reads=0/1 timeout_ms=50 keys=1
        s1 full n2 bytes=120000 for=3600000
        s2 @20 await any until=leads
        s3 @20 partition any one_way for=1500
        s4 @1400 kill any down=50"
    ));
}

/// Followers that are as full would have to take each further entry.
#[test]
fn a_deposed_leader_writes_no_entry_until_it_hears_a_peer() {
    let plan = "plan 4
        scenario dense
        seed 1
        cluster nodes=2 election_ticks=30 segment_bytes=4096 snapshot_every=100000 duration_ms=2400 reserve_bytes=40960
        workload clients=64 value_bytes_max=1000 reads=0/1 timeout_ms=50 keys=1
        s1 full n2 bytes=185840 for=3600000
        s2 @20 await any until=leads
        s3 @20 partition any for=1500
        s4 @1500 mend 3";
    let options = RunOptions::default().traced(Detail::Story);
    let report = afterimage_engine_sim::runner(None).run_with(&plan.parse().unwrap(), options);
    assert_eq!(report.verdict, Verdict::Pass);
    let trace = report.trace.unwrap();
    let (while_full, _) = trace.split_once("healed").unwrap();
    let (_, after_stall) = while_full.split_once(" stalled ").unwrap();
    let (cut_off, linked) = after_stall.split_once(" s4 ").unwrap();
    // It drops the entries that wait. That truncation reports the durable index once more.
    let count = |word| cut_off.matches(word).count();
    assert_eq!(
        (count(" truncated "), count(" durable ")),
        (1, 1),
        "{cut_off}"
    );
    assert!(!cut_off.contains("reserve.tmp"), "{cut_off}");
    assert!(linked.contains(" durable "), "{linked}");
}
