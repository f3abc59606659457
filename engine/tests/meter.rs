//! Tests `Meter`, which wraps a store's host (its filesystem and environment) to count syncs, bytes
//! and events. The store is on the real disk. `batch(index, bytes)` is a batch of one entry.

use std::path::Path;
use std::sync::Arc;

use afterimage_engine::fs::{Advice, Fs, OsFs};
use afterimage_engine::raft::LogView;
use afterimage_engine::store::{Batch, Options, Store};
use afterimage_engine::threads::{Meter, SystemEnv, Threads};
use afterimage_engine::{Env, Event, Host, Index};
use afterimage_testing::{
    Op, Switch, batch, failing, hooked_writing_through, host, meta, open_on, vote, wait_until,
};

fn open(meter: &Arc<Meter>, fs: impl Fs + 'static, dir: &Path) -> Store {
    let options = Options {
        segment_bytes: 16 << 10,
        commit_hint_every: 1,
        ..Options::default()
    };
    let host = meter.host(host(fs));
    Store::open(host, dir, options).run().unwrap().0
}

#[test]
fn a_meter_counts_syncs_bytes_and_events() {
    let dir = tempfile::tempdir().unwrap();
    let meter = Arc::new(Meter::default());
    let threads = Threads::start(open(&meter, OsFs, dir.path())).unwrap();
    for index in 1..=40 {
        let ticket = threads.append(batch(index, 1000)).unwrap();
        threads.wait(ticket).unwrap();
    }
    let before = meter.stats(threads.store());
    assert_eq!(before.store.last_index, Index(40));
    assert_eq!(before.store.durable_index, Index(40));
    // 40 kB of entries, in segments of 16 KiB.
    assert!((2..=4).contains(&before.segments_begun), "{before:?}");
    assert_eq!(before.store.segments as u64, before.segments_begun);
    // About one data sync for each of the 40 appends.
    let appends = before.data_syncs.count();
    assert!((36..=42).contains(&appends), "{appends}");
    assert!(before.data_syncs.quantile_us(500) <= before.data_syncs.quantile_us(1000));
    assert!(before.written_bytes > 40_000);
    assert!(before.dir_syncs.count() >= before.segments_begun);
    assert_eq!((before.recoveries, before.torn_tails), (1, 0));

    let ticket = threads.append(Batch::from(vote(1, 1)));
    threads.wait(ticket.unwrap()).unwrap();
    let voted = meter.stats(threads.store());
    assert_eq!(voted.data_syncs.count(), appends + 1);

    let reader = threads.store().reader(Index(1)).unwrap();
    let is_saved = threads.save_snapshot(meta(1, 35), Box::new(std::io::empty()));
    assert!(is_saved.unwrap());
    let saved = meter.stats(threads.store());
    assert_eq!(saved.snapshots_saved, 1);
    assert_eq!(saved.store.snapshot_index, Index(35));
    assert_eq!((saved.store.readers, saved.segments_purged), (1, 0));
    drop(reader);
    threads.truncate_suffix(Index(39)).unwrap();
    let last = threads.append(batch(39, 1000)).unwrap();
    threads.wait(last).unwrap();
    threads.hint_commit(Index(39));
    // The background thread purges, and writes the commit hint.
    let purged = || meter.stats(threads.store()).segments_purged;
    wait_until("a segment is purged", || purged() > 0);
    wait_until("the hint exists", || dir.path().join("commit").exists());
    assert_eq!(meter.stats(threads.store()).truncations, 1);
    threads.close().unwrap();

    // The meter keeps its counts when the store is opened again.
    let threads = Threads::start(open(&meter, OsFs, dir.path())).unwrap();
    let again = meter.stats(threads.store());
    assert_eq!((again.recoveries, again.poisonings), (2, 0));
    assert!(again.store.first_index > Index(1));
    assert_eq!(threads.store().last_index(), Index(39));
}

#[test]
fn a_meter_counts_a_failed_sync() {
    let dir = tempfile::tempdir().unwrap();
    let meter = Arc::new(Meter::default());
    let broken = Switch::default();
    let store = open(&meter, failing(Op::Sync, &broken), dir.path());
    let mut writer = store.writer();
    broken.set(true);
    store.submit(batch(1, 1000)).unwrap();
    while writer.step().is_ok() {}
    let stats = meter.stats(&store);
    assert_eq!(stats.poisonings, 1);
    assert!(stats.store.is_poisoned);
    assert_eq!(stats.store.durable_index, Index(0));
}

/// `Event::Appended` carries a checksum of each entry. That takes time to compute, so the event is
/// built only if the environment has an observer.
#[test]
fn appends_are_reported_only_if_there_is_an_observer() {
    assert!(!SystemEnv::unobserved().unwrap().wants_entries());
    assert!(SystemEnv::new(|_| {}).unwrap().wants_entries());
    let saw_append = Switch::default();
    for has_observer in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let seen = saw_append.clone();
        let env = if has_observer {
            SystemEnv::new(move |event| {
                if let Event::Appended { .. } = event {
                    seen.set(true);
                }
            })
        } else {
            SystemEnv::unobserved()
        };
        let (fs, env) = (Arc::new(OsFs), Arc::new(env.unwrap()));
        let host = Arc::new(Meter::default()).host(Host { fs, env });
        assert_eq!(host.env.wants_entries(), has_observer);
        let (store, _) = Store::open(host, dir.path(), Options::default())
            .run()
            .unwrap();
        store.submit(batch(1, 1000)).unwrap();
        assert_eq!(saw_append.is_on(), has_observer);
    }
}

#[test]
fn a_metered_file_supports_what_its_inner_file_does() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = open_on(OsFs, dir.path(), Options::default()).unwrap();
    let (sender, ops) = std::sync::mpsc::channel();
    let fs = hooked_writing_through(Arc::new(OsFs), move |call| {
        sender.send(call.op).unwrap();
        Ok(())
    });
    let meter = Arc::new(Meter::default());
    let metered = meter.host(host(fs)).fs;
    let file = metered.create_new(&dir.path().join("file")).unwrap();
    file.advise(Advice::WillRead, 0, 1);
    assert_eq!(ops.try_iter().last(), Some(Op::Advise(Advice::WillRead)));
    assert!(matches!(file.write_through(&[1, 2, 3], 0), Some(Ok(()))));
    let stats = meter.stats(&store); // The store is only there because `stats` needs one.
    assert_eq!((stats.written_bytes, stats.data_syncs.count()), (3, 1));
}
