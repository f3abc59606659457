//! One line of a failure's story: an event of the run, and a sentence about it for the reader.

use super::history::EventIndex;

/// One event of a story.
#[derive(Debug, Clone)]
pub struct Note {
    /// The event's index in the run.
    pub at: EventIndex,
    pub text: String,
    pub tone: Tone,
    /// Other events that belong to it, for example the messages that led to it. In their order.
    pub related: Vec<EventIndex>,
}

/// The role of an event in the story.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tone {
    Plain,
    /// A fault of the plan.
    Fault,
    /// Something that others rely on from here on.
    Promise,
    /// The proved cause, which is never the violation itself.
    Mistake,
    /// The event at which the violation was detected.
    Symptom,
}

impl Tone {
    /// The word for it in `--events` and on the page.
    pub fn name(self) -> &'static str {
        match self {
            Tone::Plain => "",
            Tone::Fault => "fault",
            Tone::Promise => "promise",
            Tone::Mistake => "wrong",
            Tone::Symptom => "end",
        }
    }
}

impl Note {
    pub(super) fn new(at: EventIndex, tone: Tone, text: impl Into<String>) -> Note {
        Note {
            at,
            text: text.into(),
            tone,
            related: Vec::new(),
        }
    }

    pub(super) fn related_to(mut self, events: impl IntoIterator<Item = EventIndex>) -> Note {
        self.related.extend(events);
        self.related.retain(|other| *other != self.at);
        self.related.sort_unstable();
        self.related.dedup();
        self
    }
}
