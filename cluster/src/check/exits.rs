//! Decides what it means when a node's program exits, or stays silent after a restart.

use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;

use afterimage_disk::disk::OpOutcome;
use afterimage_engine::NodeId;
use afterimage_sim::__private::{Finding, RuleId};

/// An injected error or a full disk excuses an exit until the node has run for this long at full speed.
const EXCUSE_US: u64 = 10_000_000;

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

pub(crate) struct NodeExit {
    pub node: NodeId,
    pub status: ExitStatus,
    pub excuse: Excuse,
    /// Its disk is full or read-only. A program may learn that from `statfs`, without any error.
    pub cannot_write: bool,
    /// Its disk is damaged, or an action is removing it.
    pub is_expected: bool,
    /// The cluster has served, and a process of this node has sent data.
    pub has_ever_worked: bool,
    /// This process is a later one, and has not survived its start.
    pub is_restarting: bool,
}

pub(crate) enum ExitVerdict {
    Excused,
    /// The setup is wrong, so the run proves nothing.
    NeverWorked,
    Broken(Finding),
}

impl NodeExit {
    pub fn check(&self) -> ExitVerdict {
        let NodeExit { node, status, .. } = *self;
        // A shell reports the signal of its child as an exit code.
        let signal = status.signal().or(status.code().map(|code| code - 128));
        let has_cause = self.excuse.applies() || self.cannot_write;
        if signal != Some(libc::SIGSEGV) && (has_cause || self.is_expected) {
            return ExitVerdict::Excused;
        }
        if !self.has_ever_worked {
            return ExitVerdict::NeverWorked;
        }
        let (rule, what) = if self.is_restarting {
            (RuleId::NodeRestarts, "does not start again")
        } else {
            (RuleId::NodeStaysUp, "has exited by itself")
        };
        let detail = format!("n{node} {what} ({status})");
        ExitVerdict::Broken(Finding::of_node(node, rule, detail))
    }
}

/// The node is still being asked, and has sent nothing in all the time that it had for its recovery.
pub(crate) fn stays_silent(node: NodeId) -> Finding {
    let detail = format!(
        "n{node} has sent no data since its restart, although others keep trying to connect"
    );
    Finding::of_node(node, RuleId::NodeRestarts, detail)
}
