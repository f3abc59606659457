//! A pool of files that may be closed and opened again: a log can have more segments than a process
//! may have file descriptors.
//!
//! A file that is written to is *held*: it stays open, because only the descriptor that wrote is
//! certain to report write-back errors. A file that is about to lose its name while it is read is
//! held too. Of all other files only a limited number is open. If there are too many, a clock
//! algorithm (second chance) chooses which one is closed.

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use super::Dir;
use crate::fs::File;
use crate::sync::{Mutex, lock};

/// Limits how many of its files are open, not counting those that are held.
#[derive(Debug, Clone)]
pub(crate) struct Pool {
    dir: Dir,
    max: usize,
    /// Files that are open and not held, in the order in which they were opened.
    open: Arc<Mutex<VecDeque<Weak<Pooled>>>>,
}

/// One file of the pool. `file` is `None` while it is closed.
pub(super) struct Pooled {
    pool: Pool,
    name: String,
    file: Mutex<Option<Arc<dyn File>>>,
    /// Whether the file was used since the clock algorithm last looked at it.
    is_used: AtomicBool,
    is_held: AtomicBool,
}

impl Pool {
    /// `dir` must come from `Dir::enter`, so that files can be reopened even if the directory is
    /// renamed. A `max` of 0 counts as 1.
    pub fn new(dir: Dir, max: usize) -> Self {
        Pool {
            dir,
            max: max.max(1),
            open: Arc::default(),
        }
    }

    pub fn dir(&self) -> &Dir {
        &self.dir
    }

    pub fn max(&self) -> usize {
        self.max
    }

    /// Takes an open file into the pool. It is held until `Pooled::release`.
    pub(super) fn hold(&self, name: String, file: Arc<dyn File>) -> Arc<Pooled> {
        Arc::new(Pooled {
            pool: self.clone(),
            name,
            file: Mutex::new(Some(file)),
            is_used: AtomicBool::new(false),
            is_held: AtomicBool::new(true),
        })
    }

    /// Adds an open file, and closes others if there are too many.
    fn add(&self, new: &Arc<Pooled>) {
        let mut closed = Vec::new();
        let mut open = lock(&self.open);
        open.push_back(Arc::downgrade(new));
        // A file that was used lately gets a second chance: it goes to the back of the queue.
        // `chances` ends the loop even if other threads keep using the files.
        let mut chances = open.len();
        while open.len() > self.max
            && let Some(next) = open.pop_front()
        {
            let Some(file) = next.upgrade() else { continue };
            if chances > 0 && file.is_used.swap(false, Ordering::Relaxed) {
                chances -= 1;
                open.push_back(next);
            } else {
                let mut handle = lock(&file.file);
                if !file.is_held.load(Ordering::Relaxed) {
                    closed.extend(handle.take());
                }
            }
        }
        // The lock is released before `closed` is dropped: closing a file may take long, and this
        // may be its last reference.
        drop(open);
    }
}

impl Pooled {
    /// Returns the file, and reopens it if the pool has closed it.
    pub fn get(self: &Arc<Self>) -> io::Result<Arc<dyn File>> {
        // Stores only if needed, so that threads do not contend for the cache line.
        if !self.is_used.load(Ordering::Relaxed) {
            self.is_used.store(true, Ordering::Relaxed);
        }
        if let Some(file) = self.get_open() {
            return Ok(file);
        }
        let opened = self.pool.dir.open_now(&self.name);
        let file: Arc<dyn File> = {
            let mut file = lock(&self.file);
            if let Some(file) = &*file {
                return Ok(file.clone()); // another thread was faster: ignore `opened`
            }
            file.insert(opened?.into()).clone()
        };
        if !self.is_held.load(Ordering::Relaxed) {
            self.pool.add(self);
        }
        Ok(file)
    }

    pub fn get_open(&self) -> Option<Arc<dyn File>> {
        lock(&self.file).clone()
    }

    /// Keeps the file open until `release`.
    pub fn hold(self: &Arc<Self>) -> io::Result<()> {
        {
            // The lock is needed because another thread may be closing the file at this moment.
            let _file = lock(&self.file);
            self.is_held.store(true, Ordering::Relaxed);
        }
        let this = Arc::as_ptr(self);
        lock(&self.pool.open).retain(|other| other.as_ptr() != this);
        self.get().map(drop)
    }

    /// The file may be closed from now on.
    pub fn release(self: &Arc<Self>) {
        if self.is_held.swap(false, Ordering::Relaxed) && self.get_open().is_some() {
            self.pool.add(self);
        }
    }
}
