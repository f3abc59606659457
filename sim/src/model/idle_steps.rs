//! Finds the *idle* steps of a plan: those that never fired, or had nothing to act on. One misspelt
//! pattern is enough for that, and the run then passes without testing what its author meant.
//!
//! Only a traced run keeps this account. `world/effects.rs` adds what the records do not show.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use afterimage_host::NodeId;
use serde::{Serialize, Serializer};

use crate::disk::{FaultKind, OpKind, OpOutcome, OpRecord, Pattern};
use crate::model::plan::{Loss, NODE, StoreOp};
use crate::model::trace::{Record, TraceEvent};
use crate::model::verdict::Verdict;
use crate::model::{Action, Plan, RunReport, Step, Target};

/// A step that had no effect on a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct IdleStep {
    id: u32,
    /// Its line in the resolved plan.
    step: String,
    reason: Reason,
    #[serde(skip)]
    may_be_idle: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
enum Reason {
    #[error("the faults had ended before its time")]
    TooLate,
    /// With the step's note from the trace.
    #[error("skipped: {0}")]
    Skipped(String),
    #[error("no file operation matched `{0}`")]
    NoMatch(Pattern),
    #[error("no change of the disk matched `{0}` while the step was armed")]
    NoLaterChange(Pattern),
    #[error("only {seen} of the {nth} file operations that it waits for came")]
    TooFewMatches { seen: u64, nth: u64 },
    #[error("a power cut strikes only at operations that change the disk")]
    AimsAtReads,
    #[error("no matching file operation came at the moment that `during` names")]
    MomentMissed,
    #[error("another fault came first, or the file operation could not fail in this way")]
    Preempted,
    #[error("no file operation ran out of space")]
    SpaceSufficed,
    #[error("the page cache did not differ from the disk")]
    CacheAgreed,
    #[error("the member had no file that matches `{0}`")]
    NoSuchFile(&'static str),
    #[error("the member's log had none of the entries that `mask={0}` names")]
    NoSuchEntries(u64),
    #[error("it dropped no message")]
    NothingDropped,
    #[error("it delayed nothing")]
    NothingDelayed,
    #[error("no write was acknowledged before a majority had synced")]
    NoEarlyAck,
    #[error("the node's adapter was busy until the faults ended")]
    AdapterBusy,
    #[error("what it waits for did not happen")]
    StillWaiting,
    /// With the operator's last note.
    #[error("no leader accepted the request ({0})")]
    NotAccepted(String),
    /// With the operator's last note.
    #[error("the action never succeeded ({0})")]
    NeverSucceeded(String),
    #[error("the node was not started again")]
    NeverStarted,
}

impl Serialize for Reason {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl fmt::Display for IdleStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "s{} had no effect: {}", self.id, self.reason)
    }
}

/// The idle steps of a traced run. A run that fails ends early, so none is named for it.
pub fn idle_steps(report: &RunReport) -> Vec<IdleStep> {
    let (Some(walkthrough), None, None) = (&report.walkthrough, &report.violation, &report.refusal)
    else {
        return Vec::new();
    };
    let idle = |step: &Step| {
        Some(IdleStep {
            reason: walkthrough.effects.why_idle(step)?,
            id: step.id,
            step: step.to_string(),
            may_be_idle: may_be_idle(&step.action),
        })
    };
    report.resolved.steps.iter().filter_map(idle).collect()
}

/// Whether the text is a bare plan, other than as the simulator prints it. A generated or shrunk
/// plan may have idle steps by chance. In a hand-written plan, each step is meant to happen.
/// `protocol` is that of [`Plan::read`].
pub fn is_hand_written(text: &str, protocol: Option<&'static str>) -> bool {
    Plan::read(text, protocol).is_ok_and(|plan| {
        let lines = text.lines().map(str::trim);
        let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
        lines
            .flat_map(str::split_whitespace)
            .ne(plan.to_string().split_whitespace())
    })
}

/// Makes the pass of a traced run vacuous if a step was idle that should not be.
pub fn require_effects(report: &mut RunReport) {
    if report.verdict == Verdict::Pass && idle_steps(report).iter().any(|idle| !idle.may_be_idle) {
        report.verdict = Verdict::Vacuous;
    }
}

/// Whether a correct store can be the reason why the step does nothing: it leaves an eviction no
/// difference to find, it acknowledges no write early, or it refuses a write, which a plan may be there to show.
fn may_be_idle(action: &Action) -> bool {
    use StoreOp::{Append, Evict, HardState, Sync, Truncate};
    matches!(
        action,
        Action::Evict { .. }
            | Action::CrashOnAck { .. }
            | Action::Store(Evict | Append { .. } | Sync | Truncate { .. } | HardState { .. })
    )
}

/// What the steps of a run have done so far. Steps are identified by their ids.
#[derive(Debug, Clone, Default)]
pub struct StepEffects {
    begun: BTreeMap<u32, Progress>,
    effective: BTreeSet<u32>,
    /// The steps that wait for a file operation, in the order in which they began.
    triggers: Vec<Trigger>,
    /// The `full` step that is in force, in a plan for one store.
    store_full: Option<u32>,
    /// A disk has lost data since the last step's note. A step's effects precede its note.
    has_lost_data: bool,
}

#[derive(Debug, Clone, Default)]
struct Progress {
    /// Its latest note in the trace.
    note: String,
    /// Why the step was skipped, if that note says so.
    skipped: Option<String>,
    /// The file operations that its pattern has matched.
    matches: u64,
}

#[derive(Debug, Clone)]
struct Trigger {
    id: u32,
    node: NodeId,
    pattern: Pattern,
    nth: u64,
    /// `None` for a power cut.
    fault: Option<FaultKind>,
}

impl Trigger {
    fn of(step: &Step) -> Option<Trigger> {
        let node = match step.action.target() {
            Some(Target::Node(node)) => node,
            Some(_) => return None,
            None => NODE,
        };
        let (pattern, nth, fault) = match &step.action {
            Action::Crash { pattern, nth, .. } => (pattern, *nth, None),
            Action::Fail { trigger, .. } | Action::Store(StoreOp::Fail(trigger)) => {
                (&trigger.pattern, trigger.nth, Some(trigger.fault))
            }
            _ => return None,
        };
        Some(Trigger {
            id: step.id,
            node,
            pattern: pattern.clone(),
            nth,
            fault,
        })
    }

    /// As the disk counts, except that a record does not show whether its operation could be short.
    fn counts(&self, op: &OpRecord) -> bool {
        let applies = match self.fault {
            None => op.kind.mutates(),
            Some(FaultKind::Short) => matches!(op.kind, OpKind::Read | OpKind::Write),
            Some(fault) => !fault.is_latent() || op.kind == OpKind::Sync,
        };
        let name = op.to.as_ref().unwrap_or(&op.path);
        applies && op.outcome != OpOutcome::Fenced && self.pattern.matches(op.kind, name)
    }

    /// Whether this step can have injected the fault of an operation, its match number `matches`.
    fn injected(&self, op: &OpRecord, matches: u64) -> bool {
        match (self.fault, op.outcome) {
            (Some(FaultKind::Short), OpOutcome::Injected(FaultKind::Short)) => matches >= self.nth,
            (Some(FaultKind::Short), _) | (_, OpOutcome::Injected(FaultKind::Short)) => false,
            (Some(_), OpOutcome::Injected(_)) => matches == self.nth,
            _ => false,
        }
    }
}

impl StepEffects {
    /// Notes that a step has begun, unless that is known. Its target must be resolved.
    pub fn begin(&mut self, step: &Step) {
        if self.begun.contains_key(&step.id) {
            return;
        }
        self.begun.insert(step.id, Progress::default());
        self.triggers.extend(Trigger::of(step));
        match step.action {
            Action::Store(StoreOp::Full { .. }) => {
                // On a disk that has run out of space, a new limit decides what fits next.
                let before = self.store_full.replace(step.id);
                if before.is_some_and(|id| self.effective.contains(&id)) {
                    self.credit([step.id]);
                }
            }
            Action::Store(StoreOp::Space) => self.store_full = None,
            Action::Store(StoreOp::Heal) => {
                self.store_full = None;
                self.triggers.clear();
            }
            _ => {}
        }
    }

    pub fn skip(&mut self, id: u32, why: &str) {
        self.begun.entry(id).or_default().skipped = Some(why.to_owned());
    }

    /// Notes that these steps had an effect.
    pub(crate) fn credit(&mut self, ids: impl IntoIterator<Item = u32>) {
        self.effective.extend(ids);
    }

    pub(crate) fn has_had_effect(&self, id: u32) -> bool {
        self.effective.contains(&id)
    }

    /// `full_steps` are those in force on the record's machine, in a cluster.
    pub fn record(&mut self, record: &Record, full_steps: &BTreeSet<u32>) {
        match &record.event {
            TraceEvent::Step { id, note } => {
                let progress = self.begun.entry(*id).or_default();
                (progress.note, progress.skipped) = (note.clone(), None);
                if std::mem::take(&mut self.has_lost_data) {
                    self.credit([*id]);
                }
            }
            TraceEvent::Fault { kind } => {
                self.has_lost_data |= Loss::ALL.iter().any(|loss| loss.observed() == *kind);
            }
            TraceEvent::Healed { core } => {
                let is_left_out = |node| core.as_ref().is_some_and(|core| !core.contains(&node));
                self.triggers.retain(|trigger| is_left_out(trigger.node));
            }
            TraceEvent::Disk(op) => match self.count(record.node, op) {
                Some(id) => self.credit([id]),
                None if op.outcome == OpOutcome::Injected(FaultKind::Enospc) => {
                    self.credit(full_steps.iter().copied().chain(self.store_full));
                }
                None => {}
            },
            _ => {}
        }
    }

    /// Counts a file operation. Returns the `fail` step that made it fail: of several that are due,
    /// the disk takes the first.
    fn count(&mut self, node: Option<NodeId>, op: &OpRecord) -> Option<u32> {
        self.triggers
            .retain(|trigger| !self.effective.contains(&trigger.id));
        let mut fired = None;
        for trigger in &self.triggers {
            if node == Some(trigger.node) && trigger.counts(op) {
                let progress = self.begun.entry(trigger.id).or_default();
                progress.matches += 1;
                fired = fired.or(trigger.injected(op, progress.matches).then_some(trigger.id));
            }
        }
        fired
    }

    fn why_idle(&self, step: &Step) -> Option<Reason> {
        if self.effective.contains(&step.id) {
            return None;
        }
        let Some(Progress {
            note,
            skipped,
            matches,
        }) = self.begun.get(&step.id)
        else {
            return Some(Reason::TooLate);
        };
        if let Some(why) = skipped {
            return Some(Reason::Skipped(why.to_owned()));
        }
        let unfired = |pattern: &Pattern, nth: u64| match *matches {
            0 => Reason::NoMatch(pattern.clone()),
            seen if seen < nth => Reason::TooFewMatches { seen, nth },
            _ => Reason::Preempted,
        };
        Some(match &step.action {
            Action::Crash { pattern, .. } if pattern.kind.is_some_and(|kind| !kind.mutates()) => {
                Reason::AimsAtReads
            }
            Action::Crash {
                during: Some(_), ..
            } if *matches > 0 => Reason::MomentMissed,
            Action::Crash { pattern, nth, .. } => unfired(pattern, *nth),
            Action::Fail { trigger, .. } | Action::Store(StoreOp::Fail(trigger)) => {
                unfired(&trigger.pattern, trigger.nth)
            }
            Action::Full { .. } | Action::Store(StoreOp::Full { .. }) => Reason::SpaceSufficed,
            Action::Evict { .. } | Action::Store(StoreOp::Evict) => Reason::CacheAgreed,
            Action::Filter { handling, .. } if handling.holds() => Reason::NothingDelayed,
            Action::Partition { .. } | Action::Filter { .. } => Reason::NothingDropped,
            Action::Slow { .. }
            | Action::Pause { .. }
            | Action::Stall { .. }
            | Action::Preempt { .. } => Reason::NothingDelayed,
            Action::KillAfter { pattern, .. } => Reason::NoLaterChange(pattern.clone()),
            Action::Await { .. } => Reason::StillWaiting,
            Action::CrashOnAck { .. } => Reason::NoEarlyAck,
            Action::Flood { .. } => Reason::AdapterBusy,
            Action::Ask { .. } => Reason::NotAccepted(note.clone()),
            Action::Act { .. } => Reason::NeverSucceeded(note.clone()),
            Action::Upgrade { .. } => Reason::NeverStarted,
            Action::LoseData { loss, .. } => match *loss {
                Loss::Delete { file } => Reason::NoSuchFile(file),
                Loss::RotEntries { mask, .. } => Reason::NoSuchEntries(mask),
                Loss::Wipe | Loss::RollBack { .. } => return None,
            },
            // These act at once, or are skipped.
            Action::Kill { .. }
            | Action::Damage { .. }
            | Action::Jump { .. }
            | Action::Reset { .. }
            | Action::LoseDisk { .. }
            | Action::Mend { .. }
            | Action::Heal
            | Action::Store(_) => return None,
        })
    }
}
