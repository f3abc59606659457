//! Counts the gaps of real programs over the runs of a campaign. A replay is a campaign of one run.

use std::collections::BTreeMap;

use afterimage_disk::diagnostic::safe_line;
use afterimage_disk::numbers::plural;
use afterimage_sim::report::RunReport;
use afterimage_sim::verdict::Verdict;
use serde::{Deserialize, Serialize};

use crate::model::{Gap, GapClass, GapKind, GapState, ProgramOutcome};

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(from = "Vec<CountedGap>", into = "Vec<CountedGap>")]
pub struct Gaps(BTreeMap<Gap, Runs>);

#[derive(Clone, Copy, Default)]
struct Runs {
    open: u64,
    closed: u64,
    /// Why the gap does not count. Only a replay has that, and replays are not merged.
    exemption: Option<&'static str>,
}

const ONLY_STARTS: &str = "a written plan without faults only asks whether the machines start";

/// A gap as the JSON reports have it. `merge` reads only the gap and its counts.
#[derive(Serialize, Deserialize)]
pub struct CountedGap {
    #[serde(flatten)]
    gap: Gap,
    pub class: GapClass,
    /// The runs that have left the gap open.
    pub runs: u64,
    closed_runs: u64,
    pub text: String,
    remedy: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    excused: Option<String>,
}

impl Gaps {
    /// Only a run that has met its faults can close a gap, and a failure has seen enough.
    pub fn of_run(run: &RunReport) -> Self {
        let has_failed = matches!(run.verdict, Verdict::Fail(_));
        let counted = run.programs().gaps.iter().filter_map(|(gap, state)| {
            let runs = match state {
                GapState::Open if has_failed && gap.kind.remedy().is_some() => return None,
                GapState::Open => Runs {
                    open: 1,
                    ..Runs::default()
                },
                GapState::Closed if run.verdict == Verdict::Pass => Runs {
                    closed: 1,
                    ..Runs::default()
                },
                GapState::Closed => return None,
            };
            Some((gap.clone(), runs))
        });
        Gaps(counted.collect())
    }

    /// The gaps of a run that stands alone. If one is blind, the run becomes vacuous.
    pub fn rule_on_replay(run: &mut RunReport, is_hand_written: bool) -> Self {
        let mut gaps = Gaps::of_run(run);
        if is_hand_written
            && run.programs().gaps.is_open(GapKind::NoFaults)
            && let Some(runs) = gaps.0.get_mut(&GapKind::NoWorkload.into())
            && runs.open > 0
        {
            runs.exemption = Some(ONLY_STARTS);
        }
        if run.verdict == Verdict::Pass && gaps.blind().next().is_some() {
            run.verdict = Verdict::Vacuous;
        }
        gaps
    }

    pub fn add(&mut self, other: Self) {
        for (gap, more) in other.0 {
            let runs = self.0.entry(gap).or_default();
            runs.open = runs.open.saturating_add(more.open);
            runs.closed = runs.closed.saturating_add(more.closed);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn all(&self) -> impl Iterator<Item = CountedGap> {
        self.0.iter().map(|(gap, runs)| CountedGap {
            gap: gap.clone(),
            class: match runs.exemption {
                Some(_) => GapClass::Fact,
                None => gap.kind.class(runs.open, runs.closed),
            },
            runs: runs.open,
            closed_runs: runs.closed,
            text: gap.to_string(),
            remedy: gap.kind.remedy().map(str::to_owned),
            excused: runs.exemption.map(str::to_owned),
        })
    }

    /// The gaps that the runs have left open.
    pub fn open(&self) -> impl Iterator<Item = CountedGap> {
        self.all().filter(|gap| gap.class != GapClass::Tested)
    }

    pub fn blind(&self) -> impl Iterator<Item = CountedGap> {
        self.all().filter(|gap| gap.class == GapClass::Blind)
    }

    /// The rows for a single run, each with its name.
    pub fn rows_of_replay(&self) -> impl Iterator<Item = String> {
        let row = |gap: CountedGap| match &gap.excused {
            Some(reason) => format!("{:<9} {}: {reason}", "excused", gap.describe()),
            None => format!("{:<9} {}", gap.class.row_name(), gap.describe()),
        };
        self.open().map(row)
    }
}

impl CountedGap {
    /// The text, and for a blind gap the remedy.
    pub fn describe(&self) -> String {
        self.with_remedy(&self.text)
    }

    /// The same, with the numbers of runs.
    pub fn describe_runs(&self) -> String {
        let runs = plural(self.runs, "run");
        self.with_remedy(&match self.closed_runs {
            0 => format!("{} ({runs})", self.text),
            closed => format!("{} ({runs}; {closed} tested that)", self.text),
        })
    }

    fn with_remedy(&self, text: &str) -> String {
        safe_line(&match (self.class, &self.remedy) {
            (GapClass::Blind, Some(remedy)) => format!("{text}: {remedy}"),
            _ => text.to_owned(),
        })
    }
}

impl GapClass {
    pub fn row_name(self) -> &'static str {
        match self {
            GapClass::Blind => "blind",
            GapClass::Sampled => "sampled",
            GapClass::Fact => "note",
            GapClass::Tested => "tested",
        }
    }
}

impl From<Gaps> for Vec<CountedGap> {
    fn from(gaps: Gaps) -> Self {
        gaps.all().collect()
    }
}

impl From<Vec<CountedGap>> for Gaps {
    fn from(counted: Vec<CountedGap>) -> Self {
        let entry = |counted: CountedGap| {
            let runs = Runs {
                open: counted.runs,
                closed: counted.closed_runs,
                exemption: None,
            };
            (counted.gap, runs)
        };
        Gaps(counted.into_iter().map(entry).collect())
    }
}
