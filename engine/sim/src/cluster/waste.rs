//! Checks that a member of the engine does not keep more on its disk than its options allow.

use afterimage_engine::NodeId;
use afterimage_sim::check::DiskDamage;
use afterimage_sim::disk::{FaultKind, OpOutcome};
use afterimage_sim::plan::timeout_us;

use super::EngineRun;
use super::repair::engine;
use crate::check::on_disk::file_sizes::FileSizes;
use crate::check::on_disk::stored;
use crate::check::resources::{IdleMember, LastingWaste, check_rest, wasted, wasted_at_rest};

#[derive(Default)]
pub(super) struct Waste {
    lasting: LastingWaste,
    /// An operation has failed, and may have left a file behind.
    has_failed: bool,
    /// After a lack of space, a member may pause its snapshots for long.
    may_pause_saves: bool,
}

impl Waste {
    pub fn note_full_disk(&mut self) {
        self.may_pause_saves = true;
    }

    pub fn restart_after_failure(&mut self, outcome: OpOutcome) {
        self.lasting.restart();
        self.has_failed = true;
        self.may_pause_saves |= outcome == OpOutcome::Injected(FaultKind::Enospc);
    }
}

/// Called once per election timeout of this member.
pub(super) fn judge_waste(run: &mut EngineRun, node: NodeId) {
    let setup = run.world.plan.node;
    // With the default limits, no run writes enough.
    let is_limited = setup.limits.aside_bytes_max.is_some() || setup.snapshot_bytes < 1 << 20;
    let machine = run.world.machine(node);
    let waste = &mut run.hooks.of_mut(node).waste;
    waste.may_pause_saves |= !machine.full_steps.is_empty();
    let may_waste = is_limited || waste.has_failed || waste.may_pause_saves;
    if !run.hooks.checks_causes || !may_waste {
        return;
    }
    let is_idle = !machine.member.task_queued.contains(&true);
    let member = is_idle.then(|| idle_member(run, node)).flatten();
    let problem = member.and_then(|member| wasted(&member, &setup));
    if let Some(violation) = run.hooks.of_mut(node).waste.lasting.check(node, problem) {
        run.world.recorder.violate(violation);
    }
}

/// The last phase of a run: a cluster that has converged stays idle until each member keeps only
/// what its options allow. Returns whether that is so. `idle_us`: the least time for which it has been idle.
pub(super) fn is_at_rest(run: &mut EngineRun, idle_us: u64) -> bool {
    if !run.hooks.checks_causes {
        return true;
    }
    let found = run
        .world
        .ids()
        .into_iter()
        .filter(|id| run.must_agree(*id))
        .find_map(|id| {
            let member = idle_member(run, id)?;
            let at_rest = || wasted_at_rest(&member, &run.world.plan.cluster);
            Some((id, wasted(&member, &run.world.plan.node).or_else(at_rest)?))
        });
    let Some((node, problem)) = found else {
        return true;
    };
    if let Some(violation) = check_rest(node, &problem, idle_us / timeout_us(&run.world.plan)) {
        run.world.recorder.violate(violation);
    }
    false
}

fn idle_member(run: &EngineRun, node: NodeId) -> Option<IdleMember> {
    let machine = &run.world.machines[node.0 as usize - 1];
    let member = engine(machine).filter(|member| member.doubt().is_none())?;
    let status = member.store_status();
    let lags = |id| member.lists(id) && !run.must_agree(id);
    let is_undamaged = run.world.recorder.model().node(node).disk_damage == DiskDamage::None;
    let has_hint = is_undamaged && run.world.plan.cluster.commit_hint_every > 0;
    Some(IdleMember {
        files: FileSizes::read(&machine.disk)?,
        is_prepared: status.is_prepared,
        covered: status.snapshot_index,
        applied: machine.status.applied,
        is_leader: machine.status.leader,
        has_lagging_follower: machine.status.leader && run.world.ids().into_iter().any(lags),
        may_pause_saves: run.hooks.of(node).waste.may_pause_saves,
        deleted_open_files: machine.disk.deleted_open_files(),
        cached_bytes: status.cached_bytes as u64,
        hint: has_hint.then(|| stored::hint(&machine.disk)),
    })
}
