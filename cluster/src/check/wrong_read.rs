//! Says what has happened to the data, in a history of registers that is not linearizable.
//!
//! A value names its write only if no other write of the key has that value. Where that or the order of
//! two operations is in doubt, the headline claims less.

use std::collections::BTreeMap;

use afterimage_history::{Call, Done, History, Operation};
use afterimage_host::NodeId;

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

/// What the reads after a wrong one show of the writes that it has missed.
enum LaterReads {
    SeeTheWrite,
    /// All see the old value, also at a node that had the new one. Any other node may only be stale.
    HolderMissesIt,
    Inconclusive,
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
        let is_acknowledged = missed.iter().any(|write| succeeded(write).is_some());
        Some(
            match (self.later_reads(ended, value, &missed), is_acknowledged) {
                (LaterReads::SeeTheWrite, _) => Headline::StaleRead,
                (LaterReads::HolderMissesIt, true) => Headline::WriteGone,
                (LaterReads::HolderMissesIt, false) => Headline::ReadDataGone,
                (LaterReads::Inconclusive, _) => Headline::MissedWrite,
            },
        )
    }

    /// The wrong read has `ended` in this line, and has seen `old_value` in place of the `missed` writes.
    fn later_reads(&self, ended: usize, old_value: &str, missed: &[&Operation]) -> LaterReads {
        let is_missed = |value: Option<&str>| missed.iter().any(|write| stored(write) == value);
        let mut reads = self.operations.clone();
        reads.retain(|read| seen(read).is_some() && succeeded(read) > Some(ended));
        let all_see_old_value = reads.iter().all(|read| seen(read) == Some(old_value));
        // A read that overlaps the wrong one may have come first.
        reads.retain(|read| read.invoked > ended);

        let node_of = |operation: &&Operation| self.nodes.get(&operation.invoked);
        let evidence = (self.operations.iter())
            .filter(|operation| is_missed(seen(operation).or(stored(operation))));
        let holders = Vec::from_iter(evidence.filter_map(node_of));
        let has_holder_answered = reads
            .iter()
            .filter_map(node_of)
            .any(|node| holders.contains(&node));

        if reads.iter().any(|read| is_missed(seen(read))) {
            LaterReads::SeeTheWrite
        } else if all_see_old_value && has_holder_answered {
            LaterReads::HolderMissesIt
        } else {
            LaterReads::Inconclusive
        }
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
