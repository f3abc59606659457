//! Makes the locks that a crash has left as old as they would be after a reboot.
//!
//! Many libraries take over a lock whose modification time is some seconds old. With its recorded time,
//! such a lock would expire during the search, and the check's answer would depend on when it runs.
//! Other files keep their times, because programs such as git and make store or compare them.

use std::collections::BTreeSet;

use afterimage_disk::__private::{backdate, is_named_like_a_lock};
use afterimage_disk::disk::{Entry, SimFs};

use crate::recording::{Op, Recording};

const REBOOT_S: i64 = 60;

/// The paths that are named like a lock, and that the program removes again.
pub(crate) struct Locks<'a>(BTreeSet<&'a str>);

impl<'a> Locks<'a> {
    pub fn of(recording: &'a Recording) -> Self {
        let removed = recording.events.iter().filter_map(|event| match &event.op {
            Op::Unlink { path } | Op::RemoveDir { path } | Op::Rename { from: path, .. } => {
                Some(path.as_str())
            }
            _ => None,
        });
        Locks(removed.filter(|path| is_named_like_a_lock(path)).collect())
    }

    /// A copy of the disk with older locks, or `None` if its `entries` have no lock.
    pub fn after_reboot(&self, disk: &SimFs, entries: &[Entry]) -> Option<SimFs> {
        let mut older = None;
        for lock in entries.iter().filter(|entry| self.0.contains(&*entry.path)) {
            backdate(older.get_or_insert_with(|| disk.fork()), lock.id, REBOOT_S);
        }
        older
    }
}
