//! Goes on with a run that has left the fault model, and checks that forked histories stay apart.
//! `check/repair/forks.rs` watches each member's log meanwhile.

use afterimage_engine::NodeId;
use afterimage_engine::repair::{Envelope, RepairEvent};
use afterimage_sim::execute::protocol::Machine;
use afterimage_sim::execute::world::{self, Duty, Members};
use afterimage_sim::report::Finding;

use super::EngineRun;
use super::remedies::accept_loss;
use super::repair::{engine, is_in_reach, judge_doubt, repair_check, tell_repair};
use crate::check::repair::aftermath::{ForkView, MetPeer};
use crate::check::repair::{Act, RepairFact};
use crate::node::Engine;

/// If no protocol could have prevented the run's violation, the forks must still stay apart.
pub(super) fn go_on_outside_fault_model(run: &mut EngineRun) {
    if !run.world.plan.may_lose_data_silently() {
        return;
    }
    let violation = run
        .world
        .recorder
        .violation()
        .filter(|_| !run.world.recorder.is_overruled());
    let excuse = violation.and_then(|violation| repair_check(run).excuse(violation));
    if let Some(act) = excuse.cloned()
        && watch_forks(run, &act)
    {
        run.world.recorder.leave_fault_model(act.cause, &act.what);
    }
}

/// Shows the checker whom the member has just begun to ignore, and whether it stops for good.
pub(super) fn observe_forks(run: &mut EngineRun, node: NodeId) {
    let events = std::mem::take(&mut run.hooks.repair_events);
    let has_doubted = (events.iter()).any(|it| matches!(it, RepairEvent::InDoubt { .. }));
    for event in events {
        // One hello can show a loss and a fork, and no doubt is judged after the stop.
        if has_doubted && matches!(event, RepairEvent::Diverged { .. }) {
            judge_doubt(run, node);
        }
        let fact = match event {
            RepairEvent::Forked { peer, .. } => RepairFact::Ignores(peer),
            RepairEvent::Diverged { .. } => RepairFact::StopsForGood {
                voters: engine(run.world.machine(node)).map_or(0, Engine::voters),
            },
            _ => continue,
        };
        tell_repair(run, node, fact);
    }
}

fn is_opponent(run: &EngineRun, id: NodeId, peer: NodeId) -> bool {
    let incarnation = run.world.machines[peer.0 as usize - 1].member.incarnation;
    repair_check(run).is_opponent(id, peer, incarnation)
}

pub(super) fn has_left_fault_model(run: &EngineRun) -> bool {
    repair_check(run).forks.is_watched
}

/// Whether the member drops the message as invalid, as it may if a term has two leaders.
pub(super) fn is_refused(run: &EngineRun, to: NodeId, envelope: &Envelope) -> bool {
    // A member without entries has no opponent, but can hear both leaders of a term.
    let is_of_contested_term = envelope
        .message()
        .is_some_and(|message| repair_check(run).has_had_two_leaders(message.term));
    engine(&run.world.machines[to.0 as usize - 1]).is_some_and(|member| member.refuses(envelope))
        && (is_of_contested_term || is_opponent(run, to, envelope.sender()))
}

/// Carries out the rest of the plan, and accepts the loss if the cluster then waits. Returns
/// whether the members have kept the promise.
pub(super) fn watch_forks(run: &mut EngineRun, act: &Act) -> bool {
    tell_repair(run, act.member, RepairFact::LeavesFaultModel);
    let mut offence = run_until_offence(run);
    let waits = run.leader().is_none()
        && run
            .world
            .active()
            .all(|id| run.world.machines[id.0 as usize - 1].is_up())
        && !run.world.is_finished
        && run.world.refusal.is_none()
        && !run.world.recorder.is_overruled();
    if offence.is_none() && waits && accept_loss(run) {
        offence = run_until_offence(run);
    }
    if let Some((id, does)) = offence {
        run.world.recorder.overrule(act.offence(id, &does));
    }
    !run.world.recorder.is_overruled()
}

fn run_until_offence(run: &mut EngineRun) -> Option<(NodeId, String)> {
    let (from_us, for_us) = (run.world.now_us, run.world.plan.cluster.converge_ms * 1000);
    let offence = |run: &EngineRun| repair_check(run).forks.offence.clone();
    world::run_while(run, |run| {
        let world = &run.world;
        offence(run).is_none()
            && needless_caution(run).is_none()
            && !world.is_finished
            && !world.recorder.is_overruled()
            && (world.healed_us).is_none_or(|at_us| world.now_us < at_us.max(from_us) + for_us)
    });
    if let Some(found) = needless_caution(run).cloned() {
        run.world.recorder.overrule(found);
    }
    // In a run that was cut short, the members have not had their time to notice a fork.
    let mut ids = run
        .world
        .active()
        .filter(|_| run.world.is_healed() && run.world.refusal.is_none());
    offence(run).or_else(|| ids.find_map(|id| Some((id, ignored_fork(run, id)?))))
}

fn needless_caution(run: &EngineRun) -> Option<&Finding> {
    repair_check(run).needless_caution.as_ref()
}

/// Whether all members have come to follow one leader and one history, so that nothing is left to watch.
pub(super) fn is_fork_over(run: &EngineRun) -> bool {
    let Some(leader) = run.leader() else {
        return false;
    };
    let check = repair_check(run);
    let commit = run.world.machines[leader.0 as usize - 1].status.commit;
    run.world.active().all(|id| {
        let machine = &run.world.machines[id.0 as usize - 1];
        machine.status.applied == commit
            && !check.forks.have_forked(id, leader)
            && engine(machine).is_some_and(|it| it.doubt().is_none() && it.forked().is_empty())
    })
}

fn ignored_fork(run: &EngineRun, id: NodeId) -> Option<String> {
    let member = |id: NodeId| engine(&run.world.machines[id.0 as usize - 1]);
    let own = member(id)?;
    let check = repair_check(run);
    let meets = |peer: NodeId| {
        (own.lists(peer) || member(peer).is_some_and(|it| it.lists(id)))
            && is_in_reach(run, id, peer)
            && is_in_reach(run, peer, id)
    };
    let met = run.world.machines.iter().filter(|peer| meets(peer.id));
    let describe = |peer: &Machine| MetPeer {
        incarnation: peer.member.incarnation,
        is_active: peer.duty == Duty::Active,
    };
    check.ignored_fork(&ForkView {
        id,
        voters: own.voters(),
        named: own.forked(),
        met: met.map(|peer| (peer.id, describe(peer))).collect(),
    })
}
