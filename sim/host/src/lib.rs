#![doc = include_str!("../README.md")]

pub mod entry;
pub mod error;
pub mod event;
pub mod host;
pub mod ids;
pub mod job;
pub mod knob;
mod machine;
pub mod raft;
pub mod repair;
mod request;
pub mod store;

pub use entry::{Entry, EntryId, EntryKind, EntryRef, HardState, Membership, SnapshotMeta};
pub use error::{Corruption, Error, Op, Result};
pub use event::{Event, Phase, Role, Why};
pub use host::{Env, Host};
pub use ids::{Index, NodeId, Term};
pub use job::{Job, Step};
pub use machine::StateMachine;
pub use request::{Reply, Request, RequestKind};

/// The filesystem that a [`Host`] provides.
pub use afterimage_fs as fs;
