//! What `test` and `explore` do once they have a recording: search it, and write the reports.

use std::ffi::OsString;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;

use afterimage_disk::disk::Profile;
use afterimage_disk::explain::{Crash, Finding, Kind, Options};
use afterimage_disk::lines::safe_for_logs;
use afterimage_disk::numbers::grouped;
use afterimage_disk::shard::Shard;
use afterimage_recorder::recording::Recording;
use afterimage_recorder::{
    Check, Checking, Comparison, Explore, FaultSearch, Outcome, Program, Resume, TestError,
    TestReport, TestResult, Trouble,
};
use afterimage_sim::explore::Level;

use super::resume::{Definition, ResumeFile};
use super::{faults, if_saved, save_under_own_name};
use crate::cli::{self, CrashCheckArgs, SearchArgs, StorageArgs};
use crate::error::Error;
use crate::interrupt;
use crate::out::progress::Progress;
use crate::out::{Out, Sink, sinks};
use crate::page::{self, Commands};
use crate::status::Status;

/// How long a search takes if no time is given.
const DEFAULT_TIME: Duration = Duration::from_secs(60);
/// A report has at most this many causes.
const FINDINGS_MAX: u16 = 40;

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

pub(super) struct Search<'a> {
    pub recording: &'a Recording,
    /// What `--faults` runs.
    pub program: Option<&'a Program>,
    /// The paths of `--copy`.
    pub originals: &'a [PathBuf],
    pub checks: &'a CrashCheckArgs,
    pub storage: &'a StorageArgs,
    pub args: &'a SearchArgs,
    /// What must be the same for `--resume`.
    pub options: &'a Definition,
    pub earlier: Option<&'a ResumeFile>,
}

impl Search<'_> {
    /// Searches the crashes of the recording, and reports what was found.
    pub fn run(
        &self,
        mut outputs: Outputs,
        ensure_saved: EnsureSaved<'_>,
    ) -> Result<Status, Error> {
        let Search {
            recording,
            program,
            checks,
            storage,
            args,
            ..
        } = *self;
        let earlier = self.earlier.map(|file| file.search_of(recording));
        let earlier = earlier.transpose()?.unwrap_or_default();
        let explore = search_settings(recording, checks, args);
        if explore.depth > 2 {
            crate::out::note("a program is crashed at most twice in a row, as with --depth 2");
        }
        let checking = &mut checks.checking(storage, recording.has_copies());
        checking.allow_backups = args.rule.allow_backups;
        checking.caches.clone_from(&args.rule.caches);
        checking.originals = self.originals.to_vec();
        if explore.depth > 1 && checking.comparison == Some(Comparison::OldOrNew) {
            crate::out::note("--old-or-new runs no recovery, so there is no second crash");
        }
        let faults = args.io.faults.as_ref().zip(program);
        let faults =
            faults.map(|(faults, program)| FaultSearch::new(faults, program, &explore, checking));
        let first = faults.map_or_else(|| explore.clone(), |faults| faults.first_search());
        let searched =
            search_with_progress(recording, &first, checking, &earlier).map_err(TestError::from);
        let searched = searched.and_then(|mut result| {
            let runs = faults.map(|faults| faults::inject(&faults, &mut result));
            Ok((result, runs.transpose()?.unwrap_or_default()))
        });
        let (mut result, fault_runs) = match searched {
            Ok(searched) => searched,
            Err(TestError::Trouble(trouble @ Trouble::Flaky(_))) => {
                crate::error::print(&trouble.to_string());
                return Ok(Status::Unproven);
            }
            Err(trouble) => return Err(Error::Other(trouble.to_string())),
        };
        result.report.shard = args.shard; // `merge` takes even `--shard 0/1`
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

fn search_with_progress<'a>(
    recording: &'a Recording,
    explore: &Explore,
    checking: &Checking,
    earlier: &Resume,
) -> Result<TestResult<'a>, Trouble> {
    let progress = Mutex::new(Progress::new("checks", None));
    let total = grouped(recording.events.len() as u64);
    afterimage_recorder::search_from(recording, explore, checking, earlier, &|done| {
        let mut progress = progress.lock().unwrap_or_else(|e| e.into_inner());
        progress.set_done(done.checks, || {
            let (pass, current) = (done.pass, grouped(done.events as u64));
            let found = match done.findings {
                0 => String::new(),
                found => format!(", {found} found"),
            };
            format!(", pass {pass}, operation {current} of {total}{found}")
        });
        !interrupt::requested() && done.findings < explore.options.findings_max
    })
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

fn search_settings(recording: &Recording, checks: &CrashCheckArgs, args: &SearchArgs) -> Explore {
    let check = match (&checks.check, &checks.server) {
        (Some(check), _) => Check::Command(check.clone()),
        (None, Some(server)) => Check::Server(server.clone()),
        // Without a check, the program itself must succeed on the files of each crash.
        (None, None) => Check::Restart(recording.command.iter().map(OsString::from).collect()),
    };
    let profile = args.profile;
    Explore {
        check,
        options: Options {
            profile: profile.unwrap_or(Profile::EXT4_ORDERED),
            then_posix: profile.is_none(), // a second search, for what only POSIX permits
            level: args.level.unwrap_or(Level::TwoFlips),
            jobs: cli::jobs(args.jobs),
            findings_max: args.max_findings.unwrap_or(FINDINGS_MAX).into(),
            shard: args.shard.unwrap_or(Shard::ALL),
            ..Options::default()
        },
        depth: args.depth.unwrap_or(1),
        integrity: checks.integrity,
        check_limit: checks.check_limit,
        known: checks.known.clone(),
        time: args.time.unwrap_or(DEFAULT_TIME),
    }
}
