//! A recording: what a program did to its files, and what it printed, in the order in which it
//! happened.
//!
//! A [`Recording`] has the files that were there before, and then the events. A file has a number,
//! because it can still be written to after it was renamed or deleted. Names and directories are
//! given by their path at the time of the event. Paths are relative to the recorded directory,
//! which is the empty path itself.
//!
//! A printed line is a *promise*: after a later crash, the user's check may expect it to hold.
//! `Player` replays a recording on a simulated disk, where `explain` searches for missing syncs.

mod bounds;
mod bytes;
mod details;
mod disks;
mod file;
mod logs;
mod modes;
mod names;
mod origin;
mod outline;
pub mod place;
mod play;
mod pools;
mod stacks;
mod tape;
mod words;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use file::Hashed;

pub use crate::data_file::DataFile;
pub use crate::disk::Allocate;
pub use bytes::{RESIDENT_MAX, Spilled};
pub use details::Detail;
pub use disks::{DiskError, Disks};
pub use file::FORMAT;
pub use file::ReadError;
pub use logs::{appends, torn_logs};
pub use names::{FileNames, LOCKED};
pub(crate) use names::{Paths, relative};
pub use origin::{Origin, UNKNOWN_CALLER};
pub use outline::{Outline, OutlineStep, role};
pub use play::{Player, SyncScope, finished, prepare};
pub use stacks::{Stacks, on_behalf_of, own_stack, set_requester, user_frame};
pub use tape::Tape;
pub use words::{named, quoted, short};

/// What a program did, from its start to its end.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Recording {
    /// The program and its arguments.
    pub command: Vec<String>,
    /// What was in the directory when the program started. All of it is durable.
    /// A directory comes before what is in it.
    pub before: Vec<Existing>,
    pub events: Vec<Event>,
    /// In the order of their events, to which they refer by position.
    pub details: Vec<Detail>,
    /// The first of the written bytes, if the recording is large.
    pub spilled: Option<Spilled>,
    /// The other written bytes. Read the bytes of an event with [`Recording::bytes`].
    pub data: Vec<u8>,
    /// Whether it is played with ext4's `auto_da_alloc`, if the profile has that rule. Crash IDs
    /// depend on this. A recording with details must have it, or it can't be saved.
    pub auto_da_alloc: bool,
    /// Where in the source an event came from: the innermost frame first.
    pub stacks: Vec<Vec<Frame>>,
    /// The owners of files that do not belong to the recorder's own user and group, by each path
    /// that the file had. If the owner changed, the last one counts.
    pub owners: BTreeMap<String, Owner>,
    /// Warnings about operations that were refused or could not be recorded, each with its count.
    pub notes: BTreeMap<String, u64>,
    pub end: End,
}

/// The numbers of a user and a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    pub uid: u32,
    pub gid: u32,
}

/// How the program ended.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum End {
    /// The program ended with this exit status.
    Exit(i32),
    /// The program was killed by this signal.
    Signal(i32),
    /// The recording was stopped before the program ended.
    #[default]
    Stopped,
}

/// The number of a file. It is not used again after the file was deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct FileId(pub u64);

/// Something that was there before the program started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Existing {
    pub path: String,
    /// The permission bits.
    pub mode: u32,
    #[serde(flatten)]
    pub node: Node,
}

/// What a path leads to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "is")]
pub enum Node {
    Dir,
    /// A second path with the same `file` is a hard link; its `extents` are empty.
    File {
        file: FileId,
        len: u64,
        /// The bytes that are not zeros: offsets in the file, and ranges for [`Recording::bytes`].
        extents: Vec<(u64, Range<usize>)>,
    },
    Symlink {
        target: String,
    },
    Fifo,
    Socket,
}

/// Permission bits and owners, by path.
#[derive(Debug, Clone)]
pub struct Rights<'a> {
    pub modes: BTreeMap<Arc<str>, u32>,
    pub owners: &'a BTreeMap<String, Owner>,
}

/// One thing that happened.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    #[serde(flatten)]
    pub op: Op,
    /// An index into [`Recording::stacks`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stack: Option<u32>,
    /// The name of the program whose process did it, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub process: Option<String>,
    /// The kernel split one system call into several requests, and this is not the first of them.
    /// Reports give it the same number as the first.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub continues: bool,
}

/// An operation of the program on its files, or a line that it printed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "op")]
pub enum Op {
    /// A new, empty file.
    Create {
        path: String,
        file: FileId,
        mode: u32,
    },
    /// A new file without a name (`O_TMPFILE`).
    CreateUnnamed {
        file: FileId,
        mode: u32,
    },
    CreateDir {
        path: String,
        mode: u32,
    },
    Symlink {
        path: String,
        target: String,
    },
    Fifo {
        path: String,
        mode: u32,
    },
    Socket {
        path: String,
        mode: u32,
    },
    /// Another name for a file, or the first one of an unnamed file.
    Link {
        file: FileId,
        path: String,
    },
    /// Renames a file or a directory. It replaces whatever had the name `to`.
    Rename {
        from: String,
        to: String,
    },
    /// Exchanges two names.
    Exchange {
        a: String,
        b: String,
    },
    Unlink {
        path: String,
    },
    RemoveDir {
        path: String,
    },
    /// `data`: a range for [`Recording::bytes`].
    Write {
        file: FileId,
        offset: u64,
        data: Range<usize>,
        #[serde(default, skip_serializing_if = "By::is_call")]
        by: By,
    },
    SetLen {
        file: FileId,
        len: u64,
    },
    Allocate {
        file: FileId,
        offset: u64,
        len: u64,
        how: Allocate,
    },
    /// A change of permission bits, or with a [`Detail`] one of the owner or the times. It counts
    /// as durable at once.
    Mode {
        path: String,
        mode: u32,
    },
    /// A sync of the file, or with [`Detail::Ranges`] of a part of it.
    Sync {
        file: FileId,
        data_only: bool,
    },
    /// An fsync that returned an error. The data that it was to write may be lost, even if a later
    /// fsync succeeds.
    SyncFailed {
        file: FileId,
    },
    /// `sync_file_range`: begins to write, but promises nothing.
    SyncRange {
        file: FileId,
        offset: u64,
        len: u64,
    },
    SyncDir {
        path: String,
    },
    /// `sync` or `syncfs`.
    SyncAll,
    /// The program printed this line. From now on, what it says is promised.
    Print {
        line: String,
    },
}

/// How bytes were written.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum By {
    /// By a system call, through the cache.
    #[default]
    Call,
    /// By a system call on a file opened with `O_DIRECT`.
    Direct,
    /// Through a memory map. The event is the moment at which the kernel wrote the page back. The
    /// program stored to the memory at some time before.
    Map,
}

impl By {
    fn is_call(&self) -> bool {
        *self == By::Call
    }
}

/// One level of a call stack: a place in a program.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Frame {
    /// `src/main.rs:8 in save_metas`, or only an exported name if nothing else is known.
    pub place: String,
    /// Whether the place is in a standard library, in libc or in an interpreter. Reports fold such
    /// frames.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub library: bool,
}

// These serve shared and mutable references alike.
macro_rules! file_of {
    ($op:expr) => {
        match $op {
            Op::Create { file, .. }
            | Op::CreateUnnamed { file, .. }
            | Op::Link { file, .. }
            | Op::Write { file, .. }
            | Op::SetLen { file, .. }
            | Op::Allocate { file, .. }
            | Op::Sync { file, .. }
            | Op::SyncFailed { file }
            | Op::SyncRange { file, .. } => Some(file),
            _ => None,
        }
    };
}

macro_rules! paths_of {
    ($op:expr) => {
        match $op {
            Op::Create { path, .. }
            | Op::CreateDir { path, .. }
            | Op::Symlink { path, .. }
            | Op::Fifo { path, .. }
            | Op::Socket { path, .. }
            | Op::Link { path, .. }
            | Op::Unlink { path }
            | Op::RemoveDir { path }
            | Op::Mode { path, .. }
            | Op::SyncDir { path } => vec![path],
            Op::Rename { from: a, to: b } | Op::Exchange { a, b } => vec![a, b],
            _ => Vec::new(),
        }
    };
}

impl Op {
    /// What kind of operation, in a word.
    pub fn kind(&self) -> &'static str {
        match self {
            Op::Create { .. } | Op::CreateUnnamed { .. } => "create",
            Op::CreateDir { .. } => "mkdir",
            Op::Symlink { .. } => "symlink",
            Op::Fifo { .. } => "mkfifo",
            Op::Socket { .. } => "bind",
            Op::Link { .. } => "link",
            Op::Rename { .. } => "rename",
            Op::Exchange { .. } => "exchange",
            Op::Unlink { .. } => "delete",
            Op::RemoveDir { .. } => "rmdir",
            Op::Write { .. } => "write",
            Op::SetLen { .. } => "truncate",
            Op::Allocate { .. } => "fallocate",
            Op::Mode { .. } => "chmod",
            Op::Sync { .. } | Op::SyncFailed { .. } => "fsync",
            Op::SyncRange { .. } => "sync_file_range",
            Op::SyncDir { .. } => "fsync directory",
            Op::SyncAll => "sync",
            Op::Print { .. } => "print",
        }
    }

    /// The file that the operation is on.
    pub fn file(&self) -> Option<FileId> {
        file_of!(self).copied()
    }

    pub(crate) fn file_mut(&mut self) -> Option<&mut FileId> {
        file_of!(self)
    }

    /// The paths that the operation names.
    pub(crate) fn paths(&self) -> Vec<&str> {
        paths_of!(self)
    }

    pub(crate) fn paths_mut(&mut self) -> Vec<&mut String> {
        paths_of!(self)
    }

    /// The page of a memory map that the operation wrote back, by file and offset.
    pub fn page(&self) -> Option<(FileId, u64)> {
        match self {
            Op::Write {
                file,
                offset,
                by: By::Map,
                ..
            } => Some((*file, *offset)),
            _ => None,
        }
    }

    pub fn is_print(&self) -> bool {
        matches!(self, Op::Print { .. })
    }

    /// Whether reports give the operation a number. They do if it is a system call that changes
    /// files or makes them durable.
    pub fn is_numbered(&self) -> bool {
        !matches!(
            self,
            Op::Print { .. } | Op::Mode { .. } | Op::Write { by: By::Map, .. }
        )
    }
}

impl Recording {
    /// The recording, cut off after this many events.
    pub fn until(&self, events: usize) -> Recording {
        Recording {
            command: self.command.clone(),
            before: self.before.clone(),
            events: self.events[..events].to_vec(),
            details: self.details_until(events).to_vec(),
            spilled: self.spilled.clone(),
            data: self.data.clone(),
            auto_da_alloc: self.auto_da_alloc,
            stacks: self.stacks.clone(),
            owners: self.owners.clone(),
            notes: BTreeMap::new(),
            end: End::Stopped,
        }
    }

    /// Whether this records a store in the same process, not a separate program. Such a store makes
    /// its promises by calling a function, not by printing.
    pub fn is_of_library(&self) -> bool {
        self.command.is_empty()
    }

    pub(crate) fn has_locked(&self, path: &str) -> bool {
        self.notes.contains_key(&format!("{}{path}", LOCKED))
    }

    /// The verb that reports use for making a promise.
    pub fn promised(&self) -> &'static str {
        if self.is_of_library() {
            "acknowledged"
        } else {
            "printed"
        }
    }

    /// A hash of what was done to which files. When, by whom, and where in the source it was done
    /// does not count.
    pub fn fingerprint(&self) -> u64 {
        let mut hashed = Hashed::new(std::io::sink());
        let hasher = &mut hashed.hasher;
        hasher.update(format!("{:?}", self.before).as_bytes());
        for event in &self.events {
            hasher.update(format!("{:?}", event.op).as_bytes());
        }
        // Only the scratch file can fail, and then so does each search or save of the recording.
        let _ = self.copy_bytes_to(&mut hashed);
        let hasher = &mut hashed.hasher;
        for detail in self.details.iter().filter(|detail| !detail.is_stat()) {
            hasher.update(&serde_json::to_vec(detail).expect("a detail is plain data"));
        }
        hasher.digest()
    }

    /// The range of consecutive write-backs of mapped pages around `event`; empty if `event` is not
    /// one. The order in which the program changed these pages is unknown.
    pub fn written_back_with(&self, event: usize) -> Range<usize> {
        let is_page = |event: &&Event| event.op.page().is_some();
        let (before, from_here) = self.events.split_at(event);
        let end = event + from_here.iter().take_while(is_page).count();
        if end == event {
            return event..event;
        }
        let start = event - before.iter().rev().take_while(is_page).count();
        start..end
    }

    /// The number after the highest file number in use.
    pub fn next_file(&self) -> FileId {
        let before = self
            .before
            .iter()
            .filter_map(|existing| match existing.node {
                Node::File { file, .. } => Some(file),
                _ => None,
            });
        let files = before.chain(self.events.iter().filter_map(|event| event.op.file()));
        FileId(files.max().map_or(0, |FileId(last)| last + 1))
    }

    /// The number of each event, as reports print it and `kill --at` takes it: file operations
    /// count from 1. `None` for an event that has no number.
    pub fn numbers(&self) -> Vec<Option<u32>> {
        let mut last = 0;
        let numbers = self.events.iter().map(|event| {
            let is_new_call = event.op.is_numbered() && !event.continues;
            last += u32::from(is_new_call);
            event.op.is_numbered().then_some(last)
        });
        numbers.collect()
    }

    /// The final permissions and owners of each path that ever existed. A disk on which the
    /// recording is played has those of the moment: see [`crate::disk::SimFs::attributes`].
    pub fn rights(&self) -> Rights<'_> {
        Rights {
            modes: modes::modes(self),
            owners: &self.owners,
        }
    }

    /// Names the common operations that the recording lacks, and that a search thus can't test.
    pub fn never_happened(&self) -> Vec<&'static str> {
        let count =
            |is_kind: fn(&Op) -> bool| self.events.iter().filter(|e| is_kind(&e.op)).count();
        let renames = count(|op| matches!(op, Op::Rename { .. }));
        let truncations = count(|op| matches!(op, Op::SetLen { .. }));
        let deletions = count(|op| matches!(op, Op::Unlink { .. }));
        // A file from before the start counts too: a program may only read it, as gzip does.
        let old = self
            .before
            .iter()
            .filter(|old| matches!(old.node, Node::File { .. }));
        let files = old.count() + count(|op| matches!(op, Op::Create { .. }));
        let syncs = count(|op| matches!(op, Op::Sync { .. } | Op::SyncDir { .. } | Op::SyncAll));
        let happened = [
            ("a rename", renames > 0),
            ("a truncation", truncations > 0),
            ("a deletion", deletions > 0),
            ("a second file", files > 1),
            ("a sync", syncs > 0),
            ("an acknowledgement", count(Op::is_print) > 0),
        ];
        let never = happened.into_iter().filter(|(_, happened)| !happened);
        never.map(|(what, _)| what).collect()
    }

    /// The printed lines as text. See also [`Recording::printed_bytes`].
    pub fn printed(&self) -> impl Iterator<Item = &str> {
        self.events.iter().filter_map(|event| match &event.op {
            Op::Print { line } => Some(&**line),
            _ => None,
        })
    }
}
