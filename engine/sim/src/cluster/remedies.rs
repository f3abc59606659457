//! What the simulated operator does when members can't repair themselves (`docs/operating.md`).
//! It replaces the disk of a member that has stopped, and accepts a loss for a cluster that waits.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::path::Path;

use afterimage_engine::inspect::Inspector;
use afterimage_engine::{Error as EngineError, Index, NodeId};
use afterimage_sim::check::Exemption;
use afterimage_sim::disk::Fates;
use afterimage_sim::execute::protocol::ProtocolEvent;
use afterimage_sim::execute::world::{self, DOWN_MS, Duty, Members};
use afterimage_sim::fault_model::WaitCause;
use afterimage_sim::member::Error;
use afterimage_sim::plan::timeout_us;
use afterimage_sim::rng::hash;
use afterimage_sim::trace::blame::Blame;
use afterimage_sim::trace::{Complaint, TraceEvent};

use super::EngineRun;
use super::forks::has_left_fault_model;
use super::losses::{held_by, wipe};
use super::repair::{engine, repair_check, wait_cause};
use super::small_disks::give_space;
use crate::check::repair::aftermath::check_consent;
use crate::node::{DIR, Engine};

const REPLACE_US: u64 = 200_000;
/// The time between two starts after an accepted loss is enough for an election, or far too short.
const START_GAP_TIMEOUTS_MAX: u64 = 8;
/// One member in so many loses power while the cluster recovers from an accepted loss.
const POWER_CUT_EVERY: u64 = 4;

/// Whether a member refuses to run because its history has forked.
pub(super) fn is_divergence(error: &Error) -> bool {
    matches!(error.downcast_ref(), Some(EngineError::Forked { .. }))
}

/// The time to converge is over. Returns whether the operator has stepped in, or the cluster is
/// right to wait for that.
pub(super) fn remedy(run: &mut EngineRun) -> bool {
    if start_unheard(run) || give_space(run) {
        return true;
    }
    let Some(cause) = wait_cause(run) else {
        return false;
    };
    run.world.recorder.wait_for_operator(cause);
    if cause == WaitCause::MemberGone || !accept_loss(run) {
        run.world.is_finished = true;
        run.world.recorder.exempt(Exemption::NeedNotConverge);
    }
    true
}

/// Starts a member again as a joiner with an empty disk, if it has rightly stopped for good.
/// Returns whether it has.
pub(super) fn replace_member(run: &mut EngineRun, node: NodeId, error: &Error) -> bool {
    let check = repair_check(run);
    let machine = &run.world.machines[node.0 as usize - 1];
    // A read that has failed once may work at the next start.
    let is_damaged = Blame::of(&**error) == Blame::Corruption
        || (machine.member.failed_opens > 0
            && error.downcast_ref().is_some_and(EngineError::is_damage));
    let is_sole_founder = run.world.plan.cluster.nodes == 1 && node == NodeId(1);
    // It refuses damage on a copy from before it had a peer.
    let has_outgrown_disk = is_damaged
        && !machine.is_up()
        && is_sole_founder
        && check.is_on_older_disk(node)
        && !run.world.recorder.model().is_quorum(|id| id == node);
    if !(is_divergence(error) && check.has_rightly_stopped(node) || has_outgrown_disk) {
        return false;
    }
    let stopped = TraceEvent::Died {
        error: Complaint::of(&**error),
        excused: true,
        corrupt: false,
    };
    world::end_process(run, node, stopped);
    run.world.recorder.fault(if is_sole_founder {
        "founder-replaced"
    } else {
        "forked-member-replaced"
    });
    wipe(run, node);
    run.world.boot_in(node, REPLACE_US);
    true
}

/// Stops all members, accepts the loss on each, and starts them one by one. The cluster must then
/// converge, with each committed entry before the first that has no copy. Returns false if the
/// remedy does not apply.
pub(super) fn accept_loss(run: &mut EngineRun) -> bool {
    if run.core.is_some() {
        return false;
    }
    let check = repair_check(run);
    let model = run.world.recorder.model();
    // A server that was removed, or whose addition is not committed, offers its data too.
    let mut held = held_by(run, |_| true);
    let covered = run
        .world
        .active()
        .map(|id| model.node(id).store.snapshot_index());
    held.covered.index = covered.fold(held.covered.index, Ord::max);
    let first_lacked = check.survivors.first_lacked(&held);
    let first_lost = check.first_lost(held, model);
    // The checkers can't take a committed change of the membership back.
    let changed_at = model.members.as_ref().map(|(index, _)| *index);
    if first_lost.is_some() && first_lost <= changed_at {
        return false;
    }
    let mut shown = consent_on_each_member(run);
    // A figure may fall through a bug too. So the simulator must know that it was too high.
    shown.retain(|_, kept| {
        first_lost
            .iter()
            .chain(&first_lacked)
            .any(|lost| *kept >= *lost)
    });
    run.hooks.outdated_outlooks = shown;
    run.world
        .recorder
        .exempt(Exemption::LossAccepted { first_lost });
    start_one_by_one(run);
    true
}

/// A member that has not heard all others may have shown an older figure, and then waits for a
/// consent to the new one. That consent excuses no further loss. Returns whether it was given.
pub(super) fn accept_new_figures(run: &mut EngineRun) -> bool {
    let outdated = mem::take(&mut run.hooks.outdated_outlooks);
    let has_fallen =
        |(id, shown): (&NodeId, &Index)| outlook_of(run, *id).is_some_and(|kept| kept < *shown);
    let is_needed = outdated.iter().any(has_fallen);
    if is_needed {
        run.world.recorder.fault("loss-accepted-again");
        consent_on_each_member(run);
        start_one_by_one(run);
    }
    is_needed
}

/// The last entry that `afterimage log repair --accept-loss` would show as kept.
fn outlook_of(run: &EngineRun, id: NodeId) -> Option<Index> {
    let copy = run.world.machines[id.0 as usize - 1].disk.fork();
    copy.power_cut(&Fates::KeepAll);
    let inspector = Inspector::open_to_repair(copy.boot(), Path::new(DIR)).ok()?;
    Some(inspector.member().ok()??.outlook?.kept)
}

/// Returns what each has shown as kept.
fn consent_on_each_member(run: &mut EngineRun) -> BTreeMap<NodeId, Index> {
    let mut shown = BTreeMap::new();
    for id in Vec::from_iter(run.world.active()) {
        if !run.world.machine(id).is_down() {
            world::end_process(run, id, TraceEvent::Killed);
        }
        // After a fork, no one history says who the members are.
        if !run.world.recorder.model().may_be_member(id) && !has_left_fault_model(run) {
            continue;
        }
        shown.extend(outlook_of(run, id).map(|kept| (id, kept)));
        let machine = run.world.machine(id);
        machine.disk.power_cut(&Fates::KeepAll);
        let accepted = Inspector::open_to_repair(machine.disk.boot(), Path::new(DIR))
            .and_then(|inspector| inspector.accept_loss(&*machine.member.env));
        run.take_records(id, None);
        if let Some(violation) = check_consent(id, accepted) {
            run.world.recorder.violate(violation);
        }
    }
    run.record(
        None,
        TraceEvent::Fault {
            kind: "loss-accepted",
        },
    );
    shown
}

fn start_one_by_one(run: &mut EngineRun) {
    let (mut members, seed) = (Vec::from_iter(run.world.active()), run.world.plan.seed);
    let draw = |id: NodeId, nth: u64| hash(&[seed, id.0, u64::from_le_bytes(*b"consent\0"), nth]);
    members.sort_by_key(|id| draw(*id, 0));
    let mut after_us = 0;
    let gap_us_max = START_GAP_TIMEOUTS_MAX * timeout_us(&run.world.plan);
    for &id in &members {
        after_us += draw(id, 1) % gap_us_max;
        run.world.boot_in(id, after_us);
    }
    // The members begin to act on the consent once the last of them has started.
    let started_us = after_us;
    for id in members {
        if draw(id, 2).is_multiple_of(POWER_CUT_EVERY) {
            let cut_us = started_us + draw(id, 3) % (gap_us_max / 2);
            run.world.queue_in(cut_us, ProtocolEvent::PowerCut(id));
            after_us = after_us.max(cut_us + DOWN_MS * 1000);
        }
    }
    run.world.healed_us = Some(run.world.now_us + after_us);
    run.clients.write_once_more(&mut run.world);
    run.world.queue_in(after_us, ProtocolEvent::CheckConverged);
}

/// Starts the removed servers that a member names as unheard after an accepted loss, each with
/// an empty disk. Returns whether there were any.
pub(super) fn start_unheard(run: &mut EngineRun) -> bool {
    if !repair_check(run).is_loss_accepted {
        return false;
    }
    let members = run.world.machines.iter().filter_map(engine);
    let mut unheard = BTreeSet::from_iter(members.flat_map(Engine::unheard));
    unheard.retain(|id| run.world.machines[id.0 as usize - 1].duty != Duty::Active);
    if unheard.is_empty() {
        return false;
    }
    for id in unheard {
        wipe(run, id);
        let machine = run.world.machine(id);
        machine.end_faults();
        machine.duty = Duty::Active;
        run.world.boot_in(id, 0);
    }
    run.world.healed_us = Some(run.world.now_us);
    run.world.queue_in(0, ProtocolEvent::CheckConverged);
    true
}
