//! Builds the records of a run by hand, for the tests of the checkers. A test chains events on a
//! `Stream`, and ends with `passes` or `breaks`, which run the checkers on them.
//!
//! Entries are named as in traces: `2/5` is the entry with index 5, written in term 2, and `2/5..7`
//! are three of them. `2/5-forged` has the same name, but other content. A snapshot is given by the
//! last entry that it covers. The first argument of most methods is the node.
#![allow(
    dead_code,
    reason = "the tests of two crates include this file, and each uses a part"
)]

use afterimage_host::raft::{Body, Message};
use afterimage_host::store::Report;
use afterimage_host::{
    EntryId, Event, HardState, Index, Membership, NodeId, Reply, RequestKind, Role, SnapshotMeta,
    Term,
};
use simulator::check::available::Resources;
use simulator::check::{Checkers, ClusterModel, Fact, Observation};
use simulator::disk::{CrashReport, DamageKind, FaultKind, OpKind, OpOutcome, OpRecord};
use simulator::kv::Operation;
use simulator::member::{Claim, Sent, Status};
use simulator::trace::{Contents, Record, TraceEvent};
use simulator::verdict::Invariant;

/// A run, written down record by record. Each method returns a longer copy, so that one
/// beginning can be continued in several ways.
#[derive(Clone, Default)]
pub struct Stream(Vec<Record>);

/// What the install of a snapshot does to the entries after it.
pub const KEEPS_LOG: bool = true;
pub const DROPS_LOG: bool = false;
/// Whether an injected fault explains an error.
pub const BY_FAULT: bool = true;
pub const NO_FAULT: bool = false;

/// How an open tells its user that the newest entries, or the newest hard state, may be lost.
#[derive(PartialEq)]
pub enum Warning {
    CutTail,
    BadSlot,
}

fn entries(names: &str) -> Vec<EntryId> {
    names.split(' ').flat_map(range).collect()
}

fn range(name: &str) -> impl Iterator<Item = EntryId> {
    let number = |text: &str| text.parse::<u64>().expect("a number");
    let forged = name.strip_suffix("-forged");
    let (term, indexes) = forged.unwrap_or(name).split_once('/').expect("term/index");
    let (first, last) = indexes.split_once("..").unwrap_or((indexes, indexes));
    let term = number(term);
    (number(first)..=number(last)).map(move |index| EntryId {
        index: Index(index),
        term: Term(term),
        fingerprint: match forged {
            Some(_) => 1,
            None => (1000 * term + index) as u32,
        },
    })
}

fn entry(name: &str) -> EntryId {
    entries(name)[0]
}

pub fn empty() -> Contents {
    empty_from(1)
}

pub fn empty_from(first: u64) -> Contents {
    Contents {
        first_index: Index(first),
        last_index: Index(first).prev(),
        ..Contents::default()
    }
}

/// The contents of a store with these entries.
pub fn log(names: &str) -> Contents {
    let entries = entries(names);
    Contents {
        first_index: entries[0].index,
        last_index: entries[entries.len() - 1].index,
        entries,
        ..Contents::default()
    }
}

/// Adds a snapshot up to the entry `last`.
pub fn snapshot(contents: Contents, last: &str, crc: u32) -> Contents {
    let last = entry(last);
    Contents {
        snapshot: Some((last.index, last.term, crc)),
        ..contents
    }
}

pub fn voted(contents: Contents, term: u64, vote: Option<u64>) -> Contents {
    Contents {
        hard_state: hard_state(term, vote),
        ..contents
    }
}

fn hard_state(term: u64, vote: Option<u64>) -> HardState {
    HardState {
        term: Term(term),
        vote: vote.map(NodeId),
    }
}

fn meta(last: &str, membership: Membership) -> SnapshotMeta {
    let last = entry(last);
    SnapshotMeta {
        last_index: last.index,
        last_term: last.term,
        membership,
    }
}

fn membership(voters: &[u64]) -> Membership {
    Membership::of(voters.iter().copied().map(NodeId))
}

pub fn heartbeat() -> Body {
    Body::Heartbeat {
        commit: Index(0),
        round: 1,
    }
}

/// n1 is up, with an empty store.
pub fn new_store() -> Stream {
    Stream::new().up(1, empty())
}

/// n1 has acknowledged 1/1..3 as durable.
pub fn acked_three() -> Stream {
    new_store().append(1, "1/1..3").durable(1, 3)
}

/// n1, n2 and n3 are the initial members of a cluster, and are up with empty stores.
pub fn three_members() -> Stream {
    founded(&[1, 2, 3])
}

pub fn founded(voters: &[u64]) -> Stream {
    let starts = |stream: Stream, id: &u64| stream.boot(*id).up(*id, empty());
    voters.iter().fold(Stream::new().members(voters), starts)
}

/// The checkers after these records, none of which may break a rule.
#[track_caller]
fn accepted(records: &[Record]) -> Checkers {
    let mut checkers = Checkers::of_a_cluster();
    for record in records {
        assert_eq!(checkers.record(record), None);
    }
    checkers
}

impl Stream {
    pub fn new() -> Self {
        Stream::default()
    }

    /// Asserts that no checker reports a violation.
    #[track_caller]
    pub fn passes(&self) {
        assert_eq!(accepted(&self.0).finish(), None);
    }

    /// Asserts that the last record or the end of the run breaks `rule`, as the first violation.
    #[track_caller]
    pub fn breaks(&self, rule: Invariant) {
        let (last, before) = self.0.split_last().expect("a record");
        let mut checkers = accepted(before);
        checkers.record(last);
        let found = checkers.finish();
        assert_eq!(
            found.as_ref().map(|v| v.rule.invariant()),
            Some(rule),
            "{found:?}"
        );
    }

    /// Asserts that the rule is broken, and that this shows only when the run is over.
    #[track_caller]
    pub fn breaks_at_the_end(&self, rule: Invariant) {
        assert_eq!(
            accepted(&self.0).finish().map(|v| v.rule.invariant()),
            Some(rule)
        );
    }

    /// The model after all records of the stream.
    pub fn model(&self) -> ClusterModel {
        let mut model = ClusterModel::default();
        self.0.iter().for_each(|record| model.apply(record));
        model
    }

    pub fn records(&self) -> Vec<Record> {
        self.0.clone()
    }

    pub fn push(&self, node: Option<u64>, event: TraceEvent) -> Self {
        let mut longer = self.clone();
        longer.0.push(Record {
            time_us: self.0.len() as u64,
            node: node.map(NodeId),
            event,
        });
        longer
    }

    pub fn event(&self, node: u64, event: Event) -> Self {
        self.push(Some(node), TraceEvent::Engine(event))
    }

    /// The members at the beginning.
    pub fn members(&self, voters: &[u64]) -> Self {
        self.push(None, TraceEvent::Members(membership(voters)))
    }
    fn founders(&self) -> Membership {
        let found = self.0.iter().find_map(|record| match &record.event {
            TraceEvent::Members(founders) => Some(founders.clone()),
            _ => None,
        });
        found.unwrap_or_default()
    }
    /// The node now uses the membership of the entry at `index`.
    pub fn changed(&self, node: u64, index: u64, voters: &[u64]) -> Self {
        let event = Event::MembershipChanged {
            index: Index(index),
            membership: membership(voters),
        };
        self.event(node, event)
    }

    pub fn learner(&self, node: u64, index: u64, voters: &[u64], learner: u64) -> Self {
        let event = Event::MembershipChanged {
            index: Index(index),
            membership: Membership {
                learners: vec![NodeId(learner)],
                ..membership(voters)
            },
        };
        self.event(node, event)
    }

    // --- a node's life
    pub fn boot(&self, node: u64) -> Self {
        self.push(Some(node), TraceEvent::Boot { incarnation: 1 })
    }
    pub fn read_back(&self, node: u64, contents: Contents) -> Self {
        self.push(Some(node), TraceEvent::Read(contents))
    }
    pub fn up(&self, node: u64, contents: Contents) -> Self {
        self.push(Some(node), TraceEvent::Up(contents))
    }
    pub fn power_cut(&self, node: u64) -> Self {
        self.push(Some(node), TraceEvent::PowerCut(CrashReport::default()))
    }
    /// The power is cut, and the node begins to open its store again.
    pub fn reboot(&self, node: u64) -> Self {
        self.power_cut(node).boot(node)
    }
    pub fn killed(&self, node: u64) -> Self {
        self.push(Some(node), TraceEvent::Killed)
    }
    pub fn open_failed(&self, node: u64, excused: bool) -> Self {
        let event = TraceEvent::OpenFailed {
            error: "bad".to_owned().into(),
            excused,
            corrupt: false,
        };
        self.push(Some(node), event)
    }
    pub fn died(&self, node: u64, excused: bool) -> Self {
        let event = TraceEvent::Died {
            error: "bad".to_owned().into(),
            excused,
            corrupt: false,
        };
        self.push(Some(node), event)
    }
    /// The open fails with an error that names a corruption.
    pub fn open_refused(&self, node: u64) -> Self {
        let event = TraceEvent::OpenFailed {
            error: "log-1 is corrupt at offset 512".to_owned().into(),
            excused: false,
            corrupt: true,
        };
        self.push(Some(node), event)
    }
    /// A bit on its disk flips.
    pub fn rotten(&self, node: u64) -> Self {
        let kind = DamageKind::Rot.observed();
        self.push(Some(node), TraceEvent::Fault { kind })
    }
    /// A write of its disk is acknowledged and lost.
    pub fn lost_write(&self, node: u64) -> Self {
        self.lost_write_of(node, "hardstate")
    }

    pub fn lost_write_of(&self, node: u64, file: &str) -> Self {
        let lost = OpOutcome::Injected(FaultKind::Lost);
        let op = op(1, OpKind::Sync, &format!("raft/{file}"), 0, lost);
        self.push(Some(node), TraceEvent::Disk(op))
    }
    /// File operation number `n` of node 1.
    pub fn disk(&self, n: u64, kind: OpKind, path: &str, offset: u64, outcome: OpOutcome) -> Self {
        let op = op(n, kind, path, offset, outcome);
        self.push(Some(1), TraceEvent::Disk(op))
    }
    /// The report of an open.
    pub fn recovered(&self, node: u64, warnings: &[Warning]) -> Self {
        let report = Report {
            ambiguous_tail: warnings.contains(&Warning::CutTail),
            bad_hard_state_slot: warnings.contains(&Warning::BadSlot),
            ..Report::default()
        };
        self.event(node, Event::Recovered(Box::new(report)))
    }
    /// The result of a trial recovery on a copy of the node's disk.
    pub fn reopened(&self, node: u64, contents: Contents) -> Self {
        let contents = Ok(contents);
        self.push(Some(node), TraceEvent::Reopened { contents })
    }
    pub fn reopen_failed(&self, node: u64) -> Self {
        let contents = Err("bad".to_owned().into());
        self.push(Some(node), TraceEvent::Reopened { contents })
    }

    // --- its store
    pub fn append(&self, node: u64, names: &str) -> Self {
        let entries = entries(names);
        self.event(node, Event::Appended { entries })
    }
    /// A truncation is requested. `truncated` reports it as durable.
    pub fn truncate(&self, node: u64, from: u64) -> Self {
        let from = Index(from);
        self.event(node, Event::TruncateRequested { from })
    }
    pub fn truncated(&self, node: u64, from: u64) -> Self {
        let from = Index(from);
        self.event(node, Event::Truncated { from })
    }
    pub fn durable(&self, node: u64, index: u64) -> Self {
        let index = Index(index);
        self.event(node, Event::Durable { index })
    }
    /// A hard state is submitted. `hard_state` reports it as durable.
    pub fn submitted(&self, node: u64, term: u64, vote: Option<u64>) -> Self {
        let hard_state = hard_state(term, vote);
        self.event(node, Event::HardStateSubmitted { hard_state })
    }
    pub fn hard_state(&self, node: u64, term: u64, vote: Option<u64>) -> Self {
        let hard_state = hard_state(term, vote);
        self.event(node, Event::HardStateDurable { hard_state })
    }
    pub fn snapshot_given(&self, node: u64, last: &str, crc: u32) -> Self {
        let last = entry(last);
        let event = TraceEvent::SnapshotGiven {
            last_index: last.index,
            last_term: last.term,
            crc,
        };
        self.push(Some(node), event)
    }
    pub fn saved(&self, node: u64, last: &str) -> Self {
        let meta = meta(last, self.founders());
        self.event(node, Event::SnapshotSaved { meta })
    }
    pub fn saved_with(&self, node: u64, last: &str, voters: &[u64]) -> Self {
        let meta = meta(last, membership(voters));
        self.event(node, Event::SnapshotSaved { meta })
    }
    pub fn installed(&self, node: u64, last: &str, kept_suffix: bool) -> Self {
        let meta = meta(last, self.founders());
        self.event(node, Event::SnapshotInstalled { meta, kept_suffix })
    }

    // --- its Raft
    pub fn role(&self, node: u64, term: u64, role: Role) -> Self {
        let event = Event::RoleChanged {
            term: Term(term),
            role,
            leader: None,
            why: None,
        };
        self.event(node, event)
    }
    pub fn voted(&self, node: u64, term: u64, candidate: u64) -> Self {
        let (term, candidate) = (Term(term), NodeId(candidate));
        self.event(node, Event::Voted { term, candidate })
    }
    pub fn committed(&self, node: u64, index: u64, term: u64) -> Self {
        let (index, term) = (Index(index), Term(term));
        self.event(node, Event::Committed { index, term })
    }
    pub fn applied(&self, node: u64, name: &str) -> Self {
        let entry = entry(name);
        self.event(node, Event::Applied { entry })
    }
    pub fn restored(&self, node: u64, last: &str) -> Self {
        let last = entry(last);
        let event = Event::Restored {
            last_index: last.index,
            last_term: last.term,
        };
        self.event(node, event)
    }
    pub fn sent(&self, from: u64, to: u64, term: u64, body: Body) -> Self {
        let (from, to, term) = (NodeId(from), NodeId(to), Term(term));
        let message = Message {
            from,
            to,
            term,
            body,
        };
        self.push(Some(from.0), TraceEvent::Sent(Sent::new(from, to, message)))
    }
    pub fn delivered(&self, to: u64, from: u64, kind: &'static str, term: u64) -> Self {
        let delivered = TraceEvent::Delivered {
            from: NodeId(from),
            kind,
            claim: match kind {
                "pre-vote-reply" => Claim::Nothing, // A pre-vote promises nothing.
                _ => Claim::Answers(Term(term)),
            },
        };
        self.push(Some(to), delivered)
    }

    // --- its clients
    pub fn put(&self, client: u64, sequence: u64, key: u32, value: u64) -> Self {
        self.invoke(client, sequence, Operation::Put { key, value })
    }
    pub fn get(&self, client: u64, sequence: u64, key: u32) -> Self {
        self.invoke(client, sequence, Operation::Get { key })
    }
    fn invoke(&self, client: u64, sequence: u64, operation: Operation) -> Self {
        let kind = match operation {
            Operation::Put { .. } => RequestKind::Command,
            Operation::Get { .. } => RequestKind::Query,
        };
        let event = TraceEvent::Invoke {
            client,
            sequence,
            kind,
            operation,
        };
        self.push(None, event)
    }
    /// The answer to a `put`; `read` answers a `get`. `version` is the log index of the put.
    pub fn wrote(&self, client: u64, sequence: u64, version: u64) -> Self {
        self.answer(client, sequence, version.to_le_bytes().to_vec())
    }
    pub fn read(&self, client: u64, sequence: u64, version: u64, value: u64) -> Self {
        let words = [version.to_le_bytes(), value.to_le_bytes()];
        self.answer(client, sequence, words.concat())
    }
    pub fn answer(&self, client: u64, sequence: u64, body: Vec<u8>) -> Self {
        self.reply(client, sequence, Reply::Done(body))
    }
    pub fn reply(&self, client: u64, sequence: u64, reply: Reply) -> Self {
        let event = TraceEvent::Reply {
            client,
            sequence,
            reply,
        };
        self.push(None, event)
    }

    // --- its end
    pub fn healed(&self) -> Self {
        self.push(None, TraceEvent::Healed { core: None })
    }
    /// The faults end only for the nodes in `core`. `healed` ends them for all.
    pub fn healed_core(&self, core: &[u64]) -> Self {
        let core = core.iter().copied().map(NodeId).collect();
        self.push(None, TraceEvent::Healed { core: Some(core) })
    }
    pub fn converged(&self) -> Self {
        self.push(None, TraceEvent::Converged { within_us: Some(1) })
    }
    /// The time limit passes before the cluster converges.
    pub fn timed_out(&self) -> Self {
        self.push(None, TraceEvent::Converged { within_us: None })
    }
    /// The node at the end of the run. `state` is the digest of its state machine.
    pub fn ends_as(&self, node: u64, role: Role, term: u64, applied: u64, state: u64) -> Self {
        let status = Status {
            leader: role == Role::Leader,
            term: Term(term),
            commit: Index(applied),
            applied: Index(applied),
        };
        self.push(Some(node), TraceEvent::Final { status, state })
    }
}

/// File operation number `n` of a process. It has 744 bytes; a rename is to `snapshot`.
pub fn op(n: u64, kind: OpKind, path: &str, offset: u64, outcome: OpOutcome) -> OpRecord {
    OpRecord {
        n,
        kind,
        path: path.to_owned(),
        to: (kind == OpKind::Rename).then(|| "snapshot".to_owned()),
        offset,
        len: 744,
        outcome,
        file: None,
    }
}

/// The checkers in the middle of a run, for tests that need more than records.
#[derive(Clone)]
pub struct Observed(pub Checkers);

impl Stream {
    #[track_caller]
    pub fn observed(&self) -> Observed {
        Observed(accepted(&self.0))
    }
}

impl Observed {
    pub fn available_with(mut self, resources: Resources) -> Self {
        self.0.check_availability(resources);
        self
    }

    pub fn sees(&self, seen: Observation) -> Self {
        let mut next = self.clone();
        next.0.observe(seen);
        next
    }

    pub fn then(&self, records: impl FnOnce(Stream) -> Stream) -> Self {
        records(Stream::new())
            .0
            .iter()
            .fold(self.clone(), |run, it| run.sees(Observation::Record(it)))
    }

    pub fn fact(&self, node: u64, fact: Fact) -> Self {
        self.sees(Observation::Fact(NodeId(node), fact, 0))
    }

    pub fn model(&self) -> &ClusterModel {
        self.0.model()
    }

    #[track_caller]
    pub fn passes(&self) {
        assert_eq!(self.0.clone().finish(), None);
    }

    #[track_caller]
    pub fn breaks(&self, rule: &str) {
        let found = self.0.clone().finish();
        assert_eq!(
            found.as_ref().map(|it| it.rule.name()),
            Some(rule),
            "{found:?}"
        );
    }
}
