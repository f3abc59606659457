//! Joins the fixes of several faults into one text that leaves none of them out.

use serde::{Deserialize, Serialize};

/// A fix that was verified for one fault.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Change {
    /// The file that it is about, or else the call that failed.
    pub subject: String,
    pub text: String,
}

impl Change {
    /// Whether the two texts differ only in their subjects, so that one can stand for both.
    fn reads_like(&self, other: &Change) -> bool {
        let (ours, theirs) = (self.text.split(' '), other.text.split(' '));
        let is_alike = |(one, word): (&str, &str)| {
            one == word || one.replacen(&self.subject, &other.subject, 1) == word
        };
        ours.clone().count() == theirs.clone().count() && ours.zip(theirs).all(is_alike)
    }
}

/// One instruction for each kind of change, with all of its subjects.
pub(super) fn instructions(changes: &[Change]) -> Vec<String> {
    let mut groups: Vec<(&Change, Vec<&str>)> = Vec::new();
    for change in changes {
        match groups
            .iter_mut()
            .find(|(first, _)| first.reads_like(change))
        {
            Some((_, subjects)) => subjects.push(&change.subject),
            None => groups.push((change, vec![&change.subject])),
        }
    }
    let text = |(first, subjects): (&Change, Vec<&str>)| match changes {
        [_] => first.text.clone(),
        _ => format!("{}. Do this for: {}", first.text, subjects.join(", ")),
    };
    groups.into_iter().map(text).collect()
}
