//! `afterimage shrink`: reduces the plan of a failed simulation while it still fails in the same
//! way. The result is written as a seed file: a plan with its expected verdict for each mutant.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use afterimage_disk::numbers::{plural, seconds};
use afterimage_sim::execute::Runner;
use afterimage_sim::plan::seed_file::Expectation;
use afterimage_sim::plan::{Plan, SeedFile};
use afterimage_sim::report::RunReport;
use afterimage_sim::run::RunOptions;
use afterimage_sim::shrink::{Shrunk, StopReason};
use afterimage_sim::verdict::{RuleId, Verdict};
use serde::Serialize;

use crate::cli::{self, Seed, ShrinkArgs};
use crate::clock::Stopwatch;
use crate::cluster::stored::placed;
use crate::error::Error;
use crate::files::{self, DEFAULT_DIR, names_a_dir};
use crate::out::style::{RED, styled};
use crate::out::{Out, Sink, note};
use crate::seed::load::{LoadedPlan, load_plan};
use crate::seed::smallest::{Goal, Mutant, smallest_with_progress};
use crate::status::Status;
use crate::{json, seed, subject};

pub fn command(args: &ShrinkArgs) -> Result<Status, Error> {
    let loaded = load_plan(
        &args.seed_or_file,
        args.scenario.as_deref(),
        args.profile,
        &args.cluster,
    )?;
    let (json, mut out) = args.json.open()?;
    let (goal, failed) = choose_goal(&loaded, args.mutant)?;
    // Only a file that the user has named is replaced.
    let (path, sink) = match args.out.as_deref() {
        Some(path) if !names_a_dir(path) => (path.to_owned(), Some(Sink::file(path)?)),
        dir => {
            let dir = dir.unwrap_or(Path::new(DEFAULT_DIR));
            files::prepare_dir(dir)?;
            (path_in(dir, &loaded, goal.mutant), None)
        }
    };

    let clock = Stopwatch::start();
    let before = failed.resolved.clone();
    let runner = loaded.runner(goal.mutant);
    let budget = args.budget.unwrap_or(runner.budgets().shrink_alone);
    let shrunk = smallest_with_progress(runner, &goal, failed, cli::jobs(args.jobs), budget);
    let wall = clock.elapsed();

    let file = placed(seed_file(&loaded, &goal, &shrunk.report), &path);
    print(&mut out, &goal, &before, &file.plan, &shrunk, wall)?;
    let saved = match sink {
        Some(sink) => sink.write(file.to_string().as_bytes()).then_some(path),
        None => files::attach(&path, &file),
    };
    if let Some(path) = &saved {
        let command = cli::replay_command(path, goal.mutant.map(|mutant| mutant.name));
        writeln!(out, "  replay    {command}")?;
    }
    out.flush()?;
    let after = &shrunk.report.resolved;
    let json_report = JsonReport {
        scenario: &after.scenario,
        seed: loaded.seed,
        mutant: goal.mutant.map(|mutant| mutant.name),
        invariant: goal.invariant.name(),
        rule: shrunk.report.rule().map(RuleId::name),
        detail: shrunk.report.detail(),
        file: files::shown(saved.as_deref()),
        steps_before: before.steps.len(),
        steps: after.steps.len(),
        nodes_before: before.cluster.nodes,
        nodes: after.cluster.nodes,
        candidates: shrunk.tried,
        minimal: shrunk.end == StopReason::Minimum,
        interrupted: shrunk.end == StopReason::Stopped,
        wall_s: json::seconds(wall),
    };
    json::write(json, &json_report);
    Ok(Status::Ok)
}

#[derive(Serialize)]
struct JsonReport<'a> {
    scenario: &'a str,
    seed: Seed,
    mutant: Option<&'static str>,
    invariant: &'static str,
    rule: Option<&'static str>,
    detail: &'a str,
    file: String,
    steps_before: usize,
    steps: usize,
    nodes_before: u32,
    nodes: u32,
    candidates: u64,
    /// No single part of the plan can be left out.
    minimal: bool,
    interrupted: bool,
    wall_s: f64,
}

/// Runs the plan with the mutant `asked` to find the failure to shrink. If none was asked for and
/// the plan does not fail, tries each mutant with which the seed file expects a failure.
fn choose_goal(loaded: &LoadedPlan, asked: Mutant) -> Result<(Goal, RunReport), Error> {
    let mut expected = Vec::new();
    for expectation in &loaded.expect {
        expected.push((expected_mutant(expectation)?, expectation.verdict));
    }
    let mut suspects = vec![asked];
    if asked.is_none() {
        for expectation in loaded.expect.iter().chain(&loaded.expect_on_own_profile) {
            if matches!(expectation.verdict, Verdict::Fail(_)) {
                suspects.push(expected_mutant(expectation)?);
            }
        }
    }
    let runner = loaded.runner(None);
    let mut how = String::new();
    for mutant in suspects {
        let report = runner.run_with(&loaded.plan, RunOptions::with_mutant(mutant));
        if let Some(refusal) = report.refusal {
            return Err(Error::Refused(refusal));
        }
        if let Verdict::Fail(invariant) = report.verdict {
            // Shrinking must also preserve the file's other expectations, if they hold now.
            let name = mutant.map(|mutant| mutant.name);
            expected.retain(|(other, _)| other.map(|other| other.name) != name);
            expected.retain(|other| is_met(&runner, &report.resolved, *other));
            let goal = Goal {
                mutant,
                invariant,
                others: expected,
            };
            return Ok((goal, report));
        }
        how = match report.verdict {
            Verdict::Pass => "passes".to_owned(),
            _ => format!("is {}", report.verdict_name()),
        };
    }
    let (scenario, seed) = (&loaded.plan.scenario, loaded.plan.seed);
    let with = asked.map_or(String::new(), |mutant| {
        format!(" with seeded bug {}", mutant.name)
    });
    Err(Error::NothingToShrink(format!(
        "{scenario} {seed:#x}{with} {how}"
    )))
}

fn expected_mutant(expectation: &Expectation) -> Result<Mutant, Error> {
    let find = |name: &String| {
        subject::find(name).ok_or_else(|| Error::UnknownMutant(name.escape_debug().to_string()))
    };
    expectation.mutant.as_ref().map(find).transpose()
}

/// Whether the file's expectation is right. If not, shrinking cannot preserve it.
fn is_met(runner: &Runner, plan: &Plan, (mutant, verdict): (Mutant, Verdict)) -> bool {
    let got = runner
        .run_with(plan, RunOptions::with_mutant(mutant))
        .verdict;
    if got != verdict {
        let on = mutant.map_or("the engine", |mutant| mutant.name);
        note(&format!(
            "the file expects {verdict} on {on} but gets {got}; shrinking ignores this expectation"
        ));
    }
    got == verdict
}

fn path_in(dir: &Path, loaded: &LoadedPlan, mutant: Mutant) -> PathBuf {
    let name = match loaded.file.as_deref().and_then(Path::file_name) {
        Some(name) => dir.join(name),
        None => dir.join(seed::file::name(&loaded.plan, mutant)),
    };
    seed::file::path_of_shrunk(&name)
}

/// The original file with the smaller plan, or a new file if there was only a seed.
fn seed_file(loaded: &LoadedPlan, goal: &Goal, smallest: &RunReport) -> SeedFile {
    let mut file = seed::file::of_failure(smallest, goal.mutant);
    if !loaded.about.is_empty() {
        file.about.clone_from(&loaded.about);
    }
    // `of_failure` made one expectation: this failure. It replaces the old one for that mutant.
    let found = file.expect.remove(0);
    file.expect.clone_from(&loaded.expect);
    match file.expect.iter_mut().find(|e| e.mutant == found.mutant) {
        Some(expected) => *expected = found,
        None => file.expect.insert(0, found),
    }
    file
}

/// `from 49 to 3 steps`.
pub fn from_to(steps_before: usize, steps: usize) -> String {
    format!("from {steps_before} to {}", plural(steps as u64, "step"))
}

fn print(
    out: &mut Out,
    goal: &Goal,
    before: &Plan,
    smallest: &Plan,
    shrunk: &Shrunk,
    wall: Duration,
) -> Result<(), Error> {
    let report = &shrunk.report;
    let after = &report.resolved;
    let verdict = styled(RED, &report.headline());
    let with = goal.mutant.map_or(String::new(), |mutant| {
        format!(", with seeded bug {}", mutant.name)
    });
    writeln!(out, "{} {:#x}: {verdict}{with}", after.scenario, after.seed)?;
    for line in smallest.to_string().lines() {
        writeln!(out, "    {line}")?;
    }
    writeln!(out, "  observed  {}", report.detail())?;
    let members = match (before.cluster.nodes, after.cluster.nodes) {
        (before, after) if before == after => String::new(),
        (before, after) => format!(", from {before} to {}", plural(after.into(), "node")),
    };
    let steps = from_to(before.steps.len(), after.steps.len());
    writeln!(out, "  shrunk    {steps}{members}")?;
    let end = match shrunk.end {
        StopReason::Minimum => "minimal, no single part can be removed",
        StopReason::Budget => "possibly not minimal, --budget is exhausted",
        StopReason::Stopped => "possibly not minimal, interrupted",
    };
    let tried = plural(shrunk.tried, "candidate");
    writeln!(out, "  tried     {tried} in {}: {end}", seconds(wall))?;
    Ok(())
}
