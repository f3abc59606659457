//! The errors of a store. A message names the file, the offset and the remedy, where there is one.

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use rustix::io::Errno;

use crate::ids::Index;

pub type Result<T, E = Error> = std::result::Result<T, E>;

/// An error of the engine. Cheap to clone, since a failed sync fails every
/// caller that waited for it.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    #[error("{op} {}: {source}", path.display())]
    Io {
        op: Op,
        path: PathBuf,
        source: Arc<io::Error>,
    },
    #[error("{} is corrupt at offset {offset}: {what}; `afterimage log verify` says what can be done", path.display())]
    Corrupt {
        path: PathBuf,
        offset: u64,
        what: Corruption,
    },
    #[error("entries before {first} are gone: a snapshot covers them")]
    Purged { first: Index },
    #[error("there is no entry after {last}")]
    Unavailable { last: Index },
    /// A reader has returned this entry, and a truncation has replaced it since.
    #[error(
        "entry {index} was read and has been replaced since; read again from the commit index on"
    )]
    Replaced { index: Index },
    /// A write or a sync failed. Only reopening the store shows what is durable.
    #[error("a write or a sync failed earlier; close the store and open it again")]
    Poisoned,
    #[error("{} is held by {holder}; stop that process, or open another directory", path.display())]
    Locked { path: PathBuf, holder: String },
    #[error("{} has format version {found}, this build knows up to {known}: use a newer build", path.display())]
    Version {
        path: PathBuf,
        found: u32,
        known: u32,
    },
    #[error("{} is not a log directory: there is no hard state, no snapshot, no segment in it", path.display())]
    NotALog { path: PathBuf },
    /// The member has stopped for good, because its state may differ from its cluster's. Its directory
    /// opens no more. Under its old ID it can join again, with an empty directory and an empty membership.
    #[error(
        "{}: this member's history has forked from its peers', because a disk has lost entries: it \
         may have committed entries that its peers never had. Move the directory away, and start the \
         member as one that joins: its peers then repair it",
        path.display()
    )]
    Forked { path: PathBuf },
    /// The caller broke the interface's rules (say, a gap between batches).
    #[error("wrong use of the store: {0}")]
    Misuse(&'static str),
}

impl Error {
    /// Whether a file is corrupt, unreadable or missing, so that a member can
    /// repair it. A file of another log or of another state
    /// machine is an operator's mistake, and no damage.
    pub fn is_damage(&self) -> bool {
        match self {
            Error::Corrupt { what, .. } => {
                !matches!(what, Corruption::Foreign | Corruption::State(_))
            }
            Error::Io { op: Op::Read, .. } => !self.is_shortage(),
            Error::Io {
                op: Op::Open,
                source,
                ..
            } => source.kind() == std::io::ErrorKind::NotFound,
            _ => false,
        }
    }

    /// There is already a file with the name that was to be created.
    pub fn exists(path: &std::path::Path) -> Self {
        Error::Io {
            op: Op::Create,
            path: path.to_owned(),
            source: Arc::new(io::ErrorKind::AlreadyExists.into()),
        }
    }

    /// Whether the system was short of something that may become available again: space, file
    /// descriptors or memory. Such an error does not endanger data that was written earlier.
    pub fn is_shortage(&self) -> bool {
        let Error::Io { source, .. } = self else {
            return false;
        };
        self.is_no_space()
            || source.kind() == io::ErrorKind::OutOfMemory
            || matches!(
                Errno::from_io_error(source),
                Some(Errno::MFILE | Errno::NFILE)
            )
    }

    /// Whether the disk or the user's quota was full. The store continues once there is space
    /// again.
    pub fn is_no_space(&self) -> bool {
        let Error::Io { source, .. } = self else {
            return false;
        };
        matches!(
            source.kind(),
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
        )
    }
}

/// The file operation that failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Op {
    Open,
    Create,
    Read,
    Write,
    Len,
    SetLen,
    Allocate,
    Sync,
    Rename,
    Unlink,
    List,
    CreateDir,
    SyncDir,
    Lock,
}

impl fmt::Display for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Op::Open => "open",
            Op::Create => "create",
            Op::Read => "read",
            Op::Write => "write",
            Op::Len => "len",
            Op::SetLen => "set_len",
            Op::Allocate => "allocate",
            Op::Sync => "sync",
            Op::Rename => "rename",
            Op::Unlink => "unlink",
            Op::List => "list",
            Op::CreateDir => "create_dir",
            Op::SyncDir => "sync_dir",
            Op::Lock => "lock",
        })
    }
}

/// The kind of damage in an [`Error::Corrupt`]. `docs/internals/format.md` describes the files.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Corruption {
    #[error("this file belongs to another log")]
    Foreign,
    #[error("bad segment header")]
    SegmentHeader,
    #[error("a record that was proven durable is bad")]
    DurableRecord,
    #[error("the records that the next segment continues are not here")]
    BrokenChain,
    #[error("entries {from} to {to} are missing")]
    Gap { from: Index, to: Index },
    /// The log is shorter than the commit index that was saved on disk (the commit hint).
    #[error("entries {from} to {to} were committed and durable, and the log ends before them")]
    Committed { from: Index, to: Index },
    #[error("bad snapshot header")]
    SnapshotHeader,
    #[error("bad snapshot data")]
    SnapshotData,
    /// The checksums are right, but the state machine can't decode the data: another state
    /// machine, or another version of it, has written it.
    #[error("the snapshot's data is not this state machine's: {0}")]
    State(String),
    #[error("both slots of the hard state are bad")]
    HardState,
    #[error("a slot of the hard state is bad, and may have held the vote")]
    HardStateSlot,
    #[error("the hard state is missing although there is a log or a snapshot")]
    NoHardState,
    /// No later record proves that the record was durable, but it may have been acknowledged.
    #[error(
        "a record at the end of the log is damaged in a way that a torn write does not explain"
    )]
    DamagedTail,
}
