//! Tests a cluster of your own protocol in an ordinary `#[test]`: runs many seeds, and shrinks the
//! first failure.

use std::fmt;
use std::thread;

use xxhash_rust::xxh3::xxh3_64;

use crate::member::Member;
use crate::numbers::{grouped, plural};
use crate::parallel;
use crate::plan::{Plan, generate::generate_for};
use crate::protocol::Protocol;
use crate::report::RunReport;
use crate::run::{Detail, Mercy, RunOptions};
use crate::shrink::{Tried, shrink};
use crate::trace::first_difference;
use crate::verdict::Verdict;

/// The environment variable with a single seed to run. The whole trace of that seed is printed.
const REPLAY: &str = "AFTERIMAGE_REPLAY";
/// The first seeds are run twice, to check that a run can be repeated.
const REPEATED_SEEDS: u64 = 2;
/// To shrink a failure, at most this many smaller plans are tried.
const SHRINK_RUNS_MAX: u64 = 300;
/// A failure shows this many lines of the trace, from its end.
const TRACE_LINES_MAX: usize = 60;

/// Runs a cluster of your members with one seed after another. Each seed draws its own faults:
/// power cuts in the middle of file operations, failing syncs, full disks, partitions, lost and
/// reordered messages.
///
/// ```no_run
/// # use afterimage_sim::member::Member;
/// # fn campaign<Register: Member>() {
/// use afterimage_sim::Campaign;
///
/// Campaign::new().seeds(500).run::<Register>().assert();
/// # }
/// ```
///
/// A failure is shrunk to the smallest plan that still breaks the same rule.
#[derive(Debug, Clone)]
pub struct Campaign {
    members: u32,
    first_seed: u64,
    seeds: u64,
    jobs: usize,
    mutant: Option<String>,
}

impl Default for Campaign {
    fn default() -> Self {
        Campaign::new()
    }
}

impl Campaign {
    /// Three members, 100 seeds, as many threads as there are cores.
    pub fn new() -> Self {
        Campaign {
            members: 3,
            first_seed: 1,
            seeds: 100,
            jobs: thread::available_parallelism().map_or(1, usize::from),
            mutant: None,
        }
    }

    pub fn members(mut self, members: u32) -> Self {
        self.members = members.max(1);
        self
    }

    /// Derives the first seed from a text, for example so that each commit has seeds of its own.
    /// The first seed is 1 if this is not called, or if the text is empty.
    pub fn first_seed(mut self, text: &str) -> Self {
        if !text.is_empty() {
            // Half of the hash's range, so that the seeds after the first one fit into a `u64`.
            self.first_seed = xxh3_64(text.as_bytes()) >> 1;
        }
        self
    }

    /// The number of seeds.
    pub fn seeds(mut self, seeds: u64) -> Self {
        self.seeds = seeds;
        self
    }

    /// The number of threads. The result does not depend on it.
    pub fn jobs(mut self, jobs: usize) -> Self {
        self.jobs = jobs.max(1);
        self
    }

    /// Plants one of [`Member::MUTANTS`].
    pub fn mutant(mut self, name: &str) -> Self {
        self.mutant = Some(name.to_owned());
        self
    }

    /// Runs the seeds, up to the first that fails, or only the seed in `AFTERIMAGE_REPLAY`.
    ///
    /// # Panics
    ///
    /// If the protocol does not have the chosen mutant, or `AFTERIMAGE_REPLAY` is not a number.
    #[track_caller]
    pub fn run<M: Member>(&self) -> Campaigned {
        let runner = self.runner::<M>();
        if let Ok(seed) = std::env::var(REPLAY) {
            let Ok(seed) = seed.parse() else {
                panic!("{REPLAY}={seed}: not the number of a seed");
            };
            return runner.replay(&self.plan(runner.protocol, seed));
        }
        let mut campaigned = Campaigned::default();
        let mut next = self.first_seed;
        let end = self.first_seed + self.seeds;
        while next < end && campaigned.failure.is_none() {
            let batch_ends = end.min(next + 4 * self.jobs as u64);
            let plans = (next..batch_ends)
                .map(|seed| self.plan(runner.protocol, seed))
                .collect();
            let reports = parallel::map(self.jobs, plans, |plan: Plan| {
                let report = runner.run(&plan);
                let mut difference = None;
                if plan.seed < self.first_seed + REPEATED_SEEDS || fails(&report) {
                    difference = runner.repeat(&plan, &report);
                }
                (plan, report, difference)
            });
            for (plan, report, difference) in reports {
                campaigned.count(&report);
                if let Some(difference) = difference {
                    campaigned.failure = Some(Failure::differs(plan, difference));
                    break;
                }
                if fails(&report) {
                    campaigned.failure = Some(runner.shrink(report));
                    break;
                }
            }
            next = batch_ends;
        }
        campaigned
    }

    /// Runs a single plan instead, for example the smallest one of an earlier failure.
    ///
    /// # Panics
    ///
    /// If `plan` is not a plan, and in the same cases as [`Campaign::run`].
    #[track_caller]
    pub fn replay<M: Member>(&self, plan: &str) -> Campaigned {
        match plan.trim().parse() {
            Ok(plan) => self.runner::<M>().replay(&plan),
            Err(error) => panic!("no plan: {error}"),
        }
    }

    #[track_caller]
    fn runner<M: Member>(&self) -> Runner {
        let mutant = self.mutant.as_ref().map(|name| {
            let known = M::MUTANTS.iter().find(|mutant| mutant.name == name);
            known.unwrap_or_else(|| panic!("{} has no mutant {name}", M::NAME))
        });
        Runner {
            protocol: Protocol::of::<M>(),
            jobs: self.jobs,
            options: RunOptions {
                mutant,
                ..RunOptions::default()
            },
        }
    }

    fn plan(&self, protocol: Protocol, seed: u64) -> Plan {
        generate_for(protocol.name, self.members, seed)
    }
}

fn fails(report: &RunReport) -> bool {
    matches!(report.verdict, Verdict::Fail(_))
}

struct Runner {
    protocol: Protocol,
    jobs: usize,
    options: RunOptions,
}

impl Runner {
    fn run(&self, plan: &Plan) -> RunReport {
        self.protocol.run(plan, self.options)
    }

    fn trace(&self, plan: &Plan, detail: Detail) -> String {
        let options = RunOptions {
            trace: Some(detail),
            ..self.options
        };
        self.protocol.run(plan, options).trace.unwrap_or_default()
    }

    /// Runs the plan again. Returns the first difference from the run with this report, if there is
    /// one.
    fn repeat(&self, plan: &Plan, report: &RunReport) -> Option<String> {
        if self.run(plan).digest == report.digest {
            return None;
        }
        let one = self.trace(plan, Detail::Everything);
        let other = self.trace(plan, Detail::Everything);
        let not_shown = "it is in nothing that a trace shows".to_owned();
        Some(first_difference(&one, &other).unwrap_or(not_shown))
    }

    /// Finds the smallest plan that breaks the same rule.
    fn shrink(&self, failed: RunReport) -> Failure {
        let (seed, verdict) = (failed.resolved.seed, failed.verdict);
        let steps = failed.resolved.steps.len();
        if failed.events == 0 {
            // The run did not end, or left no trace. Each smaller plan would take as long.
            return Failure::new(failed, String::new());
        }
        let shrunk = shrink(failed, SHRINK_RUNS_MAX, &mut |plans| {
            for (batch, plans) in plans.chunks(self.jobs).enumerate() {
                let reports = parallel::map(self.jobs, plans.to_vec(), |plan| self.run(&plan));
                let mut found = reports.into_iter().enumerate();
                if let Some((at, report)) = found.find(|(_, r)| r.verdict == verdict) {
                    let at = batch * self.jobs + at;
                    let report = Box::new(report);
                    return Tried::Failed { at, report };
                }
            }
            Tried::Passed
        });
        let trace = self.trace(&shrunk.report.resolved, Detail::Story);
        let hint = self.hint(&shrunk.report);
        Failure {
            seed,
            steps,
            hint,
            ..Failure::new(shrunk.report, trace)
        }
    }

    /// Finds the mercy that makes the failure go away. This shows what the members do wrong.
    fn hint(&self, failed: &RunReport) -> Option<&'static str> {
        let passes_with = |mercy: &Mercy| {
            let options = RunOptions {
                mercy: Some(*mercy),
                ..self.options
            };
            !fails(&self.protocol.run(&failed.resolved, options))
        };
        Mercy::ALL.into_iter().find(passes_with).map(Mercy::hint)
    }

    /// Runs the plan, and prints its whole trace to standard output.
    fn replay(&self, plan: &Plan) -> Campaigned {
        let report = self.run(plan);
        let trace = self.trace(plan, Detail::Story);
        print!("{trace}");
        let mut campaigned = Campaigned::default();
        campaigned.count(&report);
        if fails(&report) {
            let hint = self.hint(&report);
            campaigned.failure = Some(Failure {
                hint,
                ..Failure::new(report, trace)
            });
        }
        campaigned
    }
}

/// The result of a campaign.
#[derive(Debug, Default)]
pub struct Campaigned {
    /// The number of seeds that were run.
    pub seeds: u64,
    /// The number of client operations that were answered.
    pub client_ops: u64,
    pub power_cuts: u64,
    pub kills: u64,
    /// How often a member began to lead.
    pub elections: u64,
    pub failure: Option<Failure>,
}

impl Campaigned {
    fn count(&mut self, report: &RunReport) {
        self.seeds += 1;
        self.client_ops += report.activity.client_ops;
        self.power_cuts += report.activity.crashes;
        self.kills += report.activity.kills;
        self.elections += report.activity.elections;
    }

    /// Prints what was done.
    ///
    /// # Panics
    ///
    /// If a seed failed. The message has the smallest plan, and what happened in its run.
    #[track_caller]
    pub fn assert(&self) {
        match &self.failure {
            Some(failure) => panic!("{failure}"),
            None => println!("{self}"),
        }
    }
}

impl fmt::Display for Campaigned {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(failure) = &self.failure {
            return failure.fmt(f);
        }
        write!(
            f,
            "{}: {} answered, {}, {}, {}",
            plural(self.seeds, "seed"),
            grouped(self.client_ops),
            plural(self.elections, "election"),
            plural(self.power_cuts, "power cut"),
            plural(self.kills, "kill"),
        )
    }
}

/// A seed that broke a rule, or whose second run differed from the first.
#[derive(Debug)]
pub struct Failure {
    pub seed: u64,
    /// The rule that was broken.
    pub verdict: Verdict,
    /// What was seen.
    pub what: String,
    /// The number of steps in the seed's plan, before it was made smaller.
    pub steps: usize,
    /// The smallest plan that breaks the same rule. [`Campaign::replay`] runs its text.
    pub plan: Plan,
    /// The trace of the smallest plan, or the first difference between two runs.
    pub trace: String,
    /// The likely mistake, if the run passes when the consequences of that mistake are prevented.
    pub hint: Option<&'static str>,
}

impl Failure {
    fn new(report: RunReport, trace: String) -> Self {
        Failure {
            seed: report.resolved.seed,
            verdict: report.verdict,
            what: report.violation.map_or(String::new(), |v| v.detail),
            steps: report.resolved.steps.len(),
            plan: report.resolved,
            trace,
            hint: None,
        }
    }

    /// Two runs of the plan differ. `difference` shows where.
    fn differs(plan: Plan, difference: String) -> Self {
        Failure {
            seed: plan.seed,
            verdict: Verdict::Nondeterministic,
            what: "two runs of one seed are not the same. A member may use nothing that differs \
                   from run to run: no thread, no state outside of itself, no address in memory, \
                   and no randomness that does not come from libc (`fastrand`, `rand` before 0.9)."
                .to_owned(),
            steps: plan.steps.len(),
            plan,
            trace: difference,
            hint: None,
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (scenario, seed) = (&self.plan.scenario, self.seed);
        writeln!(
            f,
            "{scenario}, seed {seed}: {}: {}",
            self.verdict, self.what
        )?;
        if let Some(hint) = self.hint {
            writeln!(f, "{hint}")?;
        }
        if self.verdict != Verdict::Nondeterministic {
            let (before, left) = (self.steps, self.plan.steps.len());
            writeln!(
                f,
                "\nthe smallest plan, {left} of {before} steps:\n{}",
                self.plan
            )?;
        }
        let lines: Vec<&str> = self.trace.lines().collect();
        let hidden = lines.len().saturating_sub(TRACE_LINES_MAX);
        if hidden > 0 {
            writeln!(f, "... {}", plural(hidden as u64, "line"))?;
        }
        for line in &lines[hidden..] {
            writeln!(f, "{line}")?;
        }
        let test = thread::current();
        let test = test.name().filter(|name| *name != "main").unwrap_or("");
        let command = format!("{REPLAY}={seed} cargo test {test} -- --nocapture");
        write!(f, "\nall of the seed: {command}")
    }
}
