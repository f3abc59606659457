//! Runs the workload through adapters: paces their operations, times them out, starts them again, and
//! has them make the final reads. `generate/requests.rs` chooses the operations.

mod floods;

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::process::ExitStatus;

use afterimage_disk::rng::{SimRng, hash};
use afterimage_engine::NodeId;
use afterimage_history::__private::DataModel;
use afterimage_history::Done;
use afterimage_sim::__private::Plan;
use serde_json::Value;

use self::floods::Flood;
use super::adapter_lines::{Answer, Sent};
use super::copies::CopyWatch;
use super::guests::RESTART_US;
use super::padding::Padding;
use super::recovery::{SETTLE_US, Stage};
use super::workload::Origin;
use super::{ProgramRun, REVIEW_EVERY_US};
use crate::file::ClusterFile;
use crate::generate::requests::{Request, Requests};
use crate::model::{AdapterSetup, GapKind, GuestRole, LineKind, RunGaps, excerpt};

/// A final read of a whole set, queue or log gets so many times the timeout.
const WHOLE_READ_TIMEOUTS: u64 = 4;
/// The time until an adapter that has hung is started again.
const REPLACE_US: u64 = 1000;
/// Adapters that keep the same beat begin within up to 2 to the power of this many microseconds.
const SPREAD_LOG2_MAX: u64 = 12;
/// While the plan waits for more writes than this, an adapter hardly pauses after a success.
const RUSH_WRITES: u64 = 8;
const RUSH_PAUSE_US_MAX: u64 = 4000;
const REQUEST_CHARS_MAX: usize = 200;
const ANSWER_CHARS_MAX: usize = 400;

/// Why a request is made.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Load,
    /// A read that shows whether the copies agree yet.
    Poll,
    /// A final read that some adapter must get through.
    Required,
    /// A final read that its node must answer. The adapter repeats it until then.
    Owed,
    /// A final read that this adapter tries once.
    Optional,
}

impl Purpose {
    fn is_final(self) -> bool {
        matches!(self, Purpose::Required | Purpose::Owed | Purpose::Optional)
    }
}

struct Adapter {
    id: NodeId,
    nodes: Vec<u8>,
    /// By their IDs. Only a flood has more than one.
    open: BTreeMap<u64, (Sent, Purpose)>,
    /// It begins once no request is open.
    next_flood: Option<Flood>,
    /// The timeout of the open requests, or else the time of the next request.
    due_us: u64,
    /// How often it has exited since its last answer.
    exits: u32,
    optional_reads: VecDeque<Request>,
    owed_reads: VecDeque<Request>,
    /// Its latest operation did not succeed.
    is_failing: bool,
    has_failed_last_read: bool,
    /// A read of a key from before the end of the faults, until it succeeds. The load seldom asks for those.
    read_to_repeat: Option<Request>,
    /// It is drawn once for each outage of the adapter's node.
    only_reads: Option<bool>,
}

impl Adapter {
    fn is_busy(&self) -> bool {
        !self.open.is_empty()
    }

    /// Returns the ID of the request too. The error completes "a bad answer".
    fn read_answer(&self, line: &str, model: DataModel) -> Result<(u64, Answer), String> {
        let Some((first, _)) = self.open.values().next() else {
            return Err("without a request".to_owned());
        };
        let about = |sent: &Sent, why: String| {
            let request = excerpt(sent.line().trim_end(), REQUEST_CHARS_MAX);
            format!("to {request} ({why})")
        };
        let fields: Value =
            serde_json::from_str(line).map_err(|it| about(first, it.to_string()))?;
        let sent = match fields["id"].as_u64().and_then(|id| self.open.get(&id)) {
            _ if first.id == 0 => first,
            Some((sent, _)) => sent,
            None => {
                return Err(about(
                    first,
                    "it lacks the `id` of an open request".to_owned(),
                ));
            }
        };
        let answer = sent.answer(fields, model).map_err(|why| about(sent, why))?;
        Ok((sent.id, answer))
    }
}

pub(super) struct Adapters {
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
    pub fn new(cluster: &ClusterFile, plan: &Plan) -> Option<Self> {
        let (setup, model) = (cluster.adapters.as_ref()?, cluster.model?);
        let machines = (1..).map(NodeId).zip(&cluster.machines);
        let ids = machines.filter_map(|(id, role)| role.is_client().then_some(id));
        let ids = Vec::from_iter(ids.take(plan.workload.clients as usize));
        let idle = |(index, id): (usize, &NodeId)| Adapter {
            id: *id,
            nodes: setup.nodes_of(index, ids.len()),
            open: BTreeMap::new(),
            next_flood: None,
            due_us: 0,
            exits: 0,
            optional_reads: VecDeque::new(),
            owed_reads: VecDeque::new(),
            is_failing: false,
            has_failed_last_read: false,
            read_to_repeat: None,
            only_reads: None,
        };
        Some(Adapters {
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
        let found = self.each.iter_mut().find(|it| it.id == id);
        found.expect("it is an adapter")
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

    /// Each of the nodes in `copies` must answer one, once they agree. The `damaged` nodes are asked for
    /// each key, because a flipped bit may be in any. The `readers` must each answer for all data.
    pub fn begin_last_reads(&mut self, copies: &[u8], damaged: &[u8], readers: &[u8]) {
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
}

impl ProgramRun {
    pub fn is_adapter(&self, id: NodeId) -> bool {
        self.adapter_due_us(id).is_some()
    }

    pub fn adapter_due_us(&self, id: NodeId) -> Option<u64> {
        Some(self.adapters.as_ref()?.get(id)?.due_us)
    }

    /// The machine whose partitions this machine shares.
    pub fn side_of(&self, id: NodeId) -> NodeId {
        if self.guests[id.0 as usize - 1].role.is_helper() {
            return self.best_linked_node();
        }
        let adapters = self.adapters.as_ref().filter(|it| it.setup.is_beside_nodes);
        let adapter = adapters.and_then(|it| it.get(id));
        adapter.map_or(id, |it| NodeId(it.nodes[0].into()))
    }

    /// A node of the largest side of a partition. The seed decides between equal sides.
    fn best_linked_node(&self) -> NodeId {
        let (net, seed) = (&self.world.net, self.world.plan.seed);
        let rank = |node: &NodeId| {
            let is_linked = |peer: &NodeId| !net.is_cut(*node, *peer) && !net.is_cut(*peer, *node);
            (
                self.world.active().filter(is_linked).count(),
                hash(&[seed, node.0]),
            )
        };
        self.world.active().max_by_key(rank).unwrap_or(NodeId(1))
    }
}

impl ProgramRun {
    fn adapters(&mut self) -> &mut Adapters {
        let adapters = self.adapters.as_mut();
        adapters.expect("the cluster has adapters")
    }

    /// Comes before each run of a machine.
    pub(super) fn drive_adapter(&mut self, id: NodeId) {
        let now_us = self.world.now_us;
        let due_us = self.adapter_due_us(id);
        if due_us.is_none_or(|us| us > now_us) || self.guest(id).started_us.is_none() {
            return;
        }
        if self.adapters().adapter(id).is_busy() {
            self.replace_adapter(id, "no answer in time".to_owned(), REPLACE_US);
        } else if let Some(flood) = self.adapters().adapter(id).next_flood.take() {
            self.begin_flood(id, &flood);
        } else if let Some(resumes_us) = self.awaited_resumption(id) {
            // The end of the faults may cut the pause short.
            self.adapters().adapter(id).due_us = resumes_us.min(now_us + REVIEW_EVERY_US);
        } else if let Some((request, purpose)) = self.choose_request(id) {
            self.ask_adapter(id, 0, request, purpose);
        } else {
            self.adapters().adapter(id).due_us = now_us + REVIEW_EVERY_US;
        }
    }

    fn only_node_of(&mut self, id: NodeId) -> Option<NodeId> {
        match self.adapters().adapter(id).nodes[..] {
            [node] => Some(NodeId(node.into())),
            _ => None,
        }
    }

    /// A request for a paused node is mostly sent just before it goes on. A read then begins after the
    /// successor's writes, and no client has given up yet.
    fn awaited_resumption(&mut self, id: NodeId) -> Option<u64> {
        let node = self.only_node_of(id)?;
        let until_us = self.world.machine(node).paused_until_us;
        // The request may need a new connection first.
        let send_us = until_us.saturating_sub(8 * self.world.plan.net.latency_us_max);
        let is_patient = !hash(&[self.world.plan.seed, until_us]).is_multiple_of(4);
        (send_us > self.world.now_us && is_patient).then_some(send_us)
    }

    /// A write at a node that is cut off hangs, and no read would then show whether the node is stale.
    /// So in half of such outages, the adapter only reads.
    fn only_reads(&mut self, id: NodeId) -> bool {
        let Some(node) = self.only_node_of(id) else {
            return false;
        };
        let is_apart = self.world.machine(node).paused_until_us > self.world.now_us
            || (self.world.ids().into_iter())
                .filter(|peer| *peer != node)
                .all(|peer| self.world.net.is_disturbed((peer, node)))
                && self.world.ids().len() > 1;
        let adapters = self.adapters();
        let draw = adapters.rng.below(2) == 0;
        let choice = &mut adapters.adapter(id).only_reads;
        *choice = is_apart.then(|| choice.unwrap_or(draw));
        *choice == Some(true)
    }

    fn choose_request(&mut self, id: NodeId) -> Option<(Request, Purpose)> {
        let (now_us, stage) = (self.world.now_us, self.stage);
        let only_reads = self.only_reads(id);
        let adapters = self.adapters();
        match stage {
            Stage::Faults if only_reads && let Some(read) = adapters.requests.fresh_read() => {
                Some((read, Purpose::Load))
            }
            Stage::Recovering { .. }
                if adapters.adapter(id).read_to_repeat.is_some() && adapters.rng.below(2) == 0 =>
            {
                Some((adapters.adapter(id).read_to_repeat.take()?, Purpose::Load))
            }
            Stage::Starting | Stage::Faults | Stage::Recovering { .. } => {
                Some((adapters.requests.next(), Purpose::Load))
            }
            Stage::LastReads { since_us }
                if now_us >= since_us && !adapters.has_open(Purpose::Load) =>
            {
                if let Some(watch) = (adapters.copies.as_mut()).filter(|it| it.is_waiting(now_us)) {
                    let node = watch.take_due_node(now_us)?;
                    return Some((adapters.requests.read_of_copy(node), Purpose::Poll));
                }
                if let Some(request) = adapters.adapter(id).owed_reads.pop_front() {
                    return Some((request, Purpose::Owed));
                }
                // A read that hangs at a node which does not serve would hold up the end.
                let is_fit = |it: &Adapter| !it.is_failing && it.open.is_empty();
                let gives_way = adapters.adapter(id).is_failing && adapters.each.iter().any(is_fit);
                match adapters.adapter(id).optional_reads.pop_front() {
                    Some(request) => Some((request, Purpose::Optional)),
                    None if gives_way => None,
                    None => Some((adapters.required_reads.pop_front()?, Purpose::Required)),
                }
            }
            Stage::LastReads { .. } | Stage::Ending => None,
        }
    }

    fn ask_adapter(&mut self, id: NodeId, request_id: u64, mut request: Request, purpose: Purpose) {
        let now_us = self.world.now_us;
        let nodes = self.adapters().adapter(id).nodes.clone();
        let nodes = self.prefer_switched_on(nodes);
        let node = (request.node).unwrap_or_else(|| *self.adapters().rng.pick(&nodes));
        if purpose == Purpose::Load {
            self.adapters().requests.continue_at(node, &mut request);
        }
        let sent = Sent {
            host: self.cluster.host_of(NodeId(node.into())).names[0].clone(),
            node,
            request,
            id: request_id,
            padding: Padding::new(self.world.plan.seed, self.adapters().setup.value_bytes),
        };
        let adapters = self.adapters();
        let timeout_us = match purpose {
            Purpose::Load => adapters.setup.timeout_ms * 1000,
            _ => adapters.last_read_timeout_us(),
        };
        self.add_to_history(id, &sent.entry(None), origin(&sent, purpose));
        self.guest(id).machine.write_input(now_us, &sent.line());
        let adapter = self.adapters().adapter(id);
        adapter.open.insert(request_id, (sent, purpose));
        adapter.due_us = now_us + timeout_us;
    }

    pub(super) fn take_answer(&mut self, id: NodeId, line: &str) {
        let adapters = self.adapters();
        let model = adapters.model;
        let adapter = adapters.adapter(id);
        adapter.exits = 0;
        match adapter.read_answer(line, model) {
            Ok((request_id, answer)) => self.end_request(id, request_id, &answer),
            Err(why) => {
                let why = format!(
                    "{} has given a bad answer {why}: {line}",
                    self.guest(id).role
                );
                self.is_trustworthy = false;
                self.refuse_setup(excerpt(&why, ANSWER_CHARS_MAX), &[id]);
            }
        }
    }

    fn end_request(&mut self, id: NodeId, request_id: u64, answer: &Answer) {
        let (now_us, done, value) = (self.world.now_us, answer.done, &answer.value);
        let open = self.adapters().adapter(id).open.remove(&request_id);
        let (sent, purpose) = open.expect("the caller has checked that");
        self.add_to_history(id, &sent.entry(Some(answer)), origin(&sent, purpose));
        if purpose.is_final() {
            self.nodes.follow_final_read(NodeId(sent.node.into()), done);
        }
        let is_old = (sent.request.key_name()).is_some_and(|key| self.old_keys.contains(&key));
        if self.healed_line.is_some() && is_old && sent.request.is_read() && done != Done::Ok {
            self.adapters().adapter(id).read_to_repeat = Some(sent.request.at(sent.node));
        }
        let is_rushed = self.world.schedule.awaited_commits() > RUSH_WRITES;
        let adapters = self.adapters();
        adapters.requests.follow(&sent.request, done, value);
        adapters.count(sent.request.f, done);
        if done == Done::Ok {
            let elements = adapters.requests.follow_success(sent.node, value);
            if let Some(watch) = &mut adapters.copies {
                watch.follow(sent.node, &elements);
            }
        }
        let is_reading_on = purpose != Purpose::Load && done == Done::Ok;
        let due_us = if is_reading_on {
            now_us
        } else if (is_rushed || adapters.requests.is_urgent()) && done == Done::Ok {
            now_us + adapters.rng.between(1, RUSH_PAUSE_US_MAX)
        } else {
            adapters.next_turn_us(now_us)
        };
        let adapter = adapters.adapter(id);
        adapter.is_failing = done != Done::Ok;
        if !adapter.is_busy() {
            let has_flood = adapter.next_flood.is_some();
            adapter.due_us = if has_flood { now_us } else { due_us };
        }
        if purpose.is_final() && done != Done::Ok {
            adapter.has_failed_last_read = true;
            if purpose == Purpose::Owed {
                adapter.owed_reads.push_back(sent.request);
            } else {
                adapter.optional_reads.clear();
                if purpose == Purpose::Required {
                    adapters.required_reads.push_back(sent.request);
                }
            }
        }
        // The last write gets time to spread, and each final read has the whole `recovery_limit`.
        if let Stage::LastReads { since_us } = &mut self.stage {
            match purpose {
                Purpose::Load => *since_us = now_us + SETTLE_US,
                _ if is_reading_on => *since_us = now_us,
                _ => {}
            }
        }
    }

    pub(super) fn adapter_exited(&mut self, id: NodeId, status: ExitStatus) {
        let adapters = self.adapters();
        adapters.has_exited = true;
        let adapter = adapters.adapter(id);
        let wait_us = RESTART_US << adapter.exits.min(4);
        adapter.exits += 1;
        self.replace_adapter(id, status.to_string(), wait_us);
    }

    fn replace_adapter(&mut self, id: NodeId, why: String, wait_us: u64) {
        let note = format!("({why})");
        self.trace_program(id, LineKind::Log, "log", || note.clone());
        self.guest(id).log.push(note);
        self.kill_guest(id);
        while let Some((sent, _)) = self.adapters().adapter(id).open.values().next() {
            let (request_id, answer) = (sent.id, sent.without_result(Done::Info));
            self.end_request(id, request_id, &answer);
        }
        self.world.boot_in(id, wait_us);
    }
}

fn origin(sent: &Sent, purpose: Purpose) -> Origin {
    Origin {
        is_final: purpose.is_final(),
        node: Some(GuestRole::Node(sent.node)),
    }
}
