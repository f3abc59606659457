//! Decides what it means that a closure stops after an injected fault. An operation may then fail, but a
//! failed assertion would end the run in the same way, before it has acknowledged what the store lost.
//!
//! | The closure ends with | Class |
//! |---|---|
//! | `Inconsistent` | a failure, which does not come here |
//! | `SIGBUS`, because a store into a map found no space | excused, and named |
//! | a message that has the injected error, or one of the user's `fault_reports` | excused |
//! | another error that has a type, as `?` passes it on from the store | excused, and quoted |
//! | another panic, or an error that is only a text | blind: assertions look like that |

use std::fmt;

use serde::{Deserialize, Serialize};

use super::Explore;
use super::faults::Fault;
use super::process::{BUS_ERROR, ProcessRun};
use super::store::{Role, StopKind};
use crate::lines::safe_for_logs;
use crate::numbers::plural;

/// How `Display` and `Debug` show the errors of a fault: those of the simulated disk, and the error
/// numbers that they become in a mount.
const FAULT_TEXTS: [&str; 9] = [
    "injected eio",
    "injected enospc",
    "Injected(E",
    "the filesystem is read-only since an error",
    "ReadOnlyFilesystem",
    "StorageFull",
    "Input/output error",
    "No space left on device",
    "Read-only file system",
];

/// The runs of a closure that ended with an error or a panic after an injected fault. The crashes of
/// such a run are explored, but the rest of the closure has not run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ExcusedRuns {
    /// The runs that ended with the injected error.
    pub with_fault: u64,
    /// The runs that Linux would kill, because they store into a hole of a shared map on a full disk.
    #[serde(default)]
    pub with_bus_error: u64,
    /// The runs that ended with one of [`Explore::fault_reports`].
    pub with_declared_report: u64,
    /// The runs that ended with another error of the store.
    pub with_own_error: u64,
    /// The message of one of the latter.
    pub own_error: Option<String>,
}

/// A run whose end may be a wrong answer as well as a report of the fault.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct AmbiguousStop {
    pub is_recovery: bool,
    pub faults: Vec<Fault>,
    pub message: String,
}

/// Each example is the least of its kind, so that it does not depend on the order of parallel runs.
#[derive(Debug, Clone, Default)]
pub(super) struct Excuses {
    pub runs: ExcusedRuns,
    pub ambiguous: Option<AmbiguousStop>,
    pub recovery_has_own_error: bool,
}

impl Excuses {
    pub fn add(&mut self, explore: &Explore, role: Role, faults: &[Fault], run: &ProcessRun) {
        let Some(stop) = run.stop.as_ref().filter(|_| run.failure().is_none()) else {
            return;
        };
        let is_recovery = matches!(role, Role::Recovery(_));
        let has_any = |texts: &[&str]| texts.iter().any(|text| stop.message.contains(text));
        if stop.message == BUS_ERROR {
            self.runs.with_bus_error += 1;
        } else if has_any(&FAULT_TEXTS) {
            self.runs.with_fault += 1;
        } else if has_any(explore.fault_reports) {
            self.runs.with_declared_report += 1;
        } else if stop.kind == StopKind::TypedError {
            self.runs.with_own_error += 1;
            self.recovery_has_own_error |= is_recovery;
            keep_least(&mut self.runs.own_error, stop.message.clone());
        } else {
            let ambiguous = AmbiguousStop {
                is_recovery,
                faults: faults.to_vec(),
                message: stop.message.clone(),
            };
            keep_least(&mut self.ambiguous, ambiguous);
        }
    }
}

fn keep_least<T: Ord>(least: &mut Option<T>, other: T) {
    *least = least.take().into_iter().chain([other]).min();
}

/// The line of a pass, with its line break before it. It is empty if no run was excused.
impl fmt::Display for ExcusedRuns {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let example = safe_for_logs(self.own_error.as_deref().unwrap_or_default());
        let own_error = format!("an error of the store's own, such as {example:?}");
        let counts = [
            (self.with_fault, "the injected error"),
            (self.with_bus_error, BUS_ERROR),
            (self.with_declared_report, "one of the `fault_reports`"),
            (self.with_own_error, &own_error),
        ];
        let mut separator = "\nexcused after a fault: ";
        for (runs, end) in counts.into_iter().filter(|(runs, _)| *runs > 0) {
            write!(
                f,
                "{separator}{} that ended with {end}",
                plural(runs, "run")
            )?;
            separator = "; ";
        }
        Ok(())
    }
}
