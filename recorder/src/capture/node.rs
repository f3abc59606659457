//! An inode of a recorded directory, in memory: a file, directory, symlink, FIFO or
//! socket. `tree.rs` holds the nodes, and they refer to each other by number.

use std::collections::BTreeMap;
use std::time::SystemTime;

use fuser::{FileAttr, FileType, INodeNo};

use super::content::Content;
use crate::recording::{FileId, Owner};

#[derive(Debug)]
pub struct Node {
    pub kind: Kind,
    /// Permission bits.
    pub mode: u32,
    pub owner: Owner,
    /// The parent directory and the name, for each hard link. Empty for the root of the tree, and
    /// for a file that was deleted while it was open.
    pub names: Vec<(u64, String)>,
    /// For messages about a file that is deleted and still open.
    pub last_path: Option<String>,
    /// The kernel's reference count: FUSE lookups minus forgets.
    pub lookups: u64,
    /// The number of open handles.
    pub opens: u64,
    pub accessed: SystemTime,
    pub modified: SystemTime,
    pub changed: SystemTime,
    /// See [`Stat::explicit`](afterimage_disk::disk::Stat::explicit).
    pub has_explicit_times: bool,
}

#[derive(Debug)]
pub enum Kind {
    File(File),
    Dir(Dir),
    Symlink(String),
    Fifo,
    Socket,
}

impl Kind {
    pub fn empty_file(id: FileId, mode: u32) -> Kind {
        Kind::File(File {
            id,
            content: Content::default(),
            recorded_mode: mode,
        })
    }
}

#[derive(Debug)]
pub struct File {
    pub id: FileId,
    pub content: Content,
    /// The permission bits as last recorded. They lag behind `Node::mode` while the file has no
    /// name, because a `chmod` is recorded with a path.
    pub recorded_mode: u32,
}

/// The names in a directory. Each name keeps its position in the listing. So a listing in progress
/// neither skips nor repeats a name when others are added or removed.
#[derive(Debug, Default)]
pub struct Dir {
    names: BTreeMap<String, Entry>,
    listing: BTreeMap<u64, String>,
    insertions: u64,
    pub subdirs: u32,
}

#[derive(Debug, Clone, Copy)]
struct Entry {
    node: u64,
    position: u64,
}

impl Dir {
    pub fn get(&self, name: &str) -> Option<u64> {
        self.names.get(name).map(|entry| entry.node)
    }

    pub fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// Adds a name. It replaces whatever had this name.
    pub fn insert(&mut self, name: &str, node: u64) {
        self.remove(name);
        self.insertions += 1;
        let position = self.insertions + 2; // `.` and `..` have the positions 1 and 2.
        self.names.insert(name.to_owned(), Entry { node, position });
        self.listing.insert(position, name.to_owned());
    }

    pub fn remove(&mut self, name: &str) {
        if let Some(entry) = self.names.remove(name) {
            self.listing.remove(&entry.position);
        }
    }

    /// The entries, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, u64)> {
        self.names.iter().map(|(name, entry)| (&**name, entry.node))
    }

    /// The entries after a position in the listing: position, name and node.
    pub fn list(&self, after: u64) -> impl Iterator<Item = (u64, &str, u64)> {
        let rest = self.listing.range(after + 1..);
        rest.map(|(&position, name)| (position, &**name, self.names[name].node))
    }
}

impl Node {
    pub fn new(kind: Kind, mode: u32, owner: Owner) -> Node {
        let now = now();
        Node {
            kind,
            mode: mode & 0o7777,
            owner,
            names: Vec::new(),
            last_path: None,
            lookups: 0,
            opens: 0,
            accessed: now,
            modified: now,
            changed: now,
            has_explicit_times: false,
        }
    }

    pub fn file_type(&self) -> FileType {
        match self.kind {
            Kind::File(_) => FileType::RegularFile,
            Kind::Dir(_) => FileType::Directory,
            Kind::Symlink(_) => FileType::Symlink,
            Kind::Fifo => FileType::NamedPipe,
            Kind::Socket => FileType::Socket,
        }
    }

    /// What `stat` shows. `ino`: its number as the kernel knows it.
    pub fn attributes(&self, ino: u64) -> FileAttr {
        let (size, allocated) = match &self.kind {
            Kind::File(file) => (file.content.len(), file.content.allocated()),
            Kind::Dir(_) => (4096, 4096),
            Kind::Symlink(target) => (target.len() as u64, 0),
            Kind::Fifo | Kind::Socket => (0, 0),
        };
        let links = match &self.kind {
            Kind::Dir(dir) => 2 + dir.subdirs,
            _ => self.names.len() as u32,
        };
        FileAttr {
            ino: INodeNo(ino),
            size,
            blocks: allocated.next_multiple_of(4096) / 512,
            atime: self.accessed,
            mtime: self.modified,
            ctime: self.changed,
            crtime: self.changed,
            kind: self.file_type(),
            perm: self.mode as u16,
            nlink: links,
            uid: self.owner.uid,
            gid: self.owner.gid,
            rdev: 0,
            blksize: 4096,
            flags: 0,
        }
    }
}

/// The time of a change, as `stat` shows it.
#[allow(clippy::disallowed_methods)] // A real program sees it.
pub fn now() -> SystemTime {
    SystemTime::now()
}
