//! A recorded directory with everything below it, in memory, and the `log` of operations on it. The
//! methods carry out a program's calls. The kernel has already checked the permissions and resolved
//! the path, so they take node numbers (`ino`), which are local to this tree.

mod ask;
mod data;
mod existing;
mod names;
mod stats;

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::time::SystemTime;

use fuser::{Errno, FileType};

use super::Changes;
use super::log::Log;
use super::node::{Dir, File, Kind, Node};
use super::space::Space;
use crate::recording::{Detail, Op, Owner};
use crate::tmpdir;

pub use ask::Intent;
pub use existing::TreeError;

/// The number of the recorded directory itself.
pub const ROOT: u64 = 1;

const NAME_LEN_MAX: usize = 255;

pub type Result<T> = std::result::Result<T, Errno>;

#[derive(Debug)]
pub struct Tree {
    /// The owner of everything that was not given to another owner.
    owner: Owner,
    pub log: Log,
    pub faults: ask::Faults,
    pub space: Space,
    nodes: BTreeMap<u64, Node>,
    last_node: u64,
    /// The nodes whose owner or times have changed since `record_stats`.
    changed_stats: Vec<u64>,
}

/// What to create.
#[derive(Debug)]
pub enum New {
    File,
    Dir,
    Symlink(String),
    Fifo,
    Socket,
}

/// `None` leaves an attribute as it is.
#[derive(Debug, Default, Clone, Copy)]
pub struct NewAttributes {
    pub mode: Option<u32>,
    pub uid: Option<u32>,
    pub gid: Option<u32>,
    pub accessed: Option<SystemTime>,
    pub modified: Option<SystemTime>,
    /// One of the times is not simply that of the clock.
    pub are_times_chosen: bool,
    pub len: Option<u64>,
}

impl Tree {
    pub fn new(owner: Owner) -> Tree {
        let mut root = Node::new(Kind::Dir(Dir::default()), 0o755, owner);
        root.lookups = 1; // Never forgotten.
        Tree {
            owner,
            log: Log::default(),
            faults: ask::Faults::default(),
            space: Space::default(),
            nodes: BTreeMap::from([(ROOT, root)]),
            last_node: ROOT,
            changed_stats: vec![ROOT],
        }
    }

    /// What was done. Call this when the processes that use the directory have ended.
    pub fn into_changes(mut self) -> Changes {
        self.record_stats();
        let mut log = self.log;
        log.end();
        Changes {
            events: log.events,
            details: log.details,
            data: log.bytes.into_written(),
            owners: log.owners,
            notes: log.notes,
        }
    }

    pub fn node(&self, ino: u64) -> Result<&Node> {
        self.nodes.get(&ino).ok_or(Errno::ENOENT)
    }

    fn node_mut(&mut self, ino: u64) -> Result<&mut Node> {
        self.nodes.get_mut(&ino).ok_or(Errno::ENOENT)
    }

    pub fn dir(&self, ino: u64) -> Result<&Dir> {
        match &self.node(ino)?.kind {
            Kind::Dir(dir) => Ok(dir),
            _ => Err(Errno::ENOTDIR),
        }
    }

    /// The directory, for a change of its names. Its times change, too.
    fn dir_mut(&mut self, ino: u64) -> Result<&mut Dir> {
        match &mut self.touch(ino)?.kind {
            Kind::Dir(dir) => Ok(dir),
            _ => Err(Errno::ENOTDIR),
        }
    }

    fn file_mut(&mut self, ino: u64) -> Result<&mut File> {
        match &mut self.node_mut(ino)?.kind {
            Kind::File(file) => Ok(file),
            Kind::Dir(_) => Err(Errno::EISDIR),
            _ => Err(Errno::EINVAL),
        }
    }

    pub fn lookup(&self, parent: u64, name: &OsStr) -> Result<u64> {
        if name.len() > NAME_LEN_MAX {
            return Err(Errno::ENAMETOOLONG);
        }
        // No file has a name that is not UTF-8.
        let name = name.to_str().ok_or(Errno::ENOENT)?;
        self.dir(parent)?.get(name).ok_or(Errno::ENOENT)
    }

    /// Counts a FUSE reply that gives the kernel a reference to the node. `forget` releases it.
    pub fn count_lookup(&mut self, ino: u64) -> Result<&Node> {
        let node = self.node_mut(ino)?;
        node.lookups += 1;
        Ok(node)
    }

    pub fn forget(&mut self, ino: u64, lookups: u64) {
        if let Some(node) = self.nodes.get_mut(&ino) {
            node.lookups = node.lookups.saturating_sub(lookups);
            self.drop_unused(ino);
        }
    }

    pub fn opened(&mut self, ino: u64) {
        if let Ok(node) = self.node_mut(ino) {
            node.opens += 1;
        }
    }

    /// Counts that the node was closed once. Returns whether it is no longer open.
    pub fn closed(&mut self, ino: u64) -> bool {
        let is_closed = self.node_mut(ino).is_ok_and(|node| {
            node.opens = node.opens.saturating_sub(1);
            node.opens == 0
        });
        self.drop_unused(ino);
        is_closed
    }

    pub fn read_link(&self, ino: u64) -> Result<&str> {
        match &self.node(ino)?.kind {
            Kind::Symlink(target) => Ok(target),
            _ => Err(Errno::EINVAL),
        }
    }

    /// Calls `add(position, ino, type, name)` for each entry until it returns true: the reply is
    /// full. The kernel then asks for the rest, with the last position that it got as `after`.
    pub fn list(
        &self,
        ino: u64,
        after: u64,
        add: &mut dyn FnMut(u64, u64, FileType, &str) -> bool,
    ) -> Result<()> {
        let first_name = self.node(ino)?.names.first();
        let parent = first_name.map_or(ROOT, |(parent, _)| *parent);
        let dots = [(1, ".", ino), (2, "..", parent)];
        let entries = self.dir(ino)?.list(after);
        for (position, name, node) in dots {
            if position > after && add(position, node, FileType::Directory, name) {
                return Ok(());
            }
        }
        for (position, name, node) in entries.filter(|it| (ino, it.1) != (ROOT, tmpdir::NAME)) {
            let kind = self
                .node(node)
                .map_or(FileType::RegularFile, Node::file_type);
            if add(position, node, kind, name) {
                break;
            }
        }
        Ok(())
    }

    /// Frees a node that has no name and that the kernel has forgotten. The kernel does not forget
    /// nodes that are open.
    fn drop_unused(&mut self, ino: u64) {
        let is_deleted = |node: &&Node| ino != ROOT && node.names.is_empty();
        let Some(node) = self.nodes.get(&ino).filter(is_deleted) else {
            return;
        };
        if node.opens == 0 {
            self.space.free(ino, 0..u64::MAX);
        }
        if node.lookups == 0 {
            self.nodes.remove(&ino);
        }
    }

    /// The path of the node's first hard link, empty for the root. `None` if it has no name.
    pub fn path(&self, ino: u64) -> Option<String> {
        let mut parts = Vec::new();
        let mut at = ino;
        while at != ROOT {
            let (parent, name) = self.nodes.get(&at)?.names.first()?;
            parts.push(&**name);
            at = *parent;
        }
        parts.reverse();
        Some(parts.join("/"))
    }

    /// All paths of the node.
    fn paths(&self, ino: u64) -> Vec<String> {
        if ino == ROOT {
            return vec![String::new()];
        }
        let names = self.node(ino).into_iter().flat_map(|node| &node.names);
        let paths = names.filter_map(|(parent, name)| self.path_in(*parent, name).ok());
        paths.collect()
    }

    fn path_in(&self, parent: u64, name: &str) -> Result<String> {
        let dir = self.path(parent).ok_or(Errno::ENOENT)?;
        let separator = if dir.is_empty() { "" } else { "/" };
        Ok(format!("{dir}{separator}{name}"))
    }

    /// To be called when a node gets an owner or a path. `log.owners` has the last owner of each
    /// path. The default owner is left out, unless it must replace an earlier entry.
    fn record_owner(&mut self, ino: u64, path: &str) -> Result<()> {
        let owner = self.node(ino)?.owner;
        if owner != self.owner || self.log.owners.contains_key(path) {
            self.log.owners.insert(path.to_owned(), owner);
        }
        Ok(())
    }

    /// The same for a directory and all that is in it.
    fn record_owners(&mut self, ino: u64, path: &str) -> Result<()> {
        self.record_owner(ino, path)?;
        let Ok(dir) = self.dir(ino) else {
            return Ok(());
        };
        let with_path = |(name, child)| (format!("{path}/{name}"), child);
        let children: Vec<_> = dir.iter().map(with_path).collect();
        for (path, child) in children {
            self.record_owners(child, &path)?;
        }
        Ok(())
    }

    fn set_mode(&mut self, ino: u64, mode: u32) -> Result<()> {
        let node = self.node_mut(ino)?;
        if node.mode == mode {
            return Ok(());
        }
        node.mode = mode;
        // The mode of a file without a name is recorded by `link`, if it is not `recorded_mode`.
        if let Some(path) = self.path(ino) {
            if let Ok(file) = self.file_mut(ino) {
                file.recorded_mode = mode;
            }
            self.log.push(Op::Mode { path, mode });
        }
        Ok(())
    }

    /// Records that the last event applies to the disk of this node.
    pub fn record_place(&mut self, ino: u64) {
        if let path @ Some(_) = self.path(ino) {
            self.log.add_detail(|at| Detail::Within { at, path });
        }
    }

    /// `syncfs` on a node, or `sync`.
    pub fn sync_all(&mut self, ino: Option<u64>) {
        self.log.push(Op::SyncAll);
        match ino {
            Some(ino) => self.record_place(ino),
            None => self.log.add_detail(|at| Detail::Within { at, path: None }),
        }
    }

    pub fn sync_dir(&mut self, ino: u64) {
        // Nothing of a deleted directory can be lost.
        if let Some(path) = self.path(ino) {
            self.log.push(Op::SyncDir { path });
        }
    }
}
