//! Carries out the steps of a plan that mean something else for programs than for other members.

use std::mem;

use afterimage_disk::disk::{Damage, Fates, OpOutcome, OpRecord};
use afterimage_host::NodeId;
use afterimage_sim::execute::world::{self, Duty, Members, SimEvent};
use afterimage_sim::plan::{Action, DISK_WIPED};
use afterimage_sim::trace::TraceEvent;
use afterimage_sim::walkthrough::StepNote::{self, Described, Done, Skipped};

use super::ProgramRun;
use crate::check::majority::MajorityWrites;
use crate::model::excerpt;
use crate::run::adapters::Flood;
use crate::run::early_acks::{RETURN_MS, note_of_cut, possible_holders};
use crate::run::fit::why_skipped;
use crate::run::stalls;

/// The time for which a node is stopped while a bit flips.
const ROT_DOWN_US: u64 = 200_000;
const DAMAGE_CHARS_MAX: usize = 200;

impl ProgramRun {
    /// A step that aims at no single node. `None` leaves it to the world.
    pub(super) fn take_cluster_step(&mut self, step_index: usize) -> Option<StepNote> {
        match &self.world.plan.steps[step_index].action {
            Action::Act { .. } => Some(self.operator.queue(&self.world.plan, step_index)),
            Action::CrashOnAck { .. } if self.cluster.cuts_only_minority => Some(Skipped(
                "the file limits power cuts to a minority".to_owned(),
            )),
            Action::CrashOnAck { .. } => Some(self.ack_watch.arm(step_index)),
            &Action::Mend { step } => stalls::release(&mut self.world, &mut self.guests, step),
            action => why_skipped(action).map(|why| StepNote::Skipped(why.to_owned())),
        }
    }

    /// `None` leaves the step to the world.
    pub(super) fn take_node_step(&mut self, node: NodeId, step_index: usize) -> Option<StepNote> {
        let now_us = self.world.now_us;
        let is_off = self.world.machine(node).duty == Duty::Spare;
        let in_change = self.operator.node_in_change();
        let is_in_change = in_change == Some(node);
        let may_damage = self.roster.may_damage(&self.world, node, in_change);
        Some(match self.world.plan.steps[step_index].action.clone() {
            Action::Upgrade { down_ms, .. } => self.upgrade(node, step_index, down_ms),
            Action::LoseData { .. } | Action::Damage { .. } if is_in_change => {
                Skipped(format!("an action is changing n{node}"))
            }
            _ if is_off && !is_in_change => Skipped(format!("n{node} is switched off")),
            Action::LoseData { .. } | Action::Damage { .. } if !may_damage => Skipped(format!(
                "with n{node}, the damaged nodes would be no minority"
            )),
            Action::Crash { .. } if self.cluster.cuts_only_minority => {
                if !may_damage {
                    let why = "the nodes that lose power would be no minority";
                    return Some(Skipped(format!("with n{node}, {why}")));
                }
                self.roster.allow_power_cuts(node);
                return None;
            }
            Action::LoseData { down_ms, .. } => self.wipe(node, down_ms),
            Action::Damage { damage, .. } => self.flip_bit(node, step_index, &damage),
            Action::KillAfter { .. } => {
                self.world.machine(node).armed_kill = Some(step_index);
                Done(format!("n{node}: kill armed"))
            }
            Action::Reset { .. } => self.reset(node),
            Action::Stall { .. } | Action::Preempt { .. } => {
                stalls::begin(&self.world, &mut self.guests[node], step_index)
            }
            Action::Flood { count, .. } => {
                let node = node.0 as u8;
                self.adapters_mut().queue_flood(
                    Flood {
                        step_index,
                        node,
                        count,
                    },
                    now_us,
                )
            }
            _ => return None,
        })
    }

    fn upgrade(&mut self, node: NodeId, step_index: usize, down_ms: u64) -> StepNote {
        if let Err(why) = self.roster.upgrade(node, step_index) {
            return Skipped(why);
        }
        if self.world.machine(node).duty == Duty::Spare || self.world.machine(node).is_down() {
            return Done(format!("n{node}: upgraded at its next start"));
        }
        self.stop_if_running(node);
        self.world.boot_in(node, down_ms * 1000);
        Described(
            format!("n{node}: killed for its upgrade"),
            format!("n{node}'s process is killed for its upgrade."),
        )
    }

    fn wipe(&mut self, node: NodeId, down_ms: u64) -> StepNote {
        self.stop_if_running(node);
        self.empty_disk(node);
        self.note_damage(node, DISK_WIPED, down_ms * 1000);
        Described(
            format!("n{node}: its disk is wiped"),
            format!("n{node} is stopped, and its disk is wiped."),
        )
    }

    /// A running program reads its page cache, so only a restart lets it see the damage. The choice is
    /// not written back into the plan, whose text can't hold every name of a file.
    fn flip_bit(&mut self, node: NodeId, step_index: usize, damage: &Damage) -> StepNote {
        let draw = self.world.plan.draw_for(step_index);
        let trial = self.world.machine(node).disk.fork();
        trial.power_cut(&Fates::KeepAll);
        if trial.damage(damage, draw).is_none() {
            return Skipped("nothing to damage".to_owned());
        }
        self.shut_down(node);
        // Stopping a program writes its maps back, which may have left only zeros.
        let Some(damage) = self.world.machine(node).disk.damage(damage, draw) else {
            self.world.boot_in(node, ROT_DOWN_US);
            return Skipped(format!("n{node} was stopped, and had nothing to damage"));
        };
        self.note_damage(node, damage.kind.observed(), ROT_DOWN_US);
        let place = excerpt(&damage.to_string(), DAMAGE_CHARS_MAX);
        Described(
            format!("n{node}: {place}"),
            format!("n{node} is stopped, and a bit of its disk flips ({place})."),
        )
    }

    fn note_damage(&mut self, node: NodeId, kind: &'static str, down_us: u64) {
        self.roster.set_damaged(node, true);
        self.workload.nodes.note_damage(node);
        self.record(Some(node), TraceEvent::Fault { kind });
        self.world.boot_in(node, down_us);
    }

    /// Carries out the node's `kill_after` step, if one of its latest operations matches.
    pub(super) fn kill_if_armed(&mut self, node: NodeId, ops: &[OpRecord]) {
        let mut changes = ops
            .iter()
            .filter(|op| op.kind.mutates() && op.outcome == OpOutcome::Ok);
        if let Some(step_index) = self.world.machine(node).armed_kill
            && let Action::KillAfter {
                ref pattern,
                down_ms,
                ..
            } = self.world.plan.steps[step_index].action
            && let Some(op) =
                changes.find(|op| pattern.matches(op.kind, op.to.as_ref().unwrap_or(&op.path)))
            && let Done(_) = world::kill(self, node, down_ms)
        {
            self.world.machine(node).armed_kill = None;
            self.world.credit_step(step_index);
            let when = excerpt(&format!("right after its {} of {}", op.kind, op.path), 200);
            let sentence = format!("n{node}'s process is killed {when}.");
            let note = StepNote::Described(format!("n{node}: killed {when}"), sentence);
            self.record_step(step_index, note);
        }
    }

    fn reset(&mut self, node: NodeId) -> StepNote {
        if self.world.machine(node).is_down() {
            return Skipped(format!("n{node} is down"));
        }
        let now_us = self.world.now_us;
        if !self.guests[node].machine.reset_connections(now_us) {
            return Skipped(format!("n{node} has no connection"));
        }
        self.record(Some(node), TraceEvent::Fault { kind: "reset" });
        Done(format!("n{node}: its connections are reset"))
    }

    /// The nodes without the write must be able to go on alone, so all other faults end, and the plan waits.
    pub(super) fn crash_on_ack(&mut self, step_index: usize, invoked: usize) {
        let Action::CrashOnAck { down_ms } = self.world.plan.steps[step_index].action else {
            unreachable!("only this step watches the acknowledgements");
        };
        if self.world.is_healed() {
            return;
        }
        let holders = possible_holders(&self.world, &self.guests, invoked);
        let nodes = Vec::from_iter(self.world.active());
        self.record_step(step_index, note_of_cut(holders.len(), nodes.len()));
        self.world.credit_step(step_index);
        self.majority.iter_mut().for_each(MajorityWrites::restart);
        for begun in 0..self.world.schedule.begun {
            world::mend(self, self.world.plan.steps[begun].id);
        }
        let back_us = self.world.now_us + down_ms * 1000;
        self.world.queue.reschedule(|due_us, event| match event {
            SimEvent::Boot(node) if holders.contains(node) => due_us.max(back_us),
            _ => due_us,
        });
        self.world.delay_plan(down_ms);
        for node in nodes {
            self.world.machine(node).end_faults();
            world::lose_power(self, node, Fates::Lose);
            let is_holder = holders.contains(&node);
            self.world
                .boot_in(node, 1000 * if is_holder { down_ms } else { RETURN_MS });
        }
    }

    /// Ends the faults of a node that the world leaves in force.
    pub(super) fn heal_program(&mut self, node: NodeId) {
        self.guests[node].machine.end_stalls();
        if self.world.plan.external.clocks_heal
            && mem::take(&mut self.world.machine(node).clock_ahead_ms) != 0
        {
            let text = || "(its clock is set right)".to_owned();
            self.trace_log(node, "log", text);
        }
    }

    /// The faults have ended, also for the nodes that an action may still start.
    pub(super) fn heal_spares(&mut self) {
        for node in self.world.ids() {
            self.guests[node].machine.end_stalls();
            if self.world.machine(node).duty == Duty::Spare {
                self.world.machine(node).end_faults();
                if self.world.machine(node).disk.is_read_only() {
                    // Only a reboot makes the filesystem writable again.
                    self.shut_down(node);
                }
                self.world.boot_in(node, 0);
            }
        }
    }
}
