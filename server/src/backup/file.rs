//! The format of a backup. The server makes all its bytes, so the checksums cover the network too.
//!
//! ```text
//! 0     "AFTIMBAK", the version 1, a `Header` (postcard), zeros
//! 252   CRC-32 of all before it, little-endian
//! 256   the snapshot's data
//! end   CRC-32 of the data, which starts from that of the header
//! ```

use std::path::Path;
use std::time::SystemTime;

use afterimage_engine::fs::{File, FileExt, Fs};
use crc32fast::Hasher;
use serde::{Deserialize, Serialize};

use super::{Backup, failed};
use crate::{Error, Index, Term};

const MAGIC: &[u8] = b"AFTIMBAK";
const VERSION: u8 = 1;
const HEADER_BYTES: usize = 256;
const CRC_BYTES: usize = 4;
pub const PIECE_BYTES: usize = 1 << 20;

#[derive(Serialize, Deserialize)]
pub struct Header {
    pub cluster: String,
    pub cluster_id: Option<u64>,
    pub index: u64,
    pub term: u64,
    pub taken_at: SystemTime,
    pub bytes: u64,
}

impl Header {
    /// Also returns the checksum for the data.
    pub fn encode(&self) -> (Vec<u8>, Hasher) {
        let mut bytes = MAGIC.to_vec();
        postcard::to_extend(&(VERSION, self), &mut bytes).expect("the time is not before 1970");
        bytes.resize(HEADER_BYTES - CRC_BYTES, 0);
        let crc = crc32fast::hash(&bytes);
        bytes.extend(crc.to_le_bytes());
        (bytes, Hasher::new_with_initial(crc))
    }

    fn decode(bytes: &[u8; HEADER_BYTES], file_bytes: u64) -> Result<Self, String> {
        let header: Option<Header> = match bytes.strip_prefix(MAGIC) {
            Some([VERSION, rest @ ..]) => postcard::from_bytes(rest).ok(),
            Some([version @ 2..=255, ..]) => {
                return Err(format!(
                    "it has version {version}, but this program reads {VERSION}"
                ));
            }
            _ => return Err("it does not begin as one".to_owned()),
        };
        // This checks the checksum too.
        let header = header
            .filter(|header| header.encode().0 == bytes)
            .ok_or("its header is damaged")?;
        match header
            .bytes
            .saturating_add((HEADER_BYTES + CRC_BYTES) as u64)
        {
            expected if expected == file_bytes => Ok(header),
            expected => Err(format!("it has {file_bytes} bytes instead of {expected}")),
        }
    }
}

pub struct Reader {
    pub backup: Backup,
    file: Box<dyn File>,
    offset: u64,
    crc: Hasher,
}

impl Reader {
    pub fn open(fs: &dyn Fs, path: &Path) -> Result<Self, Error> {
        let file = fs.open(path).map_err(failed("open", path))?;
        let (len, mut bytes) = (file.len().map_err(failed("read", path))?, [0; HEADER_BYTES]);
        let front = &mut bytes[..len.min(HEADER_BYTES as u64) as usize];
        file.read_exact_at(front, 0).map_err(failed("read", path))?;
        let header = Header::decode(&bytes, len).map_err(|why| Error::Backup {
            path: path.to_owned(),
            why,
        })?;
        Ok(Reader {
            file,
            offset: 0,
            crc: header.encode().1,
            backup: Backup {
                cluster: header.cluster,
                cluster_id: header.cluster_id,
                index: Index(header.index),
                term: Term(header.term),
                taken_at: header.taken_at,
                bytes: header.bytes,
                term_margin: 0,
                path: path.to_owned(),
            },
        })
    }

    /// The next piece of the data. Only the empty one at the end shows that all were intact.
    pub fn next(&mut self) -> Result<Vec<u8>, Error> {
        let (path, at) = (&self.backup.path, HEADER_BYTES as u64 + self.offset);
        let len = (self.backup.bytes - self.offset).min(PIECE_BYTES as u64) as usize;
        let mut piece = vec![0; if len == 0 { CRC_BYTES } else { len }];
        self.file
            .read_exact_at(&mut piece, at)
            .map_err(failed("read", path))?;
        if len == 0 && piece != self.crc.clone().finalize().to_le_bytes() {
            let (path, why) = (path.clone(), "its data is damaged".to_owned());
            return Err(Error::Backup { path, why });
        }
        piece.truncate(len);
        self.crc.update(&piece);
        self.offset += len as u64;
        Ok(piece)
    }

    pub fn verify(mut self) -> Result<Backup, Error> {
        while !self.next()?.is_empty() {}
        Ok(self.backup)
    }
}
