//! What one kind of members adds to the run of a cluster: further checks, and what an operator does.

use std::fmt::Debug;

use afterimage_host::{Event, Host, NodeId};

use super::{CallResult, Machine, ProtocolRun, WAKE_US};
use crate::disk::{Damage, OpRecord};
use crate::execute::scope::DiskScope;
use crate::execute::world::{Link, Members};
use crate::model::Plan;
use crate::model::member::erased::AnyMessage;
use crate::model::member::{Claim, Error, Start};
use crate::model::step_note::StepNote;
use crate::model::trace::{Contents, TraceEvent};
use crate::model::walkthrough::Insight;

/// A run calls these functions at the moments that they are named after. By default they add
/// nothing. Most get the whole run, which has their own state in [`ProtocolRun::hooks`], because they
/// add records and stop members.
#[allow(unused_variables, reason = "the names document the arguments")]
pub trait Hooks: Sized + 'static {
    /// What travels with a message, from [`Hooks::note_for`] to [`Hooks::delivers`].
    type Note: Copy + Debug + Default;
    /// What the story of a failure may rely on.
    const INSIGHT: Insight = Insight::NONE;
    /// See [`Traits::counts_clean_power_cuts`](crate::execute::world::Traits::counts_clean_power_cuts).
    const COUNTS_CLEAN_POWER_CUTS: bool = true;
    /// See [`Resources::needs_leader`](crate::check::available::Resources::needs_leader).
    const NEEDS_LEADER: bool = false;
    /// See [`Resources::shows_catch_up`](crate::check::available::Resources::shows_catch_up).
    const SHOWS_CATCH_UP: bool = false;
    /// Whether a member with a damaged disk must come back.
    const REPAIRS_ITSELF: bool = false;
    /// The background task whose result a `hold` of the kind `read` keeps back.
    const READ_TASK: Option<usize> = None;

    // The life of a process.

    /// The disk that the process reaches without going through its host.
    fn scope_of(host: &Host) -> DiskScope {
        DiskScope::default()
    }

    /// Whether one of the first members is not told the others at its start.
    fn joins(&self, node: NodeId) -> bool {
        false
    }

    /// A process is about to be started. Its boot is not recorded yet.
    fn starts(run: &mut ProtocolRun<Self>, start: &Start) {}

    /// The boot is recorded, and the open has not begun.
    fn boots(run: &mut ProtocolRun<Self>, node: NodeId) {}

    /// The open has found these contents, which are recorded next.
    fn opens(run: &mut ProtocolRun<Self>, node: NodeId, contents: &Contents) {}

    /// Whether a member that ends with this error refuses to run ever again.
    fn is_final(error: &Error) -> bool {
        false
    }

    /// Whether the member is right to refuse that.
    fn has_rightly_stopped(run: &ProtocolRun<Self>, node: NodeId) -> bool {
        false
    }

    /// The process has failed. Returns whether the operator has ended it and replaced the member.
    fn replaces(run: &mut ProtocolRun<Self>, node: NodeId, error: &Error) -> bool {
        false
    }

    /// The process is about to end with an error.
    fn dies(run: &mut ProtocolRun<Self>, node: NodeId) {}

    // The calls of a member.

    fn ticks(run: &mut ProtocolRun<Self>, node: NodeId) {}

    /// For how long a step of the plan keeps the task from its turn.
    fn holds_task(run: &mut ProtocolRun<Self>, node: NodeId, task: usize) -> Option<u64> {
        None
    }

    /// A call has returned, and nothing of it is recorded yet.
    fn returns(run: &mut ProtocolRun<Self>, node: NodeId, result: &mut CallResult) {}

    /// How long a call has taken whose file operations took `disk_us`. `ran` is its background task.
    fn call_us(
        run: &mut ProtocolRun<Self>,
        node: NodeId,
        ran: Option<usize>,
        disk_us: u64,
        used_disk: bool,
    ) -> u64 {
        disk_us
    }

    /// The disk has stalled during a call.
    fn stalls(run: &mut ProtocolRun<Self>, node: NodeId, ran: Option<usize>, us: u64) {}

    /// The member is up after a call.
    fn survives(run: &mut ProtocolRun<Self>, node: NodeId) {}

    /// The time until a task that has got work takes its first step.
    fn wake_us(run: &ProtocolRun<Self>, node: NodeId, task: usize) -> u64 {
        WAKE_US
    }

    /// How much later than otherwise the task takes its next step.
    fn lag_us(run: &mut ProtocolRun<Self>, node: NodeId, task: usize) -> u64 {
        0
    }

    /// This event of a call is recorded next.
    fn before_event(run: &mut ProtocolRun<Self>, node: NodeId, event: &Event) {}

    /// All events of a call are recorded.
    fn after_events(run: &mut ProtocolRun<Self>, node: NodeId) {}

    fn record_op(run: &mut ProtocolRun<Self>, node: NodeId, op: OpRecord, is_opening: bool) {
        run.record(Some(node), TraceEvent::Disk(op));
    }

    // Messages and clients.

    /// The message is recorded next.
    fn sends(run: &mut ProtocolRun<Self>, from: NodeId, message: &AnyMessage) {}

    /// A message is put on this link, or held on it, for so long.
    fn note_for(run: &mut ProtocolRun<Self>, link: Link, delay_us: u64) -> Self::Note {
        Self::Note::default()
    }

    /// The message with this note and number arrives. Returns its claim as the receiver takes it.
    fn delivers(
        run: &mut ProtocolRun<Self>,
        link: Link,
        mail: (Self::Note, u64),
        message: &AnyMessage,
        claim: Claim,
    ) -> Claim {
        claim
    }

    /// Whether the member's host drops a message that has arrived.
    fn refuses(run: &ProtocolRun<Self>, to: NodeId, message: &AnyMessage) -> bool {
        false
    }

    /// Whether the clients pad their values with zeros.
    fn pads_with_zeros(plan: &Plan) -> bool {
        false
    }

    // Faults.

    /// See [`Members::take_step_on`].
    fn take_step_on(
        run: &mut ProtocolRun<Self>,
        node: NodeId,
        step_index: usize,
    ) -> Option<StepNote> {
        None
    }

    /// See [`Members::back_up`].
    fn back_up(run: &mut ProtocolRun<Self>, step_id: u32) {}

    /// Whether the plan may damage so many disks that no healthy quorum is left.
    fn may_lose_quorum(run: &ProtocolRun<Self>) -> bool {
        false
    }

    /// Returns the damage with its choices filled in. `None` if there is nothing to damage.
    fn damage_disk(
        run: &mut ProtocolRun<Self>,
        node: NodeId,
        damage: &Damage,
        draw: u64,
    ) -> Option<Damage> {
        run.world.machine(node).disk.damage(damage, draw)
    }

    /// Whether the member must keep serving although the space on its disk is limited.
    fn has_enough_space(&self, node: NodeId) -> bool {
        false
    }

    fn is_in_repair(run: &ProtocolRun<Self>, node: NodeId) -> bool {
        false
    }

    /// Called once per election timeout during the faults, if availability is checked.
    fn after_timeout(run: &mut ProtocolRun<Self>) {}

    // The end of the run.

    /// The network is healed, and the machines are next.
    fn before_healing(run: &mut ProtocolRun<Self>) {}

    /// Whether the member has had a damaged disk, and must repair it.
    fn must_repair(run: &ProtocolRun<Self>, node: NodeId) -> bool {
        false
    }

    /// The error says what is left to repair.
    fn is_repaired(run: &ProtocolRun<Self>, machine: &Machine) -> Result<(), String> {
        Ok(())
    }

    /// A check for convergence is due. Returns whether this function has taken its place.
    fn checks_convergence_itself(run: &mut ProtocolRun<Self>) -> bool {
        false
    }

    /// Comes before each check for convergence, so long after the end of the faults.
    fn before_check(run: &mut ProtocolRun<Self>, since_us: u64) {}

    /// The time to converge that the members get besides that of the plan.
    fn extra_converge_us(&self) -> u64 {
        0
    }

    /// Whether the run of a cluster that has converged may end. It has been idle for at least `idle_us`.
    fn is_at_rest(run: &mut ProtocolRun<Self>, idle_us: u64) -> bool {
        true
    }

    /// The cluster has converged, and its final states are compared next.
    fn converges(run: &mut ProtocolRun<Self>) {}

    /// The plan's time to converge is over. Returns whether the operator has stepped in, and has
    /// queued the next check or ended the run.
    fn remedies(run: &mut ProtocolRun<Self>) -> bool {
        false
    }

    /// The same when the extra time is over too.
    fn remedies_at_last(run: &mut ProtocolRun<Self>) -> bool {
        false
    }
}
