//! A crash-safe log file, for simulated cluster members that have no storage code of their own.

use std::io::{self, ErrorKind};
use std::marker::PhantomData;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use afterimage_host::fs::{File, FileExt, Fs, FsExt, SyncMode};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// A file to which records are appended. They can be of any type that serde supports, for example a
/// tuple.
///
/// All records appended before a successful [`sync`](Journal::sync) survive a power cut. A prefix
/// of the later ones may survive too.
#[derive(Debug)]
pub struct Journal<R> {
    file: Box<dyn File>,
    end: u64,
    records: PhantomData<fn(R)>,
}

impl<R: Serialize + DeserializeOwned> Journal<R> {
    /// Opens the journal, and returns its records. There are none the first time.
    pub fn open(fs: &Arc<dyn Fs>, path: impl AsRef<Path>) -> io::Result<(Self, Vec<R>)> {
        let path = path.as_ref();
        let old = match fs.read(path) {
            Err(e) if e.kind() == ErrorKind::NotFound => Vec::new(),
            old => old?,
        };
        let new_path = PathBuf::from(format!("{}.new", path.display()));
        match fs.unlink(&new_path) {
            Err(e) if e.kind() == ErrorKind::NotFound => {}
            removed => removed?,
        }
        let mut journal = Journal {
            file: fs.create_new(&new_path)?,
            end: 0,
            records: PhantomData,
        };
        let mut records = Vec::new();
        let mut rest = &old[..];
        while let Some((record, after)) = split_record(rest) {
            records.push(serde_json::from_slice(record)?);
            rest = after;
        }
        // All records are written again, because the old file may be right only in the cache: after
        // a failed sync, the kernel keeps pages that never reached the disk.
        let intact = &old[..old.len() - rest.len()];
        journal.file.write_all_at(intact, 0)?;
        journal.end = intact.len() as u64;
        journal.sync()?;
        fs.rename(&new_path, path)?;
        // The parent of a bare file name is the empty path, which a real disk refuses.
        let dir = path.parent().filter(|dir| *dir != Path::new(""));
        fs.sync_dir(dir.unwrap_or(Path::new(".")))?;
        Ok((journal, records))
    }

    /// Appends a record, which is not durable until the next sync. After an error the record may
    /// still have been written: the next open may find it, unless another append overwrites it.
    pub fn append(&mut self, record: &R) -> io::Result<()> {
        let record = serde_json::to_vec(record)?;
        let len = u32::try_from(record.len()).map_err(|_| ErrorKind::FileTooLarge)?;
        let header = [len, checksum(&record)].map(u32::to_le_bytes);
        let bytes = [header.as_flattened(), &record].concat();
        self.file.write_all_at(&bytes, self.end)?;
        self.end += bytes.len() as u64;
        Ok(())
    }

    /// Makes the appended records durable. After an error it is unknown which of them are durable:
    /// the process must end, and open the journal again.
    pub fn sync(&self) -> io::Result<()> {
        self.file.sync(SyncMode::Data)
    }
}

/// The first record, and the bytes after it. `None` at the end, or if the record is torn.
fn split_record(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (len, rest) = bytes.split_first_chunk()?;
    let (crc, rest) = rest.split_first_chunk()?;
    let (record, rest) = rest.split_at_checked(u32::from_le_bytes(*len) as usize)?;
    (checksum(record) == u32::from_le_bytes(*crc)).then_some((record, rest))
}

/// The checksum includes the length, so that zeros are not a valid record.
fn checksum(record: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&record.len().to_le_bytes());
    hasher.update(record);
    hasher.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;
    use afterimage_disk::explore::{Acks, Explore, Level};

    const PATH: &str = "/journal";

    /// Cuts the power at every operation, with every state that the cut may leave.
    #[test]
    fn synced_records_survive_and_later_ones_have_no_gap() {
        let records = Vec::from_iter((1..=4).map(|n| n.to_string().repeat(600 * n - 1)));
        let write = |fs: Arc<dyn Fs>, acks: &Acks<usize>| {
            let (mut journal, found) = Journal::open(&fs, PATH)?;
            assert!(found.is_empty());
            for (n, record) in records.iter().enumerate() {
                journal.append(record)?;
                if n % 2 == 1 {
                    journal.sync()?;
                    acks.ack(n + 1);
                }
            }
            Ok(())
        };
        let check = |fs: Arc<dyn Fs>, acked: &[usize]| {
            let (mut journal, mut found) = Journal::open(&fs, PATH)?;
            let synced = acked.last().copied().unwrap_or(0);
            let later = "later".to_owned();
            let count = found.len();
            found.retain(|record| *record != later);
            if found.len() < synced || !records.starts_with(&found) {
                return Err(format!("{} records, {synced} were synced", found.len()).into());
            }
            journal.append(&later)?;
            let (_, again) = Journal::open(&fs, PATH)?;
            if again.len() != count + 1 || again.last() != Some(&later) {
                return Err("a record after the crash is lost".into());
            }
            Ok(())
        };
        let explored = Explore::new().level(Level::All).run(write, check);
        explored.assert();
        assert!(explored.counts.recoveries > 100, "{:?}", explored.counts);
    }
}
