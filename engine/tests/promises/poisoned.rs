//! A failed sync *poisons* a store: it refuses all changes until it is opened again.
//! A `Rig` is a store in a temporary directory, with the events that it has reported (`seen`).

use afterimage_engine::fs::FileExt;
use afterimage_testing::{Op, Switch, failing, hooked};

use super::*;

#[test]
fn a_poisoned_store_refuses_everything() {
    let fails = Switch::default();
    let rig = Rig::on(Arc::new(failing(Op::Sync, &fails)), options());
    rig.store.write(entries(2, 1..=10));
    // These tasks exist before the failure, and must stop too.
    let mut preallocator = rig.store.preallocator();
    let mut writer = rig.store.writer();
    let mut install = rig.store.receive(meta(9, 20), vec![1; 10]);
    fails.set(true);
    rig.store.submit(entries(2, 11..=11)).unwrap();
    let error = loop {
        match writer.step() {
            Ok(step) => assert_eq!(step, Step::Ran),
            Err(e) => break e,
        }
    };
    assert!(matches!(error, Error::Io { .. }));
    // The disk works again, but the store must stay poisoned.
    fails.set(false);

    let is_poisoned = |result: Result<(), Error>| matches!(result, Err(Error::Poisoned));
    assert!(rig.store.is_poisoned());
    assert!(is_poisoned(rig.store.submit(entries(2, 12..=12)).map(drop)));
    assert!(is_poisoned(rig.store.truncate_suffix(Index(11)).map(drop)));
    assert!(is_poisoned(writer.step().map(drop)));
    assert!(is_poisoned(install.step().map(drop)));
    let save = rig.store.save_snapshot(meta(2, 9), source(vec![8; 10]));
    assert!(is_poisoned(save.run().map(drop)));
    assert!(!preallocator.has_work() && !rig.store.cleaner().has_work());
    preallocator.begin();
    assert!(!preallocator.has_work());
    assert_eq!(rig.store.durable_index(), Index(10));
    let poisoned = |e: &&Event| matches!(e, Event::Poisoned);
    assert_eq!(rig.seen.lock().unwrap().iter().filter(poisoned).count(), 1);
}

/// Entries 1 to 10 are durable, 11 to 60 are not, and only the last few are cached. Zeros replace
/// the bytes at this offset of the first or the second segment.
fn with_zeros(nth: usize, offset: u64) -> Rig {
    with_zeros_on(Arc::new(OsFs), nth, offset)
}

fn with_zeros_on(fs: Arc<dyn Fs>, nth: usize, offset: u64) -> Rig {
    let rig = Rig::on(fs, options());
    rig.store.write(entries(2, 1..=10));
    for index in 11..=60 {
        rig.store.write_unsynced(vec![entry(2, index, 100)]);
    }
    assert_eq!(rig.store.durable_index(), Index(10));
    let mut segments = rig.files("seg");
    segments.sort();
    let file = OsFs.open(&segments[nth - 1]).unwrap();
    file.write_all_at(&[0; 8], offset).unwrap();
    rig
}

#[test]
fn a_bad_record_is_corruption_only_if_it_was_durable() {
    type ReadAll = fn(&Store) -> Result<(), Error>;
    let reads: [ReadAll; 3] = [
        |store| store.entries(Index(1), usize::MAX).map(drop),
        |store| (1..=60).try_for_each(|index| store.entry(Index(index)).map(drop)),
        |store| {
            let mut scan = store.scan(Index(1));
            (1..=60).try_for_each(|_| scan.read_next().map(drop))
        },
    ];
    // The header has 512 bytes, and each record 144.
    let first_unsynced = 512 + 10 * 144;
    for read in reads {
        for (nth, offset, is_durable) in [
            (1, first_unsynced - 16, true),
            (1, first_unsynced, false),
            (2, 512 + 64, false),
        ] {
            let rig = with_zeros(nth, offset);
            match read(&rig.store) {
                Err(Error::Corrupt { .. }) if is_durable => {}
                Err(Error::Poisoned) if !is_durable => {}
                other => panic!("{other:?} with zeros at {offset}"),
            }
            assert_eq!(rig.store.is_poisoned(), !is_durable);
            if !is_durable {
                assert!(rig.reopened().store.last_index() >= Index(10));
            }
        }
    }
}

#[test]
fn a_sync_under_way_acknowledges_nothing_after_a_read_has_found_a_loss() {
    let rig = with_zeros(2, 512 + 64);
    rig.store.submit(Batch::default()).unwrap();
    let mut writer = rig.store.writer();
    writer.step().unwrap();
    assert!(matches!(
        rig.store.entries(Index(11), usize::MAX),
        Err(Error::Poisoned)
    ));
    let end = (0..20).find_map(|_| writer.step().err());
    assert!(matches!(end, Some(Error::Poisoned)), "{end:?}");
    assert_eq!(rig.store.durable_index(), Index(10));
}

#[test]
fn a_writer_that_waits_for_space_acknowledges_nothing_after_a_read_has_found_a_loss() {
    let (is_full, has_synced) = (Switch::default(), Switch::default());
    let (full, synced) = (is_full.clone(), has_synced.clone());
    let fs = hooked(Arc::new(OsFs), move |call| match call.op {
        Op::Write if full.is_on() => Err(std::io::ErrorKind::StorageFull.into()),
        op => {
            synced.set(op == Op::Sync || synced.is_on());
            Ok(())
        }
    });
    let rig = with_zeros_on(Arc::new(fs), 2, 512 + 64);
    is_full.set(true);
    has_synced.set(false);
    rig.store.submit(entries(2, 61..=61)).unwrap();
    let mut writer = rig.store.writer();
    // The entry finds no space, so the writer begins to sync the ones before it.
    while !has_synced.is_on() {
        assert_eq!(writer.step().unwrap(), Step::Ran);
    }
    assert!(matches!(
        rig.store.entries(Index(11), usize::MAX),
        Err(Error::Poisoned)
    ));
    assert!((0..20).any(|_| writer.step().is_err()));
    assert_eq!(rig.store.durable_index(), Index(10));
}
