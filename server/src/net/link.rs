//! Sends messages to the peers. Each has its own queue and task, so a slow one delays no other.
//! Raft repeats what is lost, so a full queue or a broken connection just drops messages.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use afterimage_engine::repair::Envelope;
use tokio::sync::mpsc::{self, error::TryRecvError};
use tracing::{debug, info, warn};

use super::outlet::{Outlet, Rack, WRITE_BYTES};
use super::{Shared, Stream, connect_timed_out, handshake};
use crate::addresses::PEERS_MAX;
use crate::cluster::Origin;
use crate::wire::{Framed, WireError};
use crate::{Membership, NodeId, rt};

const QUEUE_MAX: usize = 256;
const BACKOFF_MIN: Duration = Duration::from_millis(5);

pub struct NewLink {
    to: NodeId,
    queue: mpsc::Receiver<Envelope>,
    rack: Arc<Rack>,
}

/// The sending ends of the queues. It never waits, and works outside the runtime.
pub struct Links {
    queues: BTreeMap<NodeId, (mpsc::Sender<Envelope>, Arc<Rack>)>,
    new: mpsc::Sender<NewLink>,
}

impl Links {
    pub fn new() -> (Links, mpsc::Receiver<NewLink>) {
        let (new, receiver) = mpsc::channel(PEERS_MAX);
        let queues = BTreeMap::new();
        (Links { queues, new }, receiver)
    }

    pub fn send(&mut self, shared: &Shared, messages: impl Iterator<Item = Envelope>) {
        let mut has_sent = false;
        for message in messages {
            let to = message.receiver();
            let link = self.open(to).then(|| &self.queues[&to]);
            if link.is_some_and(|(queue, rack)| rack.send(shared, message, queue)) {
                has_sent = true;
            } else {
                shared.counters.messages_dropped.add(1);
            }
        }
        for (_, rack) in self.queues.values().filter(|_| has_sent) {
            rack.flush();
        }
    }

    /// Connects to a peer, unless there is a link to it. Returns whether there is one now.
    pub fn open(&mut self, to: NodeId) -> bool {
        if !self.queues.contains_key(&to) {
            let (sender, queue) = mpsc::channel(QUEUE_MAX);
            let rack = Arc::<Rack>::default();
            let link = (sender, rack.clone());
            if self.new.try_send(NewLink { to, queue, rack }).is_err() {
                return false;
            }
            self.queues.insert(to, link);
        }
        true
    }

    /// Closes the links to all but the members and the leader, once their queues are empty.
    pub fn retain(&mut self, members: &Membership, leader: Option<NodeId>) {
        self.queues.retain(|id, _| {
            members.voters.contains(id) || members.learners.contains(id) || leader == Some(*id)
        });
    }
}

/// Connects at once, and again whenever there is something to send.
pub async fn run(
    shared: Arc<Shared>,
    NewLink {
        to,
        mut queue,
        rack,
    }: NewLink,
) {
    let (node, peer) = (shared.config.id.0, to.0);
    // A peer that has restarted hears from the leader before it starts an election.
    let backoff_max = shared.config.election_timeout / 4;
    let mut backoff = BACKOFF_MIN;
    let mut last_failure = None;
    let mut first = None;
    loop {
        let failure = match dial(&shared, to).await {
            Ok(connection) => {
                info!(node, peer, "connected to a peer");
                last_failure = None;
                let began = rt::now();
                let Err(failure) = send(&shared, connection, first, &mut queue, &rack).await else {
                    return;
                };
                if began.elapsed() > backoff_max {
                    backoff = BACKOFF_MIN;
                }
                failure.to_string()
            }
            Err(failure) => {
                shared.addresses.count_failure(to);
                // By the next attempt they would be outdated.
                let queued = std::iter::from_fn(|| queue.try_recv().ok()).take(QUEUE_MAX);
                shared
                    .counters
                    .messages_dropped
                    .add(first.into_iter().chain(queued).count() as u64);
                failure.to_string()
            }
        };
        if last_failure.as_ref() == Some(&failure) {
            debug!(node, peer, "still no connection to a peer: {failure}");
        } else {
            warn!(node, peer, "no connection to a peer: {failure}");
        }
        last_failure = Some(failure);
        rt::sleep(backoff).await;
        backoff = (2 * backoff).min(backoff_max);
        first = match queue.try_recv() {
            Ok(message) => Some(message),
            // A peer that starts later must be met before the first election too.
            Err(TryRecvError::Empty) if !shared.cluster.is_used() => None,
            Err(_) => match queue.recv().await {
                None => return,
                message => message,
            },
        };
    }
}

async fn dial(shared: &Shared, to: NodeId) -> Result<(Framed<Stream>, Origin), WireError> {
    let config = &shared.config;
    let Some(target) = shared.addresses.target(to) else {
        return Err(WireError::Refused("its address is not known".to_owned()));
    };
    let connect = handshake::connect_peer(shared, to, &target);
    let connected = rt::timeout(2 * config.election_timeout, connect).await;
    connected.unwrap_or_else(|_| Err(connect_timed_out(&target.address)))
}

/// Returns `Ok` once the queue is closed and empty.
async fn send(
    shared: &Shared,
    (framed, announced): (Framed<Stream>, Origin),
    first: Option<Envelope>,
    queue: &mut mpsc::Receiver<Envelope>,
    rack: &Rack,
) -> Result<(), WireError> {
    let (mut reader, writer) = framed.split();
    let mut next = first;
    // A link that was opened only for its handshake may stay unused.
    while next.is_none() {
        tokio::select! {
            biased;
            sign = reader.read() => drop(sign?),
            message = queue.recv() => match message {
                None => return Ok(()),
                message => next = message,
            },
        }
    }
    let write = async {
        let mut outlet = Outlet { writer, announced };
        while let Some(message) = next {
            outlet.push(shared, message);
            if outlet.writer.unflushed_bytes() >= WRITE_BYTES || queue.is_empty() {
                outlet.writer.flush().await?;
            }
            (outlet, next) = rack.wait(outlet, queue).await?;
        }
        Ok::<(), WireError>(())
    };
    // After a partition or a power cut, TCP alone may take minutes to give up or to resend.
    let expect_life = async {
        loop {
            let sign = rt::timeout(2 * shared.config.election_timeout, reader.read()).await;
            sign.unwrap_or(Err(WireError::TimedOut("without a sign of life")))?;
        }
    };
    tokio::select! {
        biased;
        ended = expect_life => ended,
        ended = write => ended,
    }
}
