//! Facts about the events of a recording that need no disk and no check.

use std::ops::Range;
use std::sync::OnceLock;

use super::crash::{CrashSpec, EventEffect, TARGETS, WriteBack};
use super::rewrites::Rewrites;
use crate::disk::{Part, Volume};
use crate::recording::{FileId, Op, Outline, OutlineStep, Recording, SyncScope};

pub(super) const SECTOR: u64 = 512;

pub(super) struct Events<'a> {
    recording: &'a Recording,
    outline: Outline,
    disks: Vec<Option<Volume>>,
    rewrites: OnceLock<Rewrites>,
}

impl<'a> Events<'a> {
    pub fn of(recording: &'a Recording) -> Self {
        Events {
            recording,
            outline: Outline::of(recording),
            // `prepare` reports the error, before any crash point is reached.
            disks: recording.disks().of_events(recording).unwrap_or_default(),
            rewrites: OnceLock::new(),
        }
    }

    pub fn rewrites(&self) -> &Rewrites {
        self.rewrites.get_or_init(|| Rewrites::of(self.recording))
    }

    pub fn recording(&self) -> &'a Recording {
        self.recording
    }

    pub fn len(&self) -> usize {
        self.recording.events.len()
    }

    pub fn op(&self, event: usize) -> &'a Op {
        &self.recording.events[event].op
    }

    /// The same for all events if there is only one disk.
    pub fn disk_of(&self, event: usize) -> Option<Volume> {
        *self.disks.get(event)?
    }

    pub fn step(&self, event: usize) -> &OutlineStep {
        &self.outline.steps[event]
    }

    /// Whether moment `at` lies between two write-backs of memory-mapped pages. Such pages have no
    /// order, so the power is cut only after the last one, where any of them may be lost.
    pub fn is_within_write_back(&self, at: usize) -> bool {
        let is_page = |event| self.op(event).page().is_some();
        (1..self.len()).contains(&at) && is_page(at - 1) && is_page(at)
    }

    /// The events of the last step before a crash. No sync can come in the middle of them.
    pub fn last_step(&self, crash: &CrashSpec) -> Range<usize> {
        let Some(last) = crash.at.checked_sub(1) else {
            return 0..0;
        };
        self.recording.written_back_with(last).start..crash.at
    }

    /// Whether the crash keeps everything before its last step.
    pub fn is_within_last_step(&self, crash: &CrashSpec) -> bool {
        let start = self.last_step(crash).start;
        crash.damage().all(|effect| effect.event >= start)
    }

    /// The file of a write, and its range of bytes.
    pub fn written(&self, event: usize) -> Option<(FileId, Range<u64>)> {
        let op @ Op::Write { offset, data, .. } = self.op(event) else {
            return None;
        };
        Some((op.file()?, *offset..offset + data.len() as u64))
    }

    /// Whether `effect` is a sector that `crash` keeps from a later write. Its loss does not show
    /// then, because a sector is written as a whole.
    pub fn is_overwritten(&self, effect: EventEffect, crash: &CrashSpec) -> bool {
        let sectors = |event| {
            let (file, bytes) = self.written(event)?;
            Some((file, bytes.start / SECTOR..bytes.end.div_ceil(SECTOR)))
        };
        let (Part::Sector(index), Some((file, written))) = (effect.part, sectors(effect.event))
        else {
            return false;
        };
        let sector = written.start + u64::from(index);
        (effect.event + 1..crash.at).any(|event| {
            sectors(event).is_some_and(|(other, later)| {
                other == file && later.contains(&sector) && {
                    let part = Part::Sector((sector - later.start) as u32);
                    !crash.lost.contains(&EventEffect { event, part })
                }
            })
        })
    }

    /// The files or directories to sync so that an effect (a name, length or sector that an event
    /// changed) is durable. A move between two directories gives both, the new one first.
    pub fn scopes(&self, event: usize, part: Part) -> Vec<SyncScope> {
        let op = self.op(event);
        if part != Part::Name {
            return op.file().map(SyncScope::File).into_iter().collect();
        }
        let mut dirs = vec![parent(&self.step(event).path)];
        if let Op::Rename { from, .. } | Op::Exchange { a: from, .. } = op {
            dirs.push(parent(from));
            dirs.dedup();
        }
        dirs.into_iter()
            .map(|dir| SyncScope::Dir(dir.into()))
            .collect()
    }

    /// The sync that does what this write-back does. `None` if the events have no such target.
    pub fn sync_of(
        &self,
        WriteBack { event, target, of }: WriteBack,
    ) -> Option<(usize, SyncScope)> {
        let file = self.recording.events.get(of)?.op.file();
        let mut dirs = self.scopes(of, Part::Name).into_iter();
        Some(match TARGETS[target] {
            'f' => (event, SyncScope::File(file?)),
            'd' => (event, dirs.next()?),
            'o' => (event, dirs.nth(1)?),
            _ => {
                let last = [self.recording.events.get(event)?.op.page()?].into();
                let start = self.recording.written_back_with(event).start;
                (start, SyncScope::Pages { file: file?, last })
            }
        })
    }

    /// Whether a sync of this scope makes any part of the event durable.
    pub fn is_covered(&self, event: usize, scope: &SyncScope) -> bool {
        let op = self.op(event);
        match scope {
            SyncScope::File(file) | SyncScope::Pages { file, .. } => {
                changes_content(op) && op.file() == Some(*file)
            }
            SyncScope::Dir(_) => changes_name(op) && self.scopes(event, Part::Name).contains(scope),
        }
    }
}

pub(super) fn changes_content(op: &Op) -> bool {
    matches!(
        op,
        Op::Write { .. } | Op::SetLen { .. } | Op::Allocate { .. }
    )
}

pub(super) fn changes_name(op: &Op) -> bool {
    matches!(
        op,
        Op::Create { .. }
            | Op::CreateDir { .. }
            | Op::Symlink { .. }
            | Op::Fifo { .. }
            | Op::Socket { .. }
            | Op::Link { .. }
            | Op::Rename { .. }
            | Op::Exchange { .. }
            | Op::Unlink { .. }
            | Op::RemoveDir { .. }
    )
}

/// The directory of a path. The recorded directory itself is the empty string.
pub(super) fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(dir, _)| dir)
}
