//! The faults of a server's state machine: it hangs, panics, or gets a *flaw*, as from a flipped bit.
//!
//! They strike the wrapper `Checked`, and not the user's code. A flaw goes into snapshots, checkpoints
//! and digests like any state, but only `FLAW_KEY` reads it, so that the history stays checkable.

use std::panic::resume_unwind;
use std::sync::Arc;
use std::time::Duration;

use afterimage_madsim::{CrashPoint, NodeDisk, spend};
use madsim::time::{sleep, timeout};

use super::availability::{Duty, fail};
use super::dice::{draw, pick};
use super::monitor::{Monitor, Seen};
use super::probes::CALL_TIMEOUT;
use super::repair::{founders, restart_all};
use super::run::narrate;
use super::world::{ELECTION_TIMEOUT, World, now, sleep_ms};
use crate::rt::InjectedPanic;
use crate::{Client, Error, Freshness, NodeId, Status, Verdict};

/// A query for this panics, and so does a command of this name.
pub const POISON: &str = "poison";
pub const FLAW_KEY: &str = "flaw";
/// What flawed data begins with.
pub const FLAW: &[u8] = b"<flawed>";
const AGREEMENT_TIMEOUTS_MAX: u32 = 60;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MachineFault {
    /// At each start, until the fault is taken away.
    HangsForGood,
    Stalls(Duration),
    /// In `apply`, as for lack of memory.
    PanicsOnce,
    Flaw,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Method {
    Apply,
    Query,
    Other,
}

pub fn panic() -> ! {
    resume_unwind(Box::new(InjectedPanic))
}

/// Lets the fault that is due strike this call. Returns whether the state gets a flaw.
pub fn strike(monitor: &Monitor, id: NodeId, method: Method) -> bool {
    let mut state = monitor.state();
    let due = &mut state.health.member(id).machine_fault;
    let fault = due.filter(|it| *it != MachineFault::PanicsOnce || method == Method::Apply);
    due.take_if(|it| fault.is_some() && *it != MachineFault::HangsForGood);
    let time = match fault {
        None => return false,
        Some(MachineFault::Flaw) => return true,
        Some(MachineFault::PanicsOnce) => {
            state.health.trouble(id);
            drop(state);
            panic()
        }
        Some(MachineFault::Stalls(time)) => {
            state.health.faults.trouble(id, now() + time);
            *state.coverage.entry(Seen::MachineStalled).or_default() += 1;
            time
        }
        Some(MachineFault::HangsForGood) => {
            state.health.member(id).process.hung_at = Some(now());
            Duration::from_hours(1)
        }
    };
    // A query that hangs is not run again elsewhere, so its one call may take all of its time.
    if let Some(wait) = state
        .waits
        .get_mut(&Duty::Read)
        .filter(|_| method == Method::Query)
    {
        wait.since += time.min(CALL_TIMEOUT);
    }
    spend(time);
    false
}

/// Sends a query that panics, which must fail only its own call.
pub async fn ask_for_poison(world: Arc<World>) {
    sleep_ms(400..2800).await;
    let mut client = world.patient_client();
    let result =
        match super::world::pick(&[None, Some(Freshness::Stale), Some(Freshness::Linearizable)]) {
            None => client.read(POISON).await,
            Some(freshness) => client.read_any(POISON, freshness).await,
        };
    match result {
        Err(Error::Refused(_)) => world.monitor.count(Seen::QueryPanicked),
        Err(Error::Unavailable(_)) => {}
        other => panic!("a query that panics gives {other:?}"),
    }
}

pub fn check_alarms(world: &World, status: &Status) {
    let has_alarmed = status.state_alarm.is_some() || status.metrics.state_rebuilds > 0;
    assert!(
        !has_alarmed || !world.monitor.state().flawed.is_empty(),
        "a false alarm: {status:?}"
    );
    if status
        .comparisons
        .iter()
        .any(|it| it.verdict == Verdict::Agreed)
    {
        world.monitor.count(Seen::StatesAgreed);
    }
}

/// Gives one server a flaw, and waits until all have the same state again. That is the right one,
/// unless a snapshot has taken the flaw to a majority first.
pub async fn diverge(world: &World, victim: NodeId) {
    narrate(format_args!(
        "nemesis: the state of node {victim} gets a flaw"
    ));
    world.monitor.state().health.member(victim).machine_fault = Some(MachineFault::Flaw);
    let crash = pick(&[None, Some((pick(&CrashPoint::ALL), draw(1..40)))]);
    let backs_up = draw(0..2) == 0;
    let agreement = async {
        while world
            .monitor
            .state()
            .health
            .member(victim)
            .machine_fault
            .is_some()
        {
            restart_all(world);
            sleep(Duration::from_millis(1)).await;
        }
        let backup = async {
            if backs_up {
                back_up(world, victim).await;
            }
        };
        tokio::join!(biased; backup, await_agreement(world, victim, crash));
    };
    if timeout(AGREEMENT_TIMEOUTS_MAX * ELECTION_TIMEOUT, agreement)
        .await
        .is_err()
    {
        fail(
            "the members' states stay different",
            &world.monitor.state().health,
        );
    }
}

fn is_in_the_minority(world: &World) -> bool {
    2 * world.monitor.state().flawed.len() < world.founders as usize
}

async fn back_up(world: &World, at: NodeId) {
    let mut config = world.client_config(world.founders, CALL_TIMEOUT, 2 * ELECTION_TIMEOUT);
    config.members.retain(|id, _| *id == at);
    let name = format!("backup-{}", now().as_micros());
    match Client::new(config).unwrap().backup(&name).await {
        Ok(_) => {
            let bytes = afterimage_madsim::fs::read(name).await.unwrap();
            let is_flawed = bytes.windows(FLAW.len()).any(|it| it == FLAW);
            assert!(
                !(is_flawed && is_in_the_minority(world)),
                "a backup has a wrong state"
            );
        }
        Err(Error::Unavailable(_)) => world.monitor.count(Seen::FlawedBackupRefused),
        Err(error) => panic!("a backup fails: {error}"),
    }
}

async fn await_agreement(world: &World, victim: NodeId, mut crash: Option<(CrashPoint, u64)>) {
    loop {
        sleep(Duration::from_millis(5)).await;
        restart_all(world);
        let Some((status, is_flawed)) = examine(world, victim).await else {
            continue;
        };
        if let Some((point, nth)) = crash.take_if(|_| status.is_rebuilding) {
            NodeDisk::of(world.machine(victim)).crash_at_nth(point, "*", nth);
        }
        if is_flawed == Some(true) && is_in_the_minority(world) {
            assert!(
                !status.is_rebuilding,
                "node {victim} serves a state that was outvoted"
            );
            continue;
        }
        let mut do_agree = is_flawed.is_some();
        for id in founders(world) {
            let is_alike =
                |(status, flaw): (Status, _)| status.state_alarm.is_none() && flaw == is_flawed;
            do_agree = do_agree && examine(world, id).await.is_some_and(is_alike);
        }
        if do_agree {
            if status.metrics.state_rebuilds > 0 {
                world.monitor.count(Seen::StateRebuilt);
            }
            return;
        }
    }
}

/// The server's status, and then whether its state is flawed, if it says.
async fn examine(world: &World, id: NodeId) -> Option<(Status, Option<bool>)> {
    let server = world.handles.lock().unwrap().get(&id)?.clone();
    let ask = async {
        let status = server.status().await.ok()?;
        let answer = server.read_local(FLAW_KEY, Freshness::Stale).await;
        Some((status, answer.ok().map(|it| it == FLAW)))
    };
    timeout(ELECTION_TIMEOUT, ask).await.ok()?
}
