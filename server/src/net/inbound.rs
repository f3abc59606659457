//! Serves one connection that a client or a peer has opened. Whatever goes wrong ends only it.

use std::net::SocketAddr;
use std::sync::Arc;

use afterimage_engine::Entry;
use tracing::{debug, warn};

use super::outlet::tells_readiness;
use super::slots::{Replaced, Slot, Slots};
use super::{Shared, Stream, clients, handshake};
use crate::cluster::Origin;
use crate::machine::Command;
use crate::rt::{self, TcpStream};
use crate::wire::{self, Field, Framed, WireError};
use crate::workers::Work;
use crate::{Index, NodeId, lock};

/// How many election timeouts a handshake may take.
const HANDSHAKE_TIMEOUTS: u32 = 5;

pub async fn serve(shared: Arc<Shared>, slots: Arc<Slots>, stream: TcpStream, from: SocketAddr) {
    let node = shared.config.id.0;
    let Err(reason) = converse(&shared, &slots, stream).await;
    if !matches!(reason, WireError::Closed | WireError::Io(_)) {
        shared.counters.connections_refused.add(1);
        if lock(&shared.warnings).allows(&reason.to_string()) {
            return warn!(node, %from, "closed a connection: {reason}");
        }
    }
    debug!(node, %from, "a connection ended: {reason}");
}

async fn converse(shared: &Shared, slots: &Slots, stream: TcpStream) -> Result<!, WireError> {
    let limit = HANDSHAKE_TIMEOUTS * shared.config.election_timeout;
    let is_reserved = slots.descriptors.is_reserved(rt::descriptor_of(&stream));
    let replaced = slots.begin_handshake(is_reserved);
    let accept = handshake::accept(shared, stream, replaced, |party| {
        slots.admit(party, is_reserved)
    });
    let accepted = rt::timeout(limit, accept).await;
    let (framed, slot, access) =
        accepted.unwrap_or(Err(WireError::TimedOut("in the handshake")))?;
    match slot {
        Slot::Peer(peer, replaced) => until(replaced, serve_peer(shared, framed, peer)).await,
        Slot::Forwarder(replaced) => {
            until(
                replaced,
                clients::serve_shared(shared, slots, framed, access),
            )
            .await
        }
        _slot if access.purpose.is_shared => {
            clients::serve_shared(shared, slots, framed, access).await
        }
        slot => clients::serve(shared, slots, framed, slot, access).await,
    }
}

async fn until(
    replaced: Replaced,
    serve: impl Future<Output = Result<!, WireError>>,
) -> Result<!, WireError> {
    tokio::select! {
        biased;
        _ = replaced => Err(WireError::Closed),
        ended = serve => ended,
    }
}

async fn serve_peer(
    shared: &Shared,
    mut framed: Framed<Stream>,
    peer: NodeId,
) -> Result<!, WireError> {
    framed.allow(wire::FRAME_BYTES_MAX);
    let (mut reader, mut writer) = framed.split();
    // The core holds a clone of `refuse` with each message, and sends why it is invalid.
    let (refuse, mut refused) = tokio::sync::mpsc::channel(1);
    let receive = async {
        loop {
            let frame = reader.read().await?;
            let (message, fields) = wire::decode_envelope(&frame, peer, shared.config.id)?;
            drop(frame);
            if let Some(origin) = Origin::from_fields(&fields)? {
                shared.meet(peer, &origin, /* is_leader */ false)?;
            }
            if tells_readiness(&message) {
                match fields.get(Field::ReadyUpto)? {
                    Some(index) => lock(&shared.peers_ready).insert(peer, Index(index)),
                    None => lock(&shared.peers_ready).remove(&peer),
                };
                shared.headways.hear(peer, &fields)?;
            }
            shared.headways.hear_need(&fields)?;
            while shared.cluster.must_store_id() {
                rt::sleep(shared.config.tick()).await;
            }
            notice_marker(shared, message.entries());
            let sent = shared
                .inbox
                .send(Work::Message(Box::new(message), refuse.clone()));
            sent.await.map_err(|_| WireError::Closed)?;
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

fn notice_marker(shared: &Shared, entries: &[Entry]) {
    let is_marker = |entry: &&Entry| matches!(Command::of_entry(entry), Some(Command::Compare(_)));
    if shared.config.compare_every.is_some()
        && let Some(marker) = entries.iter().rfind(is_marker)
    {
        shared.comparisons.note_marker(marker.index);
    }
}
