//! Lists the findings of a [`TestReport`] as the terminal and the HTML report show them: one for
//! each cause, the worst first.

use afterimage_disk::diagnostic::Diagnostic;
use afterimage_disk::numbers::plural;

use super::TestReport;

/// The list of the report that a finding is from. A report shows them in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FindingList {
    Crash,
    SecondCrash,
    LaterSave,
    Fault,
    PosixOnly,
}

#[derive(Debug)]
pub struct ListedFinding {
    pub list: FindingList,
    pub index: usize,
    pub diagnostic: Diagnostic,
}

/// Gives the command that writes out a crash, from the recording's file and the crash's ID.
pub type ReplayCommand<'a> = &'a dyn Fn(Option<&str>, &str) -> Option<String>;

impl ListedFinding {
    fn has_fix(&self) -> bool {
        self.diagnostic
            .notes
            .iter()
            .any(|(label, _)| label == "fix")
    }

    /// What only POSIX permits fails no test.
    pub fn counts(&self) -> bool {
        self.list != FindingList::PosixOnly
    }
}

fn of_later_saves(report: &TestReport, replay: ReplayCommand<'_>) -> Vec<ListedFinding> {
    let findings = report.later_saves.iter().flat_map(|later| &later.findings);
    let listed = findings.enumerate().map(|(index, finding)| {
        let mut diagnostic = finding.diagnostic.clone();
        if let Some(command) = replay(report.recording_file.as_deref(), &finding.crash) {
            let then = "run the program on DIR, and then the observer".to_owned();
            // A finding that needs a second crash has its own steps.
            let then = diagnostic
                .commands
                .pop()
                .unwrap_or(("then".to_owned(), then));
            diagnostic.commands = vec![("reproduce".to_owned(), command), then];
        } else {
            diagnostic.commands.clear();
        }
        ListedFinding {
            list: FindingList::LaterSave,
            index,
            diagnostic,
        }
    });
    listed.collect()
}

pub fn listed_findings(report: &TestReport, replay: ReplayCommand<'_>) -> Vec<ListedFinding> {
    let reproduce = |file: &Option<String>, crash: &str| {
        replay(file.as_deref(), crash).map(|command| ("reproduce".to_owned(), command))
    };
    let mut all = Vec::new();
    for (list, causes, file) in [
        (FindingList::Crash, &report.causes, &report.recording_file),
        (
            FindingList::SecondCrash,
            &report.second_crash,
            &report.recovery_file,
        ),
        (
            FindingList::PosixOnly,
            &report.posix_only,
            &report.recording_file,
        ),
    ] {
        for (index, cause) in causes.iter().enumerate() {
            let mut diagnostic = cause.diagnostic();
            let is_same = |at: &usize| cause.group.is_some() && causes[*at].group == cause.group;
            let group = Vec::from_iter((0..causes.len()).filter(is_same));
            let worst = group.iter().min_by_key(|at| causes[**at].diagnostic().rank);
            if worst.is_some_and(|worst| *worst != index) {
                continue;
            } else if let more @ 1.. = group.len().saturating_sub(1) {
                let more = plural(more as u64, "other failure");
                diagnostic.note("also", format!("the cause of {more}, which --json lists"));
            }
            diagnostic.commands.extend(reproduce(file, &cause.crash));
            if list == FindingList::PosixOnly {
                diagnostic.label = format!("POSIX only, not found on {}", report.profile);
            }
            all.push(ListedFinding {
                list,
                index,
                diagnostic,
            });
        }
    }
    all.extend(of_later_saves(report, replay));
    let faults = report.io_faults.as_ref().map_or(&[][..], |it| &it.findings);
    let rewritten = |it: &ListedFinding| &report.causes[it.index].rewritten;
    let rewrite = all
        .iter()
        .position(|it| it.list == FindingList::Crash && !rewritten(it).is_empty() && it.has_fix());
    for (index, fault) in faults.iter().enumerate() {
        if faults[..index]
            .iter()
            .any(|earlier| earlier.has_cause_of(fault))
        {
            continue;
        }
        let same = Vec::from_iter(faults.iter().filter(|other| fault.has_cause_of(other)));
        let count = same
            .iter()
            .fold(0, |sum: u64, other| sum.saturating_add(other.faults));
        let is_of = |it: &usize| {
            same.iter()
                .flat_map(|one| &one.rewritten)
                .all(|path| rewritten(&all[*it]).contains(path))
        };
        if let Some(rewrite) = rewrite.filter(is_of).filter(|_| fault.is_rewrite()) {
            let faults = plural(count, "I/O fault");
            all[rewrite].diagnostic.note(
                "also",
                format!(
                    "a failed {} does the same without a crash (--faults {}). In the fix, skip the \
                     rename and stop after an error; verified for {faults}",
                    fault.call, fault.fault
                ),
            );
            continue;
        }
        let (list, mut diagnostic) = (FindingList::Fault, fault.diagnostic(&same, count));
        let crash = fault.crash.as_ref();
        (diagnostic.commands).extend(crash.and_then(|it| reproduce(&fault.recording_file, it)));
        all.push(ListedFinding {
            list,
            index,
            diagnostic,
        });
    }
    all.sort_by_key(|it| (it.list, it.diagnostic.rank));
    all
}
