//! A store under the system's limits for memory and file descriptors. A limit holds for a whole
//! process, so a test that sets one runs in a child process.

use afterimage_engine::Index;
use afterimage_engine::fs::OsFs;
use afterimage_engine::raft::LogView;
use afterimage_engine::store::Options;
use afterimage_engine::threads::Threads;
use afterimage_testing::{StoreExt, batch, host, meta, open_on, source, wait_until};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::host::child::{in_child, is_child};
use crate::host::open;

fn limit(resource: Resource, to: u64) {
    let current = Some(to);
    let Rlimit { maximum, .. } = getrlimit(resource);
    setrlimit(resource, Rlimit { current, maximum }).unwrap();
}

/// If `Threads::start` can't spawn its second thread, it must end the first and release the store.
#[test]
fn a_start_that_can_spawn_only_one_thread_fails_cleanly() {
    const STACK: u64 = 1 << 30;
    if !is_child() {
        let stack = STACK.to_string();
        let test = "host::limits::a_start_that_can_spawn_only_one_thread_fails_cleanly";
        assert!(in_child(test, &[("RUST_MIN_STACK", &stack)]).success());
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let store = open(host(OsFs), dir.path());
    let statm = std::fs::read_to_string("/proc/self/statm").unwrap();
    let pages: u64 = statm.split(' ').next().unwrap().parse().unwrap();
    // The address space in use (`pages`), and room for one and a half stacks.
    limit(Resource::As, 4096 * pages + STACK + STACK / 2);
    assert!(Threads::start(store).is_err());
    // This fails if a leftover thread still holds the store's lock.
    open(host(OsFs), dir.path());
}

/// Appends entries of which two fill a segment, and waits for each one.
fn append(threads: &Threads, indexes: std::ops::RangeInclusive<u64>) {
    for index in indexes {
        let ticket = threads.queue(batch(index, 4000)).unwrap();
        threads.wait(ticket).unwrap();
    }
}

#[test]
fn a_log_may_have_more_segments_than_a_process_has_descriptors() {
    const LAST: u64 = 1000;
    if !is_child() {
        let test = "host::limits::a_log_may_have_more_segments_than_a_process_has_descriptors";
        assert!(in_child(test, &[]).success());
        return;
    }
    limit(Resource::Nofile, 64);
    let dir = tempfile::tempdir().unwrap();
    let options = || Options {
        segment_bytes: 8 << 10,
        cache_bytes: 0,
        open_files: 20,
        ..Options::default()
    };
    let open = || open_on(OsFs, dir.path(), options()).unwrap();
    let threads = Threads::start(open().0).unwrap();
    append(&threads, 1..=LAST);
    assert!(threads.store().status().segments > 400);
    threads.close().unwrap();
    let (store, report) = open();
    assert_eq!(report.last_index, Index(LAST));
    let threads = Threads::start(store).unwrap();
    for n in 0..LAST {
        let index = 1 + n * 619 % LAST; // each index once, in a scattered order
        assert_eq!(
            threads.store().entry(Index(index)).unwrap(),
            batch(index, 4000).entries[0]
        );
    }
    append(&threads, LAST + 1..=LAST + 100);
    threads
        .save_snapshot(meta(1, LAST), source(vec![1]))
        .unwrap();
    let is_purged = || threads.store().first_index() >= Index(LAST - 10);
    wait_until("the log is purged", is_purged);
    threads.close().unwrap();
}

/// A purged segment can't be reopened, so its file must stay open for a scan that is under way.
#[test]
fn a_segment_that_is_purged_while_it_is_read_stays_readable() {
    let dir = tempfile::tempdir().unwrap();
    let options = Options {
        // More than a scan reads at once, so it needs the file again. Less than `FREE_AT_ONCE`,
        // above which the cleaner would keep the file open anyway, to shrink it in steps.
        segment_bytes: 400 << 10,
        cache_bytes: 0,
        open_files: 1,
        ..Options::default()
    };
    let (store, _) = open_on(OsFs, dir.path(), options).unwrap();
    for index in 1..=400 {
        store.write(batch(index, 4000));
    }
    let mut scan = store.scan(Index(1));
    assert_eq!(scan.read_next().unwrap().unwrap().index, Index(1));
    store.entry(Index(200)).unwrap(); // evicts the scan's file from the pool
    store.save(meta(1, 300), vec![1]);
    store.clean();
    let first = store.first_index();
    assert!(first > Index(150));
    store.entry(Index(300)).unwrap();
    let mut last = 1;
    while let Ok(Some(entry)) = scan.read_next() {
        last += 1;
        assert_eq!(entry.index, Index(last));
    }
    assert!(last >= 100, "it ended after {last}"); // a segment holds about 100 entries
}
