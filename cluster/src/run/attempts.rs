//! Gets the outcome of a plan, which may take several runs: one that looks for `setup_complete`, and one
//! without faults that shows whether a client is to blame.

use std::collections::BTreeSet;
use std::sync::Arc;

use afterimage_disk::disk::Keep;
use afterimage_sim::execute::Runner;
use afterimage_sim::plan::Plan;
use afterimage_sim::report::{Refusal, RunReport};
use afterimage_sim::run::{RunOptions, TraceSink};
use afterimage_sim::verdict::{RuleId, Verdict};

use super::Machines;
use super::driver::ProgramRun;
use super::fit::misfit;
use super::readiness::SetupEvent;
use super::recovery::Suspect;
use crate::model::{GapKind, Halt, ProgramFacts, RunSettings};

impl Machines {
    /// Carries out `plan` on this thread.
    pub fn run(
        &self,
        runner: &Runner,
        settings: &RunSettings,
        plan: &Plan,
        options: &RunOptions,
        sink: Option<&TraceSink>,
    ) -> RunReport {
        if let Some(why) = misfit(&self.file, plan, options) {
            return RunReport::refused(plan.clone(), Refusal::of_setup(why, Vec::new()));
        }
        let ((mut outcome, mut facts), suspect) =
            self.run_once(runner, settings, plan, options, sink);
        // `keep=` names writes by their numbers, which change with the program.
        let tearing = |plan: &Plan| {
            let steps = plan.steps.iter().filter(|it| {
                it.action
                    .keep()
                    .is_some_and(|keep| *keep != Keep::default())
            });
            BTreeSet::from_iter(steps.map(|it| it.id))
        };
        if !tearing(plan).is_subset(&tearing(&outcome.resolved)) {
            facts.gaps.open(GapKind::KeepUnmatched);
        }
        if let Some(suspect) = suspect
            && outcome.rule() == Some(RuleId::ServesAgain)
            && !settings.is_failure_confirmed
        {
            let control = suspect.control_plan(plan);
            let unhalted = RunSettings {
                halt: Halt::default(),
                ..settings.clone()
            };
            let ((calm, _), again) =
                self.run_once(runner, &unhalted, &control, &RunOptions::default(), None);
            match calm.refusal {
                Some(Refusal::Interrupted) => {
                    return RunReport::refused(plan.clone(), Refusal::Interrupted);
                }
                Some(refusal) if again == Some(suspect) => {
                    outcome.refusal = Some(refusal);
                    (outcome.verdict, outcome.violation) = (Verdict::Vacuous, None);
                    facts.findings.retain(|it| it.exemption.is_some());
                }
                Some(other) => facts.gaps.open(GapKind::ControlUndecided.of(other)),
                None => {}
            }
        }
        outcome.annex = Some(Arc::new(facts));
        outcome
    }

    /// One run of the plan, which begins again if it turns out that the faults must wait for
    /// `setup_complete`.
    fn run_once(
        &self,
        runner: &Runner,
        settings: &RunSettings,
        plan: &Plan,
        options: &RunOptions,
        sink: Option<&TraceSink>,
    ) -> ((RunReport, ProgramFacts), Option<Suspect>) {
        let attempt = |setup_event| {
            let mut run = ProgramRun::new(self, runner, settings, plan, options, setup_event);
            run.run(sink);
            run
        };
        // A test command that starts too early may fail before any SDK is heard.
        let mut run = attempt(match self.test_commands[..] {
            [] => SetupEvent::Unknown,
            _ => self.setup_event(runner),
        });
        // A run that is halted early must be the beginning of the whole run.
        let may_hear_later = run.is_halted_after_start();
        if run.readiness().needs_repeat
            || may_hear_later && self.setup_event(runner) == SetupEvent::Awaited
        {
            drop(run);
            run = attempt(self.setup_event(runner));
        }
        let suspect = run.suspect();
        (run.report(settings.focus.as_ref()), suspect)
    }

    /// Finds out whether the programs send `setup_complete` within their `start_limit`. All runs share the
    /// answer, so its plan depends on none of them.
    fn setup_event(&self, runner: &Runner) -> SetupEvent {
        // A job that waited for another would look hung, so several may do this work at once.
        if let Some(known) = self.setup_event.get() {
            return *known;
        }
        let mut plan = Plan::default();
        plan.cluster.nodes = self.file.nodes();
        let clients = self.file.machines.iter().filter(|role| role.is_client());
        plan.workload.clients = clients.count() as u32;
        let settings = RunSettings::default();
        let options = RunOptions::default();
        let mut run = ProgramRun::new(self, runner, &settings, &plan, &options, SetupEvent::Sought);
        run.run(None);
        let found = if run.readiness().is_setup_complete {
            SetupEvent::Awaited
        } else {
            SetupEvent::NotSent
        };
        *self.setup_event.get_or_init(|| found)
    }
}
