//! The kinds of faults that all generators choose from, with the names that plans, cluster files and
//! `test --faults` accept.

use serde::{Deserialize, Serialize};

/// A row has the variant, its name, its step, its place in `FAULT_NAMES`, and what it does.
macro_rules! faults {
    ($($(#[$meta:meta])* $kind:ident: $name:literal, $step:literal, $place:literal, $about:literal;)*) => {
        /// A kind of fault. A [`Campaign`](crate::Campaign) can inject those of [`Fault::DEFAULT`].
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[non_exhaustive]
        pub enum Fault {
            $($(#[$meta])* #[serde(rename = $name)] $kind,)*
        }

        /// The names of each [`Fault`], in the order in which users see them listed.
        pub const FAULT_NAMES: [FaultName; [$($name),*].len()] = {
            let mut listed = [$(FaultName { name: $name, about: $about, step: $step }),*];
            let places: u64 = 0 $(| 1 << $place)*;
            assert!(places.count_ones() as usize == listed.len(), "two faults have one place");
            $(listed[$place] = FaultName { name: $name, about: $about, step: $step };)*
            listed
        };
    };
}

faults! {
    /// The network is partitioned, in both directions or in one.
    Partition: "partition", "partition", 5, "some nodes can't reach others";
    /// Messages between members are delayed. Those of a protocol are also lost, duplicated and reordered.
    Messages: "delay", "hold", 6, "messages arrive late";
    /// The connections of a real program break.
    Reset: "reset", "reset", 7, "a node's connections break";
    /// A process is killed. Its unsynced writes stay in the page cache.
    Kill: "kill", "kill", 1, "a process dies, but its writes remain";
    /// A machine stands still for a few seconds, while the clocks go on.
    Pause: "pause", "pause", 8, "a machine stands still for a while";
    /// A wall clock jumps forward or back.
    #[serde(alias = "clock")]
    ClockJump: "clock-jump", "jump", 9, "a wall clock jumps forward or back";
    /// The power fails, often within a file operation. Unsynced writes may be lost or torn.
    PowerCut: "power-cut", "crash", 0, "unsynced writes may be lost or torn";
    /// A disk is slow for a while, and single operations stall.
    SlowDisk: "slow-disk", "slow", 4, "file operations take longer";
    /// Syncs and other file operations fail, and reads and writes are short.
    IoError: "io-error", "fail", 2, "a file operation fails";
    /// A disk is full for a while.
    FullDisk: "full-disk", "full", 3, "a disk has no space left";
    /// A real program starts on an empty disk.
    Wipe: "wipe", "wipe", 10, "a node starts on an empty disk";
    /// A bit flips in a file of a real program.
    BitFlip: "bit-flip", "rot", 11, "a bit of a file flips on the disk";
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

/// The name that a step is written with, if it was read with this name and these fields.
pub(super) fn step_name<'a>(name: &'a str, fields: &[&str], on_store: bool) -> &'a str {
    // A cluster's power cut comes at once unless it names an operation. A store has a step for each case.
    if on_store && name == "power-cut" && fields.iter().all(|field| field.starts_with("keep=")) {
        return "cut";
    }
    let fault = FAULT_NAMES.iter().find(|fault| fault.name == name);
    fault.map_or(name, |fault| fault.step)
}
