//! Wraps a filesystem so that a test's function (the *hook*) is called before each [`Op`]. The hook
//! may record the operation, block, or return an error, which fails the operation before it starts.
//!
//! The wrapper does not report free space, so a store on it sets no space aside for a full disk.

use std::ffi::OsString;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fmt, io};

use afterimage_engine::fs::{Advice, File, FileExt, Fs, Lock, OsFs, SyncMode};

/// An operation that is about to be done.
#[derive(Debug)]
pub struct Call<'a> {
    pub op: Op,
    /// For a rename, the new path. For an open file, the path by which it was opened.
    pub path: &'a Path,
    /// The open file, if the operation is on one. Using it from the hook does not call the hook.
    pub file: Option<&'a dyn File>,
    /// The byte range that the operation affects; for `SetLen`, `0..new_len`.
    pub range: Range<u64>,
}

/// The hooked methods of [`Fs`] and [`File`]. `Advise` and `Close` ignore the hook's error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Op {
    Open,
    Create,
    Rename,
    Unlink,
    List,
    CreateDir,
    SyncDir,
    Lock,
    Read,
    Write,
    WriteThrough,
    SetLen,
    Allocate,
    Sync,
    Advise(Advice),
    Close,
}

impl Call<'_> {
    pub fn name_starts_with(&self, prefix: &str) -> bool {
        let name = self.path.file_name().unwrap_or_default();
        name.to_string_lossy().starts_with(prefix)
    }

    /// Whether the operation changes the disk, or what is durable on it.
    pub fn changes_disk(&self) -> bool {
        use Op::*;
        !matches!(self.op, Open | List | Lock | Read | Advise(_) | Close)
    }
}

/// `inner` with a hook. It has no [`File::write_through`], so the hook sees a write and a sync.
pub fn hooked<H>(inner: Arc<dyn Fs>, hook: H) -> impl Fs + Clone
where
    H: Fn(&Call<'_>) -> io::Result<()> + Send + Sync + 'static,
{
    HookedFs {
        inner,
        hook: Hook(Arc::new(hook)),
        writes_through: false,
    }
}

/// Like [`hooked`], but its files have [`File::write_through`], whether those of `inner` do or not.
pub fn hooked_writing_through<H>(inner: Arc<dyn Fs>, hook: H) -> impl Fs
where
    H: Fn(&Call<'_>) -> io::Result<()> + Send + Sync + 'static,
{
    HookedFs {
        inner,
        hook: Hook(Arc::new(hook)),
        writes_through: true,
    }
}

/// The real disk, on which `op` fails with the error "injected" while the switch is on.
pub fn failing(op: Op, switch: &Switch) -> impl Fs + use<> {
    let switch = switch.clone();
    hooked(Arc::new(OsFs), move |call| {
        if call.op == op && switch.is_on() {
            return Err(io::Error::other("injected"));
        }
        Ok(())
    })
}

/// A flag that a test and its hook share. It is off at first.
#[derive(Debug, Clone, Default)]
pub struct Switch(Arc<AtomicBool>);

impl Switch {
    /// Returns whether it was on before.
    pub fn set(&self, on: bool) -> bool {
        self.0.swap(on, Ordering::SeqCst)
    }

    pub fn is_on(&self) -> bool {
        self.0.load(Ordering::SeqCst)
    }
}

type HookFn = dyn Fn(&Call<'_>) -> io::Result<()> + Send + Sync;

#[derive(Clone)]
struct Hook(Arc<HookFn>);

impl fmt::Debug for Hook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Hook")
    }
}

#[derive(Debug, Clone)]
struct HookedFs {
    inner: Arc<dyn Fs>,
    hook: Hook,
    writes_through: bool,
}

impl HookedFs {
    /// Calls the hook. Returns the filesystem on which to do the operation.
    fn before(&self, op: Op, path: &Path) -> io::Result<&dyn Fs> {
        self.hook.0(&Call {
            op,
            path,
            file: None,
            range: 0..0,
        })?;
        Ok(&*self.inner)
    }

    fn wrap(&self, inner: Box<dyn File>, path: &Path) -> Box<dyn File> {
        let (path, fs) = (path.to_owned(), self.clone());
        Box::new(HookedFile { inner, path, fs })
    }
}

impl Fs for HookedFs {
    fn open(&self, path: &Path) -> io::Result<Box<dyn File>> {
        Ok(self.wrap(self.before(Op::Open, path)?.open(path)?, path))
    }
    fn create_new(&self, path: &Path) -> io::Result<Box<dyn File>> {
        Ok(self.wrap(self.before(Op::Create, path)?.create_new(path)?, path))
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.before(Op::Rename, to)?.rename(from, to)
    }
    fn unlink(&self, path: &Path) -> io::Result<()> {
        self.before(Op::Unlink, path)?.unlink(path)
    }
    fn list(&self, dir: &Path) -> io::Result<Vec<OsString>> {
        self.before(Op::List, dir)?.list(dir)
    }
    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        self.before(Op::CreateDir, dir)?.create_dir(dir)
    }
    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.before(Op::SyncDir, dir)?.sync_dir(dir)
    }
    fn lock(&self, path: &Path) -> io::Result<Box<dyn Lock>> {
        self.before(Op::Lock, path)?.lock(path)
    }
}

#[derive(Debug)]
struct HookedFile {
    inner: Box<dyn File>,
    path: PathBuf,
    fs: HookedFs,
}

impl HookedFile {
    /// Calls the hook. Returns the file on which to do the operation.
    fn before(&self, op: Op, offset: u64, len: u64) -> io::Result<&dyn File> {
        self.fs.hook.0(&Call {
            op,
            path: &self.path,
            file: Some(&*self.inner),
            range: offset..offset + len,
        })?;
        Ok(&*self.inner)
    }
}

impl File for HookedFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.before(Op::Read, offset, buf.len() as u64)?
            .read_at(buf, offset)
    }
    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<usize> {
        self.before(Op::Write, offset, buf.len() as u64)?
            .write_at(buf, offset)
    }
    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.before(Op::SetLen, 0, len)?.set_len(len)
    }
    fn allocate(&self, offset: u64, len: u64) -> io::Result<()> {
        self.before(Op::Allocate, offset, len)?
            .allocate(offset, len)
    }
    fn sync(&self, mode: SyncMode) -> io::Result<()> {
        self.before(Op::Sync, 0, 0)?.sync(mode)
    }
    fn write_through(&self, buf: &[u8], offset: u64) -> Option<io::Result<()>> {
        self.fs.writes_through.then(|| {
            let file = self.before(Op::WriteThrough, offset, buf.len() as u64)?;
            file.write_all_at(buf, offset)?;
            file.sync(SyncMode::Data)
        })
    }
    fn advise(&self, advice: Advice, offset: u64, len: u64) {
        let _ = self.before(Op::Advise(advice), offset, len);
    }
}

impl Drop for HookedFile {
    fn drop(&mut self) {
        let _ = self.before(Op::Close, 0, 0);
    }
}
