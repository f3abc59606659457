//! The simulated clients. Each retries its current operation, at other members if need be, until it
//! is answered. Members recognise a retry by its client and sequence number, so that it is applied
//! at most once; if they can't, the client puts a new value instead.
//! The world's event loop calls `handle_client` for each `ClientEvent`.

use afterimage_host::{NodeId, Reply, Request};

use super::{Hooks, ProtocolEvent, ProtocolRun};
use crate::execute::world::Members;
use crate::model::kv::{self, Operation};
use crate::model::member::Input;
use crate::model::plan::Workload;
use crate::model::trace::TraceEvent;
use crate::model::walkthrough::events::About;
use crate::rng::{SimRng, hash};

/// The one-way latency between a client and a member.
const CLIENT_LATENCY_US: u64 = 300;
/// The time until a client repeats a request that a member refused.
const REFUSED_RETRY_US: u64 = 20_000;
/// The time until a client repeats a request whose outcome the member does not know.
const UNKNOWN_RETRY_US: u64 = 10_000;
/// The longest that a client's timeout grows to.
const PATIENCE_MS: u64 = 1000;
/// One more client writes when the faults end, and another after an accepted loss.
pub const LAST_WRITERS: u32 = 2;

/// An event at one client. Events of an outdated `Attempt` or `sequence` are ignored.
#[derive(Debug)]
pub enum ClientEvent {
    /// The client begins its next operation.
    Invoke,
    /// The client sends its current operation again.
    Retry,
    /// The request reaches a member.
    Arrive(NodeId, Attempt),
    /// A copy of a request reaches a member, perhaps long after the answer.
    ArriveLate(NodeId, Box<Request>),
    Timeout(Attempt),
    Reply {
        node: NodeId,
        sequence: u64,
        reply: Reply,
    },
}

/// Counts how often a client has sent a request, repetitions included.
type Attempt = u64;

#[derive(Debug)]
pub(super) struct Client {
    pub id: u64,
    /// Counts its operations.
    pub sequence: u64,
    /// The operation that waits for its answer.
    pub outstanding: Option<Request>,
    attempt: Attempt,
    /// The member that gave the last answer, or that was last named as the leader.
    pub leader: Option<NodeId>,
    /// Whether it never writes.
    is_reader: bool,
    rng: SimRng,
    puts: u64,
    /// The puts that it has given up on a timeout since the faults ended. Each lengthens its timeout,
    /// and an overdue client gets the longest.
    given_up: u64,
    /// The repeated requests that members have worked off since then, after the first answer.
    pub surplus_answers: u64,
}

impl Client {
    pub fn new(seed: u64, id: u64, is_reader: bool) -> Self {
        Client {
            id,
            sequence: 0,
            outstanding: None,
            attempt: 0,
            leader: None,
            is_reader,
            rng: SimRng::new(hash(&[seed, id]), "client"),
            puts: 0,
            given_up: 0,
            surplus_answers: 0,
        }
    }

    /// Draws the next operation, and how many bytes of padding a put carries.
    pub fn draw(&mut self, workload: &Workload) -> (Operation, usize) {
        let key = self.rng.below(u64::from(workload.keys.max(1))) as u32;
        if self.is_reader || self.rng.chance(workload.reads) {
            return (Operation::Get { key }, 0);
        }
        let padding = self.rng.between(0, u64::from(workload.value_bytes_max));
        (self.put(key), padding as usize)
    }

    /// A put of a value that no other operation of the run writes, so that the checkers can tell
    /// what a read has seen.
    pub fn put(&mut self, key: u32) -> Operation {
        self.puts += 1;
        Operation::Put {
            key,
            value: (self.id << 32) | self.puts,
        }
    }

    pub fn think_us(&mut self, workload: &Workload) -> u64 {
        self.rng.between(0, workload.think_ms_max * 1000)
    }

    /// The member to ask: the supposed leader, or a random one.
    pub fn target(&mut self, machines: u64) -> NodeId {
        match self.leader {
            Some(id) if id.0 >= 1 && id.0 <= machines => id,
            _ => NodeId(1 + self.rng.below(machines)),
        }
    }

    /// The request that waits for its answer, if this attempt is the latest.
    fn request_of(&self, attempt: Attempt) -> Option<&Request> {
        self.outstanding
            .as_ref()
            .filter(|_| self.attempt == attempt)
    }
}

impl<H: Hooks> ProtocolRun<H> {
    pub(super) fn handle_client(&mut self, index: usize, event: ClientEvent) {
        match event {
            ClientEvent::Invoke => {
                // Once the faults have ended, no new load is generated, so the cluster can settle.
                if !self.world.is_healed() {
                    let (operation, padding) = self.clients[index].draw(&self.world.plan.workload);
                    self.invoke(index, operation, padding);
                }
            }
            ClientEvent::Retry => self.retry(index),
            ClientEvent::Arrive(node, attempt) => {
                if let Some(request) = self.clients[index].request_of(attempt).cloned() {
                    self.copy_put(index, node, &request);
                    self.deliver_request(node, request);
                }
            }
            ClientEvent::ArriveLate(node, request) => {
                if !self.world.is_healed() {
                    self.deliver_request(node, *request);
                }
            }
            ClientEvent::Timeout(attempt) => {
                // The time limit to converge must not depend on luck: a client might choose
                // members that stay down, again and again. So once the faults are over, it is told
                // the leader.
                let leader = self.leader().filter(|_| self.world.is_healed());
                let gives_up = self.world.is_healed() && !self.protocol.deduplicates;
                let client = &mut self.clients[index];
                if client.request_of(attempt).is_some() {
                    client.leader = leader;
                    client.given_up += u64::from(gives_up);
                    self.retry(index);
                }
            }
            ClientEvent::Reply {
                node,
                sequence,
                reply,
            } => self.receive_reply(index, node, sequence, reply),
        }
    }

    fn deliver_request(&mut self, node: NodeId, request: Request) {
        if self.world.machine(node).is_up() {
            self.observe_request(node, &request);
            self.handle(node, Input::Request(request));
        }
    }

    /// A step that holds copies of all messages to a member also holds those of its clients' puts.
    /// Only a member that keeps the client's contract has to recognise them.
    fn copy_put(&mut self, index: usize, node: NodeId, request: &Request) {
        if self.protocol.keeps_client_contract
            && let Some(held_us) = self.copies_held_for(node)
            && self.protocol.deduplicates
            && let Some(Operation::Put { .. }) = Operation::of(request)
        {
            let event = ClientEvent::ArriveLate(node, Box::new(request.clone()));
            self.world
                .queue_in(held_us, ProtocolEvent::Client { index, event });
        }
    }

    pub fn invoke(&mut self, index: usize, operation: Operation, padding: usize) {
        let (kind, mut body) = kv::encode(&operation, padding);
        if H::pads_with_zeros(self) && matches!(operation, Operation::Put { .. }) {
            let padding_at = body.len() - padding;
            body[padding_at..].fill(0);
        }
        let client = &mut self.clients[index];
        client.sequence += 1;
        client.outstanding = Some(Request {
            client: client.id,
            sequence: client.sequence,
            kind,
            body,
        });
        let invoke = TraceEvent::Invoke {
            client: client.id,
            sequence: client.sequence,
            kind,
            operation,
        };
        self.record(None, invoke);
        self.send_request(index);
    }

    /// The client repeats its call at this member now. `client` is its id, which counts from 1.
    pub(super) fn redirect(&mut self, client: u64, node: NodeId) {
        let index = client as usize - 1;
        self.clients[index].leader = Some(node);
        // A client that gives each put up sooner than a round trip would never see an answer.
        if !self.protocol.deduplicates {
            self.clients[index].given_up = PATIENCE_MS;
        }
        self.retry(index);
    }

    fn retry(&mut self, index: usize) {
        let may_repeat = self.protocol.deduplicates;
        let client = &mut self.clients[index];
        if !may_repeat
            && let Some(request) = &client.outstanding
            && let Some(Operation::Put { key, .. }) = Operation::of(request)
        {
            let put = client.put(key);
            return self.invoke(index, put, /* padding */ 0);
        }
        self.send_request(index);
    }

    /// Sends the outstanding operation, for the first time or again.
    fn send_request(&mut self, index: usize) {
        let machines = self.world.machines.len() as u64;
        let client = &mut self.clients[index];
        let node = client.target(machines);
        if client.outstanding.is_none() {
            return;
        }
        client.attempt += 1;
        let arrive = ClientEvent::Arrive(node, client.attempt);
        let timeout = ClientEvent::Timeout(client.attempt);
        // Each new value is new load, and clients with a short timeout could keep the log from ever
        // catching up. So they wait longer each time.
        let timeout_ms = self.world.plan.workload.timeout_ms.max(1);
        let timeout_us =
            (timeout_ms * (1 + client.given_up)).min(timeout_ms.max(PATIENCE_MS)) * 1000;
        for (delay_us, event) in [(CLIENT_LATENCY_US, arrive), (timeout_us, timeout)] {
            self.world
                .queue_in(delay_us, ProtocolEvent::Client { index, event });
        }
    }

    /// A member answers a client. `client` is its id, which counts from 1.
    pub(super) fn send_reply(&mut self, node: NodeId, client: u64, sequence: u64, reply: Reply) {
        if let (Some(walkthrough), Reply::Done(_)) = (self.world.recorder.walkthrough(), &reply) {
            walkthrough.answer(node, (client, sequence));
        }
        self.observe_reply(node, (client, sequence), &reply);
        let event = ClientEvent::Reply {
            node,
            sequence,
            reply,
        };
        let index = client as usize - 1;
        self.world
            .queue_in(CLIENT_LATENCY_US, ProtocolEvent::Client { index, event });
    }

    fn receive_reply(&mut self, index: usize, node: NodeId, sequence: u64, reply: Reply) {
        let was_work = self.world.is_healed() && !matches!(reply, Reply::NotLeader { .. });
        let client = &mut self.clients[index];
        if client.sequence != sequence || client.outstanding.is_none() {
            let repeats = client.attempt.saturating_sub(client.sequence);
            client.surplus_answers = repeats.min(client.surplus_answers + u64::from(was_work));
            return; // another attempt was answered first
        }
        let (delay_us, event) = match &reply {
            Reply::Done(_) => {
                client.outstanding = None;
                client.leader = Some(node);
                (
                    client.think_us(&self.world.plan.workload),
                    ClientEvent::Invoke,
                )
            }
            Reply::NotLeader { leader } => {
                client.leader = *leader;
                (REFUSED_RETRY_US, ClientEvent::Retry)
            }
            Reply::Unknown => (UNKNOWN_RETRY_US, ClientEvent::Retry),
        };
        if let Reply::Done(_) = reply {
            let done = TraceEvent::Reply {
                client: client.id,
                sequence,
                reply,
            };
            self.world.recorder.annotate(About::AnsweredBy(node));
            self.record(None, done);
        }
        self.world
            .queue_in(delay_us, ProtocolEvent::Client { index, event });
    }
}
