//! Tests of opening a log whose tail was appended without a sync. A power cut may lose any part of
//! that tail, so a bad record in it is corruption only if something proves that it was durable.
//!
//! A segment holds two entries (see `mod.rs`). Writing an empty `Batch` syncs the log.

use afterimage_engine::store::Batch;
use afterimage_testing::entry;

use super::*;

fn append_unsynced(store: &Store, indexes: std::ops::RangeInclusive<u64>) {
    for index in indexes {
        store.write_unsynced(vec![entry(1, index, DATA)]);
    }
}

/// Flips a bit in the data of entry `index`, in the first segment that has it.
fn corrupt_entry(dir: &Path, index: u64) {
    let data = [index as u8; DATA];
    for segment in segments(dir) {
        let mut bytes = fs::read(&segment).unwrap();
        let found = bytes.windows(data.len()).position(|window| window == data);
        if let Some(at) = found {
            bytes[at + 150] ^= 1;
            return fs::write(&segment, bytes).unwrap();
        }
    }
    panic!("{index} is nowhere");
}

/// Everything unsynced after a bad record is cut off, here across three segments. Each open reports
/// that, until something is appended.
#[test]
fn an_unsynced_tail_ends_at_the_first_bad_record() {
    for opens in 1..=3 {
        let dir = tempfile::tempdir().unwrap();
        let (store, _) = open(dir.path()).unwrap();
        append(&store, 1..=2);
        append_unsynced(&store, 3..=9);
        drop(store);
        corrupt_entry(dir.path(), 6);
        for nth in 1..=opens {
            let (store, report) = open(dir.path()).unwrap();
            assert_eq!(report.last_index, Index(5), "{:?}", report.decisions);
            assert!(report.ambiguous_tail, "{:?}", report.decisions);
            assert_eq!(store.entry(Index(5)).unwrap(), entry(1, 5, DATA));
            if nth == opens {
                append(&store, 6..=6);
            }
        }
        let (_, report) = open(dir.path()).unwrap();
        assert_eq!(report.last_index, Index(6));
        assert!(!report.ambiguous_tail, "{opens}: {:?}", report.decisions);
    }
}

/// If a later record proves that the bad record was durable, the open fails. If only a later
/// segment's header proves it, the open skips the bad record, and reading that entry fails.
#[test]
fn a_bad_record_that_was_durable_ends_no_unsynced_tail() {
    for known_by_record in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let (store, _) = open(dir.path()).unwrap();
        append_unsynced(&store, 1..=5);
        store.write(Batch::default());
        if known_by_record {
            append(&store, 6..=6);
        } else {
            // Entry 6 fills its segment, so entry 7 gets a new segment header.
            append_unsynced(&store, 6..=7);
        }
        drop(store);
        corrupt_entry(dir.path(), 3);
        let refused = match open(dir.path()) {
            Ok((store, report)) => {
                assert!(!known_by_record && report.last_index == Index(7));
                store.entry(Index(3)).unwrap_err()
            }
            Err(e) => e,
        };
        let what = Corruption::DurableRecord;
        assert!(
            matches!(&refused, Error::Corrupt { what: found, .. } if *found == what),
            "{refused}"
        );
        // It is corruption, too, if the record's whole segment is missing.
        fs::remove_file(&segments(dir.path())[1]).unwrap();
        let refused = open(dir.path()).unwrap_err();
        assert!(matches!(refused, Error::Corrupt { .. }), "{refused}");
    }
}

/// Only the last segment is left. Its record, or its header alone, states that earlier entries were
/// durable.
#[test]
fn a_log_whose_durable_beginning_is_gone_is_refused() {
    for has_record in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let (store, _) = open(dir.path()).unwrap();
        append_unsynced(&store, 1..=5);
        store.write(Batch::default());
        append_unsynced(&store, 6..=9);
        drop(store);
        if !has_record {
            corrupt_entry(dir.path(), 9);
        }
        let mut all = segments(dir.path());
        all.pop();
        for segment in all {
            fs::remove_file(segment).unwrap();
        }
        let refused = open(dir.path()).unwrap_err();
        let Error::Corrupt { what, .. } = &refused else {
            panic!("{refused}");
        };
        let (from, to) = (Index(1), Index(5));
        assert_eq!(*what, Corruption::Gap { from, to });
    }
}

/// Replaced entries stay in old files, and count again if no newer segment overrides them. So the
/// segment of entries 1 and 2, which the snapshot covers, is purged only once the next is durable.
#[test]
fn a_segment_is_purged_only_when_its_successors_are_durable() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = open(dir.path()).unwrap();
    append(&store, 1..=2);
    store.save(meta(1, 2), vec![7; 1000]);
    append_unsynced(&store, 3..=7);
    let segments_after_cleaning = || {
        store.clean();
        segments(dir.path()).len()
    };
    assert_eq!(segments_after_cleaning(), 4);
    store.write(Batch::default());
    assert_eq!(segments_after_cleaning(), 3);
}

/// The snapshot proves that entries up to 5 were durable, so the log is not cut at bad record 3.
#[test]
fn a_bad_record_that_the_snapshot_covers_ends_no_unsynced_tail() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = open(dir.path()).unwrap();
    append_unsynced(&store, 1..=7);
    store.write(Batch::default());
    store.save(meta(1, 5), vec![7; 1000]);
    drop(store);
    corrupt_entry(dir.path(), 3);
    let (store, report) = open(dir.path()).unwrap();
    assert_eq!(report.last_index, Index(7), "{:?}", report.decisions);
    assert_eq!(report.proven_index, Index(5));
    assert_eq!(store.entry(Index(7)).unwrap(), entry(1, 7, DATA));
}
