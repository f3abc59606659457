//! The kinds of file operations on the simulated disk, their trace records, and injectable faults.

use std::fmt;
use std::io;
use std::str::FromStr;

/// Defines an enum whose values have names in plans and traces. `$what` says what a value is, for
/// the error about an unknown name.
macro_rules! named_enum {
    ($(#[$doc:meta])* $enum:ident, $what:literal:
     $($(#[$value_doc:meta])* $value:ident $name:literal)*) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $enum {
            $($(#[$value_doc])* $value,)*
        }

        impl $enum {
            pub const ALL: [$enum; [$($name),*].len()] = [$($enum::$value),*];

            /// The name in plans and traces.
            pub fn as_str(self) -> &'static str {
                match self {
                    $($enum::$value => $name,)*
                }
            }
        }

        impl fmt::Display for $enum {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(self.as_str())
            }
        }

        impl FromStr for $enum {
            type Err = String;

            fn from_str(text: &str) -> Result<Self, String> {
                match text {
                    $($name => Ok($enum::$value),)*
                    _ => Err(format!("not {}: {text:?}", $what)),
                }
            }
        }
    };
}

named_enum! {
    /// The kind of a file operation. The order is part of the digests of traces, so new kinds must
    /// come last.
    OpKind, "a file operation":

    Open "open"
    Create "create"
    Read "read"
    Write "write"
    Len "len"
    SetLen "set_len"
    Allocate "allocate"
    Sync "sync"
    Rename "rename"
    Unlink "unlink"
    List "list"
    CreateDir "create_dir"
    SyncDir "sync_dir"
    Lock "lock"
    RemoveDir "remove_dir"
    Link "link"
    Symlink "symlink"
    Fifo "fifo"
    Socket "socket"
    Exchange "exchange"
    CreateUnnamed "tmpfile"
    SyncAll "sync_all"
    PunchHole "punch_hole"
    ZeroRange "zero_range"
    Collapse "collapse"
    Insert "insert"
}

impl OpKind {
    /// Whether the operation changes the disk's state or makes it durable. Only such operations
    /// have a number and crash points. A lock that has to create its file is first a `Create` and
    /// then a `Lock`.
    pub fn mutates(self) -> bool {
        !matches!(
            self,
            OpKind::Open | OpKind::Read | OpKind::Len | OpKind::List | OpKind::Lock
        )
    }
}

/// One file operation that was carried out (or failed).
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct OpRecord {
    /// Its number among the mutating operations since the process started, from 1. An operation
    /// that does not mutate has the number of the latest one that does.
    pub n: u64,
    pub kind: OpKind,
    /// A path relative to the disk's root; the root itself is `.`. For an operation on an open
    /// file, this is the name that the file has now.
    pub path: String,
    /// The new name of a rename or a link, or the second name of an exchange.
    pub to: Option<String>,
    pub offset: u64,
    /// Bytes read, written or reserved; for a set_len, the new length.
    pub len: u64,
    pub outcome: OpOutcome,
    /// The number of the file. Its path is not enough: two files may have the same name in turn.
    pub file: Option<u64>,
}

impl OpRecord {
    /// The name that it has given to a file. A new directory has none: asking whether one exists only
    /// saves its creation.
    pub fn new_name(&self) -> Option<&str> {
        match self.kind {
            _ if self.outcome != OpOutcome::Ok => None,
            OpKind::Create => Some(&self.path),
            _ => self.to.as_deref(),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum OpOutcome {
    Ok,
    /// An ordinary answer such as NotFound or AlreadyExists.
    Refused(io::ErrorKind),
    /// An injected fault.
    Injected(FaultKind),
    /// The power was cut before, during or right after the operation.
    Crash(CrashPoint),
    /// The operation was rejected, because its handle belongs to a process that has ended.
    Fenced,
}

named_enum! {
    /// A fault that is injected into an operation.
    FaultKind, "a disk fault":

    /// An I/O error. A write may leave some of its sectors, or zeros; a sync
    /// loses its pages, as [`FailedSync`](super::FailedSync) says.
    Eio "eio"
    /// No space left. A sync loses its pages as with `Eio`.
    Enospc "enospc"
    /// A read or write of fewer bytes than asked for, but at least one.
    Short "short"
    /// An I/O error that makes the filesystem read-only until the power is cut. Nothing that is
    /// pending reaches the disk any more, but reads still work.
    Erofs "erofs"
    /// An I/O error of an operation that was carried out nevertheless. For a read it is the same as
    /// `Eio`.
    EioDone "eio-done"
    /// A sync returns `Ok`, but one of its sectors never reaches the disk.
    Lost "lost"
    /// A sync returns `Ok`, but one of its sectors overwrites another one, of this file or of
    /// another.
    Misdirected "misdirected"
}

impl FaultKind {
    /// Whether the fault hits only syncs, and causes no error.
    pub fn is_latent(self) -> bool {
        matches!(self, FaultKind::Lost | FaultKind::Misdirected)
    }

    /// The name under which effects of this fault are counted.
    pub fn observed(self) -> &'static str {
        match self {
            FaultKind::Eio => "disk-eio",
            FaultKind::Enospc => "disk-full",
            FaultKind::Short => "disk-short",
            FaultKind::Erofs => "disk-read-only",
            FaultKind::EioDone => "disk-eio-done",
            FaultKind::Lost => "lost-write",
            FaultKind::Misdirected => "misdirected-write",
        }
    }
}

named_enum! {
    /// Where in the operation the power is cut.
    CrashPoint, "a crash point":

    Before "before"
    /// In the middle: some sectors of a write reached the cache, or some of the effects that a sync
    /// covers became durable. An atomic operation is done or not done.
    Mid "mid"
    /// Done, but the caller never learns of it.
    After "after"
}
