//! The fault hook: it sees each call of a recorded program before the call takes effect, and
//! decides what becomes of it.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::space::BLOCK;

/// Runs while the program waits. It must not access the recorded directory.
///
/// It is not asked about calls that fail or change nothing anyway, changes of modes, owners and
/// times, memory maps, the reading half of a copy within the kernel, and printed output.
pub type FaultHook = Box<dyn FnMut(&FileCall) -> Decision + Send>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Decision {
    Proceed,
    /// The call fails with this `errno`. Only a [`CallKind::Sync`] leaves an event then.
    Fail(i32),
    /// A write takes at most this many bytes, and at least one. Other calls proceed.
    Short(u64),
    /// The program is killed, with all its processes, and the call does not happen.
    Kill,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum CallKind {
    /// Of a file, with or without a name, a FIFO or a socket.
    Create,
    CreateDir,
    Symlink,
    Link,
    Rename,
    Unlink,
    RemoveDir,
    Write,
    SetLen,
    Allocate,
    /// Of a regular file. A write with `O_DSYNC` is followed by one.
    Sync,
    /// `sync_file_range`. It can't be made to fail with FUSE, which learns of it afterwards.
    SyncRange,
    SyncDir,
    /// `sync` or `syncfs`. As above.
    SyncAll,
    Read,
}

impl CallKind {
    /// The same words as [`Op::kind`](crate::recording::Op::kind).
    pub fn name(self) -> &'static str {
        match self {
            CallKind::Create => "create",
            CallKind::CreateDir => "mkdir",
            CallKind::Symlink => "symlink",
            CallKind::Link => "link",
            CallKind::Rename => "rename",
            CallKind::Unlink => "delete",
            CallKind::RemoveDir => "rmdir",
            CallKind::Write => "write",
            CallKind::SetLen => "truncate",
            CallKind::Allocate => "fallocate",
            CallKind::Sync => "fsync",
            CallKind::SyncRange => "sync_file_range",
            CallKind::SyncDir => "fsync directory",
            CallKind::SyncAll => "sync",
            CallKind::Read => "read",
        }
    }
}

/// A call that is about to take effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileCall {
    pub kind: CallKind,
    /// Relative to the recorded directory. For a rename, the old path.
    pub path: String,
    /// In words: `rename meta.tmp -> meta`.
    pub what: String,
    /// The operation number that the call gets if it leaves an event.
    pub number: u32,
    /// The number of events before the call.
    pub event: usize,
    /// The kernel has split one system call, and this is not its first piece.
    pub continues: bool,
    /// An index into the recording's stacks.
    pub stack: Option<u32>,
    /// Identifies the stack, also among different runs of the program.
    pub site: Option<u64>,
    /// The bytes of a read, write or allocation. For a truncation, `len` is the new length.
    pub offset: u64,
    pub len: u64,
    /// The blocks of 4096 bytes that the directory's files occupy.
    pub blocks_used: u64,
    pub blocks_added: u64,
    /// A write makes its file longer, and ends inside the file's last block. With other data before
    /// it, the same write would need a new block.
    pub(crate) appends_within_block: bool,
    /// The blocks of the file that the call would add, in order.
    pub(super) new_blocks: Vec<Range<u64>>,
}

impl FileCall {
    /// How many of a write's bytes fit if only this many blocks are free.
    pub fn bytes_within(&self, mut free_blocks: u64) -> u64 {
        for blocks in &self.new_blocks {
            if blocks.end - blocks.start > free_blocks {
                return ((blocks.start + free_blocks) * BLOCK).saturating_sub(self.offset);
            }
            free_blocks -= blocks.end - blocks.start;
        }
        self.len
    }
}
