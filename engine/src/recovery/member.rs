//! What an open adds for a cluster's member: it does not refuse damage but
//! salvages the rest, it doubts an empty directory, and it begins a new incarnation.

use super::notes::Notes;
use super::{Survey, find, salvage};
use crate::dir::{Dir, Pool};
use crate::error::Result;
use crate::hard_state;
use crate::host::Host;
use crate::ids::{Index, NodeId};
use crate::repair::file::{self, MemberFile};
use crate::repair::memory::{Extent, Memory};
use crate::repair::{Doubt, Position, aside};
use crate::rule::rule;

/// The member for which a store is opened.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Role {
    pub id: NodeId,
    /// It has founded its cluster alone. Until it has met a peer, it refuses damage.
    pub began_alone: bool,
    /// An empty directory is its first one. Otherwise the member may have lost another.
    pub founds: bool,
}

/// The file `member`, and what it is to say.
#[derive(Debug)]
pub(super) struct Member {
    pub file: MemberFile,
    pub memory: Memory,
}

impl Member {
    async fn read(host: &Host, dir: &Dir, names: &[String], id: NodeId) -> Result<Self> {
        let mut stored = None;
        if names.iter().any(|name| name == file::NAME)
            && let (_, None) = stored.insert(MemberFile::read(dir).await?)
        {
            aside::link(dir, &*host.env, file::NAME, 0).await;
        }
        Ok(Member::of(stored, names, id, || host.env.random()))
    }

    /// `stored` is `None` if there is no file.
    pub fn of(
        stored: Option<(MemberFile, Option<Memory>)>,
        names: &[String],
        id: NodeId,
        new_lineage: impl Fn() -> u64,
    ) -> Self {
        let new = |doubt| Memory::new(id, new_lineage(), doubt);
        let Some((file, memory)) = stored else {
            let (file, memory) = (MemberFile::missing(), new(None));
            return Member { file, memory };
        };
        // With a copy of another member's directory, this one has none of its own votes.
        let memory = memory.filter(|memory| memory.id == id);
        let mut memory = memory.unwrap_or_else(|| new(Some(Doubt::Votes)));
        if !names.iter().any(|name| name == hard_state::NAME) {
            memory.doubt = Some(Doubt::Votes);
        }
        Member { file, memory }
    }

    /// What the other files lack of what the member remembers.
    pub fn shortfall(&self, found: &Survey) -> Option<Doubt> {
        let term = found.hard_state.current.hard_state.term;
        self.memory.shortfall(term, end_of(found), found.generation)
    }

    /// Whether nothing shows that another member could make up for a loss.
    pub fn knows_no_peer(&self) -> bool {
        self.memory.peers.is_empty() && self.memory.doubt.is_none()
    }
}

/// Whether a file asks the open to read everything.
pub(super) fn is_suspect(names: &[String]) -> bool {
    names
        .iter()
        .any(|name| name == file::SUSPECT || name == file::OUTVOTED)
}

fn end_of(found: &Survey) -> Position {
    Position::new(found.log.end.prev_term, found.log.end.index.prev())
}

/// Whatever else opens the store would take a shortened log for the member's whole one.
pub(super) async fn refuse_if_in_doubt(dir: &Dir, names: &[String]) -> Result<()> {
    if names.iter().any(|name| name == file::NAME)
        && let (_, memory) = MemberFile::read(dir).await?
        && memory.is_none_or(|memory| memory.doubt.is_some() && !memory.accepts_loss())
    {
        return Err(crate::Error::Misuse(
            "it belongs to a cluster's member whose repair is not finished: open it as that member",
        ));
    }
    Ok(())
}

/// The first half of a member's open. It changes the directory only if that is damaged.
pub(super) async fn find_or_salvage(
    host: &Host,
    files: &Pool,
    names: Vec<String>,
    role: Role,
) -> Result<(Survey, Notes, Member)> {
    let dir = files.dir();
    let mut member = Member::read(host, dir, &names, role.id).await?;
    if member.memory.is_diverged {
        return Err(crate::Error::Forked {
            path: dir.path().into(),
        });
    }
    let had_file = names.iter().any(|name| name == file::NAME);
    let is_alone = role.began_alone && member.knows_no_peer();
    let mut intact = None;
    if !is_suspect(&names) {
        let mut notes = Notes::of_member(host.env.clone());
        match find(host, files, names, false, &mut notes).await {
            Ok(found) if member.shortfall(&found).is_none() => intact = Some((found, notes)),
            Err(error) if is_alone || !error.is_damage() => return Err(error),
            _ => {}
        }
    }
    let (found, notes) = if let Some(intact) = intact {
        intact
    } else {
        salvage::salvage(host, dir, &mut member).await?;
        let mut notes = Notes::of_member(host.env.clone());
        let found = find(host, files, dir.list().await?, false, &mut notes).await?;
        (found, notes)
    };
    let (memory, slot) = (&mut member.memory, found.hard_state.current);
    let is_empty = found.log.end.index == Index(1);
    let has_lost_file = if had_file {
        member.file.log_id != slot.log_id
    } else {
        // Only a member writes these.
        let has_terms = (found.snapshot.as_ref()).is_some_and(|it| !it.terms().is_empty());
        notes.has_member_segments || has_terms
    };
    let may_have_lost_all =
        !had_file && is_empty && !role.founds && rule!(EmptyDirectoriesAreDoubted);
    // A lost file may have held a doubt.
    if has_lost_file || may_have_lost_all {
        memory.doubt = Some(Doubt::Votes);
    }
    member.file.log_id = slot.log_id;
    memory.generation = found.log.live.last().map_or(0, |s| s.header.generation);
    let disk = Extent::new(slot.hard_state.term, end_of(&found), memory.doubt);
    memory.begin_incarnation(host.env.random(), disk);
    Ok((found, notes, member))
}
