//! Carries out the operator's tasks.

use afterimage_host::NodeId;
use afterimage_sim::execute::world::{self, Duty, Members};
use afterimage_sim::trace::TraceEvent;

use super::ProgramRun;
use crate::model::{ActionStep, GuestRole, RunbookAction};
use crate::run::operator::{Abandoned, OperatorTask, RETRY_US};

impl ProgramRun {
    /// Does all that the operator can do now.
    pub(super) fn advance_actions(&mut self) {
        while let Some(task) = self.operator.next_task() {
            match task {
                OperatorTask::Begin { step_index } => self.begin_action(step_index),
                OperatorTask::Step {
                    action,
                    index,
                    target,
                } => self.take_action_step(&action, index, target),
                OperatorTask::Watch { machine } => {
                    let now_us = self.world.now_us;
                    if let Some(failure) = self.operator.timeout(&self.guests[machine], now_us) {
                        self.end_attempt(machine, Some(failure));
                    }
                    match self
                        .operator
                        .abandon_if_overdue(now_us, self.world.healed_us)
                    {
                        Some(abandoned) => self.abandon_action(abandoned),
                        None => return,
                    }
                }
                OperatorTask::Report {
                    step_index,
                    target,
                    kind,
                    note,
                } => {
                    self.record_fault(target, kind, step_index, note);
                }
                OperatorTask::AwaitRecovery => self.await_service(),
            }
        }
    }

    fn begin_action(&mut self, step_index: usize) {
        let target =
            (self.operator).choose_target(&self.world, &self.roster, step_index, self.leader());
        let node = target.and_then(|target| world::resolve_target(self, step_index, target));
        let note = self
            .operator
            .begin(&self.world, &self.roster, step_index, node);
        self.record_step(step_index, note);
    }

    fn take_action_step(&mut self, action: &RunbookAction, index: usize, node: NodeId) {
        let step = &action.steps[index];
        self.trace_log(node, "action", || {
            let what = match step {
                ActionStep::Stop => "stop",
                ActionStep::Wipe => "wipe",
                ActionStep::Start => "start",
                ActionStep::Run { .. } => "a command",
            };
            format!("`{}`, step {}: {what}", action.name, index + 1)
        });
        match step {
            ActionStep::Stop => {
                self.world.machine(node).duty = Duty::Spare;
                self.stop_if_running(node);
            }
            ActionStep::Wipe => {
                self.empty_disk(node);
                self.roster.set_damaged(node, false);
            }
            ActionStep::Start => {
                self.world.machine(node).duty = Duty::Active;
                self.start_guest(node);
            }
            ActionStep::Run {
                programs,
                is_on_target,
                may_exit,
            } => {
                let operator = self.guests.with_role(GuestRole::Operator);
                let machine = operator.filter(|_| !is_on_target).unwrap_or(node);
                self.operator
                    .begin_command(machine, programs[&node], *may_exit);
                self.start_guest(machine);
            }
        }
    }

    /// One attempt of an action's command has ended.
    pub(super) fn end_attempt(&mut self, machine: NodeId, failure: Option<String>) {
        let outcome = failure.as_deref().unwrap_or("success");
        self.trace_log(machine, "action", || {
            format!("the command has ended ({outcome})")
        });
        self.stop_command(machine, outcome);
        if failure.is_some() {
            self.world.boot_in(machine, RETRY_US);
        }
        self.operator
            .end_attempt(failure, self.guests[machine].log.last());
    }

    fn stop_command(&mut self, machine: NodeId, outcome: &str) {
        if !self.guests[machine].role.is_node() {
            self.kill_guest(machine);
        } else if !self.world.machine(machine).is_down() {
            let ended = TraceEvent::Died {
                error: format!("the operator's command has ended ({outcome})").into(),
                excused: true,
                corrupt: false,
            };
            world::end_process(self, machine, ended);
        }
    }

    fn abandon_action(&mut self, abandoned: Abandoned) {
        self.stop_command(abandoned.machine, "given up");
        if abandoned.target_has_exited {
            self.roster.allow_removal(abandoned.target);
        }
        if !(self.roster).may_damage_block(&self.world, &self.workload.nodes, abandoned.target) {
            self.operator.note_blocked(abandoned.unserved);
        }
        self.record_step(abandoned.step_index, abandoned.note);
    }
}
