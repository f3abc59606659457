//! The *story* of a failure: a few events of the run, each with a sentence for the reader.

use crate::model::trace::names::EntryName;

/// Why a run failed, for human readers. File names and similar words are in backticks.
#[derive(Debug, Clone)]
pub struct Story {
    /// What broke.
    pub finding: String,
    /// Why, in another sentence; empty unless a cause is proved.
    pub reason: String,
    /// What to do about it; empty unless a cause is proved.
    pub fix: &'static str,
    /// The events in their order.
    pub notes: Vec<Note>,
    /// The entry that the failure is about.
    pub entry: Option<EntryName>,
    /// The failure is about the contents of a disk, not about what the logs say.
    pub on_disk: bool,
    /// The event that broke the rule.
    pub end: usize,
}

/// A story, and what a terminal shows around it.
#[derive(Debug, Clone)]
pub struct Account {
    pub story: Story,
    /// The time of each note.
    pub times_us: Vec<u64>,
    /// They follow the finding, and name the place of the cause.
    pub source_lines: Vec<String>,
    /// Paragraphs that follow the story, such as the ends of logs.
    pub quotations: Vec<Vec<String>>,
    /// A quotation has what looks like the reason for the failure.
    pub quotes_reason: bool,
}

/// One event of a story.
#[derive(Debug, Clone)]
pub struct Note {
    /// The event's index in the run.
    pub at: usize,
    pub text: String,
    pub tone: Tone,
    /// Other events that belong to it, for example the messages that led to it. In their order.
    pub related: Vec<usize>,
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
    pub fn new(at: usize, tone: Tone, text: impl Into<String>) -> Note {
        Note {
            at,
            text: text.into(),
            tone,
            related: Vec::new(),
        }
    }

    pub(crate) fn related_to(mut self, events: impl IntoIterator<Item = usize>) -> Note {
        self.related.extend(events);
        self.related.retain(|other| *other != self.at);
        self.related.sort_unstable();
        self.related.dedup();
        self
    }
}
