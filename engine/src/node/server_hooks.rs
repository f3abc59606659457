//! What the server tells its node about the members' state machines, which the engine can't see.

use super::{Node, StateMachine};
use crate::ids::{Index, NodeId};
use crate::repair::Envelope;

/// A leader that hands over by itself prefers the members that are not `unready`.
pub fn rank_successors<S: StateMachine>(node: &mut Node<S>, unready: Vec<NodeId>) {
    node.raft.unready = unready;
}

/// While the log is held, it is purged only if its space is needed.
pub fn hold_log<S: StateMachine>(node: &mut Node<S>, is_held: bool) {
    node.is_log_held = is_held;
    node.retain_log();
}

/// The last index of the snapshot of which the envelope carries a piece.
pub fn snapshot_in(envelope: &Envelope) -> Option<Index> {
    envelope.snapshot_end()
}
