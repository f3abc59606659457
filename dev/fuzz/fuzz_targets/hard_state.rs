#![no_main]
//! Fuzzes the file of the hard state (term and vote): inspecting and opening it must not panic. For
//! half of the inputs, `head` gives the first of its two slots a valid header and checksum.

use afterimage_fuzz::{Memory, exercise, head};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    let Some((mode, bytes)) = data.split_first() else {
        return;
    };
    let mut bytes = bytes.to_vec();
    if mode % 2 == 0 {
        head(&mut bytes, b"AFTIM-HS");
    }
    let disk = Memory::default();
    disk.put("/log/hardstate", bytes);
    exercise(&disk);
});
