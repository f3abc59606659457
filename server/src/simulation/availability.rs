//! Checks at every moment of a run that the healthy servers do their duty, whatever the others
//! suffer. A server is *healthy* while it runs and no fault strikes it, its disk or its state machine.
//!
//! | What must happen | Once these have been healthy and linked pairwise | For |
//! |---|---|---|
//! | A write or a read is answered | A majority of the voters | `GRACE` |
//! | A member comes close to the commit index | A majority, with the member and the leader | `GRACE`, and the time to catch up |
//! | A learner is promoted | The same | The same |
//! | A removed voter learns of that, and stops campaigning | The same | The same |
//! | `status` is answered | That server, though its disk may hang or be full | `STATUS_TIME` |
//! | A leader stays, unless an operator acts or its state machine is overdue | All servers | `SETTLED` |
//!
//! The time for a call begins again while each such majority has a server that is catching up, but
//! not for longer than that may take. No change of members may count on voters that are long gone, and
//! no healthy leader may hand over to a server that has not caught up since its start.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use afterimage_madsim::NodeDisk;
use madsim::runtime::Handle;
use madsim::time::sleep;

use super::health::{Ailment, Group, Health, is_majority};
use super::monitor::{Seen, State};
use super::resources::{Resources, SLOW_CALL};
use super::world::{ELECTION_TIMEOUT, World, now};
use crate::engine::{Event, Why};
use crate::{Index, Membership, NodeId};

/// Enough to notice a fault, for several split votes, and for a client to try each server.
const GRACE: Duration = ELECTION_TIMEOUT.saturating_mul(15);
const STATUS_TIME: Duration = ELECTION_TIMEOUT.saturating_mul(4);
/// After this long, nothing that an earlier fault or call has caused is still on its way.
const SETTLED: Duration = ELECTION_TIMEOUT.saturating_mul(8);
/// A member is *close* if it has applied what was committed this long ago.
const CLOSE: Duration = ELECTION_TIMEOUT.saturating_mul(3);
/// A leader must have noticed a server that has been silent for this long.
const LONG_GONE: Duration = ELECTION_TIMEOUT.saturating_mul(4);
const INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Duty {
    Write,
    Read,
    Status(NodeId),
    Promote(NodeId),
    CatchUp(NodeId),
    TellRemoved(NodeId),
}

/// A duty that someone waits for.
#[derive(Debug, Clone)]
pub struct Wait {
    pub since: Duration,
    /// The last error of the call.
    pub error: Option<String>,
}

pub type Waits = BTreeMap<Duty, Wait>;

/// Runs for ever, and panics when a duty is overdue.
pub async fn watch(world: Arc<World>) {
    let mut disk_errors = BTreeMap::new();
    loop {
        for id in world.ids() {
            let (machine, resources) = (world.machine(id), &world.resources);
            let stats = NodeDisk::of(machine).stats();
            // A finite disk gets no such fault: it is the server that has filled it.
            let full = resources.disk_bytes.map_or(stats.full_disk_errors, |_| 0);
            let errors = stats.sync_errors + stats.io_errors + full;
            let is_down = Handle::current().is_exit(machine);
            let health = &mut world.monitor.state().health;
            if disk_errors.insert(id, errors) != Some(errors) {
                health.trouble(id);
            }
            if is_down {
                health.afflict(id, Ailment::Down);
            }
            note_lag(health, id, resources);
            check_claim(&world, health, id);
        }
        note_removals(&mut world.monitor.state());
        check(&world.monitor.state(), &world.resources);
        sleep(INTERVAL).await;
    }
}

/// A server whose state machine hangs must not tell its program that it leads.
fn check_claim(world: &World, health: &Health, id: NodeId) {
    let Some(hung_at) = health.members[&id].process.hung_at else {
        return;
    };
    let runs = !health.has(id, Ailment::Down) && !health.has(id, Ailment::Paused);
    let since = hung_at.max(health.faults.troubled_at(id));
    let is_overdue = now() > since + STATUS_TIME + 2 * world.resources.machine_time();
    let server = world.handles.lock().unwrap().get(&id).cloned();
    if runs && is_overdue && server.is_some_and(|it| it.leadership().borrow().is_leader) {
        fail(
            &format!("node {id} claims to lead, but hangs since {hung_at:.3?}"),
            health,
        );
    }
}

fn note_lag(health: &mut Health, id: NodeId, resources: &Resources) {
    let goal = health.commit_index_at(now().saturating_sub(CLOSE + resources.machine_time()));
    let committed =
        |timeouts: u32| health.commit_index_at(now().saturating_sub(timeouts * ELECTION_TIMEOUT));
    let is_overtaken = health
        .members
        .get(&id)
        .is_some_and(|it| it.process.applied < committed(2))
        && health
            .members
            .values()
            .any(|it| it.process.applied >= committed(1));
    let member = health.member(id);
    // A lag behind a crowd is no reason to hand over: the crowd follows the leader.
    if is_overtaken
        && !(resources.is_patient && resources.slow.is_some())
        && resources.crowds.is_empty()
    {
        member.process.overdue_until = member.process.overdue_until.max(now());
    }
    if member.process.applied >= goal {
        member.close_at = now();
    } else {
        member.behind_at = now();
    }
}

fn note_removals(state: &mut State) {
    let (_, members) = state.members();
    for id in state.health.members.keys().copied().collect::<Vec<_>>() {
        let is_member = members.voters.contains(&id) || members.learners.contains(&id);
        if is_member || !voters_known_to(state, id).contains(&id) {
            state.health.member(id).informed_at = now();
        }
    }
}

fn voters_known_to(state: &State, id: NodeId) -> &[NodeId] {
    match &state.health.members[&id].process.membership {
        (Index(0), _) => &state.memberships[&Index(0)].voters,
        (_, known) => &known.voters,
    }
}

/// Waits until every duty that is open now is done, or is no longer a duty.
pub async fn settle(world: &World) {
    let began = now();
    loop {
        sleep(INTERVAL).await;
        let state = world.monitor.state();
        let mut old = waits(&state).filter(|(_, wait)| wait.since <= began);
        if !old.any(|(duty, _)| group(&state, duty).is_some()) {
            return;
        }
    }
}

fn waits(state: &State) -> impl Iterator<Item = (Duty, Wait)> {
    let (_, members) = state.members();
    let members = members.voters.into_iter().chain(members.learners);
    let catch_ups = members.filter_map(|id| {
        let since = state.health.members.get(&id)?.close_at;
        Some((Duty::CatchUp(id), Wait { since, error: None }))
    });
    let removals = state.health.members.iter().map(|(id, member)| {
        let since = member.informed_at;
        (Duty::TellRemoved(*id), Wait { since, error: None })
    });
    (state.waits.clone().into_iter())
        .chain(catch_ups)
        .chain(removals)
}

/// The servers that have this duty, if any.
pub fn group(state: &State, duty: Duty) -> Option<Group> {
    let health = &state.health;
    match duty {
        Duty::Write | Duty::Read => health.majority(&state.members(), &[]),
        Duty::Status(id) => {
            let opened_at = health.members.get(&id)?.process.opened_at?;
            let troubled_at = health.faults.troubled_at(id);
            // A bad disk may keep a server from starting or restarting, but not from reporting.
            let is_excused = |(ailment, since): (Ailment, Duration)| {
                matches!(ailment, Ailment::Down | Ailment::Paused)
                    || since < opened_at + 2 * ELECTION_TIMEOUT
                    || troubled_at > opened_at
            };
            if health.faults.ailments(id).any(is_excused) {
                return None;
            }
            let since = match troubled_at {
                // A fault may have stopped it, and it restarts only once a slow call has returned.
                troubled_at if troubled_at > opened_at => troubled_at + SLOW_CALL,
                _ => opened_at,
            };
            Some(Group {
                ids: vec![id],
                since,
            })
        }
        Duty::TellRemoved(id) => {
            // It asks only the voters that it knows, and listens to no leader of an older term.
            let (leader, _) = health.leader()?;
            let term = |id| health.members[&id].process.term;
            let can_ask = voters_known_to(state, id).contains(&leader) && term(id) <= term(leader);
            // One with an empty log asks nobody once the cluster is founded.
            let asks = can_ask && health.members[&id].process.durable > Index(0);
            group(state, Duty::CatchUp(id)).filter(|_| asks)
        }
        Duty::CatchUp(id) | Duty::Promote(id) => {
            // Another leader begins a snapshot again.
            let (leader, elected_at) = health.leader()?;
            let mut group = health.majority(&state.members(), &[id, leader])?;
            group.since = group.since.max(elected_at);
            Some(group)
        }
    }
}

fn check(state: &State, resources: &Resources) {
    let (grace, catch_up) = (
        GRACE + 2 * resources.machine_time(),
        resources.catch_up_time(),
    );
    for (duty, wait) in waits(state) {
        let limit = match duty {
            Duty::Status(_) => STATUS_TIME,
            Duty::Write | Duty::Read => grace,
            Duty::CatchUp(_) | Duty::Promote(_) | Duty::TellRemoved(_) => grace + catch_up,
        };
        if now() <= wait.since + limit {
            continue;
        }
        let is_call = matches!(duty, Duty::Write | Duty::Read);
        let groups = if is_call {
            state.health.majorities(&state.members(), &[])
        } else {
            Vec::from_iter(group(state, duty))
        };
        for group in groups {
            let mut start = group.since.max(wait.since);
            if is_call {
                let behind_at = group
                    .ids
                    .iter()
                    .map(|id| state.health.members[id].behind_at);
                start = behind_at.fold(start, Duration::max).min(start + catch_up);
            }
            if now() > start + limit {
                fail(&explain(state, duty, &wait, &group), &state.health);
            }
        }
    }
}

fn explain(state: &State, duty: Duty, wait: &Wait, group: &Group) -> String {
    let (health, (_, members)) = (&state.health, state.members());
    let (what, obstacle) = match duty {
        Duty::Write => (
            "a write is not answered".to_owned(),
            health.obstacle(&members.voters),
        ),
        Duty::Read => (
            "a read is not answered".to_owned(),
            health.obstacle(&members.voters),
        ),
        Duty::Status(id) => (
            format!("node {id} does not report its status"),
            format!("a thread of node {id}"),
        ),
        Duty::Promote(id) => (
            format!("learner {id} is not promoted"),
            "the leader to accept the change".to_owned(),
        ),
        Duty::TellRemoved(id) => (
            format!("node {id} is not told of its removal"),
            "the entry that has removed it".to_owned(),
        ),
        Duty::CatchUp(id) => {
            let (next, commit) = (
                health.members[&id].process.applied.next(),
                health.commit_index(),
            );
            (
                format!("node {id} does not catch up"),
                format!("the entries {next} to {commit}"),
            )
        }
    };
    let error = (wait.error.as_ref()).map(|error| format!(" The last error: {error}."));
    format!(
        "unavailable: {what}, from {:.3?} until {:.3?}. {group}, and the voters are {:?}. It waits \
         for {obstacle}.{}",
        wait.since,
        now(),
        numbers(&members.voters),
        error.unwrap_or_default(),
    )
}

/// The table is printed by itself, because the runner puts a panic's message on one line.
#[track_caller]
pub fn fail(why: &str, health: &Health) -> ! {
    eprintln!("{why}\nthe servers at {:.3?}:\n{health}", now());
    panic!("{why}");
}

/// Checks a decision of a server, before `health` has seen it.
pub fn check_event(state: &State, id: NodeId, event: &Event) {
    let health = &state.health;
    if let Event::RoleChanged {
        why: Some(Why::Handover),
        ..
    } = event
    {
        check_successor(health, id);
    }
    let Some(leads_since) = health.members.get(&id).and_then(|m| m.process.leads_since) else {
        return;
    };
    match event {
        Event::RoleChanged { why, .. } => {
            let ids: Vec<_> = health.members.keys().copied().collect();
            let quiet_since = leads_since.max(health.operated_at.unwrap_or_default());
            let quiet_since = quiet_since.max(health.members[&id].process.overdue_until);
            if let Some(since) = health.since(&ids)
                && since.max(quiet_since) + SETTLED <= now()
            {
                let (now, group) = (now(), Group { ids, since });
                let why =
                    format!("unavailable: leader {id} is deposed at {now:.3?} ({why:?}). {group}.");
                fail(&why, health);
            }
        }
        Event::MembershipChanged { index, membership } => {
            check_change(health, id, *index, membership);
        }
        _ => {}
    }
}

fn check_successor(health: &Health, id: NodeId) {
    let successor = &health.members[&id].process;
    let Some(((leader, _), opened_at)) = health.leader().zip(successor.opened_at) else {
        return;
    };
    let before = opened_at.saturating_sub(2 * ELECTION_TIMEOUT);
    let (has, goal) = (
        successor.applied,
        health.members[&leader].process.applied_at(before),
    );
    if has < goal && health.since(&[leader]).is_some_and(|since| since < before) {
        fail(
            &format!(
                "unavailable: leader {leader} hands over to node {id}, which has applied {has} of over {goal} entries"
            ),
            health,
        );
    }
}

pub fn is_long_gone(health: &Health, id: NodeId) -> bool {
    let down_at = health.faults.ailing_since(id, Ailment::Down);
    down_at.is_some_and(|at| at + LONG_GONE < now())
}

fn check_change(health: &Health, leader: NodeId, index: Index, membership: &Membership) {
    let left: Vec<_> = (membership.voters.iter().copied())
        .filter(|id| !is_long_gone(health, *id))
        .collect();
    // A leader that was paused may not know yet that it is alone.
    let is_alert = health
        .since(&[leader])
        .is_some_and(|since| since + LONG_GONE < now());
    if is_alert && !is_majority(membership, &left) {
        let (now, voters, left) = (now(), numbers(&membership.voters), numbers(&left));
        let why = format!(
            "unavailable: leader {leader} accepts the voters {voters:?} as entry {index} at \
             {now:.3?}, of which only {left:?} are left."
        );
        fail(&why, health);
    }
}

/// Notes that a duty was done in spite of a fault that still lasts.
pub fn count_if_degraded(world: &World) {
    let state = world.monitor.state();
    let (_, members) = state.members();
    let is_degraded = state.health.since(&members.voters).is_none();
    drop(state);
    if is_degraded {
        world.monitor.count(Seen::ServedByAMajorityAlone);
    }
}

fn numbers(ids: &[NodeId]) -> Vec<u64> {
    ids.iter().map(|id| id.0).collect()
}

impl fmt::Display for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (ids, since) = (numbers(&self.ids), self.since);
        write!(
            f,
            "The nodes {ids:?} have been healthy and linked since {since:.3?}"
        )
    }
}
