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

#[path = "../../src"]
mod engine {
    pub mod bytes;
    pub mod commit_hint;
    pub mod defensive;
    pub mod dir;
    pub mod entry;
    pub mod format;
    pub mod hard_state;
    pub mod ids;
    pub mod inspect;
    pub mod job;
    pub mod knob;
    pub mod log;
    pub mod membership;
    pub mod node;
    pub mod options;
    pub mod planted;
    pub mod raft;
    pub mod recovery;
    pub mod repair;
    pub mod rule;
    pub mod shared;
    pub mod snapshot;
    pub mod sometimes;
    pub mod store;
    pub mod tasks;
    pub mod threads;
}
mod sync;

pub use engine::*;

pub use afterimage_fs as fs;
pub use afterimage_host::{error, event, host};
pub use entry::{Entry, EntryId, EntryKind, EntryRef, HardState, SnapshotMeta};
pub use error::{Corruption, Error, Op, Result};
pub use event::{Event, Phase, Role};
pub use host::{Env, Host};
pub use ids::{Index, NodeId, Term};
pub use job::{Job, Step};
pub use membership::Membership;
