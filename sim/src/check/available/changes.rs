//! A leader accepts no change that leaves the cluster without a running majority, and does not
//! keep refusing to promote a learner that keeps up.

use std::collections::BTreeMap;

use afterimage_host::{Membership, NodeId};

use super::{Checked, Scene, names, unavailable};
use crate::check::NodeState;
use crate::check::model::is_majority;
use crate::model::RuleId;

/// A leader knows of a death after this many election timeouts.
const NOTICE_TIMEOUTS: u64 = 3;
/// A learner that keeps up may be refused for this many election timeouts.
const REFUSAL_TIMEOUTS: u64 = 5;

#[derive(Clone, Default)]
pub(super) struct Changes {
    /// For each learner, the first and the latest of a series of unjustified refusals.
    refused_us: BTreeMap<NodeId, (u64, u64)>,
}

/// Member `id` now uses `proposed`. If it leads, that is its own proposal.
pub(super) fn check_proposal(scene: &Scene, id: NodeId, proposed: &Membership) -> Checked {
    let node = scene.model.node(id);
    let before = node.membership.as_ref().map(|(_, before)| before);
    if node.state != NodeState::Up
        || node.leader_term.is_none()
        || before.is_none_or(|before| before.voters == proposed.voters)
    {
        return Ok(());
    }
    let notice_us = NOTICE_TIMEOUTS * scene.resources.timeout_us + scene.resources.late_us;
    let is_old = |since_us: Option<u64>| since_us.is_some_and(|us| scene.now_us - us >= notice_us);
    let mut dead = proposed.voters.clone();
    dead.retain(|voter| is_old(scene.health.down_since_us(*voter)));
    if is_majority(proposed, |voter| !dead.contains(&voter)) || !is_old(scene.group_since_us(&[id]))
    {
        return Ok(());
    }
    let detail = format!(
        "the leader n{id} makes {} the voters, which leaves no running majority: for over {} ms, \
         nothing was heard of {}.",
        names(&proposed.voters),
        notice_us / 1000,
        names(&dead)
    );
    Err(unavailable(RuleId::ChangeKeepsMajority, Some(id), detail))
}

impl Changes {
    /// A learner that is removed and added again must show anew that it keeps up.
    pub fn membership_changed(&mut self) {
        self.refused_us.clear();
    }

    pub fn promotion_refused(&mut self, scene: &Scene, leader: NodeId, learner: NodeId) -> Checked {
        let (now_us, timeout_us) = (scene.now_us, scene.resources.timeout_us);
        let series = self.refused_us.remove(&learner);
        let keeps_up = scene.lags_less_than(learner, timeout_us / 2);
        let healthy_us = scene.group_since_us(&[leader, learner]);
        let Some(healthy_us) = healthy_us.filter(|_| keeps_up && scene.leader() == Some(leader))
        else {
            return Ok(());
        };
        let first_us = series
            .filter(|(first_us, last_us)| *first_us >= healthy_us && now_us - last_us <= timeout_us)
            .map_or(now_us, |(first_us, _)| first_us);
        self.refused_us.insert(learner, (first_us, now_us));
        if now_us - first_us < REFUSAL_TIMEOUTS * timeout_us + scene.resources.late_us {
            return Ok(());
        }
        let detail = format!(
            "the leader n{leader} has refused to promote n{learner} for {} ms, although that \
             learner was never more than {} ms behind.",
            (now_us - first_us) / 1000,
            timeout_us / 2000
        );
        Err(unavailable(RuleId::LearnerPromoted, Some(learner), detail))
    }
}
