//! Makes the nodes' unsynced changes durable as they age, if the plan asks for that, and notes the age
//! of what a power cut loses.

use afterimage_disk::__private::{FLUSH_EVERY_US, FateRow, expire_changes};
use afterimage_engine::NodeId;
use afterimage_guest::__private::GuestError;
use afterimage_sim::run::Safeguard;

use super::ProgramRun;
use super::guests::Turn;
use crate::model::{LineKind, OldestLoss, excerpt};

/// A change may outlast its limit by this time.
const EXPIRE_EVERY_US: u64 = 200_000;
const PATHS_CHARS_MAX: usize = 200;

impl ProgramRun {
    /// Comes at each review, whose times are multiples of its period.
    pub(super) fn review_write_back(&mut self) {
        let now_us = self.world.now_us;
        if !self.world.plan.external.write_back || !now_us.is_multiple_of(EXPIRE_EVERY_US) {
            return;
        }
        for node in self.world.ids() {
            // Nothing bounds the time that a slow disk takes for its backlog.
            if self.world.machine(node).slow_factor() > 1 {
                continue;
            }
            if now_us.is_multiple_of(FLUSH_EVERY_US) {
                self.take_turn(node, Turn::FlushMaps);
                let aged = self.guest(node).machine.age_containers();
                self.unless_broken(node, aged);
            }
            expire_changes(&self.world.machine(node).disk, now_us);
        }
    }

    pub(super) fn sync_disks(&mut self) {
        for node in self.world.ids() {
            self.take_turn(node, Turn::FlushMaps);
            self.world.machine(node).disk.sync_all();
            let synced = self.guest(node).machine.sync_containers();
            self.unless_broken(node, synced);
        }
    }

    /// Cuts the power of a node's machine. The simulated disk does not have the files outside a container's
    /// volumes, so the trace gets their losses here.
    pub(super) fn cut_power_of_machine(&mut self, node: NodeId) -> Result<(), GuestError> {
        let now_us = self.world.now_us;
        if self.world.options.safeguard == Some(Safeguard::NothingLost) {
            self.guest(node).machine.sync_containers()?;
        }
        let lost = self.guest(node).machine.cut_power(now_us)?;
        if !lost.is_empty() && self.world.recorder.has_walkthrough() {
            let paths = Vec::from_iter(lost.iter().map(|path| format!("`{}`", path.display())));
            let paths = excerpt(
                &self.cluster.variables.mask(&paths.join(", ")),
                PATHS_CHARS_MAX,
            );
            let text = || {
                format!("(the power cut has lost unsynced changes outside its volumes: {paths})")
            };
            self.trace_program(node, LineKind::Log, "log", text);
            self.trace.lost_outside.insert((node, now_us), paths);
        }
        Ok(())
    }

    pub(super) fn note_oldest_loss(&mut self, node: NodeId, fates: &[FateRow]) {
        let lost = fates.iter().filter(|fate| !fate.kept);
        let dated = lost.filter_map(|fate| Some((fate.made_us?, &fate.path)));
        let Some((made_us, path)) = dated.min() else {
            return;
        };
        let is_of_first_start =
            !self.world.plan.external.synced_start && made_us <= self.readiness.ready_us;
        self.oldest_losses.push(OldestLoss {
            node,
            cut_us: self.world.now_us,
            made_us,
            path: path.clone(),
            is_of_first_start,
        });
    }
}
