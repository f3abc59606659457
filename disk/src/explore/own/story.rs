//! Helps `under_test.rs` to report and replay a failure: the text form of a series of crashes, and
//! `Story`, the readable trace of a run with these crashes.
//!
//! ```text
//! crashes = crash *(" " crash)
//! crash   = place ":" (keep | "kill")
//! place   = number | "end"
//! ```
//! The crash comes right before the mutating file operation with this number. Each process
//! counts from 1. `keep` lists the unsynced changes that survive; its syntax is in
//! `disk/keep.rs`. So `4:2#,3 1:none` cuts the power before the workload's fourth operation, and
//! keeps the file length from operation 2 and the name from operation 3. It cuts again before the
//! first operation of the recovery, and keeps nothing.

use std::sync::Arc;

use afterimage_fs::Fs;

use crate::disk::{CrashPoint, CrashReport, CrashTrigger, Fates, OpRecord, Pattern, SimFs};
use crate::explore::point::{CrashKind, Place};

pub(super) fn format_crashes(crashes: &[(Place, CrashKind)]) -> String {
    let crashes = crashes.iter().map(|(place, crash_kind)| {
        let place = if place.is_end() {
            "end".to_owned()
        } else {
            place.nth.to_string()
        };
        match crash_kind {
            CrashKind::Cut(keep) => format!("{place}:{keep}"),
            CrashKind::Kill => format!("{place}:kill"),
        }
    });
    crashes.collect::<Vec<_>>().join(" ")
}

/// Parses the text form. It has only operation numbers, so each `Place` has `step` 0 and no `op`.
pub(super) fn parse_crashes(text: &str) -> Result<Vec<(Place, CrashKind)>, String> {
    let crash = |word: &str| {
        let (place, crash_kind) = word
            .split_once(':')
            .ok_or_else(|| format!("{word:?} is not of the form `operation:keep`"))?;
        let place = match place {
            "end" => Place::end(0),
            number => match number.parse() {
                Ok(nth) if nth > 0 => Place::before(nth),
                _ => return Err(format!("{number:?} is not the number of an operation")),
            },
        };
        let crash_kind = match crash_kind {
            "kill" => CrashKind::Kill,
            keep => CrashKind::Cut(keep.parse()?),
        };
        Ok((place, crash_kind))
    };
    text.split_whitespace().map(crash).collect()
}

/// Starts a process that stops at the given crash.
pub(super) fn boot(disk: &SimFs, crash: Option<&(Place, CrashKind)>) -> Arc<dyn Fs> {
    let fs = disk.boot();
    if let Some((place, _)) = crash
        && !place.is_end()
    {
        disk.arm_crash(CrashTrigger {
            pattern: Pattern::any(),
            nth: place.nth,
            point: CrashPoint::Before,
        });
    }
    fs
}

/// The trace: what happened so far, one line for each operation.
#[derive(Debug, Default)]
pub(super) struct Story {
    pub text: String,
}

impl Story {
    pub fn add_line(&mut self, verb: &str, what: &str) {
        self.text += format!("  {verb:<16}{what}").trim_end();
        self.text.push('\n');
    }

    /// Adds the file operations since the last call, except successful reads.
    pub fn add_operations(&mut self, disk: &SimFs) {
        for op in disk.take_ops().into_iter().filter(OpRecord::counts) {
            let number = if op.kind.mutates() {
                format!(".{}", op.n)
            } else {
                String::new()
            };
            self.text += &format!("  {number:<4} ");
            let formatted = op.write(&mut self.text, |path| path.into());
            formatted.expect("a String can't fail");
            self.text.push('\n');
        }
    }

    /// Ends the process by a power cut or a kill, and adds what was lost.
    pub fn crash(&mut self, disk: &SimFs, crash_kind: &CrashKind) {
        self.add_operations(disk);
        disk.disarm_crash();
        match crash_kind {
            CrashKind::Cut(keep) => {
                let report = disk.power_cut(&Fates::Explicit(keep.clone()));
                let CrashReport { lost, kept, .. } = report;
                self.add_line("CRASH", &format!("lost={lost} kept={kept}"));
                for fate in report.fates {
                    self.text += &format!("       {fate}\n");
                }
            }
            CrashKind::Kill => {
                disk.kill();
                self.add_line("killed", "");
            }
        }
    }
}
