//! Says what a member's open would do, and changes nothing. It takes the steps of `find_or_salvage`,
//! and the simulator's `verify_tests.rs` compares the two.

use super::member::{Member, is_suspect};
use super::notes::Notes;
use super::{Survey, salvage, scan, scan_and_decide};
use crate::dir::{Dir, Pool};
use crate::error::{Error, Result};
use crate::hard_state;
use crate::ids::{Index, NodeId, Term};
use crate::options::Options;
use crate::repair::Doubt;
use crate::repair::file::{self, MemberFile};

/// What the next start of a member that repairs itself would find.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct MemberStart {
    /// What is wrong besides the problems of a plain store.
    pub problems: Vec<MemberProblem>,
    /// The start reads everything, and sets damaged files aside.
    pub salvages: bool,
    /// The member knows no peer. If it has founded its cluster alone, it refuses to start.
    pub refuses_if_alone: bool,
    /// The end of the log after the start.
    pub last_index: Index,
    /// What the member may have forgotten, including what it has found out before.
    pub doubt: Option<Doubt>,
}

/// A problem that only a member notices.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MemberProblem {
    #[error("the file is missing, although a member has written the log")]
    FileMissing,
    #[error("a sector of the file is bad")]
    FileDamaged,
    #[error("the file and the hard state belong to different logs")]
    FileForeign,
    #[error("the hard state, the log and the snapshot are all missing")]
    StoreMissing,
    #[error("the hard state says term {0}, but the member has been in a later term")]
    TermBehind(Term),
    #[error("the end of the log is missing: it ends at {0}, and the member remembers more")]
    LogShort(Index),
    #[error("the last process has met damage or was outvoted, and has asked for a repair")]
    RepairRequested,
}

impl MemberProblem {
    /// The name of the file at fault; `None` if the problem is in no single file.
    pub fn file(self) -> Option<&'static str> {
        match self {
            Self::FileMissing | Self::FileDamaged | Self::FileForeign => Some(file::NAME),
            Self::TermBehind(_) => Some(hard_state::NAME),
            Self::StoreMissing | Self::LogShort(_) | Self::RepairRequested => None,
        }
    }
}

/// The directory must be a member's. The error is that of the open.
pub(crate) async fn forecast(dir: &Dir, names: &[String]) -> Result<MemberStart> {
    let mut start = MemberStart::default();
    let mut stored = None;
    if !names.iter().any(|name| name == file::NAME) {
        start.problems.push(MemberProblem::FileMissing);
    } else if let (file, memory) = stored.insert(MemberFile::read(dir).await?)
        && (!file.is_intact() || memory.is_none())
    {
        start.problems.push(MemberProblem::FileDamaged);
    }
    let id = stored
        .as_ref()
        .and_then(|(_, memory)| Some(memory.as_ref()?.id));
    let mut member = Member::of(stored, names, id.unwrap_or(NodeId(0)), || 0);
    if member.memory.is_diverged {
        return Err(Error::Forked {
            path: dir.path().into(),
        });
    }
    let mut log_id = member.file.log_id;
    start.doubt = member.memory.doubt;
    start.salvages = is_suspect(names);
    if start.salvages {
        start.problems.push(MemberProblem::RepairRequested);
    } else {
        match find(dir, names).await {
            Ok(Some(found)) => {
                let slot = found.hard_state.current;
                (log_id, start.last_index) = (slot.log_id, found.log.end.index.prev());
                let shortfall = member.shortfall(&found);
                start.salvages = shortfall.is_some();
                start.problems.extend(shortfall.map(|doubt| match doubt {
                    Doubt::Votes => MemberProblem::TermBehind(slot.hard_state.term),
                    Doubt::Entries(_) => MemberProblem::LogShort(start.last_index),
                }));
            }
            Ok(None) => start.problems.push(MemberProblem::StoreMissing),
            Err(error) if error.is_damage() => {
                (start.salvages, start.refuses_if_alone) = (true, member.knows_no_peer());
            }
            Err(error) => return Err(error),
        }
    }
    if start.salvages {
        let rest = salvage::assess(dir, names, &mut member).await?;
        (log_id, start.last_index, start.doubt) = (rest.log_id, rest.kept_end.index, rest.doubt);
    }
    if id.is_none() || member.file.log_id != log_id {
        start.doubt = Some(Doubt::Votes);
        start
            .problems
            .extend(id.map(|_| MemberProblem::FileForeign));
    }
    Ok(start)
}

/// `None`: the open would create a new store.
async fn find(dir: &Dir, names: &[String]) -> Result<Option<Survey>> {
    let mut notes = Notes::default();
    notes.is_member = true;
    let Some(hard_state) = scan::read_hard_state(dir, names, false, &mut notes).await? else {
        return Ok(None);
    };
    let files = Pool::new(dir.clone(), Options::default().open_files);
    scan_and_decide(&files, names.to_vec(), hard_state, &mut notes)
        .await
        .map(Some)
}
