//! Routes FUSE requests (`requests.rs`) to the recorded directory, or `Tree`, that they concern.
//!
//! The mount's root holds the trees, each named by its number (`dir`) and next to a file that
//! receives its programs' output. `Inode::of` decodes an inode number: the root, an output file, or
//! `Node(dir, node)`. `sibling` makes the `Inode` of another node in the same tree.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::ops::Range;
use std::path::{Path, PathBuf};

use fuser::{Errno, FileAttr, FileType, INodeNo};

use super::inode::{Inode, root_of};
use crate::capture::log::Caller;
use crate::capture::node::{Dir, Kind, Node};
use crate::capture::tree::{Intent, New, NewAttributes, ROOT, Result, Tree};
use crate::capture::{Show, notes::Note, owner};
use crate::recording::Owner;
use crate::tmpdir;

#[derive(Default)]
pub struct Trees {
    trees: BTreeMap<u64, Tree>,
    last_number: u64,
    /// The thread that made the current request.
    pub caller: Caller,
    pub show: Option<Show>,
}

impl Trees {
    /// Adds a tree. Returns its number, which is also its name.
    pub fn add(&mut self, tree: Tree) -> u64 {
        self.last_number += 1;
        self.trees.insert(self.last_number, tree);
        self.last_number
    }

    pub fn remove(&mut self, dir: u64) -> Option<Tree> {
        self.trees.remove(&dir)
    }

    pub fn peek(&self, dir: u64) -> Option<&Tree> {
        self.trees.get(&dir)
    }

    /// Like [`Inode::named`], with the [`tmpdir`] beside each tree that has one.
    fn in_root(&self, name: &OsStr) -> Result<Inode> {
        let Some((dir, tmpdir::EXTENSION)) = name.to_str().and_then(|it| it.split_once('.')) else {
            return Inode::named(name);
        };
        let dir = dir.parse().map_err(|_| Errno::ENOENT)?;
        let tree = self.peek(dir).ok_or(Errno::ENOENT)?;
        Ok(Inode::Node(dir, tree.lookup(ROOT, tmpdir::NAME.as_ref())?))
    }

    /// See [`ReadLink`](afterimage_syscalls::changes::ReadLink). `path` starts at the root of the mount.
    pub fn read_link(&self, path: &Path) -> Option<PathBuf> {
        let mut names = path.iter();
        let Inode::Node(dir, top) = self.in_root(names.next()?).ok()? else {
            return None;
        };
        let tree = self.peek(dir)?;
        let node = names.try_fold(top, |dir, name| tree.lookup(dir, name));
        Some(tree.read_link(node.ok()?).unwrap_or_default().into())
    }

    /// The tree with this number, set up to attribute its next events to the current caller.
    pub fn get(&mut self, dir: u64) -> Result<&mut Tree> {
        let tree = self.trees.get_mut(&dir).ok_or(Errno::ENOENT)?;
        tree.record_stats(); // those that the previous request has changed
        tree.log.caller = self.caller.clone();
        Ok(tree)
    }

    /// The tree that contains `ino`, and the node's number within that tree.
    pub fn at(&mut self, ino: INodeNo) -> Result<(&mut Tree, u64)> {
        match Inode::of(ino) {
            Inode::Node(dir, node) => Ok((self.get(dir)?, node)),
            Inode::Root => {
                // With several trees, it is unknown which recording should get the note.
                if let (1, Some(tree)) = (self.trees.len(), self.trees.values_mut().next()) {
                    tree.log.note(Note::Outside);
                }
                Err(Errno::EACCES)
            }
            Inode::Output(_) => Err(Errno::EINVAL),
        }
    }

    /// Like `at`, for two nodes. Fails with `EXDEV` unless they are in the same tree.
    pub fn both(&mut self, a: INodeNo, b: INodeNo) -> Result<(&mut Tree, u64, u64)> {
        match (Inode::of(a), Inode::of(b)) {
            (Inode::Node(dir, a), Inode::Node(other, b)) if dir == other => {
                Ok((self.get(dir)?, a, b))
            }
            _ => Err(Errno::EXDEV),
        }
    }

    pub fn attributes(&self, inode: Inode) -> Result<FileAttr> {
        let Inode::Node(dir, node) = inode else {
            return Ok(root_or_output_attributes(inode));
        };
        let tree = self.trees.get(&dir).ok_or(Errno::ENOENT)?;
        Ok(tree.node(node)?.attributes(inode.ino()))
    }

    /// Returns the attributes for a reply that gives the kernel a reference to the node. Counts
    /// that reference, which [`Trees::forget`] releases.
    pub fn count_lookup(&mut self, inode: Inode) -> Result<FileAttr> {
        if let Inode::Node(dir, node) = inode {
            self.get(dir)?.count_lookup(node)?;
        }
        self.attributes(inode)
    }

    /// Adds a note about a refused request to the recording of the tree that contains `ino`.
    pub fn note(&mut self, ino: INodeNo, note: String) {
        if let Ok((tree, _)) = self.at(ino) {
            tree.log.note(note);
        }
    }

    pub fn note_in_all(&mut self, note: &str) {
        for tree in self.trees.values_mut() {
            tree.log.note(note);
        }
    }

    /// Notes that `program` wrote without the preloaded library, so some of its syncs go unseen.
    pub fn note_without_library(&mut self, ino: INodeNo, program: String) {
        if let Ok((tree, _)) = self.at(ino) {
            tree.log.without_library.insert(program);
        }
    }

    /// `None`: the name does not exist, and the kernel may cache that.
    pub fn lookup(&mut self, parent: INodeNo, name: &OsStr) -> Result<Option<FileAttr>> {
        let inode = match Inode::of(parent) {
            Inode::Root => self.in_root(name)?,
            inode => {
                let (tree, parent_node) = self.at(parent)?;
                match tree.lookup(parent_node, name) {
                    Ok(node) => inode.sibling(node),
                    Err(Errno::ENOENT) => return Ok(None),
                    Err(error) => return Err(error),
                }
            }
        };
        self.count_lookup(inode).map(Some)
    }

    pub fn forget(&mut self, inode: Inode, lookups: u64) {
        if let Inode::Node(dir, node) = inode
            && let Ok(tree) = self.get(dir)
        {
            tree.forget(node, lookups);
        }
    }

    pub fn opened(&mut self, inode: Inode) {
        if let Inode::Node(dir, node) = inode
            && let Ok(tree) = self.get(dir)
        {
            tree.opened(node);
        }
    }

    /// Counts a close. Returns whether it was the file's last open handle.
    pub fn closed(&mut self, inode: Inode) -> bool {
        match inode {
            Inode::Node(dir, node) => self.get(dir).is_ok_and(|tree| tree.closed(node)),
            _ => false,
        }
    }

    pub fn create(
        &mut self,
        parent: INodeNo,
        name: &OsStr,
        new: New,
        mode: u32,
        owner: Owner,
    ) -> Result<FileAttr> {
        let (tree, parent_node) = self.at(parent)?;
        tree.ask(Intent::Create((parent_node, name), &new))?;
        let node = tree.create(parent_node, name, new, mode, owner)?;
        self.count_lookup(Inode::of(parent).sibling(node))
    }

    pub fn create_unnamed(&mut self, ino: INodeNo, mode: u32, owner: Owner) -> Result<FileAttr> {
        let (tree, dir) = self.at(ino)?;
        tree.ask(Intent::CreateUnnamed(dir))?;
        let node = tree.create_unnamed(dir, mode, owner);
        self.count_lookup(Inode::of(ino).sibling(node))
    }

    pub fn set_attributes(&mut self, ino: INodeNo, change: NewAttributes) -> Result<FileAttr> {
        // `> /dev/stdout` truncates the output, which does nothing.
        if !matches!(Inode::of(ino), Inode::Output(_)) {
            let (tree, node) = self.at(ino)?;
            if let Some(len) = change.len {
                tree.ask(Intent::SetLen(node, len))?;
            }
            tree.set_attributes(node, change)?;
        }
        self.attributes(Inode::of(ino))
    }

    pub fn read(&mut self, ino: INodeNo, offset: u64, len: u64) -> Result<Vec<u8>> {
        match Inode::of(ino) {
            Inode::Output(_) => Ok(Vec::new()),
            _ => self
                .at(ino)
                .and_then(|(tree, node)| tree.read(node, offset, len)),
        }
    }

    /// Records text that a program wrote to the output file of tree `dir`.
    pub fn print(&mut self, dir: u64, text: &[u8]) -> Result<()> {
        let tree = self.get(dir)?;
        if tree.faults.is_killed {
            return Err(Errno::EIO);
        }
        tree.log.print(text);
        if let Some(show) = &self.show {
            show(text);
        }
        Ok(())
    }

    pub fn sync(
        &mut self,
        ino: INodeNo,
        data_only: bool,
        ranges: Option<Vec<Range<u64>>>,
    ) -> Result<()> {
        if let Inode::Output(_) = Inode::of(ino) {
            return Ok(());
        }
        let (tree, node) = self.at(ino)?;
        tree.ask(Intent::Sync(node))?;
        tree.sync(node, data_only, ranges)
    }

    pub fn sync_range(&mut self, ino: INodeNo, offset: u64, len: u64) -> Result<()> {
        let (tree, node) = self.at(ino)?;
        tree.ask(Intent::SyncRange(node))?;
        tree.sync_range(node, offset, len)
    }

    pub fn allocate(&mut self, ino: INodeNo, offset: u64, len: u64, mode: u32) -> Result<()> {
        let (tree, node) = self.at(ino)?;
        tree.ask(Intent::Allocate {
            node,
            offset,
            len,
            mode,
        })?;
        tree.allocate(node, offset, len, mode)
    }

    /// Records `syncfs` in the tree that contains `ino`, or `sync` in all trees if it is the root.
    pub fn sync_all(&mut self, ino: INodeNo) {
        let inode = Inode::of(ino);
        for (dir, tree) in &mut self.trees {
            if matches!(inode, Inode::Root) || matches!(inode, Inode::Node(of, _) if of == *dir) {
                tree.record_stats();
                tree.log.caller = self.caller.clone();
                if tree.ask(Intent::SyncAll).is_ok() {
                    tree.sync_all(match inode {
                        Inode::Node(_, node) => Some(node),
                        _ => None,
                    });
                }
            }
        }
    }

    /// Calls `add(position, ino, kind, name)` for the entries past `after`, until it returns true.
    pub fn list(
        &mut self,
        ino: INodeNo,
        after: u64,
        add: &mut dyn FnMut(u64, u64, FileType, &str) -> bool,
    ) -> Result<()> {
        let inode = Inode::of(ino);
        let Inode::Node(_, node) = inode else {
            for &dir in self.trees.keys().filter(|dir| **dir > after) {
                let name = dir.to_string();
                if add(dir, root_of(dir).ino(), FileType::Directory, &name) {
                    break;
                }
            }
            return Ok(());
        };
        let (tree, _) = self.at(ino)?;
        tree.list(node, after, &mut |at, node, kind, name| {
            add(at, inode.sibling(node).ino(), kind, name)
        })
    }
}

fn root_or_output_attributes(inode: Inode) -> FileAttr {
    let attributes = |kind, mode| Node::new(kind, mode, owner()).attributes(inode.ino());
    match inode {
        // An output looks like an empty regular file. `Kind::Fifo` only supplies the size of 0.
        Inode::Output(_) => FileAttr {
            kind: FileType::RegularFile,
            nlink: 1,
            ..attributes(Kind::Fifo, 0o666)
        },
        _ => attributes(Kind::Dir(Dir::default()), 0o755),
    }
}
