//! If a snapshot fails between its rename and the sync of the directory, it is unknown which
//! snapshot a crash would leave. That *poisons* the store: every caller that waits for the log must
//! get an error.

use std::path::Path;
use std::sync::mpsc::channel;
use std::sync::{Arc, Mutex};

use afterimage_engine::fs::OsFs;
use afterimage_engine::threads::Threads;
use afterimage_testing::{Op, StoreExt, Switch, batch, failing, hooked, host, meta, source};

use crate::host::{append, open, start};

/// Returns a poisoned store: makes one entry durable, calls `before_save`, and then saves a
/// snapshot whose directory sync fails with the error "injected".
fn poisoned(dir: &Path, before_save: impl FnOnce(&Threads)) -> Threads {
    let fails = Switch::default();
    let threads = start(host(failing(Op::SyncDir, &fails)), dir);
    append(&threads, 1..=1, 100);
    before_save(&threads);
    fails.set(true);
    let saved = threads.save_snapshot(meta(1, 1), source(vec![1]));
    assert!(saved.is_err());
    fails.set(false);
    threads
}

#[test]
fn a_failed_snapshot_fails_the_close() {
    let dir = tempfile::tempdir().unwrap();
    let threads = poisoned(dir.path(), |threads| {
        threads.queue(batch(2, 100)).unwrap(); // unlike `append`, does not wake the log thread
    });
    let closed = threads.close().unwrap_err();
    assert!(closed.to_string().contains("injected"), "{closed}");
}

#[test]
fn a_failed_snapshot_fails_a_caller_that_waits_for_room() {
    let dir = tempfile::tempdir().unwrap();
    let threads = poisoned(dir.path(), |threads| {
        // More than the 32 MiB that may be in flight, so the next append has to wait.
        threads.queue(batch(2, 33 << 20)).unwrap();
    });
    assert!(threads.append(batch(3, 100)).is_err());
}

/// The hook blocks the log thread in a sync, so `wait` must sleep instead of writing.
#[test]
fn a_failed_snapshot_fails_a_caller_that_waits_for_a_ticket() {
    let dir = tempfile::tempdir().unwrap();
    let (enter_sync, sync_entered) = channel();
    let (go, gate) = channel::<()>();
    let gate = Mutex::new(gate);
    let (slow, fails) = (Switch::default(), Switch::default());
    let is_slow = slow.clone();
    let fs = hooked(Arc::new(failing(Op::SyncDir, &fails)), move |call| {
        let is_log_thread = std::thread::current().name() == Some("afterimage-log");
        // `set` returns the old value, so only one sync is blocked.
        if call.op == Op::Sync && is_log_thread && is_slow.set(false) {
            enter_sync.send(()).unwrap();
            gate.lock().unwrap().recv().unwrap();
        }
        Ok(())
    });
    let threads = start(host(fs), dir.path());
    append(&threads, 1..=1, 100);
    slow.set(true);
    threads.append(batch(2, 100)).unwrap();
    sync_entered.recv().unwrap(); // the log thread is in its sync
    let ticket = threads.append(batch(3, 100)).unwrap();
    std::thread::scope(|scope| {
        let waiter = scope.spawn(|| threads.wait(ticket));
        fails.set(true);
        let saved = threads.save_snapshot(meta(1, 1), source(vec![1]));
        assert!(saved.is_err());
        go.send(()).unwrap();
        assert!(waiter.join().unwrap().is_err());
    });
    assert!(threads.close().is_err());
}

/// If the store was poisoned before `Threads::start`, calls fail instead of blocking.
#[test]
fn threads_of_a_poisoned_store_fail_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let fails = Switch::default();
    let store = open(host(failing(Op::SyncDir, &fails)), dir.path());
    store.write(batch(1, 100));
    fails.set(true);
    let saved = store.save_snapshot(meta(1, 1), source(vec![1]));
    assert!(saved.run().is_err());
    let threads = Threads::start(store).unwrap();
    assert!(threads.append(batch(2, 100)).is_err());
    assert!(threads.close().is_err());
    // The failed close has released the directory.
    open(host(OsFs), dir.path());
}
