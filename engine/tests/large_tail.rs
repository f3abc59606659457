//! Opening a store copies the unsynced end of the log (the *tail*) into a new segment. This test
//! checks that the copy needs far less memory than the tail's size, and is made only once.

use std::path::Path;

use afterimage_engine::fs::OsFs;
use afterimage_engine::store::{Options, Report, Store};
use afterimage_engine::{Entry, Index, Term};
use afterimage_testing::{StoreExt, heap_of, open_on};

/// Data of one entry, in bytes.
const ENTRY: usize = 10_000;
/// 64 MB in total.
const ENTRIES: u64 = 6_400;
/// The entries up to here are synced.
const SYNCED: u64 = 100;
/// How much the heap may grow during the open: about an eighth of the tail.
const HEAP_BYTES_MAX: usize = 8 << 20;

fn open(dir: &Path) -> (Store, Report) {
    let options = Options {
        segment_bytes: 1 << 20,
        // This many segments may be left unsynced.
        open_files: 200,
        ..Options::default()
    };
    open_on(OsFs, dir, options).unwrap()
}

fn entry(index: u64) -> Entry {
    Entry::command(Index(index), Term(1), index.to_le_bytes().repeat(ENTRY / 8))
}

#[test]
fn a_tail_larger_than_the_memory_is_written_again_once() {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let (store, _) = open(dir.path());
    for index in 1..=ENTRIES {
        let entries = vec![entry(index)];
        if index <= SYNCED {
            store.write(entries);
        } else {
            store.write_unsynced(entries);
        }
    }
    assert_eq!(store.durable_index(), Index(SYNCED));
    assert!(store.status().segments > 50);
    drop(store);

    let ((store, report), grown) = heap_of(|| open(dir.path()));
    assert!(grown.peak < HEAP_BYTES_MAX, "{grown:?}");
    assert!(
        report.proven_index <= Index(SYNCED),
        "{:?}",
        report.decisions
    );
    assert_eq!(report.last_index, Index(ENTRIES));
    for index in 1..=ENTRIES {
        assert_eq!(store.entry(Index(index)).unwrap(), entry(index));
    }
    // Cleaning removes the tail's 50 or more old segments. The copy remains, followed by an empty
    // segment whose header proves it durable. So the next open has nothing to copy.
    store.clean();
    assert!(store.status().segments < 6, "{:?}", store.status());
    drop(store);
    let (_, report) = open(dir.path());
    assert_eq!(report.proven_index, Index(ENTRIES));
    assert_eq!(report.last_index, Index(ENTRIES));
}
