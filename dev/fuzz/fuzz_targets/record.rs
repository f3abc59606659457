#![no_main]
//! Fuzzes the parser of one log record: it must not panic, or claim bytes beyond the input. The
//! first 8 input bytes are the nonce that seeds the CRCs. Layout: `engine/src/log/record.rs`.

use afterimage_engine::format::{Parsed, parse_record};
use libfuzzer_sys::fuzz_target;

const HEADER_BYTES: usize = 40;
const CRC_BYTES: usize = 4;

fuzz_target!(|data: &[u8]| {
    let Some((nonce, rest)) = data.split_first_chunk::<8>() else {
        return;
    };
    let nonce = u64::from_le_bytes(*nonce);
    let mut bytes = rest.to_vec();
    for repaired in [false, true] {
        if repaired && bytes.len() >= HEADER_BYTES + CRC_BYTES {
            repair(&mut bytes, nonce);
        }
        let available = bytes.len() as u64;
        match parse_record(&bytes, available, nonce) {
            Parsed::Record { header, .. } => assert!(header.frame_len() <= bytes.len()),
            Parsed::Need(n) => assert!(n <= bytes.len().max(HEADER_BYTES)),
            Parsed::Bad => {}
        }
    }
});

/// Sets both CRCs, which random input would hardly ever pass: the header's in bytes 6..8, and the
/// record's in its last bytes. The record begins with its length, and is padded to a multiple of 8.
fn repair(bytes: &mut [u8], nonce: u64) {
    bytes[5] = 0; // The parser refuses any flag.
    let crc = |parts: [&[u8]; 2]| {
        let mut crc = crc32fast::Hasher::new();
        crc.update(&nonce.to_le_bytes());
        parts.into_iter().for_each(|part| crc.update(part));
        crc.finalize()
    };
    let header = crc([&bytes[..6], &bytes[8..HEADER_BYTES]]) as u16;
    bytes[6..8].copy_from_slice(&header.to_le_bytes());
    let len = u32::from_le_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]) as usize;
    let end = len.next_multiple_of(8);
    if (HEADER_BYTES + CRC_BYTES..=bytes.len()).contains(&end) {
        let whole = crc([&bytes[..end - CRC_BYTES], &[]]);
        bytes[end - CRC_BYTES..end].copy_from_slice(&whole.to_le_bytes());
    }
}
