#![doc = include_str!("../README.md")]
#![warn(missing_docs)]

// `server` is the handle, and starts two halves. `net` runs on the runtime and only moves bytes.
// `workers` are four threads that share the `core`: the engine's node, and the calls that wait for
// it. `rt` is the only module that differs under `--cfg madsim`.
mod addresses;
mod call;
mod client;
mod config;
mod core;
mod error;
mod host;
mod identity;
mod machine;
mod net;
mod rt;
mod server;
mod status;
#[cfg(feature = "tls")]
mod tls;
mod wire;
mod workers;

pub use afterimage_engine as engine;
pub use afterimage_engine::node::StateMachine;
pub use afterimage_engine::store::SnapshotSource;
pub use afterimage_engine::{Index, Membership, NodeId, Role, Term};
pub use client::Client;
pub use config::{ClientConfig, Config, Observer, Security};
pub use error::Error;
pub use server::Server;
pub use status::{Metrics, Status};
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
