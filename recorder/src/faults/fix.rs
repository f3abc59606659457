//! Tries the fixes that are offered for a failure after a fault: the program stops at the error, and
//! if that is not enough, it also saves the file under a temporary name.

use afterimage_disk::explain::abandoned_rewrite;
use afterimage_disk::recording::named;

use super::baseline::Baseline;
use super::describe::Damage;
use super::judge::Judge;
use super::launch::FaultRun;
use super::{Stop, Tally, states};
use crate::check::Trouble;
use crate::recording::{Op, Recording};
use crate::report::Change;

pub(super) struct Fix {
    pub change: Change,
    /// The file that is to be replaced atomically.
    pub rewritten: Option<String>,
}

/// The smaller fix with which the states that are checked after a fault pass.
pub(super) fn verified(
    judge: &mut Judge<'_>,
    run: &FaultRun,
    failure: &Damage,
) -> Result<Option<Fix>, Stop> {
    // An edited recording can't show what a restart would do, or whether the program would hang.
    if failure.is_in_restart || failure.crash.is_none() {
        return Ok(None);
    }
    let (baseline, recording, call) = (judge.baseline, &run.recording, &run.struck().call);
    let at = run.struck().next_event(recording);
    if at < failure.at && passes(baseline, &recording.until(at))? {
        let target = recording.events[at..failure.at]
            .iter()
            .find_map(|event| match &event.op {
                Op::Rename { from, to } if **from == *call.path => Some(to),
                _ => None,
            });
        let (subject, skipped) = match target {
            Some(to) => (to.clone(), format!("the rename to {to}")),
            None => (
                format!("{} {}", call.kind.name(), named(&call.path)),
                "the steps that follow it".to_owned(),
            ),
        };
        let text = format!("stop at the error, and skip {skipped}");
        return Ok(restarts_after_stop(judge, run)?.then_some(Fix {
            change: Change { subject, text },
            rewritten: None,
        }));
    }
    let whole = baseline.clean;
    let mut clean = whole.recording.until(whole.first.events.end);
    // The notes say which files are locks.
    clean.notes.clone_from(&whole.recording.notes);
    let Some((edited, path, fix)) = abandoned_rewrite(recording, &clean, at, &call.path) else {
        return Ok(None);
    };
    let holds = !has_other_name(baseline, recording, at, &path)? && passes(baseline, &edited)?;
    Ok(holds.then(|| Fix {
        change: Change {
            subject: path.clone(),
            text: fix + ". After an error, skip the rename and stop",
        },
        rewritten: Some(path),
    }))
}

/// After a rename, the file's other hard links would keep the old contents.
fn has_other_name(
    baseline: &Baseline<'_>,
    recording: &Recording,
    at: usize,
    path: &str,
) -> Result<bool, Trouble> {
    let moment = states::moment(recording, baseline.explore.options.profile, at);
    let entries = moment.map_err(Trouble::Play)?.disk.entries();
    let id = entries.iter().find(|it| it.path == path).map(|it| it.id);
    Ok(entries.iter().filter(|it| Some(it.id) == id).count() > 1)
}

/// A stop is no fix if it leaves half a record, to which the restart then appends.
fn restarts_after_stop(judge: &mut Judge<'_>, run: &FaultRun) -> Result<bool, Stop> {
    let mut tally = Tally::default();
    let stopped = judge.baseline.launcher.stopping_at(run.struck().target);
    let passed = stopped.and_then(|stopped| match stopped {
        Some(stopped) => Ok(judge.after_fault(&stopped, &mut tally)?.is_none()),
        None => Ok(false),
    });
    is_proved(passed, &tally)
}

fn passes(baseline: &Baseline<'_>, edited: &Recording) -> Result<bool, Stop> {
    // These checks are not part of the test, and so not of its counts.
    let mut tally = Tally::default();
    let rejected = baseline.with_checker(edited, None, &mut tally, |checks| {
        let end = checks.moment(edited.events.len())?;
        checks.first_rejected(&end, baseline.losses())
    });
    is_proved(rejected.map(|it| it.is_none()), &tally)
}

fn is_proved(passed: Result<bool, Stop>, tally: &Tally) -> Result<bool, Stop> {
    match passed {
        Ok(passed) => Ok(passed && tally.known == 0),
        // The finding stands without a fix, and the next run notices that the time is up.
        Err(Stop::Stopped) => Ok(false),
        Err(error) => Err(error),
    }
}
