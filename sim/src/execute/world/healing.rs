//! The parts of the end of the faults that are the same for all members.

use afterimage_host::NodeId;

use super::holds::release;
use super::net::Link;
use super::{Members, end_process};
use crate::disk::Fates;
use crate::model::trace::TraceEvent;

/// Marks the faults as ended, lets all held messages go on, and restores each link unless it `stays_cut`.
pub fn heal_network(members: &mut impl Members, stays_cut: impl Fn(&Link) -> bool) {
    let world = members.world_mut();
    world.healed_us = Some(world.now_us);
    release(members, |_| true);
    members.world_mut().net.heal(stays_cut);
}

/// Ends the faults of a machine, also for the operations in flight.
pub fn heal_machine(members: &mut impl Members, node: NodeId) {
    let machine = members.world_mut().machine(node);
    let old_factor = machine.slow_factor();
    machine.end_faults();
    speed_up_disk(members, node, old_factor);
}

/// Starts the process of a healed machine, unless it runs and can write.
pub fn restart_if_needed(members: &mut impl Members, node: NodeId) {
    if members.world_mut().machine(node).disk.is_read_only() {
        // Only a reboot makes the filesystem writable again. The trace shows it as a kill.
        end_process(members, node, TraceEvent::Killed);
        members
            .world_mut()
            .machine(node)
            .disk
            .power_cut(&Fates::Lose);
    }
    let world = members.world_mut();
    if world.machine(node).is_down() {
        world.boot_in(node, 0);
    }
}

/// The disk was `old_factor` times slower than normal. What is left of the operations in flight
/// goes on at its present speed.
pub(super) fn speed_up_disk(members: &mut impl Members, node: NodeId, old_factor: u64) {
    let world = members.world_mut();
    let now_us = world.now_us;
    let factor = world.machine(node).slow_factor();
    if factor < old_factor {
        let sooner = |due_us: u64| now_us + due_us.saturating_sub(now_us) / old_factor * factor;
        members.move_disk_waits(node, &sooner);
    }
}
