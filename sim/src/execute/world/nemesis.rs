//! The nemesis, Jepsen's word for a fault injector: carries out the steps of the plan.
//!
//! A step may leave open which member or which file operation it hits, for example "the leader".
//! That is decided when the step begins, and written back into the plan: a replay then hits the
//! same, even if other steps have been deleted.
//!
//! Each step returns a *note* for the trace: what it did, or why it was skipped. The more complex
//! steps are implemented in `partitions.rs`, `power_cuts.rs` and `operator.rs`.

use afterimage_engine::NodeId;

use super::machine::Duty;
use super::{SimEvent, World};
use crate::disk::{Damage, OpOutcome, OpRecord};
use crate::generate::capacity::Needs;
use crate::generate::{DENSE, REPAIR};
use crate::model::plan::{CountFrom, Heal};
use crate::model::programs::excerpt;
use crate::model::step_note::StepNote::{self, Done, Skipped};
use crate::model::trace::TraceEvent;
use crate::model::{Action, Target};

/// What is to be done for a step at another time than its own.
#[derive(Debug, Clone, Copy)]
pub(super) enum Followup {
    /// Ends the step's partition, loss of messages, or full or slow disk.
    Mend { step_id: u32 },
    /// Restores the links of an intermittent partition, or cuts them again.
    ToggleLinks { step_id: u32, every_ms: u64 },
    /// Ends the wait of an `await` step.
    GiveUpWaiting { step_id: u32 },
    /// Copies the disks, some time before a `roll_back` step.
    BackUp { step_id: u32 },
    /// Cuts the power for a `crash_on_ack` step. The write was `invoked` in this line of the history.
    CrashOnAck { step_index: usize, invoked: usize },
}

const US_PER_MS: u64 = 1000;
/// The reason for skipping a step that would leave no quorum of voters with healthy disks.
pub(super) const TOO_FEW: &str = "too few healthy voters";

impl World {
    /// Begins a step of the plan, and records what it did or why it was skipped. Once the faults
    /// have ended, the remaining steps do nothing.
    pub(super) fn begin_step(&mut self, step_index: usize) {
        if self.is_healed() {
            return;
        }
        self.schedule.begun = step_index + 1;
        self.resolve_any(step_index);
        self.choose_operation(step_index);
        let step = self.plan.steps[step_index].clone();
        let note = match step.action {
            _ if let Some(why) = self.members.why_skipped(&step.action) => Skipped(why.to_owned()),
            Action::Partition {
                side,
                one_way,
                for_ms,
                flap_ms,
            } => {
                let note = self.partition(step_index, side, one_way, for_ms);
                if flap_ms > 0 {
                    let toggle = Followup::ToggleLinks {
                        step_id: step.id,
                        every_ms: flap_ms,
                    };
                    self.follow_up_in(flap_ms, toggle);
                }
                note
            }
            Action::Lose {
                from,
                to,
                kind,
                for_ms,
            } => self.lose(step_index, from, to, kind, for_ms),
            Action::Mend { step } => self.mend(step),
            Action::Await { target, .. } => {
                let node = self.resolve_target(step_index, target);
                self.begin_await(step_index, node)
            }
            Action::Heal => {
                self.end_faults();
                Done("the faults end here".to_owned())
            }
            Action::Act { .. } => self.queue_action(step_index),
            Action::CrashOnAck { .. } => self.watch_acks(step_index),
            Action::Store(_) => Skipped("for a single store".to_owned()),
            action => {
                let target = action.target();
                match target.and_then(|target| self.resolve_target(step_index, target)) {
                    Some(node) => self.apply_to_node(node, step_index, action),
                    None => Skipped("no such target now".to_owned()),
                }
            }
        };
        self.record_step(step.id, note);
    }

    pub(super) fn record_step(&mut self, id: u32, note: StepNote) {
        self.record(None, note.event(id));
        self.recorder.keep_note(id, note);
    }

    /// Carries out a step that aims at one member. Returns the step's note.
    fn apply_to_node(&mut self, node: NodeId, step_index: usize, action: Action) -> StepNote {
        let step_id = self.plan.steps[step_index].id;
        if let Some(note) = self.members.take_step(self, node, step_index) {
            return note;
        }
        match action {
            Action::Crash { nth, during, .. } => self.crash(step_index, node, nth, during),
            Action::Kill { down_ms, .. } => self.kill(node, down_ms),
            Action::KillAfter { .. } => {
                self.machine(node).armed_kill = Some(step_index);
                Done(format!("n{node}: kill armed"))
            }
            Action::Reset { .. } => self.reset(node),
            Action::Stall { thread, for_ms, .. } => self.stall(node, step_index, thread, for_ms),
            Action::Fail { trigger, .. } => {
                self.machine(node).disk.arm_fail(trigger);
                Done(format!("n{node}: a file operation will fail"))
            }
            Action::Full { bytes, for_ms, .. } => {
                let (needs, is_foreign) = (Needs::of(&self.plan), self.traits.is_foreign);
                let machine = self.machine(node);
                machine.has_enough_space = !is_foreign && needs.are_met(&machine.disk, bytes);
                machine.full_steps.insert(step_id);
                machine.disk.limit_space(Some(bytes));
                self.follow_up_in(for_ms, Followup::Mend { step_id });
                Done(format!("n{node}: {bytes} bytes left"))
            }
            Action::Evict { .. } => {
                let machine = self.machine(node);
                let cache_differed = machine.disk.evict();
                // An open in progress may have read the evicted data, so its failure is excused.
                machine.cache_misled_open |= cache_differed;
                if cache_differed {
                    self.credit_step(step_index);
                }
                Done(format!("n{node}: cache evicted"))
            }
            Action::Damage { damage, .. } => self.damage(step_index, node, &damage),
            Action::LoseData { loss, down_ms, .. } => {
                self.boot_in(node, down_ms * US_PER_MS);
                self.lose_data(step_index, node, loss)
            }
            Action::Slow { factor, for_ms, .. } => {
                self.machine(node).slow_steps.insert(step_id, factor.max(1));
                self.record(Some(node), TraceEvent::Fault { kind: "disk-slow" });
                self.follow_up_in(for_ms, Followup::Mend { step_id });
                Done(format!("n{node}: disk {factor} times as slow"))
            }
            Action::Pause { for_ms, .. } => {
                self.machine(node).pause_step = Some(step_id);
                self.pause(node, for_ms)
            }
            Action::Jump { by_ms, back, .. } => {
                self.jump_clock(node, if back { -(by_ms as i64) } else { by_ms as i64 })
            }
            Action::Ask { ask, .. } => self.begin_ask(step_index, ask, node),
            Action::LoseDisk { .. } => self.lose_disk(step_index, node),
            Action::Act { .. } | Action::Upgrade { .. } => unreachable!("programs have taken it"),
            Action::Partition { .. }
            | Action::CrashOnAck { .. }
            | Action::Lose { .. }
            | Action::Mend { .. }
            | Action::Await { .. }
            | Action::Heal
            | Action::Store(_) => unreachable!("it does not aim at one member"),
        }
    }

    fn kill(&mut self, node: NodeId, down_ms: u64) -> StepNote {
        if self.machine(node).is_down() {
            return Skipped(format!("n{node} is down"));
        }
        self.end_process(node, TraceEvent::Killed);
        self.boot_in(node, down_ms * US_PER_MS);
        Done(format!("n{node}: killed"))
    }

    /// Carries out the node's `kill_after` step, if one of its latest operations matches.
    pub(super) fn kill_if_armed(&mut self, node: NodeId, ops: &[OpRecord]) {
        let mut changes = ops
            .iter()
            .filter(|op| op.kind.mutates() && op.outcome == OpOutcome::Ok);
        if let Some(step_index) = self.machine(node).armed_kill
            && let Action::KillAfter {
                ref pattern,
                down_ms,
                ..
            } = self.plan.steps[step_index].action
            && let Some(op) =
                changes.find(|op| pattern.matches(op.kind, op.to.as_ref().unwrap_or(&op.path)))
            && let Done(_) = self.kill(node, down_ms)
        {
            self.machine(node).armed_kill = None;
            self.credit_step(step_index);
            let when = excerpt(&format!("right after its {} of {}", op.kind, op.path), 200);
            let sentence = format!("n{node}'s process is killed {when}.");
            let note = StepNote::Described(format!("n{node}: killed {when}"), sentence);
            self.record_step(self.plan.steps[step_index].id, note);
        }
    }

    fn reset(&mut self, node: NodeId) -> StepNote {
        if self.machine(node).is_down() {
            return Skipped(format!("n{node} is down"));
        }
        if !self.reset_guest(node) {
            return Skipped(format!("n{node} has no connection"));
        }
        self.record(Some(node), TraceEvent::Fault { kind: "reset" });
        Done(format!("n{node}: its connections are reset"))
    }

    fn pause(&mut self, node: NodeId, for_ms: u64) -> StepNote {
        let until_us = self.now_us + for_ms * US_PER_MS;
        let machine = self.machine(node);
        machine.paused_until_us = until_us.max(machine.paused_until_us);
        machine.pause_recorded = false; // It is recorded when it first delays something.
        Done(format!("n{node}: stands still"))
    }

    fn jump_clock(&mut self, node: NodeId, by_ms: i64) -> StepNote {
        self.machine(node).clock_ahead_ms += by_ms;
        self.record(Some(node), TraceEvent::Fault { kind: "clock-jump" });
        Done(format!("n{node}: its clock jumps by {by_ms} ms"))
    }

    /// Ends what a step did to links or to a disk.
    pub(super) fn mend(&mut self, step_id: u32) -> StepNote {
        self.release(|id| id == step_id);
        if self.net.mend(step_id) {
            return Done(format!("what s{step_id} did to links is over"));
        }
        for node in self.ids() {
            let factor = self.machine(node).slow_factor();
            if self.machine(node).mend(step_id) {
                self.speed_up_disk(node, factor);
                return Done(format!("what s{step_id} did to the disk is over"));
            }
        }
        Skipped(format!("nothing is left of s{step_id}"))
    }

    pub(super) fn follow_up(&mut self, followup: Followup) {
        match followup {
            Followup::Mend { step_id } => {
                self.mend(step_id);
            }
            Followup::ToggleLinks { step_id, every_ms } => {
                if self.net.toggle_cut(step_id) {
                    self.follow_up_in(every_ms, followup);
                }
            }
            Followup::GiveUpWaiting { step_id } => self.give_up_waiting(step_id),
            Followup::BackUp { step_id } => self.back_up(step_id),
            Followup::CrashOnAck {
                step_index,
                invoked,
            } => self.crash_on_ack(step_index, invoked),
        }
    }

    pub(super) fn follow_up_in(&mut self, after_ms: u64, followup: Followup) {
        self.queue_in(after_ms * US_PER_MS, SimEvent::Followup(followup));
    }

    /// Chooses the file operation that the step aims at, if the plan left it open. `nth` is reduced
    /// to at most about the number of such operations in a second, so that the fault fires soon.
    fn choose_operation(&mut self, step_index: usize) {
        let draw = self.plan.draw_for(step_index);
        // `op_stats` counts the operations of all machines, so their times are added up too.
        let observed_seconds = self.now_us * self.machines.len() as u64 / 1_000_000;
        let (during_recovery, pattern, nth) = match &mut self.plan.steps[step_index].action {
            Action::Crash {
                pattern,
                nth,
                during,
                ..
            } => (*during == Some(CountFrom::Recovery), pattern, nth),
            Action::KillAfter { pattern, .. } => (false, pattern, &mut 1),
            Action::Fail { trigger, .. } => (false, &mut trigger.pattern, &mut trigger.nth),
            _ => return,
        };
        self.op_stats
            .choose(during_recovery, pattern, nth, draw, observed_seconds);
    }

    /// The node that the step aims at, written back into the plan.
    pub(super) fn resolve_target(&mut self, step_index: usize, target: Target) -> Option<NodeId> {
        let node = match target {
            Target::Node(id) => self.ids().contains(&id).then_some(id),
            Target::Any => None,
            Target::Leader => self.leader(),
            Target::Follower(n) => {
                let leader = self.leader();
                let others: Vec<_> = self.active().filter(|&id| Some(id) != leader).collect();
                others.get(n as usize % others.len().max(1)).copied()
            }
        }?;
        if let Some(target) = self.plan.steps[step_index].action.target_mut() {
            *target = Target::Node(node);
        }
        Some(node)
    }

    /// The members that are meant to run.
    pub(super) fn active(&self) -> impl Iterator<Item = NodeId> {
        let active = self.machines.iter().filter(|m| m.duty == Duty::Active);
        active.map(|m| m.id)
    }

    /// The note of a step that must not damage this member's disk.
    pub(super) fn refuse_damage(&self, node: NodeId) -> Option<StepNote> {
        // A cluster that must converge needs a quorum of good disks. The plan leaves one if the
        // members are fixed. With spares they change, so it is checked here. The scenario `repair`
        // is about the clusters that have none, and `dense` does not avoid them.
        let may_wait = [REPAIR, DENSE].contains(&self.plan.scenario.as_str());
        let must_converge = self.plan.cluster.heal != Heal::Nobody && !may_wait;
        let members_change = self.plan.cluster.spares > 0;
        let is_healthy = self.recorder.model().is_healthy(node);
        (must_converge && members_change && is_healthy && !self.may_lose(node))
            .then(|| Skipped(format!("{TOO_FEW} without n{node}")))
    }

    fn damage(&mut self, step_index: usize, node: NodeId, damage: &Damage) -> StepNote {
        let draw = self.plan.draw_for(step_index);
        if let Some(note) = self.refuse_damage(node) {
            return note;
        }
        let Some(damage) = self.damage_disk(node, damage, draw) else {
            return Skipped("nothing to damage".to_owned());
        };
        let kind = damage.kind.observed();
        self.record(Some(node), TraceEvent::Fault { kind });
        let note = Done(format!("n{node}: {damage}"));
        let target = Target::Node(node);
        self.plan.steps[step_index].action = Action::Damage { target, damage };
        note
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::compat::modules::run::{RunOptions, run_fresh};
    use crate::execute::engine::ENGINE;
    use crate::model::Plan;
    use crate::model::verdict::Verdict;

    #[test]
    fn a_cluster_that_is_not_healed_ends_with_its_faults() {
        let plan = "plan 1\nscenario raft-3\ncluster heal=nobody\ns1 @500 kill n1\ns2 @700 heal";
        let report = run_fresh(&plan.parse().unwrap(), RunOptions::default());
        assert_eq!(report.verdict, Verdict::Pass, "{:?}", report.violation);
        assert_eq!(report.simulated_us, 700 * US_PER_MS);
    }

    #[test]
    fn the_limit_on_memory_does_not_hide_a_violation() {
        for has_violation in [false, true] {
            let plan: Plan = "plan 1\nscenario raft-3".parse().unwrap();
            let memory = crate::model::memory::RunMemory::from_env().unwrap();
            let mut world = World::new(
                &ENGINE,
                &plan,
                &RunOptions::default(),
                plan.node,
                true,
                memory,
            );
            if has_violation {
                world.panicked(NodeId(1), "a bug");
            }
            let too_large = memory.check(0, u64::MAX, 0, 0).unwrap_err();
            world.refusal = Some(crate::model::outcome::Refusal::TooLarge(too_large));
            let report = world.report();
            assert_eq!(matches!(report.verdict, Verdict::Fail(_)), has_violation);
            assert_eq!(report.refusal.is_none(), has_violation);
        }
    }

    /// Member 1's disk after `ms` milliseconds: (whether its space is limited, slowdown factor).
    fn disk_after(plan: &Plan, ms: u64) -> (bool, u64) {
        let mut world = World::new(
            &ENGINE,
            plan,
            &RunOptions::default(),
            crate::model::plan::NodeSetup::default(),
            true,
            crate::model::memory::RunMemory::from_env().unwrap(),
        );
        while let Some((time_us, event)) = world.queue.pop()
            && time_us <= ms * US_PER_MS
        {
            world.now_us = time_us;
            world.dispatch(event);
        }
        let machine = world.machine(NodeId(1));
        let free = machine.disk.boot().free_space(Path::new("/"));
        (free != Some(u64::MAX), machine.slow_factor())
    }

    #[test]
    fn overlapping_faults_of_a_disk_end_one_by_one() {
        let plan = "plan 1\nscenario raft-3\nworkload clients=0\n\
                    s1 @100 full n1 bytes=0 for=300\ns2 @100 slow n1 factor=9 for=300\n\
                    s3 @200 full n1 bytes=0 for=400\ns4 @200 slow n1 factor=5 for=400";
        let plan = plan.parse().unwrap();
        let states = [50, 150, 250, 450, 650].map(|ms| disk_after(&plan, ms));
        let expected = [(false, 1), (true, 9), (true, 9), (true, 5), (false, 1)];
        assert_eq!(states, expected);
    }
}
