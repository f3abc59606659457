//! Shows the progress of `test` and `explore`, writes their reports, and saves the files to which
//! those refer.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use afterimage_disk::explain::{Crash, Finding, Kind};
use afterimage_disk::lines::safe_for_logs;
use afterimage_disk::numbers::grouped;
use afterimage_recorder::__private::{Runner, Stage};
use afterimage_recorder::recording::Recording;
use afterimage_recorder::{Outcome, TestError, TestReport, TestResult, Trouble};

use super::resume::{Definition, ResumeFile};
use super::{faults, if_saved, save_under_own_name};
use crate::cli::{self, SearchArgs};
use crate::error::Error;
use crate::interrupt;
use crate::out::progress::Progress;
use crate::out::{Out, Sink, sinks};
use crate::page::{self, Commands};
use crate::status::Status;

/// Where the results go.
pub(super) struct Outputs {
    json: Option<Sink>,
    page: Option<Sink>,
    out: Out,
}

impl Outputs {
    pub fn open(args: &SearchArgs) -> Result<Self, Error> {
        let ([json, page], out) = sinks([
            ("--json", args.json.path.as_deref()),
            ("--html", args.html.as_deref()),
        ])?;
        Ok(Outputs { json, page, out })
    }
}

/// Saves the recording if it has no file yet, and returns its path.
type EnsureSaved<'a> = &'a dyn Fn() -> Result<PathBuf, Error>;

pub(super) struct Reporter<'a> {
    pub recording: &'a Recording,
    pub args: &'a SearchArgs,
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
        let earlier = self.earlier.map(|file| file.search_of(recording));
        let runner = runner.resume(earlier.transpose()?.unwrap_or_default());
        let searched = runner.search(recording, &progress_line(recording));
        let (mut result, fault_runs) = match searched {
            Ok(searched) => searched,
            Err(TestError::Trouble(trouble @ Trouble::Flaky(_))) => {
                crate::error::print(&trouble.to_string());
                return Ok(Status::Unproven);
            }
            Err(trouble) => return Err(Error::Other(trouble.to_string())),
        };
        result.report.shard = args.shard; // `merge` takes even `--shard 0/1`
        result.report.notes.extend(self.options.note());
        result.report.interrupted = interrupt::requested();
        write!(outputs.out, "{result}")?;
        // Failures on the chosen filesystem, and those that only POSIX permits. The latter are
        // reported, but do not change the exit status.
        let (on_profile, posix_only) = result.findings();
        // The crash that comes first in the report, which begins with the missing syncs.
        let first_crash = |findings: &[Finding]| {
            let missing_sync = findings.iter().find(|f| f.kind == Kind::MissingSync);
            Some(missing_sync.or(findings.first())?.crash.clone())
        };
        let mut commands = Commands::default();
        let crash = first_crash(&on_profile).or_else(|| first_crash(&posix_only));
        let needs_file = crash.is_some() || result.found.second.failed.is_some();
        let file = needs_file.then(ensure_saved).and_then(if_saved);
        result.report.recording_file = file.as_ref().map(|file| file.display().to_string());
        if let (Some(crash), Some(file)) = (crash, &file) {
            let replay = replay_command(file);
            let what = "To write out the files of the first finding";
            print_replay(&mut outputs.out, what, &replay, &crash)?;
            commands.replay = Some(replay);
        }
        // With `--depth 2`, the check's own recovery is recorded and crashed too. Such a crash refers
        // to that second recording, so it needs a file of its own.
        if let Some(recovery) = &result.found.second.failed
            && let Some(first) = recovery.explained.findings.first()
            && let Some(stem) = file.as_ref().map(|file| file.with_extension("recovery"))
            // It is not noted as the user's own: its command may be that of a stranger's recording.
            && let Some(file) = if_saved(save_under_own_name(&recovery.recording, &stem))
        {
            let replay = replay_command(&file);
            let what = "To write out the files after the second power cut";
            print_replay(&mut outputs.out, what, &replay, &first.crash)?;
            commands.replay_recovery = Some(replay);
        }
        if !result.report.complete
            && let Err(error) = self.keep(&mut result, file, ensure_saved, &mut outputs.out)
        {
            // The verdict stands without it.
            crate::error::print(&format!("the incomplete search was not kept: {error}"));
        }
        faults::save(&mut result.report, &fault_runs, &mut outputs.out)?;
        if let (Some(page), Some(path)) = (outputs.page, &args.html) {
            commands.again = cli::command_line();
            page.write(page::of_program(&result, &commands)?.as_bytes())?;
            writeln!(outputs.out, "HTML report:\n  {}", path.display())?;
        }
        outputs.out.flush()?;
        crate::json::write(outputs.json, &result.report)?;
        Ok(status(&result.report, args.require_complete))
    }

    /// Saves what it takes to go on with an incomplete search. `file`: the recording's, if known.
    fn keep(
        &self,
        result: &mut TestResult<'_>,
        file: Option<PathBuf>,
        ensure_saved: EnsureSaved<'_>,
        out: &mut Out,
    ) -> Result<(), Error> {
        let file = file.map_or_else(ensure_saved, Ok)?;
        result.report.recording_file = Some(file.display().to_string());
        let (what, how) = match result.resume.take() {
            Some(search) => {
                let path = ResumeFile::save(search, self.recording, &file, self.options)?;
                let path = path.display().to_string();
                let option = format!("--resume {}", cli::shell_path(&path));
                result.report.resume_file = Some(path);
                ("To search on from here, repeat the command with", option)
            }
            None => ("The recording, for `explore`", file.display().to_string()),
        };
        writeln!(out, "{what}:\n  {}", safe_for_logs(&how))?;
        Ok(())
    }
}

pub fn status(report: &TestReport, require_complete: bool) -> Status {
    match report.outcome(require_complete) {
        Outcome::Passed => Status::Ok,
        Outcome::Failed => Status::Broken,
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
                    let found = match done.findings {
                        0 => String::new(),
                        found => format!(", {found} found"),
                    };
                    format!(", pass {pass}, operation {current} of {total}{found}")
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

/// The start of the `replay` command for a recording. `print_replay` adds `--crash` and `--into`.
pub(super) fn replay_command(file: &Path) -> String {
    let file = cli::shell_path(&file.to_string_lossy());
    format!("{} replay {file}", cli::program_name())
}

fn print_replay(out: &mut Out, what: &str, replay: &str, crash: &Crash) -> Result<(), Error> {
    let command = safe_for_logs(&format!("{replay} --crash {crash} --into DIR"));
    writeln!(out, "{what}:\n  {command}")?;
    Ok(())
}
