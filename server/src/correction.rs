//! A server without entries may have to exchange its store for a new one: when it becomes a founder,
//! and when it has believed the first peer that called, which was left from a lost cluster.
//!
//! `cluster.rs` decides on a correction. That ends all connections, because their handshakes no
//! longer hold. `workers/identity.rs` then changes the directory, and the node is opened again.

use std::sync::Mutex;

use tokio::sync::RwLock;
use tokio_util::sync::CancellationToken;

use crate::founding::Tickets;
use crate::lock;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Correction {
    /// The server becomes one of these founders, and so leaves the doubt of its empty directory.
    Found(Tickets),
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
        *lock(&self.state) = State::default();
    }
}
