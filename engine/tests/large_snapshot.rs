//! A snapshot is saved, read and installed as a stream, with far less memory than its size.

use std::path::Path;

use afterimage_engine::fs::OsFs;
use afterimage_engine::store::{Options, SnapshotSource, Store};
use afterimage_testing::{
    LAST_PIECE, MORE_PIECES, StoreExt, batch, finish, heap_of, meta, open_on,
};

/// The size of the snapshot's data in bytes. Deliberately not a multiple of the file's chunk size.
const STATE_BYTES: usize = (256 << 20) + 12_345;
/// The bytes that a leader sends in one message. Deliberately not a divisor of the chunk size.
const PIECE: usize = 100_000;
/// The heap that an operation may use in addition to one chunk, in bytes.
const HEAP: usize = 4 << 20;

/// A state whose bytes are generated when they are read.
#[derive(Default)]
struct Generated {
    offset: usize,
    crc: crc32fast::Hasher,
}

impl SnapshotSource for Generated {
    fn read(&mut self, out: &mut Vec<u8>, max: usize) -> bool {
        let from = out.len();
        let n = max.min(STATE_BYTES - self.offset);
        // The data is a sequence of distinct 8-byte numbers, so that all chunks differ.
        let already_read = self.offset % 8;
        for number in self.offset / 8..(self.offset + n).div_ceil(8) {
            let mixed = (number as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            out.extend_from_slice(&mixed.to_le_bytes());
        }
        out.drain(from..from + already_read);
        out.truncate(from + n);
        self.crc.update(&out[from..]);
        self.offset += n;
        self.offset < STATE_BYTES
    }
}

fn crc_of_all() -> u32 {
    let mut state = Generated::default();
    let mut piece = Vec::new();
    while state.read(&mut piece, 64 << 10) {
        piece.clear();
    }
    state.crc.finalize()
}

fn open(dir: &Path) -> Store {
    open_on(OsFs, dir, Options::default()).unwrap().0
}

/// Passes each chunk of the snapshot to `visit`, with its offset. Returns the CRC of all data.
fn read(store: &Store, mut visit: impl FnMut(u64, Vec<u8>)) -> u32 {
    let reader = store.open_snapshot().unwrap().unwrap();
    let mut crc = crc32fast::Hasher::new();
    let mut at = 0;
    while at < reader.data_len() {
        let piece = reader.read(at).unwrap();
        crc.update(&piece);
        let from = at;
        at += piece.len() as u64;
        visit(from, piece);
    }
    assert_eq!(at, STATE_BYTES as u64);
    crc.finalize()
}

/// Streams one store's snapshot into another, piece by piece.
fn send(from: &Store, to: &Store) {
    let mut install = to.install(meta(1, 1));
    read(from, |at, chunk| {
        for (i, piece) in chunk.chunks(PIECE).enumerate() {
            assert!(install.push(at + (i * PIECE) as u64, piece.to_vec(), MORE_PIECES));
            while install.has_work() {
                install.step().unwrap();
            }
        }
    });
    assert!(install.push(install.wanted(), Vec::new(), LAST_PIECE));
    finish(&mut install);
    assert!(install.outcome().unwrap().taken);
}

#[test]
fn a_snapshot_larger_than_the_heap_is_saved_read_and_installed() {
    // The measurement works: memory that is held is counted.
    let (held, heap) = heap_of(|| std::hint::black_box(vec![1u8; 2 * HEAP]));
    assert!((2 * HEAP..3 * HEAP).contains(&heap.peak), "{heap:?}");
    drop(held);

    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let expected = crc_of_all();
    let bound = HEAP + Options::default().chunk_bytes;

    let leader = open(&dir.path().join("leader"));
    leader.write(batch(1, 0));
    let (saved, heap) = heap_of(|| {
        let save = leader.save_snapshot(meta(1, 1), Box::new(Generated::default()));
        save.run().unwrap()
    });
    assert!(saved);
    assert!(heap.peak < bound, "a save takes {heap:?}");

    let (crc, heap) = heap_of(|| read(&leader, |_, _| {}));
    assert_eq!(crc, expected);
    assert!(heap.peak < bound, "a read takes {heap:?}");

    let follower = open(&dir.path().join("follower"));
    let ((), heap) = heap_of(|| send(&leader, &follower));
    assert!(heap.peak < bound, "an install takes {heap:?}");
    drop(leader);

    // Reopen the follower, to check its files rather than its memory.
    drop(follower);
    let (follower, heap) = heap_of(|| open(&dir.path().join("follower")));
    assert!(heap.peak < bound, "an open takes {heap:?}");
    assert_eq!(read(&follower, |_, _| {}), expected);
    assert_eq!(follower.snapshot(), Some(meta(1, 1)));
}
