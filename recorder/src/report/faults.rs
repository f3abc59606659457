//! What the runs with I/O faults have shown, as data. The fields are a stable interface.

mod changes;
mod text;

use afterimage_disk::recording::role;
use serde::{Deserialize, Serialize};

use super::add_new;

pub(crate) use changes::Change;

/// The part of a [`TestReport`](crate::TestReport) that is about I/O faults.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FaultReport {
    /// The faults that were asked for, as `--faults` takes them.
    pub faults: String,
    /// A hash of the targets of all shards. It is empty if they could not be listed.
    pub plan: String,
    /// How many faults there are to try, each at one call.
    pub targets: u64,
    /// Whether the program makes no call for these faults, in any shard.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_targets: bool,
    /// How many of the targets were injected and checked.
    pub tried: u64,
    pub checks: u64,
    /// After how many faults something failed that also fails without a fault.
    pub suppressed: u64,
    /// In how many runs the program waited on a full disk until it got space again.
    pub waited_for_space: u64,
    /// After how many faults the program could not be restarted.
    #[serde(default)]
    pub not_restarted: u64,
    /// After how many faults no run without a fault showed what the restart has to save.
    #[serde(default)]
    pub restarts_unchecked: u64,
    pub findings: Vec<FaultFinding>,
}

/// A failure that takes an I/O fault.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FaultFinding {
    /// `wrong-result`, `damaged`, `power-cut`, `error-handling`, `no-restart` or `hang`.
    pub kind: String,
    /// The kind as a sentence.
    pub title: String,
    /// The value for `--faults` that repeats exactly this fault.
    pub fault: String,
    /// The kind of call that failed, and its file.
    pub call: String,
    pub path: String,
    /// The call and its error, as a sentence.
    pub what: String,
    /// The place in the program's source that made the call, if it is known.
    pub source: Option<String>,
    /// What happened next, step by step.
    pub then: Vec<String>,
    /// Each damaged path with its state.
    pub lost: Vec<String>,
    /// The check's message. For `hang` and `no-restart`, how the program ended.
    pub says: String,
    /// `fix`, or else the manual's section on such failures.
    pub advice: String,
    /// A change with which the files pass after each of these faults.
    #[serde(default)]
    pub fix: Option<String>,
    /// The parts of `fix`, which `merge` joins with those of other shards.
    #[serde(default)]
    pub(crate) changes: Vec<Change>,
    /// If the fix is to replace files atomically: all of them.
    #[serde(default)]
    pub rewritten: Vec<String>,
    /// The state that the check rejects, for `replay --crash` on `recording_file`.
    pub crash: Option<String>,
    /// The recording of the run with this fault, if it was saved.
    pub recording_file: Option<String>,
    /// How many faults have led to this finding.
    pub faults: u64,
}

impl FaultFinding {
    fn is_like(&self, other: &FaultFinding) -> bool {
        let key = |one: &FaultFinding| {
            let effect = one.fault.split('@').next().map(str::to_owned);
            (effect, one.call.clone(), one.kind.clone())
        };
        let is_same_place = self.source == other.source && role(&self.path) == role(&other.path);
        key(self) == key(other) && (is_same_place || self.is_rewrite() && other.is_rewrite())
    }

    fn changes(&self) -> Vec<Change> {
        let Some(text) = self.fix.as_ref().filter(|_| self.changes.is_empty()) else {
            return self.changes.clone();
        };
        // The report is from a version that stored only the text for the first file.
        let path = (!self.is_rewrite()).then_some(&self.path);
        let change = |subject: &String| Change {
            subject: subject.clone(),
            text: text.clone(),
        };
        self.rewritten.iter().chain(path).map(change).collect()
    }

    pub(crate) fn is_rewrite(&self) -> bool {
        !self.rewritten.is_empty()
    }

    /// Whether a report shows the two as one: they have one fix, or differ only in the error.
    pub(crate) fn has_cause_of(&self, other: &FaultFinding) -> bool {
        match (&self.fix, &other.fix) {
            _ if self.is_rewrite() || other.is_rewrite() => self.is_rewrite() == other.is_rewrite(),
            (None, None) => {
                (&self.kind, &self.call, &self.source, role(&self.path))
                    == (&other.kind, &other.call, &other.source, role(&other.path))
            }
            (one, other) => one.is_some() == other.is_some(),
        }
    }
}

impl FaultReport {
    /// Returns whether the finding is new. Otherwise it is counted with one that is like it.
    pub(crate) fn add(&mut self, finding: FaultFinding) -> bool {
        let known = self.findings.iter_mut().find(|one| one.is_like(&finding));
        let Some(known) = known else {
            self.findings.push(finding);
            return true;
        };
        if finding.fix.is_none() {
            (known.fix, known.advice, known.rewritten) = (None, finding.advice, Vec::new());
            known.changes.clear();
        } else if known.fix.is_some() {
            known.changes = known.changes();
            add_new(&mut known.changes, finding.changes());
            known.advice = changes::instructions(&known.changes).join("; ");
            known.fix = Some(known.advice.clone());
            add_new(&mut known.rewritten, finding.rewritten);
        }
        known.faults = known.faults.saturating_add(finding.faults);
        false
    }

    /// Whether faults were asked for and not one was tried. A shard may have none of the targets.
    pub(crate) fn tested_nothing(&self) -> bool {
        self.tried == 0 && (self.targets > 0 || self.no_targets || self.plan.is_empty())
    }

    /// Adds the report of another shard. Returns whether the two have divided the same targets.
    pub(crate) fn merge(&mut self, other: FaultReport) -> bool {
        for (sum, more) in [
            (&mut self.targets, other.targets),
            (&mut self.tried, other.tried),
            (&mut self.checks, other.checks),
            (&mut self.suppressed, other.suppressed),
            (&mut self.waited_for_space, other.waited_for_space),
            (&mut self.not_restarted, other.not_restarted),
            (&mut self.restarts_unchecked, other.restarts_unchecked),
        ] {
            *sum = sum.saturating_add(more);
        }
        self.no_targets &= other.no_targets;
        for finding in other.findings {
            self.add(finding);
        }
        self.plan == other.plan
    }
}
