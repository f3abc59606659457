//! Serves one connection that a client or a peer has opened. Whatever goes wrong ends only it.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tracing::{debug, warn};

use super::{Shared, Stream, handshake};
use crate::addresses::PEERS_MAX;
use crate::call::{Answer, Call};
use crate::rt::{self, TcpStream};
use crate::wire::{self, Framed, PeerMessage, WireError};
use crate::workers::Work;
use crate::{ANSWER_BYTES_MAX, NodeId, lock};

/// The most handshakes in progress. A further one replaces the oldest, so that connections which
/// never speak can't lock the peers out.
const HANDSHAKES_MAX: usize = 256;
/// How many election timeouts a handshake may take.
const HANDSHAKE_TIMEOUTS: u32 = 5;
/// A client's connection is closed if it takes longer to send a call, or to take an answer.
const CLIENT_IDLE: Duration = Duration::from_mins(1);

/// The limits on connections. Dropping a sender ends the connection that has its receiver.
pub struct Slots {
    handshakes: Mutex<Vec<oneshot::Sender<Infallible>>>,
    clients: Arc<Semaphore>,
    peers: Mutex<BTreeMap<NodeId, oneshot::Sender<Infallible>>>,
}

enum Slot {
    Client(OwnedSemaphorePermit),
    Peer(NodeId, oneshot::Receiver<Infallible>),
}

impl Slots {
    pub fn new(clients_max: usize) -> Self {
        Slots {
            handshakes: Mutex::default(),
            clients: Arc::new(Semaphore::new(clients_max.min(Semaphore::MAX_PERMITS))),
            peers: Mutex::default(),
        }
    }

    fn begin_handshake(&self) -> oneshot::Receiver<Infallible> {
        let mut handshakes = lock(&self.handshakes);
        handshakes.retain(|slot| !slot.is_closed());
        if handshakes.len() >= HANDSHAKES_MAX {
            handshakes.remove(0);
        }
        let (slot, replaced) = oneshot::channel();
        handshakes.push(slot);
        replaced
    }

    fn admit(&self, peer: Option<NodeId>) -> Result<Slot, String> {
        let Some(peer) = peer else {
            let permit = self.clients.clone().try_acquire_owned();
            return (permit.map(Slot::Client)).map_err(|_| "too many clients".to_owned());
        };
        let mut peers = lock(&self.peers);
        peers.retain(|id, slot| *id != peer && !slot.is_closed());
        if peers.len() >= PEERS_MAX {
            return Err("too many peers".to_owned());
        }
        let (slot, replaced) = oneshot::channel();
        peers.insert(peer, slot);
        Ok(Slot::Peer(peer, replaced))
    }
}

pub async fn serve(shared: Arc<Shared>, slots: Arc<Slots>, stream: TcpStream, from: SocketAddr) {
    let node = shared.config.id.0;
    let Err(reason) = converse(&shared, &slots, stream).await;
    if matches!(reason, WireError::Closed | WireError::Io(_)) {
        debug!(node, %from, "a connection ended: {reason}");
    } else {
        shared.counters.connections_refused.add(1);
        warn!(node, %from, "closed a connection: {reason}");
    }
}

async fn converse(
    shared: &Shared,
    slots: &Slots,
    stream: TcpStream,
) -> Result<Infallible, WireError> {
    let limit = HANDSHAKE_TIMEOUTS * shared.config.election_timeout;
    let accept = handshake::accept(shared, stream, |peer| slots.admit(peer));
    let (framed, slot) = tokio::select! {
        biased;
        _ = slots.begin_handshake() => Err(WireError::Refused("too many handshakes".to_owned())),
        accepted = rt::timeout(limit, accept) => {
            accepted.unwrap_or(Err(WireError::TimedOut("in the handshake")))
        }
    }?;
    match slot {
        Slot::Client(_permit) => serve_client(shared, framed).await,
        Slot::Peer(peer, replaced) => tokio::select! {
            biased;
            _ = replaced => Err(WireError::Closed),
            ended = serve_peer(shared, framed, peer) => ended,
        },
    }
}

async fn serve_client(
    shared: &Shared,
    mut framed: Framed<Stream>,
) -> Result<Infallible, WireError> {
    framed.allow(wire::CALL_BYTES_MAX);
    loop {
        let exchange = async {
            if framed.unflushed_bytes() > 0 {
                framed.flush().await?;
            }
            framed.receive::<Call>().await
        };
        let Ok(call) = rt::timeout(CLIENT_IDLE, exchange).await else {
            return Err(std::io::Error::other("the client is idle").into());
        };
        let answer = tokio::select! {
            biased;
            answer = shared.inbox.call(call?.0) => answer.map_err(|_| WireError::Closed)?,
            // Notices a client that has given up, and frees its slot.
            frame = framed.read() => {
                frame?;
                return Err(WireError::Refused("a call came before the last answer".to_owned()));
            }
        };
        let answer = match answer {
            Answer::Done(body) if body.len() > ANSWER_BYTES_MAX => {
                Answer::TooLarge(body.len() as u64)
            }
            answer => answer,
        };
        framed.push_with(&answer, &answer.fields());
    }
}

async fn serve_peer(
    shared: &Shared,
    mut framed: Framed<Stream>,
    peer: NodeId,
) -> Result<Infallible, WireError> {
    framed.allow(wire::FRAME_BYTES_MAX);
    let (mut reader, mut writer) = framed.split();
    // The core holds a clone of `refuse` with each message, and sends why it is invalid.
    let (refuse, mut refused) = tokio::sync::mpsc::channel(1);
    let receive = async {
        loop {
            let (message, _) = reader.receive::<PeerMessage>().await?;
            let work = Work::Message(message.between(peer, shared.config.id), refuse.clone());
            shared
                .inbox
                .send(work)
                .await
                .map_err(|_| WireError::Closed)?;
        }
    };
    let show_life = async {
        loop {
            rt::sleep(shared.config.election_timeout / 2).await;
            writer.push(&());
            writer.flush().await?;
        }
    };
    tokio::select! {
        biased;
        Some(why) = refused.recv() => Err(WireError::Refused(why)),
        ended = show_life => ended,
        ended = receive => ended,
    }
}
