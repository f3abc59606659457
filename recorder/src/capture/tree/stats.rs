//! The owners and times of the nodes of a `Tree`, and how they get into the recording.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use afterimage_disk::disk::{SimFs, Stat};

use super::{NewAttributes, Result, Tree};
use crate::capture::node::{Kind, Node, now};
use crate::recording::{Detail, Op, Owner};

impl Tree {
    /// The node, for a change of its content. That sets its times.
    pub(super) fn touch(&mut self, ino: u64) -> Result<&mut Node> {
        self.changed_stats.push(ino);
        let node = self.node_mut(ino)?;
        node.modified = now();
        node.changed = node.modified;
        node.has_explicit_times = false;
        Ok(node)
    }

    pub fn set_attributes(&mut self, ino: u64, change: NewAttributes) -> Result<()> {
        if let Some(len) = change.len {
            self.set_len(ino, len)?;
        }
        // The times that come with a truncation, or with the `touch` that has just created the
        // file, are part of that operation.
        let sets_times = change.accessed.or(change.modified).is_some()
            && (change.are_times_chosen || change.len.is_none() && !self.is_just_created(ino));
        let events_before = self.log.events.len();
        self.changed_stats.push(ino);
        let node = self.node_mut(ino)?;
        let old_owner = node.owner;
        node.changed = now();
        node.accessed = change.accessed.unwrap_or(node.accessed);
        node.modified = change.modified.unwrap_or(node.modified);
        node.has_explicit_times |= sets_times;
        node.owner.uid = change.uid.unwrap_or(node.owner.uid);
        node.owner.gid = change.gid.unwrap_or(node.owner.gid);
        let sets_owner = node.owner != old_owner;
        if sets_owner {
            for path in self.paths(ino) {
                self.record_owner(ino, &path)?;
            }
        }
        if let Some(mode) = change.mode {
            self.set_mode(ino, mode & 0o7777)?;
        }
        // The change needs an event, so that a crash can come before and after it. A mode for a
        // symbolic link would be one for its target, so its change goes with the previous event.
        let node = self.node(ino)?;
        if (sets_owner || sets_times)
            && self.log.events.len() == events_before
            && !matches!(node.kind, Kind::Symlink(_))
            && let Some(path) = self.path(ino)
        {
            let mode = node.mode;
            self.log.push(Op::Mode { path, mode });
            if sets_owner {
                self.log.add_detail(|at| Detail::Chown { at });
            } else {
                self.log.add_detail(|at| Detail::Utimes { at });
            }
        }
        Ok(())
    }

    /// Corrects the times of the last change to those that a real file got.
    pub fn set_times(&mut self, ino: u64, accessed: SystemTime, modified: SystemTime) {
        if let Some(node) = self.nodes.get_mut(&ino) {
            (node.accessed, node.modified) = (accessed, modified);
            self.changed_stats.push(ino);
        }
    }

    fn is_just_created(&self, ino: u64) -> bool {
        let last = self.log.events.last().map(|event| &event.op);
        matches!(last, Some(Op::Create { file, .. }) if self.file_id(ino) == Ok(*file))
    }

    /// Records the changed owners and times, as details of the last event.
    pub fn record_stats(&mut self) {
        let mut changed = std::mem::take(&mut self.changed_stats);
        changed.sort_unstable();
        changed.dedup();
        for ino in changed {
            let Ok(node) = self.node(ino) else { continue };
            let mut stat = Stat::default();
            stat.owner = (node.owner != self.owner).then_some((node.owner.uid, node.owner.gid));
            stat.atime = since_epoch(node.accessed);
            stat.mtime = since_epoch(node.modified);
            stat.explicit = node.has_explicit_times;
            if let Ok(file) = self.file_id(ino) {
                self.log.add_detail(|at| Detail::File { at, file, stat });
            } else if let Some(path) = self.path(ino) {
                self.log.add_detail(|at| Detail::Path { at, path, stat });
            }
        }
    }

    /// Gives the files the owners and times that they have on `disk`, or else the `owners` of their
    /// paths. This leaves no event.
    pub fn set_stats(&mut self, disk: &SimFs, owners: &BTreeMap<String, Owner>) {
        let entries = disk.entries().into_iter();
        let entries = entries.map(|entry| (entry.path, disk.attributes(entry.id)));
        for (path, attributes) in entries.chain([(String::new(), disk.root_attributes())]) {
            let Some(ino) = self.find(&path) else {
                continue;
            };
            let Some(node) = self.nodes.get_mut(&ino) else {
                continue;
            };
            self.changed_stats.push(ino);
            let Some(stat) = attributes.stat else {
                node.owner = owners.get(&path).copied().unwrap_or(node.owner);
                continue;
            };
            node.owner = stat
                .owner
                .map_or(node.owner, |(uid, gid)| Owner { uid, gid });
            node.accessed = time_of(stat.atime);
            node.modified = time_of(stat.mtime);
            node.has_explicit_times = stat.explicit;
        }
    }
}

const NANOS: i128 = 1_000_000_000;

fn since_epoch(time: SystemTime) -> (i64, u32) {
    let nanos = match time.duration_since(SystemTime::UNIX_EPOCH) {
        Ok(after) => after.as_nanos() as i128,
        Err(before) => -(before.duration().as_nanos() as i128),
    };
    (
        nanos.div_euclid(NANOS) as i64,
        nanos.rem_euclid(NANOS) as u32,
    )
}

fn time_of((seconds, nanos): (i64, u32)) -> SystemTime {
    let (epoch, whole) = (
        SystemTime::UNIX_EPOCH,
        Duration::from_secs(seconds.unsigned_abs()),
    );
    let second = if seconds < 0 {
        epoch - whole
    } else {
        epoch + whole
    };
    second + Duration::from_nanos(nanos.into())
}
