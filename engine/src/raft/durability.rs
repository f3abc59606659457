//! Tracks how much of the Raft core's state is durable. The core does no I/O: each `Ready` may hand
//! the host a *batch* to persist, with the hard state (term and vote), entries, or both. The core
//! calls `submit` then, and `persisted` when the host reports the batch durable.

use std::collections::VecDeque;

use crate::ids::Index;

#[derive(Debug)]
#[cfg_attr(test, derive(Clone, Hash))]
pub(super) struct Durability {
    /// The number of the batch that the next `Ready` may carry. The first one is 1.
    next_seq: u64,
    persisted_seq: u64,
    /// The batch that carries the current hard state; `next_seq` if no batch does yet.
    hard_state_seq: u64,
    in_flight: VecDeque<Batch>,
    durable_index: Index,
    ticks: u64,
}

/// A batch that is being written.
#[derive(Debug)]
#[cfg_attr(test, derive(Clone, Hash))]
struct Batch {
    seq: u64,
    /// The highest index of the *current* log that it will make durable.
    last: Index,
    submitted_tick: u64,
}

impl Durability {
    pub(super) fn new(durable_index: Index) -> Self {
        Durability {
            next_seq: 1,
            persisted_seq: 0,
            hard_state_seq: 0,
            in_flight: VecDeque::new(),
            durable_index,
            ticks: 0,
        }
    }

    pub(super) fn tick(&mut self) {
        self.ticks += 1;
    }

    /// See `untimed.rs`. The numbers begin again when no batch is in flight or due.
    #[cfg(test)]
    pub(super) fn forget_time(&mut self) {
        self.ticks = 0;
        for batch in &mut self.in_flight {
            batch.submitted_tick = 0;
        }
        if self.in_flight.is_empty() && !self.hard_state_is_due() {
            *self = Durability::new(self.durable_index);
        }
    }

    /// For how long the oldest batch has been in flight.
    pub(super) fn waited_ticks(&self) -> u64 {
        let oldest = self.in_flight.front();
        oldest.map_or(0, |batch| self.ticks - batch.submitted_tick)
    }

    pub(super) fn durable_index(&self) -> Index {
        self.durable_index
    }

    /// The hard state changed: the next batch carries it.
    pub(super) fn hard_state_changed(&mut self) {
        self.hard_state_seq = self.next_seq;
    }

    /// Whether the next batch must carry the hard state.
    pub(super) fn hard_state_is_due(&self) -> bool {
        self.hard_state_seq == self.next_seq
    }

    /// The batch that carries the current hard state, if it isn't durable yet.
    pub(super) fn hard_state_waits_for(&self) -> Option<u64> {
        (self.hard_state_seq > self.persisted_seq).then_some(self.hard_state_seq)
    }

    /// The entries from `from` on were replaced. Batches in flight hold the old ones, so they must
    /// not mark the new ones durable (bug #351 of d-engine, another Raft library).
    pub(super) fn truncate_suffix(&mut self, from: Index) {
        let kept = from.prev();
        self.durable_index = self.durable_index.min(kept);
        for batch in &mut self.in_flight {
            batch.last = batch.last.min(kept);
        }
    }

    /// Registers a batch, and returns its number. `last` is its last entry's index, 0 without any.
    pub(super) fn submit(&mut self, last: Index) -> u64 {
        let seq = self.next_seq;
        self.next_seq += 1;
        self.in_flight.push_back(Batch {
            seq,
            last,
            submitted_tick: self.ticks,
        });
        seq
    }

    /// The batch `seq` and all before it are durable.
    pub(super) fn persisted(&mut self, seq: u64) {
        assert!(
            self.persisted_seq < seq && seq < self.next_seq,
            "batch {seq} is not in flight"
        );
        self.persisted_seq = seq;
        while let Some(batch) = self.in_flight.pop_front_if(|batch| batch.seq <= seq) {
            self.durable_index = self.durable_index.max(batch.last);
        }
    }

    /// A durable snapshot covers the log up to `last`. `kept_suffix`: the later entries were kept.
    pub(super) fn snapshot_installed(&mut self, last: Index, kept_suffix: bool) {
        if !kept_suffix {
            self.truncate_suffix(last.next());
        }
        self.durable_index = self.durable_index.max(last);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    enum Step {
        Submit(u64),        // last index
        Truncate(u64),      // first index to drop
        Persisted(u64),     // batch number
        Install(u64, bool), // last index, kept_suffix
    }
    use Step::*;

    /// Starts with entries 1..=4 durable. `expected` is the durable index after each step.
    fn check(steps: &[Step], expected: &[u64]) {
        let mut durability = Durability::new(Index(4));
        let mut got = Vec::new();
        for step in steps {
            match *step {
                Submit(last) => drop(durability.submit(Index(last))),
                Truncate(from) => durability.truncate_suffix(Index(from)),
                Persisted(seq) => durability.persisted(seq),
                Install(last, kept) => durability.snapshot_installed(Index(last), kept),
            }
            got.push(durability.durable_index().0);
        }
        assert_eq!(got, expected);
    }

    #[test]
    fn only_entries_that_are_still_in_the_log_count_as_durable() {
        check(
            &[Submit(6), Submit(9), Persisted(1), Persisted(2)],
            &[4, 4, 6, 9],
        );
        check(&[Submit(6), Submit(9), Persisted(2)], &[4, 4, 9]);
        // A batch without entries does not advance the durable index.
        check(&[Submit(0), Persisted(1)], &[4, 4]);
        // Replaced while the batch was being written.
        check(
            &[
                Submit(9),
                Truncate(7),
                Submit(7),
                Persisted(1),
                Persisted(2),
            ],
            &[4, 4, 4, 6, 7],
        );
        // Replaced below the durable index, then longer than before.
        check(
            &[
                Submit(9),
                Truncate(3),
                Submit(12),
                Persisted(1),
                Persisted(2),
            ],
            &[4, 2, 2, 2, 12],
        );
        check(&[Submit(9), Install(20, false), Persisted(1)], &[4, 20, 20]);
        check(&[Submit(9), Install(7, true), Persisted(1)], &[4, 7, 9]);
        check(&[Submit(9), Install(7, false), Persisted(1)], &[4, 7, 7]);
    }
}
