#![doc = include_str!("../README.md")]

// Begin with `Test`, whose runner does everything from a program to a report. `run` records the
// program, in a `mount` or by a `trace`. Both report to `capture`, and `source` finds the line of
// each operation. `explore` cuts the power in
// the recording, `layout` writes what is left to real files, and `check` runs the user's check on
// them. `recovery` cuts the power again during that check. `later_saves` runs the program again
// after a crash, and `faults` with I/O errors. All these runs are in a `sandbox`. `report` says what
// was found.
//
// `kill` stands apart: it kills a real process, to confirm a finding without the simulated disk.
mod capture;
mod check;
mod error;
mod explore;
mod faults;
mod home;
mod inputs;
#[doc(hidden)]
pub mod kill;
mod later_saves;
mod layout;
mod limits;
mod listener;
mod mount;
mod omission;
mod originals;
mod outside;
mod recovery;
mod report;
mod resume;
mod run;
mod sandbox;
mod scratch;
#[doc(hidden)]
pub mod source;
mod state_recorder;
mod supervisor;
mod sys;
mod temp_files;
mod test;
mod tmpdir;
mod trace;
mod tracee;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use afterimage_disk::recording;
use afterimage_syscalls::{handover, seccomp};

pub use capture::tree::TreeError;
#[doc(hidden)]
pub use capture::{Call, CallKind, Decision, FaultHook};
#[doc(hidden)]
pub use capture::{Changes, notes::leaves_out};
pub use check::Trouble;
#[doc(hidden)]
pub use check::{Check, Checking, Comparison, Explore, Function, Isolation};
pub use error::TestError;
#[doc(hidden)]
pub use error::succeeded;
#[doc(hidden)]
pub use explore::search;
#[doc(hidden)]
pub use faults::FaultSearch;
pub use faults::Faults;
#[doc(hidden)]
pub use layout::{lay_out, lay_out_without_set_id};
pub use limits::Limits;
pub use mount::MountError;
#[doc(hidden)]
pub use mount::{Dir, Mount};
#[doc(hidden)]
pub use recovery::{Recovery, SecondCrashes};
pub use report::{
    FaultFinding, FaultReport, LaterSaveFinding, LaterSaveReport, LaterSaveStart, Outcome,
    TestReport, cause,
};
#[doc(hidden)]
pub use report::{Found, TestResult, set_aside, size};
#[doc(hidden)]
pub use resume::Resume;
pub use run::{Backend, RecordError};
#[doc(hidden)]
pub use run::{Program, Recorder, Run, RunOptions, Session, name_of, record};
pub use sandbox::{Refusal, SandboxError};
#[doc(hidden)]
pub use supervisor::kill_checks_and_exit;
pub use test::Test;

/// What the other crates of this workspace need. It is outside of the promise of compatibility.
#[doc(hidden)]
pub mod __private {
    pub use crate::capture::acks::AckTexts;
    pub use crate::home::has_home;
    pub use crate::inputs::{Input, Inputs};
    pub use crate::layout::lay_out_entries;
    pub use crate::report::findings::{FindingList, ReplayCommand, listed_findings};
    pub use crate::report::text::TextOptions;
    pub use crate::sandbox::is_optional_cache;
    pub use crate::scratch::ScratchDir;
    pub use crate::seccomp::{Only, filter_except, install_filter};
    pub use crate::source::atomics::atomic_offsets;
    pub use crate::sys::checked;
    pub use crate::test::runner::{Runner, Stage};
    pub use crate::tracee::ptrace::{RECORDING, seize};
    pub use crate::tracee::{Call, Caller, Map, in_modern_form, parse_map};
}

/// Takes a lock even after a panic in another thread: a mount must still answer, and be removed.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
