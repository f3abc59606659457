//! The result of one simulated run.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::ops::AddAssign;
use std::panic::RefUnwindSafe;
use std::sync::Arc;

use afterimage_host::NodeId;
use serde::{Deserialize, Serialize};

use crate::linear::History;
use crate::model::Plan;
use crate::model::fault_model::{UnnoticedLoss, WaitCause};
use crate::model::memory::TooLarge;
use crate::model::reached::Reached;
use crate::model::rule::RuleId;
use crate::model::verdict::{Particulars, Verdict};
use crate::model::walkthrough::events::Walkthrough;

pub use crate::model::idle_steps::{IdleStep, idle_steps, is_hand_written, require_effects};

/// A broken rule, and what was seen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    pub rule: RuleId,
    pub detail: String,
    pub about: Box<Particulars>,
}

impl Finding {
    #[cold]
    pub fn of_node(id: NodeId, rule: RuleId, detail: String) -> Self {
        let mut found = Finding::new(rule, detail);
        found.about.node = Some(id);
        found
    }

    #[cold]
    pub fn new(rule: impl Into<RuleId>, detail: impl Into<String>) -> Self {
        Finding {
            rule: rule.into(),
            detail: detail.into(),
            about: Box::default(),
        }
    }
}

/// Why a run has no verdict.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Refusal {
    #[error(transparent)]
    TooLarge(TooLarge),
    /// The members could not be tested. If `is_setup`, other seeds would end in the same way.
    #[error("{why}")]
    Untestable {
        why: String,
        log: Vec<String>,
        is_setup: bool,
    },
    #[error("a signal has interrupted the run")]
    Interrupted,
}

impl Refusal {
    pub fn of_setup(why: String, log: Vec<String>) -> Self {
        Refusal::Untestable {
            why,
            log,
            is_setup: true,
        }
    }

    /// The reason, and below it the ends of the logs that belong to it.
    pub fn with_log(&self) -> String {
        match self {
            Refusal::TooLarge(_) | Refusal::Interrupted => self.to_string(),
            Refusal::Untestable { why, log, .. } => log
                .iter()
                .fold(why.clone(), |text, line| text + "\n    " + line),
        }
    }
}

/// What a subject adds to the report of a run.
pub trait Annex: Any + Debug + Send + Sync + RefUnwindSafe {}

/// The result of one run.
#[derive(Debug, Clone)]
pub struct RunReport {
    pub verdict: Verdict,
    pub violation: Option<Finding>,
    /// A hash (XXH3-64) of all records of the trace. A replay must give the same one.
    pub digest: u64,
    /// The number of records in the digest.
    pub events: u64,
    /// The simulated time at the end; 0 for a single store.
    pub simulated_us: u64,
    pub activity: Activity,
    /// Faults that had an effect, by kind.
    pub faults: BTreeMap<&'static str, u64>,
    /// How often each rare situation was reached, by label.
    pub sometimes: BTreeMap<&'static str, u64>,
    /// The kinds of faults that were planned, and whether each had an effect.
    pub kinds: BTreeMap<&'static str, bool>,
    /// The peak value of each measured quantity, such as the length of the event queue.
    pub watermarks: BTreeMap<&'static str, u64>,
    /// The plan with the run's choices filled in, for a replay: the nodes that faults hit, and the
    /// unsynced changes that each power cut kept.
    pub resolved: Plan,
    /// The trace as text, if asked for.
    pub trace: Option<String>,
    /// The trace as data, from which a failure is explained. Present only if `trace` is.
    pub walkthrough: Option<Walkthrough>,
    /// The clients' operations, in the form for the linearizability checker, if asked for.
    pub history: Option<History>,
    pub(crate) outside_fault_model: Option<UnnoticedLoss>,
    /// Why the cluster could not recover without an operator, and was right to wait.
    pub waited: Option<WaitCause>,
    /// What the plan has left no way to check, in a cluster of the engine.
    pub unchecked: Vec<&'static str>,
    /// Why the run was not carried out to its end. The `verdict` is then `Vacuous`.
    pub refusal: Option<Refusal>,
    /// What members of another crate report besides.
    pub annex: Option<Arc<dyn Annex>>,
    /// The engine's defensive branches that the run has taken. A search has them in `reached` instead.
    pub branches: Vec<&'static str>,
    /// Empty unless a search has asked for it.
    pub(crate) reached: Reached,
}

impl RunReport {
    pub fn empty(resolved: Plan, verdict: Verdict) -> Self {
        RunReport {
            verdict,
            violation: None,
            digest: 0,
            events: 0,
            simulated_us: 0,
            activity: Activity::default(),
            faults: BTreeMap::new(),
            sometimes: BTreeMap::new(),
            kinds: BTreeMap::new(),
            watermarks: BTreeMap::new(),
            resolved,
            trace: None,
            walkthrough: None,
            history: None,
            outside_fault_model: None,
            waited: None,
            refusal: None,
            annex: None,
            unchecked: Vec::new(),
            branches: Vec::new(),
            reached: Reached::default(),
        }
    }

    pub fn refused(plan: Plan, why: Refusal) -> Self {
        RunReport {
            refusal: Some(why),
            ..RunReport::empty(plan, Verdict::Vacuous)
        }
    }

    /// The number of early events that the trace of a long run has not kept.
    pub fn omitted_events(&self) -> u64 {
        self.walkthrough.as_ref().map_or(0, |it| it.omitted)
    }

    /// Why no protocol could have prevented the `violation`. The `verdict` is then `Vacuous`.
    pub fn outside_fault_model(&self) -> Option<UnnoticedLoss> {
        self.outside_fault_model
    }

    pub fn rule(&self) -> Option<RuleId> {
        self.violation.as_ref().map(|found| found.rule)
    }

    /// The harm of a store's mistake explains it better than its cause. So that cause names the failure
    /// only if a run without the checks of causes fails in no other way.
    pub fn or_harm(self, without_causes: impl FnOnce() -> Self) -> Self {
        let harm = self
            .rule()
            .is_some_and(|rule| rule.is_store_cause())
            .then(without_causes);
        harm.filter(|it| matches!(it.verdict, Verdict::Fail(_)))
            .unwrap_or(self)
    }

    /// The coverage points that the run has reached, and the kinds of faults that had an effect.
    pub fn points(&self) -> BTreeSet<&'static str> {
        let all = self.sometimes.iter().chain(&self.faults);
        all.filter(|(_, count)| **count > 0)
            .map(|(name, _)| *name)
            .collect()
    }

    /// The verdict as JSON reports and seed files have it.
    pub fn verdict_name(&self) -> String {
        match self.outside_fault_model {
            Some(_) => "outside-fault-model".to_owned(),
            None => self.verdict.to_string(),
        }
    }

    /// The verdict as people see it, with the rule in place of its invariant.
    pub fn headline(&self) -> String {
        match (self.verdict, self.rule()) {
            (Verdict::Fail(_), Some(rule)) => format!("fail({rule})"),
            _ => self.verdict_name(),
        }
    }

    /// How the rule broke, in the words of its checker; empty if none did.
    pub fn detail(&self) -> &str {
        self.violation.as_ref().map_or("", |found| &found.detail)
    }
}

/// How much happened in a run, or in several. The JSON report of a campaign has these names.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct Activity {
    pub fs_ops: u64,
    pub messages: u64,
    /// The number of power cuts.
    pub crashes: u64,
    pub kills: u64,
    /// The number of elections that were won.
    pub elections: u64,
    pub client_ops: u64,
}

impl AddAssign for Activity {
    fn add_assign(&mut self, other: Self) {
        self.fs_ops += other.fs_ops;
        self.messages += other.messages;
        self.crashes += other.crashes;
        self.kills += other.kills;
        self.elections += other.elections;
        self.client_ops += other.client_ops;
    }
}
