//! Runs the user's check on a directory that holds the files of one crash state. The check is a
//! command, a long-running server, a restart of the program itself, a Rust function, or an observer.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read, Seek};
use std::os::fd::AsFd;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use afterimage_disk::panics;

use super::jobs::Job;
use super::message::Rejection;
use super::observe::{self, Observation, Observer, Output};
use super::process::{deadline_after, failure_in, failure_or, failure_with, wait};
use super::server::{Answer, Server};
use super::{Check, LockAge, Trouble, Verdict};
use crate::listener::call_in_sandbox;
use crate::recording::{End, Recording};
use crate::run::{Workplace, print_at_once};
use crate::sandbox::Sandbox;
use crate::supervisor::Supervisor;
use crate::sys::now;
use crate::temp_files::{Kill, Restored, TempFile};
use crate::{home, mount, tmpdir};

const WHOLE_OUTPUT_MAX: u64 = 16 << 20;

/// What is run on each state.
#[derive(Clone)]
pub(super) enum Method<'a> {
    /// With the recording, whose program a restart runs.
    Check(&'a Check, &'a Recording),
    Observe(Arc<Observer<'a>>),
}

impl Method<'_> {
    fn name(&self) -> &'static str {
        match self {
            Method::Observe(_) => "the observer",
            Method::Check(Check::Restart(_), _) => "the restarted program",
            Method::Check(..) => "the check",
        }
    }
}

/// How a run of the tested program on a state went.
pub(crate) struct ProgramRun {
    /// `None` if it could not be started, and [`End::Stopped`] at its time limit.
    pub end: Option<End>,
    /// The same in words, with its error message.
    pub ending: String,
    pub duration: Duration,
}

pub(crate) struct CheckRunner<'a> {
    method: Method<'a>,
    environment: &'a [(OsString, OsString)],
    /// What each command preloads, if it is recorded.
    library: Option<PathBuf>,
    /// The process of a `Check::Server`, which is kept running between states.
    server: Option<Server>,
    /// What a command finds of a killed program outside of its directory.
    temp_files: Vec<TempFile>,
    temp_file_age: LockAge,
    /// What the latest command has printed. Its errors are in the last file.
    outputs: Vec<File>,
    pub(super) job: Job,
}

impl<'a> CheckRunner<'a> {
    pub(super) fn new(
        method: Method<'a>,
        environment: &'a [(OsString, OsString)],
        job: Job,
        library: Option<PathBuf>,
    ) -> Self {
        CheckRunner {
            method,
            environment,
            library,
            server: None,
            temp_files: Vec::new(),
            temp_file_age: LockAge::AfterReboot,
            outputs: Vec::new(),
            job,
        }
    }

    /// From now on, each command finds the temporary files of this kill. No other may run beside it.
    pub fn follow_kill(&mut self, kill: Option<&Kill>, age: LockAge) {
        self.temp_files = kill.map_or_default(|kill| kill.files.clone());
        self.temp_file_age = age;
    }

    /// `printed`: the program's output up to the crash. `acks`: a file with the same lines.
    /// A command that takes longer than `limit` is killed; a function can't be.
    /// An error means that the check could not be run properly.
    pub(super) fn run(
        &mut self,
        dir: &Path,
        acks: &Path,
        printed: &[String],
        limit: Duration,
    ) -> Result<Observation, Trouble> {
        let cannot_start = |command: &str| {
            let command = command.to_owned();
            move |source| Trouble::Start { command, source }
        };
        // Where a command finds the files. A server may clean up after a state by name when it has
        // the next, so it gets a new name each time, and the program's path leads there too.
        let place = self.job.view.as_ref().map(|view| view.place.clone());
        let seen = place.as_ref().map_or(dir, |place| &place.path);
        let mut output = Output::default();
        let verdict = match self.method.clone() {
            Method::Observe(observer) => {
                let verdict;
                (verdict, output) = self
                    .observer(&observer, dir, seen, limit)
                    .map_err(cannot_start(observer.command))?;
                verdict
            }
            Method::Check(Check::Command(check), _) => {
                let mut command = shell(check);
                command.arg(seen).arg(acks);
                let verdict =
                    no_input().and_then(|input| self.command(command, &input, dir, limit));
                verdict.map_err(cannot_start(check))?
            }
            Method::Check(Check::Server(check), _) => {
                match self
                    .ask(check, dir, acks, limit)
                    .map_err(cannot_start(check))?
                {
                    Answer::Verdict(verdict, server) => {
                        self.server = Some(server);
                        verdict
                    }
                    // The server died or timed out. The next state starts a new one.
                    Answer::Broken(how) => Err(how),
                    // It printed an extra line, which would be mistaken for the next answer.
                    Answer::Surplus(line) => return Err(Trouble::Surplus(line)),
                }
            }
            Method::Check(Check::Restart(program), recording) => {
                let name = program
                    .first()
                    .map_or("".into(), |name| name.to_string_lossy());
                let verdict = restart_command(program, recording, seen)
                    .and_then(|(command, input)| self.command(command, &input, dir, limit));
                verdict.map_err(cannot_start(&name))?
            }
            Method::Check(Check::Function(check), _) => {
                let call = || panics::caught(|| check(dir, printed)).flatten();
                let verdict = match self.sandbox() {
                    Some(sandbox) => {
                        call_in_sandbox(sandbox, call).map_err(cannot_start("the check"))?
                    }
                    None => call(),
                };
                verdict.map_err(|message| Rejection::new(&message))
            }
        };
        // Whatever a command does after a refused call says nothing about the files.
        if let Some(refusal) = self.sandbox().and_then(|sandbox| sandbox.refusal()) {
            let who = self.method.name();
            return Err(Trouble::WritesOutside { who, refusal });
        }
        if let Some(place) = &place {
            let dir = seen.to_owned();
            place
                .verify()
                .map_err(|source| Trouble::LayOut { dir, source })?;
        }
        // Mask the temporary paths, which differ from run to run and from job to job.
        let [dir, seen, acks] = [dir, seen, acks].map(Path::to_string_lossy);
        let masked = |text: &str| {
            let text = text.replace(&*dir, "DIR").replace(&*seen, "DIR");
            text.replace(&*acks, "ACKS")
        };
        let verdict = verdict.map_err(|failure| failure.map(masked));
        Ok(Observation { verdict, output })
    }

    /// How much the latest command has printed where it prints its errors.
    pub(super) fn error_bytes(&self) -> io::Result<u64> {
        let errors = self.outputs.last();
        errors.map_or(Ok(0), |errors| Ok(errors.metadata()?.len()))
    }

    /// All that the latest command has printed, up to [`WHOLE_OUTPUT_MAX`] for each stream.
    pub(super) fn whole_output(&mut self) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        for output in &mut self.outputs {
            output.rewind()?;
            output.take(WHOLE_OUTPUT_MAX).read_to_end(&mut bytes)?;
        }
        Ok(bytes)
    }

    /// Runs the tested program on the files in `dir`, isolated like a check.
    pub fn program(
        &self,
        program: &[OsString],
        recording: &Recording,
        dir: &Path,
        output: &File,
        limit: Duration,
    ) -> Result<ProgramRun, Trouble> {
        let seen = self.seen(dir);
        let run = || {
            let (mut command, input) = restart_command(program, recording, seen)?;
            let supervisor = self.prepare(&mut command, seen);
            print_at_once(&mut command);
            // A rename from or to it works only within the recorded directory.
            if tmpdir::is_recorded(recording) {
                command.env("TMPDIR", seen.join(tmpdir::NAME));
            }
            let mut errors = self.output_file()?;
            let began = now();
            let status = self.in_view(dir, |mount| {
                let streams = [input.as_fd(), output.as_fd(), errors.as_fd()];
                let running = supervisor.spawn(&command, streams, mount)?;
                Ok(running.finish(deadline_after(limit)))
            })?;
            let (end, ending) = match status {
                Ok(Some(status)) if status.success() => {
                    (Some(End::Exit(0)), "it ends with status 0".to_owned())
                }
                Ok(Some(status)) => {
                    let end = status
                        .code()
                        .map(End::Exit)
                        .or(status.signal().map(End::Signal));
                    (end, failure_with(status, &mut errors)?.message)
                }
                Ok(None) => {
                    let ending = format!("it is still running after {} s", limit.as_secs().max(1));
                    (Some(End::Stopped), ending)
                }
                // A recording may be explored where its program is not installed.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    (None, format!("it can't be started: {error}"))
                }
                Err(error) => return Err(error),
            };
            Ok(ProgramRun {
                end,
                ending: ending.replace(&*seen.to_string_lossy(), "DIR"),
                duration: began.elapsed(),
            })
        };
        run().map_err(|source| Trouble::Start {
            command: crate::run::name_of(program),
            source,
        })
    }

    /// The path at which a command finds the files of `dir`.
    pub fn seen<'p>(&'p self, dir: &'p Path) -> &'p Path {
        self.job.view.as_ref().map_or(dir, |view| &view.place.path)
    }

    /// The process that starts the check. `None` for a function.
    pub fn parent(&self) -> io::Result<Option<rustix::process::Pid>> {
        let supervisor = self.job.supervisor.as_ref();
        supervisor.map_or(Ok(None), |it| it.inner_process())
    }

    pub fn sandbox(&self) -> Option<&Arc<Sandbox>> {
        self.job.sandbox.as_ref()
    }

    pub(super) fn output_file(&self) -> io::Result<File> {
        let sandbox = self.sandbox();
        sandbox.map_or_else(tempfile::tempfile, |sandbox| sandbox.output_file())
    }

    /// The next state starts a new server, if the check is one.
    pub fn end_server(&mut self) {
        self.server = None;
    }

    /// Completes a command, and returns the supervisor that is to start it. `seen`: the path at
    /// which the command finds the files.
    fn prepare(&self, command: &mut Command, seen: &Path) -> &Arc<Supervisor> {
        if self.job.has_home {
            command.envs(home::variables(seen));
        }
        command.envs(self.environment.iter().cloned());
        command.env("AFTERIMAGE_JOB", self.job.number.to_string());
        command.envs(self.sandbox().map(|sandbox| ("TMPDIR", sandbox.tmpdir())));
        command.envs(self.job.tmpdir.iter().map(|dir| ("TMPDIR", dir)));
        if let Some(library) = &self.library {
            mount::preload(library, command);
        }
        let supervisor = self.job.supervisor.as_ref();
        supervisor.expect("only the job of a function has none")
    }

    fn command(
        &mut self,
        mut command: Command,
        input: &File,
        dir: &Path,
        limit: Duration,
    ) -> io::Result<Verdict> {
        let supervisor = self.prepare(&mut command, self.seen(dir));
        let mut output = self.output_file()?;
        let verdict = self.in_view(dir, |mount| {
            let streams = [input.as_fd(), output.as_fd(), output.as_fd()];
            wait(
                supervisor.spawn(&command, streams, mount)?,
                &mut output,
                limit,
                failure_or,
            )
        })?;
        self.outputs = vec![output];
        Ok(verdict)
    }

    /// `seen`: the path at which the observer sees `dir`.
    fn observer(
        &mut self,
        observer: &Observer<'_>,
        dir: &Path,
        seen: &Path,
        limit: Duration,
    ) -> io::Result<(Verdict, Output)> {
        let from = std::env::current_dir()?;
        let mut command = observe::command(observer.command, &from, seen, &observer.paths);
        let supervisor = self.prepare(&mut command, seen);
        let (input, output) = (no_input()?, self.output_file()?);
        let mut errors = self.output_file()?;
        let verdict = self.in_view(dir, |mount| {
            let streams = [input.as_fd(), output.as_fd(), errors.as_fd()];
            // With the status in the message, equal failures have ended alike.
            wait(
                supervisor.spawn(&command, streams, mount)?,
                &mut errors,
                limit,
                failure_with,
            )
        })?;
        self.outputs = vec![output.try_clone()?, errors.try_clone()?];
        let mut output = match &verdict {
            // It may have printed without end.
            Err(failure) if failure.is_timeout => Output::default(),
            _ => observer.outputs.read(output, seen)?,
        };
        let masked = |error: Rejection| error.message.replace(&*seen.to_string_lossy(), "DIR");
        output.error = failure_in(&mut errors)?.map(masked);
        Ok((verdict, output))
    }

    fn in_view<T>(
        &self,
        dir: &Path,
        check: impl FnOnce(Option<&Path>) -> io::Result<T>,
    ) -> io::Result<T> {
        let sandbox = self.sandbox().map(Arc::as_ref);
        sandbox.map_or(Ok(()), Sandbox::clear_tmpdir)?;
        let age = self.temp_file_age.duration();
        let _restored = Restored::new(&self.temp_files, age, sandbox)?;
        match &self.job.view {
            Some(view) => view.with(dir, check),
            None => check(None),
        }
    }

    fn ask(&mut self, check: &str, dir: &Path, acks: &Path, limit: Duration) -> io::Result<Answer> {
        // A server keeps its environment, so its home is a link to each state in turn.
        let link = acks.with_extension("home");
        if let Some(view) = &self.job.view {
            view.link(dir)?;
        } else if self.job.has_home {
            home::relink(&link, dir)?;
        }
        let server = if let Some(server) = self.server.take() {
            server
        } else {
            let mut command = shell(check);
            let supervisor = self.prepare(&mut command, self.seen(&link));
            Server::start(supervisor, &command, self.output_file()?)?
        };
        server.ask(dir, acks, limit)
    }
}

#[allow(clippy::disallowed_methods)] // A device.
fn no_input() -> io::Result<File> {
    File::open("/dev/null")
}

/// The program's original command line, with `dir` as its directory, and its input.
fn restart_command(
    program: &[OsString],
    recording: &Recording,
    dir: &Path,
) -> io::Result<(Command, File)> {
    let place = Workplace {
        dir,
        has: &|path| {
            recording
                .before
                .iter()
                .any(|it| Path::new(&it.path) == path)
        },
        has_copies: recording.has_copies(),
    };
    let command = crate::run::command(program, &std::env::current_dir()?, &place);
    let command = command.ok_or(io::ErrorKind::InvalidInput)?;
    Ok((command, crate::run::repeated_input()?))
}

/// A command as the user wrote it, to which arguments can be added. Plain words are run without a
/// shell: otherwise a thousand checks would start a thousand shells.
fn shell(text: &str) -> Command {
    let plain = |c: char| c.is_ascii_alphanumeric() || "_./-+=:,@% ".contains(c);
    let mut words = text.split_whitespace();
    match words.next() {
        Some(program) if text.chars().all(plain) && !program.contains('=') => {
            let mut command = Command::new(program);
            command.args(words);
            command
        }
        _ => {
            let mut command = Command::new("sh");
            command.args(["-c", &format!("{text} \"$@\""), "sh"]);
            command
        }
    }
}
