//! Follows the nodes' disks: records their operations, makes unsynced changes durable as they age if the
//! plan asks for that, and notes what a power cut loses.

use afterimage_disk::disk::{FLUSH_EVERY_US, Fates, Keep, OpRecord};
use afterimage_guest::LayerLosses;
use afterimage_host::NodeId;
use afterimage_sim::execute::world::Members;
use afterimage_sim::trace::TraceEvent;

use super::ProgramRun;
use crate::run::guest::Turn;
use crate::run::losses::list_paths;
use crate::run::stage::Stage;
use crate::run::surroundings::find_hardware;
use crate::run::volumes;

/// A change may outlast its limit by this time.
const EXPIRE_EVERY_US: u64 = 200_000;

impl ProgramRun {
    pub(super) fn fill_new_disk(&mut self, node: NodeId) {
        let guest = &mut self.guests[node];
        let disk = &self.world.machine(node).disk;
        let written = volumes::fill(disk, &guest.software.disk_files, &mut guest.machine);
        self.unless_broken(node, written.map_err(Into::into));
    }

    /// Records the latest operations of a node's disk. Other machines have none.
    pub(super) fn take_file_operations(&mut self, id: NodeId) -> Vec<OpRecord> {
        let Some(hardware) = find_hardware(&self.world, id) else {
            return Vec::new();
        };
        let now_us = self.world.now_us;
        let ops = hardware.disk.take_ops();
        if !ops.is_empty() {
            hardware.disk.date_operations(now_us);
        }
        for op in &ops {
            let is_opening = !self.world.machine(id).is_up() || self.stage == Stage::Starting;
            self.world.op_stats.count(is_opening, op);
            self.world.fs_ops += 1;
            self.guests[id].follow_operation(op, now_us, self.workload.history.lines);
            self.record(Some(id), TraceEvent::Disk(op.clone()));
        }
        ops
    }

    /// Stops the node's process, writes all of its page cache to the disk, and drops that cache.
    pub(super) fn shut_down(&mut self, node: NodeId) {
        self.stop_if_running(node);
        self.world.machine(node).disk.power_cut(&Fates::KeepAll);
        self.guests[node].syncs.cut_power();
        self.guests[node].unsynced_entries.clear();
    }

    /// The faults that were armed on the old disk go with it.
    pub(super) fn empty_disk(&mut self, node: NodeId) {
        let disk = self.world.plan.new_disk(node);
        let machine = self.world.machine(node);
        (machine.disk, machine.armed_crash) = (disk, None);
        machine.full_steps.clear();
        self.guests[node].syncs.cut_power();
        self.guests[node].unsynced_entries.clear();
        let profile = self.world.plan.disk.profile;
        self.guests[node].machine.renew_container(profile);
        self.fill_new_disk(node);
    }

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
            self.world.machine(node).disk.expire_changes(now_us);
            self.guests[node]
                .machine
                .container_disk()
                .expire_changes(now_us);
        }
    }

    pub(super) fn sync_disks(&mut self) {
        for node in self.world.ids() {
            self.take_turn(node, Turn::FlushMaps);
            self.world.machine(node).disk.sync_all();
            self.guests[node].unsynced_entries.clear();
            self.guests[node].machine.container_disk().sync_all();
        }
    }

    /// The files outside a container's volumes have a disk of their own, so the trace gets their losses here.
    pub(super) fn cut_power_of_containers(&mut self, node: NodeId, fates: &Fates) -> Keep {
        let LayerLosses { kept, paths } = self.guests[node].machine.cut_power_of_containers(fates);
        if !paths.is_empty() && self.world.recorder.has_walkthrough() {
            let listed = list_paths(&self.cluster, paths);
            self.trace_log(node, "log", || {
                format!("(the power cut has lost unsynced changes outside its volumes: {listed})")
            });
            self.trace
                .lost_outside
                .insert((node, self.world.now_us), listed);
        }
        kept
    }
}
