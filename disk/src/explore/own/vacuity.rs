//! Finds tests that cannot fail: the store is not on the simulated disk, or the check does not
//! notice when that disk loses everything.

use super::process::{self, ProcessRun};
use super::under_test::StoreUnderTest;
use super::{Failure, coverage};
use crate::disk::{OpKind, OpOutcome, OpRecord, SimFs};
use crate::explore::search::Counts;
use crate::lines::wrapped;
use crate::numbers::plural;
use crate::real_io::{RealIo, watch_real_io};

const NOT_SIMULATED: &str = "Only `afterimage_disk::std_fs` and the `Fs` that the closures are \
    given reach the simulated disk. If the store imports `std_fs` under `cfg(test)`, the test must \
    be in `src/`: for a test in `tests/`, the library is compiled without `cfg(test)`, and uses \
    `std::fs`. There, select the import with a Cargo feature. `afterimage_libc::mount` simulates \
    `std::fs` itself.";

const ONLY_CONSISTENCY: &str = "To test only consistency, set `Explore::integrity`.";

fn not_simulated(under_test: &StoreUnderTest<'_>) -> &'static str {
    if under_test.store.is_scheduled() {
        "Only the files below the directory of the mount are simulated."
    } else {
        NOT_SIMULATED
    }
}

/// What to add to the error of a workload that failed without any crash.
pub(super) fn hint(workload: &ProcessRun) -> String {
    if workload.ops.is_empty() {
        let text = format!("It has not touched the simulated disk. {NOT_SIMULATED}");
        format!("\n{}", wrapped("", "", &text).join("\n"))
    } else {
        String::new()
    }
}

/// Fails if the store's files are elsewhere. A search would then report crashes that mean nothing.
/// Otherwise returns what is untested.
pub(super) fn before_search(
    under_test: &StoreUnderTest<'_>,
    workload: &ProcessRun,
    of_workload: RealIo,
) -> Result<Option<&'static str>, Failure> {
    if !workload.ops.iter().any(is_change) {
        let acks = plural(workload.acks.len() as u64, "acknowledgement");
        return Err(vacuous(
            &format!("the workload made {acks}, and changed nothing on the simulated disk"),
            not_simulated(under_test),
        ));
    }
    let end = workload.point(0);
    // What is read only once is the setup of a library, not the store's data.
    let reads = (0..2).all(|_| {
        let check = || process::check(under_test, &end.disk.fork(), end.promised);
        watch_real_io(check).1.reads > 0
    });
    if reads && of_workload.writes > 0 && !under_test.explore.allow_real_io {
        let name = under_test.recovery_name();
        return Err(vacuous(
            &format!("the workload writes outside the simulated disk, and the {name} reads there"),
            &format!(
                "Both made real system calls, and no crash affects a real file. {NOT_SIMULATED} If \
                 these calls are not for the store's data (log messages and a fixture, say), \
                 set `Explore::allow_real_io`."
            ),
        ));
    }
    Ok(reads.then_some(coverage::REAL_READS))
}

/// Fails if the check could not have failed. Otherwise returns what is untested.
pub(super) fn after_pass(
    under_test: &StoreUnderTest<'_>,
    workload: &ProcessRun,
    counts: &Counts,
    uses_disk: bool,
) -> Result<Option<&'static str>, Failure> {
    let (name, advice) = (under_test.recovery_name(), not_simulated(under_test));
    if counts.recoveries == 0 {
        return Err(vacuous("no crash was tried", "Ask for at least one seed."));
    }
    if !uses_disk {
        return Err(vacuous(
            &format!("the {name} never touched the simulated disk"),
            &format!("It has to open the store anew, and not use one in memory. {advice}"),
        ));
    }
    if under_test.explore.integrity {
        return Ok(Some(coverage::DURABILITY));
    }
    let (Some(first), Some(last)) = (workload.acks.first(), workload.acks.last()) else {
        return Ok(None);
    };
    // A check that works rejects a disk that lacks what was acknowledged. Each prefix is tried,
    // because the workload may delete what it wrote.
    let rejects = |disk: &SimFs, skipped: usize| {
        let mut acks = workload.acks[skipped..].iter().rev();
        acks.any(|ack| process::check(under_test, &disk.fork(), ack.acked).is_err())
    };
    let between = &workload.ops[first.ops_before..last.ops_before];
    let next_change = between.iter().find(|op| is_change(op));
    let rejects_stale = next_change.map(|op| rejects(&workload.point(op.n).disk, 1));
    if rejects_stale != Some(true) && !rejects(&under_test.new_disk(), 0) {
        return Err(vacuous(
            &format!("the {name} passes on an empty disk, whatever was acknowledged"),
            &format!(
                "So it would not notice a loss. Either it does not look for what was \
                 acknowledged, or it finds that in memory or in real files. {ONLY_CONSISTENCY} {advice}"
            ),
        ));
    }
    if rejects_stale == Some(false) {
        return Err(vacuous(
            &format!("the {name} passes if all that follows the first acknowledgement is lost"),
            &format!(
                "It has to look for the data of each acknowledgement. If the later ones stand for no \
                 data, leave them out. {ONLY_CONSISTENCY}"
            ),
        ));
    }
    Ok(None)
}

fn is_change(op: &OpRecord) -> bool {
    let is_sync = matches!(op.kind, OpKind::Sync | OpKind::SyncDir);
    op.kind.mutates() && !is_sync && op.outcome == OpOutcome::Ok
}

fn vacuous(cause: &str, remedy: &str) -> Failure {
    Failure::without_replay(format!("vacuous: {cause}"), remedy)
}
