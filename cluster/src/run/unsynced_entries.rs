//! Finds the directory entries that a power cut has kept only because of the profile.
//!
//! ext4 saves a new entry with the next sync of almost any file, or after a few seconds. A program that never syncs the
//! directory therefore passes on ext4, although POSIX allows the entry's loss.

use std::collections::BTreeMap;

use afterimage_disk::disk::{Effect, FateRow, OpKind, OpOutcome, OpRecord};

/// The program may be just about to sync or to rename a younger entry.
const AGE_MIN_US: u64 = 1_000_000;

/// The entries of one node whose directory has not been synced since they were made.
#[derive(Default)]
pub(super) struct UnsyncedEntries {
    /// By directory and name, since when each is unsynced. The root is `.`.
    since_us: BTreeMap<String, BTreeMap<String, u64>>,
}

fn dir_and_name(path: &str) -> (&str, &str) {
    path.rsplit_once('/').unwrap_or((".", path))
}

impl UnsyncedEntries {
    pub fn follow(&mut self, op: &OpRecord, now_us: u64) {
        use OpKind::*;
        match (op.kind, op.to.as_deref()) {
            _ if op.outcome != OpOutcome::Ok => {}
            (Rename, Some(to)) => {
                self.remove(&op.path);
                self.add(to, now_us);
                self.move_dirs(&op.path, to);
            }
            (Create | CreateDir | Link | Symlink, to) => self.add(to.unwrap_or(&op.path), now_us),
            (Unlink | RemoveDir, _) => self.remove(&op.path),
            (SyncDir, _) => _ = self.since_us.remove(&op.path),
            (SyncAll, _) => self.clear(),
            _ => {}
        }
    }

    fn add(&mut self, path: &str, now_us: u64) {
        let (dir, name) = dir_and_name(path);
        let entries = self.since_us.entry(dir.to_owned()).or_default();
        entries.entry(name.to_owned()).or_insert(now_us);
    }

    fn remove(&mut self, path: &str) {
        let (dir, name) = dir_and_name(path);
        if let Some(entries) = self.since_us.get_mut(dir) {
            entries.remove(name);
        }
    }

    /// A later sync of a renamed directory has its new path.
    fn move_dirs(&mut self, from: &str, to: &str) {
        // `0` follows `/`, so the range has all paths below the directory, and a few others.
        let range = from.to_owned()..format!("{from}0");
        let is_moved = |dir: &str| dir.len() == from.len() || dir[from.len()..].starts_with('/');
        let moved = Vec::from_iter(self.since_us.extract_if(range, |dir, _| is_moved(dir)));
        for (dir, entries) in moved {
            (self.since_us).insert(format!("{to}{}", &dir[from.len()..]), entries);
        }
    }

    /// The simulator has synced or replaced the disk.
    pub fn clear(&mut self) {
        self.since_us.clear();
    }

    /// The power is cut, and `fates` has all that was not durable. Returns the path of the oldest other entry.
    pub fn cut_power(&mut self, fates: &[FateRow], now_us: u64) -> Option<String> {
        for fate in fates {
            if let Effect::Name { other, .. } = &fate.effect {
                for path in other.iter().chain([&fate.path]) {
                    self.remove(path);
                }
            }
        }
        let by_dir = std::mem::take(&mut self.since_us);
        let entries = (by_dir.iter())
            .flat_map(|(dir, entries)| entries.iter().map(move |(name, us)| (*us, dir, name)));
        let (since_us, dir, name) = entries.min()?;
        (since_us + AGE_MIN_US <= now_us).then(|| match &**dir {
            "." => name.clone(),
            _ => format!("{dir}/{name}"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_counts_until_its_own_directory_is_synced() {
        for (script, expected) in [
            ("create a, sync a", Some("a")),
            ("create a, sync_dir .", None),
            ("create d/a, sync_dir .", Some("d/a")),
            ("create a, unlink a", None),
            ("create a, sync_all .", None),
            ("create a, sync_dir ., rename a b", Some("b")),
            ("create a, rename a d/b, sync_dir d", None),
            ("create d/e/a, rename d x, sync_dir ., sync_dir x/e", None),
            ("create d-1/a, rename d x, sync_dir .", Some("d-1/a")),
        ] {
            let after = |cut_us| {
                let mut entries = UnsyncedEntries::default();
                for step in script.split(", ") {
                    let words = Vec::from_iter(step.split(' '));
                    let op = OpRecord {
                        n: 1,
                        kind: words[0].parse().unwrap(),
                        path: words[1].to_owned(),
                        to: words.get(2).map(|to| to.to_string()),
                        offset: 0,
                        len: 0,
                        outcome: OpOutcome::Ok,
                        file: None,
                    };
                    entries.follow(&op, 0);
                }
                entries.cut_power(&[], cut_us)
            };
            assert_eq!(after(AGE_MIN_US).as_deref(), expected, "{script}");
            assert_eq!(after(AGE_MIN_US - 1), None, "{script}");
        }
    }
}
