//! What a leader does: propose, replicate, commit, confirm reads, and step down once it has lost
//! its quorum (Raft thesis, 3.5, 3.6, 6.2, 6.4). Nothing is sent here: messages are queued in
//! `self.pending`. The outer `Result` of a method is an error, the inner one a refusal.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::change::Refused;
use super::core::{NotLeader, Raft, State};
use super::handover::Handover;
use super::history::History;
use super::progress::{PeerProgress, Progress};
use super::quorum;
use super::reads::Reads;
use super::serving::Pace;
use super::view::View;
use super::{Body, LogView, Message, SnapshotRead};
use crate::defensive::defensive;
use crate::entry::{Entry, EntryKind};
use crate::error::{Error, Result};
use crate::event::Why;
use crate::ids::{Index, NodeId, Term};
use crate::rule::rule;
use crate::sometimes::sometimes;

/// The state that only a leader has. It is dropped when the leadership ends.
#[derive(Debug)]
#[cfg_attr(test, derive(Clone, Hash))]
pub(super) struct Leader {
    /// All members except the leader itself, and removed ones that are being told so.
    pub(super) progress: BTreeMap<NodeId, Progress>,
    pub(super) reads: Reads,
    /// The index of the leader's first entry. Once that is committed, the leader knows the commit
    /// index.
    pub(super) first_own_index: Index,
    pub(super) handover: Option<Handover>,
    pub(super) pace: Pace,
    heartbeat_elapsed_ticks: u32,
    heartbeat_is_due: bool,
}

impl Leader {
    pub(super) fn new(next_index: Index, progress: BTreeMap<NodeId, Progress>) -> Self {
        Leader {
            progress,
            reads: Reads::default(),
            first_own_index: next_index,
            handover: None,
            pace: Pace::default(),
            heartbeat_elapsed_ticks: 0,
            heartbeat_is_due: true,
        }
    }
}

impl State {
    /// Notes that a member has answered, and returns its progress. `None` if this node does not
    /// lead, or does not replicate to that member.
    pub(super) fn heard_from(&mut self, member: NodeId) -> Option<&mut Progress> {
        let State::Leader(leader) = self else {
            return None;
        };
        let progress = leader.progress.get_mut(&member)?;
        progress.heard();
        Some(progress)
    }
}

impl Raft {
    pub(crate) fn peer_progress(&self, id: NodeId) -> Option<PeerProgress> {
        let State::Leader(leader) = &self.state else {
            return None;
        };
        Some(leader.progress.get(&id)?.report(self.keeps_up(id)))
    }

    /// Proposes an entry, and returns its future position.
    ///
    /// [`Error::Misuse`] for a change of the membership: use `change_membership`.
    pub fn propose(
        &mut self,
        kind: EntryKind,
        data: Arc<[u8]>,
        timestamp_ms: i64,
        log: &dyn LogView,
    ) -> Result<Result<(Index, Term), Refused>> {
        if kind == EntryKind::Membership {
            return Err(Error::Misuse("use change_membership"));
        }
        if let Err(refused) = self.proposing_leader() {
            return Ok(Err(refused));
        }
        let index = self.append_own(kind, data, timestamp_ms, log)?;
        Ok(Ok((index, self.term())))
    }

    /// Asks for a linearizable read. The answer comes in [`Ready::reads`], or in
    /// [`Ready::failed_reads`].
    ///
    /// [`Ready::reads`]: super::Ready::reads
    /// [`Ready::failed_reads`]: super::Ready::failed_reads
    pub fn read_index(&mut self, context: u64, log: &dyn LogView) -> Result<Result<(), NotLeader>> {
        assert!(self.commit_index <= self.view(log).last_index());
        let State::Leader(leader) = &mut self.state else {
            return Ok(Err(NotLeader {
                leader: self.leader,
            }));
        };
        if self.commit_index < leader.first_own_index {
            sometimes!(EarlyRead);
            leader.reads.ask_early(context);
        } else {
            leader.reads.ask(context, self.commit_index);
        }
        Ok(Ok(()))
    }

    /// Appends an entry of this term to the leader's own log.
    pub(super) fn append_own(
        &mut self,
        kind: EntryKind,
        data: Arc<[u8]>,
        timestamp_ms: i64,
        log: &dyn LogView,
    ) -> Result<Index> {
        assert!(self.is_leader(), "only the term's leader proposes");
        let index = self.view(log).last_index().next();
        let entry = Entry {
            index,
            term: self.term(),
            kind,
            timestamp_ms,
            data,
        };
        self.append(&[entry], log)?;
        Ok(index)
    }

    pub(super) fn tick_leader(&mut self) {
        let State::Leader(leader) = &mut self.state else {
            return;
        };
        leader.heartbeat_elapsed_ticks += 1;
        if leader.heartbeat_elapsed_ticks >= self.config.heartbeat_ticks {
            leader.heartbeat_elapsed_ticks = 0;
            leader.heartbeat_is_due = true;
        }
        for progress in leader.progress.values_mut() {
            progress.tick();
        }
        self.tick_handover();
        if self.timer.elapsed_ticks >= self.config.election_ticks {
            self.timer.elapsed_ticks = 0;
            self.check_quorum();
        }
    }

    /// Steps down if no quorum was heard from for an election timeout: clients
    /// must not wait for a leader that can't commit (thesis, 6.2).
    fn check_quorum(&mut self) {
        let State::Leader(leader) = &mut self.state else {
            return;
        };
        // Only the leader itself has no `Progress`, and it counts as heard.
        let hears_quorum = quorum::holds_for_majority(self.members.current(), |id| {
            leader.progress.get(&id).is_none_or(|other| other.was_heard)
        });
        for progress in leader.progress.values_mut() {
            progress.was_heard = false;
        }
        if !hears_quorum {
            sometimes!(QuorumLost);
            self.become_follower(self.term(), None, Why::QuorumLost);
        }
    }

    /// Sends everything that is due: a round of heartbeats, entries, snapshot pieces.
    pub(super) fn send_as_leader(&mut self, log: &dyn LogView) -> Result<()> {
        let (from, term) = (self.config.id, self.term());
        let State::Leader(leader) = &mut self.state else {
            return Ok(());
        };
        // A leader's term and vote are durable, so its messages need not wait for the disk.
        assert!(self.durability.hard_state_waits_for().is_none());
        let view = View::new(log, &self.fresh);
        let last_index = view.last_index();
        let heartbeat_is_due = std::mem::take(&mut leader.heartbeat_is_due);
        // Reads are confirmed by a numbered round of heartbeats, which may begin before one is due.
        let round_begins = leader.reads.start_round(heartbeat_is_due);
        for (&to, progress) in &mut leader.progress {
            let mut send = |body| {
                self.pending.messages.push(Message {
                    from,
                    to,
                    term,
                    body,
                });
            };
            if heartbeat_is_due || round_begins {
                send(Body::Heartbeat {
                    // A heartbeat has no log consistency check, so the follower may commit only as
                    // far as its log is known to match.
                    commit: self.commit_index.min(progress.match_index()),
                    round: leader.reads.round(),
                });
            }
            while progress.append_is_due(last_index, self.config.inflight_max) {
                // Nothing could show whether the member's log is of this history.
                let next = progress.next_index();
                if self.history.has_forgotten(next.prev()) || self.history.has_forgotten(next) {
                    defensive!("next-entry-in-history-gap");
                    progress.start_transfer();
                    break;
                }
                let bytes_max = progress.append_bytes(self.config.append_bytes_max);
                // Probes (appends that look for where the logs match) carry entries too. They are
                // empty if a test breaks this rule of `follower.rs`, or that bug would not show.
                let with_entries = progress.has_room(self.config.inflight_max)
                    && (rule!(FollowersCommitWhatWasCompared) || !progress.is_probe());
                match next_append(
                    progress,
                    with_entries,
                    bytes_max,
                    self.commit_index,
                    &view,
                    &self.history,
                )? {
                    NextAppend::Ready(append) => send(append),
                    NextAppend::Unread => break,
                    // Send a snapshot instead. No append is due then, so the loop ends.
                    NextAppend::Purged => progress.start_transfer(),
                }
            }
            if let Some((last_index, offset)) = progress.take_piece() {
                self.pending.snapshot_reads.push(SnapshotRead {
                    to,
                    term,
                    last_index,
                    offset,
                });
            }
        }
        self.send_timeout_now_if_due(log);
        self.confirm_reads();
        Ok(())
    }

    pub(super) fn on_append_accepted(
        &mut self,
        from: NodeId,
        match_index: Index,
        log: &dyn LogView,
    ) -> Result<()> {
        let view = View::new(log, &self.fresh);
        let Some(progress) = self.state.heard_from(from) else {
            defensive!("acceptance-without-progress");
            return Ok(());
        };
        assert!(
            match_index <= view.last_index(),
            "{from} has entries of this term that its leader lacks"
        );
        progress.accepted(match_index);
        // A snapshot transfer ends as soon as the leader's log reaches back to the member's last
        // entry, no matter how the member got there.
        if progress.is_transfer()
            && prev_term(progress.match_index(), &view, &self.history)?.is_some()
        {
            progress.replicate();
        } else if progress.transfer_is_superfluous() && rule!(OutdatedTransfersBeginAgain) {
            // The member has all that this snapshot covers, but the log was purged further since.
            sometimes!(TransferBegunAgain);
            progress.start_transfer();
        }
        self.advance_commit(log)
    }

    pub(super) fn on_append_rejected(
        &mut self,
        from: NodeId,
        prev_index: Index,
        hint_index: Index,
        hint_term: Term,
        log: &dyn LogView,
    ) -> Result<()> {
        let view = View::new(log, &self.fresh);
        let Some(progress) = self.state.heard_from(from) else {
            defensive!("rejection-without-progress");
            return Ok(());
        };
        progress.answered();
        defensive!(
            "rejection-outdated",
            !progress.rejection_is_current(prev_index)
        );
        if progress.rejection_is_current(prev_index) {
            // The follower's log can match at most up to `hint_index`, where it has `hint_term`. So
            // the leader's entries of higher terms can't match either, and are skipped.
            let hint_index = hint_index.min(view.last_index());
            let guess = view.last_not_above(hint_index, progress.match_index(), hint_term)?;
            progress.rejected(prev_index, guess);
        }
        Ok(())
    }

    pub(super) fn on_heartbeat_reply(&mut self, from: NodeId, round: u64) {
        let Some(progress) = self.state.heard_from(from) else {
            return;
        };
        progress.heartbeat_answered(round, self.config.election_ticks);
        self.confirm_reads();
    }

    /// Confirms the reads whose heartbeat round a quorum has answered. Those members had not
    /// elected another leader when they answered.
    fn confirm_reads(&mut self) {
        let State::Leader(leader) = &mut self.state else {
            return;
        };
        if !leader.reads.awaits_answers() {
            return;
        }
        let current = leader.reads.round();
        // The leader has no `Progress`, and counts as having answered the current round.
        let answered = |id| leader.progress.get(&id).map_or(current, |p| p.round);
        let round = if rule!(ReadsAskAQuorum) {
            // Counting is cheaper than sorting, and most calls confirm nothing.
            let has_news = |id| !leader.reads.is_confirmed(answered(id));
            if !quorum::holds_for_majority(self.members.current(), has_news) {
                return;
            }
            quorum::reached_by_majority(self.members.current(), answered)
        } else {
            current
        };
        leader.reads.take_confirmed(round, &mut self.pending.reads);
    }

    /// Commits what a quorum has made durable; the leader's own disk counts
    /// like any other.
    pub(super) fn advance_commit(&mut self, log: &dyn LogView) -> Result<()> {
        let State::Leader(leader) = &self.state else {
            return Ok(());
        };
        let own_index = if rule!(LeadersCountWhatIsDurable) {
            self.durability.durable_index()
        } else {
            self.view(log).last_index()
        };
        let matched = |id| match leader.progress.get(&id) {
            Some(other) => other.counted_index().0,
            None => own_index.0,
        };
        let index = Index(quorum::reached_by_majority(self.membership(), matched));
        if index <= self.commit_index {
            return Ok(());
        }
        // An entry of an older term may still be replaced, even with a quorum
        // that has it (thesis, 3.6.2 and figure 3.7; figure 8 of the paper).
        if self.view(log).term(index)? != self.term() && rule!(OldTermsAreNotCommittedByCounting) {
            sometimes!(OldTermWaits);
            return Ok(());
        }
        self.commit_to(index, log)?;
        if let State::Leader(leader) = &mut self.state
            && index >= leader.first_own_index
        {
            leader.reads.commit_is_known(index);
        }
        self.step_down_if_removed();
        Ok(())
    }
}

enum NextAppend {
    Ready(Body),
    /// The host is reading its entries: see `node/reads.rs`.
    Unread,
    /// A snapshot has replaced its entries.
    Purged,
}

/// The term that an `Append` of the entries after `prev` must name. `None` if they need a snapshot.
fn prev_term(prev: Index, view: &View<'_>, history: &History) -> Result<Option<Term>> {
    // The log knows the term before its first entry only while the snapshot ends there.
    let precedes_log = prev.next() == view.first_index() && rule!(LogsContinueOlderSnapshots);
    let remembered = || history.term_at(prev).filter(|_| precedes_log);
    Ok(view.term_if_kept(prev)?.or_else(remembered))
}

/// Builds the next `Append`, and notes it as sent.
fn next_append(
    progress: &mut Progress,
    with_entries: bool,
    bytes_max: usize,
    commit: Index,
    view: &View<'_>,
    history: &History,
) -> Result<NextAppend> {
    let next = progress.next_index();
    let Some(prev_term) = prev_term(next.prev(), view, history)? else {
        return Ok(NextAppend::Purged);
    };
    let entries = if with_entries && next <= view.last_index() {
        let Some(entries) = view.entries_if_kept(next, bytes_max)? else {
            defensive!("entries-purged-while-sent");
            return Ok(NextAppend::Purged);
        };
        if entries.is_empty() {
            return Ok(NextAppend::Unread);
        }
        entries
    } else {
        Vec::new()
    };
    progress.append_sent(&entries);
    Ok(NextAppend::Ready(Body::Append {
        prev_index: next.prev(),
        prev_term,
        commit,
        entries,
    }))
}
