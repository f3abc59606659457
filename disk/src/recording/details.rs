//! Facts that only some recordings or events have: the range of a sync, owners and times, disks,
//! and printed bytes that are not UTF-8.

use std::ops::Range;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::{FileId, Op, Recording};
use crate::disk::Stat;

/// A fact about the last of the first `at` events, or about the initial files if `at` is 0.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Detail {
    /// The [`Op::Sync`] covers only these ranges of the file.
    Ranges { at: usize, bytes: Vec<Range<u64>> },
    /// The exact bytes of the [`Op::Print`], whose text has replacement characters.
    Line { at: usize, bytes: Vec<u8> },
    /// The [`Op::Mode`] stands for `chown`, and leaves the mode as it is.
    Chown { at: usize },
    /// The same for `utimensat`.
    Utimes { at: usize },
    /// The owner and the times of a regular file from then on.
    File { at: usize, file: FileId, stat: Stat },
    /// The same for a directory, a symbolic link, a FIFO or a socket.
    Path { at: usize, path: String, stat: Stat },
    /// The absolute path at which the program saw the recorded directory. `at` is 0.
    Directory { at: usize, path: String },
    /// Initial files are copies of the user's, so the program must not run beside the originals.
    /// `at` is 0.
    Copies { at: usize },
    /// This directory is a disk of its own. `at` is 0.
    Disk { at: usize, path: String },
    /// If more than this many bytes are unsynced, the oldest changes of a file are kept or lost
    /// together. `at` is 0.
    WriteBack { at: usize, bytes: u64 },
    /// The file that a `syncfs` was called on, or the directory of an [`Op::CreateUnnamed`].
    /// `None`: the [`Op::SyncAll`] is a `sync`, of all disks.
    Within { at: usize, path: Option<String> },
}

impl Detail {
    /// `None` if the path is not UTF-8.
    pub fn directory(path: &Path) -> Option<Detail> {
        let path = path.to_str()?.to_owned();
        Some(Detail::Directory { at: 0, path })
    }

    /// The number of events up to and including the one that it is about.
    pub fn at(&self) -> usize {
        let (Detail::Ranges { at, .. }
        | Detail::Line { at, .. }
        | Detail::Chown { at }
        | Detail::Utimes { at }
        | Detail::File { at, .. }
        | Detail::Path { at, .. }
        | Detail::Directory { at, .. }
        | Detail::Copies { at }
        | Detail::Disk { at, .. }
        | Detail::WriteBack { at, .. }
        | Detail::Within { at, .. }) = self;
        *at
    }

    /// The same fact, for a recording that has this many more events in front.
    #[must_use]
    pub fn after(mut self, events: usize) -> Detail {
        *self.at_mut() += events;
        self
    }

    pub(crate) fn at_mut(&mut self) -> &mut usize {
        let (Detail::Ranges { at, .. }
        | Detail::Line { at, .. }
        | Detail::Chown { at }
        | Detail::Utimes { at }
        | Detail::File { at, .. }
        | Detail::Path { at, .. }
        | Detail::Directory { at, .. }
        | Detail::Copies { at }
        | Detail::Disk { at, .. }
        | Detail::WriteBack { at, .. }
        | Detail::Within { at, .. }) = self;
        at
    }

    /// Whether it has times or a temporary path, which differ from one run of a program to the next.
    pub(super) fn is_stat(&self) -> bool {
        matches!(
            self,
            Detail::File { .. } | Detail::Path { .. } | Detail::Directory { .. }
        )
    }
}

impl Recording {
    /// Removes the printed lines among these events. Returns how many there were.
    pub fn remove_prints(&mut self, events: Range<usize>) -> usize {
        let prints = Vec::from_iter(events.filter(|event| self.events[*event].op.is_print()));
        self.details.retain(
            |detail| !matches!(detail, Detail::Line { at, .. } if prints.contains(&(at - 1))),
        );
        for at in self.details.iter_mut().map(Detail::at_mut) {
            *at -= prints.partition_point(|event| event < at);
        }
        for event in prints.iter().rev() {
            self.events.remove(*event);
        }
        prints.len()
    }

    /// The details of the first `events` events, after those of the initial files.
    pub(crate) fn details_until(&self, events: usize) -> &[Detail] {
        &self.details[..self.details.partition_point(|detail| detail.at() <= events)]
    }

    /// Where the program saw the recorded directory, if the recording says so.
    pub fn directory(&self) -> Option<PathBuf> {
        let mut initial = self.details_until(0).iter();
        initial.find_map(|detail| match detail {
            Detail::Directory { path, .. } => Some(path.into()),
            _ => None,
        })
    }

    /// See [`Detail::Copies`].
    pub fn has_copies(&self) -> bool {
        let mut initial = self.details_until(0).iter();
        initial.any(|detail| matches!(detail, Detail::Copies { .. }))
    }

    /// The printed lines, byte for byte, without their line ends.
    pub fn printed_bytes(&self) -> Vec<Vec<u8>> {
        let exact = self.details.iter().filter_map(|detail| match detail {
            Detail::Line { at, bytes } => Some((*at, bytes)),
            _ => None,
        });
        let mut exact = exact.peekable();
        let lines = (1..).zip(&self.events).filter_map(|(at, event)| {
            let exact = exact.next_if(|(of, _)| *of == at);
            match (&event.op, exact) {
                (Op::Print { .. }, Some((_, bytes))) => Some(bytes.clone()),
                (Op::Print { line }, None) => Some(line.clone().into_bytes()),
                _ => None,
            }
        });
        lines.collect()
    }

    /// For each event its [`Op::kind`], or a more exact word if the details have one.
    pub fn kinds(&self) -> Vec<&'static str> {
        let mut kinds: Vec<_> = self.events.iter().map(|event| event.op.kind()).collect();
        for detail in &self.details {
            let kind = match detail {
                Detail::Ranges { .. } => RANGE_SYNC,
                Detail::Chown { .. } => CHOWN,
                Detail::Utimes { .. } => UTIMES,
                _ => continue,
            };
            if let Some(of_event) = kinds.get_mut(detail.at().wrapping_sub(1)) {
                *of_event = kind;
            }
        }
        kinds
    }
}

pub(super) const RANGE_SYNC: &str = "range sync";
pub(super) const CHOWN: &str = "chown";
pub(super) const UTIMES: &str = "utimes";
