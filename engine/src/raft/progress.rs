//! A Raft leader's replication state for one other member. It sends nothing itself: the leader
//! reports answers to it, and asks it what to send next (`append_is_due`, `take_piece`).

use std::collections::VecDeque;

use super::catch_up::CatchUp;
use super::window::{Stamp, Window};
use crate::defensive::defensive;
use crate::entry::Entry;
use crate::ids::Index;
use crate::rule::rule;

/// What a leader knows of another member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct PeerProgress {
    /// The last entry that is known to be durable there.
    pub match_index: Index,
    /// Since its last answer. `None` if it has not answered this leader.
    pub silent_ticks: Option<u64>,
    /// It lacks entries that the leader has purged.
    pub needs_snapshot: bool,
    /// It answers, and is at most an election timeout behind.
    pub keeps_up: bool,
}

#[derive(Debug)]
#[cfg_attr(test, derive(Clone, Hash))]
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
    /// False while it may have forgotten a vote. `fence` is the entry whose commit ends that.
    pub(super) is_counted: bool,
    pub(super) fence: Option<Index>,
    /// Since this was created.
    ticks: u64,
    heard_tick: Option<u64>,
    /// When the member last answered something other than a heartbeat.
    answered_tick: u64,
    /// When it last got further, in the log or in a snapshot.
    advanced_tick: u64,
    /// Both only with the rules of `serving.rs`.
    window: Option<Window>,
    catch_up: Option<CatchUp>,
}

/// An `Append` that was not answered yet.
#[derive(Debug)]
#[cfg_attr(test, derive(Clone, Hash))]
struct Unanswered {
    last: Index,
    bytes: usize,
    stamp: Option<Stamp>,
}

#[derive(Debug)]
#[cfg_attr(test, derive(Clone, Hash))]
enum Mode {
    /// It is not known up to where the member's log equals the leader's. One `Append` is sent at
    /// a time. The next one follows when it is answered, or when the answer to a heartbeat shows
    /// that it may be lost.
    Probe { sent: bool, is_repeat: bool },
    /// `Append`s are pipelined. `nudge` forces one more `Append`, even an empty one: if the member
    /// rejects it, the leader learns that an earlier one was lost.
    Replicate {
        inflight: VecDeque<Unanswered>,
        inflight_bytes: usize,
        nudge: bool,
    },
    /// The entries that the member needs are no longer in the log.
    Snapshot(Transfer),
}

/// A snapshot that is being sent to a member, piece by piece.
#[derive(Debug)]
#[cfg_attr(test, derive(Clone, Hash))]
struct Transfer {
    /// The last index of the snapshot that the member last asked for, at `offset`. 0 until it has
    /// asked: then the current snapshot is sent.
    last_index: Index,
    offset: u64,
    /// The piece at `offset` must be sent now.
    is_due: bool,
    /// Ticks since the last piece was sent.
    waited_ticks: u32,
    /// Of the last piece, unless that was sent twice: the answer could then be to either.
    stamp: Option<Stamp>,
    is_repeat: bool,
}

impl Progress {
    /// For the start of a leadership: the first guess is that the member lacks nothing.
    pub(super) fn new(next_index: Index, window: Option<Window>) -> Self {
        Progress {
            match_index: Index(0),
            next_index,
            mode: Mode::Probe {
                sent: false,
                is_repeat: false,
            },
            was_heard: false,
            round: 0,
            is_counted: true,
            fence: None,
            ticks: 0,
            heard_tick: None,
            answered_tick: 0,
            advanced_tick: 0,
            window,
            catch_up: None,
        }
    }

    pub(super) fn report(&self, keeps_up: bool) -> PeerProgress {
        PeerProgress {
            match_index: self.match_index,
            silent_ticks: self.heard_tick.map(|_| self.silent_ticks()),
            needs_snapshot: self.is_transfer(),
            keeps_up,
        }
    }

    pub(super) fn heard(&mut self) {
        self.was_heard = self.is_counted;
        self.heard_tick = Some(self.ticks);
    }

    /// The member has answered an `Append` or a piece of a snapshot.
    pub(super) fn answered(&mut self) {
        self.answered_tick = self.ticks;
    }

    pub(super) fn silent_ticks(&self) -> u64 {
        self.ticks - self.heard_tick.unwrap_or(0)
    }

    pub(super) fn unanswered_ticks(&self) -> u64 {
        self.ticks - self.answered_tick
    }

    pub(super) fn ticks_without_advance(&self) -> u64 {
        self.ticks - self.advanced_tick
    }

    pub(super) fn piece_bytes(&self) -> Option<usize> {
        self.window.as_ref().map(Window::piece_bytes)
    }

    /// The most data of entries in flight.
    fn inflight_bytes_max(&self) -> usize {
        let window = self.window.as_ref().filter(|_| rule!(AppendsFollowTheLink));
        window.map_or(usize::MAX, Window::bytes)
    }

    /// The most data in the next `Append`. Two fit into the window, so the link is never idle.
    pub(super) fn append_bytes(&self, bytes_max: usize) -> usize {
        bytes_max.min(self.inflight_bytes_max() / 2)
    }

    pub(super) fn match_index(&self) -> Index {
        self.match_index
    }

    /// As far as the member counts for a commit.
    pub(super) fn counted_index(&self) -> Index {
        if self.is_counted {
            self.match_index
        } else {
            Index(0)
        }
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
            Mode::Probe { sent, .. } => !sent,
            Mode::Replicate { nudge, .. } => {
                *nudge || (self.next_index <= last && self.has_room(inflight_max))
            }
            Mode::Snapshot(_) => false,
        }
    }

    /// Whether the next `Append` may carry entries. With `inflight_max` unanswered, it is empty.
    pub(super) fn has_room(&self, inflight_max: usize) -> bool {
        match &self.mode {
            Mode::Replicate {
                inflight,
                inflight_bytes,
                ..
            } => inflight.len() < inflight_max && *inflight_bytes < self.inflight_bytes_max(),
            // The first probe may only be slow: heartbeats are answered without waiting for a sync.
            Mode::Probe { is_repeat, .. } => {
                !(*is_repeat && self.window.is_some() && rule!(ProbesAreRepeatedEmpty))
            }
            Mode::Snapshot(_) => true,
        }
    }

    /// An `Append` with these entries, from `next_index` on, was sent.
    pub(super) fn append_sent(&mut self, entries: &[Entry]) {
        match &mut self.mode {
            Mode::Probe { sent, is_repeat } => (*sent, *is_repeat) = (true, true),
            Mode::Replicate {
                inflight,
                inflight_bytes,
                nudge,
            } => {
                *nudge = false;
                if let Some(last) = entries.last() {
                    assert_eq!(entries[0].index, self.next_index);
                    let bytes = Entry::bytes_of(entries);
                    *inflight_bytes += bytes;
                    let stamp = |window: &Window| window.stamp(self.ticks, *inflight_bytes);
                    inflight.push_back(Unanswered {
                        last: last.index,
                        bytes,
                        stamp: self.window.as_ref().map(stamp),
                    });
                    self.next_index = last.index.next();
                }
            }
            Mode::Snapshot(_) => unreachable!("no Append is due during a transfer"),
        }
    }

    /// The member has everything up to `match_index`. Late and repeated messages are harmless,
    /// because within a term this index only rises.
    pub(super) fn accepted(&mut self, match_index: Index) {
        self.answered();
        defensive!("acceptance-overtaken", match_index < self.match_index);
        if match_index > self.match_index {
            (self.match_index, self.advanced_tick) = (match_index, self.ticks);
        }
        self.next_index = self.next_index.max(self.match_index.next());
        match &mut self.mode {
            Mode::Probe { .. } => self.replicate(),
            Mode::Replicate {
                inflight,
                inflight_bytes,
                ..
            } => {
                while let Some(sent) = inflight.pop_front_if(|sent| sent.last <= self.match_index) {
                    *inflight_bytes -= sent.bytes;
                    if let (Some(window), Some(stamp)) = (&mut self.window, sent.stamp) {
                        window.answered(stamp, self.ticks);
                    }
                }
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
            inflight_bytes: 0,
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
        self.mode = Mode::Probe {
            sent: false,
            is_repeat: false,
        };
    }

    /// The member is alive. Messages that were sent before and not answered may be lost.
    pub(super) fn heartbeat_answered(&mut self, round: u64, retry_ticks: u32) {
        if self.is_counted {
            self.round = self.round.max(round);
        }
        match &mut self.mode {
            Mode::Probe { sent, .. } => *sent = false,
            Mode::Replicate { nudge, .. } => *nudge = self.match_index.next() < self.next_index,
            Mode::Snapshot(transfer) => {
                if transfer.waited_ticks >= retry_ticks {
                    defensive!("piece-timed-out");
                    (transfer.is_due, transfer.is_repeat) = (true, true);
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
            stamp: None,
            is_repeat: false,
        });
        self.catch_up = self.window.is_some().then(|| CatchUp::new(self.ticks));
    }

    /// The member asks for a piece of a snapshot. The offset may go backwards, because a member
    /// that has restarted may have lost earlier pieces.
    pub(super) fn piece_wanted(&mut self, last_index: Index, offset: u64) {
        self.answered();
        let Mode::Snapshot(transfer) = &mut self.mode else {
            defensive!("piece-wanted-outside-transfer");
            return;
        };
        // The same request again is taken for a duplicate. If it is not one, the piece is sent
        // again later.
        if (transfer.last_index, transfer.offset) != (last_index, offset) {
            defensive!("transfer-goes-back", offset < transfer.offset);
            if let (Some(window), Some(stamp)) = (&mut self.window, transfer.stamp.take())
                && offset > transfer.offset
            {
                window.answered(stamp, self.ticks);
            }
            if let Some(catch_up) = &mut self.catch_up
                && catch_up.wants(offset, self.ticks)
            {
                self.advanced_tick = self.ticks;
            }
            transfer.last_index = last_index;
            transfer.offset = offset;
            (transfer.is_due, transfer.is_repeat) = (true, false);
        }
    }

    /// The piece to send now: the snapshot's last index and the offset.
    pub(super) fn take_piece(&mut self) -> Option<(Index, u64)> {
        match &mut self.mode {
            Mode::Snapshot(transfer) if transfer.is_due => {
                transfer.is_due = false;
                transfer.waited_ticks = 0;
                if let Some(window) = &mut self.window {
                    if transfer.is_repeat {
                        window.timed_out();
                    }
                    let stamp = window.stamp(self.ticks, window.piece_bytes());
                    transfer.stamp = (!transfer.is_repeat).then_some(stamp);
                }
                Some((transfer.last_index, transfer.offset))
            }
            _ => None,
        }
    }

    /// Stops keeping the log for a member that has `recent_commit`, or will never have it.
    pub(super) fn review_catch_up(
        &mut self,
        recent_commit: Index,
        last: Index,
        election_ticks: u32,
    ) {
        let is_transfer = self.is_transfer();
        self.catch_up.take_if(|catch_up| {
            if !is_transfer {
                catch_up.replicates(self.match_index, last, self.ticks);
            }
            // Up to `next_index`, the entries are on their way.
            let is_done =
                !is_transfer && self.match_index >= recent_commit && self.next_index > last;
            let is_hopeless = catch_up.is_hopeless(self.ticks, election_ticks);
            defensive!("catch-up-given-up", is_hopeless && !is_done);
            is_done || is_hopeless
        });
    }

    /// The first entry that the member needs while it catches up: the one whose term precedes
    /// its next `Append`. 0 until it has said which snapshot it is reading.
    pub(super) fn needed_from(&self) -> Option<Index> {
        self.catch_up.as_ref().map(|_| match &self.mode {
            Mode::Snapshot(transfer) => transfer.last_index,
            _ => self.match_index,
        })
    }

    /// See `untimed.rs`. `window` is a new one, and a piece is overdue after `retry_ticks`.
    #[cfg(test)]
    pub(super) fn forget_time(&mut self, window: Option<Window>, retry_ticks: u32) {
        (self.ticks, self.answered_tick, self.advanced_tick) = (0, 0, 0);
        (self.was_heard, self.heard_tick) = (false, None);
        (self.window, self.catch_up) = (window, None);
        match &mut self.mode {
            Mode::Probe { .. } => {}
            Mode::Replicate { inflight, .. } => {
                for sent in inflight {
                    sent.stamp = None;
                }
            }
            Mode::Snapshot(transfer) => {
                (transfer.waited_ticks, transfer.stamp) = (retry_ticks, None);
            }
        }
    }

    pub(super) fn tick(&mut self) {
        self.ticks += 1;
        if let Mode::Snapshot(transfer) = &mut self.mode {
            transfer.waited_ticks = transfer.waited_ticks.saturating_add(1);
        }
    }
}
