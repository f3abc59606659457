//! Runs the workload through adapters: paces their operations, times them out, starts them again, and
//! has them make the final reads. `generate/requests.rs` chooses the operations.

mod adapter;
mod floods;

use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;

use afterimage_disk::rng::SimRng;
use afterimage_history::{DataModel, Done};
use afterimage_host::NodeId;
use afterimage_sim::plan::Plan;
use afterimage_sim::walkthrough::StepNote;

use self::adapter::{Adapter, Purpose};
pub(super) use self::floods::Flood;
use super::adapter_lines::{Answer, Sent};
use super::copies::CopyWatch;
use super::guest::RESTART_US;
use super::padding::Padding;
use super::stage::{SETTLE_US, Stage};
use super::surroundings::{ProgramWorld, REVIEW_EVERY_US};
use super::workload::Origin;
use crate::file::ClusterFile;
use crate::generate::requests::{Request, Requests};
use crate::model::{AdapterSetup, GapKind, GuestRole, RunGaps};

/// A final read of a whole set, queue or log gets so many times the timeout.
const WHOLE_READ_TIMEOUTS: u64 = 4;
/// The time until an adapter that has hung is started again.
const REPLACE_US: u64 = 1000;
/// Adapters that keep the same beat begin within up to 2 to the power of this many microseconds.
const SPREAD_LOG2_MAX: u64 = 12;
/// While the plan waits for more writes than this, an adapter hardly pauses after a success.
const RUSH_WRITES: u64 = 8;
const RUSH_PAUSE_US_MAX: u64 = 4000;
/// The pause before an adapter that has exited starts again doubles so many times.
const RESTART_DOUBLINGS_MAX: u32 = 4;

/// What the run must do for an adapter whose time has come.
pub(super) enum AdapterTask {
    Send(Outgoing),
    /// The run calls [`Adapters::flood_write`] for each of its requests.
    Flood(Flood),
    /// It has not answered in time, and starts again after `wait_us`.
    Replace {
        wait_us: u64,
    },
}

/// A request that is now open.
pub(super) struct Outgoing {
    /// Its invocation, for the history.
    pub entry: String,
    pub origin: Origin,
    /// What the adapter reads.
    pub line: String,
}

/// A request that has ended. The run adds it to the history, and then calls [`Adapters::follow`].
pub(super) struct Completed {
    sent: Sent,
    purpose: Purpose,
    answer: Answer,
}

impl Completed {
    pub fn entry(&self) -> String {
        self.sent.entry(Some(&self.answer))
    }

    pub fn origin(&self) -> Origin {
        origin(&self.sent, self.purpose)
    }

    pub fn key(&self) -> Option<String> {
        self.sent.request.key_name()
    }

    /// The node and the result, if this is a final read.
    pub fn final_read(&self) -> Option<(NodeId, Done)> {
        let node = NodeId(self.sent.node.into());
        self.purpose.is_final().then_some((node, self.answer.done))
    }

    /// The last write gets time to spread, and each final read has the whole `recovery_limit`.
    pub fn last_reads_restart_us(&self, now_us: u64) -> Option<u64> {
        match self.purpose {
            Purpose::Load => Some(now_us + SETTLE_US),
            _ => (self.answer.done == Done::Ok).then_some(now_us),
        }
    }
}

/// The numbers of the nodes that the final reads must ask.
pub(super) struct LastReads {
    /// Each must answer one, once their copies agree.
    pub copies: Vec<u8>,
    /// They are asked for each key, because a flipped bit may be in any.
    pub damaged: Vec<u8>,
    /// Each must answer for all data.
    pub readers: Vec<u8>,
}

pub(super) struct Adapters {
    cluster: Arc<ClusterFile>,
    setup: AdapterSetup,
    model: DataModel,
    requests: Requests,
    rng: SimRng,
    each: Vec<Adapter>,
    required_reads: VecDeque<Request>,
    /// Present if the copies may lag.
    copies: Option<CopyWatch>,
    /// The number of the plan's steps that had begun when the adapters last hurried.
    steps_seen: usize,
    /// The operations that have been tried, but never with success.
    unsuccessful: Vec<&'static str>,
    successful: Vec<&'static str>,
    has_exited: bool,
}

impl Adapters {
    /// A plan may use fewer adapters than the file has, so that the shrinker can remove some.
    pub fn new(cluster: &Arc<ClusterFile>, plan: &Plan) -> Option<Self> {
        let (setup, model) = (cluster.adapters.as_ref()?, cluster.model?);
        let machines = (1..).map(NodeId).zip(&cluster.machines);
        let ids = machines.filter_map(|(id, role)| role.is_client().then_some(id));
        let ids = Vec::from_iter(ids.take(plan.workload.clients as usize));
        let idle =
            |(index, id): (usize, &NodeId)| Adapter::new(*id, setup.nodes_of(index, ids.len()));
        Some(Adapters {
            cluster: cluster.clone(),
            setup: setup.clone(),
            model,
            requests: Requests::new(model, &setup.operations, plan),
            rng: SimRng::new(plan.seed, "adapters"),
            each: ids.iter().enumerate().map(idle).collect(),
            required_reads: VecDeque::new(),
            copies: cluster.lag_limit_ms.map(CopyWatch::new),
            steps_seen: 0,
            unsuccessful: Vec::new(),
            successful: Vec::new(),
            has_exited: false,
        })
    }

    pub fn ids(&self) -> impl Iterator<Item = NodeId> {
        self.each.iter().map(|it| it.id)
    }

    fn get(&self, id: NodeId) -> Option<&Adapter> {
        self.each.iter().find(|it| it.id == id)
    }

    fn adapter(&mut self, id: NodeId) -> &mut Adapter {
        find(&mut self.each, id)
    }

    /// `None` if the machine is no adapter.
    pub fn due_us(&self, id: NodeId) -> Option<u64> {
        Some(self.get(id)?.due_us)
    }

    /// The node whose partitions this machine shares, if it is an adapter beside a node.
    pub fn node_beside(&self, id: NodeId) -> Option<NodeId> {
        let adapter = self.get(id).filter(|_| self.setup.is_beside_nodes)?;
        Some(NodeId(adapter.nodes[0].into()))
    }

    pub fn note_restart(&mut self) {
        self.requests.note_restart();
    }

    /// Operations overlap only if they begin together, so half of them keep a common beat.
    fn next_turn_us(&mut self, now_us: u64) -> u64 {
        let pause_us = self.setup.pause_ms * 1000;
        if self.rng.below(2) == 0 {
            return now_us + self.rng.between(0, 2 * pause_us);
        }
        let spread_us = 1 << self.rng.between(0, SPREAD_LOG2_MAX);
        (now_us + 1).next_multiple_of(pause_us) + self.rng.below(spread_us)
    }

    /// A step of the plan is followed by operations at once, before the cluster has adapted to it.
    pub fn hurry(&mut self, steps_begun: usize, now_us: u64) {
        if mem::replace(&mut self.steps_seen, steps_begun) == steps_begun {
            return;
        }
        for adapter in self.each.iter_mut().filter(|it| it.open.is_empty()) {
            let spread_us = 1 << self.rng.between(0, SPREAD_LOG2_MAX);
            adapter.due_us = adapter.due_us.min(now_us + self.rng.below(spread_us));
        }
    }

    pub fn end_faults(&mut self) {
        for adapter in &mut self.each {
            adapter.read_to_repeat = self.requests.fresh_read();
            adapter.next_flood = None;
        }
    }

    pub fn begin_last_reads(&mut self, nodes: &LastReads) {
        let LastReads {
            copies,
            damaged,
            readers,
        } = nodes;
        if let Some(watch) = self.copies.as_mut().filter(|_| !copies.is_empty()) {
            watch.begin(copies);
            let reads = copies.iter().map(|node| self.requests.read_of_copy(*node));
            self.required_reads = reads.collect();
            return;
        }
        let whole = self.requests.reads_of_whole_node();
        for node in readers {
            if let Some(adapter) = self.each.iter_mut().find(|it| it.nodes.contains(node)) {
                (adapter.owed_reads).extend(whole.iter().map(|read| read.at(*node)));
            }
        }
        if self.each.iter().all(|it| it.owed_reads.is_empty()) {
            self.required_reads = self.requests.last_reads();
        }
        for adapter in &mut self.each {
            if !adapter.nodes.iter().all(|node| readers.contains(node)) {
                adapter.optional_reads = self.requests.last_reads_of_each();
            }
            for node in adapter.nodes.iter().filter(|node| damaged.contains(node)) {
                let reads = self.requests.reads_of_all_keys();
                (adapter.optional_reads).extend(reads.iter().map(|read| read.at(*node)));
            }
        }
    }

    pub fn last_read_timeout_us(&self) -> u64 {
        let is_whole = matches!(self.model, DataModel::Collection(_) | DataModel::Log);
        self.setup.timeout_ms * 1000 * if is_whole { WHOLE_READ_TIMEOUTS } else { 1 }
    }

    fn has_open(&self, purpose: Purpose) -> bool {
        let mut open = self.each.iter().flat_map(|it| it.open.values());
        open.any(|(_, it)| *it == purpose)
    }

    pub fn have_read_all(&self) -> bool {
        let is_done = |it: &Adapter| {
            it.open.is_empty() && it.optional_reads.is_empty() && it.owed_reads.is_empty()
        };
        self.required_reads.is_empty() && self.each.iter().all(is_done)
    }

    /// A final read that its node has not answered yet.
    pub fn owed_read(&self) -> Option<&Request> {
        self.each.iter().find_map(|adapter| {
            let mut open = adapter.open.values();
            let open = open.find(|(_, purpose)| *purpose == Purpose::Owed);
            (open.map(|(sent, _)| &sent.request)).or(adapter.owed_reads.front())
        })
    }

    pub fn have_all_failed_to_read(&self) -> bool {
        self.each.iter().all(|it| it.has_failed_last_read)
    }

    pub fn add_gaps(&self, gaps: &mut RunGaps) {
        for f in self.successful.iter().chain(&self.unsuccessful) {
            let gap = GapKind::OperationNeverSucceeded.of(f);
            gaps.decide(self.unsuccessful.contains(f), gap);
        }
        gaps.open_if(self.has_exited, GapKind::AdapterExited);
    }

    fn count(&mut self, f: &'static str, done: Done) {
        if self.successful.contains(&f) {
            return;
        }
        self.unsuccessful.retain(|other| *other != f);
        match done {
            Done::Ok => self.successful.push(f),
            _ => self.unsuccessful.push(f),
        }
    }

    /// It replaces a flood that still waits for the same adapter.
    pub fn queue_flood(&mut self, flood: Flood, now_us: u64) -> StepNote {
        let node = flood.node;
        let mut adapters = self.each.iter_mut();
        let Some(adapter) = adapters.find(|adapter| adapter.nodes.contains(&node)) else {
            return StepNote::Skipped(format!("n{node} takes no clients"));
        };
        adapter.next_flood = Some(flood);
        if !adapter.is_busy() {
            adapter.due_us = now_us;
        }
        StepNote::Done(format!("n{node}: a flood is due"))
    }

    pub fn flood_write(
        &mut self,
        id: NodeId,
        flood: Flood,
        request_id: u64,
        world: &ProgramWorld,
    ) -> Outgoing {
        let request = self.requests.write_of_flood().at(flood.node);
        self.open(id, request_id, request, Purpose::Load, world)
    }

    /// Call this before each turn of a machine whose program runs.
    pub fn next_task(
        &mut self,
        id: NodeId,
        world: &ProgramWorld,
        stage: Stage,
    ) -> Option<AdapterTask> {
        let now_us = world.now_us;
        if self.due_us(id)? > now_us {
            return None;
        }
        let adapter = self.adapter(id);
        if adapter.is_busy() {
            Some(AdapterTask::Replace {
                wait_us: REPLACE_US,
            })
        } else if let Some(flood) = adapter.next_flood.take() {
            Some(AdapterTask::Flood(flood))
        } else if let Some(resumes_us) = adapter.awaited_resumption(world) {
            // The end of the faults may cut the pause short.
            adapter.due_us = resumes_us.min(now_us + REVIEW_EVERY_US);
            None
        } else if let Some((request, purpose)) = self.choose_request(id, world, stage) {
            Some(AdapterTask::Send(self.open(id, 0, request, purpose, world)))
        } else {
            self.adapter(id).due_us = now_us + REVIEW_EVERY_US;
            None
        }
    }

    fn choose_request(
        &mut self,
        id: NodeId,
        world: &ProgramWorld,
        stage: Stage,
    ) -> Option<(Request, Purpose)> {
        let adapter = find(&mut self.each, id);
        let only_reads = adapter.decide_to_only_read(world, &mut self.rng);
        match stage {
            Stage::Faults if only_reads && let Some(read) = self.requests.fresh_read() => {
                Some((read, Purpose::Load))
            }
            Stage::Recovering { .. }
                if adapter.read_to_repeat.is_some() && self.rng.below(2) == 0 =>
            {
                Some((adapter.read_to_repeat.take()?, Purpose::Load))
            }
            Stage::Starting | Stage::Faults | Stage::Recovering { .. } => {
                Some((self.requests.next(), Purpose::Load))
            }
            Stage::LastReads { since_us }
                if world.now_us >= since_us && !self.has_open(Purpose::Load) =>
            {
                self.choose_last_read(id, world.now_us)
            }
            Stage::LastReads { .. } | Stage::Ending => None,
        }
    }

    fn choose_last_read(&mut self, id: NodeId, now_us: u64) -> Option<(Request, Purpose)> {
        if let Some(watch) = (self.copies.as_mut()).filter(|watch| watch.is_waiting(now_us)) {
            let node = watch.take_due_node(now_us)?;
            return Some((self.requests.read_of_copy(node), Purpose::Poll));
        }
        if let Some(request) = self.adapter(id).owed_reads.pop_front() {
            return Some((request, Purpose::Owed));
        }
        // A read that hangs at a node which does not serve would hold up the end.
        let is_fit = |other: &Adapter| !other.is_failing && other.open.is_empty();
        let gives_way = self.adapter(id).is_failing && self.each.iter().any(is_fit);
        match self.adapter(id).optional_reads.pop_front() {
            Some(request) => Some((request, Purpose::Optional)),
            None if gives_way => None,
            None => Some((self.required_reads.pop_front()?, Purpose::Required)),
        }
    }

    fn open(
        &mut self,
        id: NodeId,
        request_id: u64,
        mut request: Request,
        purpose: Purpose,
        world: &ProgramWorld,
    ) -> Outgoing {
        let nodes = self.adapter(id).preferred_nodes(world);
        let node = request.node.unwrap_or_else(|| *self.rng.pick(&nodes));
        if purpose == Purpose::Load {
            self.requests.continue_at(node, &mut request);
        }
        let sent = Sent {
            host: self.cluster.host_of(NodeId(node.into())).names[0].clone(),
            node,
            request,
            id: request_id,
            padding: Padding::new(world.plan.seed, self.setup.value_bytes),
        };
        let timeout_us = match purpose {
            Purpose::Load => self.setup.timeout_ms * 1000,
            _ => self.last_read_timeout_us(),
        };
        let outgoing = Outgoing {
            entry: sent.entry(None),
            origin: origin(&sent, purpose),
            line: sent.line(),
        };
        let adapter = self.adapter(id);
        adapter.open.insert(request_id, (sent, purpose));
        adapter.due_us = world.now_us + timeout_us;
        outgoing
    }

    /// The error completes "a bad answer".
    pub fn take_answer(&mut self, id: NodeId, line: &str) -> Result<Completed, String> {
        let adapter = find(&mut self.each, id);
        adapter.exits = 0;
        let (request_id, answer) = adapter.read_answer(line, self.model)?;
        let open = adapter.open.remove(&request_id);
        let (sent, purpose) = open.expect("the answer is to an open request");
        Ok(Completed {
            sent,
            purpose,
            answer,
        })
    }

    /// Ends the first open request of an adapter that is gone, with an unknown result.
    pub fn abandon_request(&mut self, id: NodeId) -> Option<Completed> {
        let (_, (sent, purpose)) = self.adapter(id).open.pop_first()?;
        let answer = sent.without_result(Done::Info);
        Some(Completed {
            sent,
            purpose,
            answer,
        })
    }

    /// Returns the pause before the adapter starts again.
    pub fn note_exit(&mut self, id: NodeId) -> u64 {
        self.has_exited = true;
        let adapter = self.adapter(id);
        let wait_us = RESTART_US << adapter.exits.min(RESTART_DOUBLINGS_MAX);
        adapter.exits += 1;
        wait_us
    }

    /// Plans the adapter's next request. A key `is_old` once the faults have ended, if it was written
    /// before that.
    pub fn follow(&mut self, id: NodeId, completed: Completed, is_old: bool, world: &ProgramWorld) {
        let Completed {
            sent,
            purpose,
            answer,
        } = completed;
        let now_us = world.now_us;
        let has_succeeded = answer.done == Done::Ok;
        if is_old && sent.request.is_read() && !has_succeeded {
            self.adapter(id).read_to_repeat = Some(sent.request.at(sent.node));
        }
        self.requests
            .follow(&sent.request, answer.done, &answer.value);
        self.count(sent.request.f, answer.done);
        if has_succeeded {
            let elements = self.requests.follow_success(sent.node, &answer.value);
            if let Some(watch) = &mut self.copies {
                watch.follow(sent.node, &elements);
            }
        }
        let is_rushed = world.schedule.awaited_commits() > RUSH_WRITES;
        let due_us = if purpose != Purpose::Load && has_succeeded {
            now_us
        } else if (is_rushed || self.requests.is_urgent()) && has_succeeded {
            now_us + self.rng.between(1, RUSH_PAUSE_US_MAX)
        } else {
            self.next_turn_us(now_us)
        };
        let adapter = find(&mut self.each, id);
        adapter.is_failing = !has_succeeded;
        if !adapter.is_busy() {
            let has_flood = adapter.next_flood.is_some();
            adapter.due_us = if has_flood { now_us } else { due_us };
        }
        if purpose.is_final() && !has_succeeded {
            adapter.has_failed_last_read = true;
            if purpose == Purpose::Owed {
                adapter.owed_reads.push_back(sent.request);
            } else {
                adapter.optional_reads.clear();
                if purpose == Purpose::Required {
                    self.required_reads.push_back(sent.request);
                }
            }
        }
    }
}

fn origin(sent: &Sent, purpose: Purpose) -> Origin {
    Origin {
        is_final: purpose.is_final(),
        node: Some(GuestRole::Node(sent.node)),
    }
}

fn find(each: &mut [Adapter], id: NodeId) -> &mut Adapter {
    let found = each.iter_mut().find(|adapter| adapter.id == id);
    found.expect("it is an adapter")
}
