//! The report of a campaign (a run of many seeds), as `run --json` writes it and `merge` reads it.
//! [`Totals::add`] sums both single runs and *shards*, the parts that different machines ran.

use std::collections::BTreeMap;
use std::fmt;

use afterimage_cluster::{GapClass, Gaps, ProgramOutcome};
use afterimage_disk::diagnostic::safe_line;
use afterimage_disk::disk::Profile;
use afterimage_disk::numbers::{grouped, plural};
use afterimage_disk::shard::Shard;
use afterimage_sim::plan::FAULT_NAMES;
use afterimage_sim::report::Activity;
use afterimage_sim::search::SearchProgress;
use afterimage_sim::verdict::Verdict;
use serde::{Deserialize, Serialize};

use super::excused::Excused;
use super::failure::Failure;
use super::known::{self, KnownRun};
use super::labels::{Name, Reached, Unreached};
use super::outside::OutsideRun;
use super::turns::Shares;
use super::{SeedRun, excess};
use crate::json::{self, Number};
use crate::status::Status;

#[derive(Serialize, Deserialize)]
pub struct CampaignReport {
    #[serde(flatten)]
    pub totals: Totals,
    /// One hash over all runs. It is equal if two campaigns ran alike.
    pub digest: String,
    pub scenarios: Vec<Name>,
    /// The seeds of each scenario in a round. Left out if each has one.
    #[serde(default, skip_serializing_if = "Shares::is_equal")]
    pub shares: Shares,
    /// By scenario. The states of shards can't be added up, so a merged report has none.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub searches: BTreeMap<Name, SearchProgress>,
    pub first_seed: Number,
    pub profile: Name,
    pub mutant: Option<Name>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unbounded: bool,
    /// A hash of the cluster file, for real programs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    pub jobs: usize,
    pub interrupted: bool,
    /// The error of the machine that ended the campaign.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The planned runs that did not take place. `None` if only a time was given.
    pub not_run: Option<Number>,
    /// Why the campaign as a whole proves less than it was meant to.
    #[serde(default)]
    pub inconclusive: Vec<String>,
    /// The files of the corpus that were not read as its plans.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub skipped: Vec<String>,
    /// The known texts that no failure has matched.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unmatched_known: Vec<String>,
    /// Each row `sampled` or `note` makes the campaign inconclusive.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub denies_warnings: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shard: Option<ShardRuns>,
}

/// The data that `merge` needs from a shard, besides its totals.
#[derive(Serialize, Deserialize)]
pub struct ShardRuns {
    #[serde(flatten)]
    pub shard: Shard,
    /// The digest of each run, by the run's number in the campaign.
    pub runs: Vec<(u64, String)>,
    /// The rare situations (*labels*) that each scenario reached; `None` if it need not reach any.
    pub reached: Option<Reached>,
    /// Missing in the reports of older versions.
    pub budget: Option<Budget>,
}

/// The size that was asked for, apart from a corpus. `None` is no limit.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Budget {
    pub rounds: Option<Number>,
    pub time_ms: Option<Number>,
}

#[derive(Default, Serialize, Deserialize)]
pub struct Totals {
    /// The runs of all scenarios: `passed` + the number of `failures` + `vacuous` +
    /// `nondeterministic` + the number `outside_fault_model` + `set_aside`.
    pub seeds: u64,
    pub passed: u64,
    pub failures: Vec<Failure>,
    /// The number of `known_failures`, under the name that it has in the report of `test`.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub set_aside: u64,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub known_failures: Vec<KnownRun>,
    /// Runs in which no planned fault had an effect.
    pub vacuous: u64,
    /// By scenario, the runs among `vacuous` whose generated faults missed by chance.
    #[serde(default)]
    pub without_effect: Counts,
    pub nondeterministic: u64,
    #[serde(default)]
    pub outside_fault_model: Vec<OutsideRun>,
    /// The runs among `passed` whose cluster had to wait for an operator, by cause.
    #[serde(default)]
    pub waited: Counts,
    pub simulated_s: f64,
    pub wall_s: f64,
    #[serde(flatten)]
    pub activity: Activity,
    /// Faults that had an effect, by kind.
    pub faults: Counts,
    /// How often each rare situation was reached, by label; 0 if never.
    pub sometimes: Counts,
    /// Labels that a campaign with this many seeds should have reached. Set at its end.
    pub missed: Vec<Unreached>,
    /// For each kind of fault, how many seeds planned it, and in how many it had an effect.
    pub kinds: BTreeMap<Name, Planned>,
    /// The maximum of each measured quantity, such as entries per append, over all runs.
    pub watermarks: Counts,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub programs: Option<ProgramTotals>,
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

/// What only a campaign of real programs reports. Each number counts runs, except in `served`.
#[derive(Default, Serialize, Deserialize)]
pub struct ProgramTotals {
    /// The runs among `vacuous` that only lacked a fault with an effect.
    pub without_effect: u64,
    /// The other runs among `vacuous`, by their reason.
    pub untested: Counts,
    /// A node has written to its data directory.
    pub with_writes: u64,
    pub refused_calls: Counts,
    /// The directories of their images in which nodes have left files.
    #[serde(default, skip_serializing_if = "Counts::is_empty")]
    pub written_outside: Counts,
    /// The runs that have passed although a directory was not synced, by the path of an entry that the profile has kept.
    #[serde(default, skip_serializing_if = "Counts::is_empty")]
    pub kept_by_profile: Counts,
    /// The runs that have left each of `gaps` open, by its text.
    pub warnings: Counts,
    #[serde(default, skip_serializing_if = "Gaps::is_empty")]
    pub gaps: Gaps,
    #[serde(default, skip_serializing_if = "Excused::is_empty")]
    pub excused: Excused,
    /// The successful operations, by the node that answered them.
    #[serde(default)]
    pub served: Counts,
    /// The programs' own assertions that are meant to be reached, and in how many runs each was.
    #[serde(default, skip_serializing_if = "Counts::is_empty")]
    pub assertions: Counts,
}

impl ProgramTotals {
    fn of_run(run: &SeedRun) -> Self {
        let facts = &run.report.programs();
        let gaps = Gaps::of_run(&run.report);
        ProgramTotals {
            without_effect: super::has_missed(run).into(),
            with_writes: facts.has_written.into(),
            untested: run
                .report
                .refusal
                .iter()
                .map(|it| (it.to_string().into(), 1))
                .collect(),
            refused_calls: facts
                .refused_calls
                .iter()
                .map(|it| (it.clone().into(), 1))
                .collect(),
            written_outside: (facts.written_outside.iter())
                .map(|it| (it.clone().into(), 1))
                .collect(),
            kept_by_profile: (facts.kept_by_profile.iter())
                .filter(|_| run.report.verdict == Verdict::Pass)
                .map(|it| (it.clone().into(), 1))
                .collect(),
            warnings: gaps.open().map(|gap| (gap.text.into(), 1)).collect(),
            gaps,
            excused: Excused::of_run(run),
            served: (facts.served.iter())
                .map(|(node, count)| (node.clone().into(), *count))
                .collect(),
            assertions: (facts.assertions.iter())
                .map(|(name, is_reached)| (name.clone().into(), (*is_reached).into()))
                .collect(),
        }
    }

    fn add(&mut self, other: Self) {
        self.without_effect += other.without_effect;
        self.with_writes += other.with_writes;
        add_counts(&mut self.untested, other.untested);
        add_counts(&mut self.refused_calls, other.refused_calls);
        add_counts(&mut self.written_outside, other.written_outside);
        add_counts(&mut self.kept_by_profile, other.kept_by_profile);
        add_counts(&mut self.warnings, other.warnings);
        self.gaps.add(other.gaps);
        self.excused.add(other.excused);
        add_counts(&mut self.served, other.served);
        add_counts(&mut self.assertions, other.assertions);
    }
}

impl Totals {
    /// The blind gaps of real programs, each with its remedy.
    fn blind_gaps(&self) -> Vec<String> {
        let Some(programs) = &self.programs else {
            return Vec::new();
        };
        let mut blind = Vec::from_iter(programs.gaps.blind().map(|gap| gap.describe_runs()));
        let classified: u128 = programs.gaps.open().map(|gap| u128::from(gap.runs)).sum();
        let counted: u128 = programs.warnings.values().copied().map(u128::from).sum();
        if counted > classified {
            blind.push(
                "a report of an earlier version has `warnings`, and does not say whether they \
                 hide a loss: run that shard again"
                    .to_owned(),
            );
        }
        blind
    }

    /// What passes unless warnings are denied: the sampled gaps and the facts.
    fn remarks(&self) -> Vec<(GapClass, String)> {
        let Some(programs) = &self.programs else {
            return Vec::new();
        };
        let passing = programs
            .gaps
            .open()
            .filter(|gap| gap.class != GapClass::Blind);
        let mut remarks = Vec::from_iter(passing.map(|gap| (gap.class, gap.describe_runs())));
        // A run that ends early does not get to its later steps.
        if self.passed + programs.without_effect == self.seeds {
            for (kind, planned) in self.kinds.iter().filter(|(_, it)| it.effect == 0) {
                let fault = FAULT_NAMES.iter().find(|fault| **kind == *fault.step);
                let kind = fault.map_or(&**kind, |fault| fault.name);
                let runs = plural(planned.on, "run");
                let text = format!("`{kind}` never had an effect ({runs})");
                remarks.push((GapClass::Sampled, text));
            }
        }
        let doubtful = programs.excused.kinds().filter(|(_, kind)| kind.warns);
        remarks.extend(doubtful.map(|(_, kind)| (GapClass::Fact, kind.describe())));
        remarks
    }

    fn rows_of_programs(&self) -> Vec<(&'static str, String)> {
        let Some(programs) = &self.programs else {
            return Vec::new();
        };
        let mut rows = Vec::from_iter(served_in_words(&programs.served).map(|it| ("served", it)));
        rows.extend(assertion_rows(&programs.assertions));
        rows.extend(outside_in_words(programs.written_outside.keys()).map(|it| ("outside", it)));
        let mut add =
            |name, what: &str, runs| rows.push((name, format!("{what} ({})", plural(runs, "run"))));
        if programs.without_effect > 0 {
            add("vacuous", "no fault had an effect", programs.without_effect);
        }
        let kept = &programs.kept_by_profile;
        if let Some((commonest, _)) = kept.iter().max_by_key(|(_, runs)| **runs) {
            let text = format!(
                "only the profile kept `{commonest}` in a power cut, because its directory was not synced; \
                 `--profile {}` tests the loss of such entries",
                Profile::POSIX_WORST
            );
            add("profile", &text, kept.values().sum());
        }
        for (what, runs) in &programs.refused_calls {
            add("refused", what, *runs);
        }
        let excused = programs.excused.kinds().filter(|(_, kind)| !kind.warns);
        rows.extend(excused.map(|(_, kind)| ("excused", kind.describe())));
        rows
    }
}

/// How many of the programs' own assertions were reached, and the names of the first few others.
pub fn assertion_rows(
    runs: &BTreeMap<impl fmt::Display, impl Copy + Into<u64>>,
) -> Vec<(&'static str, String)> {
    const NAMES_MAX: usize = 20;
    let missed = runs.iter().filter(|(_, runs)| (**runs).into() == 0);
    let reached = runs.len() - missed.clone().count();
    let all = plural(runs.len() as u64, "assertion");
    let sum = (!runs.is_empty()).then(|| ("reached", format!("{reached} of the programs' {all}")));
    let names = missed.map(|(name, _)| ("unreached", name.to_string()));
    sum.into_iter().chain(names.take(NAMES_MAX)).collect()
}

/// Names the directories in which nodes have left files that are not on the simulated disk.
pub fn outside_in_words(dirs: impl ExactSizeIterator<Item = impl fmt::Display>) -> Option<String> {
    const NAMES_MAX: usize = 20;
    let more = dirs.len().checked_sub(NAMES_MAX).filter(|count| *count > 0);
    let names = dirs.take(NAMES_MAX).map(|dir| dir.to_string());
    let names = Vec::from_iter(names.chain(more.map(|count| format!("{count} more")))).join(", ");
    (!names.is_empty()).then(|| {
        format!("a power cut loses what is unsynced, but no other fault of a disk reaches the nodes' files in {names}")
    })
}

/// Such as `n1 120, n2 0`. `None` if no operation has succeeded.
pub fn served_in_words(served: &BTreeMap<impl fmt::Display, u64>) -> Option<String> {
    let counts = served
        .iter()
        .map(|(node, count)| format!("{node} {}", grouped(*count)));
    (served.values().any(|count| *count > 0)).then(|| Vec::from_iter(counts).join(", "))
}

fn add_counts(sum: &mut Counts, more: Counts) {
    for (name, count) in more {
        *sum.entry(name).or_default() += count;
    }
}

pub type Counts = BTreeMap<Name, u64>;

/// The number of seeds in which a kind of fault was planned (`on`), and in which it had an effect.
#[derive(Default, Serialize, Deserialize)]
pub struct Planned {
    pub on: u64,
    pub effect: u64,
}

impl Totals {
    /// The totals of one run. If it failed, the caller must add the failure.
    pub fn of_run(run: &SeedRun) -> Totals {
        let report = &run.report;
        let named = |counts: &BTreeMap<&'static str, u64>| {
            counts.iter().map(|(&name, &n)| (name.into(), n)).collect()
        };
        let kinds = report.kinds.iter().map(|(&kind, &had_effect)| {
            let effect = had_effect.into();
            (kind.into(), Planned { on: 1, effect })
        });
        let (has_passed, outside) = (run.verdict() == Verdict::Pass, run.outside_fault_model());
        let waited = report.waited.filter(|_| has_passed);
        Totals {
            seeds: 1,
            passed: has_passed.into(),
            vacuous: (run.verdict() == Verdict::Vacuous && outside.is_none()).into(),
            without_effect: Counts::from_iter(
                super::has_missed(run).then(|| (run.scenario.into(), 1)),
            ),
            outside_fault_model: Vec::from_iter(outside.map(|cause| OutsideRun::of(run, cause))),
            waited: Counts::from_iter(waited.map(|cause| (cause.name().into(), 1))),
            nondeterministic: (run.verdict() == Verdict::Nondeterministic).into(),
            simulated_s: json::us_to_seconds(report.simulated_us),
            activity: report.activity,
            faults: named(&report.faults),
            sometimes: named(&report.sometimes),
            kinds: kinds.collect(),
            watermarks: named(&report.watermarks),
            programs: (report.resolved.cluster_file.is_some()).then(|| ProgramTotals::of_run(run)),
            ..Totals::default()
        }
    }

    pub fn add(&mut self, other: Totals) {
        // Whole microseconds are added, so that no rounding error builds up.
        self.simulated_s = json::us_to_seconds(self.simulated_us() + other.simulated_us());
        // Shards run at the same time.
        self.wall_s = self.wall_s.max(other.wall_s);
        self.seeds += other.seeds;
        self.passed += other.passed;
        self.failures.extend(other.failures);
        self.set_aside += other.set_aside;
        self.known_failures.extend(other.known_failures);
        self.vacuous += other.vacuous;
        add_counts(&mut self.without_effect, other.without_effect);
        self.nondeterministic += other.nondeterministic;
        self.outside_fault_model.extend(other.outside_fault_model);
        self.activity += other.activity;
        add_counts(&mut self.waited, other.waited);
        add_counts(&mut self.faults, other.faults);
        add_counts(&mut self.sometimes, other.sometimes);
        if let Some(more) = other.programs {
            self.programs.get_or_insert_default().add(more);
        }
        for (kind, more) in other.kinds {
            let planned = self.kinds.entry(kind).or_default();
            planned.on += more.on;
            planned.effect += more.effect;
        }
        for (label, value) in other.watermarks {
            let highest = self.watermarks.entry(label).or_default();
            *highest = value.max(*highest);
        }
    }

    pub fn simulated_us(&self) -> u64 {
        (self.simulated_s * 1e6).round() as u64
    }

    /// Whether the counts of the verdicts add up to `seeds`.
    pub fn is_consistent(&self) -> bool {
        let unproven = self.vacuous + self.nondeterministic + self.outside_fault_model.len() as u64;
        self.passed + unproven + self.failures.len() as u64 + self.set_aside == self.seeds
    }

    /// The number of runs of which each makes the campaign inconclusive.
    pub fn inconclusive_runs(&self) -> u64 {
        let by_chance = match &self.programs {
            Some(programs) => programs.without_effect,
            None => self.without_effect.values().sum(),
        };
        self.vacuous.saturating_sub(by_chance) + self.nondeterministic
    }

    /// The number of runs that ended waiting, as a sentence.
    pub fn waited_in_words(&self) -> Option<String> {
        let count = self.waited.values().sum();
        (count > 0).then(|| {
            format!(
                "in {} that passed, the cluster had to wait for an operator",
                plural(count, "run")
            )
        })
    }
}

impl CampaignReport {
    pub fn shares(&self) -> Shares {
        match &self.shares.0[..] {
            [] => Shares::equal(self.scenarios.len()),
            _ => self.shares.clone(),
        }
    }

    /// The runs of each scenario. The shares do not tell that for shards: each may have only some
    /// turns of a round, and gets as far as its time allows.
    pub fn seeds_by_scenario(&self) -> Vec<u64> {
        let shares = self.shares();
        let Some(shard) = &self.shard else {
            return shares.split(self.totals.seeds);
        };
        let mut seeds = vec![0; self.scenarios.len()];
        for (number, _) in &shard.runs {
            seeds[shares.turn(*number).0] += 1;
        }
        seeds
    }

    /// Whether other shards have the rest of the campaign.
    pub fn is_a_part(&self) -> bool {
        self.shard.as_ref().is_some_and(|runs| runs.shard.of > 1)
    }

    /// The name and the text of each row that only the summary of real programs has.
    pub fn rows_of_programs(&self) -> Vec<(&'static str, String)> {
        let mut rows = self.totals.rows_of_programs();
        rows.extend(known::rows(self).into_iter().map(|text| ("known", text)));
        let blind = self.totals.blind_gaps().into_iter();
        let classified = self
            .remarks()
            .chain(blind.map(|text| (GapClass::Blind, text)));
        rows.extend(classified.map(|(class, text)| (class.row_name(), text)));
        rows
    }

    fn remarks(&self) -> impl Iterator<Item = (GapClass, String)> {
        self.totals
            .remarks()
            .into_iter()
            .chain(known::remarks(self))
    }

    pub fn early_end(&self) -> Option<String> {
        let error = self
            .error
            .as_ref()
            .map(|it| format!("ended by an error: {it}"));
        error.or_else(|| {
            self.interrupted
                .then(|| "interrupted by a signal".to_owned())
        })
    }

    pub fn not_run_in_words(&self) -> Option<String> {
        let Number(count) = self.not_run.filter(|count| count.0 > 0)?;
        let all = plural(count.saturating_add(self.totals.seeds), "seed");
        Some(format!("{} of {all} not run", grouped(count)))
    }

    pub fn skipped_in_words(&self) -> impl Iterator<Item = String> {
        self.skipped
            .iter()
            .map(|path| format!("{path} was not run: it is no plan of this corpus"))
    }

    /// The value of `inconclusive`, as far as this report shows it.
    pub fn gaps(&self) -> Vec<String> {
        let totals = &self.totals;
        let mut gaps = Vec::from_iter(self.early_end());
        if excess::lacks_a_verdict(self) {
            gaps.push("no run has passed".to_owned());
        }
        gaps.extend(totals.missed.iter().map(Unreached::to_string));
        gaps.extend(excess::of_scenarios(self));
        gaps.extend(totals.blind_gaps());
        let denied = self.remarks().filter(|_| self.denies_warnings);
        gaps.extend(denied.map(|(_, text)| format!("denied warning: {}", safe_line(&text))));
        gaps
    }

    pub fn status(&self) -> Status {
        let totals = &self.totals;
        if !totals.failures.is_empty() {
            Status::Broken
        } else if totals.inconclusive_runs() > 0 || !self.inconclusive.is_empty() {
            Status::Unproven
        } else {
            Status::Ok
        }
    }
}
