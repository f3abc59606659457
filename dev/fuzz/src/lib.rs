//! Helpers of the fuzz targets: they put the input into a store's directory in memory, and call
//! `exercise`. Errors about bad data are fine; a panic is a bug.

use std::sync::Arc;

use afterimage_engine::format::{SECTOR, Slot};
use afterimage_engine::store::Options;
use afterimage_testing::{StoreExt, inspect, open_seeded, seal, vote};

pub use afterimage_testing::Memory;

/// The log ID in all file headers. A store rejects files of another log.
pub const LOG_ID: u64 = 7;
const DIR: &str = "/log";

/// Gives a file the right magic, version, log ID and checksum, so that a decoder looks at the rest.
pub fn head(file: &mut [u8], magic: &[u8; 8]) {
    if file.len() >= SECTOR {
        file[..8].copy_from_slice(magic);
        file[8..12].copy_from_slice(&1u32.to_le_bytes());
        file[16..24].copy_from_slice(&LOG_ID.to_le_bytes());
        seal(file);
    }
}

/// A store's directory with only a valid hard state.
pub fn directory() -> Memory {
    let slot = |sequence| Slot {
        log_id: LOG_ID,
        sequence,
        hard_state: vote(3, 1),
        doubtful: false,
        other_crc: 0,
    };
    let disk = Memory::default();
    let slots = [slot(2).encode(), slot(3).encode()];
    disk.put("/log/hardstate", slots.concat());
    disk
}

/// Runs the inspector's `dump`, `verify` and `propose`, then opens the store and reads all of it.
pub fn exercise(disk: &Memory) {
    inspect(disk, DIR);
    let seed = 1 << 40;
    let opened = open_seeded(Arc::new(disk.clone()), seed, DIR, Options::default());
    let Ok((store, _)) = opened else { return };
    let _ = store.read_log(1000);
    let _ = store.read_snapshot();
}
