//! What the wording of a finding starts from: the names of events, and the state of the files.

use super::crash::EventEffect;
use super::events::changes_content;
use super::finding::Finding;
use crate::disk::Part;
use crate::recording::Origin;
use crate::recording::{Frame, Op, Outline, Recording, named, user_frame};

/// Puts findings, and the events of their recording, into words.
pub(super) struct Teller<'a> {
    pub recording: &'a Recording,
    pub outline: Outline,
}

impl<'a> Teller<'a> {
    pub fn new(recording: &'a Recording) -> Self {
        Teller {
            recording,
            outline: Outline::of(recording),
        }
    }

    /// Names an event within a sentence.
    pub fn refer(&self, event: usize) -> String {
        self.outline.refer(self.recording, event)
    }

    /// Names the fatal event within a sentence.
    pub fn refer_to_fatal(&self, found: &Finding) -> String {
        let fatal = found.fatal.map(|fatal| self.refer(fatal));
        fatal.unwrap_or_else(|| "the start".to_owned())
    }

    /// Where in the source an event came from.
    pub fn source(&self, event: usize) -> Option<&str> {
        Origin::of_event(self.recording, event).place()
    }

    pub fn fatal_op(&self, found: &Finding) -> Option<&Op> {
        found.fatal.map(|fatal| &self.recording.events[fatal].op)
    }

    /// Whether the event changes the bytes or the length of the file at `path`.
    pub fn changes(&self, event: usize, path: &str) -> bool {
        changes_content(&self.recording.events[event].op)
            && *self.outline.steps[event].path == *path
    }

    /// Whether the file at `path` is changed between the event `first` and the next acknowledgement.
    pub fn is_changed_again(&self, path: &str, first: usize) -> bool {
        let events = &self.recording.events;
        (first..events.len())
            .take_while(|event| !events[*event].op.is_print())
            .any(|event| self.changes(event, path))
    }

    /// Each damaged file, and how the crash leaves it.
    pub fn damaged_files<'s>(&'s self, found: &'s Finding) -> Vec<(&'s str, &'static str)> {
        // The last loss of a file decides what is there.
        let mut states: Vec<(&str, &str)> = Vec::new();
        for loss in &found.lost {
            let path = named(&loss.path);
            states.retain(|(other, _)| *other != path);
            states.push((path, loss.state));
        }
        let destroyed = match self.fatal_op(found) {
            Some(Op::Unlink { .. }) => Some((Part::Name, "is deleted")),
            Some(Op::SetLen { len: 0, .. }) => Some((Part::Size, "is empty")),
            _ => None,
        };
        if let Some(((part, state), event)) = destroyed.zip(found.fatal)
            && found.crash.keeps(EventEffect { event, part })
            && let path = &*self.outline.steps[event].path
            && !states.iter().any(|(other, _)| *other == path)
        {
            states.push((path, state));
        }
        states
    }
}

/// The [`user_frame`] of an event, if its stack was recorded.
pub(super) fn frame_of(recording: &Recording, event: usize) -> Option<&Frame> {
    let stack = recording.events[event].stack?;
    user_frame(recording.stacks.get(stack as usize)?)
}
