#![no_main]
//! Fuzzes the snapshot file: `exercise` inspects, opens and reads a store with the input as its
//! snapshot. If the first byte is even, `head` first fixes the header's magic, version, log id and
//! checksum, so that the decoder gets past them.

use afterimage_engine::format::decode_membership;
use afterimage_fuzz::{directory, exercise, head};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    let Some((mode, bytes)) = data.split_first() else {
        return;
    };
    let _ = decode_membership(bytes);
    let mut bytes = bytes.to_vec();
    if mode % 2 == 0 {
        head(&mut bytes, b"AFTIMSNP");
    }
    let disk = directory();
    disk.put("/log/snapshot", bytes);
    exercise(&disk);
});
