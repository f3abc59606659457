//! The Raft core: one member's state, without I/O. Its *host* (`node`) calls `tick` and `step`,
//! takes the resulting writes and messages from `ready`, and calls `persisted` once the writes of
//! that *batch* are durable.
//!
//! Elections are in `election`, what a leader sends in `leader`, what a follower does with it in
//! `follower`, and the transfer of snapshots in `transfer`. A `rule!` is always true in production:
//! tests break one at a time, see `rule.rs`.

use std::collections::BTreeMap;
use std::mem;

pub use afterimage_host::raft::NotLeader;

use super::durability::Durability;
use super::history::{History, TermStart};
use super::leader::Leader;
use super::members::Members;
use super::serving::Serving;
use super::transfer::Receiving;
use super::view::View;
use super::{Body, Config, LogView, Message, Ready};
use crate::defensive::defensive;
use crate::entry::{Entry, HardState, SnapshotMeta};
use crate::error::Result;
use crate::event::{Event, Role, Why};
use crate::ids::{Index, NodeId, Term};
use crate::knob::{Knob, Limit};
use crate::membership::Membership;
use crate::repair::{Doubt, Position};
use crate::rule::rule;

/// One member's Raft.
///
/// After an error that comes from the log, drop this and recover.
///
/// Members trust each other. The transport delivers a message whole or not at all, but it may
/// lose, repeat, reorder and delay messages.
#[derive(Debug)]
#[cfg_attr(test, derive(Clone, Hash))]
pub struct Raft {
    pub(super) config: Config,
    pub(super) members: Members,
    pub(super) hard_state: HardState,
    pub(super) state: State,
    /// The leader of this term, once known.
    pub(super) leader: Option<NodeId>,
    pub(super) commit_index: Index,
    /// Entries not yet handed to the host. They replace the log's from the first one's index on.
    pub(super) fresh: Vec<Entry>,
    pub(super) durability: Durability,
    /// A follower's log is known to equal that of this term's leader up to here.
    pub(super) verified_index: Index,
    /// The highest index that was acknowledged to this term's leader.
    pub(super) acked_index: Index,
    /// The leader's snapshot, while it arrives.
    pub(super) receiving: Option<Receiving>,
    pub(super) timer: Timer,
    /// Set if the rules of `serving.rs` apply.
    pub(super) serving: Option<Serving>,
    /// Ticks until this node may campaign again, after it has resigned.
    pub(super) abstain_ticks: u64,
    /// As a learner, it has refused a candidate for its log, and has heard no leader since.
    pub(super) stands_in: bool,
    /// The members whose state machines could not serve now, as far as the host knows.
    pub(crate) unready: Vec<NodeId>,
    /// Only a node that repairs itself has a doubt or a nonce: see `doubt.rs` and `history.rs`.
    pub(super) doubt: Option<Doubt>,
    pub(super) nonce: Option<u64>,
    pub(crate) history: History,
    /// The terms of the snapshot that is arriving.
    pub(crate) offered_terms: Vec<TermStart>,
    /// See [`Raft::begin_incarnation`].
    pub(super) withheld_term: Option<Term>,
    /// From here on, the log's entries are known to be of this term.
    pub(super) term_from: Option<Index>,
    /// The content of the next `Ready`.
    pub(super) pending: Box<Ready>,
    /// An empty `Ready`, to replace `pending` with.
    spare: Option<Box<Ready>>,
    /// Messages that wait until a batch is durable, each with the number of that batch. `ready`
    /// hands them out with their batch. If that was handed out before, `persisted` releases them.
    held: Vec<(u64, Message)>,
    events: Vec<Event>,
    /// The content of the last `RoleChanged`.
    reported_role: (Term, Role, Option<NodeId>),
    /// The content of the last `MembershipChanged`, or the configured membership, at index 0.
    reported_membership: (Index, Membership),
}

/// A node's role in its cluster, with the state that only this role needs.
#[derive(Debug)]
#[cfg_attr(test, derive(Clone, Hash))]
pub(super) enum State {
    Follower,
    /// Asks whether it could win (Ongaro's thesis, 9.6). Both maps hold the votes: granted or not.
    PreCandidate(BTreeMap<NodeId, bool>),
    Candidate(BTreeMap<NodeId, bool>),
    Leader(Leader),
}

/// Ticks since the last event that postpones an election; on a leader, since it last checked
/// whether a quorum follows it.
#[derive(Debug)]
#[cfg_attr(test, derive(Clone, Hash))]
pub(super) struct Timer {
    pub(super) elapsed_ticks: u32,
    /// Drawn again with each reset, so that split votes don't repeat.
    pub(super) timeout_ticks: u32,
    pub(super) entropy: u64,
}

impl Raft {
    /// Creates a member that restarts from what its store recovered, all of which is durable. The
    /// commit index starts at the snapshot's last index (or 0).
    ///
    /// [`Error::Misuse`](crate::Error::Misuse) for a configuration that can't work.
    pub fn new(
        config: Config,
        hard_state: HardState,
        snapshot: Option<&SnapshotMeta>,
        log: &dyn LogView,
        entropy: u64,
    ) -> Result<Self> {
        config.validate()?;
        let (commit_index, membership) = match snapshot {
            Some(meta) => (meta.last_index, meta.membership.clone()),
            None => (Index(0), config.membership.clone()),
        };
        assert!(
            log.first_index() <= commit_index.next() && commit_index <= log.last_index(),
            "there is a gap between the snapshot and the log"
        );
        let covered = Position::new(snapshot.map_or(Term(0), |it| it.last_term), commit_index);
        let (members, history) = recover(covered, membership, log)?;
        // Once the snapshot or the log has a membership, the configured one can't prevent a start.
        if members.changed_at() == Index(0) {
            config.validate_membership()?;
        }
        let mut raft = Raft {
            members,
            hard_state,
            state: State::Follower,
            leader: None,
            commit_index,
            fresh: Vec::new(),
            durability: Durability::new(log.last_index()),
            verified_index: Index(0),
            acked_index: Index(0),
            receiving: None,
            timer: Timer {
                elapsed_ticks: 0,
                timeout_ticks: 0,
                entropy,
            },
            serving: None,
            abstain_ticks: 0,
            stands_in: false,
            unready: Vec::new(),
            doubt: None,
            nonce: None,
            history,
            offered_terms: Vec::new(),
            withheld_term: None,
            term_from: None,
            pending: Box::default(),
            spare: None,
            held: Vec::new(),
            events: Vec::new(),
            reported_role: (hard_state.term, Role::Follower, None),
            reported_membership: (Index(0), config.membership.clone()),
            config,
        };
        if !rule!(ChangesCountAtOnce) {
            // A planted bug: a membership takes effect only when `commit_to` reaches it.
            raft.members.delay_after(commit_index);
        }
        raft.reset_timer();
        raft.report_membership();
        Ok(raft)
    }

    /// Everything up to `index` was committed before a restart, and is in the log. Must be called
    /// before anything else.
    pub(crate) fn recover_commit(&mut self, index: Index, log: &dyn LogView) {
        assert!(index <= log.last_index(), "commit past the log's end");
        self.commit_index = self.commit_index.max(index);
    }

    /// Time passes by one tick. `entropy` draws the next election timeout.
    pub fn tick(&mut self, log: &dyn LogView, entropy: u64) -> Result<()> {
        self.timer.entropy = entropy;
        self.timer.elapsed_ticks = self.timer.elapsed_ticks.saturating_add(1);
        self.durability.tick();
        self.abstain_ticks = self.abstain_ticks.saturating_sub(1);
        if self.is_leader() {
            self.tick_leader();
            self.tick_serving(log);
        } else if self.timer.elapsed_ticks >= self.timer.timeout_ticks {
            if self.may_campaign() {
                self.start_pre_vote(log)?;
            } else if self.doubt.is_some() && self.leader.is_some() {
                // It begins no election, and its status would name a dead leader for ever.
                self.become_follower(self.term(), None, Why::Silence);
            }
        }
        Ok(())
    }

    /// Handles a message. Messages to other members are ignored. Messages from unknown members
    /// are not: the membership that contains them may still be on its way to this node.
    pub fn step(&mut self, message: Message, log: &dyn LogView, entropy: u64) -> Result<()> {
        self.timer.entropy = entropy;
        let Message {
            from,
            to,
            term,
            body,
        } = message;
        if to != self.config.id || from == to {
            return Ok(());
        }
        if term > self.term() {
            // Only planted bugs make `ignores_newer_term` or `counts_old_answer` true.
            // `enter_newer_term` keeps the term for a pre-vote or its grant. It returns false for a
            // vote request that is ignored to protect a live leader.
            if self.ignores_newer_term(&body) || !self.enter_newer_term(from, term, &body) {
                return Ok(());
            }
        } else if term < self.term() && !self.counts_old_answer(&body) {
            defensive!(
                "vote-reply-of-old-term",
                matches!(body, Body::VoteReply { granted: true })
            );
            defensive!(
                "acceptance-of-old-term",
                matches!(body, Body::AppendAccepted { .. })
            );
            defensive!("piece-of-old-term", matches!(body, Body::Snapshot { .. }));
            defensive!("timeout-now-of-old-term", matches!(body, Body::TimeoutNow));
            self.answer_outdated(from, &body);
            return Ok(());
        }
        match body {
            Body::PreVote {
                last_index,
                last_term,
            } => self.on_pre_vote(from, term, last_index, last_term, log),
            Body::PreVoteReply { granted } => self.on_pre_vote_reply(from, term, granted, log),
            Body::Vote {
                last_index,
                last_term,
                handover: _,
            } => self.on_vote(from, last_index, last_term, log),
            Body::VoteReply { granted } => self.on_vote_reply(from, granted, log),
            Body::Append {
                prev_index,
                prev_term,
                commit,
                entries,
            } => self.on_append(from, prev_index, prev_term, commit, entries, log),
            Body::AppendAccepted { match_index } => self.on_append_accepted(from, match_index, log),
            Body::AppendRejected {
                prev_index,
                hint_index,
                hint_term,
            } => self.on_append_rejected(from, prev_index, hint_index, hint_term, log),
            Body::Heartbeat { commit, round } => self.on_heartbeat(from, commit, round, log),
            Body::HeartbeatReply { round } => {
                self.on_heartbeat_reply(from, round);
                Ok(())
            }
            Body::Snapshot {
                meta,
                offset,
                data,
                done,
            } => self.on_snapshot(from, meta, offset, data, done, log),
            Body::SnapshotWanted { last_index, offset } => {
                self.on_snapshot_wanted(from, last_index, offset);
                Ok(())
            }
            Body::TimeoutNow => self.on_timeout_now(from, log),
        }
    }

    /// The batch `seq` and all before it are durable.
    pub fn persisted(&mut self, seq: u64, log: &dyn LogView) -> Result<()> {
        self.durability.persisted(seq);
        for (needed, message) in mem::take(&mut self.held) {
            if needed <= seq {
                self.pending.messages.push(message);
            } else {
                self.held.push((needed, message));
            }
        }
        match self.state {
            State::Follower => self.acknowledge_progress(),
            State::PreCandidate(_) => {}
            State::Candidate(_) => self.count_own_vote(log)?,
            State::Leader(_) => self.advance_commit(log)?,
        }
        Ok(())
    }

    /// What the host must do now. It must add the entries to `log` before it calls the core again.
    pub fn ready(&mut self, log: &dyn LogView) -> Result<Ready> {
        self.complete_pending(log)?;
        Ok(mem::take(&mut self.pending))
    }

    /// Like [`Raft::ready`], but `None` if there is nothing to do, as after most ticks. The caller
    /// empties the `Ready`, which is large, and returns it with its buffers to [`Raft::reuse`].
    #[inline]
    pub(crate) fn lend_ready(&mut self, log: &dyn LogView) -> Result<Option<Box<Ready>>> {
        self.complete_pending(log)?;
        if self.pending.is_empty() {
            return Ok(None);
        }
        let empty = self.spare.take().unwrap_or_default();
        Ok(Some(mem::replace(&mut self.pending, empty)))
    }

    #[inline]
    pub(crate) fn reuse(&mut self, ready: Box<Ready>) {
        assert!(ready.is_empty(), "all of a `Ready` is handled");
        self.spare = Some(ready);
    }

    fn complete_pending(&mut self, log: &dyn LogView) -> Result<()> {
        // This is done only now, so that recent proposals and reads share messages.
        self.send_as_leader(log)?;
        let hard_state_is_due = self.durability.hard_state_is_due();
        if hard_state_is_due {
            let vote = self.hard_state.vote.filter(|_| rule!(VotesAreWritten));
            let term = self.hard_state.term;
            self.pending.hard_state = Some(HardState { term, vote });
        }
        if hard_state_is_due || !self.fresh.is_empty() {
            let last = self.fresh.last().map_or(Index(0), |entry| entry.index);
            let seq = self.durability.submit(last);
            let waits_for_this = |(needed, _): &mut (u64, Message)| *needed == seq;
            let after_persist = self.held.extract_if(.., waits_for_this);
            self.pending.after_persist = after_persist.map(|(_, message)| message).collect();
            self.pending.entries = mem::take(&mut self.fresh);
            self.pending.seq = Some(seq);
        }
        Ok(())
    }

    /// The messages that are ready, for a node that can't complete a `Ready` after an error.
    pub(crate) fn take_messages(&mut self) -> Vec<Message> {
        mem::take(&mut self.pending.messages)
    }

    /// Decisions since the last call, for the observer.
    pub fn take_events(&mut self) -> Vec<Event> {
        mem::take(&mut self.events)
    }

    pub fn is_leader(&self) -> bool {
        matches!(self.state, State::Leader(_))
    }
    pub fn role(&self) -> Role {
        match self.state {
            State::Follower => Role::Follower,
            State::PreCandidate(_) => Role::PreCandidate,
            State::Candidate(_) => Role::Candidate,
            State::Leader(_) => Role::Leader,
        }
    }
    pub fn leader(&self) -> Option<NodeId> {
        self.leader
    }
    pub fn term(&self) -> Term {
        self.hard_state.term
    }
    pub fn commit_index(&self) -> Index {
        self.commit_index
    }
    /// The highest index of the core's current log that is known durable here.
    /// Entries may be applied up to `min(commit_index, durable_index)`.
    pub fn durable_index(&self) -> Index {
        self.durability.durable_index()
    }
    /// The membership in effect: the newest one in the log, committed or not.
    pub fn membership(&self) -> &Membership {
        self.members.current()
    }

    pub(super) fn view<'a>(&'a self, log: &'a dyn LogView) -> View<'a> {
        View::new(log, &self.fresh)
    }

    /// Sends a message of this term, once the term and the vote in it are
    /// durable (Raft figure 2: "updated on stable storage before responding").
    pub(super) fn send(&mut self, to: NodeId, body: Body) {
        let message = self.message(to, self.term(), body);
        match self.durability.hard_state_waits_for() {
            Some(seq) => self.held.push((seq, message)),
            None => self.pending.messages.push(message),
        }
    }

    /// Sends a message that promises nothing, or whose promise is already durable.
    pub(super) fn send_now(&mut self, to: NodeId, term: Term, body: Body) {
        let message = self.message(to, term, body);
        self.pending.messages.push(message);
    }

    fn message(&self, to: NodeId, term: Term, body: Body) -> Message {
        let from = self.config.id;
        Message {
            from,
            to,
            term,
            body,
        }
    }

    /// Enters `term`, without a vote in it.
    pub(super) fn enter_term(&mut self, term: Term) {
        assert!(term > self.term(), "the term never decreases");
        self.hard_state = HardState { term, vote: None };
        self.durability.hard_state_changed();
        // Beyond the commit index, no entry is known to match the new leader's log yet.
        self.verified_index = Index(0);
        self.term_from = None;
        // Count the committed entries as acknowledged: the new leader has them anyway.
        self.acked_index = self.acknowledgeable_index();
    }

    pub(super) fn vote_for(&mut self, candidate: NodeId) {
        let term = self.term();
        self.hard_state.vote = Some(candidate);
        self.durability.hard_state_changed();
        self.events.push(Event::Voted { term, candidate });
    }

    /// Appends entries after the existing ones, or replaces existing ones.
    pub(super) fn append(&mut self, entries: &[Entry], log: &dyn LogView) -> Result<()> {
        let Some(first) = entries.first() else {
            return Ok(());
        };
        assert!(!self.is_finishing_install(), "an install replaces the log");
        assert!(first.index > self.commit_index, "what is committed stays");
        let last_index = self.view(log).last_index();
        assert!(first.index <= last_index.next(), "a gap before the entries");
        let mut last_term = self.view(log).term(first.index.prev())?;
        let mut next = first.index;
        for entry in entries {
            assert!(entry.index == next && entry.term >= last_term);
            assert!(entry.term <= self.term(), "an entry of a later term");
            last_term = entry.term;
            next = next.next();
        }
        if first.index <= last_index {
            defensive!("entries-replaced");
            defensive!(
                "membership-change-replaced",
                self.members.changed_at() >= first.index
            );
            defensive!(
                "entries-replaced-before-durable",
                self.durable_index() < last_index
            );
            self.durability.truncate_suffix(first.index);
            if rule!(TruncatedChangesAreUndone) {
                self.members.truncate_suffix(first.index);
            }
            self.fresh.retain(|entry| entry.index < first.index);
        }
        if self.term_from.is_none() {
            let of_term = entries.iter().find(|entry| entry.term == self.term());
            self.term_from = of_term.map(|entry| entry.index);
        }
        self.fresh.extend_from_slice(entries);
        self.history.append(entries);
        self.members.appended(entries)?;
        self.report_membership();
        Ok(())
    }

    /// Raises the commit index to `index`, unless it is that high already.
    pub(super) fn commit_to(&mut self, index: Index, log: &dyn LogView) -> Result<()> {
        if index > self.commit_index {
            assert!(
                index <= self.view(log).last_index(),
                "commit past the log's end"
            );
            let term = self.view(log).term(index)?;
            self.commit_index = index;
            self.pending.commit = Some(index);
            self.events.push(Event::Committed { index, term });
            if !rule!(ChangesCountAtOnce) {
                self.members.delay_after(index);
                self.report_membership();
                if self.is_leader() {
                    self.replicate_to_members(index.next());
                }
            }
        }
        Ok(())
    }

    /// Postpones the next election.
    pub(super) fn reset_timer(&mut self) {
        let ticks = u64::from(self.config.election_ticks);
        let extra = self.timer.entropy % ticks;
        self.timer.elapsed_ticks = 0;
        self.timer.timeout_ticks = (ticks + extra) as u32;
    }

    /// Tells the observer about this node's role, if it has changed.
    pub(super) fn report_role(&mut self, why: impl Into<Option<Why>>) {
        let (term, role, leader) = (self.term(), self.role(), self.leader);
        if self.reported_role != (term, role, leader) {
            self.reported_role = (term, role, leader);
            self.events.push(Event::RoleChanged {
                term,
                role,
                leader,
                why: why.into(),
            });
        }
    }

    /// Tells the observer about the membership in effect here, if it has changed.
    pub(super) fn report_membership(&mut self) {
        let (index, membership) = self.members.in_effect();
        let (reported_at, reported) = &self.reported_membership;
        if index != *reported_at || membership != reported {
            let membership = membership.clone();
            self.reported_membership = (index, membership.clone());
            self.events
                .push(Event::MembershipChanged { index, membership });
        }
    }
}

/// How much data of entries is read from the log at once, in bytes.
const RECOVER_BYTES: Limit<usize> = Limit(1 << 20, Knob::ReplayBytes);

/// The snapshot's membership, with the changes in the log after it, and the terms of that log.
fn recover(
    base: Position,
    membership: Membership,
    log: &dyn LogView,
) -> Result<(Members, History)> {
    let mut members = Members::new(base.index, membership);
    let mut history = History::of_snapshot(base, &[]);
    let mut next = base.index.next();
    while next <= log.last_index() {
        let entries = log.entries(next, RECOVER_BYTES.get())?;
        let last = entries.last().expect("at least one is read");
        next = last.index.next();
        members.appended(&entries)?;
        history.append(&entries);
    }
    Ok((members, history))
}
