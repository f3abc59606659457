//! Renders a [`FaultReport`] for the terminal.

use afterimage_disk::lines::wrapped;
use afterimage_disk::numbers::{grouped, plural};
use afterimage_disk::recording::quoted;

use super::report::{FaultFinding, FaultReport};

impl FaultReport {
    /// The findings under a title. Empty if there are none.
    pub(crate) fn findings_text(&self) -> String {
        if self.findings.is_empty() {
            return String::new();
        }
        let failures = plural(self.findings.len() as u64, "failure").to_uppercase();
        let mut lines = vec![format!("{failures} AFTER AN I/O FAULT"), String::new()];
        for (number, finding) in (1..).zip(&self.findings) {
            lines.extend(finding.lines(number));
            lines.push(String::new());
        }
        lines.join("\n") + "\n"
    }

    /// For the headline.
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
    fn lines(&self, number: usize) -> Vec<String> {
        const INDENT: &str = "          ";
        let mut lines = Vec::new();
        // A line break in a file name must not begin a line that looks like one of ours.
        let mut add = |first: &str, next: &str, text: &str| {
            lines.extend(wrapped(first, next, &text.replace('\n', "\\n")));
        };
        add(&format!("{number}. "), "   ", &self.title);
        add("   fault: ", INDENT, &self.what);
        if let Some(source) = &self.source {
            add("   in:    ", INDENT, source);
        }
        for (label, items) in [("   then:  ", &self.then), ("   files: ", &self.lost)] {
            for (index, item) in items.iter().enumerate() {
                add(
                    if index == 0 { label } else { INDENT },
                    "            ",
                    item,
                );
            }
        }
        if self.crash.is_some() {
            add("   check: ", INDENT, &quoted(&self.says));
        }
        add("   again: ", INDENT, &format!("--faults {}", self.fault));
        add("   ", "   ", &self.advice);
        if let more @ 1.. = self.faults.saturating_sub(1) {
            let more = plural(more, "more fault");
            add(
                "   ",
                "   ",
                &format!("The same follows {more} of this kind."),
            );
        }
        lines
    }
}
