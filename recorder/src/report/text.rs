//! Renders a [`TestReport`] as text: the findings or the headline, and then what was covered.

use std::fmt::{self, Write};
use std::time::Duration;

use afterimage_disk::explain::{Kind, Proof, Report};
use afterimage_disk::lines::{safe_for_logs, wrapped};
use afterimage_disk::numbers::{grouped, plural, seconds};
use afterimage_disk::recording::quoted;

use super::cause::Cause;
use super::{TestReport, TestResult, by_profile, operations};
use crate::check::Comparison;
use crate::explore::Found;
use crate::faults::FaultReport;
use crate::recording::Recording;

/// Without the recording, each finding has only a few lines.
impl fmt::Display for TestReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let findings = Findings {
            on_profile: listed(&format!("FAILURES on {}:\n\n", self.profile), &self.causes)?,
            second_crash: listed(&format!("{SECOND_CUT}\n\n"), &self.second_crash)?,
            posix_only: listed("", &self.posix_only)?,
        };
        self.write(f, &findings, None)
    }
}

impl fmt::Display for TestResult<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.report.write_explained(f, self.recording, &self.found)
    }
}

const SECOND_CUT: &str = "RECOVERY IS NOT CRASH-SAFE: the check fails after a second power cut.";

/// The text of each group of findings. It is empty if there are none.
#[derive(Default)]
struct Findings {
    on_profile: String,
    second_crash: String,
    posix_only: String,
}

impl TestReport {
    /// One line that says how much a search without failures is worth. With failures, there is one
    /// only if the search is incomplete.
    pub fn headline(&self) -> Option<String> {
        let known = self.set_aside > 0;
        let verdict = match (self.complete, known) {
            (true, _) if self.has_failures() => return None,
            (false, _) if self.has_failures() => "INCOMPLETE: there may be more failures on",
            _ if self.tested_nothing() && !self.tested_no_power_cut() => {
                "INCOMPLETE, NO I/O FAULT TESTED:"
            }
            (true, _) if self.tested_nothing() => "NOTHING TESTED:",
            (false, _) if self.tested_nothing() => "INCOMPLETE, NOTHING TESTED:",
            (false, false) => "INCOMPLETE: nothing found on",
            (false, true) => "INCOMPLETE: only known failures found on",
            (true, false) => "NOTHING FOUND:",
            (true, true) => "ONLY KNOWN FAILURES FOUND:",
        };
        let mut scope = vec![self.profile.clone()];
        scope.extend(self.level.map(|level| format!("level {level}")));
        let shard = self.shard.filter(|shard| shard.of > 1);
        scope.extend(shard.map(|shard| format!("shard {shard} only")));
        scope.extend(self.coverage.as_ref().map(|coverage| {
            let (tested, all) = (coverage.acknowledgements_tested, coverage.acknowledgements);
            match (all, coverage.power_cut_states) {
                (0, 0) => "no power cut was checked".to_owned(),
                (0, _) => "no acknowledgements: the program printed nothing".to_owned(),
                _ => format!(
                    "{} of {} acknowledgements followed by a power cut",
                    grouped(tested),
                    grouped(all)
                ),
            }
        }));
        scope.extend(self.io_faults.as_ref().map(FaultReport::scope));
        Some(format!("{verdict} {}.", scope.join(", ")))
    }

    /// What limits the verdict, as pairs of a label and a text.
    pub fn remarks(&self) -> Vec<(&'static str, String)> {
        let mut remarks = Vec::new();
        let mut add = |label, text: &str| remarks.push((label, text.to_owned()));
        for warning in &self.warnings {
            add("WARNING", warning);
        }
        if let Some(coverage) = &self.coverage {
            for what in &coverage.left_out {
                add("Left out", what);
            }
            for what in &coverage.extras_left_out {
                add("Optional, and left out", what);
            }
        } else {
            let text = "not recorded, so states and acknowledgements may have been left out";
            add("Coverage", text);
        }
        if self.restarts {
            let text =
                "only that the program starts again; --observe or --check can verify its data";
            add("Tested", text);
        }
        if let Some(text) = crate::check::remark(self).filter(|_| !self.tested_no_power_cut()) {
            add("Tested", text);
        }
        if self.integrity {
            let text = "consistency only; --integrity permits the loss of acknowledged data";
            add("Tested", text);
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
        if self.set_aside > 0 {
            add(KNOWN, &plural(self.set_aside, "failed check"));
        }
        if !self.has_failures() {
            add("Not tried", &self.not_tried().join(", "));
            if !self.not_exercised.is_empty() {
                add("Not in this recording", &self.not_exercised.join(", "));
            }
        }
        remarks
    }

    /// What no search with these settings tries.
    fn not_tried(&self) -> Vec<String> {
        let mut not_tried = Vec::from_iter(FaultReport::not_tried(self.io_faults.as_ref()));
        not_tried.push("other thread schedules".to_owned());
        if let Some(level @ ..4) = self.level {
            not_tried.push(format!("all states of --level {}", level + 1));
        }
        if let Some(..2) = self.depth
            && self.comparison.as_deref() != Some(Comparison::OldOrNew.name())
        {
            not_tried.push("a crash during recovery (--depth 2)".to_owned());
        }
        not_tried
    }

    /// How much was recorded and checked.
    pub fn totals(&self) -> String {
        let mut size = plural(self.operations, "file operation");
        if let Some(coverage) = &self.coverage {
            size += &format!(", {}", plural(coverage.acknowledgements, "acknowledgement"));
        }
        format!(
            "{size}; {} on {} in {}",
            plural(self.checks, "check"),
            plural(self.states, "disk state"),
            seconds(Duration::try_from_secs_f64(self.wall_s).unwrap_or_default())
        )
    }

    /// Writes the report with each finding explained in full.
    pub(super) fn write_explained(
        &self,
        f: &mut fmt::Formatter<'_>,
        recording: &Recording,
        found: &Found,
    ) -> fmt::Result {
        let explained = |recording, findings| Report {
            recording,
            findings,
        };
        let (on_profile, posix_only) = by_profile(found, &self.profile);
        let mut findings = Findings::default();
        if !on_profile.is_empty() {
            let text = &mut findings.on_profile;
            writeln!(text, "{}", explained(recording, &on_profile))?;
            if let Some(proof) = proof(found, &self.profile) {
                paragraph(text, "", &format!("Checked: {proof}"))?;
                if !posix_only.is_empty() {
                    writeln!(text)?;
                }
            }
        }
        if let Some(recovery) = &found.second.failed {
            let text = &mut findings.second_crash;
            writeln!(text, "{SECOND_CUT}")?;
            let how = match recovery.of_kill() {
                Some((last, next)) => format!(
                    "The program is killed right after {last}. The check recovers, from operation \
                     {next} on, and then the power fails:"
                ),
                None => "The operations below are those of the check, which recovers from the \
                         first power cut:"
                    .to_owned(),
            };
            paragraph(text, "", &how)?;
            let second = explained(&recovery.recording, &recovery.explained.findings);
            writeln!(text, "\n{second}")?;
        }
        if !posix_only.is_empty() {
            let text = &mut findings.posix_only;
            writeln!(text, "{}", explained(recording, &posix_only))?;
        }
        self.write(f, &findings, Some(recording))
    }

    fn write(
        &self,
        f: &mut fmt::Formatter<'_>,
        findings: &Findings,
        recording: Option<&Recording>,
    ) -> fmt::Result {
        let mut text = findings.on_profile.clone() + &findings.second_crash;
        text.extend(self.io_faults.as_ref().map(FaultReport::findings_text));
        // It is not wrapped, so that `grep` finds any part of it.
        let headline = self.headline().map_or(String::new(), |line| line + "\n");
        if !self.has_failures() {
            text += &headline;
        }
        if !findings.posix_only.is_empty() {
            let gap = if self.has_failures() { "" } else { "\n" };
            writeln!(
                text,
                "{gap}ONLY POSIX PERMITS WHAT FOLLOWS: not found on {}, but another\n\
                 filesystem may do it.\n",
                self.profile
            )?;
            text += &findings.posix_only;
        }
        if self.has_failures() {
            text += &headline;
        }
        for (label, remark) in self.remarks() {
            paragraph(&mut text, "  ", &format!("{label}: {remark}."))?;
        }
        writeln!(text, "{}", self.totals())?;
        for note in &self.notes {
            let times = match recording.and_then(|recording| recording.notes.get(note)) {
                Some(times @ 2..) => format!(" ({} times)", grouped(*times)),
                _ => String::new(),
            };
            paragraph(&mut text, "  ", &format!("Note: {note}{times}"))?;
        }
        // File names and messages may contain anything, even commands for a terminal or a CI.
        f.write_str(&safe_for_logs(&text))
    }
}

/// Lists causes under a title, each in a few lines. Empty if there are none.
fn listed(title: &str, causes: &[Cause]) -> Result<String, fmt::Error> {
    let mut text = String::new();
    for (number, cause) in (1..).zip(causes) {
        let mut lines = Vec::new();
        for missing in cause.missing.iter().chain(&cause.others) {
            let what = if missing.directory { "directory " } else { "" };
            let also = if lines.is_empty() { "" } else { "also: " };
            lines.push(format!("{also}fsync {what}{missing}"));
        }
        if !cause.other_paths.is_empty() {
            lines.push(format!("also: fsync {}", cause.other_paths.join(", ")));
        }
        if lines.is_empty() {
            lines.push(cause.kind.clone());
        } else if let more @ 1.. = cause.places.saturating_sub(1) {
            lines.push(format!("and at {}", plural(more as u64, "more place")));
        }
        let harm = cause.lost.iter().cloned().chain([quoted(&cause.says)]);
        lines.push(format!("else: {}", harm.collect::<Vec<_>>().join(", ")));
        lines.push(format!("crash {}", cause.crash));
        let lines: Vec<String> = lines.iter().map(|line| one_line(line)).collect();
        let title = if number == 1 { title } else { "" };
        writeln!(text, "{title}{number}. {}\n", lines.join("\n   "))?;
    }
    Ok(text)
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
    let syncs_fix_all = findings.iter().all(|found| found.kind == Kind::MissingSync);
    Some(if syncs_fix_all {
        format!("with {syncs}, none of {states} disk states fails.")
    } else {
        format!(
            "with {syncs}, the only failures are those that no fsync prevents ({states} disk \
             states)."
        )
    })
}

/// Writes a text in lines that fit a terminal. All but the first begin with `indent`.
fn paragraph(f: &mut String, indent: &str, text: &str) -> fmt::Result {
    writeln!(f, "{}", wrapped("", indent, &one_line(text)).join("\n"))
}

/// A line break in a file name must not begin a line that looks like one of ours.
fn one_line(text: &str) -> String {
    text.replace('\n', "\\n")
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
