//! Says what has happened to the data, in a history of registers that is not linearizable.
//!
//! A value names its write only if no other write of the key has that value. Where that or the order of
//! two operations is in doubt, the headline claims less.

use std::collections::BTreeMap;

use afterimage_engine::NodeId;
use afterimage_history::{Call, Done, History, Operation};

use crate::model::Headline;

/// The node that has answered each successful operation, by the line of its invocation.
pub(crate) type Answerers = BTreeMap<usize, NodeId>;

/// `last` is the operation at whose end the history fails.
pub(super) fn headline(history: &History, last: &Operation, nodes: &Answerers) -> Headline {
    let all = history.operations.iter();
    let of_key = Vec::from_iter(all.filter(|operation| operation.key == last.key));
    let has_appends = (of_key.iter()).any(|it| matches!(it.call, Call::Append { .. }));
    let key = Key {
        operations: of_key,
        initial: history.model.initial(),
        nodes,
    };
    (seen(last).filter(|_| !has_appends))
        .and_then(|value| key.of_read(last, value))
        .unwrap_or(Headline::Contradiction)
}

struct Key<'a> {
    operations: Vec<&'a Operation>,
    initial: &'a str,
    nodes: &'a Answerers,
}

impl Key<'_> {
    /// The writes that may have stored this value.
    fn writes_of(&self, value: &str) -> impl Iterator<Item = &Operation> {
        let all = self.operations.iter().copied();
        all.filter(move |operation| stored(operation) == Some(value))
    }

    /// The line by which the value had been stored. It is 0 for the initial value.
    fn stored_by(&self, value: &str) -> Option<usize> {
        match Vec::from_iter(self.writes_of(value))[..] {
            [] if value == self.initial => Some(0),
            [write] if value != self.initial => {
                let reads = self.operations.iter().filter(|it| seen(it) == Some(value));
                reads.copied().chain([write]).filter_map(succeeded).min()
            }
            _ => None,
        }
    }

    fn of_read(&self, read: &Operation, value: &str) -> Option<Headline> {
        let ended = succeeded(read)?;
        if value != self.initial && self.writes_of(value).all(|write| write.invoked > ended) {
            return Some(Headline::UnwrittenData);
        }
        let old_by = self.stored_by(value)?;
        // Each had replaced the value before the read began.
        let missed = Vec::from_iter(self.operations.iter().copied().filter(|write| {
            let new_by = stored(write).and_then(|new| self.stored_by(new));
            write.invoked > old_by && new_by.is_some_and(|line| line < read.invoked)
        }));
        if missed.is_empty() {
            return None;
        }
        let later = (self.operations.iter()).filter(|it| succeeded(it) > Some(ended));
        let later_values = Vec::from_iter(later.filter_map(|it| Some((it.invoked, seen(it)?))));
        let is_back = |&(invoked, value): &(usize, &str)| {
            invoked > ended && missed.iter().any(|write| stored(write) == Some(value))
        };
        // A stale node answers like one that has lost the data, so the node that had the data must miss it too.
        let is_holder = |node: &NodeId| {
            let mut evidence = self.operations.iter().filter(|it| {
                let value = seen(it).or(stored(it));
                missed.iter().any(|write| stored(write) == value)
            });
            evidence.any(|it| self.nodes.get(&it.invoked) == Some(node))
        };
        let is_confirmed = |(invoked, _): &(usize, &str)| {
            *invoked > ended && self.nodes.get(invoked).is_some_and(is_holder)
        };
        let stays_old = later_values.iter().any(is_confirmed)
            && later_values.iter().all(|(_, other)| *other == value);
        let is_acknowledged = missed.iter().any(|write| succeeded(write).is_some());
        Some(match (stays_old, is_acknowledged) {
            _ if later_values.iter().any(is_back) => Headline::StaleRead,
            (true, true) => Headline::WriteGone,
            (true, false) => Headline::ReadDataGone,
            (false, _) => Headline::MissedWrite,
        })
    }
}

/// The line of the operation's end.
fn succeeded(operation: &Operation) -> Option<usize> {
    let (line, done) = operation.ended?;
    (done == Done::Ok).then_some(line)
}

fn seen(operation: &Operation) -> Option<&str> {
    match &operation.call {
        Call::Read { seen } => succeeded(operation).and(seen.as_deref()),
        _ => None,
    }
}

/// What the operation may have stored.
fn stored(operation: &Operation) -> Option<&str> {
    match &operation.call {
        _ if matches!(operation.ended, Some((_, Done::Fail))) => None,
        Call::Write { value } | Call::Cas { to: value, .. } => Some(value),
        Call::Read { .. } | Call::Append { .. } => None,
    }
}

#[cfg(test)]
mod tests {
    use afterimage_history::{Judgement, Model, Semantics, check_with};

    use super::*;

    /// The operations follow each other. `w1` writes 1, `u1` has an unknown outcome, `f1` fails, and
    /// `r1` reads 1. `s1` reads 1 at a second node.
    fn headline_of(script: &str) -> Headline {
        let operation = |(index, word): (usize, &str)| {
            let (kind, value) = word.split_at(1);
            let value = if value.is_empty() { "null" } else { value }.to_owned();
            let (call, done) = match kind {
                "r" | "s" => (Call::Read { seen: Some(value) }, Done::Ok),
                "u" => (Call::Write { value }, Done::Info),
                "f" => (Call::Write { value }, Done::Fail),
                _ => (Call::Write { value }, Done::Ok),
            };
            Operation {
                process: index.to_string(),
                key: None,
                call,
                invoked: 2 * index + 1,
                ended: Some((2 * index + 2, done)),
            }
        };
        let operations = Vec::from_iter(script.split(' ').enumerate().map(operation));
        let history = History {
            model: Model::Register,
            lines: 2 * operations.len(),
            operations,
        };
        let Judgement::Fails(found) = check_with(&history, &Semantics::jepsen()) else {
            panic!("{script} is linearizable");
        };
        let node = |word: &str| NodeId(1 + u64::from(word.starts_with('s')));
        let nodes = (1..).step_by(2).zip(script.split(' ').map(node)).collect();
        headline(&history, &found.last, &nodes)
    }

    #[test]
    fn a_headline_claims_only_what_the_reads_show() {
        for (script, expected) in [
            ("w1 r r", Headline::WriteGone),
            ("w1 w2 r1 r1", Headline::WriteGone),
            ("u1 r1 r r", Headline::ReadDataGone),
            ("w1 r r r1", Headline::StaleRead),
            ("u1 r1 w2 r1 r2", Headline::StaleRead),
            ("w1 s r", Headline::WriteGone),
            ("w1 s s s", Headline::MissedWrite),
            ("w1 r", Headline::MissedWrite),
            ("w1 r w2 r2", Headline::MissedWrite),
            ("w1 r7", Headline::UnwrittenData),
            ("f1 r1", Headline::UnwrittenData),
            ("r1 w1", Headline::UnwrittenData),
            ("w1 w1 w2 r1 r1", Headline::Contradiction),
            ("u1 u2 r1 r2 r1", Headline::Contradiction),
        ] {
            assert_eq!(headline_of(script), expected, "{script}");
        }
    }
}
