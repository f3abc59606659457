//! The directory of a cluster's member that repairs itself (`docs/internals/repair.md`).

use super::{Inspector, MemberStart};
use crate::bytes::is_sealed;
use crate::error::{Error, Result};
use crate::hard_state::HardStateFile;
use crate::host::Env;
use crate::ids::{Index, NodeId};
use crate::job::run_now;
use crate::log::segment;
use crate::recovery::{self, forecast::forecast};
use crate::repair::file::{self, MemberFile};
use crate::repair::memory::Memory;
use crate::repair::{Doubt, Outlook, Position, aside};
use crate::snapshot;

/// What the file `member` says.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Member {
    /// `None` if the file is damaged.
    pub id: Option<NodeId>,
    /// What it may have forgotten, as far as it has found that out. `None` once the loss is accepted.
    pub doubt: Option<Doubt>,
    /// Otherwise it has never met another member, and only an operator can repair it.
    pub has_peers: bool,
    /// The last entry that it, or a peer that told it, knew to be committed. Its log may end before.
    pub committed: Index,
    /// What its cluster would keep, as of the last time that it waited and heard all members.
    pub outlook: Option<Outlook>,
    /// [`Inspector::accept_loss`] was called, and the member has yet to hear all others.
    pub accepts_loss: bool,
    /// [`Inspector::accept_loss`] would change it: it is in doubt, and has no consent yet.
    pub lacks_consent: bool,
    /// It opens no more: see [`Error::Forked`].
    pub is_diverged: bool,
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
            doubt: memory.as_ref().map_or(Some(Doubt::Votes), |memory| {
                memory.doubt.filter(|_| !memory.accepts_loss())
            }),
            committed: memory.as_ref().map_or(Index(0), Memory::committed_anywhere),
            outlook: memory.as_ref().and_then(|memory| memory.outlook),
            accepts_loss: memory.as_ref().is_some_and(Memory::accepts_loss),
            lacks_consent: memory.as_ref().is_none_or(Memory::lacks_consent),
            is_diverged: memory.as_ref().is_some_and(|memory| memory.is_diverged),
            has_peers: memory.is_none_or(|memory| !memory.peers.is_empty()),
        }))
    }

    /// What the member's next start would find, or why it would refuse. A member also notices files
    /// that are missing or outdated, where [`Inspector::verify`] sees a shorter, clean log.
    ///
    /// `None` if no file is a member's. A damaged member's segments are read into memory one by one.
    pub fn verify_member(&self) -> Option<Result<MemberStart>> {
        // `verify` reports a header that can't be read.
        let is_of_member = |name: &String| {
            segment::parse_name(name).is_some()
                && self
                    .sector(name, 0)
                    .is_ok_and(|sector| is_sealed(&sector) && segment::is_of_member(&sector))
        };
        (self.has(file::NAME) || self.names.iter().any(is_of_member))
            .then(|| run_now(forecast(&self.dir, &self.names)))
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
        let end = self.end_of_term()?;
        // The promise is reset below, and only it shows that the hard state is outdated.
        let doubt = if loses_vote || end.term < memory.promised.term {
            Doubt::Votes
        } else {
            Doubt::Entries(end)
        };
        if !memory.peers.is_empty() {
            memory.doubt = memory.doubt.max(Some(doubt));
        }
        memory.forget_log();
        run_now(file.write(&self.dir, &memory))
    }

    /// Before a repair by hand ends a member's log: its intact entries from `from` on may be the
    /// cluster's only copies, so their segments get a second name among the files set aside.
    pub(super) fn keep_for_peers(&self, from: Index) -> Result<()> {
        let Some((_, Some(memory))) = self.read_member()? else {
            return Ok(());
        };
        let base_of = |name: &String| segment::parse_name(name).map(|(base, _)| base);
        let bases = self.names.iter().filter_map(base_of);
        let first = bases.filter(|base| *base <= from).max().unwrap_or_default();
        for name in self.names.iter().filter(|it| base_of(it) >= Some(first)) {
            let kept_as = aside::name_for(name, memory.number, false);
            if !memory.peers.is_empty() && !self.has(&kept_as) {
                run_now(self.dir.link(name, &kept_as))?;
            }
        }
        run_now(self.dir.sync())
    }

    fn end_of_term(&self) -> Result<Position> {
        let (hard_state, _) = run_now(HardStateFile::open(&self.dir))?;
        Ok(Position::open_ended(hard_state.current.hard_state.term))
    }

    /// Lets the member give up what no member has. **Acknowledged entries may be lost:**
    /// [`Member::outlook`] says which. This is for a cluster that waits for good.
    ///
    /// Its doubt ends once it runs, hears all members, and has the best log that they can put
    /// together. If that is shorter than the outlook, it waits for another call of this.
    ///
    /// The inspector must come from [`Inspector::open_to_repair`].
    ///
    /// # Errors
    ///
    /// [`Error::Misuse`] unless the file `member` is there and intact; [`Error::Forked`];
    /// [`Error::Io`].
    pub fn accept_loss(&self, _env: &dyn Env) -> Result<()> {
        let Some((mut file, Some(mut memory))) = self.read_member()? else {
            return Err(Error::Misuse(
                "the file `member` is missing or damaged: start the member once",
            ));
        };
        if memory.is_diverged {
            return Err(Error::Forked {
                path: self.dir.path().into(),
            });
        }
        memory.consent();
        run_now(file.write(&self.dir, &memory))
    }

    /// Says that the directory is a copy from an earlier time, such as a volume's snapshot. The member
    /// then opens in doubt, and does not vote until a leader has repaired it. Without this call, only a
    /// peer that remembers more of the member can show the rollback.
    ///
    /// The inspector must come from [`Inspector::open_to_repair`].
    ///
    /// # Errors
    ///
    /// [`Error::Misuse`] if the file `member` is missing, or the copy has no entries; [`Error::Io`].
    pub fn mark_restored(&self) -> Result<()> {
        let (mut file, memory) = self.read_member()?.ok_or(Error::Misuse(
            "it has no file `member` to mark. If other members have the cluster's data, start this one on an empty directory, as one that joins",
        ))?;
        // A server could still be founded on it, which would replace the marked file.
        if self.has_no_entries() {
            return Err(Error::Misuse(
                "it has no entries, so there is nothing to restore. Start the member on an empty directory",
            ));
        }
        // A member whose file is damaged doubts everything anyway.
        let Some(mut memory) = memory else {
            return Ok(());
        };
        memory.mark_restored();
        run_now(file.write(&self.dir, &memory))
    }

    /// In a damaged directory, only the names of the files show whether it has entries.
    fn has_no_entries(&self) -> bool {
        let may_hold_entries = |name: &&String| {
            let name = aside::original_name(name).unwrap_or(name);
            segment::parse_name(name).is_some() || name == snapshot::NAME
        };
        let (aside, live): (Vec<_>, Vec<_>) =
            (self.names.iter().filter(may_hold_entries)).partition(|name| aside::is_aside(name));
        let is_empty = || {
            let survey = run_now(recovery::survey(&self.dir, &self.names));
            survey.is_ok_and(|report| report.last_index == Index(0) && report.snapshot.is_none())
        };
        aside.is_empty() && (live.is_empty() || is_empty())
    }
}
