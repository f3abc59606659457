//! What a run of programs has left untested. One table gives each kind of gap its class and its remedy.
//!
//! Most gaps can open by chance: a node does not lead in this run, or a fault kills a test command. So a
//! run also reports the gaps that it has *closed*, and such a gap is blind only if no run has closed it.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

/// A template with `eventually_` need not run its `finally_` each time, so only this many runs that
/// could not, and none that did, show that it never will.
const FINALLY_RUNS: u64 = 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum GapClass {
    /// A loss could not have been seen, so there is no pass.
    Blind,
    /// The seeds have covered only a part. That passes.
    Sampled,
    /// It explains the runs, and hides no loss.
    Fact,
    /// No run has left the gap open, or one run has tested enough.
    Tested,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum GapKind {
    NoWorkload,
    UncheckedFaults,
    UncheckedRestarts,
    NoDataOnDisk,
    SyncedOutside,
    UnfaultedData,
    UnreadKeys,
    CachedReads,
    NoFinalRead,
    OverwrittenKeys,
    UnknownDequeues,
    OperationNeverSucceeded,
    NodeNeverServed,
    NodeStoppedServing,
    OldReadsFailed,
    UnprovenOutage,
    UnflushedAssertions,
    UnevaluatedAlways,
    EndUnchecked,
    EndUncheckedAfterRestart,
    FinallyPrevented,
    DivertedAssertions,
    UnprefixedCommand,
    UnexecutableCommand,
    TemplateWithoutDriver,
    EarlyCrash,
    UnwatchedStores,
    SparseWrites,
    FaultsEndedEarly,
    SilentNode,
    NodeOnlyReads,
    NoLongFault,
    CommandUnfinished,
    ActionSkipped,
    KeepUnmatched,
    LargeMaps,
    NoFaults,
    DiskUnused,
    LateSetup,
    LeaderUnnamed,
    UncountedAssertions,
    IgnoredFile,
    AdapterExited,
    ActionAbandoned,
    DamagedNodeDown,
    ControlUndecided,
    ScriptUnanswered,
    ScriptEarly,
    ScriptBeforeRestart,
    ScriptCrashUnchecked,
    StepsAfterScript,
}

/// How the class of a gap follows from the runs that have left it open.
enum Rule {
    Always(GapClass),
    /// Blind if at least this many runs have left it open and none has closed it, and otherwise sampled.
    BlindUnlessClosed(u64),
    /// Blind unless a run has closed it, and then no gap at all.
    BlindOrTested,
    /// Blind if more runs have left it open than closed it. Chance can do either.
    BlindInMostRuns,
}

impl GapKind {
    /// The rule, the text and the remedy. `{}` in the text stands for the gap's subject.
    #[rustfmt::skip]
    fn row(self) -> (Rule, &'static str, &'static str) {
        use GapKind::*;
        const CLOSABLE: Rule = Rule::BlindUnlessClosed(1);
        const BLIND: Rule = Rule::Always(GapClass::Blind);
        const SAMPLED: Rule = Rule::Always(GapClass::Sampled);
        const FACT: Rule = Rule::Always(GapClass::Fact);
        const SERVES: &str = "let the clients ask that node; if it need not answer, set its `serves` to \"as-leader\" or \"never\"";
        const KEEP_ASKING: &str = "keep asking the nodes and evaluating an `always` until the end, or check the data in a [final] or an `eventually_` command";
        const SPARE_COMMANDS: &str = "move the test commands to a client, which no fault kills, or make the check an `eventually_` command";
        const KEEP_SCRIPTING: &str = "let the script go on until `faults_have_ended` and then check the nodes, or call `faults([])` if it needs only its own faults";
        match self {
            NoWorkload => (CLOSABLE, "the file has no `model`, and no assertion that can fail was evaluated under a workload",
                "add a `model` and an [[adapter]], a test template, a [final] that checks the data, or an `always` assertion beside a client that reaches the nodes, or in a node that keeps writing"),
            UncheckedFaults => (CLOSABLE, "only assertions and test commands check the data, and none was evaluated on the nodes' data after a fault", KEEP_ASKING),
            UncheckedRestarts => (CLOSABLE, "only assertions and test commands check the data, and none was evaluated on the nodes' data after a node's restart", KEEP_ASKING),
            NoDataOnDisk => (CLOSABLE, "the faults of the disks had no data to lose",
                "store it in {data}, or leave `power-cut`, `io-error` and `full-disk` out of `faults`"),
            SyncedOutside => (BLIND, "a node syncs files in {}, outside its volumes, where no I/O error or full disk strikes and a sync takes no time",
                "add that directory to the node's `data`, or keep those files in {data}"),
            UnfaultedData => (BLIND, "{} keeps data, but takes no faults",
                "make it a [[node]], or set its `takes_faults`: to true for a helper, or to false if that data is not under test"),
            CachedReads => (CLOSABLE, "no read after the faults got data from another machine",
                "turn off the client's cache, or add a [final] that reads from the nodes"),
            NoFinalRead => (CLOSABLE, "some lists got no final read, and below strict-serializable no other read shows a lost append",
                "add a [final] that reads each key, or use an [[adapter]]"),
            UnreadKeys => (CLOSABLE, "some written keys were not read after the faults",
                "let the clients or a [final] read each key, or use an [[adapter]]"),
            OverwrittenKeys => (CLOSABLE, "no value from before a node's restart was read after that restart",
                "let the clients read each key before they overwrite it, or use an [[adapter]]"),
            UnknownDequeues => (CLOSABLE, "dequeues with an unknown outcome may hide a loss",
                "run more seeds, or let only the final read take elements"),
            OperationNeverSucceeded => (CLOSABLE, "no `{}` has succeeded",
                "repair that operation of the adapter, or leave it out of `operations`"),
            NodeNeverServed => (CLOSABLE, "{} has never served a client", SERVES),
            NodeStoppedServing => (CLOSABLE, "{} has served no read since the faults", SERVES),
            OldReadsFailed => (CLOSABLE, "{} has failed to read older data after the faults", SERVES),
            UnprovenOutage => (CLOSABLE, "an outage outlasted `available_within`, but not each node of the majority was asked",
                "let the clients ask each node, with a timeout well below `available_within`"),
            UnflushedAssertions => (Rule::BlindInMostRuns, "a program of {} was killed before it had flushed its assertions, so a failed one may be lost",
                "flush after each assertion"),
            UnevaluatedAlways => (Rule::BlindOrTested, "the `always` assertion `{}` was declared, but not evaluated",
                "let the workload reach it, run more seeds, or make it an `always or unreachable`"),
            EndUnchecked => (CLOSABLE, "no `eventually_` or `finally_` command of the template {} has checked the end of the run", SPARE_COMMANDS),
            EndUncheckedAfterRestart => (CLOSABLE, "no `eventually_` or `finally_` command of the template {} has checked the end of the run, after a node's restart", SPARE_COMMANDS),
            FinallyPrevented => (Rule::BlindUnlessClosed(FINALLY_RUNS),
                "the `finally_` commands of the template {} could not run, because another command was killed",
                "let each command end by itself on a client, or make the check an `eventually_` command"),
            DivertedAssertions => (BLIND, "{}, so the program's assertions are not read",
                "remove that variable, or set it to /dev/null to ignore the assertions"),
            UnprefixedCommand => (BLIND, "{} is no test command: its name has none of the prefixes",
                "give it the prefix of a command, or `helper_`"),
            UnexecutableCommand => (BLIND, "{} is no test command: it is not executable",
                "make it executable, or give it the prefix `helper_`"),
            TemplateWithoutDriver => (BLIND, "the test template {} has no driver and no `anytime_` command, and is not run",
                "add such a command, or name only the other templates in `templates`"),
            EarlyCrash => (BLIND, "a process of {} crashed before the cluster had served, so the node ran without it",
                "see its last words and the row `refused`: repair the crash, or turn off what needs the refused call"),
            UnwatchedStores => (BLIND, "{} synced mapped pages again after a failed sync, and it could not be seen whether it had stored them again",
                "use Linux 6.7 with `userfaultfd`, and store the pages again in a map that lasts until their sync; or leave `io-error` out of `faults`"),
            ScriptUnanswered => (CLOSABLE, "no node has sent any data to the script",
                "let the script ask the nodes, and check their answers"),
            ScriptEarly => (CLOSABLE, "the script has got no data from the nodes after a fault of the plan", KEEP_SCRIPTING),
            ScriptBeforeRestart => (CLOSABLE, "the script has got no data from the nodes after the plan has restarted a node", KEEP_SCRIPTING),
            ScriptCrashUnchecked => (CLOSABLE, "the script has stopped or restarted a node, and has got no data from the nodes since",
                "let the script read the data afterwards"),
            StepsAfterScript => (SAMPLED, "the script returned before the last steps of the plan", ""),
            SparseWrites => (SAMPLED, "less than one write a second succeeded during the faults; perhaps the cluster was mostly down", ""),
            FaultsEndedEarly => (SAMPLED, "the faults ended early, because writes did not resume within the plan's `stuck_ms`", ""),
            SilentNode => (SAMPLED, "a node has sent nothing since its last restart", ""),
            NodeOnlyReads => (SAMPLED, "{} has served reads since the faults, but no write; it may be a former leader", ""),
            NoLongFault => (SAMPLED, "no write succeeded in a fault that had lasted for `available_within` beside a healthy majority, so that limit was not tested", ""),
            CommandUnfinished => (SAMPLED, "the test command {} had not ended `recovery_limit` after the faults", ""),
            ActionSkipped => (SAMPLED, "the action `{}` was skipped each time", ""),
            KeepUnmatched => (SAMPLED, "a power cut found none of the writes that its `keep=` names", ""),
            LargeMaps => (SAMPLED, "a node has mapped more than 256 KiB of data writable, so a power cut found each such page only as of a sync or of the cut itself", ""),
            NoFaults => (FACT, "no fault was planned, so a pass shows only that the system works without faults", ""),
            DiskUnused => (FACT, "no node wrote to its data directory, so no disk was tested", ""),
            LateSetup => (FACT, "`setup_complete` came after the faults had begun, because a run without faults had not sent it within `start_limit`", ""),
            LeaderUnnamed => (FACT, "[leader] never named a node", ""),
            UncountedAssertions => (FACT, "the assertions have too many names, so some are checked but not counted", ""),
            IgnoredFile => (FACT, "{} is no test command: it is not executable, and its name has none of the prefixes", ""),
            AdapterExited => (FACT, "an adapter has exited, and was started again", ""),
            ActionAbandoned => (FACT, "the action `{}` was given up, because a command kept failing after the faults", ""),
            DamagedNodeDown => (FACT, "a node did not come back after its disk was damaged, which is allowed", ""),
            ControlUndecided => (FACT, "a run without faults did not show whether the clients and actions work: {}", ""),
        }
    }

    /// The class of a gap that so many runs have left open, and so many have closed.
    pub fn class(self, open_runs: u64, closed_runs: u64) -> GapClass {
        match self.row().0 {
            _ if open_runs == 0 => GapClass::Tested,
            Rule::Always(class) => class,
            Rule::BlindUnlessClosed(runs) if open_runs >= runs && closed_runs == 0 => {
                GapClass::Blind
            }
            Rule::BlindOrTested if closed_runs == 0 => GapClass::Blind,
            Rule::BlindOrTested => GapClass::Tested,
            Rule::BlindInMostRuns if open_runs > closed_runs => GapClass::Blind,
            Rule::BlindUnlessClosed(_) | Rule::BlindInMostRuns => GapClass::Sampled,
        }
    }

    /// Each kind that can be blind has one.
    pub fn remedy(self) -> Option<&'static str> {
        Some(self.row().2).filter(|remedy| !remedy.is_empty())
    }

    pub(crate) fn of(self, subject: impl fmt::Display) -> Gap {
        Gap {
            kind: self,
            subject: subject.to_string(),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Gap {
    pub kind: GapKind,
    /// The node, the command or the like. It is empty if the gap is about the whole run.
    pub subject: String,
}

impl From<GapKind> for Gap {
    fn from(kind: GapKind) -> Self {
        kind.of("")
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.kind.row().1.replacen("{}", &self.subject, 1))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GapState {
    Open,
    /// The run has tested what the gap is about.
    Closed,
}

/// The gaps that one run has left open or has closed.
#[derive(Debug, Clone, Default)]
pub struct RunGaps(BTreeMap<Gap, GapState>);

impl RunGaps {
    pub(crate) fn open(&mut self, gap: impl Into<Gap>) {
        self.0.insert(gap.into(), GapState::Open);
    }

    pub(crate) fn open_if(&mut self, is_open: bool, gap: impl Into<Gap>) {
        if is_open {
            self.open(gap);
        }
    }

    /// A gap that the run has already opened stays open.
    pub(crate) fn close_if(&mut self, is_closed: bool, gap: impl Into<Gap>) {
        if is_closed {
            self.0.entry(gap.into()).or_insert(GapState::Closed);
        }
    }

    /// For a gap that each run either opens or closes.
    pub(crate) fn decide(&mut self, is_open: bool, gap: impl Into<Gap>) {
        let gap = gap.into();
        self.open_if(is_open, gap.clone());
        self.close_if(!is_open, gap);
    }

    /// For a run in which a node has restarted. Only such a run can show a loss, so what it leaves unchecked is
    /// a gap that no other kind of run closes.
    pub(crate) fn note_restart(&mut self) {
        for (gap, state) in self.0.clone() {
            let kind = match gap.kind {
                GapKind::UncheckedFaults => GapKind::UncheckedRestarts,
                GapKind::EndUnchecked => GapKind::EndUncheckedAfterRestart,
                GapKind::ScriptEarly => GapKind::ScriptBeforeRestart,
                _ => continue,
            };
            if state == GapState::Open {
                self.0.remove(&gap);
            }
            self.0.insert(Gap { kind, ..gap }, state);
        }
    }

    pub(crate) fn extend(&mut self, other: &RunGaps) {
        for (gap, state) in other.iter() {
            self.decide(state == GapState::Open, gap.clone());
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = (&Gap, GapState)> {
        self.0.iter().map(|(gap, state)| (gap, *state))
    }

    pub fn is_open(&self, gap: impl Into<Gap>) -> bool {
        self.0.get(&gap.into()) == Some(&GapState::Open)
    }
}

#[cfg(test)]
mod tests {
    use super::GapClass::{Blind, Fact, Sampled, Tested};
    use super::GapKind::{
        EarlyCrash, FinallyPrevented, NoFaults, NodeNeverServed, SparseWrites, UnevaluatedAlways,
        UnflushedAssertions,
    };

    #[test]
    fn another_run_closes_only_a_gap_that_chance_can_open() {
        let counts = [(0, 3), (3, 0), (3, 1), (10, 0), (1, 3)];
        for (kind, expected) in [
            (NodeNeverServed, [Tested, Blind, Sampled, Blind, Sampled]),
            (UnflushedAssertions, [Tested, Blind, Blind, Blind, Sampled]),
            (FinallyPrevented, [Tested, Sampled, Sampled, Blind, Sampled]),
            (UnevaluatedAlways, [Tested, Blind, Tested, Blind, Tested]),
            (EarlyCrash, [Tested, Blind, Blind, Blind, Blind]),
            (SparseWrites, [Tested, Sampled, Sampled, Sampled, Sampled]),
            (NoFaults, [Tested, Fact, Fact, Fact, Fact]),
        ] {
            let classes = counts.map(|(open, closed)| kind.class(open, closed));
            assert_eq!(classes, expected, "{kind:?}");
            assert_eq!(kind.remedy().is_some(), classes.contains(&Blind));
        }
    }

    #[test]
    fn only_a_run_with_a_restart_closes_what_such_a_run_has_left_open() {
        use super::GapKind::*;
        use super::{GapState, RunGaps};
        for (of_faults, of_restarts) in [
            (UncheckedFaults, UncheckedRestarts),
            (EndUnchecked, EndUncheckedAfterRestart),
            (ScriptEarly, ScriptBeforeRestart),
        ] {
            let after_restart = |is_open| {
                let mut gaps = RunGaps::default();
                gaps.decide(is_open, of_faults);
                gaps.note_restart();
                Vec::from_iter(gaps.iter().map(|(gap, state)| (gap.kind, state)))
            };
            assert_eq!(after_restart(true), [(of_restarts, GapState::Open)]);
            assert_eq!(
                after_restart(false),
                [
                    (of_faults, GapState::Closed),
                    (of_restarts, GapState::Closed)
                ]
            );
        }
    }
}
