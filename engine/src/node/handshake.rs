//! The handshake between two incarnations, by which a member notices that its disk was wiped or has
//! gone back in time.
//!
//! A member *admits* a peer's new incarnation once that peer has compared the member's memory of it
//! with its own disk. Any other message counts only if its sender and its receiver have admitted
//! each other, so nothing of an earlier incarnation is taken for the present one's.

use crate::error::Result;
use crate::ids::{Index, NodeId};
use crate::raft::{Body, Message};
use crate::repair::envelope::{Content, Hello, Note, Recall, Stamp};
use crate::repair::memory::{Incarnation, Peer, Promised};
use crate::repair::{Doubt, Envelope, RepairEvent};
use crate::rule::rule;

use super::repair::Repairer;
use super::{Node, Output, StateMachine};

/// A handshake takes two from each side. The limit ends one that can't be completed yet.
const HELLOS_PER_TICK: u32 = 4;

/// What this incarnation knows of a peer's, beyond its `Memory`.
#[derive(Debug, Default)]
pub(super) struct Session {
    /// The peer has admitted this incarnation.
    pub is_confirmed: bool,
    pub recall: Recall,
    pub needs_clearance: bool,
    hellos: u32,
    /// In the last message to the peer.
    told: Promised,
}

fn promised_by(message: &Message) -> Promised {
    let (term, index) = match message.body {
        Body::AppendAccepted { match_index } => (message.term, match_index),
        Body::Vote { .. } | Body::VoteReply { granted: true } => (message.term, Index(0)),
        _ => return Promised::default(),
    };
    Promised {
        term,
        index,
        ..Promised::default()
    }
}

impl Repairer {
    fn admitted(&self, id: NodeId) -> u64 {
        self.memory
            .peers
            .get(&id)
            .map_or(0, |peer| peer.incarnation.nonce)
    }

    fn is_in_session(&self, from: NodeId, stamp: &Stamp) -> bool {
        stamp.to == self.memory.incarnation().nonce && stamp.from == self.admitted(from)
    }
}

impl<S: StateMachine> Node<S> {
    /// Whether the envelope is from and to the present incarnations. Others only start a handshake.
    pub fn knows_sender(&self, envelope: &Envelope) -> bool {
        match (&self.repairer, &envelope.stamp) {
            (Some(repairer), Some(stamp)) => repairer.is_in_session(envelope.from, stamp),
            // An older leader would count the answers of a member that has forgotten its votes.
            (Some(_), None) => self.raft.doubt() != Some(Doubt::Votes),
            (None, _) => true,
        }
    }

    /// Takes what a peer has sent, in place of [`Input::Message`](super::Input::Message). An error
    /// is fatal for this node.
    pub fn handle_envelope(&mut self, envelope: Envelope) -> Result<()> {
        let (from, own) = (envelope.from, self.settings.config.raft.id);
        let is_from_peer = envelope.to == own && from != own;
        // Without a stamp, the core ignores a message that is not from a peer.
        let stamp = envelope
            .stamp
            .filter(|_| is_from_peer && self.repairer.is_some());
        let hello = match (envelope.note(), &stamp) {
            (Some(Note::Hello(hello)), Some(stamp)) => {
                self.compare_and_admit(from, hello, stamp);
                Some(*hello)
            }
            _ => None,
        };
        let is_known = self.knows_sender(&envelope);
        if let Some(stamp) = &stamp {
            if is_known {
                self.hear(from, stamp);
            }
            if !is_known || hello.is_some_and(|hello| hello.wants_reply) {
                self.greet(from, hello.and_then(|hello| hello.remembered), !is_known);
            }
        }
        match envelope.content {
            Content::Raft(message) if is_known => {
                let is_reply = matches!(message.body, Body::HeartbeatReply { .. });
                self.take_message(message)?;
                if is_reply && stamp.is_some() {
                    self.offer_clearance(from)?;
                }
            }
            Content::Repair(note) if is_known && stamp.is_some() => self.take_note(from, *note)?,
            _ => {}
        }
        self.drain()
    }

    fn compare_and_admit(&mut self, from: NodeId, hello: &Hello, stamp: &Stamp) {
        let Some(repairer) = &mut self.repairer else {
            return;
        };
        // One repair makes up for all earlier incarnations.
        if repairer.recall == Recall::Kept
            && (hello.remembered)
                .is_some_and(|it| repairer.memory.has_forgotten(&it, repairer.at_open))
        {
            repairer.lose_votes();
            self.raft.raise_doubt(Some(Doubt::Votes));
            self.host.env.observe_repair(RepairEvent::InDoubt {
                doubt: Doubt::Votes,
                noticed_by: Some(from),
            });
        }
        let known = repairer.memory.peers.get(&from).copied();
        let mut peer = Peer {
            incarnation: hello.incarnation,
            promised: stamp.promised,
        };
        match known {
            // Its lineage changes with a repair, and a hello from before that may come late.
            Some(known) if known.incarnation.nonce == peer.incarnation.nonce => {
                peer.promised.raise_to(known.promised);
                let session = repairer.sessions.get(&from);
                if session.is_some_and(|session| stamp.recall < session.recall) {
                    peer.incarnation = known.incarnation;
                }
            }
            // A late hello of an earlier incarnation has not seen what is remembered now.
            _ if known.is_some() && hello.checked != known => return,
            _ => {
                repairer.sessions.insert(from, Session::default());
                repairer.is_save_due = true;
                self.raft.member_restarted(from, &self.store);
            }
        }
        repairer.memory.peers.insert(from, peer);
    }

    fn hear(&mut self, from: NodeId, stamp: &Stamp) {
        let Some(repairer) = &mut self.repairer else {
            return;
        };
        if let Some(peer) = repairer.memory.peers.get_mut(&from) {
            peer.promised.raise_to(stamp.promised);
        }
        let session = repairer.sessions.entry(from).or_default();
        session.is_confirmed = true;
        if stamp.recall >= session.recall {
            if stamp.needs_clearance && !session.needs_clearance {
                (self.host.env).observe_repair(RepairEvent::PeerInDoubt { id: from });
            }
            (session.recall, session.needs_clearance) = (stamp.recall, stamp.needs_clearance);
        }
        self.raft.count_member(from, session.recall != Recall::Lost);
    }

    /// `compared`: what the peer has just said that it remembers.
    fn greet(&mut self, to: NodeId, compared: Option<Peer>, wants_reply: bool) {
        let is_doubt_durable = self.is_doubt_durable();
        let Some(repairer) = &mut self.repairer else {
            return;
        };
        let session = repairer.sessions.entry(to).or_default();
        session.hellos += 1;
        if session.hellos > HELLOS_PER_TICK {
            return;
        }
        let hello = Hello {
            incarnation: Incarnation {
                // The memory follows only at the end of this call.
                doubts_votes: repairer.recall == Recall::Lost,
                ..repairer.memory.incarnation()
            },
            remembered: repairer.memory.peers.get(&to).copied(),
            // The peer then forgets what it remembers, so this member must not.
            checked: compared.filter(|_| is_doubt_durable),
            wants_reply,
        };
        self.send_note(to, Note::Hello(hello));
    }

    /// Followers must know each other too: one of them may be the only witness of a wipe.
    pub(super) fn tick_sessions(&mut self, is_retry_due: bool) {
        let peers = if is_retry_due {
            self.peers()
        } else {
            Vec::new()
        };
        let Some(repairer) = &mut self.repairer else {
            return;
        };
        for session in repairer.sessions.values_mut() {
            session.hellos = 0;
        }
        let is_confirmed = |id: &NodeId| repairer.sessions.get(id).is_some_and(|s| s.is_confirmed);
        for id in Vec::from_iter(peers.into_iter().filter(|id| !is_confirmed(id))) {
            self.greet(id, None, true);
        }
    }

    /// Raft's followers do not talk to each other, so only the leader would notice a rollback.
    pub(super) fn tell_promises(&mut self) {
        let Some(repairer) = &self.repairer else {
            return;
        };
        let promised = self.raft.promised().unwrap_or(repairer.memory.promised);
        let mut peers = self.peers();
        peers.retain(|id| {
            let session = repairer.sessions.get(id);
            self.raft.leader() != Some(*id)
                && session.is_some_and(|session| promised.exceeds(session.told))
        });
        if !self.is_leader() && rule!(FollowersTellEachOther) {
            for id in peers {
                self.greet(id, None, false);
            }
        }
    }

    pub(super) fn send(&mut self, message: Message) {
        if self.repairer.is_some() {
            self.post(message.to, Content::Raft(message));
        } else {
            self.outputs.push(Output::Send(message));
        }
    }

    pub(super) fn send_note(&mut self, to: NodeId, note: Note) {
        self.post(to, Content::Repair(Box::new(note)));
    }

    fn post(&mut self, to: NodeId, content: Content) {
        let Some(repairer) = &mut self.repairer else {
            return;
        };
        if let Some(promised) = self.raft.promised() {
            repairer.memory.promised = promised;
        }
        // A message that has waited for a sync leaves before the core has heard of that sync.
        if let Content::Raft(message) = &content {
            repairer.memory.promised.raise_to(promised_by(message));
        }
        if let Some(session) = repairer.sessions.get_mut(&to) {
            session.told = repairer.memory.promised;
        }
        let stamp = Stamp {
            from: repairer.memory.incarnation().nonce,
            to: repairer.admitted(to),
            promised: repairer.memory.announced(),
            recall: repairer.recall,
            needs_clearance: self.raft.doubt().is_some() && !repairer.has_clearance,
        };
        repairer.envelopes.push(Envelope {
            from: self.settings.config.raft.id,
            to,
            stamp: Some(stamp),
            content,
        });
    }
}
