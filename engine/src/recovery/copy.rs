//! A step of opening a store (`apply.rs`): rewrites the log's last records. Recovery could read
//! them, but they may be only in the page cache, not on the disk.
//!
//! A record is *proven* durable if a later record, a segment's header or the snapshot says so. The
//! others are copied into a new segment, which *hides* (replaces) the originals. A cut of the log's
//! end is *doubtful* if it may have removed an acknowledged record. The new segment's header says
//! so, and each later open reports the cut again, until an entry is appended.

use std::io;
use std::sync::Arc;

use super::Log;
use super::notes::Notes;
use crate::error::{Error, Op, Result};
use crate::fs::SyncMode;
use crate::ids::Index;
use crate::knob::{Knob, Limit};
use crate::log::segment::Link;
use crate::planted;
use crate::rule::rule;
use crate::shared::{Active, Shared};
use crate::sometimes::sometimes;
use crate::tasks::{NewSegment, link_before, publish_segment};

/// How much data is in memory at once while records are copied, in bytes.
const COPY_BYTES: Limit<usize> = Limit(1 << 20, Knob::CopyBytes);

/// Copies the records that are not proven durable into a new segment. If a crash left segments past
/// the log's end (`log.torn`), a new segment is begun even without such records, to hide them.
/// Returns the names of the segments that can now be removed.
pub(super) async fn make_durable(
    shared: &Shared,
    log: &Log,
    notes: &mut Notes,
) -> Result<Vec<String>> {
    let last = log.live.last().cloned();
    // A planted bug: never taken in production.
    if let Some(segment) = &last
        && let Some(end) = planted::resume_in_place(log.end, log.len)
    {
        segment.file.hold()?;
        if rule!(NothingIsAppendedAfterACut) {
            segment.file.sync(SyncMode::All).await?;
        }
        let segment = segment.clone();
        shared.state().active = Some(Active { segment, end });
        return Ok(Vec::new());
    }
    let to = log.end.index.prev();
    let from = match log.unproven() {
        Some(first) => first,
        // `from..=to` is empty: the new segment only hides the torn ones, or records the cut.
        None if !log.torn.is_empty() || log.forgets_cut(notes) => to.next(),
        None => return Ok(Vec::new()),
    };
    if !rule!(UnprovenRecordsAreWrittenAgain) {
        return Ok(Vec::new());
    }
    sometimes!(TailCopied, from <= to);
    if from == to {
        notes.say(format!("{from} is not proven durable: written again"));
    } else if from < to {
        notes.say(format!(
            "{from}..{to} are not proven durable: written again"
        ));
    }
    let link = Link {
        doubtful: notes.report.ambiguous_tail,
        ..link_at(shared, from)?
    };
    let copied_to = if rule!(TailsAreCopiedWhole) {
        to
    } else {
        from.min(to)
    };
    let mut garbage = match copy(shared, log, from, copied_to, link).await {
        Err(e) if e.is_no_space() && make_room(shared) => {
            // The file of the failed attempt has taken all the space that there was.
            let unfinished = std::mem::take(&mut shared.state().garbage.names);
            for name in unfinished {
                shared.dir.unlink(&name).await?;
            }
            copy(shared, log, from, copied_to, link).await?
        }
        copied => copied?,
    };
    // Only with the planted bug above, which copies in two parts.
    if copied_to < to {
        let link = link_before(shared, copied_to.next())?;
        copy(shared, log, copied_to.next(), to, link).await?;
    }
    let spans_segments = last.is_some_and(|last| from < last.header.base);
    if spans_segments {
        prove_copy_durable(shared, log, link.doubtful).await?;
    }
    garbage.extend_from_slice(&notes.report.torn_segments);
    notes.report.garbage.extend_from_slice(&garbage);
    Ok(garbage)
}

/// After a copy found the disk full: closes the files that this open has unlinked, which frees
/// their space. Returns whether to retry: not if there were no such files, and not after a failed
/// sync, because a sync is never retried.
pub(super) fn make_room(shared: &Shared) -> bool {
    let (removed, poisoned) = {
        let mut state = shared.state();
        (std::mem::take(&mut state.garbage.files), state.is_poisoned)
    };
    !removed.is_empty() && !poisoned
}

/// Adds an empty segment, whose header states that all of the copy is durable. Otherwise the next
/// open would copy it again, which is expensive if it came from several segments.
async fn prove_copy_durable(shared: &Shared, log: &Log, doubtful: bool) -> Result<()> {
    sometimes!(TailCopySealed);
    let base = log.end.index;
    let link = Link {
        doubtful,
        ..link_before(shared, base)?
    };
    match copy(shared, log, base, base.prev(), link).await {
        // The copied records are durable; the next open will copy them again.
        Err(e) if e.is_no_space() && !shared.state().is_poisoned => Ok(()),
        result => result.map(drop),
    }
}

/// The link to the previous record, for the header of a segment that begins at `base`.
fn link_at(shared: &Shared, base: Index) -> Result<Link> {
    let replaced = {
        let state = shared.state();
        let mut live = state.live.iter();
        live.find(|s| s.header.base == base).map(|s| s.header.prev)
    };
    match replaced {
        // The new segment replaces one with the same base. The segment before that may be gone, so
        // its link is used again.
        Some(link) => Ok(link),
        None => link_before(shared, base),
    }
}

/// Turns a corruption into a read error. A record that could be read a moment ago is bad now: it
/// was only in the page cache, which has dropped it. The next open treats what is on the disk as a
/// torn tail.
fn as_read_error(error: Error) -> Error {
    match error {
        Error::Corrupt { path, offset, .. } => {
            let what = format!("the record at offset {offset} changed during recovery");
            Error::Io {
                op: Op::Read,
                path,
                source: Arc::new(io::Error::other(what)),
            }
        }
        other => other,
    }
}

/// Writes the records `from..=to` into a new segment, which is complete and durable on return.
/// Appends continue in it, unless it only marks a doubtful cut. Returns the names of the segments
/// that it hides.
async fn copy(
    shared: &Shared,
    log: &Log,
    from: Index,
    to: Index,
    link: Link,
) -> Result<Vec<String>> {
    let mut frames = Vec::new();
    // The header and all copied records state that the log is durable only up to `from.prev()`. The
    // file gets its final name after its sync, so a crash never leaves a partial copy in the log.
    let mut new = NewSegment::begin(shared, from, link, from.prev(), &mut frames).await?;
    let mut next = from;
    while next <= to {
        let after = log.live.partition_point(|s| s.header.base <= next);
        let (segment, next_segment) = (&log.live[after - 1], log.live.get(after));
        let end = next_segment.map_or(to, |s| s.header.base.prev().min(to));
        let entries = segment
            .read(next, end, COPY_BYTES.get(), &mut Vec::new())
            .inspect_err(|_| new.give_up())
            .map_err(as_read_error)?;
        next = next + entries.len() as u64;
        new.write(&entries).await?;
    }
    let (segment, end) = new.finish(/* durable_name */ true).await?;
    let hidden = publish_segment(shared, segment, end);
    if link.doubtful && from > to {
        // The next open could not tell the first entry that is appended here from a copied record,
        // and would still report the cut. So close the segment: the next append begins a new one.
        let active = shared.state().active.take();
        if let Some(active) = active {
            active.segment.file.release();
        }
    }
    Ok(hidden)
}
