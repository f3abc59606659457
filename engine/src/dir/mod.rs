//! The file operations on a store's directory. Errors name the operation and the file.
//!
//! The `async` methods block on their I/O and then yield once, which ends a *step* of the calling
//! [`Job`](crate::job::Job). Between steps, the simulator can run other work or crash the node.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::error::{Error, Op, Result};
use crate::fs::{File, Fs, Held, Lock};
use crate::job::yield_now;
use crate::knob::{Knob, Limit};

mod handle;
mod pool;

pub(crate) use handle::{EarlyWriteback, Handle};
pub(crate) use pool::Pool;

/// A large file is freed this many bytes at a time, so that concurrent syncs are not held up for
/// long. With half this size, a purge takes more than twice the time that the filesystem needs.
pub(crate) const FREE_AT_ONCE: Limit<u64> = Limit(512 << 10, Knob::FreeBytes);

#[derive(Debug, Clone)]
pub(crate) struct Dir {
    fs: Arc<dyn Fs>,
    path: Arc<Path>,
    /// Whether `enter` has bound `fs` to this directory, so that it takes relative paths.
    is_entered: bool,
}

fn error(op: Op, path: impl Into<PathBuf>, source: io::Error) -> Error {
    Error::Io {
        op,
        path: path.into(),
        source: Arc::new(source),
    }
}

impl Dir {
    pub fn new(fs: Arc<dyn Fs>, path: &Path) -> Self {
        Dir {
            fs,
            path: path.into(),
            is_entered: false,
        }
    }

    /// Binds to the directory itself, so that renaming it does no harm: see [`Fs::in_dir`].
    pub fn enter(self) -> Result<Self> {
        match self.fs.in_dir(&self.path) {
            Ok(Some(fs)) => Ok(Dir {
                fs,
                is_entered: true,
                ..self
            }),
            Ok(None) => Ok(self), // `fs` can't do that, and goes on with whole paths
            Err(e) => Err(error(Op::Open, &*self.path, e)),
        }
    }

    /// Opens a file without yielding. `Pool` reopens the files that it has closed with this.
    pub(super) fn open_now(&self, name: &str) -> io::Result<Box<dyn File>> {
        self.fs.open(&self.fs_path(name))
    }

    /// The path by which `fs` knows a file of this directory.
    fn fs_path(&self, name: &str) -> PathBuf {
        if self.is_entered {
            name.into()
        } else {
            self.join(name)
        }
    }

    /// The path by which `fs` knows the directory.
    fn fs_dir(&self) -> &Path {
        if self.is_entered {
            Path::new(".")
        } else {
            &self.path
        }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn join(&self, name: &str) -> PathBuf {
        // `Path::join` would allocate twice.
        let mut path = PathBuf::with_capacity(self.path.as_os_str().len() + 1 + name.len());
        path.push(&self.path);
        path.push(name);
        path
    }

    /// Creates the directory itself; `false` if it already exists.
    pub async fn create(&self) -> Result<bool> {
        let result = self.fs.create_dir(&self.path);
        yield_now().await;
        match result {
            Ok(()) => Ok(true),
            Err(e) if e.kind() == io::ErrorKind::AlreadyExists => Ok(false),
            Err(e) => Err(error(Op::CreateDir, &*self.path, e)),
        }
    }

    /// Makes the directory's own name durable in its parent.
    pub async fn sync_parent(&self) -> Result<()> {
        let parent = match self.path.parent() {
            _ if self.is_entered => Path::new(".."),
            Some(p) if !p.as_os_str().is_empty() => p,
            Some(_) => Path::new("."),
            None => return Ok(()), // the root has no name
        };
        let result = self.fs.sync_dir(parent);
        yield_now().await;
        result.map_err(|e| error(Op::SyncDir, parent, e))
    }

    pub async fn lock(&self, name: &str) -> Result<Box<dyn Lock>> {
        let path = self.join(name);
        let result = self.fs.lock(&self.fs_path(name));
        yield_now().await;
        match result {
            Ok(lock) => Ok(lock),
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => Err(Error::Locked {
                holder: match e.get_ref().and_then(|held| held.downcast_ref::<Held>()) {
                    Some(held) => held.by.clone(),
                    None => "another process".to_owned(),
                },
                path,
            }),
            Err(e) => Err(error(Op::Lock, path, e)),
        }
    }

    /// See [`Fs::free_space`]. Does not yield.
    pub fn free_space(&self) -> Option<u64> {
        self.fs.free_space(self.fs_dir())
    }

    /// Builds a "disk full" error for this file.
    pub fn no_space(&self, name: &str) -> Error {
        let full = io::ErrorKind::StorageFull.into();
        error(Op::Allocate, self.join(name), full)
    }

    /// The names in the directory, sorted. Names that are not UTF-8 are left out: the store has
    /// no such files.
    pub async fn list(&self) -> Result<Vec<String>> {
        let result = self.fs.list(self.fs_dir());
        yield_now().await;
        let mut names: Vec<String> = result
            .map_err(|e| error(Op::List, &*self.path, e))?
            .into_iter()
            .filter_map(|name| name.into_string().ok())
            .collect();
        names.sort_unstable();
        Ok(names)
    }

    pub async fn open(&self, name: &str) -> Result<Handle> {
        let file = self.fs.open(&self.fs_path(name));
        yield_now().await;
        self.handle(name, Op::Open, file)
    }

    pub async fn create_new(&self, name: &str) -> Result<Handle> {
        let file = self.fs.create_new(&self.fs_path(name));
        yield_now().await;
        self.handle(name, Op::Create, file)
    }

    fn handle(&self, name: &str, op: Op, file: io::Result<Box<dyn File>>) -> Result<Handle> {
        let path = self.join(name);
        match file {
            Ok(file) => Ok(Handle::new(file, path)),
            Err(e) => Err(error(op, path, e)),
        }
    }

    pub async fn rename(&self, from: &str, to: &str) -> Result<()> {
        let result = self.fs.rename(&self.fs_path(from), &self.fs_path(to));
        yield_now().await;
        result.map_err(|e| error(Op::Rename, self.join(to), e))
    }

    pub async fn link(&self, from: &str, to: &str) -> Result<()> {
        let result = self.fs.link(&self.fs_path(from), &self.fs_path(to));
        yield_now().await;
        result.map_err(|e| error(Op::Create, self.join(to), e))
    }

    /// Removes a name. It is not an error if the name is already gone.
    pub async fn unlink(&self, name: &str) -> Result<()> {
        let result = self.fs.unlink(&self.fs_path(name));
        yield_now().await;
        match result {
            Err(e) if e.kind() != io::ErrorKind::NotFound => {
                Err(error(Op::Unlink, self.join(name), e))
            }
            _ => Ok(()),
        }
    }

    /// Makes the names in the directory durable.
    pub async fn sync(&self) -> Result<()> {
        let result = self.fs.sync_dir(self.fs_dir());
        yield_now().await;
        result.map_err(|e| error(Op::SyncDir, &*self.path, e))
    }
}
