//! Adds a sync that a running program does not make, to find out whether it was missing.

use afterimage_fs::SyncMode;

use super::{OpKind, OpRecord, SimFs};

/// What must be synced to make an operation durable.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum SyncTarget {
    File(u64),
    /// The root is `.`, as in an [`OpRecord`].
    Dir(String),
}

impl SyncTarget {
    /// For a sync, this is what it covers.
    pub fn of(op: &OpRecord) -> Option<SyncTarget> {
        use OpKind::*;
        match op.kind {
            Write | SetLen | Allocate | PunchHole | ZeroRange | Collapse | Insert | Sync => {
                op.file.map(SyncTarget::File)
            }
            Create | Rename | Unlink | CreateDir | RemoveDir | Link | Symlink | Fifo | Socket
            | Exchange => {
                let path = op.to.as_ref().unwrap_or(&op.path);
                let dir = path.rsplit_once('/').map_or(".", |(dir, _)| dir);
                Some(SyncTarget::Dir(dir.to_owned()))
            }
            SyncDir => Some(SyncTarget::Dir(op.path.clone())),
            Open | Read | Len | List | Lock | CreateUnnamed | SyncAll => None,
        }
    }

    /// The sync has no number and meets no fault, so the faults of a plan keep their places. The
    /// operation must be the disk's latest.
    pub fn sync(&self, disk: &SimFs) {
        let mut state = disk.disk.state();
        if state.power_lost || state.read_only {
            return;
        }
        match self {
            &SyncTarget::File(inode) => {
                let commit = state.commit_of_sync(inode, SyncMode::All, /* part */ None);
                state.touch(inode).sync();
                state.after_sync(inode);
                state.commit(commit, inode);
            }
            SyncTarget::Dir(path) => {
                let path = if path == "." { "" } else { path };
                // A rename may have moved the directory itself.
                if let Ok(dir) = state.names.cache.find_dir(path) {
                    state.persist_dir(dir, None);
                }
            }
        }
    }
}

impl SimFs {
    /// What [`OpRecord::n`] will be for the next operation that changes the disk.
    pub fn next_op_number(&self) -> u64 {
        u64::from(self.disk.state().mutations) + 1
    }
}
