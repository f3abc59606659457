//! The syncs of the log's writer. A failed sync *poisons* the store: it acknowledges nothing until
//! it is reopened. The kernel marks the unwritten pages clean, so a retry would prove nothing.

use std::sync::Arc;

use crate::dir::Handle;
use crate::error::Result;
use crate::fs::SyncMode;
use crate::log::open_segment::SharedSegment;
use crate::rule::rule;
use crate::shared::{Shared, Unsynced};
use crate::sometimes::sometimes;

/// Makes a file's data durable.
pub(super) async fn sync_data(shared: &Shared, file: &Handle) -> Result<()> {
    let result = file.sync(SyncMode::Data).await;
    if result.is_err() && !rule!(FailedSyncsAreFinal) {
        return file.sync(SyncMode::Data).await;
    }
    shared.or_poison(result)
}

/// Makes everything durable that was written without a sync.
pub(super) async fn sync_unsynced(shared: &Shared) -> Result<()> {
    let (mut segments, has_new_names) = shared.state().unsynced.all();
    if segments.is_empty() {
        return Ok(());
    }
    sometimes!(SyncOfSegments, segments.len() > 1);
    if !rule!(SyncsCoverAllSegments) {
        segments.drain(..segments.len() - 1);
    }
    for segment in &segments {
        sync_data(shared, &segment.file).await?;
    }
    if has_new_names && rule!(SyncsCoverNames) {
        shared.or_poison(shared.dir.sync().await)?;
    }
    let active = {
        let mut state = shared.state();
        state.unsynced = Unsynced::default();
        state.active.as_ref().map(|active| active.segment.clone())
    };
    let is_active = |s: &SharedSegment| active.as_ref().is_some_and(|a| Arc::ptr_eq(a, s));
    // Only the active segment is still written to, so the file pool may close the others.
    for segment in segments.iter().filter(|s| !is_active(s)) {
        segment.file.release();
    }
    Ok(())
}
