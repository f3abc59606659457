//! The steps of the workload that tests the engine as a real process, and the states that a crash
//! during each step may leave. `run.rs` carries out the steps; `check.rs` checks the states.

use afterimage_engine::{
    Entry, EntryKind, HardState, Index, Membership, NodeId, SnapshotMeta, Term,
};

/// The state of a store, as its user knows it.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Model {
    pub term: u64,
    /// The terms of all entries from 1 on, also of purged ones.
    pub log: Vec<u64>,
    /// The last index in the snapshot; 0 without one.
    pub snapshot: u64,
}

/// One step of the workload. All numbers are counts of entries.
#[derive(Debug, Clone, Copy)]
pub enum Step {
    Append(u64),
    /// Several callers append one entry each, and wait at the same time.
    Together(u64),
    /// Appends entries without a sync, then syncs once.
    Unsynced(u64),
    /// Begins a new term, and replaces the `last` entries with `by` new ones.
    Replace {
        last: u64,
        by: u64,
    },
    Truncate(u64),
    /// Saves a snapshot of all but the last entry, while more entries are appended.
    SnapshotBeside(u64),
    Reopen,
}

impl Model {
    /// The step with this number, from 1. The kinds of step repeat after ten.
    pub fn next(&self, number: u64) -> Step {
        match number % 10 {
            4 => Step::SnapshotBeside(1 + number % 4),
            6 => Step::Replace {
                last: 2,
                by: 1 + number % 3,
            },
            7 => Step::Truncate(1),
            8 => Step::Reopen,
            2 => Step::Unsynced(3),
            9 => Step::Together(4),
            _ => Step::Append(1 + number % 5),
        }
    }

    pub fn last(&self) -> u64 {
        self.log.len() as u64
    }

    /// Everything that a store may hold while a step is under way. The last is the state
    /// after it.
    pub fn during(&self, step: Step) -> Vec<Model> {
        let mut states = vec![self.clone()];
        match step {
            Step::Append(count) | Step::Together(count) | Step::Unsynced(count) => {
                states.extend(self.grown(count));
            }
            Step::Replace { last, by } => {
                let mut next = Model {
                    term: self.term + 1,
                    ..self.clone()
                };
                states.push(next.clone());
                next.log.truncate((self.last() - last) as usize);
                states.push(next.clone());
                states.extend(next.grown(by));
            }
            Step::Truncate(count) => {
                let mut next = self.clone();
                next.log.truncate((self.last() - count) as usize);
                states.push(next);
            }
            Step::SnapshotBeside(count) => {
                let saved = Model {
                    snapshot: self.last() - 1,
                    ..self.clone()
                };
                states.extend(self.grown(count));
                states.push(saved.clone());
                states.extend(saved.grown(count));
            }
            Step::Reopen => (),
        }
        states
    }

    pub fn after(&self, step: Step) -> Model {
        let mut states = self.during(step);
        states.pop().unwrap_or_default()
    }

    /// The states after appending 1, 2, ... `count` entries.
    fn grown(&self, count: u64) -> impl Iterator<Item = Model> {
        let mut model = self.clone();
        (0..count).map(move |_| {
            model.log.push(model.term);
            model.clone()
        })
    }

    /// The last `count` entries of the log.
    pub fn tail(&self, count: u64) -> Vec<Entry> {
        let entry = |index: u64| entry(index, self.log[index as usize - 1]);
        (self.last() - count + 1..=self.last()).map(entry).collect()
    }

    pub fn hard_state(&self) -> HardState {
        let vote = (self.term > 0).then_some(NodeId(1 + self.term % 3));
        HardState {
            term: Term(self.term),
            vote,
        }
    }

    pub fn meta(&self) -> SnapshotMeta {
        let membership = Membership::of([NodeId(1), NodeId(2), NodeId(3)]);
        SnapshotMeta {
            last_index: Index(self.snapshot),
            last_term: Term(self.log[self.snapshot as usize - 1]),
            membership,
        }
    }
}

pub fn entry(index: u64, term: u64) -> Entry {
    let lengths = [0, 40, 300, 5_000, 120, 17_000];
    Entry {
        index: Index(index),
        term: Term(term),
        kind: EntryKind::Command,
        timestamp_ms: 0,
        data: bytes(index * 31 + term, lengths[index as usize % 6]).into(),
    }
}

/// The data of the snapshot that ends at `index`.
pub fn machine(index: u64) -> Vec<u8> {
    bytes(index, 3_000 + index as usize % 5 * 3_000)
}

/// Deterministic data without zero bytes, so that a lost write, which reads as zeros, is noticed.
fn bytes(seed: u64, len: usize) -> Vec<u8> {
    (0..len as u64)
        .map(|at| (at * 7 + at / 256 + seed) as u8 | 1)
        .collect()
}
