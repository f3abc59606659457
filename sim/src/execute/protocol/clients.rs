//! The simulated clients. Each retries its current operation, at other members if need be, until it
//! is answered. Members recognise a retry by its client and sequence number, so that it is applied
//! at most once; if they can't, the client puts a new value instead.
//! The world's event loop calls [`Clients::handle`] for each `ClientEvent`.

use afterimage_host::{NodeId, Reply, Request};

use super::{ClusterWorld, Hooks, ProtocolEvent};
use crate::check::Fact;
use crate::model::Plan;
use crate::model::kv::{self, Operation};
use crate::model::plan::Workload;
use crate::model::protocol::Protocol;
use crate::model::trace::TraceEvent;
use crate::model::walkthrough::events::About;
use crate::rng::{SimRng, hash};

const START_US: u64 = 100_000;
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
struct Client {
    id: u64,
    /// Counts its operations.
    sequence: u64,
    /// The operation that waits for its answer.
    outstanding: Option<Request>,
    attempt: Attempt,
    /// The member that gave the last answer, or that was last named as the leader.
    leader: Option<NodeId>,
    /// Whether it never writes.
    is_reader: bool,
    rng: SimRng,
    puts: u64,
    /// The puts that it has given up on a timeout since the faults ended. Each lengthens its timeout,
    /// and an overdue client gets the longest.
    given_up: u64,
    /// The repeated requests that members have worked off since then, after the first answer.
    surplus_answers: u64,
}

impl Client {
    fn new(seed: u64, id: u64, is_reader: bool) -> Self {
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
    fn draw(&mut self, workload: &Workload) -> (Operation, usize) {
        let key = self.rng.below(u64::from(workload.keys.max(1))) as u32;
        if self.is_reader || self.rng.chance(workload.reads) {
            return (Operation::Get { key }, 0);
        }
        let padding = self.rng.between(0, u64::from(workload.value_bytes_max));
        (self.put(key), padding as usize)
    }

    /// A put of a value that no other operation of the run writes, so that the checkers can tell
    /// what a read has seen.
    fn put(&mut self, key: u32) -> Operation {
        self.puts += 1;
        Operation::Put {
            key,
            value: (self.id << 32) | self.puts,
        }
    }

    fn think_us(&mut self, workload: &Workload) -> u64 {
        self.rng.between(0, workload.think_ms_max * 1000)
    }

    /// The member to ask: the supposed leader, or a random one.
    fn target(&mut self, machines: u64) -> NodeId {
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

/// A client's ID is its place here, counted from 1.
pub struct Clients {
    all: Vec<Client>,
    may_repeat_puts: bool,
    copies_puts: bool,
    pads_with_zeros: bool,
}

impl Clients {
    pub fn new(plan: &Plan, protocol: &Protocol, pads_with_zeros: bool) -> Self {
        let writers = u64::from(plan.workload.clients);
        let ids = 1..=writers + u64::from(plan.workload.readers);
        Clients {
            all: ids
                .map(|id| Client::new(plan.seed, id, id > writers))
                .collect(),
            may_repeat_puts: protocol.deduplicates,
            copies_puts: protocol.keeps_client_contract,
            pads_with_zeros,
        }
    }

    pub fn start<H: Hooks>(&self, world: &mut ClusterWorld<H>) {
        for index in 0..self.all.len() {
            let event = ClientEvent::Invoke;
            world.queue_in(START_US, ProtocolEvent::Client { index, event });
        }
    }

    /// One more client writes, to show that the cluster makes progress.
    pub fn write_once_more<H: Hooks>(&mut self, world: &mut ClusterWorld<H>) {
        let id = self.all.len() as u64 + 1;
        let mut client = Client::new(world.plan.seed, id, /* is_reader */ false);
        let operation = client.put(/* key */ 0);
        self.all.push(client);
        self.invoke(world, self.all.len() - 1, operation, /* padding */ 0);
    }

    /// How many operations they have begun.
    pub fn operations(&self) -> u64 {
        self.all.iter().map(|client| client.sequence).sum()
    }

    /// The members that they take for the leader.
    pub(crate) fn supposed_leaders(&self) -> impl Iterator<Item = NodeId> {
        self.all.iter().filter_map(|client| client.leader)
    }

    /// The repeated requests that members have worked off since the faults ended.
    pub(crate) fn surplus_answers(&self) -> u64 {
        self.all.iter().map(|client| client.surplus_answers).sum()
    }

    /// The client and the sequence number of an operation that waits for its answer.
    pub fn unanswered(&self) -> Option<(u64, u64)> {
        let waiting = self
            .all
            .iter()
            .find(|client| client.outstanding.is_some())?;
        Some((waiting.id, waiting.sequence))
    }

    /// Returns the request that reaches a member, if one does. `leader` is needed only for a timeout.
    pub fn handle<H: Hooks>(
        &mut self,
        world: &mut ClusterWorld<H>,
        index: usize,
        event: ClientEvent,
        leader: Option<NodeId>,
    ) -> Option<(NodeId, Request)> {
        match event {
            ClientEvent::Invoke => {
                // Once the faults have ended, no new load is generated, so the cluster can settle.
                if !world.is_healed() {
                    let (operation, padding) = self.all[index].draw(&world.plan.workload);
                    self.invoke(world, index, operation, padding);
                }
            }
            ClientEvent::Retry => self.retry(world, index),
            ClientEvent::Arrive(node, attempt) => {
                if let Some(request) = self.all[index].request_of(attempt).cloned() {
                    self.copy_put(world, index, node, &request);
                    return Some((node, request));
                }
            }
            ClientEvent::ArriveLate(node, request) => {
                if !world.is_healed() {
                    return Some((node, *request));
                }
            }
            ClientEvent::Timeout(attempt) => {
                // The time limit to converge must not depend on luck: a client might choose
                // members that stay down, again and again. So once the faults are over, it is told
                // the leader.
                let leader = leader.filter(|_| world.is_healed());
                let gives_up = world.is_healed() && !self.may_repeat_puts;
                let client = &mut self.all[index];
                if client.request_of(attempt).is_some() {
                    client.leader = leader;
                    client.given_up += u64::from(gives_up);
                    self.retry(world, index);
                }
            }
            ClientEvent::Reply {
                node,
                sequence,
                reply,
            } => self.receive_reply(world, index, node, sequence, reply),
        }
        None
    }

    /// A step that holds copies of all messages to a member also holds those of its clients' puts.
    /// Only a member that keeps the client's contract has to recognise them.
    fn copy_put<H: Hooks>(
        &mut self,
        world: &mut ClusterWorld<H>,
        index: usize,
        node: NodeId,
        request: &Request,
    ) {
        if self.copies_puts
            && let Some(held_us) = world.copies_held_for(node)
            && self.may_repeat_puts
            && let Some(Operation::Put { .. }) = Operation::of(request)
        {
            let event = ClientEvent::ArriveLate(node, Box::new(request.clone()));
            world.queue_in(held_us, ProtocolEvent::Client { index, event });
        }
    }

    fn invoke<H: Hooks>(
        &mut self,
        world: &mut ClusterWorld<H>,
        index: usize,
        operation: Operation,
        padding: usize,
    ) {
        let (kind, mut body) = kv::encode(&operation, padding);
        if self.pads_with_zeros && matches!(operation, Operation::Put { .. }) {
            let padding_at = body.len() - padding;
            body[padding_at..].fill(0);
        }
        let client = &mut self.all[index];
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
        world.record_without_node(invoke);
        self.send_request(world, index);
    }

    /// The client repeats its call at this member now. `client` is its id, which counts from 1.
    pub(super) fn redirect<H: Hooks>(
        &mut self,
        world: &mut ClusterWorld<H>,
        client: u64,
        node: NodeId,
    ) {
        let index = client as usize - 1;
        self.all[index].leader = Some(node);
        // A client that gives each put up sooner than a round trip would never see an answer.
        if !self.may_repeat_puts {
            self.all[index].given_up = PATIENCE_MS;
        }
        self.retry(world, index);
    }

    fn retry<H: Hooks>(&mut self, world: &mut ClusterWorld<H>, index: usize) {
        let may_repeat = self.may_repeat_puts;
        let client = &mut self.all[index];
        if !may_repeat
            && let Some(request) = &client.outstanding
            && let Some(Operation::Put { key, .. }) = Operation::of(request)
        {
            let put = client.put(key);
            return self.invoke(world, index, put, /* padding */ 0);
        }
        self.send_request(world, index);
    }

    /// Sends the outstanding operation, for the first time or again.
    fn send_request<H: Hooks>(&mut self, world: &mut ClusterWorld<H>, index: usize) {
        let machines = world.machines.len() as u64;
        let client = &mut self.all[index];
        let node = client.target(machines);
        if client.outstanding.is_none() {
            return;
        }
        client.attempt += 1;
        let arrive = ClientEvent::Arrive(node, client.attempt);
        let timeout = ClientEvent::Timeout(client.attempt);
        // Each new value is new load, and clients with a short timeout could keep the log from ever
        // catching up. So they wait longer each time.
        let timeout_ms = world.plan.workload.timeout_ms.max(1);
        let timeout_us =
            (timeout_ms * (1 + client.given_up)).min(timeout_ms.max(PATIENCE_MS)) * 1000;
        for (delay_us, event) in [(CLIENT_LATENCY_US, arrive), (timeout_us, timeout)] {
            world.queue_in(delay_us, ProtocolEvent::Client { index, event });
        }
    }

    /// A member answers a client. `client` is its id, which counts from 1.
    pub(super) fn send_reply<H: Hooks>(
        &mut self,
        world: &mut ClusterWorld<H>,
        node: NodeId,
        client: u64,
        sequence: u64,
        reply: Reply,
    ) {
        if let (Some(walkthrough), Reply::Done(_)) = (world.recorder.walkthrough(), &reply) {
            walkthrough.answer(node, (client, sequence));
        }
        if world
            .recorder
            .fact(node, Fact::Replies((client, sequence), &reply))
        {
            // The run ends here, and its explanation begins at a record.
            world.recorder.annotate(About::AnsweredBy(node));
            let reply = reply.clone();
            world.record_without_node(TraceEvent::Reply {
                client,
                sequence,
                reply,
            });
        }
        let event = ClientEvent::Reply {
            node,
            sequence,
            reply,
        };
        let index = client as usize - 1;
        world.queue_in(CLIENT_LATENCY_US, ProtocolEvent::Client { index, event });
    }

    fn receive_reply<H: Hooks>(
        &mut self,
        world: &mut ClusterWorld<H>,
        index: usize,
        node: NodeId,
        sequence: u64,
        reply: Reply,
    ) {
        let was_work = world.is_healed() && !matches!(reply, Reply::NotLeader { .. });
        let client = &mut self.all[index];
        if client.sequence != sequence || client.outstanding.is_none() {
            let repeats = client.attempt.saturating_sub(client.sequence);
            client.surplus_answers = repeats.min(client.surplus_answers + u64::from(was_work));
            return; // another attempt was answered first
        }
        let (delay_us, event) = match &reply {
            Reply::Done(_) => {
                client.outstanding = None;
                client.leader = Some(node);
                (client.think_us(&world.plan.workload), ClientEvent::Invoke)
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
            world.recorder.annotate(About::AnsweredBy(node));
            world.record_without_node(done);
        }
        world.queue_in(delay_us, ProtocolEvent::Client { index, event });
    }
}
