//! A Raft leader's replication state for one other member. It sends nothing itself: the leader
//! reports answers to it, and asks it what to send next (`append_is_due`, `take_piece`).

use std::collections::VecDeque;

use crate::entry::Entry;
use crate::ids::Index;

#[derive(Debug)]
pub(super) struct Progress {
    /// Up to here the member's log equals the leader's and is durable there.
    match_index: Index,
    /// The first index of the next `Append`; above `match_index`.
    next_index: Index,
    mode: Mode,
    /// Whether the member was heard from since the last check of the quorum.
    pub(super) was_heard: bool,
    /// The newest heartbeat round that the member answered. A quorum of answers confirms reads.
    pub(super) round: u64,
}

#[derive(Debug)]
enum Mode {
    /// It is not known up to where the member's log equals the leader's. One `Append` is sent at
    /// a time. The next one follows when it is answered, or when the answer to a heartbeat shows
    /// that it may be lost.
    Probe { sent: bool },
    /// `Append`s are pipelined. `inflight` holds the last index of each unanswered one. `nudge`
    /// forces one more `Append`, even an empty one: if the member rejects it, the leader learns
    /// that an earlier one was lost.
    Replicate {
        inflight: VecDeque<Index>,
        nudge: bool,
    },
    /// The entries that the member needs are no longer in the log.
    Snapshot(Transfer),
}

/// A snapshot that is being sent to a member, piece by piece.
#[derive(Debug)]
struct Transfer {
    /// The last index of the snapshot that the member last asked for, at `offset`. 0 until it has
    /// asked: then the current snapshot is sent.
    last_index: Index,
    offset: u64,
    /// The piece at `offset` must be sent now.
    is_due: bool,
    /// Ticks since the last piece was sent.
    waited_ticks: u32,
}

impl Progress {
    /// For the start of a leadership: the first guess is that the member lacks nothing.
    pub(super) fn new(next_index: Index) -> Self {
        Progress {
            match_index: Index(0),
            next_index,
            mode: Mode::Probe { sent: false },
            was_heard: false,
            round: 0,
        }
    }

    pub(super) fn match_index(&self) -> Index {
        self.match_index
    }

    pub(super) fn is_probe(&self) -> bool {
        matches!(self.mode, Mode::Probe { .. })
    }

    pub(super) fn next_index(&self) -> Index {
        self.next_index
    }

    /// Whether an `Append` should be sent now, if the leader's log ends at `last`.
    pub(super) fn append_is_due(&self, last: Index, inflight_max: usize) -> bool {
        match &self.mode {
            Mode::Probe { sent } => !sent,
            Mode::Replicate { inflight, nudge } => {
                *nudge || (inflight.len() < inflight_max && self.next_index <= last)
            }
            Mode::Snapshot(_) => false,
        }
    }

    /// Whether the next `Append` may carry entries. With `inflight_max` unanswered, it is empty.
    pub(super) fn has_room(&self, inflight_max: usize) -> bool {
        match &self.mode {
            Mode::Replicate { inflight, .. } => inflight.len() < inflight_max,
            Mode::Probe { .. } | Mode::Snapshot(_) => true,
        }
    }

    /// An `Append` with these entries, from `next_index` on, was sent.
    pub(super) fn append_sent(&mut self, entries: &[Entry]) {
        match &mut self.mode {
            Mode::Probe { sent } => *sent = true,
            Mode::Replicate { inflight, nudge } => {
                *nudge = false;
                if let Some(last) = entries.last() {
                    assert_eq!(entries[0].index, self.next_index);
                    inflight.push_back(last.index);
                    self.next_index = last.index.next();
                }
            }
            Mode::Snapshot(_) => unreachable!("no Append is due during a transfer"),
        }
    }

    /// The member has everything up to `match_index`. Late and repeated messages are harmless,
    /// because within a term this index only rises.
    pub(super) fn accepted(&mut self, match_index: Index) {
        self.match_index = self.match_index.max(match_index);
        self.next_index = self.next_index.max(self.match_index.next());
        match &mut self.mode {
            Mode::Probe { .. } => self.replicate(),
            Mode::Replicate { inflight, .. } => {
                inflight.retain(|last| *last > self.match_index);
            }
            // The caller knows whether the log can continue from there.
            Mode::Snapshot(_) => {}
        }
    }

    /// Continues after `match_index`, which the member is known to have.
    pub(super) fn replicate(&mut self) {
        self.next_index = self.match_index.next();
        self.mode = Mode::Replicate {
            inflight: VecDeque::new(),
            nudge: false,
        };
    }

    /// Whether a rejection of `prev_index` is current. It is stale if it answers an earlier probe,
    /// if replication is under way and that index is known to match, or during a snapshot transfer.
    pub(super) fn rejection_is_current(&self, prev_index: Index) -> bool {
        match self.mode {
            Mode::Probe { .. } => prev_index == self.next_index.prev(),
            Mode::Replicate { .. } => prev_index > self.match_index,
            Mode::Snapshot(_) => false,
        }
    }

    /// `prev_index` was rejected; the logs may be equal up to `guess`.
    pub(super) fn rejected(&mut self, prev_index: Index, guess: Index) {
        assert!(self.rejection_is_current(prev_index));
        // Go back at least one entry, whatever `guess` is, but never into entries that match.
        self.next_index = guess.next().min(prev_index).max(self.match_index.next());
        self.mode = Mode::Probe { sent: false };
    }

    /// The member is alive. Messages that were sent before and not answered may be lost.
    pub(super) fn heartbeat_answered(&mut self, round: u64, retry_ticks: u32) {
        self.round = self.round.max(round);
        match &mut self.mode {
            Mode::Probe { sent } => *sent = false,
            Mode::Replicate { nudge, .. } => *nudge = self.match_index.next() < self.next_index,
            Mode::Snapshot(transfer) => {
                if transfer.waited_ticks >= retry_ticks {
                    transfer.is_due = true;
                }
            }
        }
    }

    pub(super) fn is_transfer(&self) -> bool {
        matches!(self.mode, Mode::Snapshot(_))
    }

    /// Whether the member already has everything that the snapshot being sent covers.
    pub(super) fn transfer_is_superfluous(&self) -> bool {
        matches!(&self.mode, Mode::Snapshot(transfer)
            if transfer.last_index > Index(0) && transfer.last_index <= self.match_index)
    }

    /// The member needs the current snapshot, from the beginning.
    pub(super) fn start_transfer(&mut self) {
        self.mode = Mode::Snapshot(Transfer {
            last_index: Index(0),
            offset: 0,
            is_due: true,
            waited_ticks: 0,
        });
    }

    /// The member asks for a piece of a snapshot. The offset may go backwards, because a member
    /// that has restarted may have lost earlier pieces.
    pub(super) fn piece_wanted(&mut self, last_index: Index, offset: u64) {
        let Mode::Snapshot(transfer) = &mut self.mode else {
            return;
        };
        // The same request again is taken for a duplicate. If it is not one, the piece is sent
        // again later.
        if (transfer.last_index, transfer.offset) != (last_index, offset) {
            transfer.last_index = last_index;
            transfer.offset = offset;
            transfer.is_due = true;
        }
    }

    /// The piece to send now: the snapshot's last index and the offset.
    pub(super) fn take_piece(&mut self) -> Option<(Index, u64)> {
        match &mut self.mode {
            Mode::Snapshot(transfer) if transfer.is_due => {
                transfer.is_due = false;
                transfer.waited_ticks = 0;
                Some((transfer.last_index, transfer.offset))
            }
            _ => None,
        }
    }

    pub(super) fn tick(&mut self) {
        if let Mode::Snapshot(transfer) = &mut self.mode {
            transfer.waited_ticks = transfer.waited_ticks.saturating_add(1);
        }
    }
}
