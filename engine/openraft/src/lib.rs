//! OpenRaft's log storage and snapshot store on Afterimage's engine.
//!
//! [`LogStore`] is OpenRaft's `RaftLogStorage`. [`StateMachine`] is its `RaftStateMachine`, around
//! a [`Machine`] that you write. Each has a directory of its own, in the engine's format
//! (`docs/internals/format.md`), with the engine's promises for crashes.
//!
//! **Damage** makes an open or a read fail, also in the last record of the log. Remove such a member
//! from the cluster, and add it again under a new ID: OpenRaft would let it vote on an empty
//! directory. In the last synced batch, damage that zeroes or removes bytes
//! looks like a torn write and is cut off. The loss of the newest segment is noticed
//! only with a commit hint.
//!
//! **Versions.** This crate needs OpenRaft 0.10.2 or a later 0.10. The data on disk has a version of
//! its encoding (see `payload`), separate from the engine's version. Data of a newer version is
//! refused with an error that names it.
//!
//! **When data is durable.** When `append` calls its callback with `Ok`, the entries were synced.
//! `save_vote`, `truncate_after` and `purge` return when their change is durable, and so do
//! building and installing a snapshot. Writes keep the order of the calls, for votes and entries
//! alike. After a failed write or sync every later call fails until the directory is opened again,
//! because it is unknown what is durable.
//!
//! **Nothing blocks the runtime.** One thread writes and syncs the log, and another calls the
//! callbacks. Other file operations go through the runtime's `spawn_blocking`. Only
//! [`LogStore::open`], [`StateMachine::open`] and dropping the last handle of a log do their I/O on
//! the calling thread.
//!
//! **The committed log id** is not stored, unless `Options::commit_hint_every` asks for a hint of
//! it. Without a hint, `read_committed` is `None`. After a restart the state machine then stays at
//! its last snapshot until the node hears of the cluster's commit index. With a hint, it continues
//! at once, except for the last entries that the hint does not cover. In both cases, call
//! `Raft::wait_for_recovery` before you serve reads.
//!
//! **Why this is a separate crate**, and not a feature `openraft` of the engine: the dependencies
//! of a feature are in every user's lock file, and OpenRaft's releases would decide when the engine
//! needs a new version.
//!
//! **One leader per term.** The engine identifies an entry by index and term, so the leader id must
//! be OpenRaft's `leader_id_std`. [`Config`] requires it.
//!
//! ```no_run
//! use std::{path::Path, sync::Arc};
//! use afterimage_engine::{Host, fs::OsFs, store::Options, threads::SystemEnv};
//! use afterimage_openraft::LogStore;
//!
//! openraft::declare_raft_types!(
//!     pub Types:
//!         D = String,
//!         R = String,
//!         LeaderId = openraft::impls::leader_id_std::LeaderId<Self::Term, Self::NodeId>,
//!         AsyncRuntime = openraft_rt_tokio::TokioRuntime,
//! );
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let host = Host { fs: Arc::new(OsFs), env: Arc::new(SystemEnv::unobserved()?) };
//! let log = LogStore::<Types>::open(host, Path::new("log"), Options::default())?;
//! let config = afterimage_openraft::safe(openraft::Config::default())?;
//! # Ok(())
//! # }
//! ```

mod completions;
mod config;
mod error;
mod log_driver;
mod log_reader;
mod log_store;
mod machine;
mod payload;
mod safe;
mod snapshot_data;
mod snapshot_store;
mod vote;

pub use config::{Config, LogId, position};
pub use log_reader::LogReader;
pub use log_store::{LogStore, Stepper};
pub use machine::{Machine, SnapshotBuilder, StateMachine};
pub use safe::safe;
pub use snapshot_data::SnapshotData;
pub use snapshot_store::SnapshotStore;
