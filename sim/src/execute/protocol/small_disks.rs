//! Keeps disks full beyond the end of the faults, in a plan with `stays_full`. New space would end any
//! deadlock on full disks before the cluster has to converge.
//!
//! No snapshot frees space until a new leader has committed its whole log. So the manual asks the
//! operator for space in one case: a majority lacks more of that log than their reserves take.

use afterimage_engine::{Index, NodeId};

use super::{ProtocolEvent, ProtocolRun};
use crate::check::StoreModel;
use crate::execute::world::Members;
use crate::generate::capacity::Needs;
use crate::model::plan::timeout_us;

/// A leader from before the end of the faults has stepped down after so many election timeouts, if it is going to.
const SETTLING_TIMEOUTS: u64 = 10;

/// What shows that the members need the operator's space.
#[derive(Default)]
pub(super) struct SpaceNeed {
    /// When the faults ended, a majority lacked more entries than their full disks are sure to take.
    was_far_behind: bool,
    /// The last leader since then. It may have resigned because it can't commit.
    leader: Option<NodeId>,
}

impl ProtocolRun {
    /// Called before the members are healed: marks those that have to go on without more space.
    pub(super) fn keep_disks_full(&mut self) {
        if !self.setup.stays_full || !self.setup.is_server() {
            return;
        }
        let mut kept = 0;
        for machine in &mut self.world.machines {
            if !machine.full_steps.is_empty() && machine.member.has_enough_space {
                machine.stays_full = true;
                machine.member.waste.note_full_disk();
                kept += 1;
            }
        }
        self.world.recorder.raise("disks-full-to-the-end", kept);
        let entries_max = Needs::of(&self.world.plan).entries_from_reserve();
        let is_far_ahead = |id| self.majority_lacks(id, entries_max + 1);
        self.space_need.was_far_behind = kept > 0 && self.world.active().any(is_far_ahead);
    }

    /// Called at each check for convergence, so long after the end of the faults.
    pub(super) fn note_leader_on_full_disks(&mut self, since_us: u64) {
        if since_us >= SETTLING_TIMEOUTS * timeout_us(&self.world.plan) {
            self.space_need.leader = self.leader().or(self.space_need.leader);
        }
    }

    /// Called when the time to converge is over. Returns whether the operator has given the members
    /// space, after which the time begins again.
    pub(super) fn give_space(&mut self) -> bool {
        let SpaceNeed {
            was_far_behind,
            leader,
        } = std::mem::take(&mut self.space_need);
        // Votes need no space, so even then a leader is elected.
        if !was_far_behind || !leader.is_some_and(|id| self.majority_lacks(id, 1)) {
            return false;
        }
        for machine in self.world.machines.iter_mut().filter(|it| it.stays_full) {
            machine.stays_full = false;
            machine.disk.limit_space(None);
        }
        self.world.recorder.raise("disks-grown-by-the-operator", 1);
        self.world.healed_us = Some(self.world.now_us);
        self.world.queue_in(0, ProtocolEvent::CheckConverged);
        true
    }

    /// Whether each healed quorum has a member that lacks at least so many entries of `leader`.
    fn majority_lacks(&self, leader: NodeId, entries: u64) -> bool {
        let model = self.world.recorder.model();
        let is_close = |id| lacks(&model.node(id).store, &model.node(leader).store) < entries;
        !model.is_quorum(|id| self.is_in_core(id) && is_close(id))
    }
}

/// How many durable entries of the leader the follower has yet to write.
fn lacks(follower: &StoreModel, leader: &StoreModel) -> u64 {
    let end = leader.durable_index();
    let mut shared = follower.durable_index().min(end);
    let differ = |index| matches!((follower.term(index), leader.term(index)), (Some(own), Some(theirs)) if own != theirs);
    while shared > Index(0) && differ(shared) {
        shared = shared.prev();
    }
    end - shared
}
