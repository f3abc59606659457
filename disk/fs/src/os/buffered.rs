//! The real disk on Linux, with all writes through the page cache.

use std::ffi::OsString;
use std::fs;
use std::io::{self, ErrorKind};
use std::num::NonZeroU64;
use std::path::Path;
use std::sync::Arc;

use rustix::fs::FallocateFlags;
use rustix::io::{Errno, pread, pwrite, retry_on_intr};

use super::dir::{OsDir, forward_to};
use crate::{Advice, File, Fs, Lock, SyncMode};

/// Like [`OsFs`](super::OsFs), but all writes go through the page cache: an append is a write and
/// a sync. This is better if appended data is often read again soon, and not from the store's own
/// cache.
#[derive(Debug, Clone, Copy, Default)]
pub struct OsBuffered;

impl Fs for OsBuffered {
    forward_to!(OsDir::working_dir(|file| Box::new(OsFile(file))));
}

/// An open file of the operating system.
#[derive(Debug)]
pub(super) struct OsFile(pub(super) fs::File);

impl File for OsFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        Ok(retry_on_intr(|| pread(&self.0, &mut *buf, offset))?)
    }

    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<usize> {
        Ok(retry_on_intr(|| pwrite(&self.0, buf, offset))?)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn allocate(&self, offset: u64, len: u64) -> io::Result<()> {
        if len == 0 {
            return Ok(()); // fallocate would return EINVAL
        }
        match retry_on_intr(|| rustix::fs::fallocate(&self.0, FallocateFlags::empty(), offset, len))
        {
            Err(Errno::OPNOTSUPP) => self.write_zeros_up_to(offset.saturating_add(len)),
            result => Ok(result?),
        }
    }

    fn sync(&self, mode: SyncMode) -> io::Result<()> {
        match mode {
            SyncMode::Data => self.0.sync_data(),
            SyncMode::All => self.0.sync_all(),
        }
    }

    fn advise(&self, advice: Advice, offset: u64, len: u64) {
        let advice = match advice {
            Advice::WillRead => rustix::fs::Advice::WillNeed,
            // `DontNeed` does not drop dirty pages. It starts their write-back, as
            // sync_file_range(SYNC_FILE_RANGE_WRITE) would.
            Advice::WillSync => rustix::fs::Advice::DontNeed,
            // This hint prepares for direct writes, which this type never does.
            Advice::WillWriteThrough => return,
        };
        self.fadvise(advice, offset, len);
    }
}

impl OsFile {
    pub(super) fn fadvise(&self, advice: rustix::fs::Advice, offset: u64, len: u64) {
        // If the advice fails, that is ignored: a sync reports the disk's errors.
        let _ = rustix::fs::fadvise(&self.0, offset, NonZeroU64::new(len), advice);
    }

    /// Reserves space where the filesystem has no fallocate (NFS before 4.2). Writes only after
    /// the end of the file: zeros over existing data could race with a write.
    fn write_zeros_up_to(&self, end: u64) -> io::Result<()> {
        let zeros = [0; 64 << 10];
        let mut len = self.len()?;
        while len < end {
            let most = usize::try_from(end - len).map_or(zeros.len(), |n| n.min(zeros.len()));
            match self.write_at(&zeros[..most], len)? {
                0 => return Err(ErrorKind::WriteZero.into()),
                n => len += n as u64,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs::OpenOptions;

    use super::*;

    fn kind<T>(result: io::Result<T>) -> ErrorKind {
        result.err().expect("it fails").kind()
    }

    fn content(file: &dyn File) -> Vec<u8> {
        let mut buf = vec![0xff; file.len().unwrap() as usize + 10];
        let mut at = 0;
        loop {
            match file.read_at(&mut buf[at..], at as u64).unwrap() {
                0 => break,
                n => at += n,
            }
        }
        buf.truncate(at);
        buf
    }

    #[test]
    fn writes_are_positional_and_extend_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let file = OsBuffered.create_new(&dir.path().join("a")).unwrap();
        assert!(file.is_empty().unwrap());
        assert_eq!(file.write_at(b"world", 6).unwrap(), 5);
        assert_eq!(file.write_at(b"hello", 0).unwrap(), 5);
        assert_eq!(content(&*file), b"hello\0world");
        assert_eq!(file.read_at(&mut [0; 4], 11).unwrap(), 0);
        file.set_len(3).unwrap();
        file.set_len(5).unwrap();
        for mode in [SyncMode::Data, SyncMode::All] {
            file.sync(mode).unwrap();
        }
        assert_eq!(
            content(&*OsBuffered.open(&dir.path().join("a")).unwrap()),
            b"hel\0\0"
        );
    }

    #[test]
    fn allocated_space_reads_as_zeros_and_keeps_what_is_there() {
        let dir = tempfile::tempdir().unwrap();
        let file = OsBuffered.create_new(&dir.path().join("a")).unwrap();
        file.write_at(b"abc", 0).unwrap();
        file.allocate(0, 5).unwrap();
        assert_eq!(content(&*file), b"abc\0\0");
        file.allocate(0, 0).unwrap();
        file.allocate(1, 2).unwrap();
        assert_eq!(content(&*file), b"abc\0\0");
    }

    #[test]
    fn the_substitute_for_fallocate_extends_too() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a");
        let created = OsBuffered.create_new(&path).unwrap();
        created.write_at(b"abc", 0).unwrap();
        let opened = OpenOptions::new().read(true).write(true).open(&path);
        let file = OsFile(opened.unwrap());
        file.write_zeros_up_to(2).unwrap();
        assert_eq!(content(&file), b"abc");
        file.write_zeros_up_to(100_000).unwrap();
        let mut expected = b"abc".to_vec();
        expected.resize(100_000, 0);
        assert_eq!(content(&file), expected);
    }

    #[test]
    fn names_follow_the_traits_rules() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name| dir.path().join(name);
        assert_eq!(kind(OsBuffered.open(&path("a"))), ErrorKind::NotFound);
        let a = OsBuffered.create_new(&path("a")).unwrap();
        a.write_at(b"a", 0).unwrap();
        assert_eq!(
            kind(OsBuffered.create_new(&path("a"))),
            ErrorKind::AlreadyExists
        );
        OsBuffered.create_new(&path("b")).unwrap();
        OsBuffered.rename(&path("a"), &path("b")).unwrap();
        assert_eq!(OsBuffered.list(dir.path()).unwrap(), ["b"]);
        assert_eq!(content(&*OsBuffered.open(&path("b")).unwrap()), b"a");
        OsBuffered.unlink(&path("b")).unwrap();
        assert_eq!(content(&*a), b"a", "an open handle outlives its name");
        assert_eq!(kind(OsBuffered.unlink(&path("b"))), ErrorKind::NotFound);
        OsBuffered.create_dir(&path("d")).unwrap();
        assert_eq!(
            kind(OsBuffered.create_dir(&path("d"))),
            ErrorKind::AlreadyExists
        );
        OsBuffered.sync_dir(dir.path()).unwrap();
        assert_eq!(kind(OsBuffered.sync_dir(&path("e"))), ErrorKind::NotFound);
        assert_eq!(kind(OsBuffered.list(&path("e"))), ErrorKind::NotFound);
    }
}
