//! Tests how recovery finds the end of the log. A bad record in the last segment is a *torn tail*
//! and is cut off, unless a later record proves that it was durable (by its `sync_floor`, the
//! durable index when it was written). Then the open must refuse, and change nothing. Record sizes
//! vary widely, so that records cross the boundaries of reads.

use std::fs;
use std::path::{Path, PathBuf};

use afterimage_engine::format::{Parsed, RecordHeader, SECTOR, SegmentHeader, parse_record};
use afterimage_engine::fs::OsFs;
use afterimage_engine::raft::LogView;
use afterimage_engine::store::{Options, Report, Store};
use afterimage_engine::{Corruption, Error, Index};
use afterimage_testing::{StoreExt, entry, open_on, segments};
use proptest::collection::vec;
use proptest::prelude::*;

fn open(dir: &Path) -> Result<(Store, Report), Error> {
    let options = Options {
        segment_bytes: 64 << 20, // all in one
        ..Options::default()
    };
    open_on(OsFs, dir, options)
}

/// Appends and syncs one batch, with entries of these sizes.
fn append(store: &Store, sizes: &[usize]) {
    let first = store.last_index().0 + 1;
    let entries = (first..).zip(sizes).map(|(i, &size)| entry(1, i, size));
    store.write(entries.collect::<Vec<_>>());
}

fn segment(dir: &Path) -> PathBuf {
    let [only] = segments(dir).try_into().unwrap();
    only
}

/// Each record and where it begins.
fn records(bytes: &[u8]) -> Vec<(usize, RecordHeader)> {
    let header = SegmentHeader::decode(bytes.first_chunk().unwrap());
    let nonce = header.unwrap().unwrap().nonce;
    let mut records = Vec::new();
    let mut at = SECTOR;
    while let Parsed::Record { header, .. } =
        parse_record(&bytes[at..], (bytes.len() - at) as u64, nonce)
    {
        records.push((at, header));
        at += header.frame_len();
    }
    records
}

fn sizes() -> impl Strategy<Value = Vec<Vec<usize>>> {
    let size = prop_oneof![
        6 => 0..200usize,
        3 => 0..20_000usize,
        1 => 200_000..700_000usize,
    ];
    vec(vec(size, 1..7), 2..16)
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 80, failure_persistence: None, ..ProptestConfig::default()
    })]

    #[test]
    fn a_bad_record_is_cut_off_unless_it_is_proven_durable(
        batches in sizes(),
        // The bits to flip, as (record, byte, bit); then perhaps a place to truncate the file.
        bad in vec((any::<prop::sample::Index>(), any::<prop::sample::Index>(), 0..8u8), 1..3),
        cut in proptest::option::weighted(0.3, any::<prop::sample::Index>()),
    ) {
        let dir = tempfile::tempdir().unwrap();
        let (store, _) = open(dir.path()).unwrap();
        for batch in &batches {
            append(&store, batch);
        }
        drop(store);
        let path = segment(dir.path());
        let original = fs::read(&path).unwrap();
        let written = records(&original);
        prop_assert_eq!(written.len(), batches.iter().flatten().count());

        let mut bytes = original.clone();
        for (which, at, bit) in &bad {
            let (from, header) = which.get(&written);
            bytes[from + at.index(header.frame_len())] ^= 1 << bit;
        }
        if let Some(cut) = cut {
            let (from, header) = written.last().unwrap();
            bytes.truncate(SECTOR + cut.index(from + header.frame_len() - SECTOR));
        }
        fs::write(&path, &bytes).unwrap();

        let is_good = |(from, header): &(usize, RecordHeader)| {
            let frame = *from..from + header.frame_len();
            bytes.get(frame.clone()) == Some(&original[frame])
        };
        let good_prefix = written.iter().take_while(|record| is_good(record)).count();
        let later = written.iter().skip(good_prefix).filter(|record| is_good(record));
        let floor = later.map(|(_, header)| header.sync_floor).max();
        let first_bad = Index(good_prefix as u64 + 1);
        let was_durable = floor.is_some_and(|floor| floor >= first_bad);
        let end = written.get(good_prefix).map(|(from, _)| *from as u64);
        match open(dir.path()) {
            Err(Error::Corrupt { path: named, offset, what: Corruption::DurableRecord }) => {
                prop_assert!(was_durable, "{} was refused", first_bad);
                prop_assert_eq!((named, Some(offset)), (path.clone(), end));
                prop_assert_eq!(fs::read(&path).unwrap(), bytes, "it was touched");
            }
            Err(e) => prop_assert!(false, "{}", e),
            Ok((store, report)) => {
                prop_assert!(!was_durable, "{} was cut", first_bad);
                prop_assert_eq!(store.last_index(), first_bad.prev());
                // Only non-zero bytes after the last good record count as a torn tail.
                let rest = end.map_or(&[][..], |end| bytes.get(end as usize..).unwrap_or(&[]));
                let is_torn = rest.iter().any(|byte| *byte != 0);
                let torn = is_torn.then(|| (path.clone(), end.unwrap()));
                prop_assert_eq!(report.torn_tail, torn);
                prop_assert_eq!(report.ambiguous_tail, is_torn);
                for (entry, size) in (1..first_bad.0).zip(batches.iter().flatten()) {
                    let data = store.entry(Index(entry)).unwrap().data;
                    prop_assert_eq!(data.len(), *size);
                    prop_assert!(data.iter().all(|byte| *byte == entry as u8));
                }
            }
        }
    }
}

/// Recovery scans the bytes after a bad record in pieces of 1 MiB. It must find the one record that
/// proves the bad one durable, whether that starts near a piece's end, lies in a later piece, or
/// spans pieces. Each case is the data size of the bad record, and that of the proof.
#[test]
fn one_record_is_proof_enough_wherever_it_stands() {
    const PIECE: usize = 1 << 20;
    const FRAME: usize = 44; // a record's header and CRC
    let at_the_border = (0..=64).step_by(8).map(|back| (PIECE - back - FRAME, 10));
    let beyond = [
        (10, PIECE + 1000),
        (PIECE / 2, PIECE),
        (2 * PIECE + 1000, 10),
    ];
    for (bad, proof) in at_the_border.chain(beyond) {
        let dir = tempfile::tempdir().unwrap();
        let (store, _) = open(dir.path()).unwrap();
        for size in [10, bad, proof] {
            append(&store, &[size]);
        }
        drop(store);
        let path = segment(dir.path());
        let mut bytes = fs::read(&path).unwrap();
        let (at, _) = records(&bytes)[1];
        bytes[at + 41] ^= 1; // in the data, which follows a header of 40 bytes
        fs::write(&path, &bytes).unwrap();
        match open(dir.path()) {
            Err(Error::Corrupt { offset, .. }) => assert_eq!(offset, at as u64),
            other => panic!("{bad}, {proof}: {other:?}"),
        }
    }
}
