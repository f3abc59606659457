//! Reads what a cluster file says about its operator: `[[action]]`, and a node's `first_command`,
//! `upgrade` and `spare`.

use std::collections::BTreeMap;
use std::ops::Range;

use afterimage_host::NodeId;
use afterimage_sim::plan::ActionName;
use serde::Deserialize;
use toml::{Spanned, Value};

use super::program::{FileContext, Placed, RawCommand, RawProgram, Word};
use super::{MachineCommand, Mistake, limit_ms, mistake};
use crate::model::{ActionStep, ActionTarget, Fault, GuestRole, Runbook, RunbookAction};

const TIMEOUT_MS: u64 = 20_000;
const ACTIONS_MAX: usize = 32;
const STEPS_MAX: usize = 32;

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table with a `name`")]
pub struct RawAction {
    name: Spanned<String>,
    target: Option<Spanned<ActionTarget>>,
    timeout: Option<Spanned<String>>,
    command: Option<Spanned<Value>>,
    steps: Option<Vec<Spanned<Value>>>,
    /// For the commands on the operator's machine. The default is the target's.
    image: Option<Spanned<String>>,
    #[serde(default)]
    env: BTreeMap<String, Spanned<Word>>,
}

#[derive(Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = r#""stop", "wipe", "start" or a table with a `command`"#
)]
struct RawRun {
    command: RawCommand,
    #[serde(default)]
    on: Place,
    #[serde(default)]
    may_exit: bool,
}

#[derive(Deserialize, Default, PartialEq)]
#[serde(rename_all = "kebab-case")]
enum Place {
    #[default]
    Operator,
    Target,
}

impl RawAction {
    /// The parts of the file in which placeholders are filled in.
    pub fn spans(&self) -> impl Iterator<Item = Range<usize>> {
        let commands = self.command.iter().chain(self.steps.iter().flatten());
        (commands.map(Spanned::span)).chain(self.env.values().map(Spanned::span))
    }

    /// A `command` is short for one step.
    fn steps(&self) -> Result<Vec<Spanned<Value>>, Mistake> {
        match (&self.command, &self.steps) {
            (Some(command), None) => {
                let table = [("command".to_owned(), command.get_ref().clone())];
                let step = Value::Table(table.into_iter().collect());
                Ok(vec![Spanned::new(command.span(), step)])
            }
            (None, Some(steps)) if (1..=STEPS_MAX).contains(&steps.len()) => Ok(steps.clone()),
            _ => mistake(
                &self.name,
                format!("an action has either a `command` or 1 to {STEPS_MAX} `steps`"),
            ),
        }
    }
}

pub struct RunbookReader<'a> {
    context: FileContext<'a>,
    nodes: &'a [&'a RawProgram],
    runbook: Runbook,
    programs: Vec<MachineCommand>,
}

impl<'a> RunbookReader<'a> {
    /// Returns the runbook, and the commands that its numbers of programs stand for.
    pub fn read(
        context: FileContext<'a>,
        nodes: &'a [&'a RawProgram],
        actions: &[RawAction],
    ) -> Result<(Runbook, Vec<MachineCommand>), Mistake> {
        let mut reader = RunbookReader {
            context,
            nodes,
            runbook: Runbook::default(),
            programs: Vec::new(),
        };
        for (id, node) in (1..).zip(nodes) {
            if node.is_spare() {
                reader.runbook.spares.insert(NodeId(id.into()));
            }
            if let Some(first) = node.at_first_start() {
                let program = reader.add(id, &first, GuestRole::Node(id))?;
                (reader.runbook.first_programs).insert(NodeId(id.into()), program);
            }
            if let Some(upgraded) = node.upgraded() {
                let program = reader.add(id, &upgraded, GuestRole::Node(id))?;
                reader.runbook.upgrades.insert(NodeId(id.into()), program);
            }
        }
        for action in actions {
            let action = reader.action(action)?;
            reader.runbook.actions.push(action.into());
        }
        reader.check_use(actions)?;
        Ok((reader.runbook, reader.programs))
    }

    /// Adds a program for the machine `role`, whose placeholders stand for the node `id`.
    fn add(&mut self, id: u8, program: &RawProgram, role: GuestRole) -> Result<usize, Mistake> {
        let node = Placed {
            program,
            role: GuestRole::Node(id),
            id,
        };
        let filled = node.command(self.context)?;
        self.programs.push(MachineCommand { role, ..filled });
        Ok(self.programs.len() - 1)
    }

    fn action(&mut self, raw: &RawAction) -> Result<RunbookAction, Mistake> {
        let Ok(name) = raw.name.get_ref().parse::<ActionName>() else {
            return mistake(&raw.name, format!("a name is {}", ActionName::ALLOWED));
        };
        if self.runbook.action(&name).is_some() {
            return mistake(&raw.name, format!("there is another action `{name}`"));
        }
        if self.runbook.actions.len() == ACTIONS_MAX {
            return mistake(&raw.name, format!("a file has up to {ACTIONS_MAX} actions"));
        }
        let target = raw.target.as_ref().map(|it| *it.get_ref());
        let target = target.unwrap_or_default();
        let raw_steps = raw.steps()?;
        let mut is_stopped = target == ActionTarget::Spare;
        let mut steps = Vec::new();
        for (index, raw_step) in raw_steps.iter().enumerate() {
            let step = self.step(raw, raw_step)?;
            let next = raw_steps
                .get(index + 1)
                .and_then(|it| it.get_ref().as_str());
            if let Some(why) = why_misplaced(&step, is_stopped, next == Some("stop")) {
                return mistake(raw_step, why);
            }
            is_stopped ^= matches!(step, ActionStep::Stop | ActionStep::Start);
            steps.push(step);
        }
        Ok(RunbookAction {
            name,
            target,
            timeout_ms: raw.timeout.as_ref().map_or(Ok(TIMEOUT_MS), limit_ms)?,
            steps,
        })
    }

    fn step(&mut self, action: &RawAction, step: &Spanned<Value>) -> Result<ActionStep, Mistake> {
        let run: RawRun = match step.get_ref().as_str() {
            Some("stop") => return Ok(ActionStep::Stop),
            Some("wipe") => return Ok(ActionStep::Wipe),
            Some("start") => return Ok(ActionStep::Start),
            _ => (step.get_ref().clone().try_into())
                .or_else(|error: toml::de::Error| mistake(step, error.message()))?,
        };
        let command = Spanned::new(step.span(), run.command);
        let mut programs = BTreeMap::new();
        for id in 1..=self.nodes.len() as u8 {
            let role = match run.on {
                Place::Operator => GuestRole::Operator,
                Place::Target => GuestRole::Node(id),
            };
            let mut program = self.nodes[usize::from(id) - 1].running(&command);
            program.env.clone_from(&action.env);
            if role == GuestRole::Operator && action.image.is_some() {
                program.image.clone_from(&action.image);
            }
            let program = self.add(id, &program, role)?;
            programs.insert(NodeId(id.into()), program);
        }
        Ok(ActionStep::Run {
            programs,
            is_on_target: run.on == Place::Target,
            may_exit: run.may_exit,
        })
    }

    /// Refuses a spare or an action that no plan could ever use.
    fn check_use(&self, raw_actions: &[RawAction]) -> Result<(), Mistake> {
        let Runbook {
            actions, spares, ..
        } = &self.runbook;
        let founders = self.nodes.len() - spares.len();
        let can_grow = actions.iter().any(|action| action.growth() > 0);
        if let Some(node) = self.nodes.iter().find(|node| node.is_spare()) {
            let spare = node.spare.as_ref().expect("it is a spare");
            if founders == 0 {
                return mistake(spare, "at least one node must be no spare");
            }
            if !actions.iter().any(|action| action.needs_spare()) {
                return mistake(spare, r#"a spare needs an action with `target = "spare"`"#);
            }
        }
        let can_shrink = actions.iter().any(|action| action.growth() < 0);
        let is_alone = founders == 1 && !can_grow;
        for (action, raw) in actions.iter().zip(raw_actions) {
            let why = if action.needs_spare() && spares.is_empty() && !can_shrink {
                "no node is a spare, and no action leaves one stopped"
            } else if is_alone && action.growth() < 0 {
                "this action would leave the only node stopped"
            } else if is_alone && action.target == ActionTarget::Follower {
                "a single node has no follower"
            } else {
                continue;
            };
            return mistake(&raw.name, why);
        }
        Ok(())
    }
}

fn why_misplaced(
    step: &ActionStep,
    is_stopped: bool,
    is_before_stop: bool,
) -> Option<&'static str> {
    match step {
        ActionStep::Stop if is_stopped => Some("the target is stopped already"),
        ActionStep::Wipe
        | ActionStep::Start
        | ActionStep::Run {
            is_on_target: true, ..
        } if !is_stopped => Some(r#"this step needs a stopped target: put "stop" before it"#),
        ActionStep::Run { may_exit: true, .. } if !is_before_stop => {
            Some(r#"the step after a command with `may_exit` must be "stop""#)
        }
        _ => None,
    }
}

/// A fault that is only there on request must not be left out in silence.
pub fn check_damage(faults: &Spanned<Vec<Fault>>, founders: usize) -> Result<(), Mistake> {
    let is_unfit = |class: &Fault| class.is_damage() && !class.fits(founders as u32);
    if faults.get_ref().iter().any(is_unfit) {
        let why =
            "`wipe` and `bit-flip` damage a minority, so they need three nodes besides spares";
        return mistake(faults, why);
    }
    Ok(())
}
