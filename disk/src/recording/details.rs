//! What an [`Event`](super::Event) has no field for: the range of a sync, owners and times, and
//! printed bytes that are not UTF-8.
//!
//! [`Recording`] and its parts are exhaustive public types, so they can't get a field. The details
//! are stored at the end of [`Recording::data`], where no event refers to them: their lines of
//! JSON, as the file has them, and then a [`Footer`].

use std::io;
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

/// The last bytes of `data`: the length of the lines, the number of events, and `MAGIC`.
type Footer = [[u8; 8]; 4];
const MAGIC: [[u8; 8]; 2] = [*b"\0\xffafterI", *b"details\xfe"];

/// Removes the printed lines among these events. Returns how many there were.
pub fn remove_prints(recording: &mut Recording, events: Range<usize>) -> usize {
    let prints = Vec::from_iter(events.filter(|event| recording.events[*event].op.is_print()));
    let mut details = Vec::from_iter(recording.details());
    details.retain(|it| !matches!(it, Detail::Line { at, .. } if prints.contains(&(at - 1))));
    for at in details.iter_mut().map(Detail::at_mut) {
        *at -= prints.partition_point(|event| event < at);
    }
    for event in prints.iter().rev() {
        recording.events.remove(*event);
    }
    if recording.detail_lines().is_some() {
        recording.set_details(&details);
    }
    prints.len()
}

impl Recording {
    /// Where the details are in `data`. `None` for a recording of version 1, and for one whose
    /// events were put together or edited by other code: details refer to events by position.
    pub(super) fn detail_lines(&self) -> Option<Range<usize>> {
        let end = self.data.len().checked_sub(size_of::<Footer>())?;
        let (&[len, events, ref magic @ ..], _) = self.data[end..].as_chunks() else {
            return None;
        };
        let number = |bytes| usize::try_from(u64::from_le_bytes(bytes)).ok();
        let start = end.checked_sub(number(len)?)?;
        (*magic == MAGIC && number(events)? == self.events.len()).then_some(start..end)
    }

    /// The bytes that the events and the initial files refer to: `data` without the details.
    pub fn written(&self) -> &[u8] {
        let lines = self.detail_lines();
        &self.data[..lines.map_or(self.data.len(), |lines| lines.start)]
    }

    /// The details, in the order of their events. They are decoded as they are asked for.
    pub fn details(&self) -> impl Iterator<Item = Detail> + '_ {
        // They were written by `set_details`, and `load` has rejected any others.
        self.read_details(0)
            .map_while(Result::ok)
            .map(|(detail, _)| detail)
    }

    /// Decodes the details from a position in their lines on, each with the position after it.
    pub(super) fn read_details(
        &self,
        mut position: usize,
    ) -> impl Iterator<Item = io::Result<(Detail, usize)>> + '_ {
        let lines = &self.data[self.detail_lines().unwrap_or_default()][position..];
        let lines = lines.split_inclusive(|byte| *byte == b'\n');
        lines.map(move |line| {
            position += line.len();
            Ok((serde_json::from_slice(line)?, position))
        })
    }

    /// Replaces the details, which must be in the order of their events. Call this when `events`
    /// and `data` are complete. It makes this a recording of version 2, even if there are none.
    pub fn set_details(&mut self, details: &[Detail]) {
        self.data.truncate(self.written().len());
        let start = self.data.len();
        for detail in details {
            serde_json::to_writer(&mut self.data, detail).expect("a detail is plain data");
            self.data.push(b'\n');
        }
        let (len, events) = (self.data.len() - start, self.events.len());
        let [len, events] = [len, events].map(|number| (number as u64).to_le_bytes());
        let footer: Footer = [len, events, MAGIC[0], MAGIC[1]];
        self.data.extend(footer.as_flattened());
    }

    /// Adds a detail whose `at` is 0, without decoding the others.
    pub(super) fn add_initial_detail(&mut self, detail: &Detail) {
        if self.detail_lines().is_none() {
            self.set_details(&[]);
        }
        let lines = self.detail_lines().expect("it has details now");
        let mut line = serde_json::to_vec(detail).expect("a detail is plain data");
        line.push(b'\n');
        let len = (lines.len() + line.len()) as u64;
        self.data[lines.end..][..8].copy_from_slice(&len.to_le_bytes());
        self.data.splice(lines.start..lines.start, line);
    }

    /// Removes the details and returns them, so that `events` and `data` can be extended.
    pub fn take_details(&mut self) -> Vec<Detail> {
        let details = self.details().collect();
        self.data.truncate(self.written().len());
        details
    }

    /// Where the program saw the recorded directory, if the recording says so.
    pub fn directory(&self) -> Option<PathBuf> {
        let mut initial = self.details().take_while(|detail| detail.at() == 0);
        initial.find_map(|detail| match detail {
            Detail::Directory { path, .. } => Some(path.into()),
            _ => None,
        })
    }

    /// See [`Detail::Copies`].
    pub fn has_copies(&self) -> bool {
        let mut initial = self.details().take_while(|detail| detail.at() == 0);
        initial.any(|detail| matches!(detail, Detail::Copies { .. }))
    }

    /// The printed lines, byte for byte, without their line ends.
    pub fn printed_bytes(&self) -> Vec<Vec<u8>> {
        let exact = self.details().filter_map(|detail| match detail {
            Detail::Line { at, bytes } => Some((at, bytes)),
            _ => None,
        });
        let mut exact = exact.peekable();
        let lines = (1..).zip(&self.events).filter_map(|(at, event)| {
            let exact = exact.next_if(|(of, _)| *of == at);
            match (&event.op, exact) {
                (Op::Print { .. }, Some((_, bytes))) => Some(bytes),
                (Op::Print { line }, None) => Some(line.clone().into_bytes()),
                _ => None,
            }
        });
        lines.collect()
    }

    /// For each event its [`Op::kind`], or a more exact word if the details have one.
    pub fn kinds(&self) -> Vec<&'static str> {
        let mut kinds: Vec<_> = self.events.iter().map(|event| event.op.kind()).collect();
        for detail in self.details() {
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
