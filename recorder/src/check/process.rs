//! Runs the user's check command with a timeout, and kills its process group afterwards. If it
//! fails, `message.rs` finds the reason in its output.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::fd::AsFd;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, ExitStatus};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{
    Pid, PidfdFlags, Signal, WaitId, WaitIdOptions, kill_process_group, pidfd_open, waitid,
};

use super::Verdict;
use super::message::Failure;
use crate::lock;
use crate::sys::now;

/// Only this many bytes are read of a check's output, those at its end.
const OUTPUT_MAX: u64 = 1 << 20;
/// A longer time limit is none at all, and might not fit into an `Instant`.
const LIMIT_MAX: Duration = Duration::from_hours(24 * 365 * 100);

/// The leaders of the groups that were not killed yet.
static RUNNING: Mutex<Vec<Pid>> = Mutex::new(Vec::new());

/// Ends this process in the middle of a search. A plain exit would leave a hanging check running.
pub fn kill_checks_and_exit(status: i32) -> ! {
    // The lock is kept, so that no check starts, and no killed one is reported as a failure.
    let running = lock(&RUNNING);
    for leader in running.iter() {
        let _ = kill_process_group(*leader, Signal::KILL);
    }
    std::process::exit(status)
}

/// A started check, with all processes that it starts. They are killed when this is dropped.
pub(super) struct ProcessGroup {
    pub leader: Child,
    /// How the leader ended, once the group is killed.
    status: Option<ExitStatus>,
}

/// The outer error means that the command could not be run; the `Verdict` is the check's result.
pub(super) fn run(command: &mut Command, limit: Duration) -> io::Result<Verdict> {
    // A file, not a pipe: a check that prints much must not block on a full pipe.
    let mut output = tempfile::tempfile()?;
    command.stdout(output.try_clone()?);
    command.stderr(output.try_clone()?);
    let mut processes = ProcessGroup::start(command)?;
    Ok(match processes.finish(deadline_after(limit))? {
        None => Err(Failure::timeout(&format!(
            "it does not end within {limit:?}"
        ))),
        Some(status) if status.success() => Ok(()),
        Some(status) => {
            Err(failure_in(&mut output)?.unwrap_or_else(|| Failure::new(&ending(status))))
        }
    })
}

pub(super) fn deadline_after(limit: Duration) -> Instant {
    now() + limit.min(LIMIT_MAX)
}

impl ProcessGroup {
    /// Starts a new process group, which Ctrl-C does not reach: an interrupted check would look
    /// like a failed one.
    pub fn start(command: &mut Command) -> io::Result<Self> {
        let mut running = lock(&RUNNING);
        let leader = command.process_group(0).spawn()?;
        running.push(Pid::from_child(&leader));
        Ok(ProcessGroup {
            leader,
            status: None,
        })
    }

    /// Waits for the leader's status, and kills the rest. `None`: it did not end in time.
    pub fn finish(&mut self, deadline: Instant) -> io::Result<Option<ExitStatus>> {
        let in_time = self.ends_before(deadline)?;
        let status = self.kill()?;
        Ok(in_time.then_some(status))
    }

    fn ends_before(&self, deadline: Instant) -> io::Result<bool> {
        let leader = Pid::from_child(&self.leader);
        if let Ok(process) = pidfd_open(leader, PidfdFlags::empty()) {
            return is_readable_before(process, deadline);
        }
        // Kernels before 5.3 can't wait for a process with a time limit.
        let peek = WaitIdOptions::EXITED | WaitIdOptions::NOWAIT | WaitIdOptions::NOHANG;
        while waitid(WaitId::Pid(leader), peek)?.is_none() {
            if now() > deadline {
                return Ok(false);
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        Ok(true)
    }

    fn kill(&mut self) -> io::Result<ExitStatus> {
        // Once the leader is reaped, its pid may be reused by another group.
        if let Some(status) = self.status {
            return Ok(status);
        }
        // The group may be empty.
        let _ = kill_process_group(Pid::from_child(&self.leader), Signal::KILL);
        lock(&RUNNING).retain(|leader| *leader != Pid::from_child(&self.leader));
        Ok(*self.status.insert(self.leader.wait()?))
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        // Only `finish` can report an error.
        let _ = self.kill();
    }
}

pub(super) fn is_readable_before(file: impl AsFd, deadline: Instant) -> io::Result<bool> {
    loop {
        let left = Timespec::try_from(deadline.saturating_duration_since(now())).ok();
        match poll(&mut [PollFd::new(&file, PollFlags::IN)], left.as_ref()) {
            Err(rustix::io::Errno::INTR) => (),
            ready => return Ok(ready? > 0),
        }
    }
}

/// What a failed check has printed about it, if anything.
pub(super) fn failure_in(output: &mut File) -> io::Result<Option<Failure>> {
    let len = output.seek(SeekFrom::End(0))?;
    output.seek(SeekFrom::Start(len.saturating_sub(OUTPUT_MAX)))?;
    let mut text = Vec::new();
    output.read_to_end(&mut text)?;
    Ok(Failure::from_output(&String::from_utf8_lossy(&text)))
}

/// How a process ended, in words.
pub(super) fn ending(status: ExitStatus) -> String {
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("it ends with status {code}"),
        (None, Some(signal)) => format!("it dies of signal {signal}"),
        (None, None) => "it dies".to_owned(),
    }
}
