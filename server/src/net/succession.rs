//! Hands the leadership of a server that can't work, or whose state machine lags, to a voter that
//! does better.
//!
//! A command that is slow here is slow everywhere, and an election would only add to that. So the
//! successor must have applied all that was committed when this server got stuck, and keep up since.
//! If a load has caused the handover, it may follow the leader. This server then waits longer before
//! its next handover.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use afterimage_engine::rule::Rule;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tracing::{debug, warn};

use super::{Shared, forward};
use crate::activity::Doing;
use crate::call::{Answer, Call};
use crate::{Error, Index, NodeId, Role, rt};

/// After futile handovers, a load must last for 8, 32, 128 and then 512 election timeouts.
const PATIENCE_TIMEOUTS_MIN: u32 = 8;
const PATIENCE_TIMEOUTS_MAX: u32 = 512;
const PATIENCE_GROWTH: u32 = 4;
/// A handover has helped if the successor works for so many machine timeouts.
const TRIAL_TIMEOUTS: u32 = 5;

pub async fn run(shared: Arc<Shared>) {
    let mut patience_timeouts = 0;
    loop {
        shared.needs_successor.notified().await;
        match hand_over(&shared, patience_timeouts * shared.config.election_timeout).await {
            Ok(Some(successor)) if is_futile(&shared, successor).await => {
                patience_timeouts = (PATIENCE_GROWTH * patience_timeouts)
                    .clamp(PATIENCE_TIMEOUTS_MIN, PATIENCE_TIMEOUTS_MAX);
            }
            Ok(Some(_)) => patience_timeouts = 0,
            Ok(None) => {}
            // The core asks again at its next tick.
            Err(error) => debug!(node = shared.config.id.0, "no handover: {error}"),
        }
    }
}

/// Whether the successor soon lags or gets stuck too.
async fn is_futile(shared: &Shared, successor: NodeId) -> bool {
    let (config, began) = (&shared.config, rt::now());
    let trial =
        (config.tick()).saturating_mul(config.machine_ticks().saturating_mul(TRIAL_TIMEOUTS));
    while began.elapsed() < trial && !shared.is_leader() {
        let status = forward::status_of(shared, successor).await;
        if status.is_some_and(|status| status.apply_lag.is_some() || status.stuck.is_some()) {
            return Rule::FutileHandoversBackOff.is_kept();
        }
        rt::sleep(config.poll_period()).await;
    }
    false
}

/// Returns the successor, if the load was the reason and has lasted for `patience`.
async fn hand_over(shared: &Shared, patience: Duration) -> Result<Option<NodeId>, Error> {
    let began = rt::now();
    let own = shared.status().await?;
    let others = own.membership.voters.iter().filter(|id| **id != own.id);
    let mut able =
        FuturesUnordered::from_iter(others.map(|id| until_able(shared, *id, own.commit_index)));
    let mut found = None;
    loop {
        let now = shared.status().await?;
        let is_same =
            now.role == Role::Leader && now.term == own.term && now.membership == own.membership;
        let lag = (now.describe_lag()).filter(|_| shared.is_apply_slow.load(Relaxed));
        let distrust = now.state_alarm.filter(|_| now.is_rebuilding);
        let overdue_call = (shared.activities.machine).lasting(shared.config.machine_ticks());
        let is_of_load =
            distrust.is_none() && (now.stuck.is_none() || overdue_call == Some(Doing::Query));
        let Some(why) = now
            .stuck
            .or(distrust)
            .or(lag)
            .filter(|_| is_same && !now.is_disk_stalled)
        else {
            return Ok(None);
        };
        if is_of_load && began.elapsed() < patience {
            rt::sleep(shared.config.poll_period()).await;
            continue;
        }
        if let Some(NodeId(to)) = found {
            warn!(node = own.id.0, "hands the leadership to node {to}: {why}");
            let answer = shared.call(Call::TransferLeadership(to), None).await?.0;
            if matches!(answer, Answer::Done(_)) {
                return Ok(is_of_load.then_some(NodeId(to)));
            }
            warn!(
                node = own.id.0,
                "node {to} has not taken over: {}",
                answer.into_error()
            );
            able.push(until_able(shared, NodeId(to), now.commit_index));
        }
        found = tokio::select! {
            biased;
            Some(id) = able.next() => Some(id),
            () = rt::sleep(shared.config.poll_period()) => None,
        };
    }
}

/// It asks twice, because a peer may finish a slow command a moment before this server does.
async fn until_able(shared: &Shared, id: NodeId, mut goal: Index) -> NodeId {
    let mut was_able = false;
    loop {
        let status = forward::status_of(shared, id).await;
        let is_able = status.as_ref().is_some_and(|it| {
            // A follower that barely keeps up with a busy leader would be no faster in its place.
            let has_time =
                it.applied_index >= it.commit_index || !shared.is_apply_slow.load(Relaxed);
            it.applied_index >= goal && has_time && it.can_work() && it.repair.doubt.is_none()
        });
        goal = status.map_or(goal, |it| goal.max(it.commit_index));
        if std::mem::replace(&mut was_able, is_able) && is_able {
            return id;
        }
        rt::sleep(shared.config.poll_period()).await;
    }
}
