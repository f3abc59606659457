//! What a host tells its node about the members' state machines, which the engine can't see.

use super::{Node, StateMachine};
use crate::error::Result;
use crate::ids::NodeId;

impl<S: StateMachine> Node<S> {
    /// A leader that hands over by itself prefers the members that are not `unready`.
    pub fn rank_successors(&mut self, unready: Vec<NodeId>) {
        self.raft.unready = unready;
    }

    /// While the log is held, it is purged only if its space is needed.
    pub fn hold_log(&mut self, is_held: bool) {
        self.is_log_held = is_held;
        self.retain_log();
    }

    /// Whether a snapshot is replacing the node's log or its state.
    pub fn is_restoring(&self) -> bool {
        !self.receiving.may_apply()
    }

    /// Lets the node take its leader's entries again, however many wait for its state machine.
    pub fn forgive_backlog(&mut self) -> Result<()> {
        self.backlog.clear();
        self.release_appends()
    }
}
