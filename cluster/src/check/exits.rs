//! Decides what it means when a process of a node ends, or the node stays silent after a restart.

use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;

use afterimage_disk::disk::OpOutcome;
use afterimage_host::NodeId;
use afterimage_sim::report::Finding;
use afterimage_sim::verdict::RuleId;

use super::supervisor::Supervision;
use crate::model::Exemption;

/// An injected error or a full disk excuses an exit until the node has run for this long at full speed.
const EXCUSE_US: u64 = 10_000_000;

/// The signals of a bad access, division or instruction. No fault of a disk is a reason for those:
/// a simulated disk never fails the store into a map, so `SIGBUS` means an access beyond the end of a file.
const MISTAKES: [(i32, &str); 4] = [
    (libc::SIGSEGV, "SIGSEGV"),
    (libc::SIGBUS, "SIGBUS"),
    (libc::SIGFPE, "SIGFPE"),
    (libc::SIGILL, "SIGILL"),
];
/// How the runtimes of Go and Java name a signal before they exit. What follows its name comes second.
const CRASH_REPORTS: [(&str, &str); 3] = [("[signal ", ":"), ("", ": "), ("#  ", " (0x")];

/// Until the cluster has served, a call that is not simulated may be the cause of a crash.
pub(crate) const EARLY_CRASH: Exemption = Exemption {
    reason: "before the cluster had served",
    warns: true,
};

pub(crate) const RESTART_POLICY: Exemption = Exemption {
    reason: "which its `restart` policy allows",
    warns: false,
};

/// What a process has left of [`EXCUSE_US`], for each cause. A new process has no excuse.
#[derive(Default, Clone, Copy)]
pub(crate) struct Excuse {
    error_us: u64,
    full_disk_us: u64,
}

impl Excuse {
    /// A short write counts. On Linux it means that the rest could not be written, and many programs
    /// take it for a full disk.
    pub fn follow(&mut self, outcome: OpOutcome) {
        if matches!(outcome, OpOutcome::Injected(_)) {
            self.error_us = EXCUSE_US;
        }
    }

    /// A program may see with `statfs` that its disk is full, and take a while to shut down.
    pub fn note_full_disk(&mut self) {
        self.full_disk_us = EXCUSE_US;
    }

    pub fn applies(self) -> bool {
        self.error_us > 0 || self.has_full_disk()
    }

    pub fn has_full_disk(self) -> bool {
        self.full_disk_us > 0
    }

    /// The node has run for so long, neither paused nor on a slow disk.
    pub fn age(&mut self, by_us: u64) {
        self.error_us = self.error_us.saturating_sub(by_us);
        self.full_disk_us = self.full_disk_us.saturating_sub(by_us);
    }
}

/// What could excuse the end of a process.
#[derive(Clone, Copy)]
pub(crate) struct Circumstances {
    pub excuse: Excuse,
    /// A program may learn this and the next from `statfs`, without any error.
    pub is_full: bool,
    pub is_read_only: bool,
    /// The disk is damaged, or an action is removing the node.
    pub is_expected: bool,
}

impl Circumstances {
    /// A program may abort on purpose, as PostgreSQL does. `corruption.rs` recognises the other aborts.
    fn of_end(self, signal: Option<i32>) -> Option<Exemption> {
        let reason = if MISTAKES.iter().any(|(it, _)| signal == Some(*it)) {
            return None;
        } else if self.is_full || self.excuse.has_full_disk() {
            "on a full disk"
        } else if self.excuse.applies() || self.is_read_only {
            "after an injected I/O error"
        } else if self.is_expected {
            "on a damaged disk or during its removal"
        } else {
            return None;
        };
        let warns = matches!(signal, Some(libc::SIGABRT | libc::SIGTRAP));
        Some(Exemption { reason, warns })
    }

    pub fn of_crash(self, signal: i32) -> Option<Exemption> {
        self.of_end(Some(signal))
    }
}

/// A shell reports the signal of its child as an exit code.
fn signal_of(status: ExitStatus) -> Option<i32> {
    status.signal().or(status.code().map(|code| code - 128))
}

/// A supervisor restarts a program after a crash too, but the crash is still a bug.
pub(crate) fn is_crash(status: ExitStatus) -> bool {
    let signal = signal_of(status);
    MISTAKES.iter().any(|(mistake, _)| signal == Some(*mistake))
        || matches!(signal, Some(libc::SIGABRT | libc::SIGTRAP))
}

pub(crate) fn name_of_mistake(signal: i32) -> &'static str {
    let found = MISTAKES.iter().find(|(number, _)| *number == signal);
    found.map_or("a signal", |(_, name)| name)
}

/// The signal, if a runtime has caught it and prints this line on its way out.
pub(crate) fn reported_crash(line: &str) -> Option<(i32, &'static str)> {
    MISTAKES.into_iter().find(|(_, name)| {
        CRASH_REPORTS.iter().any(|(before, after)| {
            let rest = line
                .strip_prefix(before)
                .and_then(|it| it.strip_prefix(name));
            rest.is_some_and(|rest| rest.starts_with(after))
        })
    })
}

pub(crate) struct NodeExit {
    pub node: NodeId,
    pub status: ExitStatus,
    pub circumstances: Circumstances,
    /// The cluster has served, and a process of this node has sent data.
    pub has_ever_worked: bool,
    /// This process is a later one, and has not survived its start.
    pub is_restarting: bool,
}

pub(crate) enum ExitVerdict {
    /// `wait_us` is the supervisor's pause, if it is the restart policy that excuses the exit.
    Excused {
        found: Finding,
        exemption: Exemption,
        wait_us: Option<u64>,
    },
    /// The setup is wrong, so the run proves nothing.
    NeverWorked,
    Broken(Finding),
}

impl NodeExit {
    /// `supervise` is asked only about an exit that no fault excuses.
    pub fn check(&self, supervise: impl FnOnce() -> Supervision) -> ExitVerdict {
        let NodeExit { node, status, .. } = *self;
        let (rule, what) = if self.is_restarting {
            (RuleId::NodeRestarts, "does not start again")
        } else {
            (RuleId::NodeStaysUp, "has exited by itself")
        };
        let mut found = Finding::of_node(node, rule, format!("n{node} {what} ({status})"));
        if let Some(exemption) = self.circumstances.of_end(signal_of(status)) {
            return ExitVerdict::Excused {
                found,
                exemption,
                wait_us: None,
            };
        }
        match supervise() {
            Supervision::Restart { wait_us } => {
                return ExitVerdict::Excused {
                    found,
                    exemption: RESTART_POLICY,
                    wait_us: Some(wait_us),
                };
            }
            Supervision::Loop => found.detail += ", in a loop of restarts",
            Supervision::NotCovered => {}
        }
        if self.has_ever_worked {
            ExitVerdict::Broken(found)
        } else {
            ExitVerdict::NeverWorked
        }
    }
}

/// The node is still being asked, and has sent nothing in all the time that it had for its recovery.
pub(crate) fn stays_silent(node: NodeId) -> Finding {
    let detail = format!(
        "n{node} has sent no data since its restart, although others keep trying to connect"
    );
    Finding::of_node(node, RuleId::NodeRestarts, detail)
}

#[test]
fn a_crash_report_is_told_from_a_line_that_only_names_a_signal() {
    for (line, signal) in [
        (
            "[signal SIGSEGV: segmentation violation code=0x1 addr=0x0 pc=0x47]",
            Some("SIGSEGV"),
        ),
        (
            "[signal SIGFPE: floating-point exception code=0x1]",
            Some("SIGFPE"),
        ),
        ("SIGILL: illegal instruction", Some("SIGILL")),
        (
            "#  SIGSEGV (0xb) at pc=0x00007f, pid=7, tid=8",
            Some("SIGSEGV"),
        ),
        ("installing a handler for SIGSEGV: done", None),
        ("SIGSEGV handler installed", None),
        ("SIGQUIT: quit", None),
    ] {
        assert_eq!(reported_crash(line).map(|it| it.1), signal, "{line}");
    }
}
