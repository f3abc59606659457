//! The leader gives the cluster its ID, and switches on the registered sessions, each by an entry.
//!
//! A server writes version 2 of its file `identity` when it is set up or learns the ID, and older
//! programs then refuse its directory. The sessions wait until every member has announced that. So
//! no member can go back to a program that would skip their entries.

use afterimage_engine::node::{Request, RequestKind};
use afterimage_engine::raft::LogView;
use afterimage_engine::{Index, Result, Term};
use tracing::info;

use super::{Caller, Core};
use crate::call::{ADDRESS_CLIENT, Answer, Session};
use crate::cluster::{Peer, draw_id};
use crate::identity::FORMAT;
use crate::machine::Command;

/// What this server has done in the last term in which it led.
#[derive(Default)]
pub struct Upgrade {
    term: Term,
    /// The end of its log when it won.
    first_index: Index,
    proposed_id: Option<u64>,
    has_proposed_sessions: bool,
}

impl Core {
    /// Proposes what the members are ready for.
    pub(super) fn upgrade(&mut self) -> Result<()> {
        let cluster = &self.shared.cluster;
        if cluster.has_sessions() {
            return Ok(());
        }
        let (term, last_index) = (self.node.term(), self.node.store().last_index());
        if last_index > Index(0) {
            cluster.set_used();
        }
        if self.node.is_leader() && self.upgrade.term != term {
            self.upgrade = Upgrade {
                term,
                first_index: last_index,
                ..Upgrade::default()
            };
        }
        let is_settled = self.knows_its_log() && !self.node.change_is_pending();
        // Only now does `has_sessions` cover all earlier terms.
        if !is_settled || self.upgrade.has_proposed_sessions || cluster.has_sessions() {
            return Ok(());
        }
        let members = self.node.membership();
        let ids = members.voters.iter().chain(&members.learners);
        let peers = ids.map(|id| cluster.peer(*id));
        let is_ready = |peer| matches!(peer, Some(Peer::New { format }) if format >= FORMAT);
        let known_id = cluster.id().or(self.upgrade.proposed_id);
        if peers.clone().all(is_ready) {
            // Before the entry can reach a member that is added after it.
            cluster.set_needs_new_peers();
            self.upgrade.has_proposed_sessions = self.propose_own(Command::Upgrade {
                cluster_id: known_id.unwrap_or_else(draw_id),
                sessions_max: self.shared.config.sessions_max,
            })?;
        } else if known_id.is_none() && peers.clone().all(|peer| peer != Some(Peer::Old)) {
            // A member that was not met may know an ID that a snapshot of version 1 has left out.
            // A cluster that is being founded can't wait for that member, and has no snapshot.
            let is_being_founded = self.node.store().snapshot().is_none()
                && is_ready(cluster.peer(self.shared.config.id));
            if is_being_founded || peers.clone().all(|peer| peer.is_some()) {
                let id = draw_id();
                self.upgrade.proposed_id = self.propose_own(Command::ClusterId(id))?.then_some(id);
            }
        }
        Ok(())
    }

    /// Whether this server leads, and has applied all that earlier leaders have proposed.
    fn knows_its_log(&self) -> bool {
        let first = self.upgrade.first_index;
        (self.node.is_leader() && self.upgrade.term == self.node.term())
            && (first == Index(1) || self.node.applied_index() >= first)
    }

    /// Returns whether the node has taken the command.
    pub(super) fn propose_own(&mut self, command: Command<'_>) -> Result<bool> {
        let index = self.node.store().last_index().next();
        self.node.handle_requests([Request {
            client: ADDRESS_CLIENT,
            // It rises from leader to leader, as the engine requires.
            sequence: index.0,
            kind: RequestKind::Command,
            body: command.encode(),
        }])?;
        let is_taken = self.node.store().last_index() == index;
        if is_taken {
            info!(node = self.shared.config.id.0, "proposed {command:?}");
        }
        Ok(is_taken)
    }

    pub(super) fn call_in_session(&mut self, name: Session, command: Command<'_>, caller: Caller) {
        let knows_its_log = self.knows_its_log();
        if self.shared.cluster.has_sessions()
            || (knows_its_log && self.upgrade.has_proposed_sessions)
        {
            let commands = match command {
                Command::InSession(..) => &mut self.commands,
                _ => &mut self.session_commands,
            };
            commands.add(name, command.encode(), caller);
        } else if !self.node.is_leader() {
            drop(caller.send(self.shared.redirect(self.node.leader())));
        } else if knows_its_log {
            // There are no sessions, unless another leader has replaced this one.
            self.confirmations.add(caller);
        } else {
            drop(caller.send(Answer::Busy("the leader is catching up".to_owned())));
        }
    }
}
