#![doc = include_str!("../README.md")]
#![warn(missing_docs)]

// `server` is the handle, and starts two halves. `net` runs on the runtime and only moves bytes.
// `workers` are the threads that share the `core`: the engine's node, and the calls that wait for
// it. `rt` is the only module that differs under `--cfg madsim`, which adds `simulation`.
mod activity;
mod addresses;
#[cfg(feature = "admin")]
mod admin;
mod backup;
mod buffers;
mod call;
mod caller;
mod client;
mod cluster;
mod compare;
mod config;
mod core;
mod correction;
mod deadline;
mod error;
mod found;
mod founding;
mod host;
mod identity;
mod machine;
mod net;
mod rt;
#[cfg(feature = "mutants")]
mod seeded_bug;
mod server;
#[cfg(madsim)]
pub mod simulation;
mod status;
mod telemetry;
#[cfg(feature = "tls")]
mod tls;
mod wire;
mod workers;

#[cfg(feature = "admin")]
pub use admin::Admin;
pub use afterimage_engine as engine;
pub use afterimage_engine::node::StateMachine;
pub use afterimage_engine::store::SnapshotSource;
pub use afterimage_engine::{Index, Membership, NodeId, Role, Term};
pub use backup::{Backup, Survivor};
pub use call::Freshness;
pub use client::{Client, Founded, SharedClient};
pub use compare::{Comparison, Verdict};
pub use config::{ClientConfig, Config, Observer, Security};
pub use error::Error;
pub use found::found;
pub use machine::{DiskMachine, InMemory, State};
#[cfg(feature = "mutants")]
pub use seeded_bug::break_rule;
pub use server::Server;
pub use status::{Leadership, MemberStatus, Metrics, Status};
#[cfg(feature = "tls")]
pub use tls::Tls;

/// The largest command or query, in bytes.
pub const REQUEST_BYTES_MAX: usize = 1 << 20;
/// The largest answer that a [`Client`] can receive, in bytes.
pub const ANSWER_BYTES_MAX: usize = 8 << 20;

/// Locks data that no panic can leave half changed.
fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex
        .lock()
        .unwrap_or_else(std::sync::PoisonError::into_inner)
}
