//! The commands for an unmodified program. `record` captures its file operations, `explore`
//! simulates power cuts in that recording, and `test` does both. `replay` writes out the files of
//! one crash, and `kill` kills the real program. `afterimage_recorder` does the work.

mod faults;
mod kill;
mod replay;
mod trust;

pub use faults::files_command;
pub use kill::kill;
pub use replay::replay;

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
use afterimage_recorder::recording::{BackedRecording, Disks, End, ReadError, Recording};
use afterimage_recorder::{
    Check, Checking, Comparison, Explore, FaultSearch, Limits, Outcome, Program, TestError,
    TestReport, TestResult, Trouble, name_of, size, succeeded,
};
use afterimage_sim::explore::Level;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::cli::{
    self, CopyArgs, CrashCheckArgs, ExploreArgs, RecordArgs, SearchArgs, StorageArgs, TestArgs,
};
use crate::error::Error;
use crate::files::{self, DEFAULT_DIR};
use crate::interrupt;
use crate::out::progress::Progress;
use crate::out::{Out, Sink, sinks};
use crate::page::{self, Commands};
use crate::status::Status;

/// How long a search takes if no time is given.
const DEFAULT_TIME: Duration = Duration::from_secs(60);
/// A report has at most this many causes.
const FINDINGS_MAX: u16 = 40;
/// A saved recording has this many characters of its program's name.
const NAME_MAX: usize = 60;

/// Where the results go.
struct Outputs {
    json: Option<Sink>,
    page: Option<Sink>,
    out: Out,
}

impl Outputs {
    fn open(args: &SearchArgs) -> Result<Self, Error> {
        let ([json, page], out) = sinks([
            ("--json", args.json.path.as_deref()),
            ("--html", args.html.as_deref()),
        ])?;
        Ok(Outputs { json, page, out })
    }
}

pub fn test(args: &TestArgs) -> Result<Status, Error> {
    let outputs = Outputs::open(&args.search)?;
    let program = program(
        &args.program,
        args.setup.as_deref(),
        &args.copy,
        &args.storage,
    );
    let program = args.recorder.apply(program);
    let recording = match record_program(&program)? {
        Ok(recording) => recording,
        Err(status) => return Ok(status),
    };
    search_and_report(
        &recording,
        Some(&program),
        &args.checks,
        &args.storage,
        &args.search,
        outputs,
        &|| {
            files::prepare_dir(Path::new(DEFAULT_DIR))?;
            let stem = Path::new(DEFAULT_DIR).join(plain_name(&args.program));
            let file = save_under_own_name(&recording, &stem)?;
            trust::remember(&file);
            Ok(file)
        },
    )
}

pub fn record(args: &RecordArgs) -> Result<Status, Error> {
    let program = program(
        &args.program,
        args.setup.as_deref(),
        &args.copy,
        &args.storage,
    );
    let program = args.recorder.apply(program);
    let recording = match record_program(&program)? {
        Ok(recording) => recording,
        Err(status) => return Ok(status),
    };
    let file = &args.out;
    recording.save(file).map_err(Error::io("write", file))?;
    trust::remember(file);
    crate::out::note(&format!("{}: {}", file.display(), size(&recording)));
    Ok(Status::Ok)
}

/// `explore` of a recording.
pub fn explore(file: &Path, args: &ExploreArgs) -> Result<Status, Error> {
    let outputs = Outputs::open(&args.search)?;
    let mut recording = load(file, args.storage.limits())?;
    let has_new_disks = change_unsynced_max(&mut recording, args.storage.max_unsynced)
        | change_disks(&mut recording, &args.storage.disks, file)?;
    let runs_stored_command = !args.checks.has_check() && !recording.has_copies();
    let has_faults = args.search.io.faults.is_some();
    if (runs_stored_command || has_faults) && !args.trust_recording {
        trust::require_own(file, &recording)?;
    }
    let stored = has_faults
        .then(|| faults::program_of(&recording))
        .transpose()?;
    let program = stored.as_ref().map(|(program, _files)| program);
    search_and_report(
        &recording,
        program,
        &args.checks,
        &args.storage,
        &args.search,
        outputs,
        &|| {
            if !has_new_disks {
                return Ok(file.to_owned());
            }
            // A crash ID means a state of these disks, so it needs a recording that has them.
            files::prepare_dir(Path::new(DEFAULT_DIR))?;
            let name = plain_name(&[file.with_extension("").into()]);
            save_under_own_name(&recording, &Path::new(DEFAULT_DIR).join(name))
        },
    )
}

/// Applies `--max-unsynced`, if it is given. Returns whether that changed the recording.
fn change_unsynced_max(recording: &mut Recording, max: Option<u64>) -> bool {
    let old = recording.unsynced_max();
    if let Some(max) = max.filter(|_| max != old) {
        recording.limit_unsynced(max);
    }
    recording.unsynced_max() != old
}

/// Applies `--disk`, if it is given. Returns whether the recording had other disks.
fn change_disks(recording: &mut Recording, dirs: &[PathBuf], file: &Path) -> Result<bool, Error> {
    let disks = Disks::new(dirs).map_err(|error| Error::Other(error.to_string()))?;
    if disks.is_empty() || disks == recording.disks() {
        return Ok(false);
    }
    let set = recording.set_disks(&disks);
    set.map(|()| true)
        .map_err(|error| Error::in_file(file, error))
}

fn load(file: &Path, limits: Limits) -> Result<BackedRecording, Error> {
    limits.load(file).map_err(|source| match source {
        ReadError::Io(source) => Error::io("read", file)(source),
        source => Error::in_file(file, source),
    })
}

/// Searches the crashes of a recording, and reports what was found. `ensure_saved` saves the
/// recording if it has no file yet, and returns its path. Only a `replay` command needs that.
fn search_and_report(
    recording: &Recording,
    program: Option<&Program>,
    checks: &CrashCheckArgs,
    storage: &StorageArgs,
    args: &SearchArgs,
    mut outputs: Outputs,
    ensure_saved: &dyn Fn() -> Result<PathBuf, Error>,
) -> Result<Status, Error> {
    let explore = search_settings(recording, checks, args);
    if explore.depth > 2 {
        crate::out::note("a program is crashed at most twice in a row, as with --depth 2");
    }
    let checking = &checks.checking(storage, recording.has_copies());
    if explore.depth > 1 && checking.comparison == Some(Comparison::OldOrNew) {
        crate::out::note("--old-or-new runs no recovery, so there is no second crash");
    }
    let faults = args.io.faults.as_ref().zip(program);
    let faults =
        faults.map(|(faults, program)| FaultSearch::new(faults, program, &explore, checking));
    let first = faults.map_or_else(|| explore.clone(), |faults| faults.first_search());
    let searched = search_with_progress(recording, &first, checking).map_err(TestError::from);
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
    let file = needs_file.then(ensure_saved).transpose()?;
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
        && let Some(file) = &file
    {
        // It is not noted as the user's own: its command may be that of a stranger's recording.
        let file = save_under_own_name(&recovery.recording, &file.with_extension("recovery"))?;
        let replay = replay_command(&file);
        let what = "To write out the files after the second power cut";
        print_replay(&mut outputs.out, what, &replay, &first.crash)?;
        commands.replay_recovery = Some(replay);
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
) -> Result<TestResult<'a>, Trouble> {
    let progress = Mutex::new(Progress::new("checks", None));
    let total = grouped(recording.events.len() as u64);
    afterimage_recorder::search_with(recording, explore, checking, &|done| {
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
fn replay_command(file: &Path) -> String {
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

fn program(
    program: &[OsString],
    setup: Option<&str>,
    copy: &CopyArgs,
    storage: &StorageArgs,
) -> Program {
    let mut recorded = storage.disks.iter().fold(
        Program::new(program).limits(storage.limits()),
        Program::disk,
    );
    recorded = copy.paths.iter().fold(recorded, Program::copy);
    if let Some(setup) = setup {
        recorded = recorded.setup(setup);
    }
    recorded
}

/// Records one run. `Ok(Err(status))`: it was interrupted or changed no file, so exit with that.
fn record_program(program: &Program) -> Result<Result<BackedRecording, Status>, Error> {
    let recording = afterimage_recorder::record_backed(program, interrupt::flag())?;
    if recording.end == End::Stopped {
        return Ok(Err(Status::Interrupted));
    }
    match succeeded(&recording) {
        Ok(()) => Ok(Ok(recording)),
        Err(nothing @ TestError::Nothing(_)) => {
            crate::error::print(&nothing.to_string());
            Ok(Err(Status::Unproven))
        }
        Err(error) => Err(Error::Other(error.to_string())),
    }
}

/// The program's name, as a part of a file name that needs no quotes.
fn plain_name(program: &[OsString]) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    let name = name_of(program).replace(|c| !is_plain(c), "_");
    match name.trim_start_matches('.') {
        "" => "program".to_owned(),
        name => name.chars().take(NAME_MAX).collect(),
    }
}

/// Saves a recording as `STEM-HASH.rec`. Many programs are called `sh` or `java`, and the `replay`
/// command of an earlier report must keep meaning the same files.
#[allow(clippy::disallowed_methods)] // The command line's own files are real.
fn save_under_own_name(recording: &Recording, stem: &Path) -> Result<PathBuf, Error> {
    let rest = format!("{:?} {:?}", recording.command, recording.owners);
    let hash = xxh3_64_with_seed(rest.as_bytes(), recording.fingerprint());
    let mut file = stem.as_os_str().to_owned();
    file.push(format!("-{hash:016x}.rec"));
    let file = PathBuf::from(file);
    // Shards that run side by side save the same recording under the same name.
    let partial = file.with_extension(format!("{}.tmp", std::process::id()));
    let saved = recording.save(&partial);
    if let Err(error) = saved.and_then(|()| std::fs::rename(&partial, &file)) {
        let _ = std::fs::remove_file(&partial); // It may not exist.
        return Err(Error::io("write", file)(error));
    }
    Ok(file)
}
