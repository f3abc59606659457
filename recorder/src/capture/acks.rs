//! Which of a program's printed lines are acknowledgements.

use super::notes::Note;
use crate::recording::Recording;

/// The texts of `--ack`. A line is an acknowledgement if it has one of them, or if there are none.
/// Other lines are not recorded, so nothing after the recording has to know of them.
#[derive(Debug, Clone, Default)]
pub struct AckTexts(pub Vec<String>);

impl AckTexts {
    pub fn of(recording: &Recording) -> Self {
        let start = format!("{} ", Note::Ack);
        let texts = (recording.notes.keys()).filter_map(|note| note.strip_prefix(&start));
        AckTexts(texts.map(str::to_owned).collect())
    }

    pub(crate) fn notes(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|text| format!("{} {text}", Note::Ack))
    }

    /// Whether the user has said which lines they are.
    pub(crate) fn are_given(&self) -> bool {
        !self.0.is_empty()
    }

    pub(crate) fn select(&self, line: &str) -> bool {
        !self.are_given() || self.0.iter().any(|text| line.contains(text))
    }

    /// The texts that no recorded line has. They may be misspelt.
    pub(crate) fn unmatched(recording: &Recording) -> impl Iterator<Item = String> {
        let texts = AckTexts::of(recording).0.into_iter();
        texts.filter(|text| !prints(recording, text))
    }

    /// The texts that `later` has and `first` lacks, such as that of a recovery's line.
    pub(crate) fn only_later(first: &Recording, later: &Recording) -> impl Iterator<Item = String> {
        AckTexts::unmatched(first).filter(|text| prints(later, text))
    }
}

fn prints(recording: &Recording, text: &str) -> bool {
    recording.printed().any(|line| line.contains(text))
}
