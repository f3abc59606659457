//! Cuts the power at each step by which a program handles an I/O error.

use std::ops::Range;

use afterimage_disk::explain::{Options, search_recording};
use afterimage_disk::explore::Level;
use afterimage_disk::shard::Shard;

use super::baseline::Baseline;
use super::describe::{Damage, Harm};
use super::launch::FaultRun;
use super::{Stop, Tally, states};
use crate::check::trouble_in;
use crate::omission::Omission;

/// Searches the crashes between the fault and the next acknowledgement.
pub(super) fn first_damage(
    baseline: &Baseline<'_>,
    run: &FaultRun,
    tally: &mut Tally,
) -> Result<Option<Damage>, Stop> {
    let Some(events) = run.error_handling() else {
        return Ok(None);
    };
    let may_be_stored = !states::maybe_stored_again(&run.recording, events.end).is_empty();
    let Some(failure) = search(baseline, run, events, tally)? else {
        return Ok(None);
    };
    // The search takes those pages for lost.
    if may_be_stored {
        tally.left_out.insert(Omission::UnseenStores);
        return Ok(None);
    }
    // The search without faults may not have got this far.
    let same_step = baseline
        .clean
        .until_acknowledged(run.struck().call.event.saturating_sub(1));
    if search(baseline, baseline.clean, same_step, tally)?.is_some() {
        tally.report.suppressed += 1;
        tally.left_out.insert(Omission::FailsWithoutFault);
        return Ok(None);
    }
    Ok(Some(failure))
}

/// The first failure of a crash after one of these events.
fn search(
    baseline: &Baseline<'_>,
    run: &FaultRun,
    events: Range<usize>,
    tally: &mut Tally,
) -> Result<Option<Damage>, Stop> {
    let recording = run.recording.until(events.end);
    let options = Options {
        // As for a second crash, the most likely states are enough.
        level: Level::Prefixes,
        then_posix: false,
        findings_max: 1,
        sound_max: 0,
        safe_events: (events.start + 1).min(events.end),
        // The faults are sharded already.
        shard: Shard::ALL,
        ..baseline.explore.options
    };
    let outcome = baseline.with_checker(&run.recording, Some(run), tally, |checks| {
        let outcome = search_recording(&recording, options, &checks.checker);
        checks.count += outcome.explained.progress.checks;
        Ok(outcome)
    })?;
    trouble_in(outcome.error)?;
    let Some(found) = outcome.explained.findings.into_iter().next() else {
        if !outcome.coverage.is_complete() && !baseline.budget.has_time() {
            return Err(Stop::Stopped);
        }
        for (class, what) in outcome.coverage.gaps() {
            tally
                .left_out
                .insert(Omission::AfterFault(class, what.clone()));
        }
        return Ok(None);
    };
    let lost = found.lost.iter();
    Ok(Some(Damage {
        harm: Harm::ErrorHandling,
        at: found.crash.at,
        is_in_restart: false,
        lost: lost
            .map(|loss| format!("{} {}", loss.path, loss.state))
            .collect(),
        says: found.says,
        crash: Some(found.crash),
    }))
}
