//! All ways to read the log return the same entries, also after a reopen, when the store does not
//! know the records' file offsets yet. A read of a damaged record reports its file and offset.

use std::path::Path;

use afterimage_engine::fs::{FileExt, Fs, FsExt, OsFs};
use afterimage_engine::raft::LogView;
use afterimage_engine::store::{Options, Store};
use afterimage_engine::{Entry, EntryKind, Error, Index, Term};
use afterimage_testing::{StoreExt, open_on, segments};

fn open(dir: &Path) -> Store {
    let options = Options {
        segment_bytes: 100_000,
        // Nearly all is read from the files.
        cache_bytes: 3_000,
        ..Options::default()
    };
    open_on(OsFs, dir, options).unwrap().0
}

/// An entry with no data, or with up to several pages.
fn entry(index: u64) -> Entry {
    let len = index * index * 7 % 600 + if index.is_multiple_of(50) { 9_000 } else { 0 };
    Entry {
        index: Index(index),
        term: Term(1 + index / 100),
        kind: EntryKind::Command,
        timestamp_ms: index as i64,
        data: vec![index as u8; len as usize].into(),
    }
}

fn append(store: &Store, indexes: std::ops::RangeInclusive<u64>) {
    let indexes: Vec<u64> = indexes.collect();
    for batch in indexes.chunks(17) {
        store.write(batch.iter().map(|&index| entry(index)).collect::<Vec<_>>());
    }
}

/// Checks that `entry`, `visit`, `term`, `scan` and `entries` return the entries 1 to `last`.
fn check(store: &Store, last: u64) {
    for index in 1..=last {
        let index = index * 7919 % last + 1; // 7919 is prime, so this shuffles the indexes
        assert_eq!(store.entry(Index(index)).unwrap(), entry(index));
        let len = store.visit(Index(index), |entry| entry.data.len()).unwrap();
        assert_eq!(len, entry(index).data.len());
        assert_eq!(store.term(Index(index)).unwrap(), entry(index).term);
    }
    for from in [1, 2, 99, last / 2, last] {
        let mut reader = store.scan(Index(from));
        for index in from..=last {
            let read = reader.read_next().unwrap().unwrap();
            assert_eq!(read, (&entry(index)).into());
        }
        assert_eq!(reader.read_next().unwrap(), None);
        let entries = store.entries(Index(from), 50_000).unwrap();
        assert!(!entries.is_empty());
        for (index, read) in (from..).zip(entries) {
            assert_eq!(read, entry(index));
        }
    }
    for missing in [last + 1, last + 1000] {
        let missing = store.entry(Index(missing));
        assert!(matches!(missing, Err(Error::Unavailable { .. })));
    }
    assert!(matches!(store.entry(Index(0)), Err(Error::Purged { .. })));
}

#[test]
fn all_ways_to_read_agree_before_and_after_an_open() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    append(&store, 1..=1500);
    check(&store, 1500);
    drop(store);
    // After an open the store learns the records' offsets as it reads. Begin in the middle.
    for last in [1500, 1501] {
        let store = open(dir.path());
        let mut reader = store.scan(Index(700));
        for index in 700..800 {
            assert_eq!(
                reader.read_next().unwrap().unwrap().to_entry(),
                entry(index)
            );
        }
        if last > 1500 {
            append(&store, last..=last);
        }
        check(&store, last);
    }
}

#[test]
fn a_reader_goes_on_when_more_comes() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let mut reader = store.scan(Index(1));
    for n in 0..30 {
        assert_eq!(reader.read_next().unwrap(), None);
        append(&store, n * 40 + 1..=n * 40 + 40);
        for index in n * 40 + 1..=n * 40 + 40 {
            assert_eq!(reader.read_next().unwrap().unwrap(), (&entry(index)).into());
        }
    }
}

#[test]
fn a_bad_record_is_named_by_the_reads_that_reach_it() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    append(&store, 1..=1500);
    // Find the data of one entry in the segment files, and flip one bit of it.
    let bad = 600;
    let data = &entry(bad).data;
    assert!(data.len() > 400, "easily found");
    let (path, at) = segments(dir.path())
        .into_iter()
        .rev()
        .find_map(|path| {
            let bytes = OsFs.read(&path).unwrap();
            let at = bytes
                .windows(data.len())
                .position(|bytes| bytes == &data[..])?;
            Some((path, at))
        })
        .unwrap();
    let flipped = [data[5] ^ 1];
    let file = OsFs.open(&path).unwrap();
    file.write_all_at(&flipped, at as u64 + 5).unwrap();
    let record_header_bytes = 40;
    let offset = at as u64 - record_header_bytes;
    let names_bad_record = |result: Result<(), Error>| match result {
        Err(Error::Corrupt {
            path: named,
            offset: found,
            ..
        }) => (named, found) == (path.clone(), offset),
        _ => false,
    };
    let check_reads = |store: Store| {
        assert!(names_bad_record(store.entry(Index(bad)).map(|_| ())));
        let mut reader = store.scan(Index(bad - 100));
        for index in bad - 100..bad {
            let read = reader.read_next().unwrap().unwrap();
            assert_eq!(read.index, Index(index));
        }
        assert!(names_bad_record(reader.read_next().map(|_| ())));
        let mut reader = store.scan(Index(bad));
        assert!(names_bad_record(reader.read_next().map(|_| ())));
    };
    check_reads(store); // this one wrote the records and knows their offsets; it is dropped here
    check_reads(open(dir.path()));
}
