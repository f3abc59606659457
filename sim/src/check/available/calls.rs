//! While a majority of the voters is healthy and linked, each call completes within the deadline.

use std::collections::{BTreeMap, VecDeque};

use afterimage_host::NodeId;

use super::{Checked, Scene, names, unavailable};
use crate::model::RuleId;

#[derive(Clone, Default)]
pub(super) struct Calls {
    /// For each client that waits: since when, and the number of its call. A client that gives a
    /// call up and makes another one is still waiting.
    open: BTreeMap<u64, (u64, u64)>,
    /// The members' idle clocks at each check since the oldest open call.
    clocks: VecDeque<(u64, BTreeMap<NodeId, u64>)>,
    /// The sets of voters that may be in force, and since when.
    voters: (Vec<Vec<NodeId>>, u64),
    pub overdue: Option<Overdue>,
    /// Since when some voter has been unhealthy or cut off.
    degraded_since_us: Option<u64>,
    /// The longest time for which the same majority was healthy during that.
    pub checked_us: u64,
}

/// Half of the deadline has passed. These clients are now told where to go, so that the verdict
/// does not depend on their timeouts, or on their luck in finding the leader.
#[derive(Debug, Clone)]
pub(crate) struct Overdue {
    pub clients: Vec<u64>,
    pub majority: Vec<NodeId>,
}

impl Calls {
    pub fn invoked(&mut self, client: u64, sequence: u64, now_us: u64) {
        self.open.entry(client).or_insert((now_us, sequence));
    }

    pub fn answered(&mut self, client: u64) {
        self.open.remove(&client);
    }

    pub fn check(&mut self, scene: &Scene) -> Checked {
        let now_us = scene.now_us;
        let voter_sets = scene.model.memberships().map(|m| &m.voters);
        let mut voter_sets: Vec<Vec<NodeId>> = voter_sets.cloned().collect();
        voter_sets.sort_unstable();
        voter_sets.dedup();
        if voter_sets != self.voters.0 {
            self.voters = (voter_sets, now_us);
        }
        let mut voters = self.voters.0.concat();
        voters.sort_unstable();
        voters.dedup();
        let clocks = voters
            .iter()
            .map(|&id| (id, scene.health.idle_us(id, now_us)));
        self.clocks.push_back((now_us, clocks.collect()));
        self.measure_coverage(scene, &voters);

        self.overdue = None;
        let oldest = self
            .open
            .iter()
            .map(|(client, call)| (*call, *client))
            .min();
        let ((invoked_us, sequence), client) = oldest.unwrap_or(((now_us, 0), 0));
        let from_us = invoked_us.max(self.voters.1);
        while self
            .clocks
            .pop_front_if(|(at_us, _)| *at_us < from_us)
            .is_some()
        {}
        let half_us = scene.resources.deadline_us / 2;
        if now_us - from_us < half_us {
            return Ok(());
        }
        let waits = majorities(scene, &voters)
            .map(|(since_us, group)| (self.idle_since(scene, &group, since_us), since_us, group));
        let longest = waits.max_by_key(|(idle_us, _, group)| (*idle_us, group.len()));
        let Some((idle_us, since_us, majority)) = longest else {
            return Ok(());
        };
        if idle_us >= scene.resources.deadline_us {
            let (waited_ms, since_ms) = ((now_us - invoked_us) / 1000, since_us / 1000);
            let verb = if majority.len() == 1 { "has" } else { "have" };
            let detail = format!(
                "c{client}#{sequence} has had no answer for {waited_ms} ms, although {}, a \
                 majority, {verb} been healthy and linked since {since_ms} ms. {}",
                names(&majority),
                obstacle(scene, &majority)
            );
            let mut violation = unavailable(RuleId::MajorityServes, scene.leader(), detail);
            violation.about.request = Some((client, sequence));
            return Err(violation);
        }
        if idle_us >= half_us {
            let old = self
                .open
                .iter()
                .filter(|(_, (at_us, _))| now_us - at_us >= half_us);
            let clients = old.map(|(client, _)| *client).collect();
            self.overdue = Some(Overdue { clients, majority });
        }
        Ok(())
    }

    /// The least that a member of the group has been idle since this time, and since the call.
    fn idle_since(&self, scene: &Scene, group: &[NodeId], since_us: u64) -> u64 {
        let first = self.clocks.partition_point(|(at_us, _)| *at_us < since_us);
        let (_, then) = &self.clocks[first];
        let idle = |id: &NodeId| scene.health.idle_us(*id, scene.now_us) - then[id];
        group.iter().map(idle).min().unwrap_or(0)
    }

    fn measure_coverage(&mut self, scene: &Scene, voters: &[NodeId]) {
        if scene.group_since_us(voters).is_some() {
            self.degraded_since_us = None;
            return;
        }
        let degraded_us = *self.degraded_since_us.get_or_insert(scene.now_us);
        let from_us = degraded_us.max(self.voters.1);
        // The search is not free, and can only matter for a new record.
        if !self.open.is_empty()
            && scene.now_us - from_us > self.checked_us
            && let Some((since_us, _)) = majorities(scene, voters).min()
        {
            self.checked_us = self.checked_us.max(scene.now_us - since_us.max(from_us));
        }
    }
}

/// Each healthy and linked majority of the voters, and since when it has been that.
fn majorities(scene: &Scene, voters: &[NodeId]) -> impl Iterator<Item = (u64, Vec<NodeId>)> {
    let mut healthy = voters.to_vec();
    healthy.retain(|id| scene.sickness(*id).is_none());
    (1..1u32 << healthy.len()).filter_map(move |bits| {
        let chosen = healthy
            .iter()
            .enumerate()
            .filter(|(at, _)| bits >> at & 1 == 1);
        let group: Vec<NodeId> = chosen.map(|(_, id)| *id).collect();
        let is_majority = scene.model.is_quorum(|id| group.contains(&id));
        Some((is_majority.then(|| scene.group_since_us(&group))??, group))
    })
}

/// What the call waits for, as far as the records show it.
fn obstacle(scene: &Scene, majority: &[NodeId]) -> String {
    let Some(leader) = scene.leader() else {
        let mut others = scene.model.nodes.keys();
        let sick = others.find_map(|&id| Some(format!("n{id} {}.", scene.sickness(id)?)));
        return match sick {
            _ if scene.resources.needs_leader => {
                "It waits for a leader: no member leads.".to_owned()
            }
            Some(sick) => format!("Of the others, {sick}"),
            None => "No member is down or has a faulty disk.".to_owned(),
        };
    };
    let node = scene.model.node(leader);
    let (last, durable) = (node.store.last_index(), node.store.durable_index());
    let mut unlinked = majority.to_vec();
    unlinked.retain(|&id| id != leader && scene.linked_since_us(leader, id).is_none());
    let condition = match scene.sickness(leader) {
        Some(sickness) => format!(", which {sickness}"),
        None if unlinked.is_empty() => String::new(),
        None => format!(", which has no working link with {}", names(&unlinked)),
    };
    format!(
        "It waits for the leader n{leader}{condition}: its log ends at {last}, is durable up to \
         {durable} and committed up to {}.",
        node.commit
    )
}
