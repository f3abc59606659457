//! The released results of a run, which name an invariant and no rule.

use std::collections::BTreeMap;

use serde_json::Value;

use super::plan::Plan;
use crate::execute::Runner;
use crate::explain::{PassingRun, Story, Walkthrough};
use crate::linear::History;
use crate::model::fault_model::{UnnoticedLoss, WaitCause};
use crate::model::mutants::MutantInfo;
use crate::model::reached::Reached;
use crate::model::report::Activity;
use crate::model::rule::OWN_INVARIANT;
use crate::model::verdict::{Invariant, Particulars, Verdict};
use crate::model::{Finding, Outcome, RuleId};

#[derive(Debug, Clone)]
pub struct RunReport {
    pub verdict: Verdict,
    pub violation: Option<Violation>,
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
}

/// A broken rule, and what was seen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    pub invariant: Invariant,
    pub detail: String,
    /// A single store did not do what a step of the plan asked for. That is reported under
    /// `no-panic`; this flag distinguishes it from a real panic. It also marks a protocol's own
    /// invariant, which is reported under `state-machine-safety`.
    pub breaks_expectation: bool,
    pub about: Box<Particulars>,
}

/// A seed that broke a rule, that tested nothing, or whose second run differed from the first.
#[derive(Debug)]
pub struct Failure {
    pub seed: u64,
    /// The rule that was broken.
    pub verdict: Verdict,
    /// A description of the violation.
    pub what: String,
    /// The number of steps in the seed's plan, before it was made smaller.
    pub steps: usize,
    /// The smallest plan that breaks the same rule. [`replay`](crate::Campaign::replay) runs
    /// its text.
    pub plan: Plan,
    /// The trace of the smallest plan and then its [`explanation`](Failure::explanation), or the
    /// first difference between two runs.
    pub trace: String,
    /// The kind of mistake, if the records of the run show it and the plan passes without the hazard
    /// that it needs. The explanation has the details.
    pub hint: Option<&'static str>,
}

impl RunReport {
    /// How the invariant broke, in the words of its checker; empty if none did.
    pub fn detail(&self) -> &str {
        self.violation.as_ref().map_or("", |found| &found.detail)
    }

    /// `Some` if the run has a `violation` that no protocol could have prevented. It has then proven
    /// nothing, so its `verdict` is [`Vacuous`](crate::model::verdict::Verdict::Vacuous).
    pub fn outside_fault_model(&self) -> Option<UnnoticedLoss> {
        let mut all = UnnoticedLoss::ALL.iter().copied();
        all.find(|cause| self.faults.contains_key(cause.name()))
    }

    /// `Some` if the cluster could not recover without an operator, and was right to wait.
    pub fn waited(&self) -> Option<WaitCause> {
        let mut all = WaitCause::ALL.iter().copied();
        all.find(|cause| self.faults.contains_key(cause.name()))
    }

    /// The verdict as reports show it: `outside-fault-model`, or the text of `verdict`.
    pub fn verdict_name(&self) -> String {
        match self.outside_fault_model() {
            Some(_) => "outside-fault-model".to_owned(),
            None => self.verdict.to_string(),
        }
    }
}

impl From<Finding> for Violation {
    fn from(it: Finding) -> Self {
        Self {
            invariant: it.rule.invariant(),
            breaks_expectation: it.rule.breaks_expectation(),
            detail: it.detail,
            about: it.about,
        }
    }
}

impl From<Outcome> for RunReport {
    fn from(it: Outcome) -> Self {
        Self {
            verdict: it.verdict,
            digest: it.digest,
            events: it.events,
            simulated_us: it.simulated_us,
            activity: it.activity,
            faults: it.faults,
            sometimes: it.sometimes,
            kinds: it.kinds,
            watermarks: it.watermarks,
            trace: it.trace,
            walkthrough: it.walkthrough,
            history: it.history,
            resolved: it.resolved.into(),
            violation: it.violation.map(Into::into),
        }
    }
}

/// Only a traced report knows its rule. Any other gets the most general rule that fits.
impl From<RunReport> for Outcome {
    fn from(it: RunReport) -> Self {
        let traced = it
            .walkthrough
            .as_ref()
            .and_then(|events| events.broken_rule);
        let finding = |violation: Violation| Finding {
            rule: match (traced, violation.invariant, violation.breaks_expectation) {
                (Some(rule), invariant, _) if rule.invariant() == invariant => rule,
                (_, Invariant::NoPanic, true) => RuleId::StoreObeys,
                (_, Invariant::StateMachineSafety, true) => RuleId::Own(OWN_INVARIANT),
                (_, invariant, _) => invariant.into(),
            },
            detail: violation.detail,
            about: violation.about,
        };
        Self {
            refusal: None,
            annex: None,
            outside_fault_model: it.outside_fault_model(),
            waited: it.waited(),
            unchecked: Vec::new(),
            branches: Vec::new(),
            verdict: it.verdict,
            digest: it.digest,
            events: it.events,
            simulated_us: it.simulated_us,
            activity: it.activity,
            faults: it.faults,
            sometimes: it.sometimes,
            kinds: it.kinds,
            watermarks: it.watermarks,
            trace: it.trace,
            walkthrough: it.walkthrough,
            history: it.history,
            resolved: it.resolved.into(),
            violation: it.violation.map(finding),
            reached: Reached::default(),
        }
    }
}

impl Walkthrough {
    /// The events that explain the failure of this run; `None` if it did not fail.
    pub fn story(&self, report: &RunReport) -> Option<Story> {
        self.story_of(&self.outcome(report))
    }

    /// The JSON document. `story` is the few events that explain the failure, `beside` a similar
    /// run that passes, `replay` the command that repeats this run, and `planted` the seeded bug.
    pub fn data(
        &self,
        report: &RunReport,
        story: Option<&Story>,
        beside: Option<&PassingRun>,
        replay: &str,
        planted: Option<&str>,
    ) -> Value {
        self.document(&self.outcome(report), story, beside, replay, planted)
    }

    /// The caller may have taken the events out of their report.
    fn outcome(&self, report: &RunReport) -> Outcome {
        let mut report = report.clone();
        report.walkthrough.get_or_insert_with(|| self.clone());
        report.into()
    }
}

impl PassingRun {
    /// Reruns the plan without the seeded bug or, if there is none, without each step in turn.
    /// Returns the passing run that diverges last. `None` if none passes, or with too many steps.
    pub fn nearest(failed: &RunReport, mutant: Option<&'static MutantInfo>) -> Option<PassingRun> {
        PassingRun::nearest_by(&Runner::new(mutant), &failed.clone().into(), mutant)
    }
}
