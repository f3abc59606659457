//! The state of the cluster, rebuilt from the trace records of a run. All checkers read it.

use std::collections::BTreeMap;

use afterimage_host::{EntryId, Event, Index, Membership, NodeId, Term};

use super::intact::{Intact, SilentLosses};
use super::span::Span;
use super::store_model::StoreModel;
use crate::disk::{DamageKind, OpOutcome};
use crate::model::plan::{DISK_ROLLED_BACK, DISK_WIPED, FILE_DELETED};
use crate::model::trace::{Record, TraceEvent};

/// The cluster as its events describe it. A checker sees it as it was *before* the record at hand:
/// `check/mod.rs` calls `apply` afterwards.
#[derive(Debug, Default, Clone)]
pub struct ClusterModel {
    pub nodes: BTreeMap<NodeId, NodeModel>,
    /// Every committed entry, and the term of the leader that committed it. That includes those
    /// that all snapshots cover: a node that joins, or whose disk goes back, begins below them.
    pub committed: Span<Committed>,
    /// The newest committed membership, and the log index at which it took effect. `None` if the
    /// trace has no `Members` record.
    pub members: Option<(Index, Membership)>,
    /// The members at the beginning.
    founders: Option<Membership>,
    /// The empty model that `node` returns for an unknown id.
    unknown: NodeModel,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Committed {
    pub entry: EntryId,
    /// The term in which it was committed, not the term of the entry.
    pub term: Term,
}

/// One member.
#[derive(Debug, Default, Clone)]
pub struct NodeModel {
    pub store: StoreModel,
    pub state: NodeState,
    /// The term in which it leads, if that is the last role that it reported since its boot.
    pub leader_term: Option<Term>,
    /// Its commit index. A boot resets it.
    pub commit: Index,
    /// The worst damage to its disk so far.
    pub disk_damage: DiskDamage,
    /// The membership that this node uses, and the log index at which it took effect, if known.
    pub membership: Option<(Index, Membership)>,
    /// Its membership before the restart. `is_quorum` counts it, because the node may find it in
    /// its log again. Cleared when the node reports a membership, or has lost the entry.
    membership_before_boot: Option<(Index, Membership)>,
    /// It has repaired all damage so far.
    pub is_repaired: bool,
    pub intact: Intact,
    pub silent_losses: SilentLosses,
}

/// How badly a node's disk is damaged, from the least to the worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub enum DiskDamage {
    #[default]
    None,
    /// Checksums reveal the damage.
    Detectable,
    /// A sync reported success and lost data, or files were taken away. No checksum shows it.
    Silent,
    /// The disk is gone, and its member with it.
    Lost,
}

/// The kind of fault that reports a lost disk.
pub const DISK_LOST: &str = "disk-lost";

impl DiskDamage {
    /// The damage that the record reports for the disk of its node.
    #[inline]
    pub fn of(what: &TraceEvent) -> Self {
        match what {
            TraceEvent::Fault { kind: DISK_LOST } => DiskDamage::Lost,
            TraceEvent::Fault {
                kind: DISK_WIPED | DISK_ROLLED_BACK | FILE_DELETED,
            } => DiskDamage::Silent,
            TraceEvent::Fault { kind } if DamageKind::ALL.iter().any(|k| k.observed() == *kind) => {
                DiskDamage::Detectable
            }
            TraceEvent::Disk(op) => match op.outcome {
                OpOutcome::Injected(fault) if fault.is_latent() => DiskDamage::Silent,
                _ => DiskDamage::None,
            },
            _ => DiskDamage::None,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum NodeState {
    #[default]
    Down,
    /// Between `Boot` and `Up`. The store's events during recovery are ignored: only the recovered
    /// contents are judged.
    Opening,
    Up,
}

impl ClusterModel {
    /// The node with this id; an empty one if no record has mentioned it yet.
    pub fn node(&self, id: NodeId) -> &NodeModel {
        self.nodes.get(&id).unwrap_or(&self.unknown)
    }

    /// Whether the node is in the committed membership. `true` if no membership is known.
    pub fn is_member(&self, id: NodeId) -> bool {
        self.members.as_ref().is_none_or(|(_, m)| takes_part(m, id))
    }

    /// Whether the node is a member, or a later change in some log makes it one.
    pub fn may_be_member(&self, id: NodeId) -> bool {
        let committed_at = self.members.as_ref().map(|(at, _)| *at);
        let mut in_use = self.nodes.values().flat_map(|node| &node.membership);
        self.is_member(id) || in_use.any(|(at, it)| Some(*at) > committed_at && takes_part(it, id))
    }

    /// Whether `other` is a voter or learner in the membership that `node` uses.
    pub fn lists_as_member(&self, node: NodeId, other: NodeId) -> bool {
        let membership = self.node(node).membership.as_ref();
        membership.is_some_and(|(_, membership)| takes_part(membership, other))
    }

    /// Whether the node is the only voter in the membership that it uses.
    pub fn is_only_voter(&self, id: NodeId) -> bool {
        let membership = self.node(id).membership.as_ref();
        membership.is_some_and(|(_, membership)| membership.voters == [id])
    }

    /// Whether the node's disk never went bad, or is repaired.
    pub fn is_healthy(&self, id: NodeId) -> bool {
        let node = self.node(id);
        node.disk_damage == DiskDamage::None || node.is_repaired
    }

    /// Whether the nodes with undamaged disks, without `except`, are a quorum. If not, the only
    /// copy of a committed entry may be gone, through no fault of the protocol.
    pub(crate) fn has_healthy_quorum(&self, except: Option<NodeId>) -> bool {
        self.is_quorum(|id| Some(id) != except && self.is_healthy(id))
    }

    /// Whether `belongs` holds for a majority of the voters in each membership that may be in
    /// force: the committed one, and every newer one that an undamaged node knows.
    pub fn is_quorum(&self, belongs: impl Fn(NodeId) -> bool) -> bool {
        if self.members.is_none() {
            let these = self.nodes.keys().filter(|id| belongs(**id));
            return these.count() * 2 > self.nodes.len();
        }
        self.memberships()
            .all(|membership| is_majority(membership, &belongs))
    }

    /// The memberships that may be in force: see [`ClusterModel::is_quorum`].
    pub fn memberships(&self) -> impl Iterator<Item = &Membership> {
        self.members.iter().flat_map(|(committed_at, committed)| {
            let healthy = self.nodes.iter().filter(|(id, _)| self.is_healthy(**id));
            let newer = healthy
                .flat_map(|(_, node)| node.membership.iter().chain(&node.membership_before_boot))
                .filter(move |(at, _)| at > committed_at);
            newer.map(|(_, membership)| membership).chain([committed])
        })
    }

    pub fn apply(&mut self, record: &Record) {
        if let TraceEvent::Members(founders) = &record.event {
            self.founders = Some(founders.clone());
            self.members = Some((Index(0), founders.clone()));
        }
        let Some(id) = record.node else { return };
        let node = self.nodes.entry(id).or_default();
        let damage = DiskDamage::of(&record.event);
        node.disk_damage = node.disk_damage.max(damage);
        if damage != DiskDamage::None {
            (node.is_repaired, node.intact) = (false, Intact::default());
        }
        if damage == DiskDamage::Silent {
            node.silent_losses.add(&record.event);
        }
        match &record.event {
            TraceEvent::Boot { .. } => node.boot(id, self.founders.as_ref()),
            TraceEvent::Up(contents) => {
                // If a part of the store was unreadable, keep the model from before the restart.
                if contents.unreadable.is_none() {
                    node.store.recovered(contents);
                }
                // Forget a membership whose log entry was lost in the crash.
                let last = node.store.last_index();
                node.membership_before_boot.take_if(|(at, _)| *at > last);
                node.state = NodeState::Up;
                node.intact = Intact::default();
                node.commit = node.store.snapshot_index();
            }
            TraceEvent::Killed
            | TraceEvent::Died { .. }
            | TraceEvent::PowerCut(_)
            | TraceEvent::OpenFailed { .. } => node.state = NodeState::Down,
            TraceEvent::SnapshotGiven {
                last_index,
                last_term,
                crc,
            } => node.store.give_snapshot(*last_index, *last_term, *crc),
            TraceEvent::Engine(Event::MembershipChanged { index, membership }) => {
                // A joiner's snapshot from before the first change has no members. That is no change.
                let is_known = !membership.voters.is_empty();
                let index = if is_known { *index } else { Index(0) };
                node.membership = Some((index, membership.clone()));
                node.membership_before_boot = None;
            }
            TraceEvent::Engine(Event::RoleChanged { .. }) => {
                node.leader_term = record.event.leads();
            }
            // The two events above count during recovery, too. Those below don't.
            TraceEvent::Engine(_) if node.state == NodeState::Opening => {}
            TraceEvent::Engine(Event::Committed { index, term }) => {
                node.commit = node.commit.max(*index);
                // A newer membership becomes the cluster's once its entry is committed.
                if let Some((changed_at, _)) = node.membership
                    && let Some((committed_at, _)) = self.members
                    && committed_at < changed_at
                    && changed_at <= node.commit
                {
                    self.members.clone_from(&node.membership);
                }
                // The first node to commit an index defines its entry. `state_machine_safety.rs`
                // compares later commits with it, and reports a commit of a missing entry.
                while self.committed.last() < *index {
                    let next = self.committed.last().next();
                    let Some(entry) = node.store.entry(next) else {
                        break;
                    };
                    self.committed.push(Committed { entry, term: *term });
                }
            }
            TraceEvent::Engine(event) => node.store.apply(event),
            _ => {}
        }
    }
}

impl NodeModel {
    fn boot(&mut self, id: NodeId, founders: Option<&Membership>) {
        self.state = NodeState::Opening;
        self.leader_term = None;
        self.commit = Index(0);
        // Remember the last reported membership. One at index 0 is only the initial one, set below.
        let reported = self.membership.take().filter(|(at, _)| *at > Index(0));
        self.membership_before_boot = reported.or(self.membership_before_boot.take());
        // Until the node reports the membership in its log, assume the initial one. A node that
        // joined later does not know that one.
        self.membership = match founders {
            Some(founders) if takes_part(founders, id) => Some((Index(0), founders.clone())),
            Some(_) => Some((Index(0), Membership::default())),
            None => None,
        };
    }
}

pub fn is_majority(membership: &Membership, belongs: impl Fn(NodeId) -> bool) -> bool {
    let voters = &membership.voters;
    voters.iter().filter(|id| belongs(**id)).count() * 2 > voters.len()
}

fn takes_part(membership: &Membership, id: NodeId) -> bool {
    membership.voters.contains(&id) || membership.learners.contains(&id)
}
