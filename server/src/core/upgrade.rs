//! The first leader gives the cluster its ID and switches on the registered sessions, by one entry. So
//! does the leader of a log that an older release has left without that entry.

use afterimage_engine::node::{Request, RequestKind};
use afterimage_engine::raft::LogView;
use afterimage_engine::{Index, Result, Term};
use tracing::info;

use super::{Caller, Core};
use crate::call::{ADDRESS_CLIENT, Answer, Session};
use crate::cluster::draw_id;
use crate::machine::Command;
use crate::rt;

/// What this server has done in the last term in which it led.
#[derive(Default)]
pub struct Upgrade {
    term: Term,
    /// The end of its log when it won.
    first_index: Index,
    has_proposed_sessions: bool,
}

impl Core {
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
                has_proposed_sessions: false,
            };
        }
        // Only a leader that knows its log can tell that no earlier leader has proposed the entry.
        if self.knows_its_log() && !self.upgrade.has_proposed_sessions && !cluster.has_sessions() {
            self.upgrade.has_proposed_sessions = self.propose_own(Command::Upgrade {
                cluster_id: cluster.id().unwrap_or_else(draw_id),
                sessions_max: self.shared.config.sessions_max,
            })?;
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
        if self.shared.cluster.has_sessions()
            || (self.knows_its_log() && self.upgrade.has_proposed_sessions)
        {
            let commands = match command {
                Command::InSession(..) => &mut self.commands,
                _ => &mut self.session_commands,
            };
            commands.add(name, command.encode(), caller, rt::now());
        } else if !self.node.is_leader() {
            drop(caller.send(self.shared.redirect(self.node.leader())));
        } else {
            drop(caller.send(Answer::Busy("the leader is catching up".to_owned())));
        }
    }
}
