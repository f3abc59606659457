//! A scratch file for bytes that would not fit in memory.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

/// Bytes are only appended, so a position stays valid.
#[derive(Debug)]
pub struct DataFile {
    /// With the number of its valid bytes: a failed append may have left more.
    file: Mutex<(File, u64)>,
    /// Why the first read failed.
    read_error: OnceLock<String>,
}

impl DataFile {
    /// `file` must be empty, open for reading and writing, and used by nothing else.
    pub fn new(file: File) -> Self {
        let file = Mutex::new((file, 0));
        DataFile {
            file,
            read_error: OnceLock::new(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, (File, u64)> {
        self.file.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn len(&self) -> u64 {
        self.lock().1
    }

    /// Returns the position of the bytes.
    pub fn append(&self, bytes: &[u8]) -> io::Result<u64> {
        let (file, len) = &mut *self.lock();
        file.seek(SeekFrom::Start(*len))?;
        file.write_all(bytes).map_err(|error| {
            io::Error::new(
                error.kind(),
                format!("cannot write the scratch file: {error}"),
            )
        })?;
        Ok(std::mem::replace(len, *len + bytes.len() as u64))
    }

    /// Overwrites bytes that nothing refers to any more with zeros.
    pub fn erase(&self, range: Range<u64>) -> io::Result<()> {
        let (file, _) = &mut *self.lock();
        file.seek(SeekFrom::Start(range.start))?;
        io::copy(&mut io::repeat(0).take(range.end - range.start), file).map(drop)
    }

    pub fn read(&self, bytes: &mut [u8], position: u64) -> io::Result<()> {
        let (file, _) = &mut *self.lock();
        let read = file.seek(SeekFrom::Start(position));
        if let Err(error) = read.and_then(|_| file.read_exact(bytes)) {
            self.read_error.get_or_init(|| error.to_string());
        }
        self.verify()
    }

    /// Fails once any read has. A simulated disk also loads bytes where it can return no error, as
    /// in a power cut. So whoever draws a conclusion from its bytes asks here afterwards.
    pub(crate) fn verify(&self) -> io::Result<()> {
        let failed = |error| io::Error::other(format!("cannot read the scratch file: {error}"));
        self.read_error.get().map(failed).map_or(Ok(()), Err)
    }
}
