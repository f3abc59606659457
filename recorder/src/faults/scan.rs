//! Lists the states after a fault that the check rejects, with the facts that `blame` needs.

use afterimage_disk::explain::Verdict;

use super::Stop;
use super::baseline::Baseline;
use super::blame::Facts;
use super::checks::{Checks, after_acks};
use super::describe::{self, Damage, Harm};
use super::intact::WrittenFiles;
use super::launch::FaultRun;
use super::states::Loss;

/// Each process is checked after this many acknowledgements that follow the fault, after its last
/// one, and at its end. A later checkpoint may repair the damage, so the end is not enough.
const ACKS_MAX: usize = 3;

pub(super) struct Rejected {
    pub failure: Damage,
    pub facts: Facts,
    pub acknowledged: usize,
    /// The files as the restart sees them pass, if its acknowledgements are left out.
    pub lacks_restarts_save: bool,
}

/// Those of a process's acknowledgements at which it is checked.
pub(super) fn sampled(mut acks: Vec<usize>) -> Vec<usize> {
    if acks.len() > ACKS_MAX {
        acks.drain(ACKS_MAX..acks.len() - 1);
    }
    acks
}

/// The first rejected state of each kind in each process.
pub(super) fn scan(
    baseline: &Baseline<'_>,
    run: &FaultRun,
    checks: &mut Checks<'_>,
) -> Result<Vec<Rejected>, Stop> {
    let (recording, fault) = (&run.recording, run.struck().call.event);
    let mut all: Vec<Rejected> = Vec::new();
    let mut is_claimed = false;
    let ended = run
        .restart
        .iter()
        .filter(|it| !it.timed_out && baseline.launcher.checks_restarts());
    for (index, process) in std::iter::once(&run.first).chain(ended).enumerate() {
        let (start, end) = (process.events.start.max(fault), process.events.end);
        let mut wanted = sampled(after_acks(recording, start..end));
        is_claimed |= baseline.succeeds(process) || !wanted.is_empty();
        wanted.push(end);
        wanted.dedup();
        for moment in checks.moments(wanted)? {
            let moment = moment?;
            let is_at_end = moment.at == end;
            let Some((loss, crash, says)) = checks.first_rejected(&moment, baseline.losses())?
            else {
                continue;
            };
            let key = (index > 0, loss, is_at_end);
            let is_known = |Rejected { facts, .. }: &_| {
                (facts.is_in_restart, facts.loss, facts.is_at_end) == key
            };
            if all.iter().any(is_known) {
                continue;
            }
            let state = moment.after(&crash);
            checks.confirm(&moment, &state, &says)?;
            let before = checks.moment(fault)?;
            let fails_before = checks.verdict(&before, &before.after(&crash))? != Verdict::Pass;
            let (harm, lost) = match loss {
                Loss::Nothing => {
                    // The files as they were when the failed step began.
                    let last_ack = after_acks(recording, 0..fault).pop();
                    let old = checks.moment(last_ack.unwrap_or(0))?;
                    let has_stopped = is_at_end && !baseline.succeeds(process);
                    let harm = if has_stopped {
                        Harm::Damaged
                    } else {
                        Harm::WrongResult
                    };
                    let step = moment.acknowledged.max(old.acknowledged + 1);
                    let usual = baseline.files_after(step, index > 0)?;
                    let written = WrittenFiles::at(&baseline.clean.recording, usual.at);
                    let intact = (baseline.usual_files).intact(run, moment.at, &state, &written);
                    (
                        harm,
                        describe::changes(&old.disk, &usual.disk, &state, &intact),
                    )
                }
                _ => (Harm::PowerCut(loss), describe::losses(&moment.disk, &state)),
            };
            let failure = Damage {
                harm,
                at: moment.at,
                is_in_restart: index > 0,
                says,
                crash: Some(crash),
                lost,
            };
            let facts = Facts {
                loss,
                fails_before,
                is_claimed,
                is_in_setup: baseline.initial.is_some() && moment.acknowledged == 0,
                has_crash_bugs: baseline.has_crash_bugs,
                is_in_restart: index > 0,
                is_at_end,
            };
            let lacks_restarts_save = index > 0
                && loss == Loss::Nothing
                && baseline.viewer.is_none()
                && checks.passes_with_acks_before(&moment, start)?;
            all.push(Rejected {
                failure,
                facts,
                acknowledged: moment.acknowledged,
                lacks_restarts_save,
            });
        }
    }
    Ok(all)
}
