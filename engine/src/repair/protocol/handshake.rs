//! The handshake between two incarnations, by which a member notices that its disk has gone back
//! in time.
//!
//! A member *admits* a peer's new incarnation once that peer has compared the member's memory of it
//! with its own disk. Any other message counts only if its sender and its receiver have admitted
//! each other, so nothing of an earlier incarnation is taken for the present one's.

use super::forks::Fork;
use super::{Context, Protocol};
use crate::defensive::defensive;
use crate::error::Result;
use crate::ids::NodeId;
use crate::raft::{Body, Message, Raft};
use crate::repair::envelope::{Content, Hello, Note, Recall, Stamp};
use crate::repair::memory::{Incarnation, Peer};
use crate::repair::outline::Outline;
use crate::repair::{Doubt, Envelope, RepairEvent};
use crate::rule::rule;

/// A handshake takes two from each side. The limit ends one that can't be completed yet.
const HELLOS_PER_TICK: u32 = 4;

/// What this incarnation knows of a peer's, beyond its `Memory`.
#[derive(Debug, Clone, Default)]
#[cfg_attr(test, derive(Hash))]
pub(super) struct Session {
    /// The peer has admitted this incarnation.
    pub is_confirmed: bool,
    pub recall: Recall,
    pub needs_clearance: bool,
    pub fork: Option<Fork>,
    /// No earlier incarnation of the peer is remembered, so its doubt may be that of a new member.
    is_stranger: bool,
    hellos: u32,
    /// When the peer gets a hello, unless another message goes to it first.
    pub greet_tick: u64,
}

impl Protocol {
    fn admitted(&self, id: NodeId) -> u64 {
        let peer = self.memory.peers.get(&id);
        peer.map_or(0, |peer| peer.incarnation.nonce)
    }

    fn is_in_session(&self, from: NodeId, stamp: &Stamp) -> bool {
        stamp.to == self.memory.incarnation().nonce && stamp.from == self.admitted(from)
    }

    pub(super) fn is_confirmed(&self, id: NodeId) -> bool {
        self.sessions.get(&id).is_some_and(|it| it.is_confirmed)
    }

    /// The member's own election timer runs at least as long.
    pub(super) fn may_wait(&self) -> bool {
        self.is_starting && self.ticks < self.timeout_ticks && rule!(StartsWaitForPeers)
    }

    /// The members that a peer names. They may have joined after a copy of this disk was made.
    fn named_witnesses<'a>(&self, envelope: &'a Envelope) -> &'a [NodeId] {
        if self.may_wait() && rule!(NamedMembersAreAwaited) {
            &envelope.outline.others
        } else {
            &[]
        }
    }

    /// Whether a peer other than the sender may yet show that this disk has gone back in time.
    fn awaits_witness(&self, envelope: &Envelope, raft: &Raft) -> bool {
        let is_unheard = |id: &NodeId| *id != envelope.from && !self.is_confirmed(*id);
        // If a peer counts such a member in a quorum, it does so by entries that the member lacks.
        // Those may name witnesses that the member does not know.
        let is_outsider =
            || !raft.membership().voters.contains(&self.memory.id) || self.members(raft).is_empty();
        // A witness could only cause the doubt that the member has. But a member with a consent
        // must hear of every peer that may have a better log.
        let needs_no_witness =
            raft.doubt() == Some(Doubt::Votes) && self.memory.agreed_index.is_none();
        self.may_wait()
            && !needs_no_witness
            && ((is_outsider() && rule!(JoinersWaitForUnknownPeers))
                || self.named_witnesses(envelope).iter().any(is_unheard)
                || (self.peers(raft).iter().chain(self.sessions.keys())).any(is_unheard))
    }

    /// Whether the envelope's content counts. Any other only takes part in a handshake.
    pub fn accepts(&self, envelope: &Envelope, raft: &Raft) -> bool {
        let takes_any = || {
            !rule!(EarlierIncarnationsAreIgnored)
                && envelope.message().is_some()
                && self.is_confirmed(envelope.from)
        };
        self.is_of_own_history(envelope, raft)
            && (self.is_in_session(envelope.from, &envelope.stamp) || takes_any())
            && !self.awaits_witness(envelope, raft)
    }

    /// Returns the message that the core is to take, if there is one.
    pub fn receive(&mut self, envelope: Envelope, cx: &mut Context<'_>) -> Result<Option<Message>> {
        let (from, own) = (envelope.from, self.memory.id);
        if envelope.to != own || from == own || self.memory.is_diverged {
            return Ok(None);
        }
        // The core keeps the terms for the install, if it takes this piece as the last one.
        if envelope.snapshot_end().is_some() && !cx.raft.is_storing_piece() {
            cx.raft.offered_terms = envelope.outline.history.starts.clone();
        }
        let stamp = envelope.stamp;
        // A peer that lags names fewer, so the names must outlast this message.
        for id in self.named_witnesses(&envelope) {
            self.sessions.entry(*id).or_default();
        }
        let hello = match envelope.note() {
            Some(Note::Hello(hello)) => Some(*hello),
            _ => None,
        };
        if let Some(hello) = &hello {
            self.compare(from, hello, cx);
            self.admit(from, hello, &stamp, cx);
        }
        let is_in_session = self.is_in_session(from, &stamp);
        if is_in_session {
            self.hear(from, &stamp, cx.raft);
        }
        if !is_in_session || hello.is_some_and(|hello| hello.wants_reply) {
            let compared = hello.and_then(|hello| hello.remembered);
            self.greet(from, compared, !is_in_session, cx);
        }
        if !self.accepts(&envelope, cx.raft) {
            // Even a message that ends a fork is dropped, because the host has not checked it.
            if is_in_session {
                self.compare_histories(&envelope, cx);
            }
            return Ok(None);
        }
        // A hello binds it to nothing, and its own set-aside entries may yet name another witness.
        self.is_starting &= hello.is_some();
        if let Some(Note::Holdings(_)) = envelope.note() {
            self.note_roster(from, &envelope.outline, cx.raft);
        }
        match envelope.content {
            Content::Raft(message) => {
                if matches!(message.body, Body::HeartbeatReply { .. }) {
                    self.offer_clearance(from, cx)?;
                }
                Ok(Some(message))
            }
            Content::Repair(note) => self.take_note(from, *note, cx).map(|()| None),
        }
    }

    /// Compares what a peer remembers of this member with its disk.
    fn compare(&mut self, witness: NodeId, hello: &Hello, cx: &mut Context<'_>) {
        let is_alone = cx.raft.membership().voters == [self.memory.id];
        let own_log = is_alone.then_some(&cx.raft.history);
        let has_forgotten = |it: Peer| self.memory.has_forgotten(&it, self.at_open, own_log);
        let Some(remembered) = hello.remembered.filter(|it| has_forgotten(*it)) else {
            return;
        };
        self.has_met_witness = true;
        // One repair makes up for all earlier incarnations.
        if self.recall == Recall::Kept {
            defensive!("peer-remembers-forgotten-promise");
            self.lose_votes(witness, cx.raft);
        } else if self.seems_new && !self.memory.nonces.contains(&remembered.incarnation.nonce) {
            self.report_witness(witness);
        }
    }

    /// A peer has shown that this disk has gone back in time.
    fn lose_votes(&mut self, witness: NodeId, raft: &mut Raft) {
        (self.recall, self.has_clearance, self.is_repairing) = (Recall::Lost, false, true);
        raft.raise_doubt(Some(Doubt::Votes));
        self.report_witness(witness);
    }

    fn report_witness(&mut self, witness: NodeId) {
        self.seems_new = false;
        self.outputs.events.push(RepairEvent::InDoubt {
            doubt: Doubt::Votes,
            noticed_by: Some(witness),
        });
    }

    fn admit(&mut self, from: NodeId, hello: &Hello, stamp: &Stamp, cx: &mut Context<'_>) {
        let known = self.memory.peers.get(&from).copied();
        let mut peer = Peer {
            incarnation: hello.incarnation,
            promised: stamp.promised,
        };
        match known {
            // Its lineage changes with a repair, and a hello from before that may come late.
            Some(known) if known.incarnation.nonce == peer.incarnation.nonce => {
                peer.promised.raise_to(known.promised);
                let session = self.sessions.get(&from);
                if session.is_some_and(|session| stamp.recall < session.recall) {
                    defensive!("hello-with-outdated-recall");
                    peer.incarnation = known.incarnation;
                }
                // No session shows the order after a restart, but only a new lineage ends a doubt.
                if peer.incarnation.lineage == known.incarnation.lineage {
                    peer.incarnation.doubts_votes |= known.incarnation.doubts_votes;
                }
            }
            // A late hello of an earlier incarnation has not seen what is remembered now.
            _ if known.is_some() && hello.checked != known => {
                defensive!("hello-of-unchecked-incarnation");
                return;
            }
            _ => {
                let session = Session {
                    is_stranger: known.is_none(),
                    ..Session::default()
                };
                self.sessions.insert(from, session);
                self.is_save_due = true;
                self.gather.forget(from);
                cx.raft.member_restarted(from, cx.log);
            }
        }
        self.memory.peers.insert(from, peer);
    }

    fn hear(&mut self, from: NodeId, stamp: &Stamp, raft: &mut Raft) {
        let mut is_in_later_term = false;
        if let Some(peer) = self.memory.peers.get_mut(&from) {
            peer.promised.raise_to(stamp.promised);
            is_in_later_term = peer.promised.term > raft.term();
        }
        let session = self.sessions.entry(from).or_default();
        session.is_confirmed = true;
        defensive!("stamp-with-outdated-recall", stamp.recall < session.recall);
        if stamp.recall >= session.recall {
            if stamp.needs_clearance && !session.needs_clearance && !session.is_stranger {
                (self.outputs.events).push(RepairEvent::PeerInDoubt { id: from });
            }
            (session.recall, session.needs_clearance) = (stamp.recall, stamp.needs_clearance);
        }
        let is_counted = match session.recall {
            Recall::Kept => true,
            Recall::Lost => false,
            // If a later leader has repaired the member, its answers in this term were given in doubt.
            Recall::Regained => !is_in_later_term || !rule!(AnswersInDoubtNeverCount),
        };
        raft.count_member(from, is_counted);
    }

    /// `compared`: what the peer has just said that it remembers.
    pub(super) fn greet(
        &mut self,
        to: NodeId,
        compared: Option<Peer>,
        wants_reply: bool,
        cx: &Context<'_>,
    ) {
        let session = self.sessions.entry(to).or_default();
        session.hellos += 1;
        if session.hellos > HELLOS_PER_TICK {
            return;
        }
        // The peer forgets what it remembers once that is checked, so this member must not.
        let is_doubt_durable = cx.raft.doubt() <= cx.disk.saved_doubt();
        let hello = Hello {
            incarnation: Incarnation {
                // The memory follows only in `review`.
                doubts_votes: cx.raft.doubt() == Some(Doubt::Votes) && self.recall == Recall::Lost,
                ..self.memory.incarnation()
            },
            remembered: self.memory.peers.get(&to).copied(),
            checked: compared.filter(|_| is_doubt_durable),
            wants_reply,
        };
        self.send_note(to, Note::Hello(hello), cx.raft);
    }

    /// Each peer gets a message at least twice per election timeout. Raft's followers do not talk to
    /// each other, yet one may be the only witness of a rollback: it must hear the member's promises
    /// before, and reach the member afterwards, which may no longer know that peer.
    pub(super) fn tick_sessions(&mut self, cx: &Context<'_>) {
        for session in self.sessions.values_mut() {
            session.hellos = 0;
            if let Some(fork) = &mut session.fork {
                fork.ticks_left = fork.ticks_left.saturating_sub(1);
            }
        }
        self.note_commits(cx.raft);
        let mut ids = self.peers(cx.raft);
        for (id, peer) in &self.memory.peers {
            // A peer that is ahead may be a member by an entry that this log lacks. The log's end
            // is unknown only if an install has just moved it.
            if !ids.contains(id)
                && Some(peer.promised.position()) > cx.log_end().ok()
                && rule!(PeersAheadAreGreeted)
            {
                defensive!("former-peer-is-ahead");
                ids.insert(*id);
            }
        }
        // A member that a peer has named may have removed this one, and so does not greet it.
        if self.may_wait() {
            ids.extend(self.sessions.keys());
        }
        // A peer of another history must go on hearing of that, even if this log does not name it.
        ids.extend(self.opponents());
        let tells = rule!(FollowersTellEachOther);
        for id in ids {
            let session = self.sessions.entry(id).or_default();
            if self.ticks >= session.greet_tick && (tells || !session.is_confirmed) {
                let wants_reply = !session.is_confirmed;
                self.greet(id, None, wants_reply, cx);
            }
        }
    }

    /// A peer's promise of an entry ends with its term, unless the entry is committed. The peer
    /// may never learn that it is.
    fn note_commits(&mut self, raft: &Raft) {
        let is_in_term = |peer: &&mut Peer| peer.promised.term == raft.term();
        // A forgotten term may be older than the commit.
        if raft.doubt() != Some(Doubt::Votes) {
            for Peer { promised, .. } in self.memory.peers.values_mut().filter(is_in_term) {
                let committed = promised.index.min(raft.commit_index());
                promised.committed = promised.committed.max(committed);
            }
        }
    }

    /// Sends a message of the core.
    pub fn send(&mut self, message: Message, raft: &Raft) {
        self.post(message.to, Content::Raft(message), raft);
    }

    pub(super) fn send_note(&mut self, to: NodeId, note: Note, raft: &Raft) {
        self.post(to, Content::Repair(Box::new(note)), raft);
    }

    fn post(&mut self, to: NodeId, content: Content, raft: &Raft) {
        if let Some(promised) = raft.promised() {
            self.memory.promised = promised;
        }
        // A message that has waited for a sync leaves before the core has heard of that sync.
        if let Content::Raft(message) = &content {
            self.memory.promised.raise_to(raft.promised_by(message));
        }
        let is_hello = matches!(&content, Content::Repair(it) if matches!(**it, Note::Hello(_)));
        if !is_hello && self.fork_with(to).is_some() {
            defensive!("message-withheld-from-fork");
            return;
        }
        if let Some(session) = self.sessions.get_mut(&to)
            && (session.is_confirmed || is_hello)
        {
            session.greet_tick = self.ticks + (self.timeout_ticks / 2).max(1);
        }
        let stamp = Stamp {
            from: self.memory.incarnation().nonce,
            to: self.admitted(to),
            promised: self.memory.announced(),
            recall: self.recall,
            needs_clearance: raft.doubt().is_some() && !self.has_clearance,
        };
        let mut envelope = Envelope {
            from: self.memory.id,
            to,
            stamp,
            content,
            outline: Outline::default(),
        };
        envelope.outline = self.outline_for(&envelope, raft);
        self.outputs.envelopes.push(envelope);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::repair::Position;
    use crate::repair::protocol::gather::tests::Member;

    #[test]
    fn too_many_peers_displace_a_named_witness_only_after_the_wait() {
        for is_waiting in [true, false] {
            let mut member = Member::new(Position::default(), &[NodeId(1), NodeId(2)], false);
            (2..20).for_each(|id| member.hears(id, 1, Recall::Kept));
            member.protocol.sessions.entry(NodeId(99)).or_default();
            member.protocol.is_starting = is_waiting;
            member.saves();
            let sessions = &member.protocol.sessions;
            assert_eq!(sessions.contains_key(&NodeId(99)), is_waiting);
            assert!(!sessions.contains_key(&NodeId(19)));
        }
    }
}
