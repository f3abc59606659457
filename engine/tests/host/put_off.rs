//! Tests of errors in work that no acknowledgement depends on. The store keeps running: the work is
//! *put off*, and retried later. `hooked` calls a closure before each file operation, which may
//! make it fail. `start` opens a store with its threads; `append` waits until entries are durable.

use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Wake, Waker};

use afterimage_engine::fs::{Fs, OsFs};
use afterimage_engine::store::SnapshotSource;
use afterimage_engine::threads::Meter;
use afterimage_engine::{Index, Step};
use afterimage_testing::{
    Op, StoreExt, Switch, batch, failing, hooked, host, meta, segments, source, wait_until,
};

use crate::host::{append, open, start};

/// Appends must go on when the background thread's `op` fails once on a file named `name*`.
fn check_is_retried(op: Op, name: &'static str) {
    let dir = tempfile::tempdir().unwrap();
    let fails = Switch::default();
    let retried = Switch::default();
    let (will_fail, was_retried) = (fails.clone(), retried.clone());
    let fs = hooked(Arc::new(OsFs), move |call| {
        let is_background = std::thread::current().name() == Some("afterimage-background");
        let matches = is_background && call.op == op && call.name_starts_with(name);
        // `set` returns the previous value, so this fails only once.
        let fails_now = matches && will_fail.set(false);
        if matches {
            was_retried.set(!fails_now);
        }
        if fails_now {
            Err(io::Error::other("injected"))
        } else {
            Ok(())
        }
    });
    let meter = Arc::new(Meter::default());
    let threads = start(meter.host(host(fs)), dir.path());
    append(&threads, 1..=20, 1000);
    fails.set(true);
    // Give each background task work, until one of them meets the failure.
    let mut last = 20;
    wait_until("some work is put off", || {
        last += 1;
        append(&threads, last..=last, 1000);
        threads.hint_commit(Index(last));
        if last % 50 == 0 {
            let saved = threads.save_snapshot(meta(1, last - 20), source(vec![1]));
            assert!(saved.unwrap());
        }
        meter.stats(threads.store()).put_off > 0
    });
    append(&threads, last + 1..=last + 100, 1000);
    let covered = threads.store().snapshot().map_or(0, |s| s.last_index.0);
    wait_until("the background work has caught up", || {
        let status = threads.store().status();
        // Only whole segments are purged, and one holds fewer than 20 of these entries.
        let purged = covered == 0 || status.first_index.0 + 20 > covered;
        status.garbage == 0 && status.is_prepared && purged && retried.is_on()
    });
    threads.close().unwrap();
}

#[test]
fn a_commit_hint_that_can_not_be_written_is_retried() {
    check_is_retried(Op::Write, "commit");
}

#[test]
fn garbage_that_can_not_be_removed_is_retried() {
    check_is_retried(Op::Unlink, "log-");
}

#[test]
fn a_purge_that_is_put_off_is_counted_when_it_succeeds() {
    let dir = tempfile::tempdir().unwrap();
    let (fails, meter) = (Switch::default(), Arc::new(Meter::default()));
    let store = open(meter.host(host(failing(Op::Unlink, &fails))), dir.path());
    (1..=4).for_each(|index| store.write(batch(index, 20_000)));
    store.save(meta(1, 4), vec![1]);
    let before = segments(dir.path()).len();

    fails.set(true);
    let mut cleaner = store.cleaner();
    while cleaner.step().unwrap() == Step::Ran {}
    assert_eq!(meter.stats(&store).put_off, 1);
    fails.set(false);
    store.clean();

    assert_eq!(before - segments(dir.path()).len(), 3);
    assert_eq!(meter.stats(&store).segments_purged, 3);
}

#[test]
fn a_segment_that_can_not_be_prepared_is_retried() {
    check_is_retried(Op::Create, "segment-");
}

/// Running out of file descriptors only delays appends, because no written data is at risk.
#[test]
fn running_out_of_descriptors_only_delays_appends() {
    const EMFILE: i32 = 24;
    let dir = tempfile::tempdir().unwrap();
    let failures_left = Arc::new(AtomicU64::new(0));
    let fails = failures_left.clone();
    let fs = hooked(Arc::new(OsFs), move |call| {
        let decrement = |n: u64| n.checked_sub(1);
        let take_failure = || fails.try_update(Ordering::SeqCst, Ordering::SeqCst, decrement);
        if call.op == Op::Create && take_failure().is_ok() {
            Err(io::Error::from_raw_os_error(EMFILE))
        } else {
            Ok(())
        }
    });
    let threads = start(host(fs), dir.path());
    append(&threads, 1..=1, 1000);
    failures_left.store(4, Ordering::SeqCst);
    append(&threads, 2..=200, 1000);
    assert_eq!(failures_left.load(Ordering::SeqCst), 0);
    threads.close().unwrap();
}

/// If there is no room for the next segment, an idle store does not fill the remaining space with
/// zeros again and again.
#[test]
fn a_full_disk_is_not_written_to_in_vain() {
    let dir = tempfile::tempdir().unwrap();
    let (segments, written) = (AtomicU64::new(0), Arc::new(AtomicU64::new(0)));
    let writes = written.clone();
    let fs = hooked(Arc::new(OsFs), move |call| {
        if !call.name_starts_with("segment-") {
            return Ok(());
        }
        if call.op == Op::Create {
            segments.fetch_add(1, Ordering::SeqCst);
        }
        match call.op {
            Op::Write | Op::Allocate if segments.load(Ordering::SeqCst) > 1 => {
                writes.fetch_add(u64::from(call.op == Op::Write), Ordering::SeqCst);
                Err(ErrorKind::StorageFull.into())
            }
            _ => Ok(()),
        }
    });
    let meter = Arc::new(Meter::default());
    let threads = start(meter.host(host(fs)), dir.path());
    // The entry goes into the first segment, and then a second one is to be prepared.
    append(&threads, 1..=1, 10);
    // The first attempt fails at its first write. A retry must allocate first, and stop there.
    let put_off = || meter.stats(threads.store()).put_off;
    wait_until("four attempts have failed", || put_off() >= 4);
    assert_eq!(written.load(Ordering::SeqCst), 1, "a retry wrote zeros");
    threads.close().unwrap();
}

struct Panics;

impl SnapshotSource for Panics {
    fn read(&mut self, _: &mut Vec<u8>, _: usize) -> bool {
        panic!("on purpose");
    }
}

#[test]
fn a_snapshot_source_that_panics_leaves_no_file() {
    let dir = tempfile::tempdir().unwrap();
    let threads = start(host(OsFs), dir.path());
    append(&threads, 1..=1, 100);
    let saves = AssertUnwindSafe(|| threads.save_snapshot(meta(1, 1), Box::new(Panics)));
    assert!(catch_unwind(saves).is_err());
    let is_snapshot = |name: &OsString| name.to_string_lossy().starts_with("snapshot");
    wait_until("the unfinished snapshot is removed", || {
        !OsFs.list(dir.path()).unwrap().iter().any(is_snapshot)
    });
    threads.close().unwrap();
}

#[derive(Default)]
struct Counter(AtomicU64);

impl Wake for Counter {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

/// The second save must not be woken until the first is done. Otherwise its thread would spin.
#[test]
fn a_save_that_waits_for_another_sleeps() {
    let dir = tempfile::tempdir().unwrap();
    let has_synced = Switch::default();
    let on_sync = has_synced.clone();
    let fs = hooked(Arc::new(OsFs), move |call| {
        if call.op == Op::Sync && call.name_starts_with("snapshot-") {
            on_sync.set(true);
        }
        Ok(())
    });
    let store = open(host(fs), dir.path());
    (1..=2).for_each(|index| store.write(batch(index, 100)));
    let save = |last| Box::pin(store.save_snapshot(meta(1, last), source(vec![1])));
    let (mut first, mut second) = (save(1), save(2));
    while !has_synced.is_on() {
        assert!(first.step().is_none());
    }
    let wakes = Arc::new(Counter::default());
    let waker = Waker::from(wakes.clone());
    let mut context = Context::from_waker(&waker);
    let woken = || wakes.0.swap(0, Ordering::SeqCst) > 0;
    let mut polls = 0;
    while second.as_mut().poll(&mut context).is_pending() && woken() {
        polls += 1;
        assert!(polls < 100, "it is woken for nothing");
    }
    while first.step().is_none() {
        assert!(!woken());
    }
    assert!(woken(), "the first one is done");
    while second.as_mut().poll(&mut context).is_pending() {}
    assert_eq!(store.snapshot().unwrap().last_index, Index(2));
}
