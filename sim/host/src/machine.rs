//! The interface of the user's state machine, to which a node applies committed commands.

use crate::ids::Index;
use crate::store::SnapshotSource;

/// The user's state machine. Deterministic: the same commands in the same
/// order give the same state and the same answers on every replica.
pub trait StateMachine: Send + 'static {
    /// Applies a committed command. The answer goes to the client.
    fn apply(&mut self, index: Index, command: &[u8]) -> Vec<u8>;
    /// Answers a read from the current state.
    fn query(&self, request: &[u8]) -> Vec<u8>;
    /// Returns a frozen view of the state, which the node reads while it applies later commands.
    fn snapshot(&self) -> Box<dyn SnapshotSource>;
    /// Discards the state, to load a snapshot: calls of `restore` follow, then one of `restored`.
    /// If the first snapshot that it is given turns out damaged, this is called again, and `apply`
    /// may follow.
    fn reset(&mut self);
    /// Takes the next piece of the snapshot's data.
    fn restore(&mut self, piece: &[u8]);
    /// Ends the loading of a snapshot. Returns an error if its data is not valid.
    fn restored(&mut self) -> Result<(), String>;
    /// Like `snapshot`, for a server that compares its state with its peers'. Equal states must give
    /// equal bytes, so replace this if a snapshot follows the order of a hash map. They are only hashed.
    fn canonical_snapshot(&self) -> Box<dyn SnapshotSource> {
        self.snapshot()
    }
}
