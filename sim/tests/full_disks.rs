//! Whole runs of written plans whose disks are full when the faults end.

use afterimage_sim::fault_model::WaitCause;
use afterimage_sim::report::RunReport;
use afterimage_sim::run::RunOptions;
use afterimage_sim::verdict::Verdict;

fn run(plan: &str) -> RunReport {
    afterimage_engine_sim::runner(None).run_with(&plan.parse().unwrap(), RunOptions::default())
}

/// The leader gets far ahead of its followers, and then all restart on full disks.
const LONG_TAIL: &str = "plan 4\n\
        scenario serving\n\
        seed 2\n\
        cluster election_ticks=10 segment_bytes=1024 append_bytes_max=1000 snapshot_every=100000 duration_ms=2000 converge_ms=3000 reserve_bytes=36096\n\
        node stays_full\n\
        workload clients=8 value_bytes_max=1000 reads=0/1 timeout_ms=30\n\
        s1 @1000 lose leader kind=append for=300\n\
        s2 @1290 full n1 bytes=0 for=3600000\n\
        s3 @1290 full n2 bytes=0 for=3600000\n\
        s4 @1290 full n3 bytes=0 for=3600000\n\
        s5 @1290 kill follower.0 down=3600000\n\
        s6 @1290 kill leader down=10\n\
        s9 @1290 kill n3 down=10";

#[test]
fn the_operator_gives_space_only_to_a_majority_that_is_far_behind() {
    let short_tail = LONG_TAIL.replace("s1 @1000", "s1 @1289");
    for (plan, is_grown) in [(LONG_TAIL, true), (&short_tail, false)] {
        let outcome = run(plan);
        assert_eq!(outcome.verdict, Verdict::Pass, "{:?}", outcome.violation);
        assert_eq!(outcome.watermarks["disks-full-to-the-end"], 3);
        assert_eq!(outcome.waited, is_grown.then_some(WaitCause::DisksFull));
    }
}

#[test]
fn a_member_that_is_not_up_is_named_with_the_error_of_its_open() {
    // Without a reserve, the open finds no space. The time to converge is too short for the next one.
    let plan = "plan 4\n\
        scenario raft-3\n\
        cluster segment_bytes=1024 snapshot_every=100000 duration_ms=1500 converge_ms=1\n\
        disk sync_us=8000..8000\n\
        workload value_bytes_max=8000 reads=0/1\n\
        s1 @1000 full n1 bytes=0 for=3600000\n\
        s2 @1000 kill n1 down=0";
    let detail = run(plan).violation.unwrap().detail;
    assert!(
        detail.contains("n1 is not up, and can't open: write"),
        "{detail}"
    );
    assert!(detail.contains("enospc"), "{detail}");
}
