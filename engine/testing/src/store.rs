//! Blocking shortcuts for tests. A store does its disk work in *tasks* (writer, cleaner, ...), one
//! file operation per step. These helpers run a task to its end on the caller's thread.

use afterimage_engine::raft::LogView;
use afterimage_engine::store::{Batch, Install, Store};
use afterimage_engine::{Entry, Index, Result, SnapshotMeta, Step};

use crate::data::{LAST_PIECE, source};

/// Each method creates the task that it runs, so the test must not have a half-finished task of the
/// same kind. A method panics if its task fails or stalls, as on a full disk.
pub trait StoreExt {
    /// Submits the batch, and makes it durable.
    fn write(&self, batch: impl Into<Batch>);
    /// Submits the entries, and writes them without a sync.
    fn write_unsynced(&self, entries: Vec<Entry>);
    /// Runs the writer until all submitted batches are written.
    fn write_submitted(&self);
    /// Tells the store how far the log is committed, and writes the commit hint if it is due.
    fn write_hint(&self, committed: u64);
    /// Prepares the file of the next segment.
    fn prepare(&self);
    /// Runs the cleaner until all unneeded files are removed.
    fn clean(&self);
    /// Saves a snapshot, which must be newer than the current one.
    fn save(&self, meta: SnapshotMeta, data: Vec<u8>);
    /// An install that has been given all of its data, and has not run yet: see [`finish`].
    fn receive(&self, meta: SnapshotMeta, data: Vec<u8>) -> Install;
    /// All entries, read in parts of `max_bytes` of data.
    fn read_log(&self, max_bytes: usize) -> Result<Vec<Entry>>;
    /// The snapshot with all of its data, if there is one.
    fn read_snapshot(&self) -> Result<Option<(SnapshotMeta, Vec<u8>)>>;
}

impl StoreExt for Store {
    fn write(&self, batch: impl Into<Batch>) {
        let ticket = self.submit(batch.into()).unwrap();
        self.write_submitted();
        assert_eq!(self.persisted(), ticket);
    }

    fn write_unsynced(&self, entries: Vec<Entry>) {
        let ticket = self.submit_unsynced(entries).unwrap();
        self.write_submitted();
        assert_eq!(self.written(), ticket);
    }

    fn write_submitted(&self) {
        let mut writer = self.writer();
        run(|| writer.step());
    }

    fn write_hint(&self, committed: u64) {
        self.hint_commit(Index(committed));
        let mut hint_writer = self.hint_writer();
        run(|| hint_writer.step());
    }

    fn prepare(&self) {
        let mut preallocator = self.preallocator();
        preallocator.begin();
        run(|| preallocator.step());
    }

    fn clean(&self) {
        let mut cleaner = self.cleaner();
        run(|| cleaner.step());
        assert_eq!(self.status().garbage, 0);
    }

    fn save(&self, meta: SnapshotMeta, data: Vec<u8>) {
        assert!(self.save_snapshot(meta, source(data)).run().unwrap());
    }

    fn receive(&self, meta: SnapshotMeta, data: Vec<u8>) -> Install {
        let mut install = self.install(meta);
        assert!(install.push(0, data, LAST_PIECE));
        install
    }

    fn read_log(&self, max_bytes: usize) -> Result<Vec<Entry>> {
        let mut log = Vec::new();
        let mut next = self.first_index();
        while next <= self.last_index() {
            for entry in self.entries(next, max_bytes)? {
                assert_eq!(entry.index, next);
                log.push(entry);
                next = next.next();
            }
        }
        Ok(log)
    }

    fn read_snapshot(&self) -> Result<Option<(SnapshotMeta, Vec<u8>)>> {
        let Some(reader) = self.open_snapshot()? else {
            return Ok(None);
        };
        let mut data = Vec::new();
        while (data.len() as u64) < reader.data_len() {
            data.extend(reader.read(data.len() as u64)?);
        }
        assert_eq!(reader.read(reader.data_len())?, []);
        Ok(Some((reader.meta().clone(), data)))
    }
}

/// Runs an install that has all of its data, until it has an outcome.
pub fn finish(install: &mut Install) {
    run(|| install.step());
    assert!(install.outcome().is_some());
}

/// Runs the steps of a task until it has nothing to do.
fn run(mut step: impl FnMut() -> Result<Step>) {
    loop {
        match step().unwrap() {
            Step::Ran => {}
            Step::Idle => return,
            Step::Stalled => panic!("the task has stalled"),
        }
    }
}
