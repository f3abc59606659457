//! Tries the one fix that is offered for a failure after a fault: the file is saved under a temporary
//! name, and after an error the program skips the rename and stops.

use afterimage_disk::__private::AbandonedSave;

use super::baseline::Baseline;
use super::describe::Damage;
use super::launch::FaultRun;
use super::{Stop, Tally};

/// The run with that fix, if the states that are checked after a fault then pass.
pub(super) fn verified(
    baseline: &Baseline<'_>,
    run: &FaultRun,
    failure: &Damage,
) -> Result<Option<AbandonedSave>, Stop> {
    // An edited recording can't show what a restart would do, or whether the program would hang.
    if failure.is_in_restart || failure.crash.is_none() {
        return Ok(None);
    }
    let (struck, first) = (run.struck(), run.recording.until(run.first.events.end));
    let Some(save) = AbandonedSave::of(&first, struck.next_event(&first), &struck.call.path) else {
        return Ok(None);
    };
    // These checks are not part of the test, and so not of its counts.
    let mut tally = Tally::default();
    let rejected = baseline.with_checker(&save.recording, None, &mut tally, |checks| {
        let end = checks.moment(save.recording.events.len())?;
        checks.first_rejected(&end, baseline.losses())
    });
    match rejected {
        Ok(None) if tally.known == 0 => Ok(Some(save)),
        // The finding stands without a fix, and the next run notices that the time is up.
        Ok(_) | Err(Stop::Stopped) => Ok(None),
        Err(error) => Err(error),
    }
}
