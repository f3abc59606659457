//! Shows the progress of `test` and `explore`, writes their reports, and saves the files to which
//! those refer.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use afterimage_disk::explain::GapClass;
use afterimage_disk::lines::safe_for_logs;
use afterimage_disk::numbers::grouped;
use afterimage_recorder::recording::Recording;
use afterimage_recorder::{
    Inputs, ReplayCommand, Runner, Stage, TestError, TestOutcome, TestReport, TestResult,
    TextOptions, Trouble,
};
use xxhash_rust::xxh3::xxh3_64;

use super::junit::{SUITE, write_junit};
use super::resume::{Definition, ResumeFile};
use super::{faults, if_saved, page, save_under_own_name};
use crate::cli::{self, CrashCheckArgs, SearchArgs};
use crate::error::Error;
use crate::files::{self, DEFAULT_DIR};
use crate::interrupt;
use crate::junit::Junit;
use crate::out::progress::Progress;
use crate::out::{Out, Sink, delivered, privacy, sinks, style};
use crate::status::Status;
use crate::tested_build::{Build, WithBuild};

/// Where the results go.
pub(super) struct Outputs {
    json: Option<Sink>,
    junit: Option<Junit>,
    page: Option<Sink>,
    out: Out,
}

impl Outputs {
    pub fn open(args: &SearchArgs) -> Result<Self, Error> {
        privacy::note_secret();
        // The default is made only when needed, so that a test can run in a read-only directory.
        if args.out != Path::new(DEFAULT_DIR) {
            files::prepare_dir(&args.out)?;
        }
        let ([json, junit, page], out) = sinks([&args.json.path, &args.junit.path, &args.html])?;
        Ok(Outputs {
            json,
            junit: junit.map(Junit::new),
            page,
            out,
        })
    }

    /// For a test that ends without a report. CI must not show the results of an earlier run.
    pub fn give_up(self, why: &str) {
        if let Some(mut junit) = self.junit {
            junit.add_gap(SUITE, why);
            junit.write(0.0);
        }
    }
}

/// Saves the recording if it has no file yet, and returns its path.
type EnsureSaved<'a> = &'a dyn Fn() -> Result<PathBuf, Error>;

pub(super) struct Reporter<'a> {
    pub recording: &'a Recording,
    pub args: &'a SearchArgs,
    pub checks: &'a CrashCheckArgs,
    /// What must be the same for `--resume`.
    pub options: &'a Definition,
    pub earlier: Option<&'a ResumeFile>,
}

impl Reporter<'_> {
    /// Searches the crashes of the recording, and reports what was found.
    pub fn run(
        &self,
        runner: Runner<'_>,
        mut outputs: Outputs,
        ensure_saved: EnsureSaved<'_>,
    ) -> Result<Status, Error> {
        let (recording, args) = (self.recording, self.args);
        let files = args.shard.map(|_| self.options.files()).transpose()?;
        let mut build = files.map(Build::of_files);
        let earlier = self.earlier.map(|file| file.search_of(recording));
        let runner = runner.resume(earlier.transpose()?.unwrap_or_default());
        let inputs = Arc::new(Inputs::default());
        let runner = runner.watch_inputs(inputs.clone());
        let searched = runner.search(recording, &progress_line(recording));
        let (mut result, fault_runs) = match searched {
            Ok(searched) => searched,
            Err(TestError::Trouble(trouble @ Trouble::Flaky(_))) => {
                crate::out::print_error(&format!("{trouble}{}", self.remedy_for_clashes()));
                outputs.give_up(&trouble.to_string());
                return Ok(Status::Unproven);
            }
            Err(TestError::Trouble(trouble @ Trouble::WritesOutside { .. })) => {
                crate::out::print_error(&format!("the test has no verdict: {trouble}"));
                outputs.give_up(&trouble.to_string());
                return Ok(Status::Unproven);
            }
            Err(trouble) => return Err(Error::Other(trouble.to_string())),
        };
        if let Some(build) = &mut build {
            build.add_inputs(&inputs)?;
        }
        result.report.shard = args.shard; // `merge` takes even `--shard 0/1`
        result.report.notes.extend(self.options.note());
        result.report.interrupted = interrupt::requested();
        if result.report.interrupted {
            result.report.leave_out(
                GapClass::Sampled,
                "the rest of the search, which a signal interrupted",
            );
        }
        self.save(&mut result, &inputs, ensure_saved);
        faults::save(&mut result.report, &fault_runs, &args.out);
        let report = &result.report;
        write!(
            outputs.out,
            "{}",
            text_options(args.verbose, &replay_command).render(report)
        )?;
        let mut print = |line: String| writeln!(outputs.out, "{}", safe_for_logs(&line));
        if let Some(file) = &report.output_file {
            print(format!("The check's whole output: {file}"))?;
        }
        if let Some(file) = &report.resume_file {
            print(format!(
                "To continue the search, add: --resume {}",
                cli::shell_path(file)
            ))?;
        }
        if let Some(file) = report.recording_file.as_ref().filter(|_| args.verbose) {
            print(format!("Recording: {file}"))?;
        }
        if let (Some(page), Some(path)) = (outputs.page, &args.html)
            && delivered(page::of_program(&result)).is_some_and(|html| page.write(html.as_bytes()))
        {
            print(format!("HTML report: {}", path.display()))?;
        }
        outputs.out.flush()?;
        let build = build.as_ref();
        crate::json::write(outputs.json, &WithBuild { report, build });
        if let Some(junit) = outputs.junit {
            write_junit(junit, report, &replay_command, args.require_complete);
        }
        Ok(status(&result.report, args.require_complete))
    }

    /// Saves the recordings that the findings refer to, and what it takes to resume the search.
    fn save(&self, result: &mut TestResult<'_>, inputs: &Inputs, ensure_saved: EnsureSaved<'_>) {
        let (report, recovery) = (&mut result.report, result.found.second.failed.as_ref());
        let mut later_saves = report.later_saves.iter();
        let has_findings = !result.found.explained.findings.is_empty()
            || recovery.is_some()
            || later_saves.any(|later| !later.findings.is_empty());
        let Some(file) = (has_findings || !report.complete)
            .then(ensure_saved)
            .and_then(if_saved)
        else {
            return;
        };
        let text = |file: PathBuf| file.display().to_string();
        // It is not noted as the user's own: its command may be that of a stranger's recording.
        let stem = file.with_extension("recovery");
        let recovery = recovery.map(|it| save_under_own_name(&it.recording, &stem));
        report.recovery_file = recovery.and_then(if_saved).map(text);
        if !result.whole_output.is_empty() {
            // Another check of the same recording must not replace it.
            let path =
                file.with_extension(format!("{:08x}.log", xxh3_64(&result.whole_output) as u32));
            match Sink::file(&path) {
                Ok(sink) => {
                    report.output_file = sink.write(&result.whole_output).then(|| text(path));
                }
                Err(error) => {
                    crate::out::print_error(&format!("the check's output was not kept: {error}"));
                }
            }
        }
        if let Some(search) = result.resume.take().filter(|_| !report.complete) {
            let (options, args) = (self.options, self.args);
            let saved = ResumeFile::dependencies(self.earlier, inputs, options, args).and_then(
                |dependencies| {
                    ResumeFile::save(
                        search,
                        dependencies,
                        self.recording,
                        &file,
                        options,
                        &args.out,
                    )
                },
            );
            match saved {
                Ok(path) => report.resume_file = Some(text(path)),
                // The verdict stands without it.
                Err(error) => {
                    crate::out::print_error(&format!(
                        "the incomplete search was not kept: {error}"
                    ));
                }
            }
        }
        report.recording_file = Some(text(file));
    }

    /// For a flaky check: the options that were not given, and keep parallel checks apart.
    fn remedy_for_clashes(&self) -> String {
        let mut text = String::new();
        if cli::jobs(self.args.jobs) > 1 {
            text += ". If parallel checks share a file, put $AFTERIMAGE_JOB into its name";
            if !self.checks.private_network {
                text += "; if they share a port, pass --private-network";
            }
        }
        text
    }
}

pub fn text_options(is_verbose: bool, replay: ReplayCommand<'_>) -> TextOptions<'_> {
    TextOptions {
        is_verbose,
        more: "--verbose",
        paint: style::emphasized,
        replay,
    }
}

pub fn status(report: &TestReport, require_complete: bool) -> Status {
    match report.outcome(require_complete) {
        TestOutcome::Passed => Status::Ok,
        TestOutcome::Failed => Status::Broken,
        _ => Status::Unproven,
    }
}

fn progress_line(recording: &Recording) -> impl Fn(Stage<'_>) + Sync {
    let lines = Mutex::new((None, None));
    let total = grouped(recording.events.len() as u64);
    move |stage| {
        let (checks, faults) = &mut *lines.lock().unwrap_or_else(PoisonError::into_inner);
        match stage {
            Stage::Crashes(done) => {
                let line = checks.get_or_insert_with(|| Progress::new("checks", None));
                line.set_done(done.checks, || {
                    let (pass, current) = (done.pass, grouped(done.events as u64));
                    // Failures become findings only at the end, when those with one fix are joined.
                    let found = if done.findings > 0 {
                        ", failures found"
                    } else {
                        ""
                    };
                    format!(", pass {pass}, event {current} of {total}{found}")
                });
            }
            Stage::Faults { tried, all } => {
                *checks = None;
                let line = faults.get_or_insert_with(|| Progress::new("faults", Some(all)));
                line.set_done(tried, String::new);
            }
        }
    }
}

/// The command that writes out the files of a crash, if its recording was saved.
pub fn replay_command(file: Option<&str>, crash: &str) -> Option<String> {
    let (program, file) = (cli::program_name(), cli::shell_path(file?));
    Some(format!(
        "{program} replay {file} --crash {} --into DIR",
        cli::shell_word(crash)
    ))
}
