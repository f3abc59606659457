//! Helpers to encode and decode the headers of the store's files. A header is one sector: an 8-byte
//! magic, the format version, little-endian fields, and a CRC that *seals* it.

/// The newest version of the format. This build reads all versions up to it. A file is marked with
/// the oldest version that can represent it, so that older builds can still read it.
pub const VERSION: u32 = 5;
/// The version of the files of a cluster's member that repairs itself.
pub(crate) const VERSION_MEMBER: u32 = 3;
/// The unit that a disk writes atomically, in bytes.
pub const SECTOR: usize = 512;
pub type Sector = [u8; SECTOR];
pub(crate) const CRC_BYTES: usize = 4;
/// The offset of the log ID in every header, for error messages.
pub(crate) const LOG_ID_AT: u64 = 16;

/// Writes fields one after the other.
pub(crate) struct Put<'a> {
    buf: &'a mut [u8],
    offset: usize,
}

impl<'a> Put<'a> {
    pub fn new(buf: &'a mut [u8]) -> Self {
        Put { buf, offset: 0 }
    }
    pub fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.buf[self.offset..self.offset + bytes.len()].copy_from_slice(bytes);
        self.offset += bytes.len();
        self
    }
    pub fn u32(&mut self, value: u32) -> &mut Self {
        self.bytes(&value.to_le_bytes())
    }
    pub fn u64(&mut self, value: u64) -> &mut Self {
        self.bytes(&value.to_le_bytes())
    }
    pub fn i64(&mut self, value: i64) -> &mut Self {
        self.bytes(&value.to_le_bytes())
    }
}

/// Reads fields one after the other. Panics if the buffer is too short.
pub(crate) struct Get<'a> {
    buf: &'a [u8],
    offset: usize,
}

impl<'a> Get<'a> {
    pub fn new(buf: &'a [u8]) -> Self {
        Get { buf, offset: 0 }
    }
    pub fn array<const N: usize>(&mut self) -> [u8; N] {
        let mut out = [0; N];
        out.copy_from_slice(&self.buf[self.offset..self.offset + N]);
        self.offset += N;
        out
    }
    pub fn u32(&mut self) -> u32 {
        u32::from_le_bytes(self.array())
    }
    pub fn u64(&mut self) -> u64 {
        u64::from_le_bytes(self.array())
    }
    pub fn i64(&mut self) -> i64 {
        i64::from_le_bytes(self.array())
    }
}

/// How many bytes are checked for zeros at once.
const PIECE: usize = 1 << 10;

/// The position of the first byte that is not zero. Fast for long runs of zeros.
pub(crate) fn first_nonzero(bytes: &[u8]) -> Option<usize> {
    // Each piece is checked without an early exit, so that the compiler can vectorize the loop.
    let is_zero = |piece: &[u8]| piece.iter().fold(0, |all, byte| all | byte) == 0;
    let zero_pieces = bytes
        .chunks(PIECE)
        .take_while(|piece| is_zero(piece))
        .count();
    let rest = bytes.get(zero_pieces * PIECE..)?;
    Some(zero_pieces * PIECE + rest.iter().position(|&byte| byte != 0)?)
}

/// Puts the CRC of a sector's first 508 bytes into its last four.
pub(crate) fn seal(sector: &mut Sector) {
    let crc = crc32fast::hash(&sector[..SECTOR - CRC_BYTES]);
    sector[SECTOR - CRC_BYTES..].copy_from_slice(&crc.to_le_bytes());
}

pub(crate) fn is_sealed(sector: &Sector) -> bool {
    crc32fast::hash(&sector[..SECTOR - CRC_BYTES]).to_le_bytes() == sector[SECTOR - CRC_BYTES..]
}

/// The fields of a sealed sector after its magic and version. `Ok(None)`: the magic or the CRC is
/// wrong. `Err(version)`: the sector has this version, which is newer than this build knows.
pub(crate) fn fields<'a>(sector: &'a Sector, magic: &[u8; 8]) -> Result<Option<Get<'a>>, u32> {
    if !is_sealed(sector) || !sector.starts_with(magic) {
        return Ok(None);
    }
    let mut get = Get::new(&sector[magic.len()..]);
    let version = get.u32();
    if version > VERSION {
        Err(version)
    } else {
        Ok(Some(get))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_byte_that_is_not_zero_is_found() {
        for len in [0, 1, PIECE - 1, PIECE, PIECE + 1, 3 * PIECE + 7] {
            let mut bytes = vec![0; len];
            assert_eq!(first_nonzero(&bytes), None);
            for at in (0..len).rev() {
                bytes[at] = 1;
                assert_eq!(first_nonzero(&bytes), Some(at));
            }
        }
    }
}
