//! Decides whether what a run with a fault has left is the fault's doing.
//!
//! A *control* is a run without the fault: the whole program, or the program killed at the same
//! call, each with its restart. What fails there too is suppressed. It may hide a failure that does
//! need the fault, so the search is then incomplete. A kill does not excuse a restart that
//! acknowledges what it has not saved, or that gives up and leaves damage: no other search would
//! report that.

use std::collections::BTreeSet;

use afterimage_disk::explain::{CrashSpec, Verdict};

use super::baseline::Baseline;
use super::blame::{Blame, Facts};
use super::checks::after_acks;
use super::describe::{self, Damage, Harm};
use super::launch::FaultRun;
use super::restart::Restarts;
use super::saves::{Saved, Saves};
use super::scan::{Rejected, scan};
use super::states::Loss;
use super::{Stop, Tally};
use crate::omission::Omission;
use crate::run::Run;

pub(super) struct Judge<'a> {
    pub baseline: &'a Baseline<'a>,
    restarts: Option<Restarts<'a>>,
    /// The losses that fail in the first process of the run without a fault, and in its restart.
    controls: [Option<BTreeSet<Loss>>; 2],
}

impl<'a> Judge<'a> {
    pub fn new(baseline: &'a Baseline<'a>) -> Self {
        Judge {
            baseline,
            restarts: Restarts::new(baseline),
            controls: [None, None],
        }
    }

    /// The plainest failure of the run that needs its fault.
    pub fn after_fault(
        &mut self,
        run: &FaultRun,
        tally: &mut Tally,
    ) -> Result<Option<Damage>, Stop> {
        let baseline = self.baseline;
        if run.first.timed_out {
            return Ok(self.ended_badly(run, &run.first, tally));
        }
        let (mut all, saves, leaves_known_version) =
            baseline.with_checker(&run.recording, Some(run), tally, |checks| {
                let saves = match &self.restarts {
                    Some(it) => it.saves(&run.recording, run.restart.as_ref(), checks)?,
                    None => None,
                };
                // Old-or-new does not scan the restart, whose save may be a third version.
                let leaves_known_version = match &run.restart {
                    Some(restart) if !baseline.launcher.checks_restarts() => {
                        let end = checks.moment(restart.events.end)?;
                        !matches!(checks.verdict(&end, &end.disk)?, Verdict::Fail(_))
                    }
                    _ => false,
                };
                Ok((scan(baseline, run, checks)?, saves, leaves_known_version))
            })?;
        all.sort_by_key(|Rejected { facts, .. }| {
            (facts.is_in_restart, facts.loss, !facts.is_at_end)
        });
        let mut killed = None;
        let mut is_suppressed = false;
        let mut left_out = Vec::new();
        for rejected in all {
            let Some(why) = self.excuse(run, &rejected, &mut killed, tally)? else {
                tally.left_out.extend(left_out);
                return Ok(Some(rejected.failure));
            };
            is_suppressed = true;
            // Nothing is in doubt if the check says no more than that the files are not there yet.
            if rejected.acknowledged > 0
                || baseline.initial.as_ref() != Some(&rejected.failure.says)
            {
                left_out.push(why);
            }
        }
        let lost = self.lost_save(run, saves.as_ref(), leaves_known_version, tally)?;
        left_out.retain(|why| lost.is_none() || *why != Omission::RestartRejected);
        tally.left_out.extend(left_out);
        if lost.is_some() {
            return Ok(lost);
        }
        if let Some(restart) = &run.restart
            && baseline.launcher.checks_restarts()
            && !baseline.succeeds(restart)
        {
            let is_alike = |control: &Run| {
                !baseline.succeeds(control) && (control.timed_out || !restart.timed_out)
            };
            if (restart.timed_out || self.restarts_well())
                && let Some(control) = &self.killed(run, &mut killed)?.restart
                && !is_alike(control)
            {
                return Ok(self.ended_badly(run, restart, tally));
            }
            is_suppressed = true;
            tally.left_out.insert(Omission::RestartFails);
        }
        tally.report.suppressed += u64::from(is_suppressed);
        Ok(None)
    }

    /// What the restart has failed to save, by comparison with runs without a fault.
    /// `leaves_known_version`: the check is old-or-new, and accepts the files that the restart has left.
    fn lost_save(
        &mut self,
        run: &FaultRun,
        saves: Option<&Saves>,
        leaves_known_version: bool,
        tally: &mut Tally,
    ) -> Result<Option<Damage>, Stop> {
        let Baseline {
            explore, launcher, ..
        } = self.baseline;
        let saved = match (&mut self.restarts, saves) {
            // That option permits the loss of acknowledged data, as the report says.
            _ if explore.integrity => return Ok(None),
            _ if run.restart.is_none() => {
                tally.report.not_restarted += 1;
                return Ok(None);
            }
            (Some(restarts), Some(saves)) => restarts.compare(run, saves)?,
            // A written check has seen the restart, or the caller deals with its failure.
            _ if launcher.checks_restarts() => return Ok(None),
            _ => Saved::Unknown,
        };
        match saved {
            Saved::Alike => (),
            Saved::Unknown => {
                tally.report.restarts_unchecked += 1;
                tally
                    .left_out
                    .extend((!leaves_known_version).then_some(Omission::RestartUnlike));
            }
            Saved::Lost { says, .. } if self.suppresses(&says, tally) => (),
            Saved::Lost { at, says } => {
                return Ok(Some(Damage {
                    harm: Harm::WrongResult,
                    at,
                    is_in_restart: true,
                    says,
                    crash: Some(CrashSpec::kill(explore.options.profile, at)),
                    lost: Vec::new(),
                }));
            }
        }
        Ok(None)
    }

    /// Whether a failure is known. If so, it is counted.
    fn suppresses(&self, says: &str, tally: &mut Tally) -> bool {
        let known = self.baseline.explore.known.iter();
        let texts = Vec::from_iter(known.filter(|text| says.contains(*text)).cloned());
        let is_known = !texts.is_empty();
        tally.known += u64::from(is_known);
        tally.matched.extend(texts);
        is_known
    }

    /// Whether the run without a fault shows that the check can read ACKS such as this run's: they
    /// are from one process, or both runs have lines from two.
    fn has_usual_acks(&self, run: &FaultRun) -> bool {
        let prints = |run: &FaultRun, process: &Run| {
            !after_acks(&run.recording, process.events.clone()).is_empty()
        };
        let clean = self.baseline.clean;
        !prints(run, &run.first) || clean.restart.as_ref().is_some_and(|it| prints(clean, it))
    }

    fn restarts_well(&self) -> bool {
        let restart = self.baseline.clean.restart.as_ref();
        restart.is_some_and(|run| self.baseline.succeeds(run))
    }

    fn ended_badly(&self, run: &FaultRun, process: &Run, tally: &mut Tally) -> Option<Damage> {
        let says = describe::ending(process, run.time_limit);
        if self.suppresses(&says, tally) {
            return None;
        }
        Some(Damage {
            harm: if process.timed_out {
                Harm::Hang
            } else {
                Harm::NoRestart
            },
            at: process.events.end,
            is_in_restart: !std::ptr::eq(process, &run.first),
            says,
            crash: None,
            lost: Vec::new(),
        })
    }

    /// What is left out if this state is not blamed on the fault. `None` if it is.
    fn excuse(
        &mut self,
        run: &FaultRun,
        rejected: &Rejected,
        killed: &mut Option<FaultRun>,
        tally: &mut Tally,
    ) -> Result<Option<Omission>, Stop> {
        let Facts {
            loss,
            is_in_restart,
            ..
        } = rejected.facts;
        match rejected.facts.blame() {
            Blame::Fault => return Ok(None),
            Blame::Setup => return Ok(Some(Omission::FaultsInSetup)),
            Blame::Crash => return Ok(Some(Omission::FailsWithoutFault)),
            Blame::AskControl => (),
        }
        // A workload that can't be run twice may do anything to the files that it finds.
        if is_in_restart && !self.restarts_well() {
            return Ok(Some(Omission::RestartRejected));
        }
        let hides = |failing: &BTreeSet<Loss>| failing.iter().any(|other| *other <= loss);
        let control = usize::from(is_in_restart);
        if self.controls[control].is_none() {
            self.controls[control] =
                Some(self.failing(self.baseline.clean, is_in_restart, tally)?);
        }
        let is_hidden = self.controls[control].as_ref().is_some_and(hides);
        if !is_in_restart {
            return Ok(is_hidden.then_some(Omission::FailsWithoutFault));
        }
        let is_destructive = rejected.failure.harm == Harm::Damaged;
        if !is_hidden
            && (is_destructive || rejected.lacks_restarts_save && self.has_usual_acks(run))
        {
            return Ok(None);
        }
        let is_hidden =
            is_hidden || hides(&self.failing(self.killed(run, killed)?, true, tally)?);
        Ok(is_hidden.then_some(Omission::RestartRejected))
    }

    fn killed<'k>(
        &self,
        run: &FaultRun,
        killed: &'k mut Option<FaultRun>,
    ) -> Result<&'k FaultRun, Stop> {
        Ok(match killed {
            Some(control) => control,
            None => killed.insert(self.baseline.launcher.with_kill(run.struck().target)?),
        })
    }

    /// The losses that the check rejects in one process of a control.
    fn failing(
        &self,
        control: &FaultRun,
        is_in_restart: bool,
        tally: &mut Tally,
    ) -> Result<BTreeSet<Loss>, Stop> {
        let process = match &control.restart {
            _ if !is_in_restart => &control.first,
            Some(restart) => restart,
            // The program did not make the call this time, so nothing clears the restart.
            None => return Ok(BTreeSet::from([Loss::Nothing])),
        };
        let (baseline, recording) = (self.baseline, &control.recording);
        let mut wanted = after_acks(recording, process.events.clone());
        wanted.push(process.events.end);
        baseline.with_checker(recording, Some(control), tally, |checks| {
            let mut failing = BTreeSet::new();
            for moment in checks.moments(wanted)? {
                let rejected = checks.first_rejected(&moment?, baseline.losses())?;
                failing.extend(rejected.map(|(loss, ..)| loss));
                if failing.contains(&Loss::Nothing) {
                    break;
                }
            }
            Ok(failing)
        })
    }
}
