//! The directory of a cluster's member that repairs itself (`docs/repair.md`).

use super::Inspector;
use crate::error::{Error, Result};
use crate::hard_state::HardStateFile;
use crate::host::Env;
use crate::ids::{Index, NodeId};
use crate::job::run_now;
use crate::repair::file::{self, MemberFile};
use crate::repair::memory::{Memory, Promised};
use crate::repair::{Doubt, Position};

/// What the file `member` says.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Member {
    /// `None` if the file is damaged.
    pub id: Option<NodeId>,
    /// What it may have forgotten, as far as it has found that out.
    pub doubt: Option<Doubt>,
    /// Otherwise it has never met another member, and only an operator can repair it.
    pub has_peers: bool,
    /// The last entry that it, or a peer that told it, knew to be committed. Its log may end before.
    pub committed: Index,
}

impl Inspector {
    /// `None` if the directory is that of a lone store, or of a node that does not repair itself.
    ///
    /// # Errors
    ///
    /// [`Error::Io`], or the file is of a newer version.
    pub fn member(&self) -> Result<Option<Member>> {
        Ok(self.read_member()?.map(|(_, memory)| Member {
            id: memory.as_ref().map(|memory| memory.id),
            doubt: memory
                .as_ref()
                .map_or(Some(Doubt::Votes), |memory| memory.doubt),
            committed: memory.as_ref().map_or(Index(0), |memory| {
                let of_peers = memory.peers.values().map(|peer| peer.promised.committed);
                of_peers.fold(memory.promised.committed, Index::max)
            }),
            has_peers: memory.is_none_or(|memory| !memory.peers.is_empty()),
        }))
    }

    fn read_member(&self) -> Result<Option<(MemberFile, Option<Memory>)>> {
        let read = || run_now(MemberFile::read(&self.dir));
        self.has(file::NAME).then(read).transpose()
    }

    /// Before a repair by hand, so that the member does not take what is left for all that it had.
    pub(super) fn record_doubt(&self, loses_vote: bool) -> Result<()> {
        // A member whose file is damaged doubts everything anyway.
        let Some((mut file, Some(mut memory))) = self.read_member()? else {
            return Ok(());
        };
        let doubt = if loses_vote {
            Doubt::Votes
        } else {
            Doubt::Entries(self.end_of_term()?)
        };
        if !memory.peers.is_empty() {
            memory.doubt = memory.doubt.max(Some(doubt));
        }
        (memory.promised, memory.generation) = (Promised::default(), 0);
        run_now(file.write(&self.dir, &memory))
    }

    fn end_of_term(&self) -> Result<Position> {
        let (hard_state, _) = run_now(HardStateFile::open(&self.dir))?;
        Ok(Position::open_ended(hard_state.current.hard_state.term))
    }

    /// Ends the member's doubt, so that it votes by the log that it has. **Acknowledged entries may
    /// be lost.** This is for a cluster that waits for entries of which no copy is left.
    ///
    /// The inspector must come from [`Inspector::open_to_repair`].
    ///
    /// # Errors
    ///
    /// [`Error::Misuse`] unless the file `member` is there and intact; [`Error::Io`].
    pub fn accept_loss(&self, env: &dyn Env) -> Result<()> {
        let Some((mut file, Some(mut memory))) = self.read_member()? else {
            return Err(Error::Misuse(
                "the file `member` is missing or damaged: start the member once",
            ));
        };
        memory.forgive(self.end_of_term()?, env.random());
        (memory.doubt, memory.promised, memory.generation) = (None, Promised::default(), 0);
        run_now(file.write(&self.dir, &memory))
    }
}
