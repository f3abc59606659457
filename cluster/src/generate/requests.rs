//! Chooses the operations of adapters, while the run goes on.
//!
//! A lost write shows only if its key is read before the next write. So a key is read between two
//! writes, takes only a few of them, and takes none after a node has stopped or started. At the end,
//! each key is read once more.

mod cursors;
mod forks;
#[cfg(test)]
mod tests;
mod unanswered;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use afterimage_disk::rng::{Ratio, SimRng};
use afterimage_history::{DataModel, Done};
use afterimage_sim::plan::Plan;
use serde_json::{Value, json};

use self::cursors::Cursors;
use self::forks::OpenWriter;
use self::unanswered::Unanswered;

/// How many writes a register takes. A write that is under way at a crash can hide the loss of its
/// predecessor, so many keys have only one.
const WRITES_PER_KEY: [u64; 6] = [1, 1, 1, 2, 4, 12];
/// How many appends a list takes. Each read returns all of them.
const APPENDS_PER_KEY: [u64; 3] = [4, 12, 24];
/// Each adapter reads at most so many suspect keys at the end.
const SUSPECTS_MAX: usize = 48;
const TRANSACTION_PARTS_MAX: u64 = 4;

/// One operation for an adapter.
#[derive(Debug, Clone)]
pub(crate) struct Request {
    pub f: &'static str,
    pub key: Option<u64>,
    /// Null for a read.
    pub value: Value,
    /// The position at which a read of a log begins.
    pub from: Option<u64>,
    /// The node to ask, in place of one of the adapter's own.
    pub node: Option<u8>,
    /// The keys that it may change.
    written: Vec<u64>,
    /// How many requests had ended when it was drawn.
    after: u64,
}

impl Request {
    pub fn key_name(&self) -> Option<String> {
        self.key.map(|number| format!("k{number}"))
    }

    pub fn is_read(&self) -> bool {
        self.value.is_null()
    }

    pub fn at(&self, node: u8) -> Request {
        Request {
            node: Some(node),
            ..self.clone()
        }
    }
}

/// A key that still takes writes.
struct LiveKey {
    number: u64,
    writes_left: u64,
    /// What it had when it was last read or written.
    value: Option<u64>,
}

pub(crate) struct Requests {
    rng: SimRng,
    model: DataModel,
    writes: Vec<&'static str>,
    /// The model's read, and whether it is drawn before the final reads.
    read: (&'static str, bool),
    reads: Ratio,
    live: Vec<LiveKey>,
    /// The keys of the latest acknowledged writes, where a stale read is most likely.
    recent: VecDeque<u64>,
    /// For each key, the count of ended requests at its last write, unless a later read has succeeded.
    unread_since: BTreeMap<u64, u64>,
    unanswered: Unanswered,
    open_writers: Vec<OpenWriter>,
    cursors: Cursors,
    /// The keys on which the nodes are most likely to differ.
    suspects: BTreeSet<u64>,
    /// Each key that a request may have changed.
    touched: BTreeSet<u64>,
    last_key: u64,
    last_value: u64,
    ended: u64,
}

impl Requests {
    pub fn new(model: DataModel, operations: &[&'static str], plan: &Plan) -> Self {
        let (all, _) = model.operations();
        let read = *all.get(1).unwrap_or(&all[0]);
        let is_write = |f: &&str| *f != read || all.len() == 1;
        let mut requests = Requests {
            rng: SimRng::new(plan.seed, "requests"),
            model,
            writes: operations.iter().copied().filter(is_write).collect(),
            read: (read, operations.contains(&read)),
            reads: plan.workload.reads,
            live: Vec::new(),
            recent: VecDeque::new(),
            unread_since: BTreeMap::new(),
            unanswered: Unanswered::default(),
            open_writers: Vec::new(),
            cursors: Cursors::default(),
            suspects: BTreeSet::new(),
            touched: BTreeSet::new(),
            last_key: 0,
            last_value: 0,
            ended: 0,
        };
        for _ in 0..plan.workload.keys {
            let key = requests.new_key();
            requests.live.push(key);
        }
        requests
    }

    fn new_key(&mut self) -> LiveKey {
        self.last_key += 1;
        let limits: &[u64] = match self.model {
            DataModel::ListAppend(_) => &APPENDS_PER_KEY,
            _ => &WRITES_PER_KEY,
        };
        LiveKey {
            number: self.last_key,
            writes_left: *self.rng.pick(limits),
            value: None,
        }
    }

    /// No value is written twice, so that each read names the write that it has seen.
    fn new_value(&mut self) -> u64 {
        self.last_value += 1;
        self.last_value
    }

    fn request(&self, f: &'static str, key: Option<u64>, value: Value) -> Request {
        Request {
            f,
            key,
            from: (self.model == DataModel::Log && value.is_null()).then_some(0),
            value,
            node: None,
            written: Vec::new(),
            after: self.ended,
        }
    }

    fn read_of(&self, key: Option<u64>) -> Request {
        self.request(self.read.0, key, Value::Null)
    }

    /// Lets a read of a log follow the node to which it is about to go.
    pub fn continue_at(&mut self, node: u8, request: &mut Request) {
        if let Some(from) = &mut request.from {
            *from = self.cursors.next_read(node, &mut self.rng);
        }
    }

    /// An operation at this node has succeeded with `value`. Returns the element, or the list of them.
    pub fn follow_success(&mut self, node: u8, value: &Value) -> Value {
        match value.as_array().filter(|_| self.model == DataModel::Log) {
            Some(found) => {
                self.cursors.follow(node, value);
                found.iter().map(|pair| pair[1].clone()).collect()
            }
            None => value.clone(),
        }
    }

    /// A read of this node's whole copy of a set or a log.
    pub fn read_of_copy(&self, node: u8) -> Request {
        self.read_of(None).at(node)
    }

    pub fn next(&mut self) -> Request {
        let is_read = self.read.1 && self.rng.chance(self.reads);
        let watching = self.watch_hung_write();
        let request = match self.model {
            _ if let Some(request) = watching => request,
            DataModel::ListAppend(_) => self.probe_fork().unwrap_or_else(|| {
                let request = self.transaction();
                self.watch_writer(&request);
                request
            }),
            DataModel::Linear(_) if is_read => {
                let key = self.key_to_read();
                self.read_of(Some(key))
            }
            DataModel::Linear(_) => self.write_to_key(),
            DataModel::Collection(_) | DataModel::Log if is_read => self.read_of(None),
            DataModel::Collection(_) | DataModel::Log => self.new_element(),
        };
        self.touched.extend(&request.written);
        if self.read.1 && !self.reads.is_never() {
            self.unanswered.watch(&request);
        }
        request
    }

    /// One of many that begin together. So many writes of unknown outcome to one key would be too costly to check.
    pub fn write_of_flood(&mut self) -> Request {
        let request = match self.model {
            DataModel::ListAppend(_) => self.transaction(),
            DataModel::Linear(_) => {
                let number = self.new_key().number;
                self.write_unless_unread(self.writes[0], number, None)
            }
            DataModel::Collection(_) | DataModel::Log => self.new_element(),
        };
        self.touched.extend(&request.written);
        request
    }

    fn new_element(&mut self) -> Request {
        let value = self.new_value();
        self.request(self.writes[0], None, value.into())
    }

    fn watch_hung_write(&mut self) -> Option<Request> {
        if let Some((f, key)) = self.unanswered.to_overwrite.take() {
            return Some(self.write_unless_unread(f, key, None));
        }
        let hung = self.unanswered.hung_keys(self.ended);
        if hung.is_empty() || self.rng.below(2) == 0 {
            return None;
        }
        let key = *self.rng.pick(&hung);
        Some(self.read_of(Some(key)))
    }

    /// A read of a key that was written lately, if a stale answer would break the model.
    pub fn fresh_read(&mut self) -> Option<Request> {
        let is_checked = self.read.1 && matches!(self.model, DataModel::Linear(_));
        let key = self.recent.front().filter(|_| is_checked)?;
        Some(self.read_of(Some(*key)))
    }

    fn key_to_read(&mut self) -> u64 {
        if self.recent.is_empty() || self.rng.below(4) == 0 {
            return self.rng.pick(&self.live).number;
        }
        *self.rng.pick(self.recent.make_contiguous())
    }

    fn write_to_key(&mut self) -> Request {
        let (key, f) = (self.rng.pick(&self.live), *self.rng.pick(&self.writes));
        let (number, old) = (key.number, key.value);
        self.write_unless_unread(f, number, old)
    }

    fn write_unless_unread(&mut self, f: &'static str, number: u64, old: Option<u64>) -> Request {
        if self.unread_since.contains_key(&number) {
            return self.read_of(Some(number));
        }
        let new = self.new_value();
        let (f, value) = match (f, old) {
            ("cas", Some(old)) => (f, json!([old, new])),
            ("cas" | "write", _) => ("write", json!(new)),
            // No such string is the beginning of another, so a concatenation has one reading.
            _ => (f, json!(format!("{new};"))),
        };
        Request {
            written: vec![number],
            ..self.request(f, Some(number), value)
        }
    }

    fn transaction(&mut self) -> Request {
        let (mut parts, mut written) = (Vec::new(), Vec::new());
        for _ in 0..self.rng.between(1, TRANSACTION_PARTS_MAX) {
            let key = self.rng.pick(&self.live).number;
            if self.rng.below(2) == 0 {
                parts.push(json!(["r", key, null]));
            } else {
                parts.push(json!(["append", key, self.new_value()]));
                written.push(key);
            }
        }
        Request {
            written,
            ..self.request("txn", None, parts.into())
        }
    }

    /// The request has ended. `value` is its result, or else its argument.
    pub fn follow(&mut self, request: &Request, done: Done, value: &Value) {
        self.ended += 1;
        self.forget_writer(request);
        if self.unanswered.follow(request, done, value) {
            self.suspects.extend(request.key);
        }
        if done == Done::Info {
            self.suspects.extend(&request.written);
        }
        if let (Done::Ok, Some(number)) = (done, request.key) {
            if let Some(key) = self.live.iter_mut().find(|key| key.number == number) {
                key.value = value.get(1).unwrap_or(value).as_u64();
            }
            if self.unread_since.get(&number) <= Some(&request.after) {
                self.unread_since.remove(&number);
            }
        }
        for number in request.written.iter().filter(|_| done != Done::Fail) {
            if let Some(key) = self.live.iter_mut().find(|key| key.number == *number) {
                key.writes_left = key.writes_left.saturating_sub(1);
            }
            self.unread_since.insert(*number, self.ended);
            if done == Done::Ok {
                self.recent.retain(|other| other != number);
                self.recent.push_front(*number);
                self.recent.truncate(self.live.len());
            }
        }
        self.retire(|key| key.writes_left == 0);
    }

    /// A node has stopped or started, and may have lost what the keys have now.
    pub fn note_restart(&mut self) {
        self.unanswered.to_overwrite = None;
        self.suspects.extend(self.recent.front());
        if matches!(self.model, DataModel::Linear(_)) {
            let touched = self.touched.clone();
            self.retire(|key| touched.contains(&key.number));
        }
    }

    fn retire(&mut self, is_done: impl Fn(&LiveKey) -> bool) {
        for at in 0..self.live.len() {
            if is_done(&self.live[at]) {
                self.live[at] = self.new_key();
            }
        }
    }

    /// The reads that show all data. Each must succeed, at any node.
    pub fn last_reads(&self) -> VecDeque<Request> {
        match self.read.0 {
            "dequeue" => [self.request("drain", None, Value::Null)].into(),
            _ => self.reads_of(self.touched.iter().copied().collect()),
        }
    }

    /// There are none in a model without keys.
    pub fn reads_of_all_keys(&self) -> VecDeque<Request> {
        if self.touched.is_empty() {
            return VecDeque::new();
        }
        self.last_reads()
    }

    /// The reads that show all of one node's data. A queue has none, because its drain takes the elements.
    pub fn reads_of_whole_node(&self) -> VecDeque<Request> {
        match self.read.0 {
            "dequeue" => VecDeque::new(),
            _ => self.last_reads(),
        }
    }

    /// The reads that each adapter tries at the end, because its own node may have fallen behind.
    pub fn last_reads_of_each(&self) -> VecDeque<Request> {
        match self.read.0 {
            "dequeue" => VecDeque::new(),
            _ => self.reads_of(
                self.recent
                    .iter()
                    .chain(self.suspects.iter().rev().take(SUSPECTS_MAX))
                    .copied()
                    .collect(),
            ),
        }
    }

    fn reads_of(&self, keys: Vec<u64>) -> VecDeque<Request> {
        match self.model {
            DataModel::Collection(_) | DataModel::Log => [self.read_of(None)].into(),
            DataModel::Linear(_) => keys.iter().map(|key| self.read_of(Some(*key))).collect(),
            DataModel::ListAppend(_) => (keys.chunks(TRANSACTION_PARTS_MAX as usize))
                .map(|keys| keys.iter().map(|key| json!(["r", key, null])).collect())
                .map(|parts| self.request("txn", None, parts))
                .collect(),
        }
    }
}
