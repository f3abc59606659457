//! Gathers entries and snapshots while there is no leader. If each member has lost some, none can be
//! elected, although together they have them all.
//!
//! As long as one of them is in doubt, the members tell each other their [`Holdings`]. Each then
//! extends its log as far as it can (`holdings.rs`), until one is long enough to win.

use std::collections::{BTreeMap, BTreeSet};

use afterimage_host::repair::Status;

use super::awaited::Roster;
use super::{Context, Protocol};
use crate::defensive::defensive;
use crate::entry::{Entry, fitting};
use crate::error::{Error, Result};
use crate::ids::{Index, NodeId, Term};
use crate::raft::{Body, Message, Raft, SnapshotRead};
use crate::repair::envelope::{Note, Piece, Recall};
use crate::repair::holdings::{Ends, Wanted, next_wanted, wanted_snapshot};
use crate::repair::{Doubt, Holdings, Position, RepairEvent, RepairStatus, Span};
use crate::rule::rule;

// In election timeouts.
/// After this long, a peer's holdings no longer count.
const HEARD_TIMEOUTS: u64 = 3;
/// A snapshot may be large, so an ordinary election gets this long to make it unnecessary.
pub(super) const SNAPSHOT_TIMEOUTS: u64 = 2;
/// Waiting is reported once nothing has been fetched for this long.
const PATIENCE_TIMEOUTS: u64 = 4;

#[derive(Debug, Clone, Default)]
#[cfg_attr(test, derive(Hash))]
pub(super) struct Gather {
    /// This member's too. Empty unless entries are being gathered.
    pub holdings: BTreeMap<NodeId, Holdings>,
    pub heard_ticks: BTreeMap<NodeId, u64>,
    /// What was asked for, and when.
    pub asked: Option<(Asked, u64)>,
    /// Each attempt goes to the next holder.
    pub attempts: usize,
    pub advanced_tick: u64,
    reported: Option<RepairStatus>,
    /// This member's term is newer than those that these members had: see `loss.rs`.
    pub outranked: BTreeSet<NodeId>,
    /// The end of the best log, once a loss is accepted and all members were heard.
    pub best: Option<Position>,
    /// Of the peers in `holdings` that know the members.
    pub rosters: BTreeMap<NodeId, Roster>,
    /// The last entry of this log that a peer has shown to be committed.
    pub committed: Position,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(test, derive(Hash))]
pub(super) enum Asked {
    Entries(Position),
    Piece(NodeId),
}

impl Gather {
    /// The peer's new incarnation may have less, and may have lost a later term.
    pub fn forget(&mut self, id: NodeId) {
        self.holdings.remove(&id);
        self.rosters.remove(&id);
        self.outranked.remove(&id);
    }
}

/// `None` if a snapshot was saved on another thread meanwhile. The next attempt sees it.
fn term_ends(cx: &Context<'_>) -> Result<Option<Ends>> {
    match Ends::read(cx.disk.snapshot_end(), cx.log) {
        Err(Error::Purged { .. }) => {
            defensive!("log-purged-while-gathering");
            Ok(None)
        }
        ends => ends.map(Some),
    }
}

impl Protocol {
    pub(super) fn tick_gather(&mut self, cx: &mut Context<'_>) -> Result<()> {
        let (own, now, timeout) = (self.memory.id, self.ticks, self.timeout_ticks);
        let gather = &mut self.gather;
        (gather.heard_ticks).retain(|_, tick| now - *tick < HEARD_TIMEOUTS * timeout);
        (gather.holdings).retain(|id, _| *id == own || gather.heard_ticks.contains_key(id));
        (gather.rosters).retain(|id, _| gather.holdings.contains_key(id));
        let is_in_doubt = |(id, held): (&NodeId, &Holdings)| *id != own && held.doubt.is_some();
        let has_doubt = cx.raft.doubt().is_some() || gather.holdings.iter().any(is_in_doubt);
        if cx.raft.is_in_lease() || !has_doubt {
            *gather = Gather {
                advanced_tick: now,
                ..Gather::default()
            };
            return Ok(());
        }
        gather.asked.take_if(|(_, tick)| now - *tick >= timeout);
        if gather.holdings.contains_key(&own) && !now.is_multiple_of(timeout.div_ceil(2)) {
            return Ok(());
        }
        let Some(ends) = term_ends(cx)? else {
            return Ok(());
        };
        let offered_term = self.term_for_snapshot(cx.raft);
        self.offered_term = self.offered_term.max(offered_term.unwrap_or_default());
        let aside = cx.disk.spans_aside();
        let holdings = Holdings::new(cx.raft.doubt(), &ends, aside, offered_term.is_some());
        self.gather.holdings.insert(own, holdings.clone());
        // This log may lack the entry that has added a peer.
        let mut peers = self.peers(cx.raft);
        peers.extend(self.gather.heard_ticks.keys());
        peers.extend(self.unheard(cx.raft));
        // An operator must choose between the histories. An accepted loss would take the longer one.
        if self.opponents().next().is_some() {
            defensive!("gathering-during-fork");
            peers.clear();
        }
        for to in peers {
            self.send_note(to, Note::Holdings(holdings.clone()), cx.raft);
        }
        self.review_loss(cx);
        // A new server that nobody has added yet has no cluster to report on.
        let knows_cluster = !self.peers(cx.raft).is_empty() || cx.raft.is_member();
        if knows_cluster && now - self.gather.advanced_tick >= PATIENCE_TIMEOUTS * timeout {
            let status = self.status(cx.raft, cx.raft.doubt().max(cx.disk.saved_doubt()));
            if self.gather.reported.replace(status.clone()).as_ref() != Some(&status) {
                self.outputs
                    .events
                    .push(RepairEvent::Waiting(Status::new(status)));
            }
        }
        self.fetch(cx).map(drop)
    }

    pub(super) fn take_holdings(
        &mut self,
        from: NodeId,
        holdings: Holdings,
        cx: &mut Context<'_>,
    ) -> Result<()> {
        if cx.raft.is_in_lease() {
            return Ok(());
        }
        self.gather.heard_ticks.insert(from, self.ticks);
        if self.gather.holdings.insert(from, holdings.clone()) != Some(holdings) {
            self.fetch(cx)?;
        }
        Ok(())
    }

    fn wanted(&self, ends: &Ends, raft: &Raft) -> Option<Wanted> {
        let all = self.gather.holdings.values();
        let spans = Vec::from_iter(all.flat_map(|held| &held.spans).copied());
        // A higher branch may be dead, and this log the last copy of a committed entry. So only a
        // log that ends this member's doubt is worth its entries.
        let worth = self.gather.best.or(match raft.doubt() {
            Some(Doubt::Entries(bound)) => Some(bound),
            _ => None,
        });
        let committed = if rule!(FetchesKeepRememberedCommits) {
            self.committed(raft)
        } else {
            Index(0)
        };
        next_wanted(ends, raft.matched_index().max(committed), worth, &spans)
    }

    /// Asks for the next entries or piece, unless some are on their way to this member or to its
    /// disk. Returns whether it has. The host calls this when all batches have become durable.
    pub fn fetch(&mut self, cx: &mut Context<'_>) -> Result<bool> {
        let could_be_elected = cx.raft.doubt() != Some(Doubt::Votes) || self.memory.accepts_loss();
        let may_fetch = !self.gather.holdings.is_empty()
            && self.gather.asked.is_none()
            && could_be_elected
            && cx.raft.may_adopt(cx.log)
            && rule!(EntriesAreGatheredWithoutALeader);
        let Some(ends) = (if may_fetch { term_ends(cx)? } else { None }) else {
            return Ok(false);
        };
        if let Some(Wanted { first, .. }) = self.wanted(&ends, cx.raft) {
            let has_first = |span: &Span| span.has(first);
            let holder =
                self.next_holder(|it, id| it.gather.holdings[&id].spans.iter().any(has_first));
            self.gather.asked = Some((Asked::Entries(first), self.ticks));
            if holder == self.memory.id {
                self.serve_fetch(holder, first, cx)?;
            } else {
                self.send_note(holder, Note::Fetch(first), cx.raft);
            }
            return Ok(true);
        }
        if self.ask_for_next_piece(cx) {
            return Ok(true);
        }
        let is_overdue =
            self.ticks - self.gather.advanced_tick >= SNAPSHOT_TIMEOUTS * self.timeout_ticks;
        let snapshots = (self.gather.holdings.keys()).filter_map(|id| self.snapshot_of(*id));
        let wanted = wanted_snapshot(&ends, cx.raft.matched_index(), snapshots);
        let Some(end) = wanted.filter(|_| is_overdue && !cx.raft.is_storing_piece()) else {
            return Ok(false);
        };
        let holder = self.next_holder(|it, id| it.snapshot_of(id) == Some(end));
        self.ask_for_piece(holder, end.index, 0, cx.raft);
        Ok(true)
    }

    /// The end of the holder's snapshot, if this member may fetch it. The receiver must be in a term
    /// that is new enough: see `term_for_snapshot`. Either the holder offers such a term, or this
    /// member has entered one by accepting a loss.
    fn snapshot_of(&self, holder: NodeId) -> Option<Position> {
        let held = self.gather.holdings.get(&holder)?;
        let has_term =
            self.gather.outranked.contains(&holder) && rule!(SnapshotsAreGatheredWithoutALeader);
        held.snapshot().filter(|_| held.offers_snapshot || has_term)
    }

    /// This member if it is a holder, and else each of them in turn.
    fn next_holder(&mut self, has_it: impl Fn(&Self, NodeId) -> bool) -> NodeId {
        let mut holders = Vec::from_iter(self.gather.holdings.keys().copied());
        holders.retain(|id| has_it(self, *id));
        if holders.contains(&self.memory.id) {
            return self.memory.id;
        }
        self.gather.attempts += 1;
        holders[self.gather.attempts % holders.len()]
    }

    /// Reads the entries from `first` on for `to`, which may be this member.
    pub(super) fn serve_fetch(
        &mut self,
        to: NodeId,
        first: Position,
        cx: &mut Context<'_>,
    ) -> Result<()> {
        let bytes_max = self.fetch_bytes_max;
        if cx.disk.defers_fetch(to, first, bytes_max) {
            return Ok(());
        }
        let of_log = cx.log.entries(first.index, bytes_max);
        let entries = Self::fetched(first, bytes_max, of_log, || cx.disk.entries_aside(first))?;
        self.pass_on_entries(to, entries, cx)
    }

    /// Entries of one term from `first` on, from the log or the files set aside.
    pub fn fetched(
        first: Position,
        bytes_max: usize,
        of_log: Result<Vec<Entry>>,
        aside: impl FnOnce() -> Result<Vec<Entry>>,
    ) -> Result<Vec<Entry>> {
        let mut entries = match of_log {
            Err(Error::Purged { .. } | Error::Unavailable { .. }) => {
                defensive!("fetched-entries-not-in-log");
                Vec::new()
            }
            entries => entries?,
        };
        if entries.first().map(Position::of) != Some(first) {
            entries = aside()?;
        }
        let of_term = entries.iter().take_while(|entry| entry.term == first.term);
        Ok(fitting(of_term, bytes_max))
    }

    pub fn pass_on_entries(
        &mut self,
        to: NodeId,
        entries: Vec<Entry>,
        cx: &mut Context<'_>,
    ) -> Result<()> {
        if to == self.memory.id {
            self.take_entries(to, entries, cx)?;
        } else if !entries.is_empty() {
            self.send_note(to, Note::Entries(entries), cx.raft);
        }
        Ok(())
    }

    pub(super) fn take_entries(
        &mut self,
        from: NodeId,
        mut entries: Vec<Entry>,
        cx: &mut Context<'_>,
    ) -> Result<()> {
        let Some(first) = entries.first().map(Position::of) else {
            defensive!("fetch-found-nothing");
            return Ok(());
        };
        if !self.take_asked(Asked::Entries(first)) || !cx.raft.may_adopt(cx.log) {
            defensive!("fetched-entries-untimely");
            return Ok(());
        }
        // Again, because the log may have changed since the request.
        let wanted = term_ends(cx)?.and_then(|ends| self.wanted(&ends, cx.raft));
        let Some(wanted) = wanted.filter(|wanted| wanted.first == first) else {
            defensive!("fetched-entries-no-longer-wanted");
            return Ok(());
        };
        assert!(
            first.index > cx.raft.commit_index(),
            "a fetch replaces a committed entry"
        );
        entries.retain(|entry| entry.index <= wanted.last);
        cx.raft.adopt(wanted.target_term, &entries, cx.log)?;
        self.gather.advanced_tick = self.ticks;
        let (first, last) = (first.index, first.index + (entries.len() as u64 - 1));
        (self.outputs.events).push(RepairEvent::Fetched { from, first, last });
        Ok(())
    }

    /// Whether this is the answer to the last request.
    fn take_asked(&mut self, answered: Asked) -> bool {
        let asked = &mut self.gather.asked;
        asked.take_if(|(asked, _)| *asked == answered).is_some()
    }

    /// A term at least as new as the one in which this member's snapshot was committed. Its receiver
    /// must enter that term: it takes what is committed to match any leader's log, and the leader of
    /// an older term may have other entries there.
    fn term_for_snapshot(&self, raft: &Raft) -> Option<Term> {
        if !rule!(SnapshotsAreGatheredWithoutALeader) {
            return None;
        }
        let voters = &raft.membership().voters;
        let outranks_voters =
            !voters.is_empty() && voters.iter().all(|id| self.gather.outranked.contains(id));
        if raft.doubt() != Some(Doubt::Votes) || outranks_voters {
            return Some(raft.term());
        }
        // A majority was in that term, and has answered this incarnation only afterwards.
        let knows_term = |id: NodeId| {
            let session = self.sessions.get(&id);
            session.is_some_and(|it| it.is_confirmed && it.recall != Recall::Lost)
        };
        let terms = self.memory.peers.values().map(|peer| peer.promised.term);
        (raft.is_majority(knows_term)).then(|| terms.fold(raft.term(), Term::max))
    }

    /// Goes on with the snapshot that a peer without the lead is sending. Returns whether it has.
    #[inline]
    pub(super) fn ask_for_next_piece(&mut self, cx: &Context<'_>) -> bool {
        let may_ask = |(from, ..): &(NodeId, Index, u64)| {
            self.gather.asked.is_none() && self.snapshot_of(*from).is_some()
        };
        let Some((from, last_index, offset)) = cx.raft.wanted_piece().filter(may_ask) else {
            return false;
        };
        self.ask_for_piece(from, last_index, offset, cx.raft);
        true
    }

    fn ask_for_piece(&mut self, holder: NodeId, last_index: Index, offset: u64, raft: &Raft) {
        self.gather.asked = Some((Asked::Piece(holder), self.ticks));
        self.send_note(holder, Note::FetchPiece { last_index, offset }, raft);
    }

    pub(super) fn read_piece(
        &mut self,
        to: NodeId,
        last_index: Index,
        offset: u64,
        cx: &Context<'_>,
    ) {
        let end = cx.disk.snapshot_end();
        // Without an offer, the request is from a member that needs no term, or it is late.
        let term = (self.term_for_snapshot(cx.raft))
            .unwrap_or(self.offered_term.max(cx.raft.term()).max(end.term));
        if end.index > Index(0) && !cx.raft.is_leader() {
            self.outputs.snapshot_reads.push(SnapshotRead {
                to,
                term,
                last_index,
                offset,
            });
        }
    }

    /// Sends what the host has read for one of the `snapshot_reads`. As a message of Raft, it would
    /// make its receiver follow this member.
    pub fn send_piece(&mut self, read: Message, raft: &Raft) {
        let Body::Snapshot {
            meta,
            offset,
            data,
            done,
        } = read.body
        else {
            unreachable!("a read of the snapshot gives a piece");
        };
        let piece = Piece {
            term: read.term,
            meta,
            offset,
            data: data.into(),
            done,
        };
        self.send_note(read.to, Note::Piece(piece), raft);
    }

    pub(super) fn take_piece(
        &mut self,
        from: NodeId,
        piece: Piece,
        cx: &mut Context<'_>,
    ) -> Result<()> {
        if !self.take_asked(Asked::Piece(from)) || !cx.raft.may_adopt(cx.log) {
            defensive!("fetched-piece-untimely");
            return Ok(());
        }
        let (last, is_last) = (piece.meta.last_index, piece.done);
        if cx.raft.adopt_piece(from, piece, cx.log)? {
            self.gather.advanced_tick = self.ticks;
            if is_last {
                (self.outputs.events).push(RepairEvent::FetchedSnapshot { from, last });
            }
        }
        Ok(())
    }
}

#[cfg(test)]
pub(super) mod tests;
