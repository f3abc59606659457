//! Runs the user's check as one long-lived process (`--server`). For each crash state it is sent a
//! line `DIR<TAB>ACKS`: the directory with the files, and the file of the lines printed before the
//! crash. It answers with one line: `ok`, or what is wrong.

use std::fs::File;
use std::io::{self, PipeReader, PipeWriter, Read, Write};
use std::os::fd::AsFd;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::fs::{OFlags, fcntl_setfl};

use super::Verdict;
use super::message::Rejection;
use super::process::{deadline_after, failure_with};
use crate::supervisor::{Running, Supervisor};
use crate::sys::{is_readable_before, now};

pub(super) struct Server {
    processes: Running,
    questions: PipeWriter,
    answers: PipeReader,
    /// Output of the server that was read, but not yet returned as a line.
    unread: Vec<u8>,
    /// The server's standard error since its last answer.
    errors: File,
}

pub(super) enum Answer {
    /// With the server, which can be asked again.
    Verdict(Verdict, Server),
    /// The server died or timed out, which counts as a failed check. It can't be asked again.
    Broken(Rejection),
    /// The server printed an extra line, which would be mistaken for the next answer.
    Surplus(String),
}

impl Server {
    /// `errors`: an empty file for its standard error.
    pub fn start(
        supervisor: &Arc<Supervisor>,
        command: &Command,
        errors: File,
    ) -> io::Result<Self> {
        // With `APPEND`, the server writes at the start again after `ask` has emptied the file.
        fcntl_setfl(&errors, OFlags::APPEND)?;
        let ((input, questions), (answers, output)) = (io::pipe()?, io::pipe()?);
        let streams = [input.as_fd(), output.as_fd(), errors.as_fd()];
        Ok(Server {
            processes: supervisor.spawn(command, streams, None)?,
            questions,
            answers,
            unread: Vec::new(),
            errors,
        })
    }

    pub fn ask(mut self, dir: &Path, acks: &Path, limit: Duration) -> io::Result<Answer> {
        if let Some(surplus) = self.next_line(now())? {
            return Ok(Answer::Surplus(surplus));
        }
        let deadline = deadline_after(limit);
        let question = format!("{}\t{}\n", dir.display(), acks.display());
        // If the server has died, no answer comes, and that is reported.
        let _ = self.questions.write_all(question.as_bytes());
        let Some(answer) = self.next_line(deadline)? else {
            let status = self.processes.finish(deadline)?;
            let failure = match status {
                None => Rejection::timeout(&format!(
                    "it does not answer within {limit:?} (--check-limit)"
                )),
                Some(status) => failure_with(status, &mut self.errors)?,
            };
            return Ok(Answer::Broken(failure));
        };
        if let Some(surplus) = self.next_line(now())? {
            return Ok(Answer::Surplus(surplus));
        }
        if self.errors.metadata()?.len() > 0 {
            self.errors.set_len(0)?;
        }
        let verdict = match &*answer {
            "ok" => Ok(()),
            "" => Err(Rejection::new("it answers with an empty line")),
            answer => Err(Rejection::new(answer)),
        };
        Ok(Answer::Verdict(verdict, self))
    }

    /// The next line that the server prints. `None`: it has ended, or the time is up. With the
    /// deadline `now()`, this returns a line that was printed already, and does not wait.
    fn next_line(&mut self, deadline: Instant) -> io::Result<Option<String>> {
        let mut bytes = [0; 4096];
        let mut is_late = false;
        loop {
            if let Some(end) = self.unread.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.unread.drain(..=end).collect();
                return Ok(Some(String::from_utf8_lossy(&line).trim().to_owned()));
            }
            if is_late || !is_readable_before(&self.answers, deadline)? {
                return Ok(None);
            }
            match self.answers.read(&mut bytes)? {
                0 => return Ok(None),
                len => self.unread.extend_from_slice(&bytes[..len]),
            }
            is_late = now() > deadline; // ends the loop if output keeps coming without a newline
        }
    }
}
