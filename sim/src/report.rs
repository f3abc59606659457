//! The report of one simulated run: the verdict, counters, and the trace if it was asked for.

use std::collections::BTreeMap;
use std::ops::AddAssign;

use serde::{Deserialize, Serialize};

use crate::linear::History;
use crate::plan::Plan;
use crate::verdict::{Verdict, Violation};
use crate::walkthrough::events::Walkthrough;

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

impl RunReport {
    pub(crate) fn empty(resolved: Plan, verdict: Verdict) -> Self {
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
        }
    }

    /// How the invariant broke, in the words of its checker; empty if none did.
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
