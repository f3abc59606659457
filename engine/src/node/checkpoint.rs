//! Lets a state machine that has its own files go on where it stopped, without a restore.

use crate::error::Result;
use crate::ids::{Index, Term};
use crate::raft::LogView;

use super::receive::Receiving;
use super::{Node, StateMachine};

/// The node's share of the applied state. A state machine stores it atomically with its own data.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Checkpoint {
    /// The last applied entry.
    pub index: Index,
    pub term: Term,
    /// The clients' last answers, encoded as in a snapshot.
    pub sessions: Vec<u8>,
}

impl Checkpoint {
    pub fn new(index: Index, term: Term, sessions: Vec<u8>) -> Self {
        Checkpoint {
            index,
            term,
            sessions,
        }
    }
}

impl<S: StateMachine> Node<S> {
    /// Like [`Node::machine`]. The caller must not change the replicated state.
    pub fn machine_mut(&mut self) -> &mut S {
        self.replica.get_mut().machine_mut()
    }

    /// `None` while the state machine is lent, or restores a snapshot.
    pub fn checkpoint(&self) -> Option<Checkpoint> {
        let is_restoring = matches!(self.receiving, Receiving::Restoring(_));
        (self.replica.is_at_home() && !is_restoring).then(|| self.replica.get().checkpoint())
    }

    /// Declares that the state machine already has the state of a checkpoint of this cluster. For a
    /// node that [lends](Node::lend_machine) it, right after the open.
    ///
    /// Returns `false`, and changes nothing, if the snapshot is newer or the log lacks that entry.
    /// An error is fatal for this node.
    pub fn resume(&mut self, at: &Checkpoint) -> Result<bool> {
        let is_unused = self.lends_machine() && self.applied_index() == Index(0);
        // With the same index and term, all entries up to there are those that were applied.
        let resumes = is_unused
            && (self.saved_index..=self.store.last_index()).contains(&at.index)
            && self.store.term(at.index)? == at.term
            && self.replica.get_mut().resume(at).is_some();
        if resumes {
            self.raft.recover_commit(at.index, &self.store);
            self.restored()?;
        }
        Ok(resumes)
    }
}
