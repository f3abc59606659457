//! Aims restarts at the moment after members have answered one of two competing leaders. A member
//! that forgets a vote or a promise in a restart then answers the other one too. Faults at random
//! times almost never hit that moment.
//!
//! One round needs no knowledge of the protocol's messages:
//!
//! 1. The leader is cut off in a minority, and the plan waits until a rival leads.
//! 2. At that instant the rival has its answers, and nobody has heard that it won. It is cut off,
//!    and the old leader is connected again.
//! 3. Those who answered restart. If the old leader is spared, it goes on in its term. If not, it
//!    runs for the term that the rival has won.
//!
//! Without a leader, the rivals are the members that serve different clients: see [`draw_leaderless`].

use afterimage_host::NodeId;

use super::Fault;
use super::ratio;
use crate::disk::{CrashPoint, Keep, Pattern};
use crate::model::plan::{Milestone, Workload};
use crate::model::{Action, Plan, Side, Step, Target};
use crate::rng::SimRng;

/// The length of the fault phase, in election timeouts: about nine rounds.
const DURATION: u64 = 60;
/// The same for a search, which goes on from there: about two rounds.
const SHORT_DURATION: u64 = 16;
/// Long enough for a member to time out and win, in election timeouts.
const ELECTION: u64 = 3;
/// The time after a round in which the cluster settles on one leader, in election timeouts.
const CALM: u64 = 2;

pub(super) fn fit(members: u32, has_leader: bool, chosen: &[Fault]) -> bool {
    let can_restart = chosen.contains(&Fault::Kill) || chosen.contains(&Fault::PowerCut);
    let can_delay = has_leader || chosen.contains(&Fault::Messages);
    members >= 3 && can_restart && can_delay && chosen.contains(&Fault::Partition)
}

/// Replaces the plan's steps.
pub(super) fn draw(plan: &mut Plan, chosen: &[Fault]) {
    let mut rng = SimRng::new(plan.seed, "plan/rivals");
    let members = plan.cluster.nodes;
    // Some protocols take longer than the plan's timeout, or have a timeout of their own.
    let slack = *rng.pick(&[1, 1, 1, 2]);
    let timeout_ms = slack * u64::from(plan.cluster.tick_ms * plan.cluster.election_ticks);
    plan.cluster.duration_ms = plan.cluster.duration_ms.min(DURATION * timeout_ms);
    // Large values are for torn writes. Here they would only cost time.
    plan.workload.value_bytes_max = 16;

    plan.steps.clear();
    let within_ms = ELECTION * timeout_ms;
    // A step's time does not count the waits before it, so the last rounds may not be reached.
    let (mut at_ms, mut waits_ms) = (within_ms, 0);
    while at_ms + waits_ms + within_ms < plan.cluster.duration_ms {
        let mut push = |action| {
            let id = plan.steps.len() as u32 + 1;
            plan.steps.push(Step { id, at_ms, action });
            id
        };
        // The minority takes the first followers, so the last one is always in the majority.
        let step = push(partition(Side::LeaderMinority, within_ms + 1));
        push(Action::Await {
            target: Target::Follower(members - 2),
            until: Milestone::Leads,
            nth: 1,
            within_ms,
        });
        push(Action::Mend { step });
        let apart_ms = rng.between(timeout_ms, within_ms);
        push(partition(Side::Leader, apart_ms));
        // Its place among the followers is not known, so this is the old leader only by chance.
        let spares_one = rng.chance(ratio(1, 2));
        let spared = spares_one.then(|| rng.below(u64::from(members / 2)) as u32);
        for follower in (0..members - 1).filter(|follower| Some(*follower) != spared) {
            push(restart(&mut rng, Target::Follower(follower), chosen));
        }
        at_ms += apart_ms + CALM * timeout_ms;
        waits_ms += 2 * timeout_ms;
    }
}

/// Replaces the plan's steps. All clients compete for one key, and two halves of the cluster hear
/// each other only through one member, which restarts again and again. Half of the messages are
/// late, so it often answers one half before a restart and the other after it.
pub(super) fn draw_leaderless(plan: &mut Plan, chosen: &[Fault]) {
    let mut rng = SimRng::new(plan.seed, "plan/rivals");
    plan.cluster.duration_ms = 8000;
    plan.workload = Workload {
        clients: 3,
        readers: 2,
        keys: 1,
        value_bytes_max: 16,
        reads: ratio(1, 3),
        think_ms_max: 5,
        timeout_ms: 300,
    };
    plan.net.reorder = ratio(1, 2);
    plan.net.reorder_us_max = 100_000;

    let bridge = NodeId(rng.between(1, u64::from(plan.cluster.nodes)));
    let target = Target::Node(bridge);
    plan.steps = vec![Step {
        id: 1,
        at_ms: 0,
        action: partition(Side::Bridge(bridge), plan.cluster.duration_ms),
    }];
    let mut at_ms = 200;
    while at_ms < plan.cluster.duration_ms {
        let (id, action) = (
            plan.steps.len() as u32 + 1,
            restart(&mut rng, target, chosen),
        );
        plan.steps.push(Step { id, at_ms, action });
        at_ms += rng.between(20, 60);
    }
}

/// Replaces the steps of a dense plan.
pub(super) fn draw_short(plan: &mut Plan, has_leader: bool, chosen: &[Fault]) {
    let end_ms = SHORT_DURATION * u64::from(plan.cluster.tick_ms * plan.cluster.election_ticks);
    plan.cluster.duration_ms = end_ms;
    if has_leader {
        draw(plan, chosen);
    } else {
        draw_leaderless(plan, chosen);
        plan.cluster.duration_ms = end_ms;
        plan.steps.retain(|step| step.at_ms < end_ms);
    }
    // There may be no leader in so short a time. The first step must be sure to have an effect.
    let mut rng = SimRng::new(plan.seed, "plan/rivals/first");
    let action = restart(&mut rng, Target::Node(NodeId(1)), chosen);
    let (id, at_ms) = (plan.steps.len() as u32 + 1, 20);
    plan.steps.push(Step { id, at_ms, action });
    plan.steps.sort_by_key(|step| step.at_ms);
}

fn partition(side: Side, for_ms: u64) -> Action {
    Action::Partition {
        side,
        one_way: false,
        for_ms,
        flap_ms: 0,
    }
}

/// A kill, or a power cut that loses all that is not synced.
fn restart(rng: &mut SimRng, target: Target, chosen: &[Fault]) -> Action {
    let down_ms = rng.below(6);
    let prefers_kill = rng.chance(ratio(1, 2)) || !chosen.contains(&Fault::PowerCut);
    if prefers_kill && chosen.contains(&Fault::Kill) {
        return Action::Kill { target, down_ms };
    }
    Action::Crash {
        target,
        pattern: Pattern::any(),
        nth: 0,
        point: CrashPoint::Before,
        during: None,
        down_ms,
        keep: Some(Keep::default()),
    }
}
