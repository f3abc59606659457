//! The limits on the connections that others open.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use afterimage_engine::rule::Rule;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit, oneshot};

use super::descriptors::Descriptors;
use crate::addresses::PEERS_MAX;
use crate::wire::WireError;
use crate::{NodeId, lock};

const HANDSHAKES_MAX: usize = 256;
/// The most guests that wait for their next call, and the most calls of guests.
const GUESTS_MAX: usize = 64;
const SHARED_CALLS_MAX: usize = 4096;

pub const TOO_MANY_CLIENTS: &str = "too many clients";

/// Ends when the connection must make room for another.
pub type Replaced = oneshot::Receiver<!>;

/// Connections that wait for the other side. A further one replaces the oldest, so that those which
/// never speak can't lock anybody out.
#[derive(Default)]
struct Pool(Mutex<Vec<oneshot::Sender<!>>>);

impl Pool {
    fn enter(&self, max: usize) -> Replaced {
        let mut slots = lock(&self.0);
        slots.retain(|slot| !slot.is_closed());
        if slots.len() >= max {
            slots.remove(0);
        }
        let (slot, replaced) = oneshot::channel();
        slots.push(slot);
        replaced
    }
}

/// Who has opened a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Party {
    Peer(NodeId),
    /// A member that calls for its own clients.
    Forwarder,
    /// It has come for a command or a read.
    Client,
    /// It has come for the status or a change.
    Operator,
}

pub enum Slot {
    Peer(NodeId, Replaced),
    Forwarder(Replaced),
    Client {
        _permit: OwnedSemaphorePermit,
    },
    /// All slots are taken, or its descriptor is reserved. It may ask for the status and make changes.
    Guest {
        is_reserved: bool,
    },
}

pub struct Slots {
    pub descriptors: Descriptors,
    handshakes: Pool,
    reserved_handshakes: Pool,
    guests_max: usize,
    forwarders: Pool,
    clients: Arc<Semaphore>,
    guests: Pool,
    guest_calls: Semaphore,
    /// The calls of all shared connections, beyond the first of each.
    pub shared_calls: Semaphore,
    peers: Mutex<BTreeMap<NodeId, oneshot::Sender<!>>>,
}

impl Slots {
    pub fn new(clients_max: usize, descriptors: Descriptors) -> Self {
        let guests_max = GUESTS_MAX.min(descriptors.guests_max());
        Slots {
            descriptors,
            guests_max,
            reserved_handshakes: Pool::default(),
            handshakes: Pool::default(),
            forwarders: Pool::default(),
            clients: Arc::new(Semaphore::new(clients_max.min(Semaphore::MAX_PERMITS))),
            guests: Pool::default(),
            guest_calls: Semaphore::new(guests_max),
            shared_calls: Semaphore::new(SHARED_CALLS_MAX),
            peers: Mutex::default(),
        }
    }

    /// Ends with the reason, when the handshake must make room for another.
    pub fn begin_handshake(&self, is_reserved: bool) -> impl Future<Output = WireError> {
        let (replaced, why) = if is_reserved {
            let replaced = (self.reserved_handshakes).enter(self.descriptors.handshakes_max());
            (replaced, "too many handshakes for its limit of open files")
        } else {
            (self.handshakes.enter(HANDSHAKES_MAX), "too many handshakes")
        };
        async move {
            let Err(_) = replaced.await;
            WireError::Refused(why.to_owned())
        }
    }

    pub fn admit(&self, party: Party, is_reserved: bool) -> Result<Slot, String> {
        if party == Party::Forwarder {
            return Ok(Slot::Forwarder(self.forwarders.enter(PEERS_MAX)));
        }
        let Party::Peer(peer) = party else {
            let may_be_guest = party != Party::Client && Rule::OperatorsNeedNoSlot.is_kept();
            let guest = may_be_guest.then_some(Slot::Guest { is_reserved });
            if is_reserved {
                return guest
                    .ok_or_else(|| format!("{TOO_MANY_CLIENTS} for its limit of open files"));
            }
            return (self.client().or(guest)).ok_or_else(|| TOO_MANY_CLIENTS.to_owned());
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

    pub fn client(&self) -> Option<Slot> {
        let permit = self.clients.clone().try_acquire_owned();
        permit.ok().map(|_permit| Slot::Client { _permit })
    }

    /// Lets a guest wait for its next call.
    pub fn wait_as_guest(&self) -> Replaced {
        self.guests.enter(self.guests_max)
    }

    pub fn guest_call(&self) -> Option<SemaphorePermit<'_>> {
        self.guest_calls.try_acquire().ok()
    }
}
