//! Takes durable data from the disk of a node: damage, a wipe, a rollback, a deleted file.

use std::path::Path;

use afterimage_disk::disk::{Damage, Fates, SimFs};

use super::{Crash, NodeDisk};

/// A disk at one moment, with all that was written to it: see [`NodeDisk::copy`].
#[derive(Debug, Clone)]
pub struct DiskCopy(SimFs);

impl NodeDisk {
    /// Damages a durable sector. What `damage` leaves open is drawn from the seed. Returns the exact
    /// damage, or `None` if no sector matches.
    ///
    /// A flipped bit shows only after a power cut or [`NodeDisk::evict`].
    pub fn damage(&self, damage: &Damage) -> Option<Damage> {
        let machine = self.machine();
        let mut state = machine.state();
        let draw = state.rng.next_u64();
        let done = state.fs.damage(damage, draw)?;
        drop(state);
        machine.note(&done.to_string());
        Some(done)
    }

    /// Drops the clean pages of the cache, so that reads show what the disk has.
    pub fn evict(&self) {
        self.machine().state().fs.evict();
        self.machine().note("the page cache is evicted");
    }

    /// Copies the disk, as a snapshot of its volume would.
    pub fn copy(&self) -> DiskCopy {
        DiskCopy(self.machine().state().fs.fork())
    }

    /// Cuts the power, and replaces the disk by the copy. Armed faults are dropped.
    #[track_caller]
    pub fn roll_back(&self, copy: &DiskCopy) {
        self.kill(Crash::PowerCut);
        self.replace(copy.0.fork(), "the disk is rolled back");
    }

    /// Cuts the power, and replaces the disk by an empty one. Armed faults are dropped.
    #[track_caller]
    pub fn wipe(&self) {
        self.kill(Crash::PowerCut);
        let seed = self.machine().state().rng.next_u64();
        self.replace(
            SimFs::with_profile(seed, self.profile()),
            "the disk is wiped",
        );
    }

    /// Cuts the power, and deletes the file. Returns whether it was there after the cut. Armed faults
    /// are dropped.
    #[track_caller]
    pub fn delete(&self, path: &str) -> bool {
        self.kill(Crash::PowerCut);
        let DiskCopy(disk) = self.copy();
        let was_there = disk.boot().unlink(Path::new(path)).is_ok();
        self.replace(disk, &format!("{path} is deleted"));
        was_there
    }

    fn replace(&self, disk: SimFs, what: &str) {
        disk.power_cut_unreported(&Fates::KeepAll);
        disk.record_ops(true);
        let machine = self.machine();
        let mut guard = machine.state();
        let state = &mut *guard;
        state.faults.clear(&state.fs);
        state.fs = disk;
        drop(guard);
        machine.crash_disarmed.notify_waiters();
        machine.note(what);
    }
}
