//! What the server tells its node about the members' state machines, which the engine can't see.

use super::{Loan, Node, StateMachine};
use crate::error::Result;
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

/// Whether [`lend_for_queries`] would hand out the state machine.
pub fn can_query<S: StateMachine>(node: &Node<S>) -> bool {
    node.can_lend_idle_machine()
}

/// Whether a snapshot is replacing the node's log or its state.
pub fn is_restoring<S: StateMachine>(node: &Node<S>) -> bool {
    !node.receiving.may_apply()
}

/// Lets the node take its leader's entries again, however many wait for its state machine.
pub fn forgive_backlog<S: StateMachine>(node: &mut Node<S>) -> Result<()> {
    node.backlog.clear();
    node.release_appends()
}

/// The server schedules its queries itself, because a fair share of time needs a clock. It does not
/// step this loan.
pub fn lend_for_queries<S: StateMachine>(node: &mut Node<S>) -> Option<Loan<S>> {
    node.lend_idle_machine()
}

/// Whether the node would install the envelope's snapshot, although its sender has forgotten the
/// term of the node's commit index.
pub fn replaces_unchecked<S: StateMachine>(node: &Node<S>, envelope: &Envelope) -> bool {
    envelope.lacks_term_of(node.known_commit()) && node.knows_sender(envelope)
}

/// The last index of the snapshot of which the envelope carries a piece.
pub fn snapshot_in(envelope: &Envelope) -> Option<Index> {
    envelope.snapshot_end()
}
