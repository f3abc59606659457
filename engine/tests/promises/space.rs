//! Tests of two background tasks: the preallocator, which prepares the next segment's file, and the
//! cleaner, which frees files and memory. `Rig` is a store in a temporary directory.

use afterimage_disk::disk::SimFs;

use super::*;

/// The preallocator writes 1 MiB at a time, so the sizes take one, two and three writes.
#[test]
fn a_segment_is_prepared_to_its_end() {
    for bytes in [4096, (1 << 20) + 4096, 3 << 20] {
        let options = Options {
            segment_bytes: bytes,
            ..options()
        };
        let rig = Rig::on(Arc::new(OsFs), options);
        let mut preallocator = rig.store.preallocator();
        assert!(!preallocator.has_work(), "no append yet");
        rig.store.write(entries(1, 1..=1));
        assert!(preallocator.has_work());
        while preallocator.step().unwrap() == Step::Ran {}
        assert!(rig.store.status().is_prepared && !preallocator.has_work());
        let prepared = rig.files("tmp").into_iter();
        let lens = prepared.map(|path| OsFs.open(&path).unwrap().len().unwrap());
        assert_eq!(lens.collect::<Vec<_>>(), [bytes]);
        preallocator.begin(); // asks for another file
        assert!(!preallocator.has_work(), "one is enough");
    }
}

/// After a snapshot of the whole log, one segment is left, and only its entries are cached.
#[test]
fn the_cleaner_gives_space_back() {
    let rig = Rig::with_ten_entries();
    for index in 11..=60 {
        rig.store.write(entries(2, index..=index));
    }
    assert_eq!(rig.store.status().cached_bytes, CACHE_BYTES);
    let segments = rig.store.status().segments;
    assert!(segments > 1);
    rig.store.save(meta(2, 55), vec![7; 5000]);
    let old = rig.store.open_snapshot().unwrap().unwrap();
    rig.store.save(meta(2, 60), vec![7; 10]);
    drop(old);
    rig.store.clean();
    let after = rig.store.status();
    assert_eq!(after.segments, 1, "of {segments}");
    let in_log = 60 - after.first_index.0 + 1;
    // An entry has 100 bytes, and the cache has room for 10.
    assert_eq!(after.cached_bytes as u64, 100 * in_log.min(10));
    assert_eq!(rig.terms(after.first_index.0..=60).len() as u64, in_log);
}

/// Evicted entries are deallocated by the cleaner, so that appends don't spend time on it.
#[test]
fn the_cleaner_frees_what_left_the_cache() {
    let rig = Rig::with_ten_entries();
    let mut batch = entries(2, 11..=11);
    let data: Arc<[u8]> = Arc::from([7; 100]);
    batch.entries[0].data = data.clone();
    rig.store.write(batch);
    assert_eq!(rig.store.entry(Index(11)).unwrap().data, data);
    for index in 12..=21 {
        assert_eq!(Arc::strong_count(&data), 2, "cached");
        rig.store.write(entries(2, index..=index));
    }
    assert_eq!(Arc::strong_count(&data), 2, "evicted");
    let mut cleaner = rig.store.cleaner();
    cleaner.free_unused();
    assert_eq!(Arc::strong_count(&data), 1);
    assert_eq!(rig.store.status().cached_bytes, CACHE_BYTES);
    assert_eq!(rig.store.entry(Index(11)).unwrap().data, data, "read back");
}

/// Each open copies the log's tail to a new segment. The replaced segments must not pile up, even
/// if the store is always closed before its cleaner runs: an open removes two if it finds over 3.
#[test]
fn repeated_opens_without_cleaning_do_not_fill_the_disk() {
    let mut rig = Rig::with_ten_entries();
    let mut most = 0;
    for _ in 0..30 {
        rig = rig.reopened();
        most = most.max(rig.files("seg").len());
        assert_eq!(rig.terms(1..=10), [2; 10]);
    }
    assert!((4..8).contains(&most), "{most} segments");
    rig.store.clean();
    assert_eq!(rig.terms(1..=10), [2; 10]);
    assert_eq!(rig.reopened().terms(1..=10), [2; 10]);
}

#[test]
fn an_install_that_has_not_borrowed_holds_up_no_append() {
    let disk = SimFs::new(1);
    disk.limit_space(Some(8 << 20));
    let options = Options {
        reserve_bytes: 64 << 10,
        ..options()
    };
    let store = open(disk.boot(), Path::new("/data"), &Arc::default(), options).unwrap();
    store.write(entries(2, 1..=10));
    let _waits_for_pieces = store.install(meta(2, 99));
    disk.limit_space(Some(0));
    store.save(meta(2, 5), vec![7; 10]);
    disk.limit_space(None);
    store.write(entries(2, 11..=11));
    assert_eq!(store.durable_index(), Index(11));
}
