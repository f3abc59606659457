//! The stages through which a run of programs goes, in their order.

/// The clients go on for at least this long after the faults. The last reads begin this long after them.
pub(super) const SETTLE_US: u64 = 500_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// The cluster is not ready yet: see `readiness.rs`.
    Starting,
    Faults,
    Recovering {
        since_us: u64,
    },
    /// The clients are stopped, and `[final]` runs. Adapters make those reads themselves.
    LastReads {
        since_us: u64,
    },
    /// Only nodes that have just been restarted are waited for.
    Ending,
}

impl Stage {
    /// If the last reads are under way, they and their time limit begin anew at this time.
    pub fn restart_last_reads(&mut self, at_us: u64) {
        if let Stage::LastReads { since_us } = self {
            *since_us = at_us;
        }
    }
}
