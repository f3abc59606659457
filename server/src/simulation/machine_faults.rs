//! The faults of a server's state machine: it hangs, panics, or gets a *flaw*, as from a flipped bit.
//!
//! They strike the wrapper `Checked`, and not the user's code. A flaw goes into snapshots, checkpoints
//! and digests like any state, but only `FLAW_KEY` reads it, so that the history stays checkable.

use std::panic::resume_unwind;
use std::sync::Arc;
use std::time::Duration;

use afterimage_madsim::spend;

use super::availability::Duty;
use super::health::Ailment;
use super::monitor::{Monitor, Seen};
use super::probes::CALL_TIMEOUT;
use super::world::{World, now, sleep_ms};
use crate::rt::InjectedPanic;
use crate::{Error, Freshness, NodeId, Status, Verdict};

/// A query for this panics, and so does a command of this name.
pub const POISON: &str = "poison";
pub const FLAW_KEY: &str = "flaw";
/// What flawed data begins with.
pub const FLAW: &[u8] = b"<flawed>";
/// Below the default `machine_timeout`, so that no single call is overdue.
const LIMPING_CALL: Duration = Duration::from_millis(350);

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
    if method == Method::Apply && state.health.has(id, Ailment::MachineSlow) {
        spend(LIMPING_CALL);
    }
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
