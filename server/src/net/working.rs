//! Carries the word that a call still makes progress, from its server to whoever waits for the answer.
//!
//! A client that took the silence for a dead server would run a query at each member in turn. So
//! a query that never returns fails its one call, and leaves the other members free. A command would
//! lose its place in the leader's queue, and its outcome would be unknown even if it is refused later.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;

use crate::rt;

#[derive(Clone, Default)]
pub struct Working(Arc<Notify>);

impl Working {
    pub fn report(&self) {
        self.0.notify_waiters();
    }
}

/// Runs `work` until it ends, or else until the next report.
pub async fn until_report<T>(
    working: Option<&Working>,
    work: impl Future<Output = T>,
) -> Option<T> {
    let Some(reported) = working.map(|working| working.0.notified()) else {
        return Some(work.await);
    };
    tokio::select! {
        biased;
        value = work => Some(value),
        () = reported => None,
    }
}

/// Like a timeout, which each report begins anew.
pub async fn unless_silent<T>(
    limit: Duration,
    working: Option<&Working>,
    work: impl Future<Output = T>,
) -> Option<T> {
    let mut work = pin!(work);
    loop {
        if let Some(result) = until_report(working, rt::timeout(limit, &mut work)).await {
            return result.ok();
        }
    }
}
