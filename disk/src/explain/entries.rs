//! Follows the directory entries of every kind through a recording.

use std::path::{Component, Path};

use super::events::parent;
use crate::recording::Paths;
use crate::recording::{Existing, FileId, FileNames, Node, Op, Recording};

/// What a path leads to. It stays the same across renames.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum EntryId {
    File(FileId),
    Other(usize),
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum EntryKind {
    #[default]
    File,
    /// A FIFO or a socket.
    Special,
    Link,
    Directory,
}

#[derive(Default)]
pub(super) struct Entries {
    pub files: FileNames,
    /// Indexes into `made`.
    pub others: Paths<usize>,
    /// The operation that makes each of the others.
    pub made: Vec<Op>,
}

impl Entries {
    pub fn initial(recording: &Recording) -> Self {
        let mut entries = Entries::default();
        for Existing { path, mode, node } in &recording.before {
            let (path, mode) = (path.clone(), *mode);
            entries.follow(&match *node {
                Node::File { file, .. } => Op::Link { file, path },
                Node::Dir => Op::CreateDir { path, mode },
                Node::Symlink { ref target } => {
                    let target = target.clone();
                    Op::Symlink { path, target }
                }
                Node::Fifo => Op::Fifo { path, mode },
                Node::Socket => Op::Socket { path, mode },
            });
        }
        entries
    }

    pub fn follow(&mut self, op: &Op) {
        self.files.follow(op);
        match op {
            Op::CreateDir { path, .. }
            | Op::Symlink { path, .. }
            | Op::Fifo { path, .. }
            | Op::Socket { path, .. } => {
                self.others.insert(path.as_str().into(), self.made.len());
                self.made.push(op.clone());
            }
            Op::Unlink { path } | Op::RemoveDir { path } => self.others.remove(path),
            Op::Rename { from, to } => drop(self.others.rename(from, to)),
            Op::Exchange { a, b } => drop(self.others.exchange(a, b)),
            _ => (),
        }
    }

    pub fn get(&self, path: &str) -> Option<EntryId> {
        let file = self.files.get(path).map(EntryId::File);
        file.or_else(|| self.others.get(path).map(EntryId::Other))
    }

    pub fn kind(&self, id: EntryId) -> EntryKind {
        match id {
            EntryId::File(_) => EntryKind::File,
            EntryId::Other(made) => match self.made[made] {
                Op::CreateDir { .. } => EntryKind::Directory,
                Op::Symlink { .. } => EntryKind::Link,
                _ => EntryKind::Special,
            },
        }
    }
}

/// Whether `path` is `top`, or below it.
pub fn is_within(path: &str, top: &str) -> bool {
    (path.strip_prefix(top)).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// The recorded path that the symbolic link at `path` names, if the target is inside.
pub fn destination(recording: &Recording, path: &str, target: &str) -> Option<String> {
    let mut whole = Path::new(parent(path)).join(target);
    if whole.is_absolute() {
        whole = whole.strip_prefix(recording.directory()?).ok()?.to_owned();
    }
    let mut names = Vec::new();
    for part in whole.components() {
        match part {
            Component::Normal(name) => names.push(name.to_str()?),
            Component::ParentDir => _ = names.pop()?,
            _ => (),
        }
    }
    Some(names.join("/"))
}
