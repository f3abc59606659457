//! Makes the locks that a crash has left as old as they would be after a reboot, or after a
//! restart that follows a kill at once.
//!
//! Many libraries take over a lock whose modification time is some seconds old. With its recorded time,
//! such a lock would expire during the search, and the check's answer would depend on when it runs.
//! Other files keep their times, because programs such as git and make store or compare them.

use std::collections::BTreeSet;
use std::time::{Duration, UNIX_EPOCH};

use afterimage_disk::disk::{Entry, SimFs};
use afterimage_disk::explain::is_named_like_a_lock;

use crate::capture::node::now;
use crate::recording::{Op, Recording};

const REBOOT_S: i64 = 60;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LockAge {
    AfterReboot,
    /// Its holder was killed just now.
    Fresh,
}

impl LockAge {
    pub fn duration(self) -> Duration {
        match self {
            LockAge::AfterReboot => Duration::from_secs(REBOOT_S.unsigned_abs()),
            LockAge::Fresh => Duration::ZERO,
        }
    }
}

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

    pub fn are_among(&self, entries: &[Entry]) -> bool {
        entries.iter().any(|entry| self.0.contains(&*entry.path))
    }

    /// A copy of the disk with locks of this age, or `None` if its `entries` have no lock.
    pub fn aged(&self, disk: &SimFs, entries: &[Entry], age: LockAge) -> Option<SimFs> {
        let mut aged = None;
        for lock in entries.iter().filter(|entry| self.0.contains(&*entry.path)) {
            let seconds = match (age, disk.attributes(lock.id).stat) {
                (LockAge::Fresh, Some(stat)) => {
                    let now_s = now().duration_since(UNIX_EPOCH).unwrap_or_default();
                    // One more, so that its fraction of a second is not in the future.
                    stat.mtime.0.saturating_sub(now_s.as_secs() as i64 - 1)
                }
                _ => REBOOT_S,
            };
            aged.get_or_insert_with(|| disk.fork())
                .backdate(lock.id, seconds);
        }
        aged
    }
}
