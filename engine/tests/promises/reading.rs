//! Tests reading the log: size limits, the log's ends, and entries that are replaced meanwhile. A
//! `Rig` is a store in a temporary directory; `reopened` empties its cache. Each entry from
//! `entries(term, indexes)` has 100 bytes. The argument of `read` is a limit in bytes.

use afterimage_engine::{Corruption, Entry};

use super::*;

#[test]
fn a_reader_keeps_to_one_history() {
    let rig = Rig::with_ten_entries();
    let mut reader = rig.store.reader(Index(3)).unwrap();
    assert_eq!(reader.next_index(), Index(3));
    let read = reader.read(250).unwrap();
    assert_eq!(read.iter().map(|e| e.index.0).collect::<Vec<_>>(), [3, 4]);
    assert_eq!(reader.next_index(), Index(5));
    // Unread entries are replaced: the reader continues with the new ones.
    rig.store.write(entries(3, 5..=6));
    let read = reader.read(1000).unwrap();
    assert_eq!(read.iter().map(|e| e.term.0).collect::<Vec<_>>(), [3, 3]);
    assert!(reader.read(1000).unwrap().is_empty(), "the end, for now");
    // The last entry that it read is replaced: the reader fails, and keeps failing.
    rig.store.write(entries(4, 6..=9));
    for _ in 0..2 {
        let replaced = reader.read(1000);
        assert!(matches!(replaced, Err(Error::Replaced { index: Index(6) })));
    }
    assert!(matches!(
        rig.store.reader(Index(11)),
        Err(Error::Unavailable { last: Index(9) })
    ));
    // The same if that entry is only truncated.
    let mut reader = rig.store.reader(Index(8)).unwrap();
    assert_eq!(reader.read(1).unwrap().len(), 1);
    rig.write_up_to(rig.store.truncate_suffix(Index(8)).unwrap());
    assert!(matches!(
        reader.read(1),
        Err(Error::Replaced { index: Index(8) })
    ));
}

#[test]
fn a_reader_tells_two_entries_of_one_index_and_term_apart() {
    let rig = Rig::with_ten_entries();
    let mut reader = rig.store.reader(Index(10)).unwrap();
    let last = reader.read(1).unwrap().remove(0);
    rig.store.write(vec![last.clone()]);
    assert!(reader.read(1).unwrap().is_empty(), "it is the same entry");
    let data = [7].into();
    let other = Entry {
        data,
        ..last.clone()
    };
    // The error is permanent, also if the first entry comes back.
    for entry in [other, last] {
        rig.store.write(vec![entry]);
        assert!(matches!(
            reader.read(1),
            Err(Error::Replaced { index: Index(10) })
        ));
    }
}

/// A read returns at least one entry, and more as long as their data fits the limit: from the
/// cache, from one file, and from several.
#[test]
fn as_many_entries_are_read_as_fit() {
    let sixty_entries = || {
        let rig = Rig::new();
        for index in 1..=60 {
            rig.store.write(entries(2, index..=index));
        }
        assert!(rig.store.status().segments > 1);
        rig
    };
    let limits_and_counts = [(0, 1), (99, 1), (100, 1), (199, 1), (200, 2), (1000, 10)];
    for (rig, from) in [
        (Rig::with_ten_entries(), 1),
        (Rig::with_ten_entries().reopened(), 1),
        (sixty_entries(), 51),
        (sixty_entries(), 45),
        (sixty_entries().reopened(), 1),
        (sixty_entries().reopened(), 20),
    ] {
        for (limit, count) in limits_and_counts {
            let read = rig.store.entries(Index(from), limit).unwrap();
            assert_eq!(read.len(), count, "{limit} from {from}");
        }
    }
    let rig = sixty_entries().reopened();
    let all = rig.store.entries(Index(1), 5999).unwrap();
    assert_eq!(all.len(), 59);
}

#[test]
fn cached_entries_never_come_from_the_disk() {
    let rig = Rig::with_ten_entries();
    let indexes = |from, end, bytes| {
        let cached = rig.store.cached_entries(Index(from), Index(end), bytes)?;
        Some(cached.iter().map(|e| e.index.0).collect::<Vec<_>>())
    };
    assert_eq!(indexes(1, 11, 10_000), Some((1..=10).collect()));
    assert_eq!(indexes(3, 6, 10_000), Some(vec![3, 4, 5]));
    assert_eq!(indexes(3, 100, 10_000), Some((3..=10).collect()));
    for (bytes, count) in [(0, 1), (99, 1), (100, 1), (199, 1), (200, 2), (301, 3)] {
        assert_eq!(indexes(4, 11, bytes), Some((4..4 + count).collect()));
    }
    assert_eq!(indexes(4, 4, 10_000), Some(vec![]));
    assert_eq!(indexes(11, 12, 10_000), Some(vec![]), "past the end");
    rig.store.write(entries(2, 11..=15));
    assert_eq!(rig.store.status().cached_bytes, CACHE_BYTES); // the last ten entries
    assert_eq!(indexes(5, 16, 10_000), None, "on the disk");
    assert_eq!(indexes(6, 16, 10_000), Some((6..=15).collect()));
}

#[test]
fn there_is_nothing_to_read_beyond_the_ends() {
    let rig = Rig::with_ten_entries().reopened();
    for index in [11, 12] {
        let beyond = rig.store.entries(Index(index), 1000);
        assert!(matches!(
            beyond,
            Err(Error::Unavailable { last: Index(10) })
        ));
    }
    let before = rig.store.entries(Index(0), 1000);
    assert!(matches!(before, Err(Error::Purged { first: Index(1) })));
    assert_eq!(rig.store.entries(Index(10), 1000).unwrap().len(), 1);
}

/// The file is truncated to `left` bytes while the store is open. Each way to read reports it.
#[test]
fn a_truncated_segment_is_reported_as_corrupt() {
    type Read = fn(&Store) -> Result<(), Error>;
    let ways: [Read; 3] = [
        |store| (1..=10).try_for_each(|n| store.entry(Index(n)).map(drop)),
        |store| store.entries(Index(1), 10_000).map(drop),
        |store| {
            let mut scan = store.scan(Index(1));
            while scan.read_next()?.is_some() {}
            Ok(())
        },
    ];
    for left in [600, 700, 1000] {
        for read in ways {
            let rig = Rig::with_ten_entries().reopened();
            for path in rig.files("seg") {
                OsFs.open(&path).unwrap().set_len(left).unwrap();
            }
            match read(&rig.store) {
                Err(Error::Corrupt { what, offset, .. }) => {
                    assert!((512..=left).contains(&offset), "{offset} of {left}");
                    assert_eq!(what, Corruption::DurableRecord);
                }
                other => panic!("{other:?}"),
            }
        }
    }
}

#[test]
fn the_readers_are_counted() {
    let rig = Rig::with_ten_entries();
    assert_eq!(rig.store.status().readers, 0);
    let one = rig.store.reader(Index(1)).unwrap();
    let two = rig.store.reader(Index(2)).unwrap();
    assert_eq!(rig.store.status().readers, 2);
    drop(one);
    assert_eq!(rig.store.status().readers, 1);
    drop(two);
    assert_eq!(rig.store.status().readers, 0);
}

/// A snapshot install discards the log. The reader fails, although the new log has an entry 10 too.
#[test]
fn a_reader_fails_after_an_install_discards_the_log() {
    let rig = Rig::with_ten_entries();
    let mut reader = rig.store.reader(Index(9)).unwrap();
    assert_eq!(reader.read(1000).unwrap().len(), 2);
    let mut install = rig.store.receive(meta(9, 8), vec![1; 10]); // ends in term 9, at index 8
    finish(&mut install);
    rig.store.write(entries(9, 9..=12));
    let replaced = reader.read(1000);
    assert!(matches!(
        replaced,
        Err(Error::Replaced { index: Index(10) })
    ));
}
