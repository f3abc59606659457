//! Tests of a store's interface on a real disk: which calls it refuses, which must wait, and when
//! space is freed. This file has the shared helpers. There are no background threads: a test steps
//! the store's tasks itself, or through `StoreExt` (`write`, `save`, `clean`).

mod hard_state;
mod log;
mod poisoned;
mod reading;
mod snapshot;
mod space;

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use afterimage_engine::fs::{Fs, FsExt, OsFs};
use afterimage_engine::raft::LogView;
use afterimage_engine::store::{Batch, Options, Store, Ticket};
use afterimage_engine::threads::SystemEnv;
use afterimage_engine::{Error, Event, Host, Index, NodeId, Step, Term};
use afterimage_testing::{StoreExt, entry, files_in, finish, meta, source, vote};

const CACHE_BYTES: usize = 1000;

fn options() -> Options {
    Options {
        segment_bytes: 4096,
        cache_bytes: CACHE_BYTES,
        reserve_bytes: 0,
        ..Options::default()
    }
}

/// A store in a temporary directory, and the events that it has reported since its open.
struct Rig {
    store: Store,
    seen: Arc<Mutex<Vec<Event>>>,
    dir: tempfile::TempDir,
}

impl Rig {
    fn new() -> Self {
        Rig::on(Arc::new(OsFs), options())
    }

    fn on(fs: Arc<dyn Fs>, options: Options) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let seen = Arc::default();
        let store = open(fs, dir.path(), &seen, options).unwrap();
        Rig { store, seen, dir }
    }

    /// With entries 1 to 10 of term 2, 100 bytes each, durable.
    fn with_ten_entries() -> Self {
        let rig = Rig::new();
        rig.store.write(entries(2, 1..=10));
        rig
    }

    fn reopened(self) -> Self {
        let Rig { store, dir, .. } = self;
        drop(store);
        let seen = Arc::default();
        let store = open(Arc::new(OsFs), dir.path(), &seen, options()).unwrap();
        Rig { store, seen, dir }
    }

    /// Runs the writer until this ticket's batch is durable. Asserts that no later batch is.
    fn write_up_to(&self, ticket: Ticket) {
        let mut writer = self.store.writer();
        while self.store.persisted() < ticket {
            assert_eq!(writer.step().unwrap(), Step::Ran);
        }
        assert_eq!(self.store.persisted(), ticket, "and no further");
    }

    /// The store's files with this extension.
    fn files(&self, extension: &str) -> Vec<PathBuf> {
        let mut paths = files_in(self.dir.path());
        paths.retain(|path| path.extension().is_some_and(|e| e == extension));
        paths
    }

    fn terms(&self, indexes: std::ops::RangeInclusive<u64>) -> Vec<u64> {
        let term = |index| self.store.entry(Index(index)).unwrap().term.0;
        indexes.map(term).collect()
    }

    fn has_seen(&self, wanted: impl Fn(&Event) -> bool) -> bool {
        self.seen.lock().unwrap().iter().any(wanted)
    }
}

fn open(
    fs: Arc<dyn Fs>,
    dir: &Path,
    seen: &Arc<Mutex<Vec<Event>>>,
    options: Options,
) -> Result<Store, Error> {
    let seen = seen.clone();
    let env = SystemEnv::new(move |event| seen.lock().unwrap().push(event)).unwrap();
    let host = Host {
        fs,
        env: Arc::new(env),
    };
    Ok(Store::open(host, dir, options).run()?.0)
}

/// A batch of entries with 100 bytes each.
fn entries(term: u64, indexes: std::ops::RangeInclusive<u64>) -> Batch {
    let entries: Vec<_> = indexes.map(|index| entry(term, index, 100)).collect();
    Batch::from(entries)
}

#[track_caller]
fn assert_misuse<T>(result: Result<T, Error>, why: &str) {
    match result {
        Err(Error::Misuse(message)) => assert!(message.contains(why), "{message}"),
        Err(other) => panic!("{other}"),
        Ok(_) => panic!("accepted: {why}"),
    }
}
