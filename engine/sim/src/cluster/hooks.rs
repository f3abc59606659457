//! What happens in a cluster of the engine at each moment that the simulator's run offers.

use afterimage_engine::{Event, NodeId};
use afterimage_sim::check::available::Condition;
use afterimage_sim::check::{DiskDamage, Fact};
use afterimage_sim::disk::{Damage, DamageKind, OpOutcome, OpRecord};
use afterimage_sim::execute::protocol::{CallResult, Hooks, Machine, ProtocolEvent};
use afterimage_sim::execute::world::{Link, Members};
use afterimage_sim::member::{Claim, Error, Start};
use afterimage_sim::plan::{Action, Plan, timeout_us};
use afterimage_sim::protocol::AnyMessage;
use afterimage_sim::trace::{Contents, TraceEvent};
use afterimage_sim::walkthrough::{Insight, StepNote};

use super::failed_reads::FailedReads;
use super::repair::{self, engine, must_repair, repair_check, tell_repair};
use super::{
    EngineHooks, EngineRun, Founding, forks, lag, losses, pieces, remedies, small_disks, waste,
};
use crate::check::on_disk::stored;
use crate::check::repair::{RepairFact, Word};
use crate::check::{EngineFact, check_snapshot, tell};
use crate::coverage::take_branch;
use crate::generate::capacity::Needs;
use crate::generate::{DENSE, REPAIR};
use crate::insight::INSIGHT;
use crate::node::{Engine, READ_TASK, envelope};

impl Hooks for EngineHooks {
    type Note = Word;
    const INSIGHT: Insight = INSIGHT;
    const COUNTS_CLEAN_POWER_CUTS: bool = false;
    const NEEDS_LEADER: bool = true;
    const SHOWS_CATCH_UP: bool = true;
    const REPAIRS_ITSELF: bool = true;
    const READ_TASK: Option<usize> = Some(READ_TASK);

    fn joins(&self, node: NodeId) -> bool {
        self.of(node).founding == Founding::Joins
    }

    fn starts(run: &mut EngineRun, start: &Start) {
        let notes = run.hooks.of_mut(start.id);
        notes.failed_reads = FailedReads::default();
        let may_found = notes.founding == Founding::Founds;
        run.hooks.factory.set_may_found(start.id, may_found);
        if run.world.machine(start.id).member.incarnation == 1 && start.members.is_empty() {
            tell_repair(run, start.id, RepairFact::BeginsEmpty);
        }
    }

    fn boots(run: &mut EngineRun, node: NodeId) {
        if run.world.recorder.model().node(node).disk_damage == DiskDamage::Silent {
            let intact = stored::intact(&run.world.machine(node).disk);
            run.world.recorder.fact(node, Fact::OpensOn(&intact));
        }
    }

    fn opens(run: &mut EngineRun, node: NodeId, contents: &Contents) {
        let founding = &mut run.hooks.of_mut(node).founding;
        if *founding == Founding::Founds {
            *founding = Founding::KnowsFounders;
        }
        repair::judge_open(run, node, contents);
    }

    fn is_final(error: &Error) -> bool {
        remedies::is_divergence(error)
    }

    fn has_rightly_stopped(run: &EngineRun, node: NodeId) -> bool {
        repair_check(run).has_rightly_stopped(node)
    }

    fn replaces(run: &mut EngineRun, node: NodeId, error: &Error) -> bool {
        remedies::replace_member(run, node, error)
    }

    fn dies(run: &mut EngineRun, node: NodeId) {
        repair::judge_end(run, node);
    }

    fn ticks(run: &mut EngineRun, node: NodeId) {
        repair::judge_tick(run, node);
    }

    fn holds_task(run: &mut EngineRun, node: NodeId, task: usize) -> Option<u64> {
        if task == READ_TASK
            && engine(run.world.machine(node)).is_some_and(Engine::has_finished_read)
        {
            run.world.hold_read(node)
        } else {
            None
        }
    }

    fn returns(run: &mut EngineRun, node: NodeId, _: &mut CallResult) {
        while run.collects_states()
            && let Some(name) = take_branch()
        {
            run.note_branch(node, name);
        }
    }

    fn call_us(
        run: &mut EngineRun,
        node: NodeId,
        ran: Option<usize>,
        disk_us: u64,
        used_disk: bool,
    ) -> u64 {
        lag::charge_machine(run, node, ran, disk_us, used_disk)
    }

    fn stalls(run: &mut EngineRun, node: NodeId, ran: Option<usize>, us: u64) {
        if ran == Some(READ_TASK) {
            run.report_condition(Condition::ReadStalls { node, us });
        }
    }

    fn survives(run: &mut EngineRun, node: NodeId) {
        repair::judge_doubt(run, node);
    }

    fn wake_us(run: &EngineRun, node: NodeId, task: usize) -> u64 {
        lag::draw_wake_us(run, node, task)
    }

    fn lag_us(run: &mut EngineRun, node: NodeId, task: usize) -> u64 {
        lag::draw_lag_us(run, node, task)
    }

    fn before_event(run: &mut EngineRun, node: NodeId, event: &Event) {
        if let Event::Repair(repair) = event {
            run.hooks.repair_events.push((**repair).clone());
        }
        if run.hooks.checks_causes {
            let disk = &run.world.machines[node.0 as usize - 1].disk;
            let sessions_max = run.world.plan.node.sessions_max;
            check_snapshot(&mut run.world.recorder, node, event, disk, sessions_max);
        }
    }

    fn after_events(run: &mut EngineRun, node: NodeId) {
        forks::observe_forks(run, node);
    }

    fn record_op(run: &mut EngineRun, node: NodeId, op: OpRecord, is_opening: bool) {
        if op.outcome != OpOutcome::Ok && !is_opening {
            run.hooks
                .of_mut(node)
                .waste
                .restart_after_failure(op.outcome);
        }
        if run.hooks.checks_causes && stored::writes_hint(&op) {
            let hint = stored::hint(&run.world.machine(node).disk);
            tell(&mut run.world.recorder, node, EngineFact::WritesHint(hint));
        }
        let seems_unreadable = run.hooks.of_mut(node).failed_reads.follow(&op);
        run.record(Some(node), TraceEvent::Disk(op));
        if seems_unreadable && run.world.recorder.model().node(node).disk_damage == DiskDamage::None
        {
            let kind = DamageKind::Unreadable.observed();
            run.record(Some(node), TraceEvent::Fault { kind });
        }
    }

    fn sends(run: &mut EngineRun, from: NodeId, message: &AnyMessage) {
        let envelope = envelope(message);
        tell(&mut run.world.recorder, from, EngineFact::Sends(envelope));
        if run.world.is_healed() {
            pieces::allow_for_small_piece(run, envelope);
        }
    }

    fn note_for(run: &mut EngineRun, link: Link, delay_us: u64) -> Word {
        repair::judge_send(run, link, delay_us)
    }

    fn delivers(
        run: &mut EngineRun,
        link: Link,
        mail: (Word, u64),
        message: &AnyMessage,
        claim: Claim,
    ) -> Claim {
        repair::judge_delivery(run, link, mail, envelope(message), claim)
    }

    fn refuses(run: &EngineRun, to: NodeId, message: &AnyMessage) -> bool {
        forks::has_left_fault_model(run) && forks::is_refused(run, to, envelope(message))
    }

    fn pads_with_zeros(plan: &Plan) -> bool {
        plan.node.zeros
    }

    fn take_step_on(run: &mut EngineRun, node: NodeId, step_index: usize) -> Option<StepNote> {
        match run.world.plan.steps[step_index].action {
            Action::Full { bytes, .. } => {
                let needs = Needs::of(&run.world.plan);
                run.hooks.of_mut(node).has_enough_space =
                    needs.are_met(&run.world.machine(node).disk, bytes);
                None
            }
            Action::LoseData { loss, down_ms, .. } => {
                run.world.boot_in(node, down_ms * 1000);
                Some(losses::lose_data(run, step_index, node, loss))
            }
            _ => None,
        }
    }

    fn back_up(run: &mut EngineRun, step_id: u32) {
        losses::copy_disks(run, step_id);
    }

    /// The scenario `repair` is about the clusters without a quorum, and `dense` does not avoid them.
    fn may_lose_quorum(run: &EngineRun) -> bool {
        [REPAIR, DENSE].contains(&run.world.plan.scenario.as_str())
    }

    fn damage_disk(
        run: &mut EngineRun,
        node: NodeId,
        damage: &Damage,
        draw: u64,
    ) -> Option<Damage> {
        losses::damage_disk(run, node, damage, draw)
    }

    fn has_enough_space(&self, node: NodeId) -> bool {
        self.of(node).has_enough_space
    }

    fn is_in_repair(run: &EngineRun, node: NodeId) -> bool {
        repair_check(run).doubt(node).is_some()
    }

    fn after_timeout(run: &mut EngineRun) {
        small_disks::compare_full_logs(run);
    }

    fn before_healing(run: &mut EngineRun) {
        small_disks::keep_disks_full(run);
    }

    fn must_repair(run: &EngineRun, node: NodeId) -> bool {
        must_repair(run, node)
    }

    fn is_repaired(run: &EngineRun, machine: &Machine) -> Result<(), String> {
        repair::is_repaired(run, machine)
    }

    fn checks_convergence_itself(run: &mut EngineRun) -> bool {
        let is_watching_forks = forks::has_left_fault_model(run);
        if is_watching_forks {
            run.world.is_finished |= forks::is_fork_over(run);
            // The queue must not run empty.
            run.world
                .queue_in(timeout_us(&run.world.plan), ProtocolEvent::CheckConverged);
        }
        is_watching_forks
    }

    fn before_check(run: &mut EngineRun, since_us: u64) {
        small_disks::note_leader_on_full_disks(run, since_us);
    }

    /// Members get their snapshots at the same time, so only the longest transfer counts.
    fn extra_converge_us(&self) -> u64 {
        self.members
            .iter()
            .map(|member| member.small_pieces.cost_us)
            .max()
            .unwrap_or(0)
    }

    fn is_at_rest(run: &mut EngineRun, idle_us: u64) -> bool {
        waste::is_at_rest(run, idle_us)
    }

    fn converges(run: &mut EngineRun) {
        // The checker compares their final states too.
        for id in run.world.ids() {
            if must_repair(run, id) && run.world.recorder.model().is_member(id) {
                repair::count_as_repaired(run, id);
            }
        }
    }

    fn remedies(run: &mut EngineRun) -> bool {
        remedies::remedy(run)
    }

    fn remedies_at_last(run: &mut EngineRun) -> bool {
        remedies::accept_new_figures(run)
    }
}
