//! What a subject knows about its members, so that a story can say more than the records alone show.

use afterimage_host::Index;

/// What the story of a failure may rely on. It changes no run and no verdict.
#[derive(Debug, Clone, Copy)]
pub struct Insight {
    /// The members report each of their decisions as an event. Otherwise a story also shows their
    /// last messages and file operations, and looks for common mistakes in them.
    pub reports_decisions: bool,
    /// The version of a value is the log index of its write.
    pub versions_are_indexes: bool,
    /// A fault that has hit nothing can't have changed the run, so a story leaves it out. That is not so
    /// if members can notice a partition by their connections alone.
    pub ignores_idle_faults: bool,
    /// Without it, a story names a file only if no other was written.
    pub layout: Option<Layout>,
    /// The rule of the members' design that a proven mistake breaks.
    pub fix_for: fn(Mistake) -> Option<&'static str>,
}

impl Insight {
    /// For members that are known only by their records.
    pub const NONE: Insight = Insight {
        reports_decisions: false,
        versions_are_indexes: false,
        ignores_idle_faults: false,
        layout: None,
        fix_for: |_| None,
    };
}

impl Default for Insight {
    fn default() -> Self {
        Insight::NONE
    }
}

/// Where the members keep their data.
#[derive(Debug, Clone, Copy)]
pub struct Layout {
    /// Whether a file with this name can hold the data. The one that got its name last does.
    pub may_hold: fn(&str, Stored) -> bool,
    /// So many bytes at the start of a file of the log carry no entry.
    pub log_header_bytes: u64,
}

/// Data that a member reports as durable.
#[derive(Debug, Clone, Copy)]
pub enum Stored {
    HardState,
    Snapshot,
    Entry(Index),
}

/// A cause of a failure that the records can prove.
#[derive(Debug, Clone, Copy)]
pub enum Mistake {
    /// Data was reported as durable after its sync had failed, and was not written again.
    TrustsFailedSync,
    /// Data was reported as durable before its file was synced.
    UnsyncedData,
    /// Data was reported as durable before the name of its file was synced.
    UnsyncedName,
    /// A file was renamed before it was synced.
    EarlyRename,
    /// A candidate got the vote of a member with a more recent log.
    VoteForStaleLog,
}
