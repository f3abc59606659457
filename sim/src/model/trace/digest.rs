//! The digest of a run: a hash of all its trace records. Two runs of one plan must have the same
//! digest, or the simulation is not deterministic.

use std::hash::{Hash, Hasher};

use xxhash_rust::xxh3::Xxh3;

use super::Record;

/// XXH3-64 over every record of a run, with every field.
///
/// It is the same on every machine and in every build with the same standard library. Another
/// version may hash std's own types, such as `io::ErrorKind`, differently.
#[derive(Clone, Default)]
pub struct Digest {
    hash: Xxh3,
    /// The latest records, which are not in `hash` yet.
    bytes: Bytes,
}

/// Records are hashed once there are this many bytes of them: XXH3 is slow on short pieces.
const BATCH_BYTES: usize = 2048;

impl Digest {
    pub fn record(&mut self, record: &Record) {
        self.add(record);
    }

    #[inline(always)]
    pub(crate) fn add(&mut self, value: &impl Hash) {
        value.hash(&mut self.bytes);
        if self.bytes.0.len() >= BATCH_BYTES {
            self.hash.update(&self.bytes.0);
            self.bytes.0.clear();
        }
    }

    /// The digest of all records so far.
    pub fn value(&self) -> u64 {
        let mut hash = self.hash.clone();
        hash.update(&self.bytes.0);
        hash.digest()
    }
}

/// Collects the bytes that a record's `Hash` gives, in a form that depends neither on the byte
/// order of the machine nor on the width of its pointers.
#[derive(Debug, Clone, Default)]
struct Bytes(Vec<u8>);

impl Hasher for Bytes {
    fn write(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }
    fn write_u16(&mut self, value: u16) {
        self.write(&value.to_le_bytes());
    }
    fn write_u32(&mut self, value: u32) {
        self.write(&value.to_le_bytes());
    }
    fn write_u64(&mut self, value: u64) {
        self.write(&value.to_le_bytes());
    }
    fn write_u128(&mut self, value: u128) {
        self.write(&value.to_le_bytes());
    }
    fn write_usize(&mut self, value: usize) {
        self.write_u64(value as u64);
    }
    // Signed integers arrive here as unsigned ones of the same width.

    fn finish(&self) -> u64 {
        unreachable!("only the bytes are used")
    }
}
