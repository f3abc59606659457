//! A healthy member with a good link to a healthy leader catches up while the load continues, and
//! the leader sends it little more than it needs. A removed member that still campaigns counts as
//! behind: it lacks the news of its removal.

use std::collections::{BTreeMap, BTreeSet};

use afterimage_host::{Index, Membership, NodeId, Term};

use super::{Checked, Link, Scene, unavailable};
use crate::check::ClusterModel;
use crate::model::RuleId;
use crate::model::member::{Claim, Sent};

/// A member that has what was committed this many election timeouts ago has caught up.
const LAG_TIMEOUTS: u64 = 2;
/// A link has enough bandwidth if the load takes at most this part of it.
const LOAD_SHARE: u64 = 4;
/// The most bytes that may be sent for each byte that is needed.
const WASTE_MAX: u64 = 2;
/// So many healthy leaders in a row may give a transfer up, as an operator may make them.
const RESTARTS_MAX: u32 = 2;

#[derive(Clone, Default)]
pub(super) struct CatchUp {
    behind: BTreeMap<NodeId, Behind>,
    abandoned: BTreeMap<NodeId, Abandoned>,
    /// When a member last asked another for its vote.
    campaigned_us: BTreeMap<Link, u64>,
}

/// A member that is behind its leader, since a check found it so.
#[derive(Clone)]
struct Behind {
    leader: (NodeId, Term),
    since_us: u64,
    /// Its idle clock and the commit index at that time.
    idle_us: u64,
    commit: Index,
    /// How long the leader's reads have stalled since. One thread reads for all followers.
    stalled_us: u64,
    sent_bytes: u64,
    /// Of those: each entry once, and each position of a snapshot once.
    needed_bytes: u64,
    sent_entries: BTreeSet<u64>,
    snapshot_bytes: u64,
    snapshots_begun: u64,
}

/// The transfers of a snapshot that a member's leaders have left unfinished. Each new leader begins
/// again, which must not count as necessary work without an end.
#[derive(Clone)]
struct Abandoned {
    /// The last of those leaders, and when its transfer began.
    leader: NodeId,
    since_us: u64,
    durable: Index,
    count: u32,
    /// The furthest that one has come.
    snapshot_bytes: u64,
}

impl CatchUp {
    /// Returns how many bytes of the message a member that is behind needs.
    #[inline]
    pub fn sent(&mut self, sent: &Sent) -> Option<u64> {
        let behind = self.behind.get_mut(&sent.to)?;
        let Claim::Leads(term, last) = sent.claim else {
            return None;
        };
        let (_, amount) = sent.message.watermark().filter(|(_, amount)| *amount > 0)?;
        if behind.leader != (sent.from, term) {
            return None;
        }
        let bytes = sent.message.bytes();
        let needed = if let Some(Index(last)) = last {
            let indexes = last + 1 - amount..=last;
            let new = indexes.filter(|index| behind.sent_entries.insert(*index));
            bytes * new.count() as u64 / amount
        } else {
            // `amount` is where this piece of a snapshot ends.
            behind.snapshots_begun += u64::from(amount < bytes);
            let is_new = amount > behind.snapshot_bytes;
            behind.snapshot_bytes = behind.snapshot_bytes.max(amount);
            if is_new { bytes } else { 0 }
        };
        behind.sent_bytes += bytes;
        behind.needed_bytes += needed;
        Some(needed)
    }

    pub fn read_stalls(&mut self, leader: NodeId, us: u64) {
        for behind in self.behind.values_mut().filter(|it| it.leader.0 == leader) {
            behind.stalled_us += us;
        }
    }

    /// A server that is added again may have an empty disk, so its leader has to begin anew.
    /// `model` is the state before the change.
    pub fn changes_members(&mut self, leader: NodeId, now: &Membership, model: &ClusterModel) {
        self.behind.retain(|id, behind| {
            let is_added = now.learners.contains(id) && !model.lists_as_member(leader, *id);
            !(is_added && behind.leader.0 == leader)
        });
    }

    pub fn campaigns(&mut self, link: Link, now_us: u64) {
        self.campaigned_us.insert(link, now_us);
    }

    pub fn check(&mut self, scene: &Scene) -> Checked {
        let mut before = std::mem::take(&mut self.behind);
        self.note_abandoned(scene, &before);
        let Some(leader) = scene.leader().filter(|_| scene.resources.shows_catch_up) else {
            return Ok(());
        };
        let term = scene.model.node(leader).store.hard_state().term;
        for &id in scene.model.nodes.keys().filter(|id| **id != leader) {
            if !self.is_behind(scene, leader, id) {
                continue;
            }
            let Some(healthy_us) = scene.group_since_us(&[leader, id]) else {
                continue;
            };
            let known = before
                .remove(&id)
                .filter(|known| known.leader == (leader, term) && known.since_us >= healthy_us);
            let behind = known.unwrap_or_else(|| Behind {
                leader: (leader, term),
                since_us: scene.now_us,
                idle_us: scene.health.idle_us(id, scene.now_us),
                commit: scene.commits.at(scene.now_us),
                stalled_us: 0,
                sent_bytes: 0,
                needed_bytes: 0,
                sent_entries: BTreeSet::new(),
                snapshot_bytes: (self.abandoned.get(&id))
                    .filter(|abandoned| abandoned.count > RESTARTS_MAX)
                    .map_or(0, |abandoned| abandoned.snapshot_bytes),
                snapshots_begun: 0,
            });
            if let Some(symptom) = behind.symptom(scene, id) {
                let detail = format!(
                    "n{id} {symptom}, although it and the leader n{leader} have been healthy and \
                     linked since {} ms.",
                    healthy_us / 1000
                );
                return Err(unavailable(RuleId::MemberCatchesUp, Some(id), detail));
            }
            self.behind.insert(id, behind);
        }
        Ok(())
    }

    fn note_abandoned(&mut self, scene: &Scene, behind: &BTreeMap<NodeId, Behind>) {
        let durable = |id| scene.model.node(id).store.durable_index();
        for (&id, behind) in behind.iter().filter(|(_, it)| it.snapshot_bytes > 0) {
            let (leader, term) = behind.leader;
            if scene.leader() == Some(leader) && scene.model.node(leader).leader_term == Some(term)
            {
                continue;
            }
            let earlier = self.abandoned.remove(&id);
            let (count, bytes) = earlier.map_or((0, 0), |it| (it.count, it.snapshot_bytes));
            let abandoned = Abandoned {
                leader,
                since_us: behind.since_us,
                durable: durable(id),
                count: count + 1,
                snapshot_bytes: bytes.max(behind.snapshot_bytes),
            };
            self.abandoned.insert(id, abandoned);
        }
        // Progress or a fault excuses them.
        self.abandoned.retain(|&id, abandoned| {
            let healthy_us = scene.group_since_us(&[abandoned.leader, id]);
            abandoned.durable == durable(id)
                && healthy_us.is_some_and(|us| us <= abandoned.since_us)
        });
    }

    fn is_behind(&self, scene: &Scene, leader: NodeId, id: NodeId) -> bool {
        let timeout_us = scene.resources.timeout_us;
        let term_of = |id| scene.model.node(id).store.hard_state().term;
        if scene.model.lists_as_member(leader, id) {
            return !scene.lags_less_than(id, LAG_TIMEOUTS * timeout_us);
        }
        // A leader can't reach a member of a newer term without losing its own.
        let campaigned_us = self.campaigned_us.get(&(id, leader));
        campaigned_us.is_some_and(|at_us| scene.now_us - at_us < 3 * timeout_us)
            && term_of(id) <= term_of(leader)
    }
}

impl Behind {
    /// What is wrong, as the middle of a sentence.
    fn symptom(&self, scene: &Scene, id: NodeId) -> Option<String> {
        let resources = scene.resources;
        let (leader, _) = self.leader;
        let elapsed_us = scene.now_us - self.since_us;
        let commit = scene.commits.at(scene.now_us);
        let load_bytes = (commit - self.commit) * resources.entry_bytes;
        if LOAD_SHARE * resources.transfer_us((leader, id), load_bytes, resources.pipeline_bytes)
            > elapsed_us
        {
            return None;
        }
        let (sent, needed) = (self.sent_bytes, self.needed_bytes);
        let allowed = WASTE_MAX * (needed + resources.largest_bytes) + self.snapshot_bytes;
        if resources.is_reliable && sent > allowed {
            return Some(format!("was sent {sent} bytes for {needed} that it needs"));
        }
        let idle_us = scene.health.idle_us(id, scene.now_us) - self.idle_us;
        let is_member = scene.model.lists_as_member(leader, id);
        if idle_us < resources.deadline_us + if is_member { self.stalled_us } else { 0 } {
            return None;
        }
        let ms = elapsed_us / 1000;
        if !is_member {
            return Some(format!("is no member, and has campaigned for {ms} ms"));
        }
        Some(format!(
            "has not caught up in {ms} ms (it has entry {} of {commit}, and was sent {sent} bytes \
             and the start of a snapshot {} times)",
            scene.model.node(id).store.durable_index(),
            self.snapshots_begun
        ))
    }
}
