//! Makes a new snapshot the current one, by a rename over the old one. Both a save of the local
//! state and an install of the leader's snapshot end here.
//!
//! To *poison* the store means that it acknowledges nothing more until it is opened again.

use std::future::poll_fn;
use std::task::{Poll, Waker};

use super::snapshot_writer::Finished;
use crate::error::Result;
use crate::ids::Index;
use crate::job::yield_now;
use crate::rule::rule;
use crate::shared::Shared;
use crate::snapshot::{self, SnapshotReader};

/// Whether a snapshot up to `last_index` is newer than the current one.
pub(super) fn is_newer(shared: &Shared, last_index: Index) -> bool {
    let current = shared.state().snapshot_index();
    if rule!(SnapshotsAreOrderedByIndex) {
        last_index > current
    } else {
        last_index.to_string() > current.to_string() // a planted bug: "9" > "10"
    }
}

/// Renames the file over the current snapshot. This is durable on return. An error poisons the
/// store.
pub(super) async fn publish(shared: &Shared, finished: Finished) -> Result<SnapshotReader> {
    // A sync may have failed while the file was written. It must not be followed by another.
    shared.state().check_not_poisoned()?;
    let Finished { tmp, reader } = finished;
    if !rule!(CleaningWaitsForTheSnapshot) {
        // A planted bug: the cleaner sees the snapshot, and purges the log, before it is durable.
        shared.state().snapshot = Some(reader.clone());
        yield_now().await;
    }
    // After an error here, a crash may leave either snapshot. If the store went on, and the new one
    // discards the log, it would lose the entries acknowledged since. Even a full disk poisons the
    // store, because an install has already announced that the log will be discarded.
    let mut poison = PoisonOnDrop(Some(shared));
    shared.or_poison(shared.dir.rename(&tmp, snapshot::NAME).await)?;
    shared.or_poison(shared.dir.sync().await)?;
    poison.0 = None; // disarms it
    Ok(reader)
}

/// Poisons the store if the job is dropped before the rename is durable: it is then unknown which
/// snapshot is the current one.
struct PoisonOnDrop<'a>(Option<&'a Shared>);

impl Drop for PoisonOnDrop<'_> {
    fn drop(&mut self) {
        if let Some(shared) = self.0 {
            shared.poison_unobserved();
        }
    }
}

/// An async lock, held from the check that a snapshot is newer (`is_newer`) until it is durable.
/// Saves and installs both take it, so that an older snapshot can't replace a newer one.
pub(super) struct Publishing<'a> {
    shared: &'a Shared,
}

impl<'a> Publishing<'a> {
    /// Waits until no other save or install holds the lock. A caller that steps the job without a
    /// waker polls again with each step.
    pub async fn begin(shared: &'a Shared) -> Self {
        poll_fn(|context| {
            let mut state = shared.state();
            if !std::mem::replace(&mut state.publishers.is_busy, true) {
                return Poll::Ready(());
            }
            let waker = context.waker();
            let waiting = &mut state.publishers.waiting;
            if !waiting.iter().any(|other| other.will_wake(waker)) {
                waiting.push(waker.clone());
            }
            Poll::Pending
        })
        .await;
        Publishing { shared }
    }
}

impl Drop for Publishing<'_> {
    fn drop(&mut self) {
        let waiting = {
            let mut state = self.shared.state();
            state.publishers.is_busy = false;
            std::mem::take(&mut state.publishers.waiting)
        };
        waiting.into_iter().for_each(Waker::wake);
    }
}
