//! What a run of programs adds to the simulator's outcome.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::ExitStatus;
use std::sync::LazyLock;

use afterimage_host::NodeId;
use afterimage_sim::report::{Annex, RunReport};

use super::{GuestRole, NodeFiles, ProgramFinding, ProgramTrace, RunGaps};

#[derive(Debug, Clone)]
pub struct CoreFile {
    pub role: GuestRole,
    pub path: PathBuf,
    /// The executable, or why the file could not be written.
    pub program: Result<PathBuf, String>,
    /// Where a debugger finds the libraries of an image.
    pub root: Option<PathBuf>,
    /// `None` if the process was still running.
    pub end: Option<ExitStatus>,
}

/// The oldest change that one power cut has lost.
#[derive(Debug, Clone)]
pub struct OldestLoss {
    pub node: NodeId,
    pub cut_us: u64,
    pub made_us: u64,
    pub path: String,
    /// It was made before the cluster was ready, in a plan that does not sync that.
    pub is_of_first_start: bool,
}

/// What only a run of programs reports.
#[derive(Debug, Clone, Default)]
pub struct ProgramFacts {
    /// A node has written to its data directory.
    pub has_written: bool,
    pub refused_calls: BTreeSet<String>,
    /// The directories of their images in which nodes have left files. Only power cuts reach those.
    pub written_outside: BTreeSet<String>,
    /// The path of a directory entry that the program had not synced, but that the profile has saved from a power cut.
    pub kept_by_profile: Option<String>,
    pub gaps: RunGaps,
    /// The successful operations, by the name of the node that answered them.
    pub served: BTreeMap<String, u64>,
    /// What the programs' own assertions expect to be reached, and whether it was.
    pub assertions: BTreeMap<String, bool>,
    /// The number of adapters that have run.
    pub adapters: u32,
    /// Those that fail the run come first, and the very first is its verdict.
    pub findings: Vec<ProgramFinding>,
    /// The clients' history as JSON lines, if asked for.
    pub history: Option<String>,
    /// Of each node, if asked for. It is empty if the simulation has gone wrong.
    pub files: Vec<NodeFiles>,
    pub cores: Vec<CoreFile>,
    /// The node whose wall clock is most wrong after the faults, and by how many milliseconds it is ahead.
    pub(crate) wrong_clock: Option<(NodeId, i64)>,
    pub(crate) oldest_losses: Vec<OldestLoss>,
    /// It is empty unless a trace was asked for.
    pub(crate) trace: ProgramTrace,
}

impl ProgramFacts {
    /// The findings without an exemption.
    pub fn failures(&self) -> impl Iterator<Item = &ProgramFinding> {
        self.findings.iter().filter(|it| it.exemption.is_none())
    }

    /// Whether a power cut has lost something that was written before the cluster was ready.
    pub fn has_lost_first_start(&self) -> bool {
        self.oldest_losses.iter().any(|loss| loss.is_of_first_start)
    }

    /// The failures beside the run's verdict, as text.
    pub fn further_failures(&self) -> Vec<String> {
        self.failures()
            .skip(1)
            .map(ProgramFinding::describe)
            .collect()
    }
}

impl Annex for ProgramFacts {}

pub trait ProgramOutcome {
    /// They are empty unless the members were real programs.
    fn programs(&self) -> &ProgramFacts;
}

impl ProgramOutcome for RunReport {
    fn programs(&self) -> &ProgramFacts {
        static NONE: LazyLock<ProgramFacts> = LazyLock::new(ProgramFacts::default);
        let annex = self.annex.as_deref();
        annex
            .and_then(|annex| (annex as &dyn Any).downcast_ref())
            .unwrap_or(&NONE)
    }
}
