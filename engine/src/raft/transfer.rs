//! Transfers snapshots: a leader sends one to a follower that needs entries which are no longer in
//! the log. The follower's core hands each piece to its *host* (`node`), which answers with
//! `snapshot_stored`, `snapshot_installed` or `snapshot_failed`. Only then is the next one taken.

use super::core::Raft;
use super::history::History;
use super::{Body, LogView, SnapshotPiece};
use crate::defensive::defensive;
use crate::entry::SnapshotMeta;
use crate::error::Result;
use crate::ids::{Index, NodeId, Term};
use crate::repair::Position;
use crate::repair::envelope::Piece;
use crate::rule::rule;
use crate::sometimes::sometimes;

/// A snapshot that this node is receiving.
#[derive(Debug)]
#[cfg_attr(test, derive(Clone, Hash))]
pub(super) struct Receiving {
    /// The leader that sends the pieces. Another leader's snapshot of the same index may have
    /// other bytes.
    from: NodeId,
    term: Term,
    /// As the sender has it.
    meta: SnapshotMeta,
    /// As the host stores it: see `Raft::with_members`.
    own_meta: SnapshotMeta,
    /// The offset of the next piece, in bytes.
    wanted: u64,
    storing: Storing,
}

/// What the host is storing at the moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(test, derive(Hash))]
enum Storing {
    Nothing,
    Piece,
    /// The last piece. The log may be replaced at any moment.
    LastPiece,
}

impl Raft {
    /// On the leader: a follower asks for the piece at `offset`, which need not be the next one.
    pub(super) fn on_snapshot_wanted(&mut self, from: NodeId, last_index: Index, offset: u64) {
        if let Some(progress) = self.state.heard_from(from) {
            progress.piece_wanted(last_index, offset);
        }
    }

    pub(super) fn on_snapshot(
        &mut self,
        from: NodeId,
        meta: SnapshotMeta,
        offset: u64,
        data: Vec<u8>,
        done: bool,
        log: &dyn LogView,
    ) -> Result<()> {
        self.follow(from);
        // One piece at a time. The leader sends ignored pieces again.
        if self.is_storing_piece() {
            defensive!("piece-while-storing");
            return Ok(());
        }
        if self.commit_if_in_log(&meta, log)? {
            defensive!("snapshot-already-in-log");
            self.receiving = None;
            self.acknowledge(from);
            return Ok(());
        }
        let piece = SnapshotPiece {
            from,
            meta,
            offset,
            data,
            done,
        };
        if !self.receive_piece(piece)
            && let Some((_, last_index, offset)) = self.wanted_piece()
            && rule!(FollowersSayWhereATransferGoesOn)
        {
            self.send(from, Body::SnapshotWanted { last_index, offset });
        }
        Ok(())
    }

    /// Takes a piece from a member that does not lead. Returns whether it was the next one.
    pub(crate) fn adopt_piece(
        &mut self,
        from: NodeId,
        piece: Piece,
        log: &dyn LogView,
    ) -> Result<bool> {
        let Piece { meta, .. } = &piece;
        let has_last = || self.view(log).term_if_present(meta.last_index);
        if self.is_storing_piece()
            || meta.last_index <= self.matched_index()
            || has_last()? == Some(meta.last_term)
        {
            defensive!("gathered-piece-not-needed");
            // Otherwise the member would ask for this piece again and again, and for nothing else.
            self.receiving.take_if(|it| {
                it.storing == Storing::Nothing && it.meta.last_index <= meta.last_index
            });
            return Ok(false);
        }
        // A request for a snapshot that its holder has replaced gets the start of the new one.
        self.receiving.take_if(|known| known.meta != *meta);
        let is_newer = piece.term > self.term() && rule!(GatheredSnapshotsRaiseTheTerm);
        defensive!("gathered-piece-of-newer-term", is_newer);
        // After an unnoticed loss, an older term may have committed in place of this one's entries.
        // The install discards those, and this member has promised to keep them while the term lasts.
        let breaks_promise =
            self.term_from.is_some() && meta.last_term < self.term() && piece.term <= self.term();
        defensive!("gathered-piece-discards-own-term", breaks_promise);
        let term = if is_newer {
            piece.term
        } else if breaks_promise && rule!(DiscardedEntriesEndTheirTerm) {
            self.term().next()
        } else {
            self.term()
        };
        self.wait_in_term(term);
        Ok(self.receive_piece(SnapshotPiece {
            from,
            meta: piece.meta,
            offset: piece.offset,
            data: piece.data.to_vec(),
            done: piece.done,
        }))
    }

    /// Becomes a follower without a leader. A transfer goes on: its snapshot is committed in any later
    /// term too, and each restart of a peer may begin a term after an accepted loss.
    pub(super) fn wait_in_term(&mut self, term: Term) {
        let before = self.term();
        self.become_follower(term, None, None);
        if let Some(receiving) = self.receiving.as_mut().filter(|it| it.term == before) {
            defensive!("transfer-outlasts-term", term != before);
            receiving.term = term;
        }
    }

    /// Whether a transfer is under way in this term, although the term has no leader.
    pub(crate) fn is_fetching_snapshot(&self) -> bool {
        self.leader.is_none() && (self.receiving.as_ref()).is_some_and(|it| it.term == self.term())
    }

    pub(crate) fn is_storing_piece(&self) -> bool {
        matches!(&self.receiving, Some(receiving) if receiving.storing != Storing::Nothing)
    }

    /// The sender, the snapshot's last index and the offset, if a transfer can go on now.
    #[inline]
    pub(crate) fn wanted_piece(&self) -> Option<(NodeId, Index, u64)> {
        let receiving = self.receiving.as_ref()?;
        (receiving.storing == Storing::Nothing && receiving.term == self.term()).then_some((
            receiving.from,
            receiving.meta.last_index,
            receiving.wanted,
        ))
    }

    /// The member may have saved the same snapshot again, with other bytes. Without a leader, no new
    /// term shows that.
    pub(super) fn sender_restarted(&mut self, id: NodeId) {
        if let Some(receiving) = self.receiving.as_mut().filter(|it| it.from == id) {
            defensive!("snapshot-sender-restarted");
            receiving.term = Term(0);
        }
    }

    /// Hands the piece to the host if it is the next one, and returns whether it is.
    fn receive_piece(&mut self, piece: SnapshotPiece) -> bool {
        let SnapshotPiece {
            from,
            meta,
            offset,
            data,
            done,
        } = piece;
        let term = self.term();
        if !rule!(PiecesComeFromOneSnapshot)
            && let Some(receiving) = self.receiving.as_mut().filter(|known| known.meta == meta)
        {
            (receiving.from, receiving.term) = (from, term);
        }
        let kept = self.receiving.take().filter(|receiving| {
            // With another leader or a newer snapshot, the transfer begins again.
            receiving.from == from
                && receiving.term == term
                && receiving.meta.last_index >= meta.last_index
        });
        let last_index = meta.last_index;
        let receiving = kept.unwrap_or_else(|| Receiving {
            from,
            term,
            own_meta: self.with_members(meta.clone()),
            meta,
            wanted: 0,
            storing: Storing::Nothing,
        });
        let receiving = self.receiving.insert(receiving);
        if (receiving.meta.last_index, receiving.wanted) != (last_index, offset) {
            // A late piece, or the leader assumes that this node has more than it has.
            sometimes!(PieceOutOfOrder);
            return false;
        }
        receiving.storing = if done {
            Storing::LastPiece
        } else {
            Storing::Piece
        };
        assert!(self.pending.snapshot_piece.is_none());
        self.pending.snapshot_piece = Some(SnapshotPiece {
            from,
            meta: receiving.own_meta.clone(),
            offset,
            data,
            done,
        });
        true
    }

    /// No entry names the first members, so a server that joined later has none in a snapshot from
    /// before the first change. A receiver that knows them must not lose them with the install.
    fn with_members(&self, mut meta: SnapshotMeta) -> SnapshotMeta {
        if meta.membership.voters.is_empty() {
            meta.membership.clone_from(self.members.oldest());
        }
        meta
    }

    /// The host has stored this snapshot up to `offset` (bytes). Asks for the next piece.
    pub fn snapshot_stored(&mut self, leader: NodeId, last_index: Index, offset: u64) {
        let term = self.term();
        let Some(receiving) = &mut self.receiving else {
            defensive!("piece-stored-after-transfer-ended");
            return;
        };
        if receiving.from != leader || receiving.meta.last_index != last_index {
            defensive!("piece-stored-of-other-transfer");
            return;
        }
        receiving.storing = Storing::Nothing;
        receiving.wanted = offset;
        defensive!("piece-stored-in-other-term", receiving.term != term);
        if receiving.term == term && self.leader == Some(leader) {
            self.send(leader, Body::SnapshotWanted { last_index, offset });
        }
    }

    /// The leader's snapshot is durable. The log after it was kept (`kept_suffix`), or starts
    /// empty at `last_index + 1`.
    pub fn snapshot_installed(
        &mut self,
        meta: &SnapshotMeta,
        kept_suffix: bool,
        log: &dyn LogView,
    ) -> Result<()> {
        let was_finishing = self.is_finishing_install();
        let received = self.receiving.take();
        assert!(
            was_finishing && received.is_some_and(|received| received.own_meta == *meta),
            "the last piece of this snapshot has not been delivered"
        );
        // No entries wait for the host (`fresh`): none are accepted while the last piece is stored.
        assert!(!self.is_leader() && self.fresh.is_empty());
        let last = meta.last_index;
        if kept_suffix {
            defensive!("install-kept-suffix");
            assert!(log.last_index() >= last && log.term(last)? == meta.last_term);
        } else {
            assert!(log.last_index() == last && log.first_index() == last.next());
            assert!(
                self.verified_index <= last,
                "verified entries were discarded"
            );
            assert!(
                self.commit_index <= last,
                "committed entries were discarded"
            );
        }
        let terms = std::mem::take(&mut self.offered_terms);
        if !kept_suffix {
            self.history = History::of_snapshot(Position::new(meta.last_term, last), &terms);
        }
        self.durability.snapshot_installed(last, kept_suffix);
        if meta.last_term == self.term() {
            self.term_from.get_or_insert(last);
        }
        let membership = if rule!(InstallsBringTheirMembers) {
            meta.membership.clone()
        } else {
            self.membership().clone()
        };
        self.members
            .snapshot_installed(last, membership, kept_suffix);
        self.report_membership();
        self.commit_to(last, log)?;
        if let Some(leader) = self.leader {
            self.acknowledge(leader);
        }
        Ok(())
    }

    /// The install failed or was given up. The leader will send the snapshot again.
    pub fn snapshot_failed(&mut self) {
        // Nothing is requested: waiting for the leader's retry gives a failing disk time.
        self.receiving = None;
    }

    /// Whether the host may replace the log at any moment.
    pub(super) fn is_finishing_install(&self) -> bool {
        self.finishing_install().is_some()
    }

    /// Whether this leader has begun to send another snapshot with the same last index. One that was
    /// fetched from a peer may differ in its members.
    pub(super) fn receives_other(&self, from: NodeId, term: Term, meta: &SnapshotMeta) -> bool {
        self.receiving.as_ref().is_some_and(|known| {
            (known.from, known.term) == (from, term)
                && known.meta.last_index == meta.last_index
                && known.meta != *meta
        })
    }

    /// The last index of the snapshot that may replace the log at any moment.
    pub(super) fn finishing_install(&self) -> Option<Index> {
        let receiving = self.receiving.as_ref()?;
        (receiving.storing == Storing::LastPiece).then_some(receiving.meta.last_index)
    }

    /// Whether this node already has all entries that the snapshot covers. If so, commits them.
    fn commit_if_in_log(&mut self, meta: &SnapshotMeta, log: &dyn LogView) -> Result<bool> {
        if meta.last_index <= self.commit_index {
            return Ok(true);
        }
        let has_last = self.view(log).term_if_present(meta.last_index)? == Some(meta.last_term);
        if !has_last || !rule!(InstallsKeepALongerLog) {
            return Ok(false);
        }
        // By log matching, this node's log equals the leader's up to there, which is what
        // `verified_index` records. And a snapshot covers only what is committed.
        self.verified_index = self.verified_index.max(meta.last_index);
        self.commit_to(meta.last_index, log)?;
        Ok(true)
    }
}

#[cfg(test)]
mod tests;
