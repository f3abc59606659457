//! Says what the verdict of a [`TestReport`] is worth: what was tested, and what was not.

use std::time::Duration;

use afterimage_disk::explain::{FindingKind, GapClass, Proof};
use afterimage_disk::numbers::{grouped, plural, seconds};

use super::{FaultReport, Found, TestReport, by_profile, operations};
use crate::capture::notes::Note;
use crate::check::{Comparison, WITHOUT_NAMESPACES};
use crate::omission::Omission;
use crate::recording::Recording;

type Remark = (&'static str, String);

const NOT_TESTED: &str = "Not tested";
const BLIND: &str = "Not tested (blind)";

impl TestReport {
    /// The verdict in one line. `None` if there are failures.
    pub fn headline(&self) -> Option<String> {
        let mut on = self.profile.clone();
        if let Some(shard) = self.shard.filter(|shard| shard.of > 1) {
            on += &format!(", shard {shard} only");
        }
        Some(match (self.complete, self.set_aside > 0) {
            _ if self.has_failures() => return None,
            _ if self.tested_no_power_cut() => {
                "NOTHING TESTED: this run shows nothing about crash safety.".to_owned()
            }
            _ if self.tested_nothing() => {
                format!("NO I/O FAULT TESTED: only power cuts were, on {on}.")
            }
            _ if self.is_blind() => format!("BLIND: a loss on {on} could have gone unseen."),
            (false, false) => format!("INCOMPLETE: nothing found on {on}, but there are gaps."),
            (false, true) => {
                format!("INCOMPLETE: only known failures found on {on}, but there are gaps.")
            }
            (true, false) => format!("NOTHING FOUND on {on}."),
            (true, true) => format!("ONLY KNOWN FAILURES FOUND on {on}."),
        })
    }

    /// What limits the verdict, as pairs of a label and a text.
    pub fn remarks(&self) -> Vec<(&'static str, String)> {
        let mut remarks = Vec::from_iter(self.tested());
        remarks.extend(self.doubts());
        remarks.extend(self.gaps());
        remarks.extend(self.unchecked().map(|what| (NOT_TESTED, what.to_owned())));
        remarks.extend(self.later_saves().into_iter().map(|it| (NOT_TESTED, it)));
        remarks.extend(self.details());
        remarks.push(("Not tried", self.not_tried().join(", ")));
        remarks
    }

    /// The remarks of a report that is not verbose. They include all that could make a pass false.
    pub(super) fn main_remarks(&self) -> Vec<Remark> {
        let (mut remarks, mut gaps) = (self.doubts(), self.gaps());
        if self.has_failures() {
            let no_calls = self
                .io_faults
                .iter()
                .filter(|it| it.targets == 0 && !it.plan.is_empty());
            remarks.extend(no_calls.flat_map(FaultReport::remarks));
        } else if let Some(tested) = self.tested() {
            remarks.insert(0, tested);
            let mut untested = Vec::from_iter(self.unchecked().map(str::to_owned));
            if gaps.is_empty() && untested.is_empty() {
                untested.extend(self.not_tried().into_iter().next());
            }
            untested.extend(self.later_saves());
            gaps.extend(untested.into_iter().map(|what| (NOT_TESTED, what)));
        }
        remarks.extend(gaps);
        let is_routine = |note: &str| {
            note.starts_with(WITHOUT_NAMESPACES) || Note::decode(note).is_some_and(Note::is_routine)
        };
        let notes = self.notes.iter().filter(|note| !is_routine(note));
        remarks.extend(notes.map(|note| ("Note", note.clone())));
        remarks
    }

    fn is_old_or_new(&self) -> bool {
        self.comparison.as_deref() == Some(Comparison::OldOrNew.name())
    }

    fn tested(&self) -> Option<Remark> {
        let mut text = match &self.coverage {
            _ if self.tested_no_power_cut() => return None,
            _ if self.is_old_or_new() => {
                "that a crash leaves the old or the new version of a changed file".to_owned()
            }
            _ if self.restarts => "that the program starts again after a crash".to_owned(),
            Some(it) if it.acknowledgements > 0 => format!(
                "power cuts during the run, and after {} of {}",
                grouped(it.acknowledgements_tested),
                plural(it.acknowledgements, "printed line")
            ),
            _ => "power cuts during the run".to_owned(),
        };
        text.extend((self.recoveries > 0).then_some("; a second one during recovery"));
        match self.later_saves.as_ref().map_or(0, |later| later.tried) {
            0 => (),
            1 => text += "; saving after 1 crash",
            tried => text += &format!("; saving after {tried} crashes"),
        }
        text.extend(self.io_faults.iter().map(|it| format!("; {}", it.scope())));
        Some(("Tested", text))
    }

    /// Reasons not to take the verdict as it stands.
    fn doubts(&self) -> Vec<Remark> {
        let mut doubts = Vec::from_iter(self.warnings.iter().map(|it| ("Note", it.clone())));
        for text in &self.unmatched_known {
            let note = format!(
                "--known {text:?} matches no failure. It is looked for in the check's message, after \
                 `result:`, and not in a finding's title"
            );
            doubts.push(("Note", note));
        }
        if self.set_aside > 0 {
            doubts.push((KNOWN, plural(self.set_aside, "failed check")));
        }
        if self.is_old_or_new() && !self.causes.is_empty() {
            let text = "if the program repairs its files when it starts, test it with --observe";
            doubts.push(("Note", text.to_owned()));
        }
        if self.restarts && self.has_failures() {
            doubts.push((
                "Note",
                "the check was to start the program again".to_owned(),
            ));
        }
        doubts
    }

    /// What was asked for, and left out. The blind gaps come first.
    fn gaps(&self) -> Vec<Remark> {
        let mut gaps = Vec::new();
        if self.has_unknown_classes() {
            gaps.push((GapClass::Blind, Omission::UnknownClasses.to_string()));
        }
        if let Some(coverage) = &self.coverage {
            gaps.extend(coverage.gaps().map(|(class, what)| (class, what.clone())));
        } else {
            let unknown = "unknown, because this report does not record its coverage";
            gaps.push((GapClass::Sampled, unknown.to_owned()));
        }
        gaps.sort_by_key(|(class, _)| *class);
        let remark = |(class, what)| match class {
            GapClass::Blind => (BLIND, what),
            GapClass::Sampled => (NOT_TESTED, what),
        };
        gaps.into_iter().map(remark).collect()
    }

    /// What the chosen kind of check can't see.
    fn unchecked(&self) -> Option<&'static str> {
        let is_silent = self
            .coverage
            .as_ref()
            .is_some_and(|it| it.acknowledgements == 0);
        Some(match self.comparison.as_deref() {
            _ if self.restarts && self.integrity => {
                "whether its data survives (--observe or --check)"
            }
            _ if self.restarts => return None,
            _ if self.is_old_or_new() => {
                "new files, and whether a finished change is durable (--observe)"
            }
            _ if self.integrity => "durability: --integrity permits the loss of acknowledged data",
            _ if is_silent => "durability, because the program prints no line after it saves",
            Some("observe-in-between") => "atomicity: --in-between accepts a half-done change",
            _ => return None,
        })
    }

    /// The restarts whose saves no check has seen, although the search is complete without them.
    fn later_saves(&self) -> Vec<String> {
        // With this check, the report says that no data is tested at all.
        if self.restarts {
            return Vec::new();
        }
        let mut all = Vec::new();
        let mut add = |faults, why| {
            let after = plural(faults, "I/O fault");
            all.extend((faults > 0).then(|| format!("what a restart saves after {after}: {why}")));
        };
        if let Some(faults) = &self.io_faults {
            add(
                faults.not_restarted,
                "the program could not be restarted on the same page cache",
            );
            // With an observer, these are a gap.
            if self.is_old_or_new() {
                let why = "it fails, or is unlike any run without a fault (--check)";
                add(faults.restarts_unchecked, why);
            }
        }
        all.extend(
            self.later_saves
                .iter()
                .flat_map(|later| later.not_tested.clone()),
        );
        all
    }

    fn details(&self) -> Vec<Remark> {
        let mut remarks = Vec::new();
        let mut add = |label, text: &str| remarks.push((label, text.to_owned()));
        if let Some(level) = self.level {
            add("Search", &format!("level {level}"));
        }
        for what in self.coverage.iter().flat_map(|it| &it.extras_left_out) {
            add("Optional, and left out", what);
        }
        for start in self.later_saves.iter().flat_map(|later| &later.starts) {
            add(
                "Run again",
                &format!("after {} (--crash {})", start.what, start.crash),
            );
        }
        if self.recoveries > 0 {
            let recoveries = match self.recoveries {
                1 => "1 recovery".to_owned(),
                more => format!("{} recoveries", grouped(more)),
            };
            let mut text = format!("in {recoveries}, at level 1");
            if !self.second_crash.is_empty() {
                text += "; the search ends at the first that fails";
            }
            add("Second power cut", &text);
        }
        for (label, text) in self.io_faults.iter().flat_map(FaultReport::remarks) {
            add(label, &text);
        }
        if self.slow_checks > 0 {
            let checks = plural(self.slow_checks, "check");
            let text = format!("{checks} timed out and passed when repeated; see --check-limit");
            add("Note", &text);
        }
        if self.suppressed_initial > 0 {
            let text = format!(
                "{} before the first acknowledgement, because the check also rejects the initial \
                 files. A check that accepts them finds more",
                plural(self.suppressed_initial, "failed check")
            );
            add("Suppressed", &text);
        }
        if !self.not_exercised.is_empty() {
            add("Not in this recording", &self.not_exercised.join(", "));
        }
        remarks
    }

    /// What no search with these settings tries, the most important first.
    fn not_tried(&self) -> Vec<String> {
        let mut not_tried = Vec::from_iter(FaultReport::not_tried(self.io_faults.as_ref()));
        if matches!(self.depth, Some(..2)) && !self.is_old_or_new() {
            not_tried.push("a crash during recovery (--depth 2)".to_owned());
        }
        if let Some(level @ ..4) = self.level {
            not_tried.push(format!("rarer crash states (--level {})", level + 1));
        }
        not_tried.push("other thread schedules".to_owned());
        not_tried
    }

    /// How much was recorded and checked.
    pub fn totals(&self) -> String {
        format!(
            "{}, {}, {}",
            plural(self.operations, "file operation"),
            plural(self.checks, "crash state"),
            seconds(Duration::try_from_secs_f64(self.wall_s).unwrap_or_default())
        )
    }
}

/// Says what was shown to work on `profile` once its missing syncs are in place.
pub(super) fn proof(found: &Found, profile: &str) -> Option<String> {
    let Proof { syncs, states } = found.explained.proof?;
    let syncs = match syncs {
        1 => "that sync".to_owned(),
        syncs => format!("all {syncs} syncs"),
    };
    let states = grouped(states);
    let (findings, _posix_only) = by_profile(found, profile);
    let syncs_fix_all = findings
        .iter()
        .all(|found| found.kind == FindingKind::MissingSync);
    let known = if found.set_aside > 0 {
        ", apart from the suppressed known failures"
    } else {
        ""
    };
    Some(if syncs_fix_all {
        format!("with {syncs}, none of {states} disk states fails{known}.")
    } else {
        format!(
            "with {syncs}, the only failures are those that no fsync prevents ({states} disk \
             states){known}."
        )
    })
}

const KNOWN: &str = "Suppressed as known";

/// Says how many failures did not count because they are known.
pub fn set_aside(failures: u64) -> String {
    format!("{KNOWN}: {}.", plural(failures, "failed check"))
}

/// How much a recording has in it.
pub fn size(recording: &Recording) -> String {
    let operations = plural(operations(recording), "file operation");
    let lines = plural(recording.printed().count() as u64, "acknowledgement");
    format!("{operations}, {lines}")
}
