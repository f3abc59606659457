//! For the explanation of a failure in `replay`: finds the most similar run that passes, and the
//! first event at which the two runs differ.

use serde_json::{Value, json};

use crate::execute::Runner;
use crate::model::mutants::MutantInfo;
use crate::model::run::{Detail, RunOptions};
use crate::model::trace::TraceEvent;
use crate::model::walkthrough::events::{TraceLine, Walkthrough};
use crate::model::{Plan, RunReport};

/// A plan with more steps was probably not shrunk, so leaving one out explains little.
const STEPS_MAX: usize = 8;
/// How many events of the passing run are kept, from the first difference on.
const EVENTS_KEPT: usize = 8;

/// A run that passes because one thing was left out.
#[derive(Debug, Clone)]
pub struct PassingRun {
    /// What was left out: a step of the plan, or the planted bug.
    pub without: String,
    /// The first event of the failing run that the passing one does not have.
    pub differs_at: usize,
    /// What happens in the passing run instead.
    pub instead: Vec<TraceLine>,
}

impl PassingRun {
    /// Reruns the plan without the planted bug or, if there is none, without each step in turn.
    /// Returns the passing run that diverges last. `None` if none passes, or with too many steps.
    pub(crate) fn nearest_by(
        runner: &Runner,
        failed: &RunReport,
        mutant: Option<&'static MutantInfo>,
    ) -> Option<PassingRun> {
        let failing = failed.walkthrough.as_ref().filter(|it| it.omitted == 0)?;
        let plan = &failed.resolved;
        if let Some(mutant) = mutant {
            let without = format!("the bug `{}`", mutant.name);
            return PassingRun::run(runner, without, failing, plan);
        }
        if plan.steps.len() > STEPS_MAX {
            return None;
        }
        let without_step = |at: usize| {
            let mut smaller = plan.clone();
            let step = smaller.steps.remove(at);
            PassingRun::run(runner, format!("the step `{step}`"), failing, &smaller)
        };
        (0..plan.steps.len())
            .filter_map(without_step)
            .max_by_key(|run| run.differs_at)
    }

    /// Runs `plan` without a planted bug. `None` if that fails, or does not differ from `failing`.
    fn run(
        runner: &Runner,
        without: String,
        failing: &Walkthrough,
        plan: &Plan,
    ) -> Option<PassingRun> {
        let options = RunOptions {
            trace: Some(Detail::Story),
            ..RunOptions::default()
        };
        let passed = runner.run_bounded(plan, options, |_| {});
        if passed.violation.is_some() || passed.omitted_events() > 0 {
            return None;
        }
        // The steps themselves do not count as a difference: one of them was left out.
        let is_step = |line: &TraceLine| matches!(line.record.event, TraceEvent::Step { .. });
        let passing_events = passed.walkthrough?.events;
        let mut passing = passing_events
            .into_iter()
            .filter(|line| !is_step(line))
            .peekable();
        let differs_at = failing.events.iter().position(|line| {
            !is_step(line) && passing.next_if(|other| line.is_same(other)).is_none()
        })?;
        Some(PassingRun {
            without,
            differs_at,
            instead: passing.take(EVENTS_KEPT).collect(),
        })
    }

    /// The JSON form. `t`: time, `n`: node, `x`: text, `i`: index of an event.
    pub fn data(&self) -> Value {
        let passing = self.instead.iter().map(|event| {
            let node = event.record.node.map(|id| id.0);
            json!({"t": event.record.time_us, "n": node, "x": event.text})
        });
        json!({
            "without": self.without,
            "i": self.differs_at,
            "there": passing.collect::<Vec<_>>(),
        })
    }
}

impl TraceLine {
    fn is_same(&self, other: &TraceLine) -> bool {
        let place = |event: &TraceLine| (event.record.time_us, event.record.node);
        place(self) == place(other) && self.text == other.text
    }
}
