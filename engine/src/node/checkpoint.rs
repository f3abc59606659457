//! Lets a state machine that has its own files go on where it stopped, without a restore.

use crate::error::Result;
use crate::ids::{Index, Term};
use crate::raft::LogView;
use crate::rule::rule;

use super::receive::Receiving;
use super::{Node, StateMachine};

/// The node's share of the applied state. A state machine stores it atomically with its own data.
#[derive(Debug, Clone, Eq)]
#[non_exhaustive]
pub struct Checkpoint {
    /// The last applied entry.
    pub index: Index,
    pub term: Term,
    /// The clients' last answers, encoded as in a snapshot.
    pub sessions: Vec<u8>,
    /// Tells apart two leaders of `term`, which a lost disk can bring about. Store it with the other
    /// fields, and set it after [`Checkpoint::new`]. 0: unknown. It does not count for equality.
    pub term_nonce: u64,
}

/// A checkpoint equals what [`Checkpoint::new`] makes of its parts, and that has no nonce.
impl PartialEq for Checkpoint {
    fn eq(&self, other: &Self) -> bool {
        (self.index, self.term, &self.sessions) == (other.index, other.term, &other.sessions)
    }
}

impl Checkpoint {
    pub fn new(index: Index, term: Term, sessions: Vec<u8>) -> Self {
        Checkpoint {
            index,
            term,
            sessions,
            term_nonce: 0,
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
        let in_log = self.raft.history.find(at.term);
        let term_nonce = in_log.map_or(0, |(start, _)| start.nonce);
        let is_of_same_leader = [0, term_nonce].contains(&at.term_nonce);
        // With the same index, term and leader, all entries up to there are those that were applied.
        let resumes = is_unused
            && (self.saved_index..=self.store.last_index()).contains(&at.index)
            && self.store.term(at.index)? == at.term
            && (is_of_same_leader || !rule!(CheckpointsNameTheirLeader))
            && self.replica.get_mut().resume(at, term_nonce).is_some();
        if resumes {
            self.raft.recover_commit(at.index, &self.store);
            self.restored()?;
        }
        Ok(resumes)
    }
}
