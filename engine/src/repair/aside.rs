//! The files that a repair has taken out of the store. They may hold the only copy of an entry, so
//! the member offers their intact records for as long as it is in doubt.
//!
//! A *damaged* file is kept for people to look at, within a limit. A *displaced* one is intact, but
//! came after the damage in the log. It is deleted after the repair.

use super::survey::{Piece, corrected, entries_of, read_tolerantly, survey};
use super::{Position, RepairEvent, Span};
use crate::dir::Dir;
use crate::entry::Entry;
use crate::error::{Corruption, Error, Result};
use crate::host::Env;
use crate::ids::Index;
use crate::job::run_now;
use crate::log::segment::SegmentHeader;
use crate::raft::history::TermStart;

const DAMAGED: &str = "damaged-";
const DISPLACED: &str = "displaced-";

/// With the number of the member's incarnation, the names sort by age.
pub(crate) fn name_for(name: &str, incarnation: u64, is_damaged: bool) -> String {
    let kind = if is_damaged { DAMAGED } else { DISPLACED };
    format!("{kind}{incarnation:08}-{name}")
}

pub(crate) fn is_aside(name: &str) -> bool {
    name.starts_with(DAMAGED) || name.starts_with(DISPLACED)
}

/// The reverse of [`name_for`]. `None` for a file that was not set aside.
pub(crate) fn original_name(name: &str) -> Option<&str> {
    name.splitn(3, '-').nth(2).filter(|_| is_aside(name))
}

/// Keeps a damaged file that is about to be replaced. It also keeps its name, because it may be
/// needed after all if the replacement fails.
pub(crate) async fn link(dir: &Dir, env: &dyn Env, name: &str, incarnation: u64) {
    let new_name = name_for(name, incarnation, true);
    let (path, kept_as) = (dir.join(name), dir.join(&new_name));
    let event = match dir.link(name, &new_name).await {
        Ok(()) => RepairEvent::SetAside { path, kept_as },
        Err(Error::Io { source, .. }) if source.kind() == std::io::ErrorKind::NotFound => return,
        Err(_) => RepairEvent::Dropped { path },
    };
    env.observe(event.into());
}

/// An index of the records in the segments that were set aside.
#[derive(Debug, Default)]
pub(crate) struct Aside {
    /// Each with its name and its nonce.
    segments: Vec<(String, u64, Vec<Piece>)>,
    pub terms: Vec<TermStart>,
}

impl Aside {
    pub async fn read(dir: &Dir) -> Result<Self> {
        let (mut segments, mut terms) = (Vec::new(), Vec::new());
        for name in dir.list().await? {
            if !is_aside(&name) || !name.contains("-log-") {
                continue;
            }
            let (mut bytes, _) = read_tolerantly(&dir.open(&name).await?).await?;
            let header = bytes.first_chunk().map(corrected);
            if let Some(Ok(Some(header))) = header.as_ref().map(SegmentHeader::decode) {
                let found = survey(&mut bytes, &header, Index(u64::MAX));
                terms.extend(found.terms);
                segments.push((name, header.nonce, found.pieces));
            }
        }
        Ok(Aside { segments, terms })
    }

    pub fn spans(&self) -> impl Iterator<Item = Span> {
        let pieces = self.segments.iter().flat_map(|(.., pieces)| pieces);
        pieces.map(|piece| piece.span)
    }

    /// Some entries of one term, from `first` on.
    ///
    /// # Errors
    ///
    /// They were damaged or deleted after the open. The next open reads the files anew.
    pub fn entries(&self, dir: &Dir, first: Position) -> Result<Vec<Entry>> {
        for (name, nonce, pieces) in &self.segments {
            let Some(Piece { span, bytes }) = pieces.iter().find(|piece| piece.span.has(first))
            else {
                continue;
            };
            let (file, offset) = (run_now(dir.open(name))?, bytes.start as u64);
            let mut buf = vec![0; bytes.len()];
            file.read_now(&mut buf, offset)?;
            let mut entries = entries_of(&mut buf, span.first, *nonce);
            entries.retain(|entry| entry.index >= first.index);
            if entries.is_empty() {
                return Err(file.corrupt(offset, Corruption::DurableRecord));
            }
            return Ok(entries);
        }
        Ok(Vec::new())
    }
}

/// Deletes the displaced files, and the oldest damaged ones beyond `bytes_max`. Returns whether any
/// are left.
pub(crate) async fn trim(dir: &Dir, env: &dyn Env, bytes_max: u64) -> Result<bool> {
    let mut names = dir.list().await?;
    names.retain(|name| is_aside(name));
    let mut kept_bytes = 0;
    for name in names.iter().rev() {
        if name.starts_with(DAMAGED) {
            let bytes = dir.open(name).await?.len().await?.max(1);
            if kept_bytes + bytes <= bytes_max {
                kept_bytes += bytes;
                continue;
            }
            let path = dir.join(name);
            env.observe(RepairEvent::Dropped { path }.into());
        }
        dir.unlink(name).await?;
    }
    Ok(kept_bytes > 0)
}
