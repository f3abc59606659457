//! Carries out the step `act`: the operator works through the actions of the cluster file, one at a time.
//!
//! A node that an action has stopped has [`Duty::Spare`], so only an action starts it again.

use std::collections::{BTreeMap, VecDeque};
use std::process::ExitStatus;
use std::sync::Arc;

use afterimage_engine::NodeId;
use afterimage_sim::__private::external::ActionName;
use afterimage_sim::__private::external::StepNote::{self, Described, Done, Skipped};
use afterimage_sim::__private::external::world::{self, Duty, Members};
use afterimage_sim::__private::{Action, Target};
use afterimage_sim::trace::TraceEvent;

use super::ProgramRun;
use crate::check::service::Unserved;
use crate::model::{
    ActionStep, ActionTarget, GapKind, GuestRole, LineKind, RunGaps, RunbookAction, excerpt,
};

/// The pause before a command that has failed is started again.
const RETRY_US: u64 = 1_000_000;
const FAILURE_CHARS_MAX: usize = 200;

#[derive(Default)]
pub(super) struct ActionQueue {
    /// The places in the plan of the steps that have not begun.
    waiting: VecDeque<usize>,
    current: Option<UnderWay>,
    /// The faults have ended, and the recovery is checked once the operator is idle.
    delays_recovery: bool,
    /// Whether each action that a step has asked for has ever succeeded.
    has_succeeded: BTreeMap<ActionName, bool>,
    /// The action that the operator has given up.
    abandoned: Option<ActionName>,
    /// What that action lacks, unless a damaged node may have blocked it.
    pub blocked: Option<Unserved>,
}

struct UnderWay {
    step_index: usize,
    action: Arc<RunbookAction>,
    target: NodeId,
    began_us: u64,
    /// The index of the action's next step.
    next: usize,
    command: Option<RunningCommand>,
}

/// It stays through all of its attempts.
struct RunningCommand {
    machine: NodeId,
    program: usize,
    may_exit: bool,
    target_has_exited: bool,
    has_succeeded: bool,
    /// How the latest attempt has ended.
    failure: Option<String>,
}

impl ActionQueue {
    fn command(&self) -> Option<&RunningCommand> {
        self.current.as_ref()?.command.as_ref()
    }

    /// An action is under way, or was given up half done.
    pub fn is_busy(&self) -> bool {
        self.current.is_some() || self.abandoned.is_some()
    }

    /// The program that this machine runs in place of its own.
    pub fn program_on(&self, machine: NodeId) -> Option<usize> {
        let command = self.command()?;
        (command.machine == machine && !command.has_succeeded).then_some(command.program)
    }

    /// The node that the present action stops or starts.
    pub fn node_in_change(&self) -> Option<NodeId> {
        let UnderWay { action, target, .. } = self.current.as_ref()?;
        (action.stops_target() || action.needs_spare()).then_some(*target)
    }

    /// The node has exited. Returns whether the present command may have caused that.
    pub fn excuses_exit(&mut self, node: NodeId) -> bool {
        let current = self.current.as_mut().filter(|it| it.target == node);
        let command = current.and_then(|it| it.command.as_mut());
        command.is_some_and(|command| {
            command.target_has_exited |= command.may_exit;
            command.may_exit
        })
    }

    /// For a run that has come to its end.
    pub fn add_gaps(&self, gaps: &mut RunGaps) {
        for (name, has_succeeded) in &self.has_succeeded {
            if self.abandoned.as_ref() == Some(name) {
                gaps.open(GapKind::ActionAbandoned.of(name));
            } else {
                gaps.decide(!has_succeeded, GapKind::ActionSkipped.of(name));
            }
        }
    }
}

impl ProgramRun {
    fn action_of(&mut self, step_index: usize) -> (Arc<RunbookAction>, Target) {
        let runbook = &self.cluster.runbook;
        let Action::Act { name, target } = &self.world.plan.steps[step_index].action else {
            unreachable!("only `act` names an action");
        };
        let action = runbook.action(name).expect("the plan fits the cluster");
        (action.clone(), *target)
    }

    pub(super) fn queue_action(&mut self, step_index: usize) -> StepNote {
        let name = self.action_of(step_index).0.name.clone();
        let actions = &mut self.actions;
        actions.waiting.push_back(step_index);
        actions.has_succeeded.entry(name.clone()).or_default();
        Done(format!("`{name}` is due"))
    }

    /// The faults have ended, also for the nodes that an action may still start.
    pub(super) fn finish_actions(&mut self) {
        for node in self.world.ids() {
            self.guest(node).machine.end_stalls();
            if self.world.machine(node).duty == Duty::Spare {
                self.world.machine(node).end_faults();
                if self.world.machine(node).disk.is_read_only() {
                    // Only a reboot makes the filesystem writable again.
                    self.shut_down(node);
                }
                self.world.boot_in(node, 0);
            }
        }
        self.actions.delays_recovery = true;
        self.advance_actions();
    }

    /// Does all that the operator can do now.
    pub(super) fn advance_actions(&mut self) {
        loop {
            let actions = &mut self.actions;
            if actions.command().is_some_and(|it| !it.has_succeeded) {
                if !self.review_command() {
                    return;
                }
            } else if actions.current.is_some() {
                self.take_next_step();
            } else if let Some(step_index) = actions.waiting.pop_front() {
                let note = self.begin_action(step_index);
                world::record_step(self, self.world.plan.steps[step_index].id, note);
            } else {
                if std::mem::take(&mut actions.delays_recovery) {
                    self.exempt_absent_nodes();
                    self.await_service();
                }
                return;
            }
        }
    }

    fn begin_action(&mut self, step_index: usize) -> StepNote {
        let (action, target) = self.action_of(step_index);
        let name = &action.name;
        if let Some(abandoned) = &self.actions.abandoned {
            return Skipped(format!("the operator has given up `{abandoned}`"));
        }
        let chosen = match target {
            Target::Any => self.draw_target(step_index, &action).map(Target::Node),
            target => Some(target),
        };
        let Some(node) = chosen.and_then(|target| world::resolve_target(self, step_index, target))
        else {
            return Skipped(format!("no node can be the target of `{name}` now"));
        };
        if let Some(why) = self.why_unfit(&action, node) {
            return Skipped(why);
        }
        self.actions.current = Some(UnderWay {
            step_index,
            action: action.clone(),
            target: node,
            began_us: self.world.now_us,
            next: 0,
            command: None,
        });
        Described(
            format!("n{node}: `{name}` begins"),
            format!("The operator begins the action `{name}` for n{node}."),
        )
    }

    fn draw_target(&mut self, step_index: usize, action: &RunbookAction) -> Option<NodeId> {
        let leader = self.leader();
        let mut nodes = self.world.ids();
        nodes.retain(|node| match action.target {
            ActionTarget::Leader => Some(*node) == leader,
            ActionTarget::Follower => Some(*node) != leader,
            ActionTarget::Any | ActionTarget::Spare => true,
        });
        nodes.retain(|node| self.why_unfit(action, *node).is_none());
        let draw = self.world.plan.draw_for(step_index) as usize;
        nodes.get(draw % nodes.len().max(1)).copied()
    }

    fn why_unfit(&mut self, action: &RunbookAction, node: NodeId) -> Option<String> {
        let is_off = self.world.machine(node).duty == Duty::Spare;
        let remaining = self.members().count() as i32 + action.growth();
        if self.cluster.is_helper(node) {
            Some(format!("n{node} is a helper"))
        } else if is_off != action.needs_spare() {
            let state = if is_off { "off" } else { "on" };
            Some(format!("n{node} is switched {state}"))
        } else if !self.cluster.may_shrink_to(remaining) {
            Some(format!("too few nodes would be left without n{node}"))
        } else if action.stops_target() && !is_off && !self.can_do_without(node) {
            Some(format!(
                "too few undamaged nodes would be left without n{node}"
            ))
        } else if is_off && !action.steps.contains(&ActionStep::Wipe) && !self.may_return(node) {
            Some(format!(
                "with n{node}, the damaged nodes would be no minority"
            ))
        } else {
            None
        }
    }

    fn take_next_step(&mut self) {
        let current = self.actions.current.as_mut();
        let current = current.expect("an action is under way");
        let (action, node, index) = (current.action.clone(), current.target, current.next);
        current.next += 1;
        current.command = None;
        let Some(step) = action.steps.get(index) else {
            return self.complete_action();
        };
        self.trace_program(node, LineKind::Log, "action", || {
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
                self.guest(node).standing.forget_damage();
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
                let operator = self.guest_ids(|role| role == GuestRole::Operator).pop();
                let machine = operator.filter(|_| !is_on_target).unwrap_or(node);
                let current = self.actions.current.as_mut();
                current.expect("it is under way").command = Some(RunningCommand {
                    machine,
                    program: programs[&node],
                    may_exit: *may_exit,
                    target_has_exited: false,
                    has_succeeded: false,
                    failure: None,
                });
                self.start_guest(machine);
            }
        }
    }

    fn complete_action(&mut self) {
        let actions = &mut self.actions;
        let done = actions.current.take().expect("an action is under way");
        let (name, node) = (&done.action.name, done.target);
        actions.has_succeeded.insert(name.clone(), true);
        let kind = name.observed();
        self.record(Some(node), TraceEvent::Fault { kind });
        self.world.credit_step(done.step_index);
        let note = Described(
            format!("n{node}: `{name}` has succeeded"),
            format!("The action `{name}` for n{node} has succeeded."),
        );
        world::record_step(self, self.world.plan.steps[done.step_index].id, note);
    }

    /// Ends an attempt that takes too long. Returns whether the whole action is given up.
    fn review_command(&mut self) -> bool {
        let (now_us, healed_us) = (self.world.now_us, self.world.healed_us);
        let current = self.actions.current.as_ref().expect("it has a command");
        let machine = current.command.as_ref().expect("it runs").machine;
        let (timeout_ms, began_us) = (current.action.timeout_ms, current.began_us);
        // An attempt from before the end of the faults may hang, and the next must have its time too.
        let limit_us = self.cluster.recovery_limit_ms.max(2 * timeout_ms) * 1000 + RETRY_US;
        let started_us = self.guest(machine).started_us;
        if started_us.is_some_and(|us| now_us >= us + timeout_ms * 1000) {
            self.end_attempt(machine, Some(format!("no end within {timeout_ms} ms")));
        }
        let is_overdue = healed_us.is_some_and(|us| now_us >= us.max(began_us) + limit_us);
        if is_overdue {
            self.abandon_action();
        }
        is_overdue
    }

    pub(super) fn command_exited(&mut self, machine: NodeId, status: ExitStatus) {
        self.end_attempt(machine, (!status.success()).then(|| status.to_string()));
    }

    fn end_attempt(&mut self, machine: NodeId, failure: Option<String>) {
        let outcome = failure.as_deref().unwrap_or("success");
        self.trace_program(machine, LineKind::Log, "action", || {
            format!("the command has ended ({outcome})")
        });
        self.stop_command(machine, outcome);
        let failure = failure.map(|how| match self.guest(machine).log.last() {
            Some(line) => format!("{how}: {}", excerpt(line, FAILURE_CHARS_MAX)),
            None => how,
        });
        if failure.is_some() {
            self.world.boot_in(machine, RETRY_US);
        }
        let current = self.actions.current.as_mut();
        let command = current.and_then(|it| it.command.as_mut());
        let command = command.expect("it has just run");
        command.has_succeeded = failure.is_none();
        command.failure = failure;
    }

    fn stop_command(&mut self, machine: NodeId, outcome: &str) {
        if !self.guest(machine).role.is_node() {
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

    /// The target stays as the action has left it.
    fn abandon_action(&mut self) {
        let actions = &mut self.actions;
        let current = actions.current.take().expect("an action is under way");
        let command = current.command.expect("only a command can fail");
        let (name, node) = (&current.action.name, current.target);
        actions.abandoned = Some(name.clone());
        self.stop_command(command.machine, "given up");
        // A command that reports a failure may still have removed the node.
        self.guest(node).standing.may_be_removed |= command.target_has_exited;
        let failure = command.failure.as_deref().unwrap_or("it was interrupted");
        if !self.may_damage_block(node) {
            self.actions.blocked = Some(Unserved {
                machine: command.machine,
                what: format!("the action `{name}` for n{node} has not succeeded ({failure})"),
            });
        }
        let why = format!("its step {} kept failing ({failure})", current.next);
        let note = Described(
            format!("n{node}: `{name}` is given up: {why}"),
            format!("The operator gives up the action `{name}` for n{node}: {why}."),
        );
        world::record_step(self, self.world.plan.steps[current.step_index].id, note);
    }
}
