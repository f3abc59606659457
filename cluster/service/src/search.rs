//! Runs a test's regressions and seeds on the simulator's runner, and decides what they prove.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use afterimage_cluster::{Cluster, Gaps, ProgramOutcome, Programs, kind_of};
use afterimage_disk::disk::Profile;
use afterimage_sim::campaign::{ShareLimit, Source, write_report};
use afterimage_sim::execute::{Difference, Runner, SeedRun};
use afterimage_sim::explain::Explained;
use afterimage_sim::plan::Plan;
use afterimage_sim::report::{Refusal, RunReport, idle_steps, is_hand_written, require_effects};
use afterimage_sim::verdict::Verdict;

use crate::budget::{Budget, REPLAY};
use crate::outcome::{Conclusion, Origin, Outcome, Totals, Violation};
use crate::regressions::{Regression, Regressions};

/// Any edit of the service can shift its timing, so that a saved plan misses its bug. So a regression runs with
/// this many seeds, of which the first is its own.
const REGRESSION_TIMINGS: u64 = 8;
const MISSED_REMEDY: &str = "allow more kinds in `faults`, or run more seeds";

pub struct Search<'a> {
    pub cluster: Arc<Cluster>,
    pub test: &'a str,
    pub profile: Profile,
    pub jobs: usize,
    pub report_dir: Option<&'a Path>,
}

/// What the runs of the seeds have shown, besides a violation.
#[derive(Default)]
struct Evidence {
    passed: u64,
    /// The runs in which no fault had an effect.
    missed: u64,
    /// Why the first run without a verdict has none.
    doubt: Option<String>,
    gaps: Gaps,
    /// One example of each kind of excused exit.
    excused: BTreeMap<String, String>,
}

impl Search<'_> {
    pub fn run(&self, regressions: Regressions, budget: &Budget) -> Result<Outcome, String> {
        if let Some(seed) = budget.replayed_seed {
            let plan = self.cluster.plan_of_seed(seed, self.profile);
            return Ok(self.run_alone(&plan, false, self.command(Some(seed))));
        }
        let mut totals = Totals::default();
        for regression in regressions.load()? {
            if let Some(conclusion) = self.replay(regression) {
                return Ok(Outcome { totals, conclusion });
            }
            totals.regressions += 1;
        }
        let mut evidence = Evidence::default();
        let plan_of = |number| {
            let seed = budget.first_seed.wrapping_add(number);
            self.cluster.plan_of_seed(seed, self.profile)
        };
        let failed = self.first_failure(budget.seeds, budget.time, plan_of, |run| {
            totals.count(&run.report);
            evidence.add(run, || self.command(Some(run.seed)))
        });
        let conclusion = match failed {
            Some(run) => self.shrink(run, regressions),
            None => evidence.conclude(&mut totals),
        };
        Ok(Outcome { totals, conclusion })
    }

    pub fn run_written(&self, text: &str) -> Result<Outcome, String> {
        let plan = text.trim().parse::<Plan>();
        let plan = self.attached(plan.map_err(|why| format!("invalid plan: {why}"))?);
        Ok(self.run_alone(&plan, is_hand_written(text, None), self.command(None)))
    }

    fn runner(&self, programs: Programs) -> Runner {
        Runner::new(Arc::new(programs), None).jobs(self.jobs)
    }

    fn attached(&self, plan: Plan) -> Plan {
        Plan {
            scenario: self.cluster.name.to_owned(),
            cluster_file: Some(self.cluster.source.clone()),
            ..plan
        }
    }

    /// The command that runs this test again, or else that prints the trace of one seed.
    fn command(&self, seed: Option<u64>) -> String {
        let variable = seed.map_or(String::new(), |seed| format!("{REPLAY}={seed} "));
        format!("{variable}cargo test -- --exact {} --nocapture", self.test)
    }

    /// Runs plans in order, up to the first violation or until `take` breaks.
    fn first_failure(
        &self,
        runs: Option<u64>,
        time: Option<Duration>,
        plan_of: impl Fn(u64) -> Plan + Sync,
        mut take: impl FnMut(&SeedRun) -> ControlFlow<()>,
    ) -> Option<SeedRun> {
        let runner = self.runner(Programs::of(&self.cluster));
        let mut failed = None;
        let Ok(()) = runner.campaign_with_searches(
            &[],
            runs,
            time,
            |number| Ok::<_, !>((self.cluster.name, Source::Plan(plan_of(number).into()))),
            |plan, run| Ok(runner.spot_check(plan, run)),
            |run| {
                let flow = take(&run);
                if !matches!(run.verdict(), Verdict::Fail(_)) {
                    return Ok(flow);
                }
                failed = Some(run);
                Ok(ControlFlow::Break(()))
            },
        );
        failed
    }

    /// `None` if the bug stays away. Its faults may miss once it is fixed, and the seeds that follow must not.
    fn replay(&self, regression: Regression) -> Option<Conclusion> {
        let Regression { path, plan } = regression;
        let plan = self.attached(plan);
        let timed = |timing| Plan {
            seed: plan.seed.wrapping_add(timing),
            ..plan.clone()
        };
        let mut doubt = None;
        let failed = self.first_failure(Some(REGRESSION_TIMINGS), None, timed, |run| {
            doubt = doubt_of(run);
            (doubt.as_ref()).map_or(ControlFlow::Continue(()), |_| ControlFlow::Break(()))
        });
        match (failed, doubt) {
            (Some(run), _) => {
                let origin = Origin::Regression(path);
                Some(self.explain(&run.report, origin, self.command(None)))
            }
            (None, Some(doubt)) => Some(Conclusion::Inconclusive(vec![
                doubt,
                format!(
                    "That was the regression {}. Delete it if it no longer fits the test.",
                    path.display()
                ),
            ])),
            (None, None) => None,
        }
    }

    fn shrink(&self, run: SeedRun, regressions: Regressions) -> Conclusion {
        let replay = self.command(Some(run.seed));
        // A smaller plan means little if runs differ.
        if let Some(difference) = &run.difference {
            let failure = format!("{}: {}", run.report.headline(), run.report.detail());
            let replay = format!("  replay    {replay}");
            return Conclusion::Inconclusive(vec![failure, describe(difference), replay]);
        }
        let steps = run.report.resolved.steps.len();
        let budget = run.runner.budgets().shrink_first;
        let shrunk = run.runner.smallest(run.report, &[], budget, |_| {});
        self.explain(&shrunk.report, Origin::Seed { steps, regressions }, replay)
    }

    fn explain(&self, failed: &RunReport, origin: Origin, replay: String) -> Conclusion {
        let runner = self.runner(Programs::of(&self.cluster).for_failure(true));
        let explained = runner.explain_again(failed, replay);
        self.violation(&explained, origin).unwrap_or_else(|| {
            Conclusion::Inconclusive(vec![format!(
                "{}: {}, but its repetition gave {}",
                failed.headline(),
                failed.detail(),
                explained.report.headline()
            )])
        })
    }

    fn violation(&self, run: &Explained, origin: Origin) -> Option<Conclusion> {
        let violation = Violation::of(run, origin, || write_report(self.report_dir, None, run))?;
        Some(Conclusion::Violated(violation.into()))
    }

    /// Runs one plan, and prints its trace.
    fn run_alone(&self, plan: &Plan, is_hand_written: bool, replay: String) -> Outcome {
        let mut run = (self.runner(Programs::of(&self.cluster))).explain(plan, replay);
        println!("{}", run.report.trace.as_deref().unwrap_or_default());
        if is_hand_written {
            require_effects(&mut run.report);
        }
        let gaps = Gaps::rule_on_replay(&mut run.report, is_hand_written);
        let mut totals = Totals::default();
        totals.count(&run.report);
        totals.remarks.extend(gaps.rows_of_replay());
        let conclusion = match (self.violation(&run, Origin::Request), &run.report.refusal) {
            (Some(violated), _) => violated,
            (None, Some(refusal)) => Conclusion::Inconclusive(vec![refusal.with_log()]),
            (None, None) if run.report.verdict == Verdict::Pass => Conclusion::Passed,
            (None, None) => {
                let mut reasons = vec!["the run has not tested what its plan says".to_owned()];
                reasons.extend(idle_steps(&run.report).iter().map(ToString::to_string));
                reasons.extend(gaps.blind().map(|gap| gap.describe()));
                Conclusion::Inconclusive(reasons)
            }
        };
        Outcome { totals, conclusion }
    }
}

/// Why the run has no verdict, unless it is only that its faults have missed.
fn doubt_of(run: &SeedRun) -> Option<String> {
    let refusal = run.report.refusal.as_ref().map(Refusal::with_log);
    refusal.or_else(|| run.difference.as_ref().map(describe))
}

fn describe(difference: &Difference) -> String {
    format!(
        "two runs of one plan differ, so a program has an input that the simulator does not control, \
         such as a file of the host that has changed\n{}",
        difference.event
    )
}

impl Evidence {
    /// Breaks if other seeds would end in the same way.
    fn add(&mut self, run: &SeedRun, replay: impl FnOnce() -> String) -> ControlFlow<()> {
        self.gaps.add(Gaps::of_run(&run.report));
        let findings = run.report.programs().findings.iter();
        for finding in findings.filter(|finding| finding.exemption.is_some()) {
            (self.excused.entry(kind_of(finding))).or_insert_with(|| finding.describe());
        }
        match doubt_of(run) {
            Some(doubt) => {
                (self.doubt).get_or_insert_with(|| format!("{doubt}\n  replay    {}", replay()));
            }
            None if run.verdict() == Verdict::Pass => self.passed += 1,
            None => self.missed += 1,
        }
        match run.report.refusal {
            Some(Refusal::Untestable { is_setup: true, .. }) => ControlFlow::Break(()),
            _ => ControlFlow::Continue(()),
        }
    }

    /// For seeds without a violation.
    fn conclude(self, totals: &mut Totals) -> Conclusion {
        let mut reasons = Vec::from_iter(self.doubt);
        let has_missed_often = ShareLimit::OFTEN_VACUOUS.is_exceeded(self.missed, totals.runs);
        if totals.runs == 0 {
            reasons.push("no seed was run, so nothing was tested".to_owned());
        } else if reasons.is_empty() && (self.passed == 0 || has_missed_often) {
            reasons.push(format!(
                "no fault had an effect in {} of {} runs: {MISSED_REMEDY}",
                self.missed, totals.runs
            ));
        }
        reasons.extend(self.gaps.blind().map(|gap| gap.describe_runs()));
        let row = |name: &str, text: String| format!("{name:<9} {text}");
        if self.missed > 0 {
            let text = format!("no fault had an effect in {} of the runs", self.missed);
            totals.remarks.push(row("vacuous", text));
        }
        let gaps = self.gaps.open();
        (totals.remarks).extend(gaps.map(|gap| row(gap.class.row_name(), gap.describe_runs())));
        (totals.remarks).extend(self.excused.into_values().map(|text| row("excused", text)));
        if reasons.is_empty() {
            Conclusion::Passed
        } else {
            Conclusion::Inconclusive(reasons)
        }
    }
}
