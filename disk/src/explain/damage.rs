//! Says in a few words what a crash has done to each file. The words are chosen by looking at the
//! disk that the crash leaves, so that they are true of the files that `replay` writes out.

use std::collections::BTreeSet;
use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;

use super::cause::Cause;
use super::events::{Events, changes_content, parent};
use super::timeline::{ReplayedDisk, Syncs, Timeline};
use crate::disk::{Entry, Kind, Part, SimFs};
use crate::recording::{FileNames, Op, SyncScope};

const SECTOR: usize = 512;
pub(super) const HALF_WRITTEN: &str = "is half written";
const OLD_BYTES: &str = "has its old bytes";
pub(super) const BACK: &str = "is back";
pub(super) const OLD: &str = "is still the old one";

/// The effects of one event that did not persist.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Loss {
    pub event: usize,
    /// The name of the file at the time of the crash.
    pub path: Arc<str>,
    /// The state of the file after the crash, such as "is empty".
    pub state: &'static str,
}

/// What the smallest crash of this cause does to the files.
pub(super) fn losses(events: &Events<'_>, cause: &Cause) -> io::Result<Vec<Loss>> {
    let crash = &cause.smallest.crash;
    let before = ReplayedDisk::before(events.recording(), crash)?;
    let after = before.crashed(crash);
    let damage = Damage {
        events,
        cause,
        names: FileNames::at(events.recording(), crash.at),
        entries: after.entries(),
        before,
        after,
    };
    let blamed: BTreeSet<usize> = cause.blamed.iter().map(|effect| effect.event).collect();
    let mut events = crash.parts_by_event();
    events.retain(|event, _| blamed.contains(event));
    let lost = events.into_iter().map(|(event, parts)| {
        let (path, state) = if parts.contains(&Part::Name) {
            damage.of_entry(event)
        } else {
            damage.of_content(event, &parts)?
        };
        Ok(Loss { event, path, state })
    });
    lost.collect()
}

struct Damage<'s> {
    events: &'s Events<'s>,
    cause: &'s Cause,
    /// The names of the files as the program last saw them.
    names: FileNames,
    before: ReplayedDisk,
    after: SimFs,
    /// Those of `after`.
    entries: Vec<Entry>,
}

impl Damage<'_> {
    fn has(&self, path: &str) -> bool {
        self.entries.iter().any(|entry| entry.path == path)
    }

    /// For an event that changed a directory entry.
    fn of_entry(&self, event: usize) -> (Arc<str>, &'static str) {
        let op = self.events.op(event);
        let mut path = self.events.step(event).path.clone();
        if let Op::Rename { from, to } = op {
            // A move to another directory, without a sync of the old one.
            let old_dir = (SyncScope::Dir(parent(from).into()), event);
            if parent(from) != parent(to) && self.cause.syncs.contains(&old_dir) && self.has(from) {
                return (from.as_str().into(), BACK);
            }
        }
        if let Some(last) = op.file().map(|file| self.names.last(file))
            && !self.has(&last)
        {
            path = last;
        }
        let state = match op {
            _ if !self.has(&path) => "is missing",
            Op::Unlink { .. } | Op::RemoveDir { .. } => BACK,
            _ => OLD,
        };
        (path, state)
    }

    /// For an event that changed the bytes or the length of a file, and lost these parts.
    fn of_content(&self, event: usize, parts: &[Part]) -> io::Result<(Arc<str>, &'static str)> {
        let op = self.events.op(event);
        let step = self.events.step(event);
        let last_name = op
            .file()
            .map_or(step.path.clone(), |file| self.names.last(file));
        let id = self.before.file_of(event);
        let links = self.entries.iter().filter(|entry| Some(entry.id) == id);
        let Some(entry) = links.min_by_key(|entry| entry.path != *last_name) else {
            let is_replaced = self.has(&last_name);
            let state = if is_replaced {
                "has the content of another file"
            } else {
                "is missing"
            };
            return Ok((last_name, state));
        };
        let len = match entry.kind {
            Kind::File { len, .. } => len,
            _ => 0,
        };
        let loses_length = parts.contains(&Part::Size);
        let state = match op {
            _ if len == 0 => "is empty",
            Op::Write { offset, data, .. } if len < offset + data.len() as u64 => {
                "lacks its new end"
            }
            Op::Write { .. } if parts.iter().any(|part| part.is_garbage()) => {
                "has old bytes of a deleted file"
            }
            Op::Write { offset, data, .. } => {
                let written = &*self.events.recording().bytes(data)?;
                let left = self.after.bytes_at(entry.id, *offset, written.len());
                if left.len() as u64 == len && left.iter().all(|byte| *byte == 0) {
                    "is filled with zeros"
                } else {
                    match state_of_write(*offset, written, &left, step.in_place) {
                        // A sector that the write does not change looks as if it had persisted.
                        HALF_WRITTEN if self.is_whole_version(entry.id, *offset, &left)? => {
                            OLD_BYTES
                        }
                        state => state,
                    }
                }
            }
            _ if loses_length => "has its old length",
            _ => OLD_BYTES,
        };
        Ok((entry.path.as_str().into(), state))
    }

    /// Whether the file had the bytes `left` at `offset` right before one of its unsynced changes.
    fn is_whole_version(&self, file: u64, offset: u64, left: &[u8]) -> io::Result<bool> {
        let pending = self.before.pending().into_iter();
        let mut changes = BTreeSet::from_iter(pending.map(|effect| effect.event));
        changes.retain(|event| {
            changes_content(self.events.op(*event)) && self.before.file_of(*event) == Some(file)
        });
        let crash = &self.cause.smallest.crash;
        let mut is_found = false;
        let timeline = Timeline::new(self.events.recording(), crash.profile)?;
        timeline.walk(&Syncs::new(), 0..crash.at, |moment| {
            is_found = changes.contains(&moment.at)
                && moment.disk.bytes_at(file, offset, left.len()) == left;
            if is_found {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        })?;
        Ok(is_found)
    }
}

/// `left`: what the file has where `written` belongs.
fn state_of_write(offset: u64, written: &[u8], left: &[u8], is_in_place: bool) -> &'static str {
    let is_zeros = |bytes: &[u8]| bytes.iter().all(|byte| *byte == 0);
    let head = (SECTOR - offset as usize % SECTOR).min(written.len());
    let sectors = |bytes| {
        let (first, rest) = <[u8]>::split_at(bytes, head);
        std::iter::once(first).chain(rest.chunks(SECTOR))
    };
    let mut pairs = sectors(written).zip(sectors(left));
    if pairs.any(|(written, left)| written == left && !is_zeros(written)) {
        HALF_WRITTEN
    } else if is_in_place {
        OLD_BYTES
    } else if is_zeros(left) {
        "has zeros in place of new data"
    } else {
        "lacks new bytes"
    }
}
