//! Helpers for any [`File`] and [`Fs`] that continue after short reads and writes.

use std::io::{self, ErrorKind};
use std::path::Path;

use super::{File, Fs};

/// Complete reads and writes. One `read_at` or `write_at` may transfer fewer bytes than asked.
pub trait FileExt: File {
    /// Writes all of `buf`. After an error some of it may have been written.
    fn write_all_at(&self, mut buf: &[u8], mut offset: u64) -> io::Result<()> {
        while !buf.is_empty() {
            match self.write_at(buf, offset)? {
                0 => return Err(ErrorKind::WriteZero.into()),
                n => {
                    buf = &buf[n..];
                    offset += n as u64;
                }
            }
        }
        Ok(())
    }

    /// Fills `buf`. `UnexpectedEof` if the file ends before that.
    fn read_exact_at(&self, mut buf: &mut [u8], mut offset: u64) -> io::Result<()> {
        while !buf.is_empty() {
            match self.read_at(buf, offset)? {
                0 => return Err(ErrorKind::UnexpectedEof.into()),
                n => {
                    buf = &mut buf[n..];
                    offset += n as u64;
                }
            }
        }
        Ok(())
    }
}

impl<F: File + ?Sized> FileExt for F {}

/// Operations on whole files.
pub trait FsExt: Fs {
    /// All bytes of a file.
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let file = self.open(path)?;
        let len = usize::try_from(file.len()?).map_err(|_| ErrorKind::FileTooLarge)?;
        let mut bytes = vec![0; len];
        file.read_exact_at(&mut bytes, 0)?;
        Ok(bytes)
    }
}

impl<F: Fs + ?Sized> FsExt for F {}
