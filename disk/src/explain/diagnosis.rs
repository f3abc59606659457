//! Explains one failure: the smallest loss that causes it, and the sync that would prevent it, or
//! why there is none.

use std::io;
use std::ops::ControlFlow;

use super::cause::{Cause, Reason};
use super::checker::SearchError;
use super::crash::FailedState;
use super::missing_sync::SyncTrial;
use super::places::{Need, syncs_for};
use super::shrink::smallest;
use super::timeline::Syncs;
use super::walker::Walker;

/// After so many shrunk states that fail only sometimes, the check counts as flaky.
const INTERMITTENT_MAX: usize = 4;

/// `known`: the needs of earlier causes, whose syncs are in place. Returns no cause if the failure
/// repeats a known one.
pub(super) fn diagnose(
    walker: &mut Walker<'_>,
    found: &FailedState,
    known: &[Need],
) -> io::Result<Option<Cause>> {
    let (events, verdicts) = (walker.subject().events, walker.subject().verdicts);
    let (timeline, syncs) = (walker.timeline(), syncs_for(known));
    let mut cause = smallest(walker, found, &syncs)?;
    let (failure, excused) = (cause.smallest.clone(), walker.excused());
    if excused.is_routine(&failure) || excused.is_part_of_known(&failure.crash, &cause.blamed) {
        excused.excuse(found, &failure);
        return Ok(None);
    }
    if verdicts.fails_again(&timeline.moment(&syncs, failure.crash.at)?, &failure) == Some(false) {
        // A recovery with elections or threads is not deterministic, and shrinking ends at the
        // border of what it survives. The larger loss may fail reliably.
        let moment = timeline.moment(&syncs, found.crash.at)?;
        if found.state != failure.state
            && verdicts.intermittent().len() < INTERMITTENT_MAX
            && (0..2).all(|_| verdicts.fails_again(&moment, found) == Some(true))
        {
            verdicts.distrust(failure.state);
            return diagnose(walker, found, known);
        }
        verdicts.stop(Some(SearchError::Flaky(failure.message)));
        return Ok(None);
    }
    // Right before an added sync among mapped pages, the program has not come to a stop.
    if failure.crash.is_kill() && !events.is_within_write_back(failure.crash.at) {
        excused.excuse(found, &failure);
        return kill_window(walker, &syncs, failure).map(Some);
    }
    SyncTrial::new(walker, known).find_reason(&mut cause)?;
    if !cause.is_missing_sync() {
        walker.excused().excuse(found, &cause.smallest);
        let step = events.last_step(&cause.smallest.crash);
        let kill = walker.excused().kills().get(&step.start);
        cause.kill_before = kill.filter(|_| cause.reason != Reason::Unknown).cloned();
    }
    Ok(Some(cause))
}

/// Follows the kill window that begins with this failure.
fn kill_window(walker: &mut Walker<'_>, syncs: &Syncs, first: FailedState) -> io::Result<Cause> {
    let (events, verdicts) = (walker.subject().events, walker.subject().verdicts);
    let (timeline, mut end, mut later) = (walker.timeline(), first.crash.at + 1, Vec::new());
    timeline.walk(syncs, end..events.len() + 1, |moment| {
        if !events.is_within_write_back(moment.at) {
            let Some(failure) = verdicts.failure_of(moment, &moment.kill()) else {
                return ControlFlow::Break(());
            };
            walker.excused().remember(&failure);
            later.push(failure);
        }
        end = moment.at + 1;
        ControlFlow::Continue(())
    })?;
    // If the search was stopped, it is not known where the window ends.
    let end = if verdicts.is_stopped() { 0 } else { end };
    let mut cause = Cause::of_kill(events, first, syncs, end);
    cause.later_kills = later;
    Ok(cause)
}
