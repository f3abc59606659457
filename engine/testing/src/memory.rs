//! A minimal in-memory `Fs` for tests: a map from paths to bytes. It simulates no crashes or
//! faults. Syncs and `create_dir` do nothing, and locks always succeed.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use afterimage_engine::fs::{File, Fs, Lock, SyncMode};

type Content = Arc<Mutex<Vec<u8>>>;

#[derive(Debug, Clone, Default)]
pub struct Memory(Arc<Mutex<BTreeMap<PathBuf, Content>>>);

#[derive(Debug)]
struct MemoryFile(Content);

#[derive(Debug)]
struct NoLock;
impl Lock for NoLock {}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Memory {
    /// Creates or replaces the file with this path.
    pub fn put(&self, name: &str, bytes: Vec<u8>) {
        lock(&self.0).insert(name.into(), Arc::new(Mutex::new(bytes)));
    }

    /// The bytes of each file, by its path.
    pub fn contents(&self) -> BTreeMap<String, Vec<u8>> {
        lock(&self.0)
            .iter()
            .map(|(name, bytes)| (name.to_string_lossy().into_owned(), lock(bytes).clone()))
            .collect()
    }

    fn file(&self, path: &Path) -> io::Result<Content> {
        let file = lock(&self.0).get(path).cloned();
        file.ok_or(ErrorKind::NotFound.into())
    }
}

impl Fs for Memory {
    fn open(&self, path: &Path) -> io::Result<Box<dyn File>> {
        Ok(Box::new(MemoryFile(self.file(path)?)))
    }
    fn create_new(&self, path: &Path) -> io::Result<Box<dyn File>> {
        let mut files = lock(&self.0);
        if files.contains_key(path) {
            return Err(ErrorKind::AlreadyExists.into());
        }
        let file = files.entry(path.to_owned()).or_default();
        Ok(Box::new(MemoryFile(file.clone())))
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut files = lock(&self.0);
        let file = files.remove(from).ok_or(ErrorKind::NotFound)?;
        files.insert(to.to_owned(), file);
        Ok(())
    }
    fn unlink(&self, path: &Path) -> io::Result<()> {
        let gone = lock(&self.0).remove(path);
        gone.map(drop).ok_or(ErrorKind::NotFound.into())
    }
    fn list(&self, dir: &Path) -> io::Result<Vec<OsString>> {
        let files = lock(&self.0);
        let names = files.keys().filter(|path| path.parent() == Some(dir));
        Ok(names
            .filter_map(|path| path.file_name())
            .map(Into::into)
            .collect())
    }
    fn create_dir(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }
    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }
    fn lock(&self, path: &Path) -> io::Result<Box<dyn Lock>> {
        lock(&self.0).entry(path.to_owned()).or_default();
        Ok(Box::new(NoLock))
    }
}

impl File for MemoryFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let bytes = lock(&self.0);
        let rest = usize::try_from(offset).ok().and_then(|at| bytes.get(at..));
        let rest = rest.unwrap_or_default();
        let n = rest.len().min(buf.len());
        buf[..n].copy_from_slice(&rest[..n]);
        Ok(n)
    }
    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<usize> {
        self.allocate(offset, buf.len() as u64)?;
        lock(&self.0)[offset as usize..][..buf.len()].copy_from_slice(buf);
        Ok(buf.len())
    }
    fn len(&self) -> io::Result<u64> {
        Ok(lock(&self.0).len() as u64)
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        lock(&self.0).resize(len as usize, 0);
        Ok(())
    }
    fn allocate(&self, offset: u64, len: u64) -> io::Result<()> {
        let end = (offset + len) as usize;
        let mut bytes = lock(&self.0);
        if bytes.len() < end {
            bytes.resize(end, 0);
        }
        Ok(())
    }
    fn sync(&self, _: SyncMode) -> io::Result<()> {
        Ok(())
    }
}
