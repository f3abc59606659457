//! `afterimage replay`: repeats one run, given by its seed or by a file with its plan.

pub mod explained;
mod perfetto;

use std::io::Write;
use std::path::{Path, PathBuf};

use afterimage_disk::disk::Profile;
use afterimage_sim::mutants::MutantInfo;
use afterimage_sim::plan::Plan;
use afterimage_sim::plan::seed_file::Expectation;
use afterimage_sim::report::RunReport;
use afterimage_sim::run::{Detail, SCENARIOS, run_fresh};
use afterimage_sim::verdict::{Invariant, Verdict};

use self::explained::{Explained, json_lines};
use crate::campaign::digest::hex;
use crate::campaign::summary::{GREEN, RED, YELLOW, grouped, seconds, styled};
use crate::campaign::{draw, options};
use crate::cli::{self, ReplayArgs};
use crate::clock::Stopwatch;
use crate::error::Error;
use crate::files::{self, DEFAULT_DIR};
use crate::json;
use crate::out::{Out, Sink, sinks};
use crate::page;
use crate::program;
use crate::seed::{PLAN, Seed, SeedOrFile};
use crate::status::Status;

/// A plan to run, and where it came from.
pub struct LoadedPlan {
    pub plan: Plan,
    pub seed: Seed,
    pub file: Option<PathBuf>,
    /// What the file says about itself. `expect` has the verdicts that it expects.
    pub about: String,
    pub expect: Vec<Expectation>,
}

pub fn replay(args: &ReplayArgs) -> Result<Status, Error> {
    if let (Some(crash), Some(into)) = (&args.crash, &args.into) {
        return program::replay(&args.seed_or_file, crash, into);
    }
    let mutant = cli::mutant(args.mutant.as_deref());
    let loaded = load(args)?;
    let ([json, history, page, events, perfetto], mut out) = sinks([
        ("--json", args.json.as_deref()),
        ("--history", args.history.as_deref()),
        ("--html", args.html.as_deref()),
        ("--events", args.events.as_deref()),
        ("--perfetto", args.perfetto.as_deref()),
    ])?;
    if loaded.file.is_none() {
        files::prepare_dir(Path::new(DEFAULT_DIR))?;
    }

    // The trace comes with what explains a failure.
    let mut options = options(mutant, Some(Detail::Story));
    options.history = history.is_some();
    let clock = Stopwatch::start();
    let report = run_fresh(&loaded.plan, options);
    let wall = clock.elapsed();

    if let (Some(sink), Some(history)) = (history, &report.history) {
        sink.write(history.to_string().as_bytes())?;
    }

    let detail = report.violation.as_ref().map(|v| v.detail.clone());
    let detail = detail.as_deref();
    let invariant = match report.verdict {
        Verdict::Fail(invariant) => Some(invariant),
        _ => None,
    };
    let written = if loaded.file.is_none() && invariant.is_some() {
        let (dir, detail) = (Path::new(DEFAULT_DIR), detail.unwrap_or(""));
        let file = files::write(dir, &report.resolved, mutant, report.verdict, detail)?;
        Some(file)
    } else {
        None
    };
    let command = match &written {
        // The plan in this file names the disks that it ran on.
        Some(file) => files::replay_command(file, args.mutant.as_deref()),
        None => same_command(args, &report.resolved),
    };
    let file = written.or_else(|| loaded.file.clone());
    let run = Explained::new(report, mutant, command);
    let report = &run.report;

    let trace = report.trace.as_deref().filter(|_| args.trace);
    print_trace(&mut out, trace)?;
    for line in run.text() {
        writeln!(out, "{line}")?;
    }
    let this = |expected: &&Expectation| expected.mutant == args.mutant;
    let expected = loaded.expect.iter().find(this).map(|e| e.verdict);
    print(&mut out, report, expected, &seconds(wall))?;
    let fails = |expected: &&Expectation| matches!(expected.verdict, Verdict::Fail(_));
    let planted = (loaded.expect.iter().find(fails)).and_then(|e| e.mutant.as_ref());
    if let (None, Some(mutant), Verdict::Pass) = (&args.mutant, planted, report.verdict) {
        writeln!(
            out,
            "  planted   nothing; the file shows a bug with --mutant {mutant}"
        )?;
    }
    if invariant.is_some() {
        writeln!(out, "  replay    {}", run.replay)?;
        if loaded.file.is_some() {
            // Another machine does not have this file. It can draw the plan of a seed itself.
            writeln!(out, "  anywhere  {}", packed(report, mutant)?)?;
        }
    }
    write_events(&run, page, events, perfetto)?;
    for (name, path) in [
        ("events", &args.events),
        ("perfetto", &args.perfetto),
        ("page", &args.html),
    ] {
        if let Some(path) = path {
            writeln!(out, "  {name:<10}{}", path.display())?;
        }
    }
    out.flush()?;
    json::write(
        json,
        &json::Replay {
            scenario: &report.resolved.scenario,
            seed: loaded.seed,
            verdict: report.verdict.to_string(),
            invariant: invariant.map(Invariant::name),
            digest: hex(report.digest),
            events: report.events,
            file: file.map(|file| file.to_string_lossy().into_owned()),
            detail,
            mutant: mutant.map(|mutant| mutant.name),
            simulated_s: json::micros(report.simulated_us),
            wall_s: json::seconds(wall),
        },
    )?;
    Ok(Status::of(report.verdict))
}

/// The command that was given, without its outputs.
fn same_command(args: &ReplayArgs, plan: &Plan) -> String {
    let what = match &args.seed_or_file {
        SeedOrFile::Seed(_) => format!("{:#x} --scenario {}", plan.seed, plan.scenario),
        SeedOrFile::File(path) => files::quoted(&path.to_string_lossy()),
        SeedOrFile::Packed(word) => files::shell_word(&format!("{PLAN}{word}")),
    };
    let mut command = format!("{} replay {what}", cli::called());
    for (option, value) in [("--mutant", &args.mutant), ("--profile", &args.profile)] {
        if let Some(value) = value {
            command += &format!(" {option} {value}");
        }
    }
    command
}

/// The run that was asked for, on disks of the profile that was asked for.
fn load(args: &ReplayArgs) -> Result<LoadedPlan, Error> {
    let mut loaded = load_plan(&args.seed_or_file, args.scenario.as_deref())?;
    if args.profile.is_some() {
        let profile = cli::profile(args.profile.as_deref());
        if loaded.plan.disk.profile != profile {
            // The expectations of a file are valid only for the disks that it names.
            loaded.expect.clear();
        }
        loaded.plan.disk.profile = profile;
    }
    Ok(loaded)
}

/// Writes all events of the run, in the forms that were asked for.
fn write_events(
    run: &Explained,
    page: Option<Sink>,
    events: Option<Sink>,
    perfetto: Option<Sink>,
) -> Result<(), Error> {
    if page.is_none() && events.is_none() && perfetto.is_none() {
        return Ok(());
    }
    let document = run.document();
    if let Some(sink) = events {
        sink.write(json_lines(&document).as_bytes())?;
    }
    if let Some(sink) = perfetto {
        sink.write(perfetto::of(&document).to_string().as_bytes())?;
    }
    if let Some(sink) = page {
        sink.write(page::of_run(run, &document)?.as_bytes())?;
    }
    Ok(())
}

pub fn load_plan(of: &SeedOrFile, scenario: Option<&str>) -> Result<LoadedPlan, Error> {
    match of {
        SeedOrFile::Seed(seed) => {
            let scenario = scenario.unwrap_or(SCENARIOS[0].name);
            Ok(LoadedPlan {
                plan: draw(scenario, seed.value(), Profile::default(), false)?,
                seed: seed.clone(),
                file: None,
                about: String::new(),
                expect: Vec::new(),
            })
        }
        SeedOrFile::File(_) | SeedOrFile::Packed(_) => {
            let (file, path) = match of {
                SeedOrFile::File(path) => (files::read(path)?, Some(path.clone())),
                SeedOrFile::Packed(word) => (files::unpack(word)?, None),
                SeedOrFile::Seed(_) => unreachable!("matched above"),
            };
            if let Some(asked) = scenario
                && asked != file.plan.scenario
            {
                return Err(Error::OtherScenario {
                    of: file.plan.scenario,
                    asked: asked.to_owned(),
                });
            }
            Ok(LoadedPlan {
                seed: Seed::Number(file.plan.seed),
                plan: file.plan,
                file: path,
                about: file.about,
                expect: file.expect,
            })
        }
    }
}

/// The command that contains the whole plan.
fn packed(report: &RunReport, mutant: Option<&'static MutantInfo>) -> Result<String, Error> {
    let detail = report.violation.as_ref().map_or("", |v| &v.detail);
    let plan = files::failing(&report.resolved, mutant, report.verdict, detail);
    files::packed_command(&plan, mutant.map(|mutant| mutant.name))
}

fn print_trace(out: &mut Out, trace: Option<&str>) -> Result<(), Error> {
    if let Some(trace) = trace {
        writeln!(out, "{}", trace.trim_end_matches('\n'))?;
    }
    Ok(())
}

/// Prints the result of the run.
fn print(
    out: &mut Out,
    report: &RunReport,
    expected: Option<Verdict>,
    took: &str,
) -> Result<(), Error> {
    let style = match report.verdict {
        Verdict::Pass => GREEN,
        Verdict::Fail(_) => RED,
        Verdict::Vacuous | Verdict::Nondeterministic => YELLOW,
    };
    let (scenario, seed) = (&report.resolved.scenario, report.resolved.seed);
    let verdict = styled(style, &report.verdict.to_string());
    writeln!(out, "{scenario} {seed:#x}: {verdict}")?;
    if let Some(violation) = &report.violation {
        writeln!(out, "  seen      {}", violation.detail)?;
    }
    if let Some(expected) = expected.filter(|expected| *expected != report.verdict) {
        writeln!(out, "  expected  {expected}, says the file")?;
    }
    writeln!(
        out,
        "  run       {} events, {}.{:03} s simulated in {took}",
        grouped(report.events),
        report.simulated_us / 1_000_000,
        report.simulated_us / 1_000 % 1_000,
    )?;
    writeln!(out, "  digest    {}", hex(report.digest))?;
    Ok(())
}
