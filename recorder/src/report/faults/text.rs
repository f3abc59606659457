//! Puts a [`FaultReport`] into words: its findings as diagnostics, and remarks on what was tried.

use afterimage_disk::diagnostic::{Diagnostic, EvidenceLine, Topic};
use afterimage_disk::numbers::{grouped, plural};

use super::changes::instructions;
use super::{FaultFinding, FaultReport};
use crate::report::add_new;

impl FaultReport {
    pub(crate) fn scope(&self) -> String {
        let all = plural(self.targets, "I/O fault");
        format!("{} of {all}", grouped(self.tried))
    }

    /// See [`TestReport::remarks`](crate::TestReport::remarks).
    pub(crate) fn remarks(&self) -> Vec<(&'static str, String)> {
        let (faults, checks) = (&self.faults, plural(self.checks, "check"));
        let tried = if self.targets == 0 && !self.plan.is_empty() {
            format!("{faults}; no call was there to fail in that way")
        } else {
            format!("{faults}; {} tried, with {checks}", self.scope())
        };
        let mut remarks = vec![("Faults", tried)];
        if self.suppressed > 0 {
            let faults = plural(self.suppressed, "fault");
            let text = format!("failures after {faults}, because they also occur without one");
            remarks.push(("Suppressed", text));
        }
        if self.waited_for_space > 0 {
            let runs = plural(self.waited_for_space, "run");
            let text = format!("in {runs}, the program waited on the full disk until it got space");
            remarks.push(("Note", text));
        }
        remarks
    }

    /// The kinds of fault that were not asked for.
    pub(crate) fn not_tried(report: Option<&FaultReport>) -> Option<String> {
        let has = |kind| report.is_some_and(|one| one.faults.split(',').any(|word| word == kind));
        let missing = match (has("eio"), has("full")) {
            (true, true) => return None,
            (true, false) => "a full disk",
            (false, true) if has("fsync") => "I/O errors other than failed syncs",
            (false, false) if has("fsync") => "a full disk and I/O errors other than failed syncs",
            (false, true) => "I/O errors",
            (false, false) => "I/O errors and a full disk",
        };
        Some(format!("{missing} (--faults all)"))
    }
}

impl FaultFinding {
    pub(crate) fn topic(&self) -> Topic {
        match (&*self.kind, &*self.call) {
            ("hang" | "no-restart" | "error-handling", _) => Topic::ErrorPaths,
            (_, "fsync" | "fsync directory") => Topic::FailedSyncs,
            (_, "read") => Topic::FailedReads,
            _ => Topic::FailedWrites,
        }
    }

    /// `same`: all findings with this cause. `faults`: how many faults have led to them.
    pub(crate) fn diagnostic(&self, same: &[&FaultFinding], faults: u64) -> Diagnostic {
        let worst_first = [
            "wrong-result",
            "damaged",
            "power-cut",
            "error-handling",
            "no-restart",
        ];
        let then = self.then.iter().map(|step| EvidenceLine::new(step, ""));
        let mut it = Diagnostic {
            rank: worst_first
                .iter()
                .take_while(|kind| **kind != self.kind)
                .count() as u8,
            label: "error handling".to_owned(),
            title: format!(
                "after a failed {}, {}",
                self.call,
                self.title.to_lowercase()
            ),
            sources: Vec::new(),
            evidence: [EvidenceLine::new(&self.what, "injected")]
                .into_iter()
                .chain(then)
                .collect(),
            // Without a state, the last step says the same.
            message: self
                .crash
                .as_ref()
                .map_or(String::new(), |_| self.says.clone()),
            notes: Vec::new(),
            commands: vec![("repeat with".to_owned(), format!("--faults {}", self.fault))],
        };
        add_new(
            &mut it.sources,
            same.iter().filter_map(|one| one.source.clone()),
        );
        if self.kind == "hang" {
            it.note(
                "note",
                "it may hang, or only be slow after this error. To find out, raise --check-limit",
            );
        }
        if !self.lost.is_empty() {
            it.note("files", self.lost.join("; "));
        }
        if let more @ 1.. = faults.saturating_sub(1) {
            let mut calls = Vec::new();
            add_new(
                &mut calls,
                same.iter().map(|one| format!("{} {}", one.call, one.path)),
            );
            it.note(
                "also",
                format!(
                    "after {}. The calls include: {}",
                    plural(more, "other fault"),
                    calls.join(", ")
                ),
            );
        }
        if self.fix.is_some() {
            let faults = if faults > 1 {
                "these faults"
            } else {
                "this fault"
            };
            let mut changes = Vec::new();
            add_new(&mut changes, same.iter().flat_map(|one| one.changes()));
            let fixes = instructions(&changes);
            let fix = if fixes.len() > 1 {
                "these fixes"
            } else {
                "this fix"
            };
            for instruction in fixes {
                it.note("fix", instruction);
            }
            it.note(
                "verified",
                format!("replayed with {fix}, the files pass after {faults}"),
            );
        } else {
            it.note("see", self.topic());
        }
        it
    }
}
