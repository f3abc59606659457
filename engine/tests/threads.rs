//! Tests of `Threads`, which runs a store in production: when batches become durable on a real
//! disk, and which thread writes them. `append` and `queue` both submit a batch and return a
//! *ticket*, its sequence number, to `wait` for. Only `append` wakes the log thread.

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use afterimage_engine::fs::{Fs, OsBuffered, OsFs};
use afterimage_engine::store::{Batch, Options, Report, Store};
use afterimage_engine::threads::{SystemEnv, Threads};
use afterimage_engine::{Entry, Error, Event, Host, Index, Phase, Term};
use afterimage_testing::{Op, StoreExt, Switch, failing, open_on, wait_until};

fn options() -> Options {
    Options {
        segment_bytes: 16 << 10,
        ..Options::default()
    }
}

fn open(dir: &Path) -> (Store, Report) {
    open_on(OsFs, dir, options()).unwrap()
}

fn start(fs: impl Fs + 'static, dir: &Path) -> Threads {
    Threads::start(open_on(fs, dir, options()).unwrap().0).unwrap()
}

fn batch(index: u64) -> Batch {
    let data = index.to_le_bytes().repeat(32);
    Batch::from(vec![Entry::command(Index(index), Term(1), data)])
}

#[test]
fn what_was_waited_for_is_there_after_reopening() {
    check_reopening(OsBuffered);
}

/// A sync, a wait, the close and a synced append each make earlier unsynced entries durable.
#[test]
fn what_was_appended_unsynced_is_durable_on_request() {
    let dir = tempfile::tempdir().unwrap();
    for (n, how) in ["sync", "wait", "close", "append"].into_iter().enumerate() {
        let threads = start(OsFs, dir.path());
        let first = 101 + 300 * n as u64;
        // The first roll after an open may be synced, so these entries fill more than a segment.
        for index in first - 100..first {
            threads.wait(threads.append(batch(index)).unwrap()).unwrap();
        }
        let mut last = 0;
        for index in first..first + 200 {
            last = threads.append_unsynced(batch(index).entries).unwrap();
        }
        let store = threads.store().clone();
        wait_until("all entries are written", || store.written() >= last);
        assert!(store.persisted() < last, "{how}: no sync was requested");
        assert_eq!(store.durable_index(), Index(first - 1));
        assert!(store.status().unsynced_bytes > 0);
        match how {
            "sync" => threads.sync().unwrap(),
            "wait" => threads.wait(last).unwrap(),
            "append" => {
                let ticket = threads.append(Batch::default()).unwrap();
                threads.wait(ticket).unwrap();
            }
            _ => {}
        }
        if how != "close" {
            assert!(store.persisted() >= last, "{how}");
        }
        threads.close().unwrap();
        assert_eq!(store.durable_index(), Index(first + 199), "{how}");
        assert_eq!(store.status().unsynced_bytes, 0, "{how}");
    }
    let (store, report) = open(dir.path());
    assert_eq!(report.last_index, Index(1200));
    for index in 1..=1200 {
        assert_eq!(store.entry(Index(index)).unwrap(), batch(index).entries[0]);
    }
}

/// Above the limit the writer syncs without being asked.
#[test]
fn what_may_be_left_unsynced_has_a_limit() {
    let dir = tempfile::tempdir().unwrap();
    let options = Options {
        unsynced_bytes: 40 << 10,
        ..options()
    };
    let (store, _) = open_on(OsFs, dir.path(), options).unwrap();
    let threads = Threads::start(store.clone()).unwrap();
    let mut last = 0;
    for index in 1..=1000 {
        last = threads.append_unsynced(batch(index).entries).unwrap();
        assert!(store.status().unsynced_bytes <= 40 << 10);
    }
    wait_until("all entries are written", || store.written() >= last);
    // An entry takes 304 bytes on disk, so at most 134 fit in the limit of 40 KiB.
    assert!(store.durable_index() >= Index(1000 - 134));
    threads.close().unwrap();
}

/// Unlike `OsBuffered`, `OsFs` appends with direct writes, which bypass the page cache.
#[test]
fn what_was_written_through_is_there_after_reopening() {
    check_reopening(OsFs);
}

fn check_reopening(fs: impl Fs + 'static) {
    // Use the build directory, because a tmpfs may not support direct writes.
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let threads = start(fs, dir.path());
    std::thread::scope(|scope| {
        for index in 1..=300 {
            let ticket = threads.append(batch(index)).unwrap();
            let threads = &threads;
            if index % 10 == 0 {
                scope.spawn(move || threads.wait(ticket).unwrap());
            }
        }
    });
    assert_eq!(threads.store().durable_index(), Index(300));
    threads.truncate_suffix(Index(251)).unwrap();
    let last = threads.append(batch(251)).unwrap();
    threads.wait(last).unwrap();
    assert!(matches!(threads.wait(last + 1), Err(Error::Misuse(_))));
    threads.close().unwrap();

    let (store, report) = open(dir.path());
    assert_eq!(report.last_index, Index(251));
    for entry in store.read_log(10_000).unwrap() {
        assert_eq!(entry, batch(entry.index.0).entries[0]);
    }
}

/// Starting a segment must wake the thread that preallocates the next one. Its other wake-up, after
/// each MiB of appends, is never reached here.
#[test]
fn the_next_segment_is_prepared_as_soon_as_one_is_begun() {
    let dir = tempfile::tempdir().unwrap();
    let (sender, receiver) = std::sync::mpsc::channel();
    let env = SystemEnv::new(move |event| {
        if matches!(event, Event::End(Phase::Prepare)) {
            sender.send(()).unwrap();
        }
    });
    let host = Host {
        fs: Arc::new(OsFs),
        env: Arc::new(env.unwrap()),
    };
    let (store, _) = Store::open(host, dir.path(), options()).run().unwrap();
    let threads = Threads::start(store).unwrap();
    let wait_for_prepared = |which: &str| {
        let event = receiver.recv_timeout(Duration::from_mins(1));
        assert!(event.is_ok(), "{which} is not prepared");
    };
    wait_for_prepared("the first");
    for index in 1..=200 {
        let segments = threads.store().status().segments;
        threads.wait(threads.queue(batch(index)).unwrap()).unwrap();
        if threads.store().status().segments > segments {
            wait_for_prepared("the next");
        }
    }
    assert!(threads.store().status().segments > 3);
    threads.close().unwrap();
}

#[test]
fn a_waiting_caller_writes_the_queued_batches() {
    let dir = tempfile::tempdir().unwrap();
    let threads = start(OsFs, dir.path());
    let next = Mutex::new(1..=1_600);
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                loop {
                    let ticket = {
                        let mut next = next.lock().unwrap();
                        let Some(index) = next.next() else { break };
                        // Only some of the batches wake the log thread.
                        match index % 5 {
                            0 => threads.append(batch(index)).unwrap(),
                            _ => threads.queue(batch(index)).unwrap(),
                        }
                    };
                    if ticket % 3 != 0 {
                        threads.wait(ticket).unwrap();
                        assert!(threads.store().persisted() >= ticket);
                    }
                }
            });
        }
    });
    threads.close().unwrap();
    let (_, report) = open(dir.path());
    assert_eq!(report.last_index, Index(1_600));
}

/// `queue` blocks while too much data is in flight, so a failure shows as a hang.
#[test]
fn a_full_queue_is_written_without_a_waiting_caller() {
    let dir = tempfile::tempdir().unwrap();
    let threads = start(OsFs, dir.path());
    let data: Arc<[u8]> = vec![7; 8 << 20].into();
    for index in 1..=20 {
        let mut batch = batch(index);
        batch.entries[0].data = data.clone();
        threads.queue(batch).unwrap();
    }
    threads.close().unwrap();
    let (_, report) = open(dir.path());
    assert_eq!(report.last_index, Index(20));
}

#[test]
fn closing_waits_for_all_submitted_batches() {
    let dir = tempfile::tempdir().unwrap();
    let threads = start(OsFs, dir.path());
    for index in 1..=50 {
        threads.append(batch(index)).unwrap();
    }
    threads.close().unwrap();
    let (_, report) = open(dir.path());
    assert_eq!(report.last_index, Index(50));
}

#[test]
fn a_failed_sync_fails_all_waiting_callers_and_everything_after() {
    let dir = tempfile::tempdir().unwrap();
    let broken = Switch::default();
    let fs = failing(Op::Sync, &broken);
    let threads = start(fs, dir.path());
    let good = threads.append(batch(1)).unwrap();
    threads.wait(good).unwrap();
    broken.set(true);
    let bad = threads.append(batch(2)).unwrap();
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| assert!(threads.wait(bad).is_err()));
        }
    });
    threads.wait(good).unwrap();
    // Syncs work again, but the failed one may have lost data, so the store must keep failing.
    broken.set(false);
    assert!(threads.append(batch(3)).is_err());
    assert!(threads.close().is_err());
}
