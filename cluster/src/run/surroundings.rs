//! The simulator's world as the programs have it, with their events in its queue.

use afterimage_host::NodeId;
use afterimage_sim::execute::world::{Machine, World};
use afterimage_sim::plan::Net;

use super::driver::ProgramRun;
use super::packets::Delivery;

pub(super) const REVIEW_EVERY_US: u64 = 20_000;

pub(super) type ProgramWorld = World<ProgramRun>;
/// A node's disk, its clock and the faults that are in force on it.
pub(super) type Hardware = Machine<()>;

pub(super) enum ProgramEvent {
    Deliver(Delivery),
    /// Looks at the limits and at the progress of the run.
    Review,
    /// The sync of a `synced_start`.
    SyncDisks,
    /// Cuts the power for a `crash_on_ack` step. The write was `invoked` in this line of the history.
    CrashOnAck {
        step_index: usize,
        invoked: usize,
    },
}

/// `None` for a machine that is no node, and therefore takes no faults.
pub(super) fn find_hardware(world: &ProgramWorld, id: NodeId) -> Option<&Hardware> {
    world.machines.iter().find(|machine| machine.id == id)
}

pub(super) fn hardware(world: &ProgramWorld, node: NodeId) -> &Hardware {
    find_hardware(world, node).expect("the machine is a node")
}

pub(super) fn only_latency(net: &Net) -> Net {
    Net {
        latency_us_min: net.latency_us_min,
        latency_us_max: net.latency_us_max,
        ..Net::default()
    }
}
