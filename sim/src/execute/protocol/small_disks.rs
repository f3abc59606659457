//! Keeps disks full beyond the end of the faults, in a plan with `stays_full`. New space would end any
//! deadlock on full disks before the cluster has to converge.
//!
//! No snapshot frees space until a new leader has committed its whole log. So the manual asks the
//! operator for space in one case: a majority lacks more of that log than their reserves take.

use afterimage_engine::Index;
use afterimage_engine::repair::Position;

use super::member_state::Machine;
use super::{ProtocolEvent, ProtocolRun};
use crate::check::StoreModel;
use crate::execute::world::Members;
use crate::generate::capacity::Needs;
use crate::model::fault_model::WaitCause;
use crate::model::plan::timeout_us;

/// A leader from before the end of the faults has stepped down after so many election timeouts, if it is going to.
const SETTLING_TIMEOUTS: u64 = 10;

/// What shows that the members need the operator's space.
#[derive(Default)]
pub(super) struct SpaceNeed {
    /// During the faults, a majority has lacked more entries than their full disks are sure to take.
    was_far_behind: bool,
    /// The end of the most recent log when the faults ended.
    end: Position,
    /// A member has led since then. It may have resigned because it can't commit.
    has_had_leader: bool,
}

impl ProtocolRun {
    /// Called before the members are healed: marks those that have to go on without more space.
    pub(super) fn keep_disks_full(&mut self) {
        if !self.setup.stays_full {
            return;
        }
        self.compare_full_logs();
        let nodes = self.world.recorder.model().nodes.values();
        let ends = nodes.map(|node| node.store.last_position());
        self.space_need.end = ends.max().unwrap_or_default();
        let mut kept = 0;
        for machine in self.world.machines.iter_mut().filter(|it| is_small(it)) {
            machine.stays_full = true;
            machine.member.waste.note_full_disk();
            kept += 1;
        }
        self.world.recorder.raise("disks-full-to-the-end", kept);
    }

    /// Called once per election timeout during the faults. A member may spend its reserve on a long
    /// log that is replaced before they end.
    pub(super) fn compare_full_logs(&mut self) {
        if !self.setup.stays_full || !self.world.machines.iter().any(is_small) {
            return;
        }
        let entries_max = Needs::of(&self.world.plan).entries_from_reserve();
        let model = self.world.recorder.model();
        let is_far_ahead = |leader| {
            let is_close =
                |id| lacks(&model.node(id).store, &model.node(leader).store) <= entries_max;
            !model.is_quorum(|id| self.is_in_core(id) && is_close(id))
        };
        let is_far_behind = self.world.active().any(is_far_ahead);
        self.space_need.was_far_behind |= is_far_behind;
    }

    /// Called at each check for convergence, so long after the end of the faults.
    pub(super) fn note_leader_on_full_disks(&mut self, since_us: u64) {
        let has_settled = since_us >= SETTLING_TIMEOUTS * timeout_us(&self.world.plan);
        self.space_need.has_had_leader |= has_settled && self.leader().is_some();
    }

    /// Called when the time to converge is over. Returns whether the operator has given the members
    /// space, after which the time begins again.
    pub(super) fn give_space(&mut self) -> bool {
        let need = std::mem::take(&mut self.space_need);
        // The leader of the faults may still commit a part of its log, which need not free a segment.
        let committed = &self.world.recorder.model().committed;
        let last = committed.get(committed.last());
        let has_committed =
            last.is_some_and(|it| Position::new(it.entry.term, committed.last()) > need.end);
        let is_full = self.world.machines.iter().any(|it| it.stays_full);
        // Votes need no space, so a cluster that elects nobody has another problem.
        if !is_full || !need.was_far_behind || !need.has_had_leader || has_committed {
            return false;
        }
        for machine in self.world.machines.iter_mut().filter(|it| it.stays_full) {
            machine.stays_full = false;
            machine.disk.limit_space(None);
        }
        self.world.recorder.wait_for_operator(WaitCause::DisksFull);
        self.world.healed_us = Some(self.world.now_us);
        self.world.queue_in(0, ProtocolEvent::CheckConverged);
        true
    }
}

/// Whether its space is limited, and yet enough to go on.
fn is_small(machine: &Machine) -> bool {
    !machine.full_steps.is_empty() && machine.member.has_enough_space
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
