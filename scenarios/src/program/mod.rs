//! The commands for an unmodified program. `record` captures its file operations, `explore`
//! simulates power cuts in that recording, and `test` does both. `replay` writes out the files of
//! one crash, and `kill` kills the real program. `afterimage_recorder` does the work.

pub mod json;
mod kill;
mod replay;

pub use kill::kill;
pub use replay::replay;

use std::ffi::OsString;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;

use afterimage_disk::disk::Profile;
use afterimage_disk::explain::{Crash, Finding, Kind, Options};
use afterimage_disk::numbers::grouped;
use afterimage_disk::shard::Shard;
use afterimage_recorder::recording::{End, ReadError, Recording};
use afterimage_recorder::{
    Check, Explore, Found, Program, ProgramReport, TestError, Trouble, name_of, size, succeeded,
};
use afterimage_sim::explore::Level;

use crate::cli::{self, CrashCheckArgs, ExploreArgs, RecordArgs, SearchArgs, TestArgs};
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
const FINDINGS_MAX: usize = 40;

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
    let recording = match record_program(&args.program, args.setup.as_deref())? {
        Ok(recording) => recording,
        Err(status) => return Ok(status),
    };
    let file = Path::new(DEFAULT_DIR).join(name_of(&args.program) + ".rec");
    search_and_report(&recording, &args.checks, &args.search, outputs, &|| {
        files::prepare_dir(Path::new(DEFAULT_DIR))?;
        save(&recording, &file)?;
        Ok(file.clone())
    })
}

pub fn record(args: &RecordArgs) -> Result<Status, Error> {
    let recording = match record_program(&args.program, args.setup.as_deref())? {
        Ok(recording) => recording,
        Err(status) => return Ok(status),
    };
    save(&recording, &args.out)?;
    crate::out::note(&format!("{}: {}", args.out.display(), size(&recording)));
    Ok(Status::Ok)
}

/// `explore` of a recording.
pub fn explore(file: &Path, args: &ExploreArgs) -> Result<Status, Error> {
    let outputs = Outputs::open(&args.search)?;
    let recording = load(file)?;
    search_and_report(&recording, &args.checks, &args.search, outputs, &|| {
        Ok(file.to_owned())
    })
}

fn load(file: &Path) -> Result<Recording, Error> {
    Recording::load(file).map_err(|source| match source {
        ReadError::Io(source) => Error::io("read", file)(source),
        source => Error::in_file(file, source),
    })
}

/// Searches the crashes of a recording, and reports what was found. `ensure_saved` saves the
/// recording if it has no file yet, and returns its path. Only a `replay` command needs that.
fn search_and_report(
    recording: &Recording,
    checks: &CrashCheckArgs,
    args: &SearchArgs,
    mut outputs: Outputs,
    ensure_saved: &dyn Fn() -> Result<PathBuf, Error>,
) -> Result<Status, Error> {
    let explore = search_settings(recording, checks, args);
    if explore.depth > 2 {
        crate::out::note("the power of a program is cut at most twice in a row, as with --depth 2");
    }
    let found = match search_with_progress(recording, &explore) {
        Ok(found) => found,
        Err(trouble @ Trouble::Flaky(_)) => {
            crate::error::print(&trouble.to_string());
            return Ok(Status::Unproven);
        }
        Err(trouble) => return Err(Error::Other(trouble.to_string())),
    };
    let report = ProgramReport::new(recording, &explore, &found);
    write!(outputs.out, "{report}")?;
    // Failures on the chosen filesystem, and those that only POSIX permits. The latter are
    // reported, but do not change the exit status.
    let (on_profile, posix_only) = report.findings();
    // The crash that comes first in the report, which begins with the missing syncs.
    let first_crash = |findings: &[Finding]| {
        let missing_sync = findings.iter().find(|f| f.kind == Kind::MissingSync);
        Some(missing_sync.or(findings.first())?.crash.clone())
    };
    let mut commands = Commands::default();
    if let Some(crash) = first_crash(&on_profile).or_else(|| first_crash(&posix_only)) {
        let replay = replay_command(&ensure_saved()?);
        let what = "The files after the first crash";
        print_replay(&mut outputs.out, what, &replay, &crash)?;
        commands.replay = Some(replay);
    }
    // With `--depth 2`, the check's own recovery is recorded and crashed too. Such a crash refers
    // to that second recording, so it needs a file of its own.
    if let Some(recovery) = &found.second.failed
        && let Some(first) = recovery.explained.findings.first()
    {
        let shard = args.shard.map_or(String::new(), Shard::in_file_name);
        let file = ensure_saved()?.with_extension(format!("recovery{shard}.rec"));
        save(&recovery.recording, &file)?;
        let replay = replay_command(&file);
        let what = "After the second one";
        print_replay(&mut outputs.out, what, &replay, &first.crash)?;
        commands.replay_recovery = Some(replay);
    }
    if let (Some(page), Some(path)) = (outputs.page, &args.html) {
        commands.again = cli::command_line();
        page.write(page::of_program(&report, &commands)?.as_bytes())?;
        writeln!(outputs.out, "All of it on one page:\n  {}", path.display())?;
    }
    outputs.out.flush()?;
    crate::json::write(
        outputs.json,
        &json::TestReport::of(&report, describe_settings(&explore), args.shard),
    )?;
    Ok(Status::broken_if(!report.is_sound()))
}

fn search_with_progress(recording: &Recording, explore: &Explore) -> Result<Found, Trouble> {
    let progress = Mutex::new(Progress::new("checks", None));
    let total = grouped(recording.events.len() as u64);
    afterimage_recorder::explore(recording, explore, &|done| {
        let mut progress = progress.lock().unwrap_or_else(|e| e.into_inner());
        progress.set_done(done.checks, || {
            let (pass, current) = (done.pass, grouped(done.events as u64));
            let found = match done.findings {
                0 => String::new(),
                found => format!(", {found} found"),
            };
            format!(", pass {pass}, operation {current} of {total}{found}")
        });
        !interrupt::requested()
    })
}

/// The start of the `replay` command for a recording. `print_replay` adds `--crash` and `--into`.
fn replay_command(file: &Path) -> String {
    let file = cli::shell_path(&file.to_string_lossy());
    format!("{} replay {file}", cli::program_name())
}

fn print_replay(out: &mut Out, what: &str, replay: &str, crash: &Crash) -> Result<(), Error> {
    writeln!(out, "{what}:\n  {replay} --crash {crash} --into DIR")?;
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
            findings_max: FINDINGS_MAX,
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

/// The settings on which shards must agree, besides the recording and the profile.
fn describe_settings(explore: &Explore) -> String {
    let check = match &explore.check {
        Check::Command(check) => format!("check {check}"),
        Check::Server(server) => format!("server {server}"),
        Check::Restart(_) | Check::Function(_) => "restart".to_owned(),
    };
    let (level, depth) = (explore.options.level.number(), explore.depth);
    let integrity = if explore.integrity { ", integrity" } else { "" };
    let mut text = format!("{check}, level {level}, depth {depth}{integrity}");
    for known in &explore.known {
        text += &format!(", known {known:?}");
    }
    text
}

/// Records one run. `Ok(Err(status))`: it was interrupted or changed no file, so exit with that.
fn record_program(
    program: &[OsString],
    setup: Option<&str>,
) -> Result<Result<Recording, Status>, Error> {
    let mut recorded = Program::new(program);
    if let Some(setup) = setup {
        recorded = recorded.setup(setup);
    }
    let recording = afterimage_recorder::record(&recorded, interrupt::flag())?;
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

fn save(recording: &Recording, file: &Path) -> Result<(), Error> {
    recording.save(file).map_err(Error::io("write", file))
}
