//! Runs a plan for one store and collects its crash points, here called *checkpoints*. `explore`
//! tries a crash at each. A *promise* is an acknowledgement that must still hold after the crash.

use afterimage_disk::recording::Recording;
use afterimage_engine::Event;
use afterimage_sim::check::Checkers;
use afterimage_sim::disk::{Capture, SimFs};
use afterimage_sim::plan::Plan;
use afterimage_sim::report::RunReport;
use afterimage_sim::run::RunOptions;

use super::{Ledger, Single, TapeState};

/// The disk before a mutating file operation, and what the store had promised by then.
pub(crate) struct Checkpoint {
    /// The number of the plan's step, from 1. 0 is the implicit open before the first step.
    pub step: usize,
    /// The file operation that comes next. `None`: the end of the plan.
    pub capture: Option<Capture>,
    pub disk: SimFs,
    /// A copy of the checkers, which know what has been promised so far.
    pub checkers: Checkers,
    pub ledger: Option<Ledger>,
    /// The promises since the previous checkpoint, in words. Filled by `recorded_checkpoints`.
    pub promises: Vec<String>,
}

pub(crate) fn checkpoints(plan: &Plan, options: &RunOptions) -> (Vec<Checkpoint>, RunReport) {
    let mut single = Single::new(plan, options);
    let checkpoints = single.collect_checkpoints();
    (checkpoints, single.report())
}

/// Like [`checkpoints`], with a recording of the file operations. The `mark` of a checkpoint's
/// `capture` is the number of recorded events before it.
pub(crate) fn recorded_checkpoints(
    plan: &Plan,
    options: &RunOptions,
) -> (Vec<Checkpoint>, Recording) {
    let mut single = Single::new(plan, options);
    single.tape = TapeState::BeginsWithOpen; // the first boot starts the recording
    let checkpoints = single.collect_checkpoints();
    let recording = match &single.tape {
        TapeState::On(tape) => tape.take(),
        TapeState::Off | TapeState::BeginsWithOpen => Recording::default(),
    };
    (checkpoints, recording)
}

impl Single {
    fn collect_checkpoints(&mut self) -> Vec<Checkpoint> {
        // The disk now *captures* a copy of itself before each mutating operation.
        self.disk.capture(true);
        self.checkpoints = Some(Vec::new());
        self.run_plan();
        let mut checkpoints = self.checkpoints.take().unwrap_or_default();
        checkpoints.push(Checkpoint {
            step: self.plan.steps.len(),
            capture: None,
            disk: self.disk.fork(),
            checkers: self.recorder.checkers().clone(),
            ledger: self.ledger.clone(),
            promises: std::mem::take(&mut self.promises),
        });
        checkpoints
    }

    /// Adds a checkpoint for each file operation since the last call.
    pub(super) fn take_checkpoints(&mut self) {
        let Some(checkpoints) = &mut self.checkpoints else {
            return;
        };
        for capture in self.disk.take_captures() {
            checkpoints.push(Checkpoint {
                step: self.step_number,
                disk: capture.disk.clone(),
                capture: Some(capture),
                checkers: self.recorder.checkers().clone(),
                ledger: self.ledger.clone(),
                promises: std::mem::take(&mut self.promises),
            });
        }
    }
}

/// The promise that the engine makes with an event, in words. Most events make none.
pub(super) fn promise(event: &Event) -> Option<String> {
    Some(match event {
        Event::Durable { index } => format!("entries up to {index} are durable"),
        Event::Truncated { from } => format!("entries from {from} on are gone"),
        Event::HardStateDurable { hard_state } => {
            format!("the vote in term {} is durable", hard_state.term)
        }
        Event::SnapshotSaved { meta } | Event::SnapshotInstalled { meta, .. } => {
            format!("a snapshot up to {} is durable", meta.last_index)
        }
        _ => return None,
    })
}
