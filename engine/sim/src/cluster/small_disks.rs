//! Keeps disks full beyond the end of the faults, in a plan with `stays_full`. New space would end any
//! deadlock on full disks before the cluster has to converge.
//!
//! No snapshot frees space until a new leader has committed its whole log. So the manual asks the
//! operator for space in one case: a majority lacks more of that log than their reserves take.

use afterimage_engine::Index;
use afterimage_engine::repair::Position;
use afterimage_sim::check::StoreModel;
use afterimage_sim::execute::protocol::{Machine, ProtocolEvent};
use afterimage_sim::execute::world::Members;
use afterimage_sim::fault_model::WaitCause;
use afterimage_sim::plan::timeout_us;

use super::{EngineHooks, EngineRun};
use crate::generate::capacity::Needs;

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

/// Called before the members are healed: marks those that have to go on without more space.
pub(super) fn keep_disks_full(run: &mut EngineRun) {
    if !run.world.plan.node.stays_full {
        return;
    }
    compare_full_logs(run);
    let nodes = run.world.recorder.model().nodes.values();
    let ends = nodes.map(|node| node.store.last_position());
    run.hooks.space_need.end = ends.max().unwrap_or_default();
    let mut kept = 0;
    for machine in &mut run.world.machines {
        if !is_small(&run.hooks, machine) {
            continue;
        }
        machine.stays_full = true;
        run.hooks.of_mut(machine.id).waste.note_full_disk();
        kept += 1;
    }
    run.world.recorder.raise("disks-full-to-the-end", kept);
}

/// Called once per election timeout during the faults. A member may spend its reserve on a long
/// log that is replaced before they end.
pub(super) fn compare_full_logs(run: &mut EngineRun) {
    if !run.world.plan.node.stays_full
        || !run
            .world
            .machines
            .iter()
            .any(|machine| is_small(&run.hooks, machine))
    {
        return;
    }
    let entries_max = Needs::of(&run.world.plan).entries_from_reserve();
    let model = run.world.recorder.model();
    let is_far_ahead = |leader| {
        let is_close = |id| lacks(&model.node(id).store, &model.node(leader).store) <= entries_max;
        !model.is_quorum(|id| run.is_in_core(id) && is_close(id))
    };
    let is_far_behind = run.world.active().any(is_far_ahead);
    run.hooks.space_need.was_far_behind |= is_far_behind;
}

/// Called at each check for convergence, so long after the end of the faults.
pub(super) fn note_leader_on_full_disks(run: &mut EngineRun, since_us: u64) {
    let has_settled = since_us >= SETTLING_TIMEOUTS * timeout_us(&run.world.plan);
    run.hooks.space_need.has_had_leader |= has_settled && run.leader().is_some();
}

/// Called when the time to converge is over. Returns whether the operator has given the members
/// space, after which the time begins again.
pub(super) fn give_space(run: &mut EngineRun) -> bool {
    let need = std::mem::take(&mut run.hooks.space_need);
    // The leader of the faults may still commit a part of its log, which need not free a segment.
    let committed = &run.world.recorder.model().committed;
    let last = committed.get(committed.last());
    let has_committed =
        last.is_some_and(|it| Position::new(it.entry.term, committed.last()) > need.end);
    let is_full = run.world.machines.iter().any(|it| it.stays_full);
    // Votes need no space, so a cluster that elects nobody has another problem.
    if !is_full || !need.was_far_behind || !need.has_had_leader || has_committed {
        return false;
    }
    for machine in run.world.machines.iter_mut().filter(|it| it.stays_full) {
        machine.stays_full = false;
        machine.disk.limit_space(None);
    }
    run.world.recorder.wait_for_operator(WaitCause::DisksFull);
    run.world.healed_us = Some(run.world.now_us);
    run.world.queue_in(0, ProtocolEvent::CheckConverged);
    true
}

/// Whether its space is limited, and yet enough to go on.
fn is_small(hooks: &EngineHooks, machine: &Machine) -> bool {
    !machine.full_steps.is_empty() && hooks.of(machine.id).has_enough_space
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
