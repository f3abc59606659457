//! The trait through which the world drives its members. `protocol.rs` implements it for the engine and
//! for a user's protocol, and `programs/` for real programs.

use afterimage_engine::NodeId;

use super::programs::ProgramRun;
use super::protocol::ProtocolRun;
use super::{SimEvent, World};
use crate::model::plan::Naming;
use crate::model::step_note::StepNote;
use crate::model::{Action, Outcome};

/// The world keeps the time, the network, the disks and the plan. All else depends on the kind of
/// members. An implementation has no state of its own: that is in [`World::hosted`].
pub(super) trait Members {
    /// Starts the members and the clients, and queues the plan or waits for its time 0.
    fn start(&self, world: &mut World);
    /// Handles an event that is no part of the plan, such as a message or a boot.
    fn handle(&self, world: &mut World, event: SimEvent);
    /// Comes before each event. Runs the member whose wake-up is due before that event.
    fn wake(&self, world: &mut World) -> Woken;
    /// A step of the plan may have changed when the members wake up.
    fn after_step(&self, _world: &mut World) {}
    /// Gives a new end to each sync under way that is no event of the queue.
    fn move_syncs(&self, _world: &mut World, _node: NodeId, _end_us: &dyn Fn(u64) -> u64) {}
    /// Ends a member's process. With [`Stop::PowerCut`], its peers get no notice.
    fn stop(&self, world: &mut World, node: NodeId, how: Stop);
    /// The faults have ended, and the members must now serve again.
    fn await_recovery(&self, world: &mut World);
    fn leader(&self, world: &World) -> Option<NodeId>;
    /// Why such members can't take this step.
    fn why_skipped(&self, action: &Action) -> Option<&'static str>;
    /// Carries out a step for this node, if these members do that in a way of their own.
    fn take_step(&self, _world: &mut World, _node: NodeId, _step_index: usize) -> Option<StepNote> {
        None
    }
    fn report(&self, world: World) -> Outcome;
}

pub(super) enum Woken {
    /// The next event is due first, or the members have no wake-ups outside the queue.
    Nobody,
    Member,
    /// The run has reached a limit.
    Never,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stop {
    Kill,
    PowerCut,
}

/// What the world must know of its members' kind.
#[derive(Clone, Copy)]
pub(super) struct Traits {
    /// They are not the engine, so the world knows nothing of their files.
    pub is_foreign: bool,
    pub naming: Naming,
    /// Whether the plan's `duration_ms` leaves out the time in which `await` steps wait.
    pub waits_extend_plan: bool,
}

/// The state of the members.
pub(super) enum Hosted {
    Protocol(ProtocolRun),
    Programs(Box<ProgramRun>),
}

impl Hosted {
    pub fn protocol(&self) -> &ProtocolRun {
        match self {
            Hosted::Protocol(run) => run,
            Hosted::Programs(_) => unreachable!("this is a run of a protocol"),
        }
    }

    pub fn protocol_mut(&mut self) -> &mut ProtocolRun {
        match self {
            Hosted::Protocol(run) => run,
            Hosted::Programs(_) => unreachable!("this is a run of a protocol"),
        }
    }

    pub fn programs(&self) -> &ProgramRun {
        match self {
            Hosted::Programs(run) => run,
            Hosted::Protocol(_) => unreachable!("this is a run of programs"),
        }
    }

    pub fn programs_mut(&mut self) -> &mut ProgramRun {
        match self {
            Hosted::Programs(run) => run,
            Hosted::Protocol(_) => unreachable!("this is a run of programs"),
        }
    }
}
