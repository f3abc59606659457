//! Decides when each command of a test template runs, by the rules that Antithesis documents.
//!
//! | kind | when it starts | beside |
//! |---|---|---|
//! | `first_` | one of them, before the faults | nothing |
//! | `parallel_driver_` | during the faults, again and again | its kind and `anytime_` |
//! | `serial_driver_` | during the faults, again and again | `anytime_` |
//! | `singleton_driver_` | one of them, once, in a run without other drivers | `anytime_` |
//! | `anytime_` | during the faults | any driver |
//! | `eventually_` | one of them, after the faults, once a driver or `anytime_` has started; it kills all commands | nothing |
//! | `finally_` | one of them, after the faults, once all commands have ended by themselves | nothing |

use std::collections::{BTreeMap, BTreeSet};

use afterimage_disk::rng::SimRng;
use afterimage_host::NodeId;

use super::test_commands::CommandKind::{
    Anytime, Eventually, Finally, First, Parallel, Serial, Singleton,
};
use super::test_commands::{CommandKind, TestCommand};
use crate::model::{Gap, GapKind, RunGaps};

const DRIVERS_MAX: u64 = 4;
const DRIVER_PAUSE_US_MAX: u64 = 200_000;
const ANYTIME_PAUSE_US_MAX: u64 = 2_000_000;
/// One driver in so many is a serial one, if the template has both kinds.
const SERIAL_EVERY: u64 = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The cluster is not set up.
    Waiting,
    First,
    /// The faults have not begun.
    Prepared,
    Driving,
    /// The faults have ended, and the commands that run may finish.
    Draining {
        since_us: u64,
    },
    /// `eventually_` or `finally_` is to start.
    CheckDue {
        kind: CommandKind,
        since_us: u64,
    },
    Checking {
        since_us: u64,
    },
    Done,
}

/// What the run must do for the composer.
#[derive(Debug, PartialEq, Eq)]
pub enum Order {
    /// The index of a command. The run answers with [`Composer::note_start`].
    Start(usize),
    /// The number of a job.
    Kill(u64),
    /// This command has used up its time after the faults.
    Overdue(usize),
    /// The machine of this command has stayed down for that time.
    Stranded(usize),
}

pub struct Composer {
    /// Those of the run's template.
    pub commands: Vec<TestCommand>,
    rng: SimRng,
    phase: Phase,
    /// The indexes of the commands that run, by the numbers of their jobs.
    running: BTreeMap<u64, usize>,
    /// The kind of the next driver. `None` if no more is to start.
    next_driver: Option<CommandKind>,
    drivers_max: usize,
    driver_due_us: u64,
    anytime_due_us: u64,
    /// Whether the commands may finish after the faults, although the template has `eventually_`.
    drains: bool,
    has_started_driver: bool,
    /// A driver or an `anytime_` command has started, so the end of the run has something to check.
    has_started_work: bool,
    has_lost_command: bool,
    /// How long a command may take after the faults.
    limit_us: u64,
    /// A command has ended on a node, or on a machine that talks to others.
    pub has_tested: bool,
    pub gaps: RunGaps,
}

impl Composer {
    /// `None` if there are no commands.
    pub fn new(all: &[TestCommand], seed: u64, limit_us: u64) -> Option<Composer> {
        let templates = Vec::from_iter(BTreeSet::from_iter(all.iter().map(|it| &it.template)));
        let mut rng = SimRng::new(seed, "test commands");
        // Consecutive seeds take the kinds of faults in turn, so the template must not follow them.
        let template = *templates.get(rng.below(templates.len().max(1) as u64) as usize)?;
        let mut composer = Composer {
            commands: all
                .iter()
                .filter(|it| it.template == *template)
                .cloned()
                .collect(),
            phase: Phase::Waiting,
            running: BTreeMap::new(),
            next_driver: None,
            drivers_max: rng.between(1, DRIVERS_MAX) as usize,
            driver_due_us: 0,
            anytime_due_us: 0,
            drains: rng.below(2) == 0,
            has_started_driver: false,
            has_started_work: false,
            has_lost_command: false,
            limit_us,
            has_tested: false,
            gaps: RunGaps::default(),
            rng,
        };
        composer.next_driver = composer.draw_repeated_driver();
        if composer.has(Singleton) && (composer.next_driver.is_none() || composer.rng.below(2) == 0)
        {
            composer.next_driver = Some(Singleton);
        }
        Some(composer)
    }

    fn has(&self, kind: CommandKind) -> bool {
        self.commands.iter().any(|it| it.kind == kind)
    }

    fn of_template(&self, kind: GapKind) -> Gap {
        kind.of(&self.commands[0].template)
    }

    fn count(&self, is_counted: impl Fn(CommandKind) -> bool) -> usize {
        let kinds = self
            .running
            .values()
            .map(|index| self.commands[*index].kind);
        kinds.filter(|kind| is_counted(*kind)).count()
    }

    fn draw_repeated_driver(&mut self) -> Option<CommandKind> {
        let is_serial = !self.has(Parallel) || self.rng.below(SERIAL_EVERY) == 0;
        let kinds = [(Serial, is_serial), (Parallel, true)].into_iter();
        kinds
            .filter(|(kind, is_drawn)| *is_drawn && self.has(*kind))
            .map(|(kind, _)| kind)
            .next()
    }

    /// The cluster is set up.
    pub fn begin(&mut self) {
        if self.phase == Phase::Waiting {
            self.phase = if self.has(First) {
                Phase::First
            } else {
                Phase::Prepared
            };
        }
    }

    pub fn is_prepared(&self) -> bool {
        !matches!(self.phase, Phase::Waiting | Phase::First)
    }

    pub fn is_done(&self) -> bool {
        self.phase == Phase::Done
    }

    /// A singleton may be short, so it waits for the first fault.
    pub fn begin_faults(&mut self, plan_us: u64, first_step_us: u64) {
        self.phase = Phase::Driving;
        self.anytime_due_us = plan_us;
        self.driver_due_us = match self.next_driver {
            Some(Singleton) => first_step_us.saturating_sub(self.rng.below(DRIVER_PAUSE_US_MAX)),
            _ => plan_us,
        };
    }

    pub fn end_faults(&mut self, now_us: u64) {
        self.phase = Phase::Draining { since_us: now_us };
    }

    /// One of the commands that run.
    pub fn unfinished(&self) -> Option<&TestCommand> {
        Some(&self.commands[*self.running.values().next()?])
    }

    /// Call this until it returns `None`. `is_up` tells which machines can start a command.
    pub fn next_order(&mut self, now_us: u64, is_up: &dyn Fn(NodeId) -> bool) -> Option<Order> {
        match self.phase {
            Phase::First if self.running.is_empty() => self.choose(First, is_up),
            Phase::Driving => (self.next_driver_order(now_us, is_up)).or_else(|| {
                let is_due = now_us >= self.anytime_due_us && self.count(|it| it == Anytime) == 0;
                is_due.then(|| self.choose(Anytime, is_up))?
            }),
            Phase::Draining { since_us } => {
                let is_late = now_us >= since_us + self.limit_us;
                // A short plan may end before any driver has started.
                if !self.has_started_driver && self.next_driver.is_some() && !is_late {
                    return self.next_driver_order(u64::MAX, is_up);
                }
                let waits = self.drains || !self.has(Eventually);
                if waits && !is_late && !self.running.is_empty() {
                    return None;
                }
                // Only `eventually_` may kill a command, and check the cluster in its place.
                let may_kill = self.has(Eventually) && self.has_started_work;
                self.phase = if is_late && !self.running.is_empty() && !may_kill {
                    Phase::Checking { since_us }
                } else {
                    self.choose_ending(is_late, now_us)
                };
                self.next_order(now_us, is_up)
            }
            Phase::CheckDue { kind, since_us } => match self.running.keys().next() {
                Some(job) => Some(Order::Kill(*job)),
                None if now_us < since_us + self.limit_us => self.choose(kind, is_up),
                None => {
                    self.phase = Phase::Done;
                    let index = self.commands.iter().position(|it| it.kind == kind);
                    index.map(Order::Stranded)
                }
            },
            Phase::Checking { since_us } if now_us >= since_us + self.limit_us => {
                self.phase = Phase::Done;
                Some(Order::Overdue(*self.running.values().next()?))
            }
            Phase::Done => Some(Order::Kill(*self.running.keys().next()?)),
            _ => None,
        }
    }

    fn choose_ending(&mut self, is_late: bool, now_us: u64) -> Phase {
        if let Some(command) = self.unfinished().filter(|_| is_late) {
            let gap = GapKind::CommandUnfinished.of(command);
            self.gaps.open(gap);
        }
        let is_complete = self.running.is_empty() && !self.has_lost_command;
        // Without `eventually_`, the whole check of the end is missing.
        let is_prevented = !is_complete && self.has(Finally) && self.has(Eventually);
        let gap = self.of_template(GapKind::FinallyPrevented);
        self.gaps.open_if(is_prevented && self.drains, gap);
        let allowed = [
            (Finally, is_complete && self.drains),
            (Eventually, true),
            (Finally, is_complete),
        ];
        let mut kinds = allowed
            .into_iter()
            .filter(|(_, is_allowed)| *is_allowed && self.has_started_work);
        if let Some((kind, _)) = kinds.find(|(kind, _)| self.has(*kind)) {
            return Phase::CheckDue {
                kind,
                since_us: now_us,
            };
        }
        if self.has(Eventually) || self.has(Finally) {
            self.gaps.open(self.of_template(GapKind::EndUnchecked));
        }
        Phase::Done
    }

    fn next_driver_order(&mut self, now_us: u64, is_up: &dyn Fn(NodeId) -> bool) -> Option<Order> {
        let kind = self.next_driver.filter(|_| now_us >= self.driver_due_us)?;
        let (drivers, parallel) = (
            self.count(CommandKind::is_driver),
            self.count(|it| it == Parallel),
        );
        let has_room =
            drivers == 0 || kind == Parallel && drivers == parallel && drivers < self.drivers_max;
        has_room.then(|| self.choose(kind, is_up))?
    }

    fn choose(&mut self, kind: CommandKind, is_up: &dyn Fn(NodeId) -> bool) -> Option<Order> {
        let fits = |index: &usize| {
            self.commands[*index].kind == kind && is_up(self.commands[*index].machine)
        };
        let candidates = Vec::from_iter((0..self.commands.len()).filter(fits));
        (!candidates.is_empty()).then(|| Order::Start(*self.rng.pick(&candidates)))
    }

    pub fn note_start(&mut self, index: usize, job: u64, now_us: u64) {
        self.running.insert(job, index);
        let kind = self.commands[index].kind;
        self.has_started_work |= kind.is_driver() || kind == Anytime;
        if kind.is_driver() {
            self.has_started_driver = true;
            self.driver_due_us = now_us + self.rng.below(DRIVER_PAUSE_US_MAX);
            self.next_driver = self.draw_repeated_driver().filter(|_| kind != Singleton);
        } else if matches!(kind, Eventually | Finally) {
            self.phase = Phase::Checking { since_us: now_us };
        }
    }

    pub fn command_of(&self, job: u64) -> Option<&TestCommand> {
        Some(&self.commands[*self.running.get(&job)?])
    }

    /// The job has exited, or `is_killed`.
    pub fn note_end(&mut self, job: u64, is_killed: bool, now_us: u64) {
        let Some(index) = self.running.remove(&job) else {
            return;
        };
        self.has_lost_command |= is_killed;
        match self.commands[index].kind {
            First if !is_killed => self.phase = Phase::Prepared,
            Anytime => self.anytime_due_us = now_us + self.rng.below(ANYTIME_PAUSE_US_MAX),
            kind @ (Eventually | Finally) => {
                let gap = self.of_template(GapKind::EndUnchecked);
                self.gaps.decide(is_killed, gap);
                let gap = self.of_template(GapKind::FinallyPrevented);
                self.gaps.close_if(kind == Finally && !is_killed, gap);
                assert!(self.running.is_empty(), "{kind:?} runs alone");
                self.phase = Phase::Done;
            }
            First | Parallel | Serial | Singleton => {}
        }
    }
}

#[cfg(test)]
mod tests;
