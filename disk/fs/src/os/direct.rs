//! The real disk on Linux, with appends that are durable after a single call: a direct write, which
//! does not go through the page cache.

use std::ffi::OsString;
use std::fs::{self, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rustix::fs::{Advice::DontNeed, OFlags};
use rustix::io::Errno;

use super::buffered::OsFile;
use super::dir::{OsDir, forward_to};
use crate::sync_write::write_synchronously;
use crate::{Advice, File, Fs, Lock, SyncMode};

/// The address, offset and length of a direct write are multiples of this. No disk in use
/// requires more.
const BLOCK: usize = 4 << 10;

/// The operating system's filesystem. Relative paths begin in the process's working directory.
///
/// An append into zero-filled space ([`File::write_through`]) is one direct and synchronous write
/// (`O_DIRECT`, `O_DSYNC`) instead of a write and a sync. That is faster (`dev/bench/README.md`
/// has figures). Everything else goes through the page cache, and so do such appends if the
/// filesystem does not support direct writes. Data that was written directly is not in the page
/// cache. So if it is read again soon, and not from the store's own cache, it is read from the
/// disk. [`OsBuffered`](super::OsBuffered) avoids this.
#[derive(Debug, Clone, Copy, Default)]
pub struct OsFs;

impl Fs for OsFs {
    forward_to!(OsDir::working_dir(|file| Box::new(DirectFile::new(file))));
}

#[derive(Debug)]
struct DirectFile {
    file: OsFile,
    direct: Mutex<Direct>,
}

/// The state of direct writes. The writer is taken out while a thread uses it.
#[derive(Debug)]
enum Direct {
    Untried,
    Ready(Box<Writer>),
    /// Direct writes are not possible, or another thread is writing.
    Unavailable,
}

/// A second handle of the file, opened for direct writes, and their buffer.
#[derive(Debug)]
struct Writer {
    file: fs::File,
    /// The file's length when it was opened, because direct writes never extend the file. 0 if the
    /// filesystem does not support them.
    len: u64,
    buf: Vec<u8>,
    /// The position in `buf` at which the aligned part begins.
    aligned_at: usize,
    /// The file offset at which the last direct write ended. The buffer still has the start of that
    /// block, so an append there need not read it. 0 if the buffer is not valid.
    end: u64,
}

impl DirectFile {
    fn new(file: fs::File) -> Self {
        DirectFile {
            file: OsFile(file),
            direct: Mutex::new(Direct::Untried),
        }
    }

    fn direct(&self) -> MutexGuard<'_, Direct> {
        self.direct.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Writer {
    /// Opens the file again by its descriptor, because its name may have changed since.
    fn open(file: &fs::File) -> io::Result<Self> {
        let flags = (OFlags::DIRECT | OFlags::DSYNC).bits();
        let direct = OpenOptions::new()
            .write(true)
            .custom_flags(flags.cast_signed())
            .open(format!("/proc/self/fd/{}", file.as_raw_fd()))?;
        Ok(Writer {
            file: direct,
            len: file.metadata()?.len(),
            buf: Vec::new(),
            aligned_at: 0,
            end: 0,
        })
    }

    /// Writes and makes durable. `None`: this can't be written directly, and nothing happened.
    /// `cached`: the ordinary handle of the file, used to read the start of the first block.
    fn write(&mut self, cached: &fs::File, buf: &[u8], offset: u64) -> Option<io::Result<()>> {
        // A direct write has whole blocks: the bytes before `buf` in its first block, `buf`, and
        // zeros.
        let prefix = (offset % BLOCK as u64) as usize;
        let used = prefix + buf.len();
        let padded = used.next_multiple_of(BLOCK);
        let start = offset - prefix as u64;
        if start + padded as u64 > self.len {
            return None;
        }
        // The extra block leaves room to align the buffer's address.
        if self.buf.len() < padded + BLOCK {
            self.buf = vec![0; padded + BLOCK];
            self.aligned_at = self.buf.as_ptr().align_offset(BLOCK);
            self.end = 0;
        }
        let bytes = &mut self.buf[self.aligned_at..][..padded];
        if self.end != offset
            && let Err(e) = cached.read_exact_at(&mut bytes[..prefix], start)
        {
            return Some(Err(e));
        }
        bytes[prefix..used].copy_from_slice(buf);
        // The caller guarantees that there are zeros after the range.
        bytes[used..].fill(0);
        self.end = 0;
        let mut has_written = false;
        let write = |part: &[u8], at| self.file.write_at(part, at).inspect(|_| has_written = true);
        match write_synchronously(bytes, start, write) {
            Ok(()) => {}
            Err(e) if !has_written && Errno::from_io_error(&e) == Some(Errno::INVAL) => {
                self.len = 0; // The filesystem does not support direct writes.
                return None;
            }
            Err(e) => return Some(Err(e)),
        }
        // Keep the last, partial block: the next write usually continues it.
        bytes.copy_within(used / BLOCK * BLOCK..used, 0);
        self.end = offset + buf.len() as u64;
        Some(Ok(()))
    }
}

impl File for DirectFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(buf, offset)
    }
    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<usize> {
        if let Direct::Ready(writer) = &mut *self.direct()
            && offset < writer.end
        {
            // The buffer may have the old bytes.
            writer.end = 0;
        }
        self.file.write_at(buf, offset)
    }
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        // The writer has the old length, and maybe bytes that are cut off.
        *self.direct() = Direct::Untried;
        self.file.set_len(len)
    }
    fn allocate(&self, offset: u64, len: u64) -> io::Result<()> {
        self.file.allocate(offset, len)
    }
    fn sync(&self, mode: SyncMode) -> io::Result<()> {
        self.file.sync(mode)
    }
    fn advise(&self, advice: Advice, offset: u64, len: u64) {
        match advice {
            // Drop the cached pages at once. Otherwise each direct write has to drop its own.
            Advice::WillWriteThrough => self.file.fadvise(DontNeed, offset, len),
            other => self.file.advise(other, offset, len),
        }
    }

    fn write_through(&self, buf: &[u8], offset: u64) -> Option<io::Result<()>> {
        let cached = &self.file.0;
        let taken = std::mem::replace(&mut *self.direct(), Direct::Unavailable);
        let mut writer = match taken {
            Direct::Ready(writer) => writer,
            // If the open fails, the state stays `Unavailable`: it is not retried until `set_len`.
            Direct::Untried => Box::new(Writer::open(cached).ok()?),
            Direct::Unavailable => return None,
        };
        let result = writer.write(cached, buf, offset);
        *self.direct() = Direct::Ready(writer);
        result
    }
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;

    use super::super::OsBuffered;
    use super::*;
    use crate::{FileExt as _, FsExt};

    /// Runs `test` on a new file in the source tree: a tmpfs may not support direct writes.
    fn with_file(test: impl FnOnce(&Path, Box<dyn File>)) {
        let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let path = dir.path().join("a");
        let file = OsFs.create_new(&path).unwrap();
        test(&path, file);
    }

    #[test]
    fn a_write_of_any_length_and_offset_changes_only_its_own_bytes() {
        with_file(|path, file| {
            let mut expected = vec![0; 40 * BLOCK];
            file.write_all_at(&expected, 0).unwrap();
            let mut at = 512;
            for n in 1..60u8 {
                let len = usize::from(n) * 61 % 9000 + 1;
                let bytes = vec![n; len];
                expected[at..at + len].copy_from_slice(&bytes);
                match n % 7 {
                    // Some writes go through the page cache, and the next one must see them.
                    0 => file.write_all_at(&bytes, at as u64).unwrap(),
                    _ => write_through(&*file, &bytes, at),
                }
                assert_eq!(OsBuffered.read(path).unwrap(), expected, "after {n}");
                at += len + usize::from(n % 3);
            }
        });
    }

    #[test]
    fn names_are_linked_and_directories_removed() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        let kind = |result: io::Result<()>| result.map_err(|error| error.kind());
        OsFs.create_dir(&path("d")).unwrap();
        let file = OsFs.create_new(&path("f")).unwrap();
        OsFs.link(&path("f"), &path("d/g")).unwrap();
        file.write_all_at(b"one", 0).unwrap();
        assert_eq!(OsFs.read(&path("d/g")).unwrap(), b"one");
        let taken = OsFs.link(&path("f"), &path("d/g"));
        assert_eq!(kind(taken), Err(ErrorKind::AlreadyExists));
        let full = OsFs.remove_dir(&path("d"));
        assert_eq!(kind(full), Err(ErrorKind::DirectoryNotEmpty));
        OsFs.unlink(&path("d/g")).unwrap();
        OsFs.remove_dir(&path("d")).unwrap();
        assert_eq!(OsFs.list(dir.path()).unwrap(), ["f"]);
    }

    /// The other tests would also pass if every write went through the page cache.
    #[test]
    fn a_write_is_direct_wherever_the_filesystem_supports_it() {
        use rustix::fs::{Mode, OFlags, open};
        with_file(|path, file| {
            file.write_all_at(&[0; BLOCK], 0).unwrap();
            let is_supported = open(path, OFlags::RDWR | OFlags::DIRECT, Mode::empty()).is_ok();
            assert_eq!(file.write_through(&[1; 8], 0).is_some(), is_supported);
        });
    }

    #[test]
    fn a_file_is_never_extended() {
        with_file(|path, file| {
            file.write_all_at(&[0; BLOCK + 1], 0).unwrap();
            assert!(file.write_through(&[1; 8], BLOCK as u64 - 7).is_none());
            assert!(file.write_through(&[1; 8], 1 << 20).is_none());
            assert_eq!(OsBuffered.read(path).unwrap(), [0; BLOCK + 1]);
        });
    }

    /// Writes directly, or through the page cache if that is not supported.
    fn write_through(file: &dyn File, bytes: &[u8], offset: usize) {
        match file.write_through(bytes, offset as u64) {
            Some(result) => result.unwrap(),
            None => file.write_all_at(bytes, offset as u64).unwrap(),
        }
    }

    #[test]
    fn a_direct_write_keeps_what_was_overwritten_before_it() {
        with_file(|path, file| {
            file.write_all_at(&[0; BLOCK], 0).unwrap();
            write_through(&*file, &[1; 100], 0);
            file.write_all_at(&[2; 10], 50).unwrap();
            write_through(&*file, &[3; 10], 100);
            let expected = [[1; 50].as_slice(), &[2; 10], &[1; 40], &[3; 10]].concat();
            assert_eq!(OsBuffered.read(path).unwrap()[..110], expected);
        });
    }

    #[test]
    fn a_file_that_was_cut_is_not_extended() {
        with_file(|path, file| {
            file.write_all_at(&[0; 3 * BLOCK], 0).unwrap();
            write_through(&*file, &[1; 100], 0);
            file.set_len(50).unwrap();
            assert!(file.write_through(&[2; 10], 50).is_none());
            assert!(file.write_through(&[2; 10], BLOCK as u64).is_none());
            assert_eq!(OsBuffered.read(path).unwrap(), [1; 50]);
            // The bytes that were cut off are zeros now.
            file.set_len(BLOCK as u64).unwrap();
            write_through(&*file, &[3; 10], 100);
            let expected = [[1; 50].as_slice(), &[0; 50], &[3; 10]].concat();
            assert_eq!(OsBuffered.read(path).unwrap()[..110], expected);
        });
    }
}
