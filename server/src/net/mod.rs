//! The half of a server that runs on the runtime: connections and the clock's ticks.
//!
//! Each server opens one connection to each peer and only sends on it (`link`). What others open
//! is read in `inbound`.

mod clients;
mod handshake;
mod inbound;
mod link;
mod slots;
mod throttle;
mod vet;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use tracing::warn;

pub use self::handshake::connect_client;
pub use self::link::{Links, NewLink};
pub use self::vet::Probe;

use self::slots::Slots;
use self::throttle::Throttle;
use crate::addresses::Addresses;
use crate::buffers::{Buffers, Held};
use crate::call::{Answer, Call};
use crate::cluster::{Cluster, Origin};
use crate::rt::{self, Task, TcpListener};
use crate::status::Counters;
use crate::wire::{Version, WireError};
use crate::workers::{Inbox, Work};
use crate::{Config, Error, NodeId, Status, lock};

const THROTTLE_PERIOD: Duration = Duration::from_secs(10);

pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// TCP, with or without TLS.
pub type Stream = Box<dyn Duplex>;

/// What all parts of one server share.
pub struct Shared {
    pub config: Config,
    pub addresses: Arc<Addresses>,
    pub cluster: Arc<Cluster>,
    pub buffers: Arc<Buffers>,
    pub counters: Arc<Counters>,
    pub inbox: Inbox,
    pub probes: mpsc::Sender<Probe>,
    pub warnings: Mutex<Throttle>,
    pub stop: CancellationToken,
}

impl Shared {
    /// Makes a call. A client's answer takes its memory from `buffers`. The error means that the
    /// call was not taken.
    pub async fn call(&self, call: Call, buffers: Option<&Arc<Buffers>>) -> Result<Held, Error> {
        let objection = match call.validate() {
            Ok(()) => vet::objection(self, &call).await?,
            Err(why) => Some(why),
        };
        match objection {
            Some(why) => Ok(Held(Answer::Refused(why), None)),
            None => self.inbox.call(call, buffers).await,
        }
    }

    pub async fn status(&self) -> Result<Status, Error> {
        match self.inbox.call(Call::Status, None).await?.0 {
            Answer::Status(status) => Ok(*status),
            _ => Err(Error::Stopped),
        }
    }

    /// Checks what a peer says about itself, and stops an unused server at a mismatch.
    fn meet(&self, peer: NodeId, origin: Option<&Origin>) -> Result<(), WireError> {
        let met = self.cluster.meet(peer, origin);
        if self.cluster.mismatch().is_some() {
            self.stop.cancel();
        }
        met.map_err(WireError::Incompatible)
    }

    /// For each message: the cluster may have switched since the handshake.
    fn check_version(&self, peer: NodeId, version: Version) -> Result<(), WireError> {
        match version {
            Version::V1 => (self.cluster.check_old(peer)).map_err(WireError::Incompatible),
            _ => Ok(()),
        }
    }
}

/// Runs until the server stops. All its sockets are closed on return.
pub async fn run(
    shared: Arc<Shared>,
    listener: TcpListener,
    mut links: mpsc::Receiver<NewLink>,
    mut probes: mpsc::Receiver<Probe>,
) {
    let slots = Arc::new(Slots::new(shared.config.clients_max));
    let mut tasks = vec![
        Task::spawn(tick(shared.clone())),
        Task::spawn(report_suppressed(shared.clone())),
    ];
    loop {
        let task = tokio::select! {
            biased;
            () = shared.stop.cancelled() => break,
            Some(link) = links.recv() => Task::spawn(link::run(shared.clone(), link)),
            Some(probe) = probes.recv() => Task::spawn(vet::probe(shared.clone(), probe)),
            accepted = listener.accept() => match accepted {
                Ok((stream, from)) => {
                    Task::spawn(inbound::serve(shared.clone(), slots.clone(), stream, from))
                }
                // For example, no file descriptor is left until a connection ends.
                Err(error) => {
                    if lock(&shared.warnings).allows(&error.to_string()) {
                        warn!(node = shared.config.id.0, "can't accept a connection: {error}");
                    }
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

async fn report_suppressed(shared: Arc<Shared>) {
    loop {
        rt::sleep(THROTTLE_PERIOD).await;
        let (node, count) = (shared.config.id.0, lock(&shared.warnings).end_period());
        if count > 0 {
            warn!(
                node,
                "suppressed {count} warnings about connections in {THROTTLE_PERIOD:?}"
            );
        }
    }
}

/// Sends each tick only after the one before was taken. A server that was held up thus does not
/// start an election before it has read the heartbeats that came meanwhile.
async fn tick(shared: Arc<Shared>) {
    loop {
        rt::sleep(shared.config.tick()).await;
        let (taken, wait) = oneshot::channel();
        if shared.inbox.send(Work::Tick(taken)).await.is_err() {
            return;
        }
        // A node that has met damage drops the tick, and is opened again.
        let _ = wait.await;
    }
}
