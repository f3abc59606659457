//! Handles Ctrl-C, and SIGTERM, with which Slurm and Kubernetes end a job. The first signal sets a
//! flag, which commands poll so that they start no new runs. A second one exits at once.

use std::io::{self, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use afterimage_disk::numbers::plural;
use serde::Serialize;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use crate::clock::Stopwatch;
use crate::error::Error;
use crate::junit::Junit;
use crate::out;
use crate::status::Status;

static REQUESTED: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);
static TERMINATED: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);

static OVERDUE: AtomicBool = AtomicBool::new(false);

/// A run of real programs that is under way when the time is up gets this long to finish.
pub const GRACE: Duration = Duration::from_secs(10);

/// What the first signal does.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum OnSignal {
    /// The command ends early, and reports what it has done.
    Report,
    /// For commands that may take long and have no partial result.
    Exit,
}

/// Whether the user wants to stop, so that nothing new is started.
pub fn requested() -> bool {
    REQUESTED.load(Ordering::SeqCst)
}

/// From now on, [`must_stop`] also holds once this time and the grace are over. A thread keeps the
/// time, because the thread of a run has no real clock.
#[allow(clippy::disallowed_methods)] // The limit is in real time.
pub fn limit_time(time: Duration) -> Result<(), Error> {
    let wait = move || {
        std::thread::sleep(time.saturating_add(GRACE));
        OVERDUE.store(true, Ordering::SeqCst);
    };
    let thread = std::thread::Builder::new().name("time-limit".to_owned());
    thread.spawn(wait).map(drop).map_err(Error::Interrupt)
}

pub fn is_overdue() -> bool {
    OVERDUE.load(Ordering::SeqCst)
}

pub fn must_stop() -> bool {
    requested() || is_overdue()
}

/// Like [`requested`], as a flag that other code can read directly.
pub fn flag() -> &'static AtomicBool {
    &REQUESTED
}

/// The exit status after a signal: 128 plus its number, as in a shell.
pub fn status() -> Status {
    if TERMINATED.load(Ordering::SeqCst) {
        Status::Terminated
    } else {
        Status::Interrupted
    }
}

/// How a command that works through a list has ended, as its JSON report has it.
#[derive(Default, Serialize)]
pub struct Interruption {
    interrupted: bool,
    not_run: u64,
}

impl Interruption {
    pub fn add_to(&self, junit: &mut Junit, suite: &str) {
        if self.interrupted {
            junit.add_gap(suite, &format!("interrupted: {} not run", self.not_run));
        }
    }

    /// Prints a line if a signal has come. `item` is what `not_run` counts.
    pub fn print(out: &mut impl Write, not_run: u64, item: &str) -> io::Result<Self> {
        let interrupted = requested();
        if interrupted {
            writeln!(out, "interrupted: {} not run", plural(not_run, item))?;
        }
        Ok(Interruption {
            interrupted,
            not_run,
        })
    }
}

pub fn install(on_signal: OnSignal) -> Result<(), Error> {
    // A signal's actions run in the order of their registration.
    for (signal, flag) in [
        (SIGTERM, &TERMINATED),
        (SIGTERM, &REQUESTED),
        (SIGINT, &REQUESTED),
    ] {
        signal_hook::flag::register(signal, Arc::clone(flag)).map_err(Error::Interrupt)?;
    }
    let mut signals = Signals::new([SIGINT, SIGTERM]).map_err(Error::Interrupt)?;
    let watch = move || {
        let mut first: Option<Stopwatch> = None;
        for signal in &mut signals {
            let is_second = |first: &Stopwatch| first.elapsed() > echo_time(signal);
            if on_signal == OnSignal::Exit || first.as_ref().is_some_and(is_second) {
                afterimage_recorder::kill_checks_and_exit(status().code().into());
            }
            if first.is_none() {
                first = Some(Stopwatch::start());
                let name = if signal == SIGINT {
                    "Ctrl-C"
                } else {
                    "SIGTERM"
                };
                out::note(&format!(
                    "\nstopping after the runs under way; {name} again stops at once"
                ));
            }
        }
    };
    let thread = std::thread::Builder::new().name("signals".to_owned());
    thread.spawn(watch).map_err(Error::Interrupt)?;
    Ok(())
}

/// A signal that comes this soon after the first is the same request: `timeout` signals the process
/// and then its group, and a wrapper may forward what the process has already received.
fn echo_time(signal: i32) -> Duration {
    Duration::from_millis(if signal == SIGINT { 100 } else { 2000 })
}
