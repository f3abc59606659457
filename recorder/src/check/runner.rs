//! Runs the user's check on a directory that holds the files of one crash state. The check is a
//! command, a long-running server, a restart of the program itself, or a Rust function.

use std::ffi::OsString;
use std::io;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use afterimage_disk::panics;

use super::message::Failure;
use super::process::run;
use super::server::{Answer, Server};
use super::{Check, Trouble, Verdict};

pub(crate) struct CheckRunner<'a> {
    check: &'a Check,
    /// Changes each command before it is started.
    prepare: &'a (dyn Fn(&mut Command) + Sync),
    /// The process of a `Check::Server`, which is kept running between states.
    server: Option<Server>,
}

impl<'a> CheckRunner<'a> {
    pub fn new(check: &'a Check, prepare: &'a (dyn Fn(&mut Command) + Sync)) -> Self {
        CheckRunner {
            check,
            prepare,
            server: None,
        }
    }

    /// `printed`: the program's output up to the crash. `acks`: a file with the same lines.
    /// A command that takes longer than `limit` is killed; a function can't be.
    /// `Ok(Err(..))` means that the check failed; `Err`, that it could not be run properly.
    pub fn run(
        &mut self,
        dir: &Path,
        acks: &Path,
        printed: &[String],
        limit: Duration,
    ) -> Result<Verdict, Trouble> {
        let cannot_start = |command: &str| {
            let command = command.to_owned();
            move |source| Trouble::Start { command, source }
        };
        let verdict = match self.check {
            Check::Command(check) => {
                let mut command = shell(check);
                command.arg(dir).arg(acks).stdin(Stdio::null());
                (self.prepare)(&mut command);
                run(&mut command, limit).map_err(cannot_start(check))?
            }
            Check::Server(check) => {
                let mut server = if let Some(server) = self.server.take() {
                    server
                } else {
                    let mut command = shell(check);
                    (self.prepare)(&mut command);
                    Server::start(command).map_err(cannot_start(check))?
                };
                match server.ask(dir, acks, limit).map_err(cannot_start(check))? {
                    Answer::Verdict(verdict) => {
                        self.server = Some(server);
                        verdict
                    }
                    // The server died or timed out. The next state starts a new one.
                    Answer::Broken(how) => Err(how),
                    // It printed an extra line, which would be mistaken for the next answer.
                    Answer::Surplus(line) => return Err(Trouble::Surplus(line)),
                }
            }
            Check::Restart(program) => {
                let name = program
                    .first()
                    .map_or("".into(), |name| name.to_string_lossy());
                let mut command = restart_command(program, dir).map_err(cannot_start(&name))?;
                (self.prepare)(&mut command);
                run(&mut command, limit).map_err(cannot_start(&name))?
            }
            Check::Function(check) => {
                let verdict = panics::caught(|| check(dir, printed)).flatten();
                verdict.map_err(|message| Failure::new(&message))
            }
        };
        // Mask the temporary paths, which differ from run to run and from job to job.
        let (dir, acks) = (dir.to_string_lossy(), acks.to_string_lossy());
        let masked = |text: &str| text.replace(&*dir, "DIR").replace(&*acks, "ACKS");
        Ok(verdict.map_err(|failure| failure.map(masked)))
    }
}

/// The program's original command line, with `dir` as its directory.
#[allow(clippy::disallowed_methods)] // Opens the program's own input.
fn restart_command(program: &[OsString], dir: &Path) -> io::Result<Command> {
    let command = crate::run::command(program, &std::env::current_dir()?, dir);
    let mut command = command.ok_or(io::ErrorKind::InvalidInput)?;
    // If our stdin is a file, the program reads it again from the start. Input from a terminal or a
    // pipe can't be repeated.
    command.stdin(match std::fs::metadata("/proc/self/fd/0") {
        Ok(stdin) if stdin.is_file() => std::fs::File::open("/proc/self/fd/0")?.into(),
        _ => Stdio::null(),
    });
    Ok(command)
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
