//! Makes work that has used a hung disk wait for it. The work itself is synchronous, so it hangs at
//! its end.

use std::cell::Cell;

use afterimage_disk::disk::OpKind;

use super::NodeDisk;
use super::call::{compute, current_machine};
use super::machine::Machine;

thread_local! {
    /// Each run has a thread of its own.
    static SO_FAR: Cell<DiskUse> = Cell::default();
}

#[derive(Clone, Copy, Default)]
pub(super) struct DiskUse {
    operations: u64,
    reads: u64,
}

impl DiskUse {
    pub fn count(kind: OpKind) {
        let it = SO_FAR.get();
        SO_FAR.set(DiskUse {
            operations: it.operations + 1,
            reads: it.reads + u64::from(kind == OpKind::Read),
        });
    }

    pub fn of<T>(work: impl FnOnce() -> T) -> (T, DiskUse) {
        let (before, value, after) = (SO_FAR.get(), work(), SO_FAR.get());
        let used = DiskUse {
            operations: after.operations - before.operations,
            reads: after.reads - before.reads,
        };
        (value, used)
    }

    pub async fn wait_while_hung(self, machine: &Machine) {
        while (self.operations > 0 && machine.state().faults.is_hung)
            || (self.reads > 0 && machine.state().faults.are_reads_hung)
        {
            machine.thawed.notified().await;
        }
    }
}

/// How often the nodes of this run have read a file.
pub fn reads() -> u64 {
    SO_FAR.get().reads
}

impl NodeDisk {
    /// Like [`NodeDisk::hang`], for reads alone, until [`stop_faults`](super::stop_faults).
    pub fn hang_reads(&self) {
        self.machine().state().faults.are_reads_hung = true;
        self.machine().note("the disk's reads hang");
    }
}

/// Like [`compute`], but it hangs with the disk.
pub async fn compute_on_disk<T>(work: impl FnOnce() -> T) -> T {
    let (value, used) = compute(|| DiskUse::of(work)).await;
    if used.operations > 0 {
        used.wait_while_hung(&current_machine()).await;
    }
    value
}
