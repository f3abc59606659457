//! Makes the nodes' unsynced changes durable as they age, if the plan asks for that, and notes the age
//! of what a power cut loses.

use afterimage_disk::__private::{FLUSH_EVERY_US, FateRow, expire_changes};
use afterimage_engine::NodeId;

use super::ProgramRun;
use super::guests::Turn;
use crate::model::OldestLoss;

/// A change may outlast its limit by this time.
const EXPIRE_EVERY_US: u64 = 200_000;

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
            }
            expire_changes(&self.world.machine(node).disk, now_us);
        }
    }

    pub(super) fn sync_disks(&mut self) {
        for node in self.world.ids() {
            self.take_turn(node, Turn::FlushMaps);
            self.world.machine(node).disk.sync_all();
        }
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
