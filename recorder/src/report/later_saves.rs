//! What the program saved when it was run again after a crash, as data. The fields are a stable
//! interface.

use afterimage_disk::diagnostic::Diagnostic;
use serde::{Deserialize, Serialize};

use super::add_new;

/// The part of a [`TestReport`](crate::TestReport) that is about the saves after a crash.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LaterSaveReport {
    /// After how many crashes the program was run again, and its saves were compared.
    pub tried: u64,
    /// The crashes after which the program was run again.
    #[serde(default)]
    pub starts: Vec<LaterSaveStart>,
    /// The saves that were not tested, with the reasons. A search is complete without them: gaps
    /// are in the report's coverage.
    pub not_tested: Vec<String>,
    /// The test of later saves ends at its first finding, but each shard may have one.
    pub findings: Vec<LaterSaveFinding>,
}

/// A crash after which the program was run again.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LaterSaveStart {
    /// The crash, as `replay --crash` takes it.
    pub crash: String,
    /// The crash and what it leaves, in words.
    pub what: String,
}

/// A crash that leaves correct data, after which the program's next run loses what it saves.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LaterSaveFinding {
    /// `lost`, `dropped`, `unreadable` or `no-restart`.
    pub kind: String,
    /// What the observer's output lacks, or the error of the observer or the program.
    pub says: String,
    /// The file of the last operation before the crash. After a kill at an acknowledgement, a file
    /// that a clean exit would have changed.
    pub path: String,
    /// The crash, as `replay --crash` takes it.
    pub crash: String,
    /// A kill of the process is enough: no power cut is needed.
    pub kill: bool,
    pub(crate) diagnostic: Diagnostic,
}

impl LaterSaveReport {
    /// Adds the report of another shard.
    pub(super) fn merge(&mut self, other: LaterSaveReport) {
        self.tried = self.tried.saturating_add(other.tried);
        add_new(&mut self.starts, other.starts);
        add_new(&mut self.not_tested, other.not_tested);
        for finding in other.findings {
            let is_like =
                |known: &LaterSaveFinding| known.kind == finding.kind && known.path == finding.path;
            if !self.findings.iter().any(is_like) {
                self.findings.push(finding);
            }
        }
    }
}
