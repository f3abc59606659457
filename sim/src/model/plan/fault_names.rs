//! The one name of each kind of fault, which plans, cluster files and `test --faults` accept.
//! Files and reports are still written with the older names, so that released programs can read them.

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
