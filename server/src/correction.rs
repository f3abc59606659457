//! A server without entries may have a wrong idea of its cluster. It has guessed the founders from
//! its settings, or has believed the first peer that called, which may be left from a lost cluster.
//!
//! `cluster.rs` decides on a correction. That ends all connections, because their handshakes no
//! longer hold. `workers/identity.rs` then changes the directory, and the node is opened again.

use std::sync::Mutex;

use tokio::sync::RwLock;
use tokio_util::sync::CancellationToken;

use crate::lock;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Correction {
    /// These are the founders. Without any, the server goes on as a joiner.
    Founders(Vec<u64>),
    /// The server forgets its peers and its term, and joins the cluster with this ID.
    Cluster(u64),
}

#[derive(Debug, Default)]
pub struct Corrections {
    state: Mutex<State>,
    /// Each connection holds it for reading.
    connections: RwLock<()>,
}

#[derive(Debug, Default)]
struct State {
    pending: Option<Correction>,
    disconnect: CancellationToken,
    has_finished_any: bool,
}

impl Corrections {
    pub fn begin(&self, correction: Correction) {
        let mut state = lock(&self.state);
        state.pending.get_or_insert(correction);
        state.disconnect.cancel();
    }

    pub fn pending(&self) -> Option<Correction> {
        lock(&self.state).pending.clone()
    }

    /// Runs a connection until it ends, or a correction begins.
    pub async fn interrupt(&self, connection: impl Future<Output = ()>) {
        let _open = self.connections.read().await;
        let disconnect = lock(&self.state).disconnect.clone();
        disconnect.run_until_cancelled(connection).await;
    }

    /// After this, no message arrives until `finish`.
    pub async fn disconnected(&self) {
        drop(self.connections.write().await);
    }

    pub fn finish(&self) {
        *lock(&self.state) = State {
            has_finished_any: true,
            ..State::default()
        };
    }

    pub fn has_finished_any(&self) -> bool {
        lock(&self.state).has_finished_any
    }
}
