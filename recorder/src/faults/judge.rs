//! Decides whether what a run with a fault has left is the fault's doing.
//!
//! A *control* is a run without the fault: the whole program, or the program killed at the same
//! call, each with its restart. What fails there too is suppressed. It may hide a failure that does
//! need the fault, so the search is then incomplete.

use std::collections::BTreeSet;

use super::baseline::Baseline;
use super::blame::{Blame, Facts};
use super::checks::after_acks;
use super::describe::{self, Damage, Harm};
use super::launch::FaultRun;
use super::scan::{Rejected, scan};
use super::states::{self, Loss};
use super::{Stop, Tally};
use crate::omission::Omission;
use crate::run::Run;

pub(super) struct Judge<'a> {
    baseline: &'a Baseline<'a>,
    /// The losses that fail in the first process of the run without a fault, and in its restart.
    controls: [Option<BTreeSet<Loss>>; 2],
}

impl<'a> Judge<'a> {
    pub fn new(baseline: &'a Baseline<'a>) -> Self {
        let controls = [None, None];
        Judge { baseline, controls }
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
        let stored = states::maybe_stored_again(&run.recording, run.recording.events.len());
        tally.has_unseen_stores |= !stored.is_empty();
        let mut all = baseline.with_checker(&run.recording, Some(run), tally, |checks| {
            scan(baseline, run, checks)
        })?;
        all.sort_by_key(|Rejected { facts, .. }| {
            (facts.is_in_restart, facts.loss, !facts.is_at_end)
        });
        let mut killed = None;
        let mut is_suppressed = false;
        for rejected in all {
            let Some(why) = self.excuse(run, &rejected, &mut killed, tally)? else {
                return Ok(Some(rejected.failure));
            };
            is_suppressed = true;
            // Nothing is in doubt if the check says no more than that the files are not there yet.
            if rejected.acknowledged > 0
                || baseline.initial.as_ref() != Some(&rejected.failure.says)
            {
                tally.left_out.insert(why);
            }
        }
        if let Some(restart) = &run.restart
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

    fn restarts_well(&self) -> bool {
        let restart = self.baseline.clean.restart.as_ref();
        restart.is_some_and(|run| self.baseline.succeeds(run))
    }

    fn ended_badly(&self, run: &FaultRun, process: &Run, tally: &mut Tally) -> Option<Damage> {
        let says = describe::ending(process, run.time_limit);
        let known = &self.baseline.explore.known;
        if known.iter().any(|text| says.contains(text)) {
            tally.known += 1;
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
