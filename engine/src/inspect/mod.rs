//! Examines a directory without opening it as a store, and repairs it on request.
//!
//! Opening a store changes its directory: it rewrites records that may not be durable, and removes
//! temporary files. A diagnosis must change nothing, above all if the store refuses to open. The
//! command `afterimage log` is built on this module.
//!
//! - [`Inspector::dump`] passes the contents to a callback item by item, damaged or not.
//! - [`Inspector::verify`] reads everything, reports whether the store would open (using the code
//!   that opens it), and names each problem with file, offset and remedy.
//! - [`Inspector::verify_member`] adds what the start of a cluster's member would find.
//! - [`Inspector::propose`] reports what would repair the directory and what would be lost;
//!   [`Inspector::back_up`] and [`Inspector::carry_out`] do it.
//!
//! Memory use: one piece of a file, or one record or snapshot chunk if that is larger, and a few
//! hundred bytes for each segment. While an inspector exists, it holds the directory's lock, if
//! there is a lock file.

mod carry_out;
mod chain;
mod contents;
mod dump;
mod look;
mod member;
mod problem;
mod repair;
mod runs;
mod verify;
mod walk;

use std::fmt;
use std::path::Path;
use std::sync::Arc;

pub use contents::Contents;
pub use dump::Item;
pub use look::{Decoded, SegmentFile, SegmentState};
pub use member::Member;
pub use problem::{Effect, Problem, ProblemKind};
pub use repair::{Action, Loss, Repair};
pub use verify::Verified;
pub use walk::Piece;

pub use crate::recovery::forecast::{MemberProblem, MemberStart};

use crate::dir::Dir;
use crate::error::{Error, Op, Result};
use crate::fs::{Fs, Lock};
use crate::hard_state;
use crate::job::run_now;
use crate::log::segment;
use crate::recovery::LOCK;
use crate::repair::file;
use crate::snapshot;

/// A directory that is being examined. Its lock is held meanwhile.
pub struct Inspector {
    fs: Arc<dyn Fs>,
    dir: Dir,
    /// The file names in the directory, sorted.
    names: Vec<String>,
    _lock: Option<Box<dyn Lock>>,
}

impl Inspector {
    /// Examines a directory, and changes nothing in it. For a real directory, pass
    /// [`OsReadOnly`](crate::fs::OsReadOnly).
    ///
    /// # Errors
    ///
    /// [`Error::Locked`] while a store is open in it, because its files change all the time;
    /// [`Error::NotALog`]; [`Error::Io`] if it cannot be listed.
    pub fn open(fs: Arc<dyn Fs>, dir: &Path) -> Result<Self> {
        let dir = Dir::new(fs.clone(), dir);
        let names = run_now(dir.list())?;
        // Without a lock file no process holds the lock: this is a copy, or a backup.
        let lock = if names.iter().any(|name| name == LOCK) {
            Some(run_now(dir.lock(LOCK))?)
        } else {
            None
        };
        Self::with_lock(fs, dir, lock)
    }

    /// Like [`Inspector::open`], but for a repair: it always takes the lock, and creates the lock
    /// file if there is none.
    ///
    /// # Errors
    ///
    /// As [`Inspector::open`].
    pub fn open_to_repair(fs: Arc<dyn Fs>, dir: &Path) -> Result<Self> {
        let dir = Dir::new(fs.clone(), dir);
        // Checked before a lock file is created in a directory that is not a store's.
        check_is_store(&dir, &run_now(dir.list())?)?;
        let lock = run_now(dir.lock(LOCK))?;
        Self::with_lock(fs, dir, Some(lock))
    }

    fn with_lock(fs: Arc<dyn Fs>, dir: Dir, lock: Option<Box<dyn Lock>>) -> Result<Self> {
        // Listed again, because names could change until the lock was held.
        let names = run_now(dir.list())?;
        check_is_store(&dir, &names)?;
        Ok(Inspector {
            fs,
            dir,
            names,
            _lock: lock,
        })
    }

    /// The directory.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    fn has(&self, name: &str) -> bool {
        self.names.iter().any(|n| n == name)
    }

    /// Whether there was never a store here. Then an open creates one.
    fn is_new(&self) -> bool {
        !self.names.iter().any(|name| holds_state(name))
    }
}

impl fmt::Debug for Inspector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Inspector").field(&self.dir.path()).finish()
    }
}

/// Fails unless the directory has a file of a store. A lock file or a temporary file is enough,
/// since an interrupted first open leaves nothing else.
fn check_is_store(dir: &Dir, names: &[String]) -> Result<()> {
    let is_store_file = |name: &String| {
        name == LOCK || name == file::NAME || holds_state(name) || is_unfinished(name)
    };
    if names.iter().any(is_store_file) {
        Ok(())
    } else {
        Err(Error::NotALog {
            path: dir.path().to_owned(),
        })
    }
}

/// Whether this is the hard state, the snapshot or a segment.
fn holds_state(name: &str) -> bool {
    name == hard_state::NAME || name == snapshot::NAME || segment::parse_name(name).is_some()
}

/// Whether this is a temporary file of the store.
fn is_unfinished(name: &str) -> bool {
    [hard_state::NAME, snapshot::NAME, "segment"]
        .iter()
        .any(|kind| name.starts_with(kind))
        && name.ends_with(".tmp")
}

/// Whether the error concerns one file, and not the directory. The inspection can then go on.
fn is_read_error(error: &Error) -> bool {
    matches!(error, Error::Io { op, .. } if matches!(op, Op::Open | Op::Read | Op::Len))
}
