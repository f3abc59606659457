//! `afterimage regress`: replays every seed file of a directory. A seed file has a plan that once
//! failed, and the verdicts expected now: on the engine itself, or with a *mutant* (a planted bug).

use std::io::Write;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use afterimage_disk::numbers::plural;
use afterimage_sim::mutants::{self, MutantInfo};
use afterimage_sim::plan::seed_file::SeedFile;
use afterimage_sim::run::{RunOptions, run_fresh};
use afterimage_sim::runner::pool;
use afterimage_sim::verdict::Verdict;
use serde::Serialize;

use super::file;
use crate::cli::{self, RegressArgs};
use crate::error::Error;
use crate::interrupt;
use crate::json;
use crate::out::progress::Progress;
use crate::out::style::{GREEN, RED, styled};
use crate::status::Status;

/// One expectation of one file.
struct Case<'a> {
    path: &'a Path,
    file: &'a SeedFile,
    mutant: Option<&'static MutantInfo>,
    expected: Verdict,
    is_last_of_file: bool,
}

pub fn regress(args: &RegressArgs) -> Result<Status, Error> {
    // Parse all files before running any, so that a malformed one is reported at once.
    let files = file::read_all(&args.dir)?;
    let cases = cases(&files)?;
    let (json, mut out) = args.json.open()?;

    let mut report = JsonReport::default();
    let mut progress = Progress::new("expectations", Some(cases.len() as u64));
    let mut missed = Vec::new();
    let write_error = pool::in_order(
        cli::jobs(args.jobs),
        cases.len() as u64,
        || !interrupt::requested(),
        |number| {
            let case = &cases[number as usize];
            run_fresh(&case.file.plan, RunOptions::with_mutant(case.mutant)).verdict
        },
        |number, got| {
            let case = &cases[number as usize];
            if got != case.expected {
                missed.push(case.missed(got));
            }
            progress.advance(|| format!(", {} failed", report.failures.len() + missed.len()));
            if !case.is_last_of_file {
                return ControlFlow::Continue(());
            }
            report.files += 1;
            report.passed += u64::from(missed.is_empty());
            let text = result_of_file(case, &missed);
            report.failures.append(&mut missed);
            match progress.suspend(|| writeln!(out, "{text}")) {
                Ok(()) => ControlFlow::Continue(()),
                Err(error) => ControlFlow::Break(error),
            }
        },
    );
    drop(progress);
    write_error.map_or(Ok(()), Err)?;

    writeln!(
        out,
        "{}: {} passed, {} failed",
        plural(report.files, "file"),
        report.passed,
        report.files - report.passed
    )?;
    out.flush()?;
    json::write(json, &report)?;
    Ok(Status::broken_if(!report.failures.is_empty()))
}

/// What `--json` writes.
#[derive(Default, Serialize)]
struct JsonReport {
    files: u64,
    /// Files whose expectations were all met.
    passed: u64,
    failures: Vec<Missed>,
}

#[derive(Serialize)]
struct Missed {
    file: String,
    /// `null` for the engine itself.
    mutant: Option<String>,
    expected: String,
    got: String,
}

impl Case<'_> {
    fn missed(&self, got: Verdict) -> Missed {
        Missed {
            file: self.path.to_string_lossy().into_owned(),
            mutant: self.mutant.map(|mutant| mutant.name.to_owned()),
            expected: self.expected.to_string(),
            got: got.to_string(),
        }
    }
}

fn result_of_file(case: &Case, missed: &[Missed]) -> String {
    if missed.is_empty() {
        return format!("{}   {}", styled(GREEN, "ok"), case.path.display());
    }
    let mut text = format!("{} {}", styled(RED, "FAIL"), case.path.display());
    for missed in missed {
        let on = missed.mutant.as_deref().unwrap_or("the engine");
        text += &format!(
            "\n     on {on}: expected {}, got {}\n     {}",
            missed.expected,
            missed.got,
            cli::replay_command(case.path, missed.mutant.as_deref()),
        );
    }
    text
}

fn cases(files: &[(PathBuf, SeedFile)]) -> Result<Vec<Case<'_>>, Error> {
    let mut cases = Vec::new();
    for (path, file) in files {
        let find_mutant = |name: &str| {
            let unknown = format!("unknown mutant `{name}`; see `list mutants`");
            mutants::find(name).ok_or_else(|| Error::in_file(path, unknown))
        };
        assert!(!file.expect.is_empty(), "a seed file expects something");
        for (i, expectation) in file.expect.iter().enumerate() {
            cases.push(Case {
                path,
                file,
                mutant: expectation.mutant.as_deref().map(find_mutant).transpose()?,
                expected: expectation.verdict,
                is_last_of_file: i + 1 == file.expect.len(),
            });
        }
    }
    Ok(cases)
}
