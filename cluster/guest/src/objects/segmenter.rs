//! Chooses where a connection's data is split, and how long the rest is held back.
//!
//! Linux splits a stream at multiples of the path's segment size, so a short message on an idle
//! connection always arrives whole. Most of those places are passed over, as with receive offload.

use std::ops::Range;

use afterimage_disk::rng::hash;

use crate::harshness::Harshness;

/// The payload of a segment on Ethernet, in a tunnel, with jumbo frames, and with the default MSS.
const PATH_BYTES: [u64; 6] = [1448, 1448, 1448, 1368, 8948, 524];
/// Over loopback, a segment takes half of the peer's first window.
const LOOPBACK_BYTES: u64 = 32 << 10;
const SPLIT_EVERY: u64 = 2;
/// The rest waits for the sender's pacing, or for its congestion window.
const PAUSE_NS: Range<u64> = 10_000..500_000;

pub struct Segmenter {
    harshness: Harshness,
    seed: u64,
    draws: u64,
    segment_bytes: u64,
    /// The position of the first byte since the connection was last idle.
    pub burst_start: u64,
    /// No data is sent before this time.
    pub resumes_ns: u64,
}

impl Segmenter {
    pub fn new(harshness: Harshness, seed: u64, is_loopback: bool) -> Segmenter {
        let path_bytes = PATH_BYTES[hash(&[seed]) as usize % PATH_BYTES.len()];
        Segmenter {
            harshness,
            seed,
            draws: 0,
            segment_bytes: if is_loopback {
                LOOPBACK_BYTES
            } else {
                path_bytes
            },
            burst_start: 0,
            resumes_ns: 0,
        }
    }

    /// The end of the packet that begins with `sendable`.
    pub fn split(&mut self, sendable: Range<u64>, now_ns: u64) -> u64 {
        let size = self.segment_bytes;
        let first = sendable.start + size - (sendable.start - self.burst_start) % size;
        let harshness = self.harshness;
        if first >= sendable.end || !harshness.strikes(SPLIT_EVERY, || self.draw()) {
            return sendable.end;
        }
        self.resumes_ns = now_ns + PAUSE_NS.start + self.draw() % (PAUSE_NS.end - PAUSE_NS.start);
        first + size * (self.draw() % (sendable.end - first).div_ceil(size))
    }

    fn draw(&mut self) -> u64 {
        self.draws += 1;
        hash(&[self.seed, self.draws])
    }
}
