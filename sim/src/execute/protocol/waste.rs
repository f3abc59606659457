//! Checks that a member of the engine does not keep more on its disk than its options allow.

use afterimage_disk::__private::deleted_open_files;
use afterimage_engine::NodeId;

use super::ProtocolRun;
use super::repair::engine;
use crate::check::DiskDamage;
use crate::check::on_disk::file_sizes::FileSizes;
use crate::check::on_disk::stored;
use crate::check::resources::{IdleMember, LastingWaste, check_rest, wasted, wasted_at_rest};
use crate::disk::{FaultKind, OpOutcome};
use crate::model::plan::timeout_us;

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

impl ProtocolRun {
    /// Called once per election timeout of this member.
    pub(super) fn judge_waste(&mut self, node: NodeId) {
        let setup = self.world.plan.node;
        // With the default limits, no run writes enough.
        let is_limited = setup.limits.aside_bytes_max.is_some() || setup.snapshot_bytes < 1 << 20;
        let checks_causes = self.checks_causes;
        let machine = self.world.machine(node);
        machine.member.waste.may_pause_saves |= !machine.full_steps.is_empty();
        if !checks_causes
            || !(is_limited
                || machine.member.waste.has_failed
                || machine.member.waste.may_pause_saves)
        {
            return;
        }
        let is_idle = !machine.member.task_queued.contains(&true);
        let member = is_idle.then(|| self.idle_member(node)).flatten();
        let problem = member.and_then(|member| wasted(&member, &setup));
        if let Some(violation) = self
            .world
            .machine(node)
            .member
            .waste
            .lasting
            .check(node, problem)
        {
            self.world.recorder.violate(violation);
        }
    }

    /// The last phase of a run: a cluster that has converged stays idle until each member keeps only
    /// what its options allow. Returns whether that is so. `idle_us`: the least time for which it has been idle.
    pub(super) fn is_at_rest(&mut self, idle_us: u64) -> bool {
        if !self.checks_causes {
            return true;
        }
        let found = self
            .world
            .ids()
            .into_iter()
            .filter(|id| self.must_agree(*id))
            .find_map(|id| {
                let member = self.idle_member(id)?;
                let at_rest = || wasted_at_rest(&member, &self.world.plan.cluster);
                Some((id, wasted(&member, &self.setup).or_else(at_rest)?))
            });
        let Some((node, problem)) = found else {
            return true;
        };
        if let Some(violation) = check_rest(node, &problem, idle_us / timeout_us(&self.world.plan))
        {
            self.world.recorder.violate(violation);
        }
        false
    }

    fn idle_member(&self, node: NodeId) -> Option<IdleMember> {
        let machine = &self.world.machines[node.0 as usize - 1];
        let member = engine(machine).filter(|member| member.doubt().is_none())?;
        let status = member.store_status();
        let lags = |id| member.lists(id) && !self.must_agree(id);
        let is_undamaged = self.world.recorder.model().node(node).disk_damage == DiskDamage::None;
        let has_hint = is_undamaged && self.world.plan.cluster.commit_hint_every > 0;
        Some(IdleMember {
            files: FileSizes::read(&machine.disk)?,
            is_prepared: status.is_prepared,
            covered: status.snapshot_index,
            applied: machine.status.applied,
            is_leader: machine.status.leader,
            has_lagging_follower: machine.status.leader && self.world.ids().into_iter().any(lags),
            may_pause_saves: machine.member.waste.may_pause_saves,
            deleted_open_files: deleted_open_files(&machine.disk),
            cached_bytes: status.cached_bytes as u64,
            hint: has_hint.then(|| stored::hint(&machine.disk)),
        })
    }
}
