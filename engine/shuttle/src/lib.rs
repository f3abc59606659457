//! Compiles the engine's source files a second time, with only the module [`sync`] replaced: here
//! the scheduler `shuttle` decides which thread runs next. This crate's tests try many
//! interleavings, deterministically, to find those in which a caller of `threads` waits forever.
//!
//! This is a crate and not a Cargo feature, because a feature would affect all tests of a build.

// The tests use only a part of the engine, and its documentation is checked in its own crate.
#![allow(
    dead_code,
    unused_imports,
    unused_macros,
    unexpected_cfgs,
    rustdoc::all
)]

#[path = "../../src/bytes.rs"]
mod bytes;
#[path = "../../src/commit_hint.rs"]
mod commit_hint;
#[path = "../../src/dir/mod.rs"]
mod dir;
#[path = "../../src/entry.rs"]
pub mod entry;
#[path = "../../src/error.rs"]
pub mod error;
#[path = "../../src/event.rs"]
pub mod event;
#[path = "../../src/format.rs"]
pub mod format;
#[path = "../../src/hard_state.rs"]
mod hard_state;
#[path = "../../src/host.rs"]
pub mod host;
#[path = "../../src/ids.rs"]
pub mod ids;
#[path = "../../src/inspect/mod.rs"]
pub mod inspect;
#[path = "../../src/job.rs"]
pub mod job;
#[path = "../../src/log/mod.rs"]
mod log;
#[path = "../../src/membership.rs"]
mod membership;
#[path = "../../src/node/mod.rs"]
pub mod node;
#[path = "../../src/options.rs"]
mod options;
#[path = "../../src/planted.rs"]
mod planted;
#[path = "../../src/raft/mod.rs"]
pub mod raft;
#[path = "../../src/recovery/mod.rs"]
mod recovery;
#[path = "../../src/report.rs"]
mod report;
#[path = "../../src/rule.rs"]
pub mod rule;
#[path = "../../src/shared/mod.rs"]
mod shared;
#[path = "../../src/snapshot/mod.rs"]
mod snapshot;
#[path = "../../src/sometimes.rs"]
pub mod sometimes;
#[path = "../../src/store/mod.rs"]
pub mod store;
mod sync;
#[path = "../../src/tasks/mod.rs"]
mod tasks;
#[path = "../../src/threads/mod.rs"]
pub mod threads;

pub use afterimage_fs as fs;
pub use entry::{Entry, EntryId, EntryKind, EntryRef, HardState, SnapshotMeta};
pub use error::{Corruption, Error, Op, Result};
pub use event::{Event, Phase, Role};
pub use host::{Env, Host};
pub use ids::{Index, NodeId, Term};
pub use job::{Job, Step};
pub use membership::Membership;
