//! Writes the commit hint: a small file that tells the next open how far the log was committed. It
//! is written from time to time, and never synced, because an old hint is correct too.

use std::io::ErrorKind;
use std::sync::Arc;

use super::step_running;
use crate::commit_hint::{CommitHint, NAME};
use crate::error::{Error, Result};
use crate::ids::Index;
use crate::job::{Job, Step};
use crate::rule::rule;
use crate::shared::{Shared, State};

/// The background task that writes the index given to [`crate::store::Store::hint_commit`].
#[derive(Debug)]
pub struct CommitHintWriter {
    shared: Arc<Shared>,
    running: Option<Job<Result<()>>>,
}

impl CommitHintWriter {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        CommitHintWriter {
            shared,
            running: None,
        }
    }

    /// Whether a step would find work.
    #[inline]
    pub fn has_work(&self) -> bool {
        self.running.is_some() || {
            let state = self.shared.state();
            !state.is_poisoned && due(&self.shared, &state).is_some()
        }
    }

    /// Runs at most one file operation. `Stalled`: the file could not be created or written. No
    /// acknowledgement depends on it: call again later.
    ///
    /// # Errors
    ///
    /// Only if a fatal error has poisoned the store meanwhile, so that it must be reopened.
    pub fn step(&mut self) -> Result<Step> {
        if !self.has_work() {
            return Ok(Step::Idle);
        }
        if self.running.is_none() {
            let shared = self.shared.clone();
            self.running = Some(Job::new(async move { write(&shared).await }));
        }
        // `or_stall` turns a failed write into `Step::Stalled`.
        step_running(&mut self.running).map_or(Ok(Step::Ran), |done| self.shared.or_stall(done))
    }
}

/// The hint to write now, if there is one. It never exceeds the durable index: a crash may remove
/// entries from this log that are committed elsewhere but not durable here.
#[inline]
fn due(shared: &Shared, state: &State) -> Option<Index> {
    let every = shared.options.commit_hint_every;
    let index = if rule!(HintsAreDurable) {
        state.hint.commit.min(state.durable_index)
    } else {
        state.hint.commit
    };
    let next = state.hint.written.0.saturating_add(every);
    (every > 0 && index.0 >= next).then_some(index)
}

async fn write(shared: &Shared) -> Result<()> {
    let (index, file) = {
        let state = shared.state();
        let Some(index) = due(shared, &state) else {
            return Ok(()); // a truncation lowered the durable index meanwhile
        };
        (index, state.hint.file.clone())
    };
    let file = match file {
        Some(file) => file,
        None => match shared.dir.create_new(NAME).await {
            // An earlier attempt has created it, although it reported an error.
            Err(Error::Io { source, .. }) if source.kind() == ErrorKind::AlreadyExists => {
                shared.dir.open(NAME).await?
            }
            created => created?,
        },
    };
    // Stored before the write, so that the file is not created again if the write fails.
    shared.state().hint.file = Some(file.clone());
    let hint = CommitHint {
        log_id: shared.log_id,
        index,
    };
    file.write_all(&hint.encode(), 0).await?;
    shared.state().hint.written = index;
    Ok(())
}
