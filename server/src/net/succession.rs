//! Hands the leadership of a server that can't work, or whose state machine lags, to a voter that
//! does better.
//!
//! A command that is slow here is slow everywhere, and an election would only add to that. So the
//! successor must have applied all that was committed when this server got stuck, and keep up since.

use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tracing::{debug, warn};

use super::{Shared, forward};
use crate::call::{Answer, Call};
use crate::{Error, Index, NodeId, Role, rt};

pub async fn run(shared: Arc<Shared>) {
    loop {
        shared.needs_successor.notified().await;
        // The core asks again at its next tick.
        if let Err(error) = hand_over(&shared).await {
            debug!(node = shared.config.id.0, "no handover: {error}");
        }
    }
}

async fn hand_over(shared: &Shared) -> Result<(), Error> {
    let own = shared.status().await?;
    let others = own.membership.voters.iter().filter(|id| **id != own.id);
    let mut able =
        FuturesUnordered::from_iter(others.map(|id| until_able(shared, *id, own.commit_index)));
    let mut found = None;
    loop {
        let now = shared.status().await?;
        let is_same =
            now.role == Role::Leader && now.term == own.term && now.membership == own.membership;
        let lag = now.describe_lag();
        let distrust = now.state_alarm.filter(|_| now.is_rebuilding);
        let Some(why) = now
            .stuck
            .or(distrust)
            .or(lag)
            .filter(|_| is_same && !now.is_disk_stalled)
        else {
            return Ok(());
        };
        if let Some(NodeId(to)) = found {
            warn!(node = own.id.0, "hands the leadership to node {to}: {why}");
            let answer = shared.call(Call::TransferLeadership(to), None).await?.0;
            if !matches!(answer, Answer::Done(_)) {
                warn!(
                    node = own.id.0,
                    "node {to} has not taken over: {}",
                    answer.into_error()
                );
            }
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
            it.applied_index >= goal && it.can_work() && it.repair.doubt.is_none()
        });
        goal = status.map_or(goal, |it| goal.max(it.commit_index));
        if std::mem::replace(&mut was_able, is_able) && is_able {
            return id;
        }
        rt::sleep(shared.config.poll_period()).await;
    }
}
