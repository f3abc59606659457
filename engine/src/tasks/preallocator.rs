//! The preallocator: prepares the next segment's file before it is needed, and fills it with
//! durable zeros.
//!
//! So an append need not allocate space. And a sync costs about half as much as in a growing file,
//! because the filesystem need not record new blocks or a new size.
//!
//! The file has a temporary name. When the log rolls, `new_segment.rs` writes its header and
//! renames it.

use std::sync::Arc;

use super::step_running;
use crate::error::{Error, Result};
use crate::event::{Event, Phase};
use crate::fs::{Advice, SyncMode};
use crate::job::{Job, Step};
use crate::knob::{Knob, Limit};
use crate::shared::{Prepared, Shared, State};

/// Zeros written in one operation, in bytes.
const PIECE: Limit<u64> = Limit(1 << 20, Knob::PrepareBytes);
/// The size of the page that holds the header, in bytes.
const PAGE: u64 = 4 << 10;

/// Keeps one segment prepared.
#[derive(Debug)]
pub struct Preallocator {
    shared: Arc<Shared>,
    running: Option<Job<Result<()>>>,
    /// The last attempt found no space. So the next one allocates all of it first, and fails before
    /// it has written to most of the disk.
    was_full: bool,
}

impl Preallocator {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Preallocator {
            shared,
            running: None,
            was_full: false,
        }
    }

    /// Whether a step would find work.
    #[inline]
    pub fn has_work(&self) -> bool {
        self.running.is_some() || {
            let state = self.shared.state();
            // A prepared file only makes syncs cheaper. It gains nothing in a bulk load, where the
            // log has rolled to new segments without a sync.
            let is_wanted = state.active.is_some() && !state.unsynced.has_new_names();
            is_wanted && may_prepare(&state)
        }
    }

    /// Begins to prepare a segment. `step` does so by itself once something was appended. Call this
    /// after an open to prepare the very first segment too, then `step` until no work is left.
    pub fn begin(&mut self) {
        let can_begin = self.running.is_none() && may_prepare(&self.shared.state());
        if can_begin {
            let (shared, allocates) = (self.shared.clone(), self.was_full);
            let job = async move { prepare(&shared, allocates).await };
            self.running = Some(Job::new(job));
        }
    }

    /// Runs at most one file operation. `Stalled`: there was no space, or the disk reported
    /// another error. No acknowledgement depends on the file: call again later, and another one
    /// is prepared.
    ///
    /// # Errors
    ///
    /// Only if the attempt failed, and the store was poisoned while it ran.
    pub fn step(&mut self) -> Result<Step> {
        if !self.has_work() {
            return Ok(Step::Idle);
        }
        self.begin();
        let Some(result) = step_running(&mut self.running) else {
            return Ok(Step::Ran);
        };
        self.was_full = result.as_ref().is_err_and(Error::is_no_space);
        self.shared.or_stall(result)
    }
}

#[inline]
fn may_prepare(state: &State) -> bool {
    // The reserve, the space that the store holds back for a full disk, is refilled first.
    let has_room = state.reserve.is_whole() && !state.space.is_tight;
    state.prepared.is_none() && has_room && !state.is_poisoned
}

async fn prepare(shared: &Shared, allocates: bool) -> Result<()> {
    shared.observe(Event::Begin(Phase::Prepare));
    let name = shared.tmp_name("segment");
    match fill(shared, &name, allocates).await {
        Ok(prepared) => shared.state().prepared = Some(prepared),
        Err(e) => {
            shared.state().garbage.names.push(name);
            return Err(e);
        }
    }
    shared.observe(Event::End(Phase::Prepare));
    Ok(())
}

async fn fill(shared: &Shared, name: &str, allocates: bool) -> Result<Prepared> {
    let file = shared.dir.create_new(name).await?;
    let len = shared.segment_bytes();
    if allocates {
        file.allocate(0, len).await?;
    }
    let zeros = vec![0; len.min(PIECE.get()) as usize];
    let mut at = 0;
    while at < len {
        let n = (len - at).min(PIECE.get());
        file.write_all(&zeros[..n as usize], at).await?;
        at += n;
        // Sync piece by piece, because the sync of an append waits for data that is already on
        // its way to the disk. With a single sync at the end, it would wait for the whole file.
        if at < len {
            file.sync(SyncMode::Data).await?;
        }
    }
    file.sync(SyncMode::All).await?;
    if shared.state().writes_through {
        // Appends will bypass the page cache, so it need not keep the zeros. The header is written
        // through the cache, so its page is left out.
        file.advise(Advice::WillWriteThrough, PAGE, len.saturating_sub(PAGE));
    }
    Ok(Prepared {
        name: name.to_owned(),
        file,
        bytes: len,
    })
}
