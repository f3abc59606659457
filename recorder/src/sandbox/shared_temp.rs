//! New entries in the temporary directories that all programs share.
//!
//! Many programs ignore `$TMPDIR`: PostgreSQL and POSIX semaphores need `/dev/shm`, and the JVM and
//! `tmpfile` use `/tmp`. So a command may create entries there, which are removed in the end.
//! Landlock can't tell a new entry from an old one, so there only the sandbox's look at each call
//! protects the old ones. A directory that holds the user's home or project is never left to that.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};

use afterimage_syscalls::changes::Change;

use crate::lock;
use crate::scratch::remove_entry;

const DIRECTORIES: [&str; 3] = ["/tmp", "/var/tmp", "/dev/shm"];

/// Parallel jobs may use one name, so all sandboxes of this process share their entries.
static CREATED: Mutex<Weak<Created>> = Mutex::new(Weak::new());

pub struct SharedTemp {
    /// Without symbolic links.
    pub dirs: Vec<PathBuf>,
    created: Arc<Created>,
}

/// The entries are removed when this is dropped.
#[derive(Default)]
struct Created(Mutex<BTreeSet<PathBuf>>);

impl SharedTemp {
    /// Leaves out the directories that contain one of the `precious` paths.
    pub fn new(precious: &[PathBuf]) -> Self {
        let precious = Vec::from_iter(precious.iter().flat_map(fs::canonicalize));
        let dirs = DIRECTORIES.into_iter().flat_map(fs::canonicalize);
        let dirs = dirs.filter(|dir| !precious.iter().any(|path| path.starts_with(dir)));
        let mut shared = lock(&CREATED);
        let created = shared.upgrade().unwrap_or_default();
        *shared = Arc::downgrade(&created);
        SharedTemp {
            dirs: dirs.collect(),
            created,
        }
    }

    /// The entry is gone, and what has its name from now on may be another program's.
    pub fn disown(&self, path: &Path) {
        lock(&self.created.0).remove(path);
    }

    /// Whether the change concerns only what a command has created, or creates with this call.
    pub fn permits(&self, path: &Path, change: Change) -> bool {
        let is_shared = |dir: &Path| self.dirs.iter().any(|shared| shared == dir);
        let mut created = lock(&self.created.0);
        match change {
            _ if path.ancestors().any(|above| created.contains(above)) => true,
            Change::CreateUnnamed => is_shared(path),
            Change::Write | Change::Create | Change::Replace => {
                path.parent().is_some_and(is_shared)
                    && path.symlink_metadata().is_err()
                    && created.insert(path.to_owned())
            }
            Change::Modify | Change::Attributes | Change::Link | Change::Remove => false,
        }
    }
}

impl Drop for Created {
    fn drop(&mut self) {
        for path in lock(&self.0).iter() {
            // Most are gone already, and nobody is left to report another error to.
            let _ = remove_entry(path);
        }
    }
}
