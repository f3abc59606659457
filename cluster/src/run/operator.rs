//! Follows the steps `act`: the operator works through the actions of the cluster file, one at a time.
//!
//! A node that an action has stopped has [`Duty::Spare`], so only an action starts it again.

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::sync::Arc;

use afterimage_host::NodeId;
use afterimage_sim::execute::world::Duty;
use afterimage_sim::plan::{Action, ActionName, Plan, Target};
use afterimage_sim::walkthrough::StepNote::{self, Described, Done, Skipped};

use super::guest::GuestState;
use super::roster::Roster;
use super::surroundings::{ProgramWorld, hardware};
use crate::check::service::Unserved;
use crate::file::ClusterFile;
use crate::model::{ActionStep, ActionTarget, GapKind, RunGaps, RunbookAction, excerpt};

/// The pause before a command that has failed is started again.
pub(super) const RETRY_US: u64 = 1_000_000;
const FAILURE_CHARS_MAX: usize = 200;

pub(super) struct Operator {
    cluster: Arc<ClusterFile>,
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
    blocked: Option<Unserved>,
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

/// What the run must do next for the operator.
pub(super) enum OperatorTask {
    /// The step at this place in the plan needs a target, and then [`Operator::begin`].
    Begin { step_index: usize },
    /// The step of `action` with this `index` is due.
    Step {
        action: Arc<RunbookAction>,
        index: usize,
        target: NodeId,
    },
    /// A command has yet to succeed on this machine.
    Watch { machine: NodeId },
    /// The action of the step at this place in the plan has succeeded.
    Report {
        step_index: usize,
        target: NodeId,
        kind: &'static str,
        note: StepNote,
    },
    /// The faults have ended, and so has the last action.
    AwaitRecovery,
}

/// An action that the operator has given up. Its target stays as the action has left it.
pub(super) struct Abandoned {
    pub step_index: usize,
    pub target: NodeId,
    /// The machine of the command that kept failing.
    pub machine: NodeId,
    /// A command that reports a failure may still have removed the node.
    pub target_has_exited: bool,
    pub unserved: Unserved,
    pub note: StepNote,
}

impl Operator {
    pub fn new(cluster: &Arc<ClusterFile>) -> Self {
        Operator {
            cluster: cluster.clone(),
            waiting: VecDeque::new(),
            current: None,
            delays_recovery: false,
            has_succeeded: BTreeMap::new(),
            abandoned: None,
            blocked: None,
        }
    }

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

    fn action_of(&self, plan: &Plan, step_index: usize) -> (Arc<RunbookAction>, Target) {
        let Action::Act { name, target } = &plan.steps[step_index].action else {
            unreachable!("only `act` names an action");
        };
        let action = self.cluster.runbook.action(name);
        (action.expect("the plan fits the cluster").clone(), *target)
    }

    pub fn queue(&mut self, plan: &Plan, step_index: usize) -> StepNote {
        let name = self.action_of(plan, step_index).0.name.clone();
        self.waiting.push_back(step_index);
        self.has_succeeded.entry(name.clone()).or_default();
        Done(format!("`{name}` is due"))
    }

    pub fn end_faults(&mut self) {
        self.delays_recovery = true;
    }

    /// `None` if the operator is idle.
    pub fn next_task(&mut self) -> Option<OperatorTask> {
        if let Some(command) = self.command().filter(|command| !command.has_succeeded) {
            let machine = command.machine;
            return Some(OperatorTask::Watch { machine });
        }
        let Some(current) = &mut self.current else {
            return match self.waiting.pop_front() {
                Some(step_index) => Some(OperatorTask::Begin { step_index }),
                None => mem::take(&mut self.delays_recovery).then_some(OperatorTask::AwaitRecovery),
            };
        };
        let action = current.action.clone();
        let UnderWay {
            step_index,
            target,
            next: index,
            ..
        } = *current;
        if index < action.steps.len() {
            current.next += 1;
            current.command = None;
            return Some(OperatorTask::Step {
                action,
                index,
                target,
            });
        }
        let name = &action.name;
        self.current = None;
        self.has_succeeded.insert(name.clone(), true);
        Some(OperatorTask::Report {
            step_index,
            target,
            kind: name.observed(),
            note: Described(
                format!("n{target}: `{name}` has succeeded"),
                format!("The action `{name}` for n{target} has succeeded."),
            ),
        })
    }

    /// The target of a step, with `any` replaced by a node that fits. `None` if the action can't begin.
    pub fn choose_target(
        &self,
        world: &ProgramWorld,
        roster: &Roster,
        step_index: usize,
        leader: Option<NodeId>,
    ) -> Option<Target> {
        if self.abandoned.is_some() {
            return None;
        }
        let (action, target) = self.action_of(&world.plan, step_index);
        if target != Target::Any {
            return Some(target);
        }
        let mut nodes = world.ids();
        nodes.retain(|node| match action.target {
            ActionTarget::Leader => Some(*node) == leader,
            ActionTarget::Follower => Some(*node) != leader,
            ActionTarget::Any | ActionTarget::Spare => true,
        });
        nodes.retain(|node| self.why_unfit(world, roster, &action, *node).is_none());
        let draw = world.plan.draw_for(step_index) as usize;
        nodes
            .get(draw % nodes.len().max(1))
            .copied()
            .map(Target::Node)
    }

    /// Begins the action of a step for this target, or says why it is skipped.
    pub fn begin(
        &mut self,
        world: &ProgramWorld,
        roster: &Roster,
        step_index: usize,
        target: Option<NodeId>,
    ) -> StepNote {
        let (action, _) = self.action_of(&world.plan, step_index);
        let name = &action.name;
        if let Some(abandoned) = &self.abandoned {
            return Skipped(format!("the operator has given up `{abandoned}`"));
        }
        let Some(node) = target else {
            return Skipped(format!("no node can be the target of `{name}` now"));
        };
        if let Some(why) = self.why_unfit(world, roster, &action, node) {
            return Skipped(why);
        }
        self.current = Some(UnderWay {
            step_index,
            action: action.clone(),
            target: node,
            began_us: world.now_us,
            next: 0,
            command: None,
        });
        Described(
            format!("n{node}: `{name}` begins"),
            format!("The operator begins the action `{name}` for n{node}."),
        )
    }

    fn why_unfit(
        &self,
        world: &ProgramWorld,
        roster: &Roster,
        action: &RunbookAction,
        node: NodeId,
    ) -> Option<String> {
        let is_off = hardware(world, node).duty == Duty::Spare;
        let remaining = roster.members(world).len() as i32 + action.growth();
        if self.cluster.is_helper(node) {
            Some(format!("n{node} is a helper"))
        } else if is_off != action.needs_spare() {
            let state = if is_off { "off" } else { "on" };
            Some(format!("n{node} is switched {state}"))
        } else if !self.cluster.may_shrink_to(remaining) {
            Some(format!("too few nodes would be left without n{node}"))
        } else if action.stops_target() && !is_off && !roster.can_do_without(world, node) {
            Some(format!(
                "too few undamaged nodes would be left without n{node}"
            ))
        } else if is_off
            && !action.steps.contains(&ActionStep::Wipe)
            && !roster.may_return(world, node)
        {
            Some(format!(
                "with n{node}, the damaged nodes would be no minority"
            ))
        } else {
            None
        }
    }

    fn under_way(&self) -> &UnderWay {
        self.current.as_ref().expect("an action is under way")
    }

    /// The present step runs the runbook's `program` on this machine, until it succeeds.
    pub fn begin_command(&mut self, machine: NodeId, program: usize, may_exit: bool) {
        let current = self.current.as_mut().expect("an action is under way");
        current.command = Some(RunningCommand {
            machine,
            program,
            may_exit,
            target_has_exited: false,
            has_succeeded: false,
            failure: None,
        });
    }

    /// The failure of the present attempt on this machine, if it takes too long.
    pub fn timeout(&self, machine: &GuestState, now_us: u64) -> Option<String> {
        let timeout_ms = self.under_way().action.timeout_ms;
        let is_late = now_us >= machine.started_us? + timeout_ms * 1000;
        is_late.then(|| format!("no end within {timeout_ms} ms"))
    }

    /// An attempt has ended. `last_line` is the last that its machine has logged.
    pub fn end_attempt(&mut self, failure: Option<String>, last_line: Option<&str>) {
        let command = (self.current.as_mut()).and_then(|current| current.command.as_mut());
        let command = command.expect("it has just run");
        command.has_succeeded = failure.is_none();
        command.failure = failure.map(|how| match last_line {
            Some(line) => format!("{how}: {}", excerpt(line, FAILURE_CHARS_MAX)),
            None => how,
        });
    }

    /// Gives the present action up if its command has used up its time after the faults.
    pub fn abandon_if_overdue(&mut self, now_us: u64, healed_us: Option<u64>) -> Option<Abandoned> {
        let UnderWay {
            action, began_us, ..
        } = self.under_way();
        // An attempt from before the end of the faults may hang, and the next must have its time too.
        let limit_us = self.cluster.recovery_limit_ms.max(2 * action.timeout_ms) * 1000 + RETRY_US;
        if now_us < healed_us?.max(*began_us) + limit_us {
            return None;
        }
        let current = self.current.take().expect("an action is under way");
        let command = current.command.expect("only a command can fail");
        let name = &current.action.name;
        let node = current.target;
        self.abandoned = Some(name.clone());
        let failure = command.failure.as_deref().unwrap_or("it was interrupted");
        let why = format!("its step {} kept failing ({failure})", current.next);
        Some(Abandoned {
            step_index: current.step_index,
            target: node,
            machine: command.machine,
            target_has_exited: command.target_has_exited,
            unserved: Unserved {
                machine: command.machine,
                what: format!("the action `{name}` for n{node} has not succeeded ({failure})"),
            },
            note: Described(
                format!("n{node}: `{name}` is given up: {why}"),
                format!("The operator gives up the action `{name}` for n{node}: {why}."),
            ),
        })
    }

    /// No damage explains why the abandoned action has failed.
    pub fn note_blocked(&mut self, unserved: Unserved) {
        self.blocked = Some(unserved);
    }

    pub fn take_blocked(&mut self) -> Option<Unserved> {
        self.blocked.take()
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
