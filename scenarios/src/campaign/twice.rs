//! `afterimage run --twice`, the determinism check: after each run, the campaign calls [`compare`],
//! which repeats the seed in a child process. The child runs [`again`].

use std::convert::identity;
use std::io::{self, Write};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use afterimage_sim::execute::{Difference, SeedRun, fingerprint};
use afterimage_sim::mutants::MutantInfo;
use afterimage_sim::plan::{Heal, Plan};
use afterimage_sim::run::{Detail, RunOptions};
use afterimage_sim::verdict::Verdict;

use crate::cli::{AgainArgs, Consent};
use crate::error::Error;
use crate::out::Out;
use crate::seed::file;
use crate::seed::load::{draw, load_plan};
use crate::status::Status;
use crate::{cluster, subject};

/// The running executable. Its usual path is not used, because a rebuild may have replaced it.
const CURRENT_EXE: &str = "/proc/self/exe";

/// Runs the seed again in a fresh process. Returns `None` if it matches `run`.
///
/// State that leaks from one run to the next (a counter, a hasher's keys) makes a run depend on
/// those before it. In a fresh process there are none before it, so the leak shows up as a
/// difference. That is why each seed gets a process of its own.
pub fn compare(
    plan: &Plan,
    mutant: Option<&'static MutantInfo>,
    run: &SeedRun,
) -> Result<Option<Difference>, Error> {
    let whole = run.is_of_a_search.then(|| file::pack(plan));
    let whole = whole.transpose()?;
    let again = |trace: Option<Detail>| {
        let mut options = Vec::from_iter(trace.map(|_| "--trace"));
        options.extend(whole.iter().flat_map(|whole| ["--plan", whole]));
        second_process(plan, mutant, &options)
    };
    let compared = run.runner.compare(plan, &run.report, again);
    compared.map_err(|what| Error::SecondProcess {
        scenario: plan.scenario.clone(),
        seed: plan.seed,
        what,
    })
}

/// Runs `afterimage again` (see [`again`]) with arguments that make it generate the same plan.
/// Returns the child's fingerprint and its trace, which is empty unless `options` has `--trace`.
fn second_process(
    plan: &Plan,
    mutant: Option<&'static MutantInfo>,
    options: &[&str],
) -> Result<(String, String), String> {
    let mut command = Command::new(CURRENT_EXE);
    match &plan.cluster_file {
        Some(file) => command
            .args(["again", "--cluster"])
            .arg(Path::new(".").join(&file.path)),
        None => command.args(["again", "--scenario", &plan.scenario]),
    };
    command
        .arg("--seed")
        .arg(plan.seed.to_string())
        .args(["--profile", plan.disk.profile.name])
        .args(options)
        .stdin(Stdio::null())
        // Ctrl-C in the terminal must reach only the parent, so that a seed under way is finished.
        .process_group(0);
    if let Some(mutant) = mutant {
        command.args(["--mutant", mutant.name]);
    }
    // Only plans that were drawn with `--unbounded` heal no member at the end.
    if plan.cluster.heal == Heal::Nobody {
        command.arg("--unbounded");
    }
    let io = |error: io::Error| format!("it cannot be started: {error}");
    let mut output = command.output().map_err(io)?;
    // Slurm sends SIGTERM to every process of a job. The seed under way is still to be finished.
    if output.status.signal() == Some(signal_hook::consts::SIGTERM) {
        output = command.output().map_err(io)?;
    }
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        return Err(format!("it ended with {}: {stderr}", output.status));
    }
    let text = String::from_utf8(output.stdout).map_err(|error| error.to_string())?;
    let (line, trace) = text.split_once('\n').unwrap_or((&text, ""));
    let verdict = line.split(' ').next().unwrap_or_default();
    if verdict.parse::<Verdict>().is_err() {
        return Err(format!("it answered `{line}`"));
    }
    Ok((line.to_owned(), trace.to_owned()))
}

/// The second process: runs one seed, and prints its fingerprint and, with `--trace`, its trace.
pub fn again(args: &AgainArgs) -> Result<Status, Error> {
    let profile = args.profile.unwrap_or_default();
    let scenario = args.scenario.as_deref().unwrap_or_default();
    let load = |file: &PathBuf| cluster::load(file, Consent::Trusted);
    let cluster = args.cluster.as_ref().map(load).transpose()?;
    let plan = match (&args.plan, &cluster) {
        (Some(whole), _) => load_plan(whole, None, None, &Default::default())?.plan,
        (None, Some(cluster)) => cluster.plan_of_seed(args.seed, profile),
        (None, None) => draw(scenario, args.seed, profile, args.unbounded)?,
    };
    let mut options = RunOptions::with_mutant(args.mutant);
    options.trace = args.trace.then_some(Detail::Everything);
    let runner = subject::runner_for(cluster.as_ref(), args.mutant, identity);
    let report = runner.run_with(&plan, options);
    let mut out = Out::stdout();
    writeln!(out, "{}", fingerprint(&report))?;
    if let Some(trace) = &report.trace {
        out.write_all(trace.as_bytes())?;
    }
    out.flush()?;
    // The verdict does not matter here: it is in the fingerprint.
    Ok(Status::Ok)
}
