//! Feeds arbitrary and damaged bytes to the decoders, the inspector and `Store::open`. They must
//! terminate, not panic, and not allocate much more than their input. `dev/fuzz` has the
//! long-running version. For the byte offsets see `docs/internals/format.md`; `seal` repairs a header's checksum.
//!
//! A segment begins with a header sector, whose bytes 40..48 are the *nonce* that seeds its
//! records' CRCs. A record's 40-byte header has the length at 0..4, and its own CRC at 6..8.

use std::path::Path;
use std::sync::Arc;

use afterimage_engine::format::{
    CommitHint, Link, Parsed, RecordHeader, SECTOR, Sector, SegmentHeader, Slot, SnapshotHeader,
    decode_membership, parse_record,
};
use afterimage_engine::fs::Fs;
use afterimage_engine::inspect::Inspector;
use afterimage_engine::raft::LogView;
use afterimage_engine::store::{Batch, Options, Store};
use afterimage_engine::{Error, Index, Membership, NodeId, SnapshotMeta, Term};
use afterimage_testing::{Memory, StoreExt, entry, heap_of, inspect, open_seeded, seal, vote};
use proptest::collection::vec;
use proptest::prelude::*;

const DIR: &str = "/log";
/// What the code allocates for itself, whatever the input: buffers to read into.
const BUFFER_BYTES: usize = 160 << 10;

fn open(disk: &Memory) -> Result<Store, Error> {
    let options = Options {
        segment_bytes: 1500,
        chunk_bytes: 512,
        ..Options::default()
    };
    let seed = 1 << 40;
    Ok(open_seeded(Arc::new(disk.clone()), seed, DIR, options)?.0)
}

/// A directory with votes, several segments, a truncation and a snapshot.
fn sample() -> Memory {
    let disk = Memory::default();
    let store = open(&disk).expect("a new store");
    for (term, first) in [(1, 1), (2, 18)] {
        for index in first..=25 {
            store.write(Batch {
                hard_state: Some(vote(term, 1)),
                entries: vec![entry(term, index, 60)],
            });
        }
    }
    let meta = SnapshotMeta {
        last_index: Index(9),
        last_term: Term(1),
        membership: Membership {
            voters: vec![NodeId(1), NodeId(2)],
            learners: vec![NodeId(3)],
        },
    };
    store.save(meta, vec![7; 1200]);
    disk
}

/// Opens the store and reads all of it. Errors are allowed.
fn open_and_read(disk: &Memory) {
    if let Ok(store) = open(disk) {
        let _ = store.read_log(1000);
        let _ = store.read_snapshot();
    }
}

/// Inspects the directory, and opens it. Neither may allocate much more than the files' size.
#[track_caller]
fn check(disk: &Memory) {
    let limit = allocation_limit(disk);
    let allocated = largest_allocation(|| inspect(disk, DIR));
    assert!(allocated <= limit, "inspecting: {allocated} > {limit}");
    let allocated = largest_allocation(|| open_and_read(disk));
    assert!(allocated <= limit, "opening: {allocated} > {limit}");
}

fn allocation_limit(disk: &Memory) -> usize {
    let input: usize = disk.contents().values().map(Vec::len).sum();
    2 * input + BUFFER_BYTES
}

fn largest_allocation(work: impl FnOnce()) -> usize {
    heap_of(work).1.largest
}

#[test]
fn allocations_are_counted() {
    let bytes = largest_allocation(|| drop(std::hint::black_box(vec![1u8; 12_345])));
    assert_eq!(bytes, 12_345);
}

/// A sector that gets past the checksum, the magic and the version.
fn as_header(mut bytes: Vec<u8>, magic: &[u8; 8]) -> Sector {
    bytes.resize(SECTOR, 0);
    bytes[..8].copy_from_slice(magic);
    bytes[8..12].copy_from_slice(&1u32.to_le_bytes());
    seal(&mut bytes);
    bytes.try_into().expect("sized above")
}

/// Makes a valid header sector of the first 100 bytes, which span all fields. The rest follows it.
fn with_header(mut bytes: Vec<u8>, magic: &[u8; 8]) -> Vec<u8> {
    let rest = bytes.split_off(bytes.len().min(100));
    [as_header(bytes, magic).to_vec(), rest].concat()
}

/// A way to damage a file at a random offset.
#[derive(Debug, Clone)]
enum Damage {
    Set(Vec<u8>),
    Cut,
    Append(Vec<u8>),
    /// Inserts bytes, which shifts the rest of the file.
    Insert(Vec<u8>),
    /// Sets bytes of a field, and then the sector's checksum.
    Field(Vec<u8>),
}

fn damage() -> impl Strategy<Value = Damage> {
    let bytes = || vec(any::<u8>(), 1..80);
    let number = prop::sample::select(vec![0, 1, 7, 511, 1 << 31, u64::MAX >> 1, u64::MAX]);
    prop_oneof![
        2 => bytes().prop_map(Damage::Set),
        1 => Just(Damage::Cut),
        1 => bytes().prop_map(Damage::Append),
        1 => bytes().prop_map(Damage::Insert),
        3 => number.prop_map(|n: u64| Damage::Field(n.to_le_bytes().to_vec())),
        1 => vec(any::<u8>(), 1..9).prop_map(Damage::Field),
    ]
}

fn apply(bytes: &mut Vec<u8>, at: prop::sample::Index, how: &Damage) {
    let at = if bytes.is_empty() {
        0
    } else {
        at.index(bytes.len())
    };
    match how {
        Damage::Set(with) => {
            let n = with.len().min(bytes.len() - at);
            bytes[at..at + n].copy_from_slice(&with[..n]);
        }
        Damage::Cut => bytes.truncate(at),
        Damage::Append(with) => bytes.extend(with),
        Damage::Insert(with) => drop(bytes.splice(at..at, with.iter().copied())),
        Damage::Field(with) => {
            // One of 12, 16, ..., 88: the header's fields, after the magic and the version.
            let at = 12 + at % 80 / 4 * 4;
            if let Some(sector) = bytes.get_mut(..SECTOR) {
                sector[at..at + with.len()].copy_from_slice(with);
                seal(sector);
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 600, failure_persistence: None, ..ProptestConfig::default()
    })]

    #[test]
    fn single_decoders_take_any_bytes(
        bytes in vec(any::<u8>(), 0..700),
        available in any::<u64>(),
        nonce in any::<u64>(),
    ) {
        let allocated = largest_allocation(|| {
            if let Parsed::Need(n) = parse_record(&bytes, available, nonce) {
                assert!(n as u64 <= available.max(40));
            }
            for start in bytes.windows(40).step_by(8) {
                let _ = RecordHeader::decode(start.try_into().expect("40 bytes"), nonce);
            }
            let _ = decode_membership(&bytes);
        });
        prop_assert!(allocated <= 2 * bytes.len() + 64, "{} of {}", allocated, bytes.len());
        let allocated = largest_allocation(|| {
            let _ = SegmentHeader::decode(&as_header(bytes.clone(), b"AFTIMSEG"));
            let _ = Slot::decode(&as_header(bytes.clone(), b"AFTIM-HS"));
            let _ = CommitHint::decode(&as_header(bytes.clone(), b"AFTIM-CI"));
            if let Ok(Some(header)) = SnapshotHeader::decode(&as_header(bytes.clone(), b"AFTIMSNP")) {
                assert!(header.membership_len <= 1 << 20);
            }
        });
        prop_assert!(allocated <= 2 * SECTOR + bytes.len(), "{}", allocated);
    }

    #[test]
    fn a_directory_of_any_bytes_is_inspected_and_opened(
        slots in vec(any::<u8>(), 0..1100),
        header in vec(any::<u8>(), 12..100),
        records in vec(any::<u8>(), 0..3000),
        snapshot in prop::option::of(vec(any::<u8>(), 12..2000)),
        has_valid_headers in any::<bool>(),
    ) {
        let disk = Memory::default();
        let mut hard_state = slots;
        if has_valid_headers {
            hard_state = with_header(hard_state, b"AFTIM-HS");
        }
        disk.put("/log/hardstate", hard_state);
        let mut segment = as_header(header, b"AFTIMSEG").to_vec();
        segment.extend(records);
        if has_valid_headers {
            // Use the hard state's log ID, and the base and generation of the file name below.
            let id: [u8; 8] = disk.contents()["/log/hardstate"][16..24].try_into().expect("8");
            segment[16..24].copy_from_slice(&id);
            segment[24..40].fill(0);
            (segment[24], segment[32]) = (1, 1);
            seal(&mut segment[..SECTOR]);
        }
        disk.put("/log/log-00000000000000000001-0000000000000001.seg", segment);
        if let Some(bytes) = snapshot {
            disk.put("/log/snapshot", with_header(bytes, b"AFTIMSNP"));
        }
        check(&disk);
    }

    #[test]
    fn a_damaged_directory_is_inspected_and_opened(
        damages in vec(
            (any::<prop::sample::Index>(), any::<prop::sample::Index>(), damage()), 1..4),
    ) {
        let disk = sample();
        for (file, at, how) in damages {
            let contents = disk.contents();
            let names: Vec<_> = contents.keys().filter(|name| !name.ends_with("LOCK")).collect();
            let name = names[file.index(names.len())];
            let mut bytes = contents[name].clone();
            apply(&mut bytes, at, &how);
            disk.put(name, bytes);
        }
        check(&disk);
    }
}

/// A valid header says that a gigabyte follows. A reader must compare that with the file's length
/// before it allocates.
#[test]
fn a_record_length_is_checked_against_the_file_length() {
    let disk = sample();
    let contents = disk.contents();
    let (name, bytes) = contents
        .iter()
        .find(|(name, _)| name.ends_with("-0000000000000001.seg"))
        .expect("the first segment");
    let mut bytes = bytes.clone();
    let nonce = u64::from_le_bytes(bytes[40..48].try_into().expect("8 bytes"));
    let record = &mut bytes[SECTOR..SECTOR + 40];
    forge_length(record, 1 << 30, nonce);
    let first = record.first_chunk().expect("40 bytes");
    let decoded = RecordHeader::decode(first, nonce).expect("it looks like a record");
    assert!(decoded.data_len > 1 << 29);
    // Make the file longer than one read, so that no short read reveals its length.
    bytes.resize(20_000, 0);
    disk.put(name, bytes);
    let store = open(&disk).expect("it is in a sealed segment");
    let allocated = largest_allocation(|| assert!(store.entries(Index(1), 1).is_err()));
    assert!(allocated <= BUFFER_BYTES, "{allocated}");
    drop(store);
    check(&disk);
}

/// A forged length after the log's last record, where recovery searches for more records.
#[test]
fn a_forged_length_after_the_last_record_is_not_allocated() {
    let disk = sample();
    drop(open(&disk).expect("as it was written"));
    let contents = disk.contents();
    let segments = contents.iter().filter(|(name, _)| name.ends_with(".seg"));
    let (name, bytes) = segments.max_by_key(|(name, _)| *name).expect("the newest");
    let mut bytes = bytes.clone();
    let nonce = u64::from_le_bytes(bytes[40..48].try_into().expect("8 bytes"));
    let real_header = bytes[SECTOR..SECTOR + 40].to_vec();
    let end = bytes.len().next_multiple_of(8);
    bytes.resize(end + 20_000, 0);
    let record = &mut bytes[end + 800..end + 840];
    record.copy_from_slice(&real_header);
    forge_length(record, 1 << 30, nonce);
    disk.put(name, bytes);
    let limit = allocation_limit(&disk);
    let allocated = largest_allocation(|| drop(open(&disk)));
    assert!(allocated <= limit, "{allocated}");
}

/// A snapshot's header claims a membership of 1 MiB, more than the file has.
#[test]
fn a_forged_membership_length_is_not_allocated() {
    let disk = sample();
    let contents = disk.contents();
    let snapshot = contents.iter().find(|(name, _)| name.ends_with("snapshot"));
    let (name, bytes) = snapshot.expect("there is one");
    let mut bytes = bytes.clone();
    bytes[60..64].copy_from_slice(&(1u32 << 20).to_le_bytes());
    seal(&mut bytes[..SECTOR]);
    disk.put(name, bytes);
    check(&disk);
}

/// Puts this length into a record's header, with the right CRC.
fn forge_length(header: &mut [u8], len: u32, nonce: u64) {
    header[..4].copy_from_slice(&len.to_le_bytes());
    let mut crc = crc32fast::Hasher::new();
    crc.update(&nonce.to_le_bytes());
    crc.update(&header[..6]);
    crc.update(&header[8..]);
    header[6..8].copy_from_slice(&(crc.finalize() as u16).to_le_bytes());
}

#[test]
fn the_sample_is_undamaged() {
    let disk = sample();
    let fs: Arc<dyn Fs> = Arc::new(disk.clone());
    let inspector = Inspector::open(fs, Path::new(DIR)).expect("a log directory");
    let verified = inspector.verify().expect("memory does not fail");
    assert!(verified.is_clean(), "{verified:#?}");
    assert!(
        verified.segments > 2 && verified.records > 20,
        "{verified:#?}"
    );
    check(&disk);
}

/// A header with a number above the limit is rejected, because adding to it could overflow.
#[test]
fn the_numbers_of_a_header_have_limits() {
    const MAX: u64 = u64::MAX >> 1;
    let segment_ok = |at: usize, number: u64| {
        let header = SegmentHeader {
            log_id: 1,
            base: Index(3),
            generation: 2,
            nonce: 7,
            prev: Link::default(),
            floor: Index(2),
            created_at_ms: 0,
        };
        let sector = with_number(header.encode(), at, number);
        SegmentHeader::decode(&sector).unwrap().is_some()
    };
    let (base, generation, prev_record_end) = (24, 32, 64); // offsets in the header
    for (at, lowest) in [(base, 1), (generation, 1), (prev_record_end, 0)] {
        assert!(segment_ok(at, lowest) && segment_ok(at, MAX));
        assert!(lowest == 0 || !segment_ok(at, 0));
        assert!(!segment_ok(at, MAX + 1) && !segment_ok(at, u64::MAX));
    }
    // Offset 76 counts the records before the base that were not known durable. Base 3 has two.
    let unproven_ok = |count: u64| segment_ok(76, count);
    assert!(
        unproven_ok(0) && unproven_ok(2) && !unproven_ok(3) && !unproven_ok(u64::from(u32::MAX))
    );
    let slot_ok = |number: u64| {
        let sector = with_number(as_header(Vec::new(), b"AFTIM-HS"), 24, number); // its sequence
        Slot::decode(&sector).unwrap().is_some()
    };
    assert!(slot_ok(0) && slot_ok(MAX) && !slot_ok(MAX + 1) && !slot_ok(u64::MAX));
    let hint_ok = |number: u64| {
        let hint = CommitHint {
            log_id: 1,
            index: Index(0),
        };
        let sector = with_number(hint.encode(), 24, number); // its index
        CommitHint::decode(&sector).unwrap().is_some()
    };
    assert!(hint_ok(0) && hint_ok(MAX) && !hint_ok(MAX + 1) && !hint_ok(u64::MAX));
    let snapshot_ok = |at: usize, number: u64| {
        let mut header = as_header(vec![0; SECTOR], b"AFTIMSNP");
        header[12] = 1; // the size of a chunk, which must not be 0
        let header = with_number(header, at, number);
        SnapshotHeader::decode(&header).unwrap().is_some()
    };
    let (last_index, min_generation) = (24, 40);
    for at in [last_index, min_generation] {
        assert!(snapshot_ok(at, 0) && snapshot_ok(at, MAX));
        assert!(!snapshot_ok(at, MAX + 1) && !snapshot_ok(at, u64::MAX));
    }
    let membership_ok = |len: u32| {
        let mut header = as_header(vec![0; SECTOR], b"AFTIMSNP");
        header[12] = 1;
        header[60..64].copy_from_slice(&len.to_le_bytes());
        seal(&mut header);
        SnapshotHeader::decode(&header).unwrap().is_some()
    };
    assert!(membership_ok(1 << 20) && !membership_ok((1 << 20) + 1));
}

fn with_number(mut sector: Sector, at: usize, number: u64) -> Sector {
    sector[at..at + 8].copy_from_slice(&number.to_le_bytes());
    seal(&mut sector);
    sector
}
