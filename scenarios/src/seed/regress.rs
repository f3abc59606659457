//! `afterimage regress`: replays every seed file of a directory. A seed file has a plan that once
//! failed, and the verdicts expected now: on the engine itself, or with a *mutant* (a planted bug).

use std::io::Write;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use afterimage_cluster::Gaps;
use afterimage_disk::numbers::plural;
use afterimage_sim::execute::{note_failure, pool};
use afterimage_sim::mutants::MutantInfo;
use afterimage_sim::plan::{Plan, SeedFile};
use afterimage_sim::report::{IdleStep, RunReport, idle_steps, require_effects};
use afterimage_sim::run::{Detail, RunOptions};
use afterimage_sim::verdict::Verdict;
use serde::Serialize;

use super::file::{self, PlanFile};
use crate::cli::{self, RegressArgs};
use crate::clock::Stopwatch;
use crate::cluster::stored::Images;
use crate::error::Error;
use crate::interrupt::{self, Interruption};
use crate::junit::{self, Junit};
use crate::out::progress::Progress;
use crate::out::sinks;
use crate::out::style::{GREEN, RED, styled};
use crate::status::Status;
use crate::{json, subject};

const SUITE: &str = "regress";

/// One expectation of one file.
struct Case<'a> {
    path: &'a Path,
    file: &'a PlanFile,
    mutant: Option<&'static MutantInfo>,
    expected: Verdict,
    is_last_of_file: bool,
}

pub fn regress(args: &RegressArgs) -> Result<Status, Error> {
    // Parse all files before running any, so that a malformed one is reported at once.
    let listing = file::list(&args.dir)?;
    let read = |path: PathBuf| {
        file::read(&path, None, args.trust.consent(), Images::Present).map(|file| (path, file))
    };
    let files = listing
        .plans
        .into_iter()
        .map(read)
        .collect::<Result<Vec<_>, _>>()?;
    let cases = cases(&files)?;
    let ([json, junit], mut out) = sinks([&args.json.path, &args.junit.path])?;
    let mut junit = junit.map(Junit::new);
    let clock = Stopwatch::start();

    let mut report = JsonReport {
        skipped: file::print_skipped(&mut out, &listing.skipped)?,
        ..JsonReport::default()
    };
    let mut progress = Progress::new("expectations", Some(cases.len() as u64));
    let (mut missed, mut idle) = (Vec::new(), Vec::new());
    let write_error = pool::in_order(
        cli::jobs(args.jobs),
        cases.len() as u64,
        || !interrupt::requested(),
        |number| cases[number as usize].run(),
        |number, replayed| {
            let case = &cases[number as usize];
            idle.extend(replayed.idle.into_iter().map(|step| case.idle(step)));
            if replayed.got != case.expected.to_string() {
                missed.push(case.missed(replayed.got, replayed.missed));
            }
            progress.advance(|| format!(", {} failed", report.failures.len() + missed.len()));
            if !case.is_last_of_file {
                return ControlFlow::Continue(());
            }
            report.files += 1;
            if !missed.is_empty() {
                note_failure();
            }
            report.passed += u64::from(missed.is_empty());
            let mut text = result_of_file(case, &missed, &idle);
            text.extend(replayed.gaps.iter().map(|it| format!("\n     {it}")));
            add_file(&mut junit, case.path, &missed, &text);
            report.idle_steps.append(&mut idle);
            report.failures.append(&mut missed);
            match progress.suspend(|| writeln!(out, "{text}")) {
                Ok(()) => ControlFlow::Continue(()),
                Err(error) => ControlFlow::Break(error),
            }
        },
    );
    drop(progress);
    write_error.map_or(Ok(()), Err)?;
    // A signal between two expectations of a file must not hide that the first one failed.
    if !missed.is_empty() {
        let mut ends = cases.iter().filter(|case| case.is_last_of_file);
        let case = ends
            .nth(report.files as usize)
            .expect("its file is unfinished");
        let text = result_of_file(case, &missed, &idle);
        add_file(&mut junit, case.path, &missed, &text);
        writeln!(out, "{text}")?;
        report.files += 1;
        report.failures.append(&mut missed);
    }

    let skipped = match report.skipped.len() {
        0 => String::new(),
        count => format!("; {count} more skipped"),
    };
    writeln!(
        out,
        "{}: {} passed, {} failed{skipped}",
        plural(report.files, "file"),
        report.passed,
        report.files - report.passed
    )?;
    report.interruption = Interruption::print(&mut out, files.len() as u64 - report.files, "file")?;
    json::write(json, &report);
    if let Some(mut junit) = junit {
        for path in &report.skipped {
            junit.add(SUITE, path, junit::skipped("not a seed file or a plan"));
        }
        report.interruption.add_to(&mut junit, SUITE);
        junit.write(json::seconds(clock.elapsed()));
    }
    Ok(Status::broken_if(!report.failures.is_empty()))
}

fn add_file(junit: &mut Option<Junit>, path: &Path, missed: &[Missed], shown: &str) {
    let Some(junit) = junit else { return };
    let status = missed.first().map_or_else(junit::passed, |first| {
        let message = format!("expected {}, got {}", first.expected, first.got);
        junit::failure("unexpected verdict", &message, shown)
    });
    junit.add(SUITE, &path.to_string_lossy(), status);
}

/// What `--json` writes.
#[derive(Default, Serialize)]
struct JsonReport {
    files: u64,
    /// Files whose expectations were all met.
    passed: u64,
    failures: Vec<Missed>,
    /// What the directory has besides seed files.
    skipped: Vec<String>,
    idle_steps: Vec<IdleStepOfFile>,
    #[serde(flatten)]
    interruption: Interruption,
}

#[derive(Serialize)]
struct IdleStepOfFile {
    file: String,
    mutant: Option<&'static str>,
    #[serde(flatten)]
    step: IdleStep,
}

#[derive(Serialize)]
struct Missed {
    file: String,
    /// `null` for the engine itself.
    mutant: Option<String>,
    expected: String,
    got: String,
    unreached: Vec<String>,
}

pub(super) struct Replayed {
    /// The name of the verdict, so that a run outside the fault model meets no expectation by accident.
    pub got: String,
    /// The required coverage points that a run without a violation has not reached.
    pub missed: Vec<String>,
    pub is_refused: bool,
    idle: Vec<IdleStep>,
    gaps: Vec<String>,
}

pub(super) fn verdict_of(
    file: &PlanFile,
    mutant: Option<&'static MutantInfo>,
    expected: Verdict,
) -> Replayed {
    let run = |plan: &Plan| {
        let mut options = RunOptions::with_mutant(mutant);
        // Only a traced run knows its idle steps, and a run that fails has none.
        if !matches!(expected, Verdict::Fail(_)) {
            options = options.traced(Detail::Story);
        }
        let runner =
            subject::runner_for(file.cluster.as_ref(), mutant, |it| it.expecting(expected));
        let mut report = runner.run_bounded(plan, options, |_| {});
        if file.is_hand_written {
            require_effects(&mut report);
        }
        report
    };
    let plan = &file.file.plan;
    let mut report = run(plan);
    let gaps = Gaps::rule_on_replay(&mut report, file.is_hand_written);
    let missed = missed_points(&file.file.reaches, &report);
    let must_be_outside = file.file.reaches.iter().any(|it| it == "unnoticed-loss");
    let got = match report.verdict {
        _ if let Some(refusal) = &report.refusal => {
            format!("no verdict, since {}", refusal.with_log())
        }
        _ if let Some(gap) = gaps.blind().next() => format!("no verdict, since {}", gap.text),
        Verdict::Pass if mutant.is_none() && !missed.is_empty() => Verdict::Vacuous.to_string(),
        Verdict::Vacuous if must_be_outside => match report.outside_fault_model() {
            Some(_) => Verdict::Vacuous.to_string(),
            None => "no loss outside the fault model".to_owned(),
        },
        _ => report.verdict_name(),
    };
    let missed = if mutant.is_none() && report.violation.is_none() {
        missed
    } else {
        Vec::new()
    };
    Replayed {
        got,
        missed,
        is_refused: report.refusal.is_some() || gaps.blind().next().is_some(),
        idle: idle_steps(&report),
        gaps: gaps.rows_of_replay().collect(),
    }
}

pub(super) fn missed_points(required: &[String], run: &RunReport) -> Vec<String> {
    let mut reached = run.points();
    reached.extend(&run.branches);
    required
        .iter()
        .filter(|it| !reached.contains(it.as_str()))
        .cloned()
        .collect()
}

impl Case<'_> {
    fn run(&self) -> Replayed {
        verdict_of(self.file, self.mutant, self.expected)
    }

    fn idle(&self, step: IdleStep) -> IdleStepOfFile {
        IdleStepOfFile {
            file: self.path.to_string_lossy().into_owned(),
            mutant: self.mutant.map(|mutant| mutant.name),
            step,
        }
    }

    fn missed(&self, got: String, unreached: Vec<String>) -> Missed {
        Missed {
            file: self.path.to_string_lossy().into_owned(),
            mutant: self.mutant.map(|mutant| mutant.name.to_owned()),
            expected: self.expected.to_string(),
            got,
            unreached,
        }
    }
}

fn result_of_file(case: &Case, missed: &[Missed], idle: &[IdleStepOfFile]) -> String {
    let mut text = if missed.is_empty() {
        format!("{}   {}", styled(GREEN, "ok"), case.path.display())
    } else {
        format!("{} {}", styled(RED, "FAIL"), case.path.display())
    };
    // A file whose seeded bug or coverage points show that it still tests something needs no remark.
    // The only points of programs are their faults, which happen also when they are badly aimed.
    let SeedFile {
        expect, reaches, ..
    } = &case.file.file;
    let is_proven = missed.is_empty()
        && (!reaches.is_empty() && case.file.cluster.is_none()
            || expect
                .iter()
                .any(|it| matches!(it.verdict, Verdict::Fail(_))));
    for IdleStepOfFile { mutant, step, .. } in idle.iter().filter(|_| !is_proven) {
        let with = mutant.map_or(String::new(), |mutant| format!("with {mutant}, "));
        text += &format!("\n     {with}{step}");
    }
    for missed in missed {
        for point in &missed.unreached {
            text += &format!("\n     the run does not reach `{}`", point.escape_debug());
        }
        let on = missed
            .mutant
            .as_deref()
            .unwrap_or(file::subject(&case.file.file.plan));
        text += &format!(
            "\n     on {on}: expected {}, got {}\n     {}",
            missed.expected,
            missed.got,
            cli::replay_command(case.path, missed.mutant.as_deref()),
        );
    }
    let has_lost_its_bug = |it: &Missed| {
        !it.unreached.is_empty() || (it.mutant.is_some() && it.expected.starts_with("fail"))
    };
    if !missed.is_empty() && missed.iter().all(has_lost_its_bug) {
        let file = cli::shell_path(&case.path.to_string_lossy());
        let renew = format!("{} renew {file}", cli::program_name());
        text += &format!("\n     to find a plan nearby that meets the expectations: {renew}");
    }
    text
}

fn cases(files: &[(PathBuf, PlanFile)]) -> Result<Vec<Case<'_>>, Error> {
    let mut cases = Vec::new();
    for (path, file) in files {
        let find_mutant = |name: &str| {
            let unknown = format!("unknown mutant `{name}`; see `list mutants`");
            subject::find(name).ok_or_else(|| Error::in_file(path, unknown))
        };
        let expect = &file.file.expect;
        assert!(!expect.is_empty(), "a seed file expects something");
        for (i, expectation) in expect.iter().enumerate() {
            cases.push(Case {
                path,
                file,
                mutant: expectation.mutant.as_deref().map(find_mutant).transpose()?,
                expected: expectation.verdict,
                is_last_of_file: i + 1 == expect.len(),
            });
        }
    }
    Ok(cases)
}
