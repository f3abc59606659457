//! Makes the nodes' unsynced changes durable as they age, if the plan asks for that, and notes the age
//! of what a power cut loses.

use afterimage_disk::__private::{FLUSH_EVERY_US, FateRow, expire_changes};
use afterimage_disk::disk::{Fates, Keep};
use afterimage_engine::NodeId;
use afterimage_guest::__private::LayerLosses;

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
            }
            expire_changes(&self.world.machine(node).disk, now_us);
            expire_changes(self.guest(node).machine.container_disk(), now_us);
        }
    }

    pub(super) fn sync_disks(&mut self) {
        for node in self.world.ids() {
            self.take_turn(node, Turn::FlushMaps);
            self.world.machine(node).disk.sync_all();
            self.guest(node).machine.container_disk().sync_all();
        }
    }

    /// The files outside a container's volumes have a disk of their own, so the trace gets their losses here.
    pub(super) fn cut_power_of_containers(&mut self, node: NodeId, fates: &Fates) -> Keep {
        let now_us = self.world.now_us;
        let LayerLosses { kept, paths: lost } =
            self.guest(node).machine.cut_power_of_containers(fates);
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
        kept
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
