#![doc = include_str!("../README.md")]
//!
//! # What is here
//!
//! A test needs [`Test`], and perhaps [`Faults`], [`Limits`], [`Backend`] and [`TestReport`]. The other
//! names are its stages, such as [`record`] and [`search`], which the command `afterimage` and the
//! simulated machines of a cluster also use one by one.
// Without recording, much of what is left has no caller.
#![cfg_attr(not(feature = "record"), allow(dead_code))]

// Begin with `Test`, whose runner does everything from a program to a report. `run` records the
// program, in a `mount` or by a `trace`. Both report to `capture`, and `source` finds the line of
// each operation. `explore` cuts the power in
// the recording, `layout` writes what is left to real files, and `check` runs the user's check on
// them. `recovery` cuts the power again during that check. `later_saves` runs the program again
// after a crash, and `faults` with I/O errors. All these runs are in a `sandbox`. `report` says what
// was found.
//
// `kill` stands apart: it kills a real process, to confirm a finding without the simulated disk.
mod layout;
pub mod ptrace;
pub mod source;
mod sys;
mod tmpdir;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use afterimage_disk::recording;
pub use layout::{lay_out, lay_out_entries, lay_out_without_set_id};

cfg_select! {
    feature = "record" => {
        mod capture;
        mod check;
        mod error;
        mod explore;
        mod faults;
        mod home;
        mod inputs;
        pub mod kill;
        mod later_saves;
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
        mod state_recorder;
        mod supervisor;
        mod temp_files;
        mod test;
        mod trace;

        pub use capture::acks::AckTexts;
        pub use capture::notes::leaves_out;
        pub use capture::tree::TreeError;
        pub use capture::{CallKind, Changes, Decision, FaultHook, FileCall};
        pub use check::{Check, Checking, Comparison, Function, Isolation, SearchOptions, Trouble};
        pub use error::{TestError, succeeded};
        pub use explore::search;
        pub use faults::Faults;
        pub use home::has_home;
        pub use inputs::{Input, Inputs};
        pub use limits::Limits;
        pub use mount::{Dir, FuseMount, MountError};
        pub use recovery::{Recovery, SecondCrashes};
        pub use report::findings::{FindingList, ReplayCommand, listed_findings};
        pub use report::text::TextOptions;
        pub use report::{
            FaultFinding, FaultReport, Found, LaterSaveFinding, LaterSaveReport, LaterSaveStart,
            TestOutcome, TestReport, TestResult, cause, set_aside, size,
        };
        pub use resume::Resume;
        pub use run::{Backend, Program, RecordError, Recorder, Run, RunOptions, Session, name_of, record};
        pub use sandbox::{Refusal, SandboxError, is_optional_cache};
        pub use scratch::ScratchDir;
        pub use supervisor::kill_checks_and_exit;
        pub use test::Test;
        pub use test::runner::{Runner, Stage};
    }
    _ => {}
}

/// Takes a lock even after a panic in another thread: a mount must still answer, and be removed.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
