//! Reads the snapshot, each segment and the vote, to find damage while other copies still exist.
//!
//! It opens each file by its name, so that it notices a deleted one, and asks the kernel to drop
//! the cached pages, which would hide the disk's.

use std::sync::Arc;

use crate::bytes::SECTOR;
use crate::dir::Handle;
use crate::error::{Corruption, Error, Result};
use crate::fs::Advice;
use crate::ids::Index;
use crate::job::{Step, run_now};
use crate::log::open_segment::{Cursor, READ_BYTES, Segment};
use crate::log::segment::SegmentHeader;
use crate::repair::RepairEvent;
use crate::rule::rule;
use crate::shared::{Shared, State};
use crate::snapshot::SnapshotReader;

pub(super) async fn open_uncached(shared: &Shared, name: &str) -> Result<Handle> {
    let file = shared.dir.open(name).await?;
    // On Linux this drops clean pages.
    file.advise(Advice::WillSync, 0, file.len_now()?);
    Ok(file)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Target {
    /// The one that ends at this index.
    Snapshot(Index),
    /// With the last index that is to be read.
    Segment(SegmentHeader, Index),
}

impl Target {
    /// The file after `done`, or the first one.
    fn after(done: Option<Target>, state: &State) -> Option<Target> {
        let from = match done {
            None if state.snapshot.is_some() => {
                return Some(Target::Snapshot(state.snapshot_index()));
            }
            Some(Target::Segment(header, _)) => header.base.next(),
            _ => Index(0),
        };
        let at = state.live.partition_point(|s| s.header.base < from);
        let next = state.live.get(at + 1);
        let end = next.map_or(state.written_index, |next| next.header.base.prev());
        Some(Target::Segment(state.live.get(at)?.header, end))
    }

    /// A file that was replaced or purged may be gone, or half freed.
    fn is_current(self, state: &State) -> bool {
        match self {
            Target::Snapshot(last) => state.snapshot_index() == last && !state.publishers.is_busy,
            Target::Segment(header, _) => state.live.iter().any(|s| s.header == header),
        }
    }
}

#[derive(Debug)]
enum Reader {
    Snapshot(SnapshotReader, u64),
    Segment(Box<(Segment, Cursor)>, Index),
}

impl Reader {
    fn open(shared: &Shared, target: Target) -> Result<Self> {
        let Target::Segment(header, last) = target else {
            let file = run_now(open_uncached(shared, crate::snapshot::NAME))?;
            return Ok(Reader::Snapshot(run_now(SnapshotReader::of(file))?, 0));
        };
        let file = run_now(open_uncached(shared, &header.file_name()))?;
        let mut sector = [0; SECTOR];
        file.read_now(&mut sector, 0)?;
        if SegmentHeader::decode(&sector) != Ok(Some(header)) {
            return Err(file.corrupt(0, Corruption::SegmentHeader));
        }
        let segment = Segment::new(header, file);
        let cursor = segment.cursor(header.base, READ_BYTES.get());
        Ok(Reader::Segment(Box::new((segment, cursor)), last))
    }

    /// Returns how many bytes it has checked, and whether there are more.
    fn read(&mut self) -> Result<(usize, bool)> {
        let mut bytes = 0;
        loop {
            let has_more = match self {
                Reader::Snapshot(reader, offset) => *offset < reader.data_len(),
                Reader::Segment(open, last) => open.1.next() <= *last,
            };
            if !has_more || bytes >= READ_BYTES.get() {
                return Ok((bytes, has_more));
            }
            bytes += match self {
                Reader::Snapshot(reader, offset) => {
                    let len = reader.read(*offset)?.len();
                    *offset += len as u64;
                    len
                }
                Reader::Segment(open, _) => open.0.advance(&mut open.1)?.frame_len(),
            };
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Scrub {
    done: Option<Target>,
    current: Option<(Target, Reader)>,
    /// The file is read a second time after an error, which may not last.
    has_failed: bool,
}

impl Scrub {
    pub fn step(&mut self, shared: &Arc<Shared>) -> Result<Step> {
        let (target, reader) = if let Some((target, reader)) = self.current.take() {
            (target, Ok(reader))
        } else {
            let next = Target::after(self.done, &shared.state());
            let Some(target) = next else {
                return self.end_pass(shared);
            };
            (target, Reader::open(shared, target))
        };
        match reader.and_then(|mut reader| Ok((reader.read()?, reader))) {
            Ok(((bytes, has_more), reader)) => {
                let bytes = bytes.max(SECTOR) as u64;
                shared.with_member(|member| member.scrub_bytes -= bytes as i64);
                (shared.host.env).observe(RepairEvent::Scrubbed { bytes }.into());
                if has_more {
                    self.current = Some((target, reader));
                } else {
                    (self.done, self.has_failed) = (Some(target), false);
                }
                Ok(Step::Ran)
            }
            Err(error) if target.is_current(&shared.state()) => self.failed(shared, error),
            Err(_) => {
                (self.done, self.has_failed) = (Some(target), false);
                Ok(Step::Ran)
            }
        }
    }

    fn end_pass(&mut self, shared: &Shared) -> Result<Step> {
        if rule!(VotesAreScrubbed)
            && let Err(error) = run_now(super::votes::check(shared))
        {
            return self.failed(shared, error);
        }
        (self.done, self.has_failed) = (None, false);
        shared.with_member(|m| (m.scrub_bytes, m.scrub_passes) = (0, m.scrub_passes + 1));
        Ok(Step::Ran)
    }

    fn failed(&mut self, shared: &Shared, error: Error) -> Result<Step> {
        if !error.is_damage() {
            shared.or_stall(Err(error))
        } else if std::mem::replace(&mut self.has_failed, true) {
            Err(error)
        } else {
            Ok(Step::Ran)
        }
    }
}
