//! A test wrapper around the log store that mirrors each call in a model, and tracks which calls
//! were acknowledged. `reopen.rs` and `crash.rs` compare the model with the reopened log.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

use afterimage_openraft::{LogId, LogReader, LogStore};
use openraft::alias::{EntryOf, VoteOf};
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use openraft::{LogState, OptionalSend, RaftLogReader};

use crate::Types;

/// What a log should hold.
#[derive(Debug, Default, Clone, PartialEq)]
pub struct Model {
    pub vote: Option<VoteOf<Types>>,
    pub purged: Option<LogId>,
    pub entries: BTreeMap<u64, EntryOf<Types>>,
}

impl Model {
    pub fn last(&self) -> Option<LogId> {
        match self.entries.last_key_value() {
            Some((_, entry)) => Some(entry.log_id()),
            None => self.purged,
        }
    }

    /// Reads the actual contents of a log.
    pub async fn read(log: &mut LogStore<Types>) -> io::Result<Model> {
        let state = log.get_log_state().await?;
        let mut reader = log.get_log_reader().await;
        let entries = reader.try_get_log_entries(..).await?;
        let model = Model {
            vote: reader.read_vote().await?,
            purged: state.last_purged_log_id,
            entries: entries.into_iter().map(|e| (e.index(), e)).collect(),
        };
        assert_eq!(state.last_log_id, model.last(), "the last log id");
        Ok(model)
    }

    /// If an empty log starts above index 0, the indexes before its first entry count as purged.
    fn begin_before(&mut self, entry: &EntryOf<Types>) {
        if self.last().is_none()
            && let Some(before) = entry.index().checked_sub(1)
        {
            self.purged = Some(LogId::new(entry.log_id().leader_id, before));
        }
    }

    fn truncate_after(&mut self, last: Option<LogId>) {
        let kept = last.map_or(0, |id| id.index + 1);
        self.entries.split_off(&kept);
    }

    fn purge(&mut self, id: LogId) {
        if self.purged.is_some_and(|purged| purged.index >= id.index) {
            return;
        }
        let is_in_log = self.entries.get(&id.index).map(|e| e.log_id()) == Some(id);
        let suffix = self.entries.split_off(&(id.index + 1));
        self.entries = if is_in_log { suffix } else { BTreeMap::new() };
        self.purged = Some(id);
    }
}

/// After a crash, the log must equal `acknowledged` or one of `attempted`.
#[derive(Debug, Default)]
pub struct Expected {
    pub acknowledged: Model,
    /// The state after each step of the call that is in progress.
    pub attempted: Vec<Model>,
}

/// A log store that updates [`Expected`] with each call.
pub struct ModelledLog {
    log: LogStore<Types>,
    expected: Arc<Mutex<Expected>>,
}

impl ModelledLog {
    pub fn new(log: LogStore<Types>, expected: Arc<Mutex<Expected>>) -> Self {
        ModelledLog { log, expected }
    }

    fn expected(&self) -> MutexGuard<'_, Expected> {
        self.expected.lock().unwrap()
    }

    fn attempt(&self, step: impl FnOnce(&mut Model)) {
        let mut expected = self.expected();
        let latest = expected.attempted.last().unwrap_or(&expected.acknowledged);
        let mut model = latest.clone();
        step(&mut model);
        expected.attempted.push(model);
    }

    fn acknowledge<T>(&self, result: io::Result<T>) -> io::Result<T> {
        if result.is_ok() {
            let mut expected = self.expected();
            if let Some(last) = expected.attempted.pop() {
                expected.acknowledged = last;
            }
            expected.attempted.clear();
        }
        result
    }
}

impl RaftLogStorage<Types> for ModelledLog {
    type LogReader = LogReader<Types>;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, io::Error> {
        self.log.get_log_state().await
    }

    async fn get_log_reader(&mut self) -> LogReader<Types> {
        self.log.get_log_reader().await
    }

    async fn save_vote(&mut self, vote: &VoteOf<Types>) -> Result<(), io::Error> {
        self.attempt(|model| model.vote = Some(*vote));
        let saved = self.log.save_vote(vote).await;
        self.acknowledge(saved)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = EntryOf<Types>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<_> = entries.into_iter().collect();
        if let Some(first) = entries.first() {
            // The purge point of a log that starts above 0 becomes durable before its entries.
            self.attempt(|model| model.begin_before(first));
        }
        for entry in &entries {
            self.attempt(|model| {
                model.entries.insert(entry.index(), entry.clone());
            });
        }
        let (done, flushed) = Types::oneshot();
        self.log.append(entries, IOFlushed::signal(done)).await?;
        let result = flushed.await.map_err(io::Error::other)?;
        callback.io_completed(self.acknowledge(result));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        self.attempt(|model| model.truncate_after(last));
        let truncated = self.log.truncate_after(last).await;
        self.acknowledge(truncated)
    }

    async fn purge(&mut self, id: LogId) -> Result<(), io::Error> {
        self.attempt(|model| model.purge(id));
        let purged = self.log.purge(id).await;
        self.acknowledge(purged)
    }
}
