#![doc = include_str!("../README.md")]
//!
//! One directory holds a log of entries, the hard state (term and vote) and the current snapshot. A
//! [`Store`] is opened in it. Submitting a batch returns a *ticket*, a sequence number to
//! wait for. [`Threads`] writes the batches, with one sync for all callers that wait.
//!
//! Where to begin: `docs/raft-log.md` shows with examples how to use the log under your own Raft;
//! [`node`] is a replica with the Raft of this crate; `docs/internals/format.md` describes the bytes of
//! each file and the order of file operations.
//!
//! # What is durable when
//!
//! | when this returns `Ok` | this survives a power cut |
//! |---|---|
//! | [`Store::open`], as a finished job | everything that its [`Report`](store::Report) states: log, hard state, snapshot; also the directory's own name |
//! | [`Store::submit`], [`Threads::append`], [`queue`](Threads::queue) | nothing yet; readers see it |
//! | [`Threads::wait`], or [`Store::persisted`] has reached the ticket | the batch and all before it: first its hard state, then its entries; the entries that they replaced never come back |
//! | [`Store::submit_unsynced`], [`Threads::append_unsynced`] | nothing, even when it is written, until [`Threads::sync`], a wait for its ticket or a later one, or the close; a power cut leaves a prefix of it |
//! | [`truncate_suffix`](Threads::truncate_suffix), then the wait | the truncation: no entry of the suffix comes back |
//! | [`save_snapshot`](Threads::save_snapshot) (`true`) | the snapshot; only after that does the cleaner remove what it covers |
//! | [`Threads::install`], or [`Install::outcome`](store::Install::outcome) is there | the snapshot; and, if the log did not have its last entry, the removal of the log |
//! | [`Cleaner::step`](store::Cleaner::step), [`Preallocator::step`](store::Preallocator::step) | nothing that is needed: even if a crash undoes their work, the next open has the same result |
//! | [`hint_commit`](Threads::hint_commit), [`CommitHintWriter::step`](store::CommitHintWriter::step) | perhaps the hint: it is never synced, and correct whether or not it survives |
//! | `Err` from a write or a sync | unknown: the store is *poisoned* (it acknowledges nothing more), and only the next open shows what is durable |
//! | `Stalled`: the disk is full | no change: the batch is kept, and tried again in a new segment. [`reserve_bytes`](Options::reserve_bytes) are held back for a snapshot, which makes room |
//! | [`Event::PutOff`] | no change: background work failed, and no acknowledgement depends on it |
//!
//! Acknowledged entries stay until a truncation removes them or a snapshot covers them. Of the
//! entries that were submitted but not acknowledged, a crash leaves a prefix, which may be empty.
//!
//! An open that refuses ([`Error::Corrupt`], [`Error::Version`], [`Error::Locked`]) has changed
//! nothing, and names the file, the offset and the remedy. Corruption in the middle of the log is
//! never cut off. A damaged tail that could have been durable is cut off and reported
//! ([`Report::ambiguous_tail`](store::Report)).
//!
//! # What the engine assumes of disks and filesystems
//!
//! - If a sync returns `Ok`, the data is durable, unless an earlier sync of the same file failed.
//!   After that neither a second sync nor a read proves anything, and the engine relies on
//!   neither. Names are different: after a failed sync of a directory, a later one covers them.
//! - A rename is atomic. It is durable after a sync of the directory, and so is a new name. The
//!   sync of a file does not make its name durable.
//! - A sector of 512 bytes is written completely or not at all. (Only the hard state and the
//!   commit hint depend on this. In the hard state, a write that stopped in the middle of a
//!   sector can be told from bit rot.)
//! - No order is assumed: writes that were not synced may reach the disk in any order, in part,
//!   or not at all. A file's size may change without its data, and unlinks may become durable at
//!   any time.
//! - New blocks may contain old data of other files.
//! - Bits rot, and writes go astray or are lost. Checksums find changed data. If a write at the
//!   very end of the log is lost, and nothing newer refers to it, the log can look as if it had
//!   always been shorter. (The commit hint makes this less likely.)
//! - Only one process at a time uses a directory. An advisory lock on `LOCK` ensures this, but
//!   network filesystems may not honour it.
//! - [`fs::OsFs`] is for Linux. On tmpfs nothing is durable; on overlayfs that depends on the
//!   upper layer's filesystem.
//!
//! # Features
//!
//! `tracing` adds `threads::Tracer`. Two features are for the simulator only: `mutants`, which
//! plants bugs, and `sometimes`, which counts how often the engine reaches marked places.
//! There is no feature for OpenRaft. Its stores are in the crate `afterimage-openraft`, so that
//! its hundred dependencies and alpha versions are only in the lock files of projects that use
//! it.

mod bytes;
mod commit_hint;
mod defensive;
mod dir;
pub mod entry;
pub mod format;
mod hard_state;
pub mod ids;
pub mod inspect;
pub mod job;
mod knob;
mod log;
mod membership;
#[cfg(test)]
mod model;
pub mod node;
mod options;
mod planted;
pub mod raft;
mod recovery;
pub mod repair;
pub mod rule;
mod shared;
mod snapshot;
pub mod sometimes;
pub mod store;
mod sync;
mod tasks;
pub mod threads;

pub use afterimage_host::{error, event, host};
pub use entry::{Entry, EntryId, EntryKind, EntryRef, HardState, SnapshotMeta};
pub use error::{Corruption, Error, Op, Result};
pub use event::{Event, Phase, Role, Why};
pub use host::{Env, Host};
pub use ids::{Index, NodeId, Term};
pub use job::{Job, Step};
pub use membership::Membership;
pub use store::{Batch, Options, Store};
pub use threads::Threads;

/// The filesystem that the engine is written against.
pub use afterimage_fs as fs;

#[cfg(not(target_os = "linux"))]
compile_error!(
    "afterimage relies on Linux's rules for fsync, fallocate and flock. \
     Build for a Linux target: in a container or a virtual machine on other systems."
);
