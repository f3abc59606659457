//! Reduces what happens in a run to *abstract states*, so that a search can tell whether a plan has
//! reached a new one. No state depends on a member's ID, or on the value of a term or an index.
//!
//! There are three kinds. Each defensive branch of the engine is a state, and so are two in a row.
//! A member's state is an input or event, with how that member stands to the
//! others. The cluster's has each member's role, and whether its term, its log's last term or its
//! membership is behind, or its log behind a snapshot.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::mem::{Discriminant, discriminant};

use afterimage_host::{Event, Index, NodeId, Phase, RequestKind, Role, Term};
use xxhash_rust::xxh3::xxh3_64;

use crate::check::{ClusterModel, NodeModel};
use crate::model::member::Status;
use crate::model::reached::{BRANCH_PAIRS, BRANCHES, Moment, Reached};
use crate::model::trace::TraceEvent;
use crate::rng::hash;

/// A branch makes a pair with each of so many before it, because one cause often takes several.
const PAIRED_BRANCHES: usize = 2;

/// What has happened at a member.
#[derive(Clone, Copy)]
pub(crate) enum Trigger {
    /// With its sender and its term.
    Message(&'static str, NodeId, Option<Term>),
    Request(RequestKind),
    Engine(Discriminant<Event>),
    /// A start, an end, or an election.
    Life(Discriminant<TraceEvent>),
    Branch(&'static str),
}

/// A machine, and the status of its member if that is up.
#[derive(Clone, Copy)]
pub(crate) struct Seen {
    pub id: NodeId,
    pub status: Option<Status>,
}

/// What only a member's events tell.
#[derive(Default, Clone, Copy, Hash)]
struct Doing {
    is_campaigning: bool,
    is_candidate: bool,
    is_saving: bool,
    is_installing: bool,
}

#[derive(Default)]
pub(crate) struct Watch {
    pub reached: Reached,
    doing: BTreeMap<NodeId, Doing>,
    /// The branches that each member has taken, in the order of their first times.
    branches: BTreeMap<NodeId, Vec<u64>>,
}

impl Watch {
    /// `None` if the event makes no new state.
    pub fn trigger(&mut self, node: NodeId, event: &TraceEvent) -> Option<Trigger> {
        use TraceEvent::{Delivered, Died, Engine, Killed, Leads, OpenFailed, PowerCut, Up};
        match event {
            Delivered { from, kind, claim } => Some(Trigger::Message(kind, *from, claim.term())),
            Engine(event) => self.engine_trigger(node, event),
            Up(_) | Leads { .. } => Some(Trigger::Life(discriminant(event))),
            Killed | PowerCut(_) | Died { .. } | OpenFailed { .. } => {
                Some(Trigger::Life(discriminant(event)))
            }
            TraceEvent::Boot { .. } => {
                self.doing.remove(&node);
                None
            }
            _ => None,
        }
    }

    fn engine_trigger(&mut self, node: NodeId, event: &Event) -> Option<Trigger> {
        let is_begun = matches!(event, Event::Begin(_));
        match event {
            Event::Begin(Phase::SnapshotSave) | Event::End(Phase::SnapshotSave) => {
                self.doing.entry(node).or_default().is_saving = is_begun;
            }
            Event::Begin(Phase::SnapshotInstall) | Event::End(Phase::SnapshotInstall) => {
                self.doing.entry(node).or_default().is_installing = is_begun;
            }
            Event::RoleChanged { role, .. } => {
                let doing = self.doing.entry(node).or_default();
                doing.is_candidate = *role == Role::Candidate;
                doing.is_campaigning = doing.is_candidate || *role == Role::PreCandidate;
            }
            Event::Truncated { .. }
            | Event::SnapshotInstalled { .. }
            | Event::MembershipChanged { .. }
            | Event::Purged { .. }
            | Event::Stalled
            | Event::PutOff { .. } => {}
            _ => return None,
        }
        Some(Trigger::Engine(discriminant(event)))
    }

    /// `own`: the member's [`fingerprint`](crate::model::member::Member::fingerprint).
    pub fn note(
        &mut self,
        moment: Moment,
        trigger: Trigger,
        own: u64,
        members: impl Iterator<Item = Seen> + Clone,
        model: &ClusterModel,
    ) {
        let id = moment.node;
        let status_of = |id| members.clone().find(|it| it.id == id)?.status;
        let (status, node) = (status_of(id), model.node(id));
        let mut state = Mixer(0);
        match trigger {
            Trigger::Message(kind, ..) => (0, kind).hash(&mut state),
            Trigger::Request(kind) => (1, kind).hash(&mut state),
            Trigger::Engine(kind) => (2, kind).hash(&mut state),
            Trigger::Life(kind) => (3, kind).hash(&mut state),
            Trigger::Branch(name) => return self.note_branch(moment, name),
        }
        let kind = state.finish();
        own.hash(&mut state);
        if let Trigger::Message(kind, from, term) = trigger {
            self.reached.messages.insert(kind);
            let term = term.or(status_of(from).map(|it| it.term));
            let is_member = model.lists_as_member(id, from);
            (term.cmp(&status.map(|it| it.term)), is_member).hash(&mut state);
        }
        let all = || members.clone().filter_map(|it| it.status);
        let standing = status.map(|own| {
            let is_outdated = all().any(|other| other.term > own.term);
            let lags = all().any(|other| other.commit > own.commit);
            let is_term_durable = node.store.hard_state().term >= own.term;
            (
                own.leader,
                is_outdated,
                lags && own.leader,
                own.applied < own.commit,
                is_term_durable,
            )
        });
        (standing, self.doing.get(&id).copied().unwrap_or_default()).hash(&mut state);
        hash_log(id, node, model, &mut state);
        self.reached
            .states
            .entry((kind, state.finish()))
            .or_insert(moment);

        if matches!(trigger, Trigger::Engine(_) | Trigger::Life(_)) {
            let state = self.cluster_state(members, model);
            self.reached.states.entry((0, state)).or_insert(moment);
        }
    }

    /// Only a member's first time counts. The common branches come early, and would otherwise
    /// stand between any two rare ones.
    fn note_branch(&mut self, moment: Moment, name: &str) {
        let branch = xxh3_64(name.as_bytes());
        let taken = self.branches.entry(moment.node).or_default();
        if taken.contains(&branch) {
            return;
        }
        let earlier = taken.iter().rev().take(PAIRED_BRANCHES);
        let pairs = earlier.map(|earlier| (BRANCH_PAIRS, hash(&[*earlier, branch])));
        for state in pairs.chain([(BRANCHES, branch)]) {
            self.reached.states.entry(state).or_insert(moment);
        }
        taken.push(branch);
    }

    fn cluster_state(
        &self,
        members: impl Iterator<Item = Seen> + Clone,
        model: &ClusterModel,
    ) -> u64 {
        let ages = |seen: Seen| {
            let node = model.node(seen.id);
            let term = seen
                .status
                .unwrap_or_default()
                .term
                .max(node.store.hard_state().term);
            let changed_at = node.membership.as_ref().map_or(Index(0), |(at, _)| *at);
            [term.0, log_end(node).0.0, changed_at.0]
        };
        let newest = members
            .clone()
            .map(ages)
            .fold([0; 3], |a, b| [0, 1, 2].map(|at| a[at].max(b[at])));
        let snapshots = members
            .clone()
            .map(|seen| model.node(seen.id).store.snapshot_index());
        let newest_snapshot = snapshots.max().unwrap_or_default();
        let of_member = |seen: Seen| {
            let is_candidate = self.doing.get(&seen.id).is_some_and(|it| it.is_candidate);
            let role = seen.status.map(|it| (it.leader, is_candidate));
            let needs_snapshot = log_end(model.node(seen.id)).1 < newest_snapshot;
            // Only whether it is behind: exact ranks would make nearly every state a new one.
            let (own, mut state) = (ages(seen), Mixer(0));
            (
                role,
                needs_snapshot,
                [0, 1, 2].map(|at| own[at] < newest[at]),
            )
                .hash(&mut state);
            hash(&[state.finish()])
        };
        // A sum does not depend on the order of the members.
        members.map(of_member).fold(0, u64::wrapping_add)
    }
}

fn log_end(node: &NodeModel) -> (Term, Index) {
    let index = node.store.last_index().max(node.store.snapshot_index());
    (node.store.term(index).unwrap_or_default(), index)
}

/// How the member's log and membership stand to what is committed. Constant if it shows no log.
fn hash_log(id: NodeId, node: &NodeModel, model: &ClusterModel, state: &mut Mixer) {
    let (store, (last_term, last_index)) = (&node.store, log_end(node));
    let shared = last_index.min(model.committed.last());
    let committed = model.committed.get(shared).map(|it| it.entry.term);
    let has_dead_tail = committed.is_some() && committed != store.term(shared);
    let membership = node.membership.as_ref().map(|(at, members)| {
        let against = model
            .members
            .as_ref()
            .map(|(committed_at, _)| at.cmp(committed_at));
        (against, members.voters.contains(&id))
    });
    let log = (
        last_index.cmp(&model.committed.last()),
        has_dead_tail,
        last_term == store.hard_state().term,
        store.durable_index() < last_index,
    );
    (log, membership).hash(state);
}

/// Hashes a few small values faster than a general hasher, and alike in every process.
struct Mixer(u64);

impl Hasher for Mixer {
    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.write_u64(u64::from(*byte));
        }
    }

    fn write_u64(&mut self, value: u64) {
        self.0 = (self.0.rotate_left(23) ^ value)
            .wrapping_add(1)
            .wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }

    fn write_isize(&mut self, value: isize) {
        self.write_u64(value as u64);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}
