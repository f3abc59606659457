//! Saves a snapshot of the local state machine.
//!
//! The data is streamed into a temporary file, which then replaces the current snapshot, unless a
//! newer one came meanwhile.

use std::sync::Arc;

use super::publish::{Publishing, is_newer, publish};
use super::snapshot_writer::{SnapshotSource, SnapshotWriter};
use crate::entry::SnapshotMeta;
use crate::error::{Error, Result};
use crate::event::{Event, Phase};
use crate::job::Job;
use crate::raft::history::TermStart;
use crate::rule::rule;
use crate::shared::Shared;
use crate::sometimes::sometimes;

/// The job of [`crate::store::Store::save_snapshot`]. `Ok(true)`: the snapshot is durable.
/// `Ok(false)`: it was discarded, because the current one covers at least as much. With
/// `replaces_equal`, it replaces one that covers exactly as much, which may be damaged.
pub(crate) fn save(
    shared: Arc<Shared>,
    meta: SnapshotMeta,
    terms: Vec<TermStart>,
    mut source: Box<dyn SnapshotSource>,
    replaces_equal: bool,
) -> Job<Result<bool>> {
    Job::new(async move {
        {
            let state = shared.state();
            state.check_not_poisoned()?;
            // An open trusts that the entries up to the snapshot's end are durable. And a running
            // store whose log ended before the snapshot could append nothing more.
            if meta.last_index > state.durable_index {
                return Err(Error::Misuse("the snapshot covers what is not durable"));
            }
        }
        shared.observe(Event::Begin(Phase::SnapshotSave));
        let (mut writer, mut tmp) = SnapshotWriter::create(&shared, meta).await?;
        writer.terms = terms;
        let saved = match stream(&shared, &mut source, &mut writer).await {
            Ok(()) => sync_and_rename(&shared, writer, replaces_equal).await,
            Err(e) => Err(e),
        };
        if matches!(saved, Ok(true)) {
            tmp.keep(); // It was renamed, so the cleaner has nothing to remove.
        }
        drop(tmp);
        shared.observe(Event::End(Phase::SnapshotSave));
        saved
    })
}

async fn stream(
    shared: &Shared,
    source: &mut Box<dyn SnapshotSource>,
    writer: &mut SnapshotWriter,
) -> Result<()> {
    while writer.pull(&mut **source).await? {
        shared.state().check_not_poisoned()?;
    }
    writer.finish_data().await
}

async fn sync_and_rename(
    shared: &Shared,
    writer: SnapshotWriter,
    replaces_equal: bool,
) -> Result<bool> {
    let last_index = writer.meta.last_index + u64::from(replaces_equal);
    // A lock against other saves and installs.
    let _publishing = Publishing::begin(shared).await;
    if !is_newer(shared, last_index) && rule!(SnapshotsNeverGoBack) {
        sometimes!(SaveOvertaken);
        return Ok(false);
    }
    // The header says from which segment on the log counts. Segments that an earlier install has
    // discarded must stay discarded.
    let min_generation = shared.state().min_generation();
    let finished = writer.finish(shared, min_generation).await?;
    let reader = publish(shared, finished).await?;
    let meta = reader.meta().clone();
    shared.state().replace_snapshot(reader);
    shared.observe(Event::SnapshotSaved { meta });
    Ok(true)
}
