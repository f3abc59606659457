//! Waits for the user's check command, with a timeout. If it fails, `message.rs` finds the reason
//! in its output.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use super::Verdict;
use super::message::Rejection;
use crate::supervisor::Running;
use crate::sys::now;

/// Only this many bytes are read of a check's output, those at its end.
const OUTPUT_MAX: u64 = 1 << 20;
/// A longer time limit is none at all, and might not fit into an `Instant`.
const LIMIT_MAX: Duration = Duration::from_hours(24 * 365 * 100);

/// Reads why a process has failed from its status and its output.
pub(super) type ReadFailure = fn(ExitStatus, &mut File) -> io::Result<Rejection>;

/// `output` has the check's messages. It is no pipe: a check that prints much must not block. The
/// outer error means that the command could not be run; the `Verdict` is the check's result.
pub(super) fn wait(
    processes: Running,
    output: &mut File,
    limit: Duration,
    read_failure: ReadFailure,
) -> io::Result<Verdict> {
    Ok(match processes.finish(deadline_after(limit))? {
        None => Err(Rejection::timeout(&format!(
            "it does not end within {limit:?} (--check-limit)"
        ))),
        Some(status) if status.success() => Ok(()),
        Some(status) => Err(read_failure(status, output)?),
    })
}

/// What a check has printed about its failure, or else how it ended.
pub(super) fn failure_or(status: ExitStatus, output: &mut File) -> io::Result<Rejection> {
    Ok(failure_in(output)?.unwrap_or_else(|| Rejection::new(&ending(status))))
}

/// How a process ended, and what it has printed about that.
pub(super) fn failure_with(status: ExitStatus, errors: &mut File) -> io::Result<Rejection> {
    Ok(match failure_in(errors)? {
        None => Rejection::new(&ending(status)),
        Some(why) => why.map(|why| format!("{}: {why}", ending(status))),
    })
}

pub(super) fn deadline_after(limit: Duration) -> Instant {
    now() + limit.min(LIMIT_MAX)
}

/// What a failed check has printed about it, if anything.
pub(super) fn failure_in(output: &mut File) -> io::Result<Option<Rejection>> {
    Ok(Rejection::from_output(&end_of(output)?))
}

/// The last [`OUTPUT_MAX`] bytes of an output.
fn end_of(output: &mut File) -> io::Result<String> {
    let len = output.seek(SeekFrom::End(0))?;
    output.seek(SeekFrom::Start(len.saturating_sub(OUTPUT_MAX)))?;
    let mut text = Vec::new();
    output.read_to_end(&mut text)?;
    Ok(String::from_utf8_lossy(&text).into_owned())
}

/// How a process ended, in words.
fn ending(status: ExitStatus) -> String {
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("it ends with status {code}"),
        (None, Some(signal)) => format!("it dies of signal {signal}"),
        (None, None) => "it dies".to_owned(),
    }
}
