//! The commands for an unmodified program. `record` captures its file operations, `explore`
//! simulates power cuts in that recording, and `test` does both. `replay` writes out the files of
//! one crash, and `kill` kills the real program. `afterimage_recorder` does the work.

mod dependencies;
mod faults;
mod foreign;
mod junit;
mod kill;
mod named_files;
mod page;
mod replay;
mod reporter;
mod resume;
mod settings;

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use afterimage_recorder::recording::{Disks, End, ReadError, Recording};
use afterimage_recorder::{Limits, RecordError, Runner, Test, TestError, name_of, size, succeeded};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::cli::{ExploreArgs, RecordArgs, TestArgs};
use crate::error::Error;
use crate::out::{Sink, privacy};
use crate::status::Status;
use crate::{files, interrupt, trust};
pub use junit::write_junit;
pub use kill::kill;
pub use named_files::named_paths;
pub use replay::replay;
use reporter::{Outputs, Reporter};
pub use reporter::{replay_command, status, text_options};
use resume::{Definition, ResumeFile};
use settings::Setters;

/// A saved recording has this many characters of its program's name.
const NAME_MAX: usize = 60;

pub fn test(args: &TestArgs) -> Result<Status, Error> {
    let outputs = Outputs::open(&args.search)?;
    let test = settings::program(&args.program, &args.copy, &args.storage)
        .when(args.home.is_recorded, Test::home)
        .with(&args.acks.texts, Test::ack)
        .with(&args.setup, Test::setup)
        .with(args.recorder.backend, Test::recorder);
    let is_old_or_new = args.checks.is_old_or_new(!args.copy.paths.is_empty());
    let rule = is_old_or_new.then_some(&args.search.rule);
    let mut options = Definition::of_test(args).with_rule(rule);
    let earlier = ResumeFile::given(&args.search, &mut options)?;
    let runner = settings::runner(test, &args.checks, options.rule.as_ref(), &args.search);
    let saved = earlier.as_ref().map(|earlier| &earlier.recording_file);
    let recording = match saved {
        Some(file) => load(file, args.storage.limits())?,
        None => match record_program(&runner)? {
            Ok(recording) => recording,
            Err((status, why)) => {
                outputs.give_up(why);
                return Ok(status);
            }
        },
    };
    // A checkpoint names its recording, which may be a stranger's.
    if let Some(file) = saved.filter(|_| !args.trust_recording) {
        foreign::require_own_for_resume(file, &args.checks)?;
    }
    let reporter = Reporter {
        recording: &recording,
        args: &args.search,
        checks: &args.checks,
        options: &options,
        earlier: earlier.as_ref(),
    };
    reporter.run(runner, outputs, &|| {
        if let Some(file) = saved {
            return Ok(file.clone());
        }
        let stem = args.search.out.join(plain_name(&args.program));
        let file = save_under_own_name(&recording, &stem)?;
        trust::remember(&file);
        Ok(file)
    })
}

pub fn record(args: &RecordArgs) -> Result<Status, Error> {
    let sink = if files::names_a_dir(&args.out) {
        files::prepare_dir(&args.out)?;
        None
    } else {
        Some(Sink::file(&args.out)?)
    };
    let test = settings::program(&args.program, &args.copy, &args.storage)
        .when(args.home.is_recorded, Test::home)
        .with(&args.acks.texts, Test::ack)
        .with(&args.setup, Test::setup)
        .with(args.recorder.backend, Test::recorder);
    let test = settings::sandbox(test, &args.sandbox);
    let recording = match record_program(&Runner::new(test, interrupt::flag()))? {
        Ok(recording) => recording,
        Err((status, _)) => return Ok(status),
    };
    let file = match sink {
        Some(sink) => sink.save(&recording).map(|()| args.out.clone())?,
        None => save_under_own_name(&recording, &args.out.join(plain_name(&args.program)))?,
    };
    trust::remember(&file);
    crate::out::note(&format!("{}: {}", file.display(), size(&recording)));
    Ok(Status::Ok)
}

/// `explore` of a recording.
pub fn explore(file: &Path, args: &ExploreArgs) -> Result<Status, Error> {
    let outputs = Outputs::open(&args.search)?;
    let mut recording = load(file, args.storage.limits())?;
    let has_new_disks = change_unsynced_max(&mut recording, args.storage.max_unsynced)
        | change_disks(&mut recording, &args.storage.disks, file)?;
    foreign::require_trust(file, &recording, args)?;
    let has_faults = args.search.io.faults.is_some();
    let stored = has_faults
        .then(|| faults::program_of(&recording, args.storage.limits()))
        .transpose()?;
    let (program, _files) = stored.unzip();
    let test = Test::new(&recording.command).limits(args.storage.limits());
    let is_old_or_new = args.checks.is_old_or_new(recording.has_copies());
    let rule = is_old_or_new.then_some(&args.search.rule);
    let mut options = Definition::of_checks(&args.checks).with_rule(rule);
    let earlier = ResumeFile::given(&args.search, &mut options)?;
    let is_trusted = args.trust_recording || crate::trust::is_own_recording(file);
    let runner = settings::runner(test, &args.checks, options.rule.as_ref(), &args.search)
        .when(!is_trusted, Runner::distrust_program);
    let reporter = Reporter {
        recording: &recording,
        args: &args.search,
        checks: &args.checks,
        options: &options,
        earlier: earlier.as_ref(),
    };
    reporter.run(runner.with(program, Runner::program), outputs, &|| {
        if !has_new_disks {
            return Ok(file.to_owned());
        }
        // A crash ID means a state of these disks, so it needs a recording that has them.
        let name = plain_name(&[file.with_extension("").into()]);
        save_under_own_name(&recording, &args.search.out.join(name))
    })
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

fn load(file: &Path, limits: Limits) -> Result<Recording, Error> {
    let recording = limits.load(file).map_err(|source| match source {
        ReadError::Io(source) => Error::io("read", file)(source),
        source => Error::in_file(file, source),
    })?;
    privacy::note_source(file);
    Ok(recording)
}

/// The status and the reason of a run that leaves nothing to test.
type Untested = (Status, &'static str);

/// Records one run.
fn record_program(runner: &Runner<'_>) -> Result<Result<Recording, Untested>, Error> {
    let recording = match runner.record() {
        Err(refused @ RecordError::Refused(_)) => {
            crate::out::print_error(&refused.to_string());
            let why = "the sandbox refused access to a real file or server, so nothing was tested";
            return Ok(Err((Status::Unproven, why)));
        }
        recording => recording?,
    };
    if recording.end == End::Stopped {
        return Ok(Err((Status::Interrupted, "interrupted by a signal")));
    }
    match succeeded(&recording) {
        Ok(()) => Ok(Ok(recording)),
        Err(nothing @ TestError::Nothing(_)) => {
            for note in recording.notes.keys() {
                crate::out::print_error(note);
            }
            crate::out::print_error(&nothing.to_string());
            let why = "the program changed no file, so nothing was tested";
            Ok(Err((Status::Unproven, why)))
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

/// Reports a recording that could not be saved. The verdict stands without it.
fn if_saved(saved: Result<PathBuf, Error>) -> Option<PathBuf> {
    let report = |error| crate::out::print_error(&format!("the recording was not kept: {error}"));
    saved.map_err(report).ok()
}

/// Saves a recording as `STEM-HASH.rec`. Many programs are called `sh` or `java`, and the `replay`
/// command of an earlier report must keep meaning the same files.
fn save_under_own_name(recording: &Recording, stem: &Path) -> Result<PathBuf, Error> {
    let rest = format!("{:?} {:?}", recording.command, recording.owners);
    let hash = xxh3_64_with_seed(rest.as_bytes(), recording.fingerprint());
    let mut file = stem.as_os_str().to_owned();
    file.push(format!("-{hash:016x}.rec"));
    let file = PathBuf::from(file);
    Sink::file(&file)?.save(recording)?;
    Ok(file)
}
