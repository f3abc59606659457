//! What a step of a plan did. The trace has only its text.

use crate::model::trace::TraceEvent;

#[derive(Debug, Clone)]
pub enum StepNote {
    Done(String),
    /// Also has the sentence with which an explanation describes the step.
    Described(String, String),
    /// With the reason.
    Skipped(String),
}

impl StepNote {
    pub fn event(&self, id: u32) -> TraceEvent {
        let note = match self {
            StepNote::Done(text) | StepNote::Described(text, _) => text.clone(),
            StepNote::Skipped(why) => format!("skip: {why}"),
        };
        TraceEvent::Step { id, note }
    }
}
