//! A cluster of real programs, as the command line describes it to the simulator. Each program runs on
//! a *guest*, a simulated Linux machine that another crate implements. `world/programs` drives them.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::Ipv4Addr;
use std::panic::RefUnwindSafe;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::Arc;

use afterimage_disk::recording::Frame;
use afterimage_history::__private::DataModel;
use serde::Deserialize;

use crate::disk::SimFs;
use crate::model::ClusterSource;
use crate::model::adapters::AdapterSetup;
use crate::model::node_files::NodeFiles;
use crate::model::runbook::Runbook;

#[derive(Debug)]
pub struct ProgramCluster {
    /// The scenario of its plans.
    pub name: String,
    pub source: Arc<ClusterSource>,
    /// Without a model, only the programs' own assertions check their data.
    pub model: Option<DataModel>,
    /// Present if the clients are adapters.
    pub adapters: Option<AdapterSetup>,
    /// What generated plans may do.
    pub faults: Vec<FaultClass>,
    /// A generated plan draws no more faults that restart nodes once it has this many.
    pub restart_limit: Option<u32>,
    /// The number of episodes in a generated plan with faults.
    pub episodes: u32,
    /// The nodes come first.
    pub machines: Vec<GuestRole>,
    /// The nodes that take no clients, or only while they lead.
    pub exempt_nodes: Vec<GuestRole>,
    /// Those of them that never take clients.
    pub unasked_nodes: Vec<GuestRole>,
    pub runbook: Runbook,
    /// How many calls a machine may make in one burst.
    pub call_limit: u64,
    /// The simulated time within which the cluster must be ready, and the first operation must succeed.
    pub start_limit_ms: u64,
    /// The simulated time within which the cluster must serve again after the faults.
    pub recovery_limit_ms: u64,
    /// The same for a healthy majority during the faults, if that is checked.
    pub available_within_ms: Option<u64>,
    pub factory: Box<dyn GuestFactory>,
}

impl ProgramCluster {
    pub fn nodes(&self) -> u32 {
        self.machines.iter().filter(|it| it.is_node()).count() as u32
    }

    /// The number of nodes that are no spares.
    pub fn founders(&self) -> u32 {
        self.nodes() - self.runbook.spares.len() as u32
    }

    /// Whether actions may leave so few nodes switched on.
    pub fn may_shrink_to(&self, nodes: i32) -> bool {
        2 * nodes >= self.founders() as i32
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FaultClass {
    Partition,
    Delay,
    Reset,
    Kill,
    Pause,
    #[serde(rename = "clock-jump", alias = "clock")]
    Clock,
    PowerCut,
    SlowDisk,
    IoError,
    FullDisk,
    Wipe,
    BitFlip,
}

impl FaultClass {
    /// The default, which has all but damage.
    pub const ALL: [Self; 10] = [
        Self::Partition,
        Self::Delay,
        Self::Reset,
        Self::Kill,
        Self::Pause,
        Self::Clock,
        Self::PowerCut,
        Self::SlowDisk,
        Self::IoError,
        Self::FullDisk,
    ];

    /// Whether the fault can happen to so many nodes.
    pub fn fits(self, nodes: u32) -> bool {
        match self {
            Self::Partition | Self::Delay => nodes > 1,
            _ => nodes > 2 || !self.is_damage(),
        }
    }

    /// Whether the fault may end a node's process. A program may exit on an error.
    pub(crate) fn may_restart(self) -> bool {
        self.is_damage()
            || matches!(
                self,
                Self::Kill | Self::PowerCut | Self::IoError | Self::FullDisk
            )
    }

    pub fn is_damage(self) -> bool {
        matches!(self, Self::Wipe | Self::BitFlip)
    }
}

/// What a machine is for. Its text is the host name, and numbers count from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GuestRole {
    Node(u8),
    Client(u8),
    /// Makes the last reads.
    Final,
    /// Prints which node leads.
    Probe,
    /// Exits with 0 once the faults may begin.
    Ready,
    /// Runs the commands of actions.
    Operator,
}

impl GuestRole {
    pub fn address(self) -> Ipv4Addr {
        let (network, host) = match self {
            Self::Node(number) => (0, number),
            Self::Client(number) => (1, number),
            Self::Final => (2, 1),
            Self::Probe => (2, 2),
            Self::Ready => (2, 3),
            Self::Operator => (2, 4),
        };
        Ipv4Addr::new(10, 0, network, host)
    }

    pub fn is_node(self) -> bool {
        matches!(self, Self::Node(_))
    }

    pub fn is_client(self) -> bool {
        matches!(self, Self::Client(_))
    }

    /// It is no part of the workload, so no plan aims at its packets.
    pub fn is_observer(self) -> bool {
        matches!(self, Self::Probe | Self::Ready | Self::Operator)
    }
}

impl fmt::Display for GuestRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(number) => write!(f, "n{number}"),
            Self::Client(number) => write!(f, "c{number}"),
            Self::Final => f.write_str("final"),
            Self::Probe => f.write_str("leader"),
            Self::Ready => f.write_str("ready"),
            Self::Operator => f.write_str("operator"),
        }
    }
}

/// The bounds are those of the released runner, which refers to it.
pub trait GuestFactory: fmt::Debug + Send + Sync + RefUnwindSafe {
    /// The machine at `index` in [`ProgramCluster::machines`], powered on and without a process.
    fn create(&self, index: usize, seed: u64, cpus: u32, traces_calls: bool) -> Box<dyn Guest>;
}

/// Why a guest can't go on. It is never a verdict on the program.
pub type GuestResult<T> = Result<T, Box<dyn std::error::Error>>;

pub trait Guest {
    /// Powers the machine on, and starts its program.
    fn start(&mut self, now_us: u64, disk: &SimFs) -> GuestResult<()>;
    /// From now on, `start` runs this program of the [`Runbook`], or else the machine's own.
    fn choose_program(&mut self, program: Option<usize>);
    /// Runs until the first event or file operation. `disk_us` draws the duration of a change of the
    /// disk, and its argument is true for a sync.
    fn run(
        &mut self,
        now_us: u64,
        is_paused: bool,
        clock_ahead_ms: i64,
        disk_us: &mut dyn FnMut(bool) -> u64,
    ) -> GuestResult<Vec<GuestEvent>>;
    /// When `run` has something to do. Each other method may change it.
    fn next_wake_us(&self, is_paused: bool) -> Option<u64>;
    fn receive(&mut self, now_us: u64, packet: &dyn GuestPacket);
    /// Adds to the program's standard input.
    fn write_input(&mut self, now_us: u64, text: &str);
    /// This and `cut_power` must come before the same happens to the disk.
    fn kill(&mut self, now_us: u64) -> GuestResult<()>;
    fn cut_power(&mut self, now_us: u64) -> GuestResult<()>;
    /// Returns whether the machine had any.
    fn reset_connections(&mut self, now_us: u64) -> bool;
    /// `end_us` gets the time at which a sync under way would end, and returns the new one.
    fn move_syncs(&mut self, end_us: &dyn Fn(u64) -> u64);
    /// Holds up one of the threads that have run lately.
    fn stall_thread(&mut self, now_us: u64, choice: u64, for_us: u64);
    fn end_stalls(&mut self);
    /// Names a thread that a stall has delayed, once for each stall.
    fn take_stalled(&mut self) -> Option<String>;
    /// The number of system calls so far. A spin loop counts too.
    fn calls(&self) -> u64;
    /// Names the thread that has made most of the recent calls, and what it repeats.
    fn describe_loop(&self) -> String;
    /// From now on, a process that crashes leaves a core file, whose path begins with `prefix`.
    fn keep_cores(&mut self, prefix: PathBuf);
    /// The cores of the crashes since the latest start, and new ones of the processes that run.
    fn cores(&self, role: GuestRole) -> Vec<CoreFile>;
    /// From now on, `site_of` has answers.
    fn find_sites(&mut self);
    /// The *site* of the disk's operation with this number, if the latest `run` has made it. A site
    /// is a hash of the call's stack, and is the same in each run.
    fn site_of(&self, operation: u64) -> Option<u64>;
    /// The frames of each site, the innermost first. This is slow.
    fn stacks(&self) -> BTreeMap<u64, Vec<Frame>>;
    /// Where its programs find the disk.
    fn data_dir(&self) -> &Path;
    /// The permission bits of the file with this number on the disk, as of the latest stop.
    fn file_mode(&self, file: u64) -> u32;
    /// Of all system calls so far.
    fn digest(&self) -> u64;
}

pub enum GuestEvent {
    Sent(Box<dyn GuestPacket>),
    Stdout(String),
    Stderr(String),
    /// A line of an Antithesis SDK.
    Assertion(String),
    Exited(ExitStatus),
    /// The named call or feature is not simulated, and the program got an error.
    Refused(String),
    /// A system call and its result.
    Call(String),
}

pub trait GuestPacket: Any + fmt::Debug + Send + Sync {
    fn to(&self) -> Ipv4Addr;
    fn kind(&self) -> SegmentKind;
    fn payload(&self) -> &[u8];
    /// A retransmission says nothing of what the program does now.
    fn is_repeated(&self) -> bool;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SegmentKind {
    Connect,
    Data,
    Close,
    Reset,
    Ack,
}

#[derive(Debug, Clone)]
pub struct CoreFile {
    pub role: GuestRole,
    pub path: PathBuf,
    /// The executable, or why the file could not be written.
    pub program: Result<PathBuf, String>,
    /// `None` if the process was still running.
    pub end: Option<ExitStatus>,
}

/// What only a run of programs reports.
#[derive(Debug, Clone, Default)]
pub struct ProgramFacts {
    /// A node has written to its data directory.
    pub has_written: bool,
    pub refused_calls: BTreeSet<String>,
    /// Reasons for which the run has tested less than the user may think.
    pub warnings: Vec<String>,
    /// The successful operations, by the name of the node that answered them.
    pub served: BTreeMap<String, u64>,
    /// What the programs' own assertions expect to be reached, and whether it was.
    pub assertions: BTreeMap<String, bool>,
    /// The number of adapters that have run.
    pub adapters: u32,
    /// The lines that say why the node of the violation has exited or hangs. Its exit status alone tells
    /// few bugs apart.
    pub last_words: Vec<String>,
    /// What a node that exits or hangs has logged since its latest start. After a lack of service, all nodes.
    pub node_logs: Vec<String>,
    /// The clients' history as JSON lines, if asked for.
    pub history: Option<String>,
    /// Of each node, if asked for. It is empty if the simulation has gone wrong.
    pub files: Vec<NodeFiles>,
    pub cores: Vec<CoreFile>,
}

/// A simulated time as the reports print it.
pub fn millis(time_us: u64) -> String {
    format!("{}.{:03} ms", time_us / 1000, time_us % 1000)
}

/// A program's text as one line of limited length, which can't command a terminal or a CI.
pub(crate) fn excerpt(text: &str, chars_max: usize) -> String {
    let safe = afterimage_disk::__private::safe_line;
    match text.char_indices().nth(chars_max) {
        Some((end, _)) => safe(&text[..end]) + "...",
        None => safe(text),
    }
}
