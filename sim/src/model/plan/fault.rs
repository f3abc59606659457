//! The kinds of faults that all generators choose from, with the names that plans, cluster files and
//! `test --faults` accept.

use serde::Deserialize;

/// A kind of fault. A [`Campaign`](crate::Campaign) can inject those of [`Fault::DEFAULT`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Fault {
    /// The network is partitioned, in both directions or in one.
    Partition,
    /// Messages between members are delayed. Those of a protocol are also lost, duplicated and reordered.
    #[serde(rename = "delay")]
    Messages,
    /// The connections of a real program break.
    Reset,
    /// A process is killed. Its unsynced writes stay in the page cache.
    Kill,
    /// A machine stands still for a few seconds, while the clocks go on.
    Pause,
    /// A wall clock jumps forward or back.
    #[serde(alias = "clock")]
    ClockJump,
    /// The power fails, often within a file operation. Unsynced writes may be lost or torn.
    PowerCut,
    /// A disk is slow for a while, and single operations stall.
    SlowDisk,
    /// Syncs and other file operations fail, and reads and writes are short.
    IoError,
    /// A disk is full for a while.
    FullDisk,
    /// A real program starts on an empty disk.
    Wipe,
    /// A bit flips in a file of a real program.
    BitFlip,
}

impl Fault {
    /// All kinds that a protocol can get, the likeliest to have an effect first.
    /// A protocol with leases breaks only under `Pause` or `ClockJump`.
    pub const DEFAULT: &[Fault] = &[
        Fault::Kill,
        Fault::Partition,
        Fault::PowerCut,
        Fault::Messages,
        Fault::IoError,
        Fault::FullDisk,
        Fault::SlowDisk,
        Fault::Pause,
        Fault::ClockJump,
    ];

    /// The default of a cluster file, which has all but damage.
    pub const ALL: [Fault; 10] = [
        Fault::Partition,
        Fault::Messages,
        Fault::Reset,
        Fault::Kill,
        Fault::Pause,
        Fault::ClockJump,
        Fault::PowerCut,
        Fault::SlowDisk,
        Fault::IoError,
        Fault::FullDisk,
    ];

    /// Whether the fault can happen to so many nodes.
    pub fn fits(self, nodes: u32) -> bool {
        match self {
            Fault::Partition | Fault::Messages => nodes > 1,
            _ => nodes > 2 || !self.is_damage(),
        }
    }

    /// Whether the fault may end a node's process. A program may exit on an error.
    pub(crate) fn may_restart(self) -> bool {
        self.is_damage()
            || matches!(
                self,
                Fault::Kill | Fault::PowerCut | Fault::IoError | Fault::FullDisk
            )
    }

    pub fn is_damage(self) -> bool {
        matches!(self, Fault::Wipe | Fault::BitFlip)
    }
}

#[derive(Debug)]
pub struct FaultName {
    pub name: &'static str,
    pub about: &'static str,
    /// The step that a cluster's plan is written with.
    pub step: &'static str,
}

const fn fault(name: &'static str, step: &'static str, about: &'static str) -> FaultName {
    FaultName { name, about, step }
}

const POWER_CUT: &str = "power-cut";

pub const FAULT_NAMES: [FaultName; 12] = [
    fault(POWER_CUT, "crash", "unsynced writes may be lost or torn"),
    fault("kill", "kill", "a process dies, but its writes remain"),
    fault("io-error", "fail", "a file operation fails"),
    fault("full-disk", "full", "a disk has no space left"),
    fault("slow-disk", "slow", "file operations take longer"),
    fault("partition", "partition", "some nodes can't reach others"),
    fault("delay", "hold", "messages arrive late"),
    fault("reset", "reset", "a node's connections break"),
    fault("pause", "pause", "a machine stands still for a while"),
    fault("clock-jump", "jump", "a wall clock jumps forward or back"),
    fault("wipe", "wipe", "a node starts on an empty disk"),
    fault("bit-flip", "rot", "a bit of a file flips on the disk"),
];

/// The name that a step is written with, if it was read with this name and these fields.
pub(super) fn step_name<'a>(name: &'a str, fields: &[&str], on_store: bool) -> &'a str {
    // A cluster's power cut comes at once unless it names an operation. A store has a step for each case.
    if on_store && name == POWER_CUT && fields.iter().all(|field| field.starts_with("keep=")) {
        return "cut";
    }
    let fault = FAULT_NAMES.iter().find(|fault| fault.name == name);
    fault.map_or(name, |fault| fault.step)
}
