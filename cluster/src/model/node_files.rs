//! Stops a run of programs at a chosen time, and keeps the files of its nodes.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use afterimage_disk::disk::SimFs;

use super::GuestRole;

#[derive(Debug, Clone, Default)]
pub struct Halt {
    /// The run stops after all that happens at this time. It then has no verdict.
    pub at_us: Option<u64>,
    /// It stops sooner at this start of a node, before the program has done anything.
    pub at_start: Option<Start>,
    /// Whether the outcome has the nodes' files as they are at the end.
    pub keeps_files: bool,
    /// Where the nodes' processes leave core files, at a crash and at the end.
    pub core_dir: Option<PathBuf>,
}

/// A node's data directory as a program would read it, with the writes that are not synced.
#[derive(Debug, Clone)]
pub struct NodeFiles {
    pub role: GuestRole,
    /// Where the node's programs find the files.
    pub data_dir: PathBuf,
    pub disk: SimFs,
    pub root_mode: u32,
    /// By path.
    pub modes: BTreeMap<Arc<str>, u32>,
    pub is_running: bool,
    pub last: NodeTimes,
}

/// The latest of each kind.
#[derive(Debug, Clone, Copy, Default)]
pub struct NodeTimes {
    pub start: Option<Start>,
    pub power_cut_us: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Start {
    pub role: GuestRole,
    pub incarnation: u64,
    pub at_us: u64,
}

/// When the files show the most about a run.
#[derive(Debug, Clone, Copy)]
pub enum TellingTime {
    /// This start failed. The attempt itself may change the files.
    FailedStart(Start),
    /// An operation ended with a wrong result. The run went on, because histories are checked last.
    WrongResult,
    End,
}
