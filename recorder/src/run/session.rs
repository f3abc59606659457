//! The steps of a recording: choose a back end, prepare a directory, run programs in it, and
//! collect the result. [`record`](super::record) takes them all in turn.

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt;
use std::path::{Component, Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rustix::fs::{MemfdFlags, OFlags, fcntl_setfl, memfd_create};

use super::backend::{Capture, Dir};
use super::copy::Copies;
use super::{Program, RecordError, Workplace, print_at_once, program};
use crate::capture::FaultHook;
use crate::capture::guard::{self, Guard};
use crate::capture::notes::refusals;
use crate::home::{self, RealHome, UserPlaces};
use crate::originals::{Originals, namesakes};
use crate::outside::Outside;
use crate::recording::{Detail, Disks, End, Existing, Recording};
use crate::sandbox::{Sandbox, SandboxError, SandboxOptions};
use crate::scratch::access::is_root;
use crate::source::Sampler;
use crate::temp_files::Tracker;
use crate::tmpdir;
use crate::{lock, sys};

/// How much of a program's standard error is kept, from its end.
const STDERR_LEN_MAX: u64 = 64 << 10;

/// A back end, and what is known about the code of the programs that ran in it. It serves one
/// [`Session`] at a time.
pub struct Recorder {
    capture: Capture,
    sampler: Arc<Sampler>,
    /// What a setup prints is discarded.
    pub is_setup_quiet: bool,
    /// Recordings get no stacks, which take long to resolve. [`Recorder::stacks`] has them.
    pub defers_stacks: bool,
    /// Programs get a `$TMPDIR` on the recorded disk.
    pub(crate) has_tmpdir: bool,
    /// The user's choices for the recorded run. `None` for later runs, whose changes elsewhere are
    /// left to `sandbox`.
    recorded_run: Option<SandboxOptions>,
    sandbox: Option<Arc<Sandbox>>,
    /// Paths in the recorded directories, each with the user's name for it. Later ones take priority.
    own_paths: Mutex<Vec<(PathBuf, PathBuf)>>,
}

/// A recording in progress.
pub struct Session<'a> {
    recorder: &'a Recorder,
    dir: Dir<'a>,
    has_copies: bool,
    outside: Arc<Outside>,
    command: Vec<String>,
    before: Vec<Existing>,
    disks: Disks,
    guard: Option<Arc<Guard>>,
    end: End,
}

#[derive(Debug, Default)]
#[non_exhaustive]
pub struct RunOptions {
    pub time_limit: Option<Duration>,
    /// Standard error goes to [`Run::stderr`], and the output is not shown.
    pub quiet: bool,
    /// `None`: that of this process.
    pub stdin: Option<File>,
    pub(crate) stderr: Option<OwnedFd>,
}

/// How one run of a program went.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Run {
    pub end: End,
    /// The program was stopped at its time limit.
    pub timed_out: bool,
    /// The program was killed by the fault hook.
    pub killed: bool,
    pub stderr: String,
    /// The indexes of its events in the recording.
    pub events: Range<usize>,
}

impl Recorder {
    pub fn new(program: &Program) -> Result<Recorder, RecordError> {
        let mut sampler = None;
        let capture = Capture::new(program.backend, |path| {
            let stacks = sampler.insert(Arc::new(Sampler::new(path))).clone();
            Some(Box::new(move |thread| {
                let stack = stacks.sample(thread)?;
                Some((stack, Some(stacks.site(stack))))
            }))
        })?;
        Ok(Recorder {
            capture,
            sampler: sampler.expect("each back end asks for it"),
            is_setup_quiet: false,
            defers_stacks: false,
            has_tmpdir: false,
            recorded_run: Some(program.sandbox.clone()),
            sandbox: None,
            own_paths: Mutex::default(),
        })
    }

    /// Like [`Recorder::add_sandbox`], for runs that do not take the place of the recorded one.
    pub(crate) fn confine(
        &mut self,
        options: &SandboxOptions,
    ) -> Result<Option<Arc<Sandbox>>, SandboxError> {
        self.recorded_run = None;
        self.add_sandbox(options)
    }

    /// Puts all later runs and their setups into a sandbox, and returns it unless it is turned off.
    pub(super) fn add_sandbox(
        &mut self,
        options: &SandboxOptions,
    ) -> Result<Option<Arc<Sandbox>>, SandboxError> {
        let base = self.capture.base();
        let own = Vec::from_iter([&*base].into_iter().chain(self.sampler.hook_dir()));
        self.sandbox = options.sandbox(&own)?;
        Ok(self.sandbox.clone())
    }

    fn outside(
        &self,
        originals: impl Iterator<Item = PathBuf>,
        dir: &Dir<'_>,
        user: Option<UserPlaces>,
    ) -> io::Result<Arc<Outside>> {
        let originals = Originals::new(originals.filter(|_| self.recorded_run.is_some()));
        let mut outside = Outside::new(originals, self.sandbox.clone(), dir.path(), user)?;
        outside.recorded_run.clone_from(&self.recorded_run);
        Ok(Arc::new(outside))
    }

    /// Makes an empty directory, and runs the program's setup in it. `None`: it was stopped.
    pub fn prepare(
        &self,
        program: &Program,
        stop: &AtomicBool,
    ) -> Result<Option<Session<'_>>, RecordError> {
        let disks = Disks::new(&program.disks).map_err(io::Error::from)?;
        let dir = self.capture.put(&[], Arc::default())?;
        if let Some(sandbox) = &self.sandbox {
            sandbox.clear_tmpdir()?;
            dir.describe_to(sandbox, dir.path())?;
        }
        let from = relative_to(program)?;
        let real_home = RealHome::find(&program.environment);
        let no_home = RealHome::default();
        let copied_home = if program.has_home {
            &real_home
        } else {
            &no_home
        };
        let copies = Copies::find(&program.copies, &from, copied_home)?;
        let own = [(Path::new(""), &PathBuf::new())]
            .into_iter()
            .chain(copies.paths().zip(&program.copies))
            .map(|(copy, own)| (dir.path().join(copy), own.clone()))
            .collect::<Vec<_>>();
        lock(&self.own_paths).extend(own);
        let originals = || program.copies.iter().map(|path| from.join(path));
        let guard = program.limits.map(Guard::new);
        dir.with_tree(|tree| tree.log.bytes.guard.clone_from(&guard));
        let copied = copies.copy_into(dir.path());
        guard::result(&guard)?;
        copied?;
        if program.has_home {
            home::create_directories(dir.path())?;
        }
        let user = (!program.has_home).then(|| UserPlaces {
            home: real_home,
            current_dir: from.clone(),
        });
        if let Some(setup) = &program.setup {
            let command = self.setup_command(setup, program, &from, dir.path());
            // With ptrace, the setup writes to a real directory that nothing follows yet.
            let is_real = matches!(self.capture, Capture::Ptrace(..));
            let real = guard.as_ref().filter(|_| is_real);
            let real = real.map(|guard| guard.watch_directory(dir.path()));
            let must_stop = || {
                if let Some(look) = &real {
                    look();
                }
                stop.load(Ordering::Relaxed) || guard::result(&guard).is_err()
            };
            let outside = self.outside(originals(), &dir, user.clone())?;
            // A setup of root may continue as another user, who must then be admitted.
            let watched = (outside.may_refuse() || is_root()).then(|| outside.clone());
            let (end, _) = dir.run_untraced(command, setup, watched, &must_stop)?;
            outside.verify()?;
            guard::result(&guard)?;
            let failed = match end {
                End::Exit(0) => None,
                End::Exit(status) => Some(format!("exit status {status}")),
                End::Signal(signal) => Some(format!("signal {signal}")),
                End::Stopped => return Ok(None),
            };
            if let Some(how) = failed {
                let refused = dir.with_tree(|tree| refusals(tree.log.notes.keys()));
                let why = [how].into_iter().chain(outside.refusal()).chain(refused);
                return Err(RecordError::Setup(Vec::from_iter(why).join("; ")));
            }
        }
        let imported = dir.import();
        guard::result(&guard)?;
        imported?;
        if self.has_tmpdir {
            dir.add_tmpdir()?;
        }
        // Drops the setup's events. The files that it left are the recording's initial state.
        let before = dir.with_tree(|tree| tree.restart()).unwrap_or_default();
        dir.with_tree(|tree| {
            tree.log.acks.clone_from(&program.acks);
            program.acks.notes().for_each(|note| tree.log.note(note));
        });
        let outside = self.outside(namesakes(&before, &from).chain(originals()), &dir, user)?;
        if self.recorded_run.is_some() {
            let events = dir.with_tree(|tree| tree.log.event_count.clone());
            outside.follow_temp_files(Tracker::new(events, &tmpdir_of(program)));
        }
        let text = |word: &OsString| word.to_string_lossy().into_owned();
        Ok(Some(Session {
            recorder: self,
            dir,
            has_copies: program.has_copies,
            outside,
            command: program.command.iter().map(text).collect(),
            before,
            disks,
            guard,
            end: End::Stopped,
        }))
    }

    fn setup_command(&self, setup: &str, program: &Program, from: &Path, dir: &Path) -> Command {
        let mut command = program::shell(setup, from);
        // Printed lines count as promises of durability, so keep the setup's out of the recording.
        command
            .current_dir(dir)
            .envs(home::variables(dir).filter(|_| program.has_home))
            .envs(program.setup_environment.iter().cloned())
            .stdin(Stdio::null())
            .stdout(io::stderr());
        if self.is_setup_quiet {
            command.stdout(Stdio::null()).stderr(Stdio::null());
        }
        if let Some(sandbox) = &self.sandbox {
            sandbox.confine(&mut command);
        }
        command
    }

    /// The stacks of all recordings so far, by their ID.
    pub fn stacks(&self) -> Vec<Vec<crate::recording::Frame>> {
        let (mut stacks, own_paths) = (self.sampler.frames(), lock(&self.own_paths));
        for frame in stacks.iter_mut().flatten().filter(|frame| !frame.library) {
            // A script that ran as a copy is gone by the time that the report is read.
            let own = frame.place.rsplit_once(':').and_then(|(file, line)| {
                let file = std::path::absolute(file).ok()?;
                let mut known = own_paths.iter().rev();
                let own =
                    known.find_map(|(copy, own)| Some(own.join(file.strip_prefix(copy).ok()?)))?;
                let own =
                    PathBuf::from_iter(own.components().filter(|it| *it != Component::CurDir));
                Some(format!("{}:{line}", own.display()))
            });
            frame.place = own.unwrap_or(std::mem::take(&mut frame.place));
        }
        stacks
    }

    /// An error says that calls were not answered correctly.
    pub fn close(self) -> io::Result<()> {
        self.capture.close()
    }
}

impl Session<'_> {
    /// Sets the hook for the runs from now on. `with_reads`: it is also asked about reads.
    pub fn set_hook(&mut self, hook: FaultHook, with_reads: bool) {
        self.dir.with_tree(|tree| tree.set_hook(hook, with_reads));
    }

    /// Runs a program to its end, and kills the processes that it leaves. A further run finds the
    /// files as they are, as after a restart without a power cut.
    pub fn run(
        &mut self,
        program: &Program,
        options: RunOptions,
        stop: &AtomicBool,
    ) -> Result<Run, RecordError> {
        let dir = &self.dir;
        let place = Workplace {
            dir: dir.path(),
            has: &|path| self.before.iter().any(|it| Path::new(&it.path) == path),
            has_copies: self.has_copies,
        };
        let command = program::command(&program.command, &relative_to(program)?, &place);
        let mut command = command.ok_or(RecordError::NoProgram)?;
        command.envs(home::variables(dir.path()).filter(|_| program.has_home));
        command.envs(program.environment.iter().cloned());
        if let Some(sandbox) = &self.recorder.sandbox {
            sandbox.confine(&mut command);
        }
        if self.recorder.has_tmpdir {
            command.env("TMPDIR", dir.path().with_extension(tmpdir::EXTENSION));
        }
        print_at_once(&mut command); // A buffered line would be recorded after later operations.
        self.recorder.sampler.prepare(&mut command);
        if let Some(stdin) = options.stdin {
            command.stdin(stdin);
        }
        if let Some(stderr) = options.stderr {
            command.stderr(stderr);
        }
        let stderr = options.quiet.then(|| capture_stderr(&mut command));
        let stderr = stderr.transpose()?;
        let first_event = dir.with_tree(|tree| tree.log.events.len());
        let deadline = options
            .time_limit
            .and_then(|limit| sys::now().checked_add(limit));
        let is_late = || deadline.is_some_and(|deadline| sys::now() >= deadline);
        let is_refused = || guard::result(&self.guard).is_err();
        let must_stop = || stop.load(Ordering::Relaxed) || is_late() || is_refused();

        let show = program.show.clone().filter(|_| !options.quiet);
        let name = program.command[0].to_string_lossy();
        let end = dir.run(command, &name, show, self.outside.clone(), &must_stop);
        self.outside.verify()?;
        // A refused write also makes the tracer's copy differ, so the limit is the cause.
        guard::result(&self.guard)?;
        let end = end?;
        let (killed, events) = dir.with_tree(|tree| {
            tree.log.end_output();
            let killed = std::mem::take(&mut tree.faults.is_killed);
            (killed, first_event..tree.log.events.len())
        });
        self.end = if killed {
            End::Signal(libc::SIGKILL)
        } else {
            end
        };
        tracing::debug!(end = ?self.end, ?events, "the program has ended");
        Ok(Run {
            end: self.end.clone(),
            timed_out: self.end == End::Stopped && is_late(),
            killed,
            stderr: stderr.as_ref().map(tail).transpose()?.unwrap_or_default(),
            events,
        })
    }

    /// A note on the changes of the user's own files that were refused, if there were any.
    pub(crate) fn refusal(&self) -> Option<String> {
        self.outside.refusal()
    }

    /// Whether a rename from or to `$TMPDIR` has failed that works without the recorder. With
    /// several disks, nothing says which of them has that directory.
    pub(crate) fn needs_tmpdir(&self, program: &Program) -> io::Result<bool> {
        let dir = tmpdir::on_filesystem_of(&relative_to(program)?, &tmpdir_of(program));
        Ok(self.disks.is_empty() && dir.is_some_and(|dir| self.outside.has_crossed_to(&dir)))
    }

    /// [`Session::finish`], with all bytes in memory, if the limit allows that.
    pub(crate) fn finish_in_memory(self) -> Result<Recording, RecordError> {
        let guard = self.guard.clone();
        let recording = self.finish()?;
        if let Some(guard) = guard {
            guard.memory.allow_whole(recording.byte_count())?;
        }
        Ok(recording.into_memory()?)
    }

    pub fn finish(self) -> Result<Recording, RecordError> {
        let file = self.dir.with_tree(|tree| tree.log.bytes.file());
        let mut changes = self.dir.take();
        let mut details = changes.details;
        details.splice(..0, self.has_copies.then_some(Detail::Copies { at: 0 }));
        guard::result(&self.guard)?;
        if let Some(file) = &file {
            file.append(&std::mem::take(&mut changes.data))?;
        }
        details.splice(..0, Detail::directory(self.dir.path()));
        drop(self.dir);
        let sampler = &self.recorder.sampler;
        for note in sampler.notes().into_iter().chain(self.outside.notes()) {
            changes.notes.insert(note, /* count */ 1);
        }
        let stacks = (!self.recorder.defers_stacks).then(|| self.recorder.stacks());
        let stacks = stacks.unwrap_or_default();
        if stacks.is_empty() {
            for why in sampler.missed().into_keys() {
                let note = format!("no lines of the source: {why}");
                changes.notes.insert(note, /* count */ 1);
            }
        }
        let mut recording = Recording {
            command: self.command,
            before: self.before,
            events: changes.events,
            details,
            spilled: None,
            data: changes.data,
            auto_da_alloc: true,
            stacks,
            owners: changes.owners,
            notes: changes.notes,
            end: self.end,
        };
        // The notes of a program that has changed nothing are all printed.
        if !super::is_idle(&recording) {
            let notes = self.outside.notes_on_temp_files().into_iter();
            recording.notes.extend(notes.map(|note| (note, 1)));
        }
        // A program that failed may not have got to its disks, and its failure is the error to report.
        if let Err(error) = recording.set_disks(&self.disks)
            && recording.end != End::Stopped
            && super::failure(&recording).is_none()
        {
            return Err(io::Error::from(error).into());
        }
        if let Some(guard) = self.guard {
            guard.finish(&mut recording, file);
        }
        Ok(recording)
    }
}

fn tmpdir_of(program: &Program) -> PathBuf {
    let own = program
        .environment
        .iter()
        .rfind(|(name, _)| name == "TMPDIR");
    own.map_or_else(std::env::temp_dir, |(_, dir)| dir.into())
}

fn relative_to(program: &Program) -> io::Result<PathBuf> {
    program.from.clone().map_or_else(std::env::current_dir, Ok)
}

/// A file in memory, because a pipe would need a thread that reads it.
fn capture_stderr(command: &mut Command) -> io::Result<File> {
    let file = File::from(memfd_create("stderr", MemfdFlags::CLOEXEC)?);
    fcntl_setfl(&file, OFlags::APPEND)?;
    command.stderr(file.try_clone()?);
    Ok(file)
}

fn tail(file: &File) -> io::Result<String> {
    let len = file.metadata()?.len();
    let mut bytes = vec![0; len.min(STDERR_LEN_MAX) as usize];
    file.read_exact_at(&mut bytes, len.saturating_sub(STDERR_LEN_MAX))?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
