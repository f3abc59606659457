//! `afterimage renew`: a change of timing can make a regression test miss its seeded bug or its coverage
//! points. This finds a plan near the old one that meets all of the file's expectations, and puts it in place.

use std::convert::identity;
use std::io::Write;
use std::ops::ControlFlow;
use std::path::Path;

use afterimage_disk::numbers::plural;
use afterimage_sim::execute::pool;
use afterimage_sim::mutants::MutantInfo;
use afterimage_sim::plan::Plan;
use afterimage_sim::report::RunReport;
use afterimage_sim::run::RunOptions;
use afterimage_sim::search::near;
use afterimage_sim::user_files::atomic::{parent_of, sync_dir};
use afterimage_sim::user_files::plans::replace_plan;
use afterimage_sim::verdict::Verdict;
use serde::Serialize;

use super::file::{self, PlanFile};
use super::load::draw;
use super::regress::{self, Replayed};
use crate::cli::{self, RenewArgs};
use crate::cluster::stored::Images;
use crate::error::Error;
use crate::interrupt::{self, Interruption};
use crate::out::progress::Progress;
use crate::seed::smallest::{Goal, smallest_with_progress};
use crate::status::Status;
use crate::subject;

/// One plan in this many is a new one of the file's scenario, for a bug that has moved far away.
const NEW_EVERY: u64 = 8;

pub fn renew(args: &RenewArgs) -> Result<Status, Error> {
    let (json, mut out) = args.json.open()?;
    let mut report = JsonReport::default();
    // A malformed file is reported before any other one is changed.
    let mut files = Vec::new();
    for path in &args.files {
        let listing = file::list(path)?;
        let skipped = file::print_skipped(&mut out, &listing.skipped)?;
        report.skipped.extend(skipped);
        for path in listing.plans {
            files.push((
                file::read(&path, None, args.trust.consent(), Images::Present)?,
                path,
            ));
        }
    }
    for (file, path) in files.iter().take_while(|_| !interrupt::requested()) {
        let result = renew_file(file, path, args)?;
        let passes = result.is_ok();
        let (Ok(text) | Err(text)) = result;
        writeln!(out, "{}: {text}", path.display())?;
        report.files.push(FileResult {
            file: path.to_string_lossy().into_owned(),
            passes,
            detail: text,
        });
    }
    let not_run = (files.len() - report.files.len()) as u64;
    report.interruption = Interruption::print(&mut out, not_run, "file")?;
    crate::json::write(json, &report);
    Ok(Status::broken_if(
        report.files.iter().any(|file| !file.passes),
    ))
}

#[derive(Default, Serialize)]
struct JsonReport {
    files: Vec<FileResult>,
    skipped: Vec<String>,
    #[serde(flatten)]
    interruption: Interruption,
}

#[derive(Serialize)]
struct FileResult {
    file: String,
    /// Whether the file now meets its expectations.
    passes: bool,
    detail: String,
}

/// Says that no plan was found that does `what`.
fn not_found(what: &str, budget: u64) -> String {
    if interrupt::requested() {
        return "left as it is: the search was interrupted".to_owned();
    }
    format!(
        "left as it is: no plan {what} (budget: {})",
        plural(budget, "plan")
    )
}

/// The inner error says why the file still fails.
fn renew_file(
    file: &PlanFile,
    path: &Path,
    args: &RenewArgs,
) -> Result<Result<String, String>, Error> {
    let (mut goal, mut others) = (None, Vec::new());
    let mut misses_points = false;
    for expected in &file.file.expect {
        let find =
            |name: &str| subject::find(name).ok_or_else(|| Error::UnknownMutant(name.to_owned()));
        let mutant = expected.mutant.as_deref().map(find).transpose()?;
        let Replayed {
            got,
            missed,
            is_refused,
            ..
        } = regress::verdict_of(file, mutant, expected.verdict);
        if is_refused {
            return Ok(Err(format!("left as it is: {got}")));
        }
        misses_points |= !missed.is_empty();
        match (mutant, expected.verdict) {
            (_, verdict) if got == verdict.to_string() || !missed.is_empty() => {
                others.push((mutant, verdict));
            }
            (Some(_), Verdict::Fail(invariant)) if goal.is_none() => {
                goal = Some((mutant, invariant));
            }
            // A known bug of a real program is like a seeded bug.
            (None, Verdict::Fail(invariant))
                if file.cluster.is_some() && !got.starts_with("fail") =>
            {
                goal = Some((None, invariant));
            }
            (Some(_), verdict @ Verdict::Fail(_)) => others.push((mutant, verdict)),
            // Another plan would hide what may be a real bug.
            (_, verdict) => {
                let on = mutant.map_or(file::subject(&file.file.plan), |mutant| mutant.name);
                return Ok(Err(format!(
                    "left as it is: on {on}, expected {verdict}, got {got}"
                )));
            }
        }
    }
    let reaches = &file.file.reaches;
    let budgets = subject::runner_for(file.cluster.as_ref(), None, identity).budgets();
    let budget = args.budget.unwrap_or(budgets.renew);
    let jobs = cli::jobs(args.jobs);
    if !reaches.is_empty() && (misses_points || goal.is_some()) {
        // The plan is not shrunk, which would keep the points and lose the rest of its situation.
        others.splice(
            0..0,
            goal.map(|(mutant, invariant)| (mutant, Verdict::Fail(invariant))),
        );
        let Some((tried, run)) = find(file, &others, budget, jobs) else {
            return Ok(Err(not_found("reaches its coverage points", budget)));
        };
        replace_plan(path, &run.resolved)?;
        return Ok(Ok(format!("renewed after {}", plural(tried, "plan"))));
    }
    let Some((mutant, invariant)) = goal else {
        // An earlier `renew` may have been killed just after its rename.
        sync_dir(parent_of(path)).map_err(Error::io("sync the directory of", path))?;
        return Ok(Ok("it meets its expectations".to_owned()));
    };
    let all = [&[(mutant, Verdict::Fail(invariant))], &others[..]].concat();
    let goal = Goal {
        mutant,
        invariant,
        others,
    };
    let Some((tried, failed)) = find(file, &all, budget, jobs) else {
        return Ok(Err(not_found(&format!("fails with {invariant}"), budget)));
    };
    let runner = subject::runner_for(file.cluster.as_ref(), mutant, |it| {
        it.expecting(Verdict::Fail(invariant))
    });
    let shrunk = smallest_with_progress(runner, &goal, failed, jobs, budgets.shrink_renewed);
    let plan = shrunk.report.resolved.clone();
    replace_plan(path, &plan)?;
    let (tried, steps) = (
        plural(tried, "plan"),
        plural(plan.steps.len() as u64, "step"),
    );
    Ok(Ok(format!(
        "renewed after {tried}; {steps}, {invariant}: {}",
        shrunk.report.detail()
    )))
}

/// The first plan that gives each verdict with its seeded bug, with the number of plans up to it.
fn find(
    file: &PlanFile,
    expected: &[(Option<&'static MutantInfo>, Verdict)],
    budget: u64,
    jobs: usize,
) -> Option<(u64, RunReport)> {
    let old = &file.file.plan;
    let reaches = &file.file.reaches;
    let try_plan = |number: u64| {
        let seed = number + 1;
        let new = || match &file.cluster {
            Some(cluster) => Some(cluster.plan_of_seed(seed / NEW_EVERY, old.disk.profile)),
            None => draw(&old.scenario, seed / NEW_EVERY, old.disk.profile, false).ok(),
        };
        let plan = (seed.is_multiple_of(NEW_EVERY) && reaches.is_empty())
            .then(new)
            .flatten();
        let plan = plan.unwrap_or_else(|| near(old, seed));
        let run = |plan: &Plan, &(mutant, verdict): &(_, Verdict)| {
            let runner =
                subject::runner_for(file.cluster.as_ref(), mutant, |it| it.expecting(verdict));
            let report = runner.run_with(plan, RunOptions::with_mutant(mutant));
            let is_reached =
                mutant.is_some() || regress::missed_points(reaches, &report).is_empty();
            (report.verdict == verdict && is_reached).then_some(report)
        };
        let report = run(&plan, &expected[0])?;
        let is_met = expected[1..]
            .iter()
            .all(|it| run(&report.resolved, it).is_some());
        is_met.then_some((seed, report))
    };
    let mut progress = Progress::new("plans", Some(budget));
    pool::in_order(
        jobs,
        budget,
        || !interrupt::requested(),
        try_plan,
        |_, found| {
            progress.advance(String::new);
            found.map_or(ControlFlow::Continue(()), ControlFlow::Break)
        },
    )
}
