//! The trait between the world and one kind of members.
//!
//! An implementation owns a [`World`] and its own state. It calls the world's methods directly. The
//! functions of the world that may stop a member or add a record call it back through this trait.

use afterimage_disk::disk::FateRow;
use afterimage_host::NodeId;

use super::World;
use super::net::{Filter, Link};
use crate::disk::{Fates, Keep};
use crate::model::plan::Naming;
use crate::model::step_note::StepNote;
use crate::model::trace::TraceEvent;

pub trait Members: Sized {
    /// What these members keep for each machine.
    type PerMachine;
    /// Their own events in the world's queue.
    type Event;

    fn world(&self) -> &World<Self>;
    fn world_mut(&mut self) -> &mut World<Self>;

    /// The link and the kind of the message that this event delivers, so that a step can hold it.
    fn message_of(event: &Self::Event) -> Option<(Link, &'static str)>;
    /// Comes before each event. Runs the member whose wake-up is due before that event.
    fn wake(&mut self) -> Woken;
    fn handle(&mut self, event: Self::Event);
    /// Starts a member's process, unless it runs or is meant to stay off.
    fn boot(&mut self, node: NodeId);
    /// Ends a member's process, and calls [`World::mark_down`].
    fn stop(&mut self, node: NodeId, how: Stop);
    fn leader(&self) -> Option<NodeId>;

    /// Skips a step that these members can't take, or carries out one that aims at no single member.
    /// `None` leaves the step to the world.
    fn take_step(&mut self, step_index: usize) -> Option<StepNote>;
    /// The same for a step whose target is resolved.
    fn take_step_on(&mut self, node: NodeId, step_index: usize) -> Option<StepNote>;
    /// A fault has begun or ended.
    fn after_step(&mut self);
    /// Gives a new end to each operation that the node's disk has under way.
    fn move_disk_waits(&mut self, node: NodeId, end_us: &dyn Fn(u64) -> u64);
    /// Ends the faults with the functions in `healing.rs`. The members must then serve again.
    fn end_faults(&mut self);

    /// Copies the disks, some time before a `roll_back` step.
    fn back_up(&mut self, _step_id: u32) {}
    /// Cuts the power of the member's further disks. Returns the effects that those have kept.
    fn cut_power_of_other_disks(&mut self, _node: NodeId, _fates: &Fates) -> Keep {
        Keep::default()
    }
    /// A power cut has kept and lost these changes.
    fn note_fates(&mut self, _node: NodeId, _fates: &[FateRow]) {}
    /// A step has delayed a message that was already on its way.
    fn note_held(&mut self, _link: Link, _held_us: u64) {}
    /// A `hold` step has ended early, so the connections and the reads that it held go on at the `sooner` time.
    fn release_held(&mut self, _hold: &Filter, _sooner: &dyn Fn(u64) -> u64) {}

    /// Adds an event to the trace, and shows it to the checkers and to a step that waits.
    fn record(&mut self, node: Option<NodeId>, event: TraceEvent) {
        let world = self.world_mut();
        world.add_record(&world.record_of(node, event));
    }
}

pub enum Woken {
    /// The next event is due first, or the members have no wake-ups outside the queue.
    Nobody,
    Member,
    /// The run has reached a limit.
    Never,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Stop {
    Kill,
    /// The peers get no notice.
    PowerCut,
}

/// What the world must know of its members' kind.
#[derive(Clone, Copy)]
pub struct Traits {
    /// Whether a power cut that finds no unsynced write counts as a fault with an effect. Members may
    /// never have one between two calls, and still lose their memory.
    pub counts_clean_power_cuts: bool,
    pub naming: Naming,
    /// Whether the plan's `duration_ms` leaves out the time in which `await` steps wait.
    pub waits_extend_plan: bool,
}
