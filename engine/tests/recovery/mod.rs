//! Tests how `Store::open` treats missing and damaged files, in real directories prepared by hand.
//! An open that refuses must name the file and the offset, and change nothing. (The simulator tests
//! the states that crashes leave.) `docs/internals/format.md` has the file layouts.

#![allow(clippy::disallowed_methods, reason = "tests")]

mod commit_hint;
mod strict;
mod tail;
mod unfinished;
mod unsynced;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use afterimage_engine::format::{SECTOR, SegmentHeader};
use afterimage_engine::fs::OsFs;
use afterimage_engine::raft::LogView;
use afterimage_engine::store::{Options, Report, Store};
use afterimage_engine::{Corruption, Error, Index};
use afterimage_testing::{StoreExt, batch, files_in, finish, meta, open_on, segments};

/// The data of an entry, in bytes.
const DATA: usize = 300;
/// Two entries make a segment.
const SEGMENT_BYTES: u64 = 1024;

fn open(dir: &Path) -> Result<(Store, Report), Error> {
    let options = Options {
        segment_bytes: SEGMENT_BYTES,
        chunk_bytes: 256,
        cache_bytes: 0,
        commit_hint_every: 1,
        ..Options::default()
    };
    open_on(OsFs, dir, options)
}

fn append(store: &Store, indexes: std::ops::RangeInclusive<u64>) {
    for index in indexes {
        store.write(batch(index, DATA));
    }
}

/// The directory of a closed store with entries 1..=9 in several segments (log files).
fn log() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    append(&open(dir.path()).unwrap().0, 1..=9);
    dir
}

/// Like `log`, with a snapshot up to entry `last`. No segment is purged.
fn log_with_snapshot(last: u64) -> tempfile::TempDir {
    let dir = log();
    let (store, _) = open(dir.path()).unwrap();
    store.save(meta(1, last), vec![7; 1000]);
    dir
}

/// Removes the last segment, and all with the same base: an open copies the last records into a new
/// segment, and the old file may still be there. Returns the new last index.
fn remove_last_segment(dir: &Path) -> Index {
    let base = header(&segments(dir).pop().unwrap()).base;
    for segment in segments(dir) {
        if header(&segment).base == base {
            fs::remove_file(segment).unwrap();
        }
    }
    base.prev()
}

fn header(path: &Path) -> SegmentHeader {
    let bytes = fs::read(path).unwrap();
    SegmentHeader::decode(bytes.first_chunk().unwrap())
        .unwrap()
        .unwrap()
}

fn flip(path: &Path, at: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[at] ^= 1;
    fs::write(path, bytes).unwrap();
}

fn contents(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let read = |path: PathBuf| (path.clone(), fs::read(path).unwrap());
    files_in(dir).into_iter().map(read).collect()
}

#[track_caller]
fn assert_corrupt(error: Error, file: &Path, at: u64, because: Corruption) {
    let Error::Corrupt { path, offset, what } = error else {
        panic!("{error}");
    };
    assert_eq!((&*path, offset, what), (file, at, because));
}

/// Checks that an open refuses with this corruption at this offset, and changes nothing.
#[track_caller]
fn assert_refused(dir: &Path, file: &Path, at: u64, because: Corruption) {
    let before = contents(dir);
    assert_corrupt(open(dir).unwrap_err(), file, at, because);
    assert!(contents(dir) == before, "it changed something");
}

/// Opens the store, and checks that one of the reported decisions contains `what`.
#[track_caller]
fn open_expecting(dir: &Path, what: &str) -> (Store, Report) {
    let (store, report) = open(dir).unwrap();
    let has_it = |line: &String| line.contains(what);
    assert!(
        report.decisions.iter().any(has_it),
        "{:?}",
        report.decisions
    );
    (store, report)
}

#[test]
fn a_log_without_its_hard_state_is_refused() {
    let dir = log();
    let file = dir.path().join("hardstate");
    fs::remove_file(&file).unwrap();
    assert_refused(dir.path(), &file, 0, Corruption::NoHardState);
    // A snapshot without a hard state is refused too.
    for segment in segments(dir.path()) {
        fs::remove_file(segment).unwrap();
    }
    fs::write(dir.path().join("snapshot"), b"").unwrap();
    assert_refused(dir.path(), &file, 0, Corruption::NoHardState);
}

#[test]
fn two_bad_slots_are_refused() {
    let dir = log();
    let file = dir.path().join("hardstate");
    flip(&file, 40);
    flip(&file, SECTOR + 40);
    assert_refused(dir.path(), &file, 0, Corruption::HardState);
}

#[test]
fn a_file_of_another_log_is_refused() {
    let (dir, other) = (log_with_snapshot(4), log_with_snapshot(4));
    let names = |dir: &Path| [dir.join("snapshot"), segments(dir).pop().unwrap()];
    for (ours, theirs) in names(dir.path()).iter().zip(names(other.path())) {
        let original = fs::read(ours).unwrap();
        // Keep the foreign file's name, so that only the log ID is wrong.
        let foreign = dir.path().join(theirs.file_name().unwrap());
        fs::copy(&theirs, &foreign).unwrap();
        assert_refused(dir.path(), &foreign, 16, Corruption::Foreign); // 16: the log ID field
        fs::remove_file(&foreign).unwrap();
        fs::write(ours, original).unwrap();
    }
    open(dir.path()).unwrap();
}

#[test]
fn a_segment_whose_header_is_bad_is_refused() {
    let dir = log();
    let file = &segments(dir.path())[1];
    flip(file, 30);
    assert_refused(dir.path(), file, 0, Corruption::SegmentHeader);
}

#[test]
fn a_segment_under_another_name_is_refused() {
    let dir = log();
    let file = &segments(dir.path())[1];
    let named = SegmentHeader {
        base: Index(77),
        ..header(file)
    };
    let moved = dir.path().join(named.file_name());
    fs::rename(file, &moved).unwrap();
    assert_refused(dir.path(), &moved, 0, Corruption::SegmentHeader);
}

#[test]
fn two_segments_of_one_generation_are_refused() {
    let dir = log();
    let file = &segments(dir.path())[1];
    let twin = SegmentHeader {
        base: header(file).base.next(),
        ..header(file)
    };
    let path = dir.path().join(twin.file_name());
    fs::write(&path, twin.encode()).unwrap();
    assert_refused(dir.path(), &path, 32, Corruption::SegmentHeader); // 32: the generation field
}

#[test]
fn a_log_that_begins_too_late_is_refused() {
    let dir = log();
    let segments = segments(dir.path());
    let to = header(&segments[1]).base.prev();
    fs::remove_file(&segments[0]).unwrap();
    let gap = Corruption::Gap { from: Index(1), to };
    assert_refused(dir.path(), dir.path(), 0, gap);
}

#[test]
fn a_missing_segment_in_the_middle_is_refused() {
    let dir = log();
    let segments = segments(dir.path());
    fs::remove_file(&segments[1]).unwrap();
    let end = header(&segments[2]).prev.end;
    assert_refused(dir.path(), &segments[0], end, Corruption::BrokenChain);
}

#[test]
fn a_segment_that_does_not_match_its_successors_header_is_refused() {
    let dir = log();
    let segments = segments(dir.path());
    let end = header(&segments[1]).prev.end;
    // Damage the last record's CRC, which the next segment's header repeats.
    flip(&segments[0], end as usize - 1);
    assert_refused(dir.path(), &segments[0], end, Corruption::BrokenChain);
}

#[test]
fn a_missing_segment_below_the_snapshots_end_is_garbage() {
    let dir = log_with_snapshot(8);
    let segments = segments(dir.path());
    fs::remove_file(&segments[1]).unwrap();
    let first = header(&segments[2]).base;
    let (store, report) = open_expecting(dir.path(), "below a gap that the snapshot covers");
    assert_eq!((report.first_index, report.last_index), (first, Index(9)));
    assert_eq!(store.entries(Index(9), 1000).unwrap().len(), 1);
}

#[test]
fn a_log_that_ends_before_the_snapshot_restarts_after_it() {
    let dir = log_with_snapshot(9);
    remove_last_segment(dir.path());
    let (store, report) = open_expecting(dir.path(), "the log begins anew");
    assert_eq!(report.first_index, Index(10));
    assert_eq!(report.last_index, Index(9));
    append(&store, 10..=11);
    drop(store);
    assert_eq!(open(dir.path()).unwrap().1.last_index, Index(11));
}

#[test]
fn a_log_that_ends_where_the_snapshot_does_is_kept() {
    let dir = log_with_snapshot(9);
    let (_, report) = open(dir.path()).unwrap();
    let ends = (report.first_index, report.last_index);
    assert_eq!(ends, (Index(1), Index(9)));
    assert!(!report.ambiguous_tail);
}

/// A bad last record may be a torn write, or a durable record that rotted. Each open reports this
/// as `ambiguous_tail`, until a new entry is appended.
#[test]
fn an_ambiguous_tail_is_reported_until_the_next_append() {
    let dir = tempfile::tempdir().unwrap();
    append(&open(dir.path()).unwrap().0, 1..=2);
    let path = segments(dir.path()).pop().unwrap();
    let bytes = fs::read(&path).unwrap();
    let last = bytes.iter().rposition(|byte| *byte != 0).unwrap();
    flip(&path, last);
    for _ in 0..2 {
        let (_, report) = open(dir.path()).unwrap();
        assert_eq!(report.last_index, Index(1));
        assert!(report.ambiguous_tail);
    }
    // The open copied entry 1 to a new segment. The new entry proves that copy durable.
    append(&open(dir.path()).unwrap().0, 2..=2);
    assert!(!open(dir.path()).unwrap().1.ambiguous_tail);
}

#[test]
fn a_discarded_segment_counts_for_nothing_even_if_its_header_is_bad() {
    let dir = log();
    let (store, _) = open(dir.path()).unwrap();
    // Installing a snapshot up to term 2, index 20 discards the log: its segments are "dead".
    finish(&mut store.receive(meta(2, 20), vec![1; 600]));
    drop(store);
    let left = segments(dir.path());
    flip(&left[0], 30);
    let (store, report) = open_expecting(dir.path(), "dead, its header is bad");
    assert!(report.decisions.iter().any(|line| line.ends_with(": dead")));
    assert_eq!(report.first_index, Index(21));
    assert_eq!(report.last_index, Index(20));
    // The cleaner deletes all dead segments, including the damaged one.
    store.clean();
    assert!(segments(dir.path()).is_empty(), "of {left:?}");
}

#[test]
fn what_was_truncated_stays_hidden_though_its_file_is_there() {
    let dir = log();
    let (store, _) = open(dir.path()).unwrap();
    store.truncate_suffix(Index(2)).unwrap();
    store.write_submitted();
    drop(store);
    let (_, report) = open_expecting(dir.path(), ": hidden");
    assert_eq!(report.last_index, Index(1));
}

#[test]
fn a_bad_snapshot_is_refused_where_it_is_bad() {
    let dir = log_with_snapshot(8);
    let file = dir.path().join("snapshot");
    let whole = fs::read(&file).unwrap();
    flip(&file, 100);
    assert_refused(dir.path(), &file, 0, Corruption::SnapshotHeader);
    fs::write(&file, &whole).unwrap();
    flip(&file, SECTOR);
    assert_refused(dir.path(), &file, SECTOR as u64, Corruption::SnapshotHeader);
    fs::write(&file, &whole[..whole.len() - 1]).unwrap();
    let len = whole.len() as u64 - 1;
    assert_refused(dir.path(), &file, len, Corruption::SnapshotData);
    // A bad data chunk is found only when it is read. Each has 256 bytes and a 4-byte CRC.
    fs::write(&file, &whole).unwrap();
    let second_chunk = 2 * SECTOR + 256 + 4;
    flip(&file, second_chunk + 9);
    let (store, _) = open(dir.path()).unwrap();
    let reader = store.open_snapshot().unwrap().unwrap();
    assert_eq!(reader.read(0).unwrap(), [7; 256]);
    let error = reader.read(256).unwrap_err();
    assert_corrupt(error, &file, second_chunk as u64, Corruption::SnapshotData);
}

#[test]
fn rot_in_a_closed_segment_is_reported_by_each_read() {
    let dir = log();
    let file = &segments(dir.path())[0];
    flip(file, SECTOR + 100);
    let (store, report) = open(dir.path()).unwrap();
    assert_eq!(report.last_index, Index(9));
    for _ in 0..2 {
        let error = store.entries(Index(1), 1 << 20).unwrap_err();
        assert_corrupt(error, file, SECTOR as u64, Corruption::DurableRecord);
    }
    // The rest can be read.
    assert_eq!(store.entries(Index(9), 1).unwrap()[0].index, Index(9));
}

#[test]
fn unfinished_files_are_removed() {
    let dir = log();
    let name = "segment-0123456789abcdef.tmp";
    let tmp = dir.path().join(name);
    fs::write(&tmp, b"anything").unwrap();
    let foreign = dir.path().join("README");
    fs::write(&foreign, b"not ours").unwrap();
    let (_, report) = open(dir.path()).unwrap();
    assert!(report.garbage.contains(&name.to_owned()));
    assert!(!tmp.exists() && foreign.exists());
}
