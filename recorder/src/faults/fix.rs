//! Tries the fixes that are offered for a failure after a fault: the program stops at the error, and
//! if that is not enough, it also saves the file under a temporary name.

use afterimage_disk::__private::abandoned_rewrite;

use super::baseline::Baseline;
use super::describe::Damage;
use super::launch::FaultRun;
use super::{Stop, Tally};
use crate::recording::{Op, Recording};

pub(super) struct Fix {
    pub text: String,
    /// The file that is to be replaced atomically.
    pub rewritten: Option<String>,
}

/// The smaller fix with which the states that are checked after a fault pass.
pub(super) fn verified(
    baseline: &Baseline<'_>,
    run: &FaultRun,
    failure: &Damage,
) -> Result<Option<Fix>, Stop> {
    // An edited recording can't show what a restart would do, or whether the program would hang.
    if failure.is_in_restart || failure.crash.is_none() {
        return Ok(None);
    }
    let (recording, failed) = (&run.recording, &*run.struck().call.path);
    let at = run.struck().next_event(recording);
    if at < failure.at && passes(baseline, &recording.until(at))? {
        let rename = recording.events[at..failure.at]
            .iter()
            .find_map(|event| match &event.op {
                Op::Rename { from, to } if from == failed => Some(format!("the rename to {to}")),
                _ => None,
            });
        let skipped = rename.as_deref().unwrap_or("the steps that follow it");
        return Ok(Some(Fix {
            text: format!("stop at the error, and skip {skipped}"),
            rewritten: None,
        }));
    }
    let Some((edited, path, fix)) =
        abandoned_rewrite(recording, &baseline.clean.recording, at, failed)
    else {
        return Ok(None);
    };
    Ok(passes(baseline, &edited)?.then(|| Fix {
        text: fix + ". After an error, skip the rename and stop",
        rewritten: Some(path),
    }))
}

fn passes(baseline: &Baseline<'_>, edited: &Recording) -> Result<bool, Stop> {
    // These checks are not part of the test, and so not of its counts.
    let mut tally = Tally::default();
    let rejected = baseline.with_checker(edited, None, &mut tally, |checks| {
        let end = checks.moment(edited.events.len())?;
        checks.first_rejected(&end, baseline.losses())
    });
    match rejected {
        Ok(rejected) => Ok(rejected.is_none() && tally.known == 0),
        // The finding stands without a fix, and the next run notices that the time is up.
        Err(Stop::Stopped) => Ok(false),
        Err(error) => Err(error),
    }
}
