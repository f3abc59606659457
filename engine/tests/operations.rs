//! Pins the exact file operations of an append, a *roll* (the change to a new segment file), a
//! truncation and so on. `dev/bench/README.md` cites their numbers of syncs.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};

use afterimage_engine::fs::{Advice, OsFs};
use afterimage_engine::raft::LogView;
use afterimage_engine::store::{Batch, Options, Store};
use afterimage_engine::{Entry, Index};
use afterimage_testing::Op::{
    Allocate, Create, Rename, SetLen, Sync, SyncDir, Write, WriteThrough,
};
use afterimage_testing::{
    Call, Op, StoreExt, entry, hooked, hooked_writing_through, host, meta, open_on, vote,
};

const SEGMENT_BYTES: u64 = 4096;
const WRITE_THROUGH: bool = true;
const BUFFERED: bool = false;
/// The advice on which the real disk drops pages from the page cache.
const DROP_PAGES: Op = Op::Advise(Advice::WillWriteThrough);

/// A store on a real disk that records each operation that changes the disk, and [`DROP_PAGES`].
struct Rig {
    store: Store,
    ops: Receiver<Op>,
    dir: tempfile::TempDir,
}

impl Rig {
    fn new() -> Self {
        Rig::with_segments(SEGMENT_BYTES, BUFFERED)
    }

    /// `writes_through`: a file can write and sync in one operation.
    fn with_segments(segment_bytes: u64, writes_through: bool) -> Self {
        let (sender, ops) = channel();
        let hook = move |call: &Call<'_>| {
            if call.op == DROP_PAGES {
                let len = call.file.unwrap().len()?;
                assert_eq!(call.range, 4096..len, "all but the header's page");
            }
            if call.changes_disk() || call.op == DROP_PAGES {
                sender.send(call.op).unwrap();
            }
            Ok(())
        };
        let host = if writes_through {
            host(hooked_writing_through(Arc::new(OsFs), hook))
        } else {
            host(hooked(Arc::new(OsFs), hook))
        };
        let options = Options {
            segment_bytes,
            ..Options::default()
        };
        let dir = tempfile::tempdir().unwrap();
        let (store, _) = Store::open(host, dir.path(), options).run().unwrap();
        Rig { store, ops, dir }
    }

    /// Does `work`, and returns its operations, as the methods below do.
    fn ops_of(&self, work: impl FnOnce(&Store)) -> Vec<Op> {
        self.ops.try_iter().for_each(drop);
        work(&self.store);
        self.ops.try_iter().collect()
    }

    fn append(&self, from: u64, count: u64) -> Vec<Op> {
        self.ops_of(|store| store.write(entries(from, count)))
    }

    fn append_unsynced(&self, from: u64, count: u64) -> Vec<Op> {
        self.ops_of(|store| store.write_unsynced(entries(from, count)))
    }

    fn truncate(&self, from: u64) -> Vec<Op> {
        self.store.truncate_suffix(Index(from)).unwrap();
        self.ops_of(Store::write_submitted)
    }

    /// Runs the preallocator, which fills a file with zeros to become the next segment.
    fn prepare(&self) -> Vec<Op> {
        self.ops_of(Store::prepare)
    }
}

/// Entries of 1 KiB each: four of them fill a segment.
fn entries(from: u64, count: u64) -> Vec<Entry> {
    (from..from + count).map(|i| entry(1, i, 1 << 10)).collect()
}

/// What it takes to begin a segment in a prepared file.
const BEGIN_SEGMENT: [Op; 4] = [Write, Sync, Rename, SyncDir];

#[test]
fn an_append_costs_one_write_and_one_sync() {
    let rig = Rig::new();
    rig.prepare();
    assert_eq!(rig.append(1, 1), BEGIN_SEGMENT);
    assert_eq!(rig.append(2, 2), [Write, Sync]);
    assert_eq!(rig.append(4, 1), [Write, Sync]);
}

/// The exception is an append that is too large for one write.
#[test]
fn an_append_is_one_operation_where_the_file_writes_through() {
    let rig = Rig::with_segments(SEGMENT_BYTES, WRITE_THROUGH);
    rig.prepare();
    assert_eq!(rig.append(1, 1), BEGIN_SEGMENT);
    assert_eq!(rig.append(2, 1), [WriteThrough]);
    // 600 KiB, written in pieces of 256 KiB.
    assert_eq!(rig.append(3, 600), [Write, Write, Write, Sync]);
    let Rig { store, dir, .. } = rig;
    drop(store);
    let (store, _) = open_on(OsFs, dir.path(), Options::default()).unwrap();
    assert_eq!(store.last_index(), Index(602));
    for index in 1..=602 {
        assert_eq!(store.entry(Index(index)).unwrap().index, Index(index));
    }
}

#[test]
fn a_roll_costs_two_syncs_and_nothing_in_the_old_segment() {
    let rig = Rig::new();
    rig.prepare();
    rig.append(1, 4);
    for roll in 0..5 {
        rig.prepare();
        assert_eq!(rig.append(5 + roll * 4, 4), BEGIN_SEGMENT);
    }
    // Without a prepared file one is created, but there are no more syncs.
    let mut created = vec![Create];
    created.extend(BEGIN_SEGMENT);
    assert_eq!(rig.append(25, 4), created);
}

/// Each append is one write. A roll also creates a file and allocates its space. Its header is
/// durable before it has its name. The sync at the end covers the three segments and the names.
#[test]
fn unsynced_appends_defer_their_syncs_to_the_next_synced_batch() {
    let rig = Rig::new();
    rig.prepare();
    rig.append(1, 2);
    assert_eq!(rig.append_unsynced(3, 1), [Write]);
    assert_eq!(rig.append_unsynced(4, 1), [Write]);
    let rolled = [Create, Allocate, Write, Sync, Rename, Write];
    assert_eq!(rig.append_unsynced(5, 4), rolled);
    assert_eq!(rig.append_unsynced(9, 1), rolled);
    assert_eq!(rig.store.durable_index(), Index(2));
    let synced = rig.ops_of(|store| store.write(Batch::default()));
    assert_eq!(synced, [Sync, Sync, Sync, SyncDir]);
    assert_eq!(rig.store.durable_index(), Index(9));
    // Within one segment it costs no more than any append.
    assert_eq!(rig.append_unsynced(10, 1), [Write]);
    assert_eq!(rig.append(11, 1), [Write, Sync]);
    assert_eq!(rig.store.durable_index(), Index(11));
    // To append 12 again is a truncation: it syncs what is unsynced, then begins a segment.
    assert_eq!(rig.append_unsynced(12, 1), [Write]);
    let replaced = [Sync, Create, Write, Sync, Rename, SyncDir];
    assert_eq!(rig.append_unsynced(12, 1), replaced);
    assert_eq!(rig.store.durable_index(), Index(12));
}

/// A write-through makes only its own bytes durable, not the unsynced ones before them.
#[test]
fn an_append_after_unsynced_ones_is_not_written_through() {
    let rig = Rig::with_segments(SEGMENT_BYTES, WRITE_THROUGH);
    rig.prepare();
    rig.append(1, 1);
    assert_eq!(rig.append_unsynced(2, 1), [Write]);
    assert_eq!(rig.append(3, 1), [Write, Sync]);
    assert_eq!(rig.append(4, 1), [WriteThrough]);
}

#[test]
fn a_truncation_costs_what_a_roll_does() {
    let rig = Rig::new();
    rig.append(1, 3);
    rig.prepare();
    assert_eq!(rig.append(2, 1), BEGIN_SEGMENT);
    rig.prepare();
    let truncated = rig.truncate(2);
    assert_eq!(truncated, BEGIN_SEGMENT);
    assert_eq!(rig.store.last_index(), Index(1));
}

#[test]
fn a_hard_state_costs_one_write_and_one_sync() {
    let rig = Rig::new();
    for term in 1..4 {
        let written = rig.ops_of(|store| store.write(vote(term, 1)));
        assert_eq!(written, [Write, Sync]);
    }
}

/// So the sync of a concurrent append waits for at most 1 MiB of zeros, not for the whole file.
#[test]
fn zeros_are_synced_piece_by_piece() {
    let rig = Rig::with_segments(3 << 20, BUFFERED);
    let pieces = [Write, Sync].repeat(3);
    assert_eq!(rig.prepare(), [&[Create], &*pieces].concat());
}

/// A write-through bypasses the page cache, and would have to drop the pages while a caller waits.
/// Other writes are faster if the pages stay. The last append tells which kind to expect.
#[test]
fn pages_of_zeros_are_dropped_where_the_last_append_was_written_through() {
    let rig = Rig::with_segments(3 << 20, WRITE_THROUGH);
    assert_eq!(rig.prepare().pop(), Some(Sync));
    rig.append(1, 1);
    assert_eq!(rig.append(2, 1), [WriteThrough]);
    assert_eq!(rig.prepare().pop(), Some(DROP_PAGES));
    rig.truncate(2);
    rig.append(2, 600); // too large to be written through
    assert_eq!(rig.prepare().pop(), Some(Sync));
}

/// A filesystem frees a large file all at once, and every sync waits for that. So the cleaner frees
/// it in pieces.
#[test]
fn a_snapshot_that_was_replaced_is_freed_by_the_cleaner() {
    let rig = Rig::new();
    rig.append(1, 9);
    for last in [3, 6] {
        let saved = rig.ops_of(|store| store.save(meta(1, last), vec![7; 5 << 20]));
        assert!(!saved.contains(&SetLen));
    }
    let freed = rig.ops_of(|store| store.cleaner().free_unused());
    // 5 MiB and a header in pieces of 512 KiB; the last one goes when the file is closed.
    assert_eq!(freed, [SetLen; 10]);
}
