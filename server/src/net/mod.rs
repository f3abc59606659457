//! The half of a server that runs on the runtime: connections and the clock's ticks.
//!
//! Each server opens one connection to each peer and only sends on it (`link`). What others open
//! is read in `inbound`.

mod handshake;
mod inbound;
mod link;

use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use tracing::warn;

pub use self::handshake::connect;
pub use self::link::{Links, NewLink};

use self::inbound::Slots;
use crate::Config;
use crate::addresses::Addresses;
use crate::rt::{self, Task, TcpListener};
use crate::status::Counters;
use crate::workers::{Inbox, Work};

pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// TCP, with or without TLS.
pub type Stream = Box<dyn Duplex>;

/// What all parts of one server share.
pub struct Shared {
    pub config: Config,
    pub addresses: Arc<Addresses>,
    pub counters: Arc<Counters>,
    pub inbox: Inbox,
    pub stop: CancellationToken,
}

/// Runs until the server stops. All its sockets are closed on return.
pub async fn run(shared: Arc<Shared>, listener: TcpListener, mut links: mpsc::Receiver<NewLink>) {
    let slots = Arc::new(Slots::new(shared.config.clients_max));
    let mut tasks = vec![Task::spawn(tick(shared.clone()))];
    loop {
        let task = tokio::select! {
            biased;
            () = shared.stop.cancelled() => break,
            Some(link) = links.recv() => Task::spawn(link::run(shared.clone(), link)),
            accepted = listener.accept() => match accepted {
                Ok((stream, from)) => {
                    Task::spawn(inbound::serve(shared.clone(), slots.clone(), stream, from))
                }
                // For example, no file descriptor is left until a connection ends.
                Err(error) => {
                    warn!(node = shared.config.id.0, "can't accept a connection: {error}");
                    rt::sleep(shared.config.tick()).await;
                    continue;
                }
            },
        };
        if tasks.len() == tasks.capacity() {
            tasks.retain(|task| !task.is_finished());
        }
        tasks.push(task);
    }
    drop(listener);
    for task in tasks {
        task.cancel().await;
    }
}

/// Sends each tick only after the one before was taken. A server that was held up thus does not
/// start an election before it has read the heartbeats that came meanwhile.
async fn tick(shared: Arc<Shared>) {
    loop {
        rt::sleep(shared.config.tick()).await;
        let (taken, wait) = oneshot::channel();
        if shared.inbox.send(Work::Tick(taken)).await.is_err() || wait.await.is_err() {
            return;
        }
    }
}
