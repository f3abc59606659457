//! The directory tree of the simulated disk. `names.rs` keeps two: the durable and the cached one.
//!
//! A directory is identified by a number, so renaming it does not touch its entries. The durable
//! tree also *tracks paths*: it adds each path that appears or disappears to a `Delta`, from which
//! the disk's hash is updated incrementally.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::Arc;

use imbl::OrdMap;

use super::hash::{Delta, PathChange, ROOT_PATH, dir_share, entry_hash, path_hash, special_share};

/// The number of the root directory.
pub(super) const ROOT: u64 = 0;

static ROOT_NODE: Node = Node::Dir(ROOT);

/// What an entry leads to, by its number. Numbers are unique across files, directories and
/// special files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Node {
    File(u64),
    Dir(u64),
    Special(u64, Special),
}

impl Node {
    pub fn id(&self) -> u64 {
        match self {
            Node::File(id) | Node::Dir(id) | Node::Special(id, _) => *id,
        }
    }

    pub fn file(&self) -> Option<u64> {
        match self {
            Node::File(inode) => Some(*inode),
            _ => None,
        }
    }

    pub fn dir(&self) -> Option<u64> {
        match self {
            Node::Dir(dir) => Some(*dir),
            _ => None,
        }
    }
}

/// A node that has neither bytes nor entries, and never changes.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Special {
    /// A symbolic link, with the path that it points to.
    Symlink(Arc<str>),
    Fifo,
    Socket,
}

impl Special {
    pub fn hash(&self) -> u64 {
        match self {
            Special::Symlink(target) => entry_hash(target),
            Special::Fifo => 1,
            Special::Socket => 2,
        }
    }
}

/// An entry of a directory.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Name {
    pub dir: u64,
    pub entry: Arc<str>,
}

#[derive(Debug, Clone, Default)]
struct Dir {
    /// The latest name that the directory had. `None`: the root, or a directory that has no name
    /// yet.
    name: Option<Name>,
    /// The hash of its path; `None` if the root does not reach it. Valid only if `tracks_paths`.
    path: Option<u64>,
    entries: OrdMap<Arc<str>, Node>,
}

/// All directories at one moment. Cloning is cheap, because the maps are persistent.
#[derive(Debug, Clone, Default)]
pub(super) struct Tree {
    dirs: OrdMap<u64, Dir>,
    tracks_paths: bool,
}

impl Tree {
    /// An empty tree that reports changes of paths.
    pub fn tracking_paths() -> Self {
        let root = Dir {
            path: Some(ROOT_PATH),
            ..Dir::default()
        };
        Tree {
            dirs: OrdMap::unit(ROOT, root),
            tracks_paths: true,
        }
    }

    /// A copy that does not report changes of paths.
    pub fn without_tracking(&self) -> Self {
        Tree {
            dirs: self.dirs.clone(),
            tracks_paths: false,
        }
    }

    pub fn get(&self, dir: u64, entry: &str) -> Option<&Node> {
        self.dirs.get(&dir)?.entries.get(entry)
    }

    /// Gives a node a name that is not in use. The paths that appear are added to `delta`.
    pub fn bind(&mut self, name: &Name, node: Node, delta: &mut Delta) {
        if let Node::Dir(dir) = node {
            self.dir_mut(dir).name = Some(name.clone());
        }
        let dir = self.dir_mut(name.dir);
        dir.entries.insert(name.entry.clone(), node.clone());
        if let Some(path) = dir.path.filter(|_| self.tracks_paths) {
            let path = path_hash(path, entry_hash(&name.entry));
            self.report_path(&node, path, /* lost */ false, delta);
        }
    }

    /// Removes a name. The paths that disappear are added to `delta`.
    pub fn unbind(&mut self, name: &Name, delta: &mut Delta) {
        let dir = self.dir_mut(name.dir);
        let node = dir.entries.remove(&*name.entry);
        if let (Some(node), Some(path)) = (node, dir.path)
            && self.tracks_paths
        {
            let path = path_hash(path, entry_hash(&name.entry));
            self.report_path(&node, path, /* lost */ true, delta);
        }
    }

    /// Adds the path with this hash, and all paths below it, to `delta`: as removed if `lost`,
    /// otherwise as new.
    fn report_path(&mut self, node: &Node, path: u64, lost: bool, delta: &mut Delta) {
        match node {
            Node::File(inode) => delta.files.push(PathChange {
                inode: *inode,
                lost,
                path,
            }),
            Node::Special(_, special) => delta.non_files ^= special_share(path, special.hash()),
            Node::Dir(dir) => {
                delta.non_files ^= dir_share(path);
                let dir = self.dir_mut(*dir);
                dir.path = (!lost).then_some(path);
                for (entry, node) in &dir.entries.clone() {
                    self.report_path(node, path_hash(path, entry_hash(entry)), lost, delta);
                }
            }
        }
    }

    /// The hash of a directory's path, if it has one.
    pub fn dir_path(&self, dir: u64) -> Option<u64> {
        self.dirs.get(&dir)?.path
    }

    fn dir_mut(&mut self, dir: u64) -> &mut Dir {
        if !self.dirs.contains_key(&dir) {
            self.dirs.insert(dir, Dir::default());
        }
        self.dirs
            .get_mut(&dir)
            .expect("the directory was just inserted")
    }

    /// What a path leads to. Symbolic links are not followed.
    pub fn find(&self, path: &str) -> io::Result<&Node> {
        if path.is_empty() {
            return Ok(&ROOT_NODE);
        }
        let (dir, entry) = self.parent_and_name(path)?;
        self.get(dir, entry)
            .ok_or_else(|| ErrorKind::NotFound.into())
    }

    /// Splits a path into the number of its directory and its last name.
    pub fn parent_and_name<'p>(&self, path: &'p str) -> io::Result<(u64, &'p str)> {
        let (parent, entry) = path.rsplit_once('/').unwrap_or(("", path));
        Ok((self.find_dir(parent)?, entry))
    }

    /// The number of the directory at this path.
    pub fn find_dir(&self, path: &str) -> io::Result<u64> {
        if path.is_empty() {
            return Ok(ROOT);
        }
        path.split('/')
            .try_fold(ROOT, |dir, entry| match self.get(dir, entry) {
                Some(Node::Dir(dir)) => Ok(*dir),
                Some(_) => Err(ErrorKind::NotADirectory.into()),
                None => Err(ErrorKind::NotFound.into()),
            })
    }

    /// The entries of one directory, sorted.
    pub fn entries(&self, dir: u64) -> impl Iterator<Item = (&Arc<str>, &Node)> {
        let dir = self.dirs.get(&dir);
        dir.into_iter().flat_map(|dir| dir.entries.iter())
    }

    pub fn is_empty(&self, dir: u64) -> bool {
        self.entries(dir).next().is_none()
    }

    /// The full path of a name; if its directory was removed, the last path that it had.
    pub fn path(&self, name: &Name) -> String {
        self.path_with_room(name, 0)
    }

    /// The path, with spare capacity for `room` bytes, so that it is allocated only once.
    fn path_with_room(&self, name: &Name, room: usize) -> String {
        let len = name.entry.len() + room;
        let mut path = match self.dir_name(name.dir) {
            Some(above) => self.path_with_room(above, len + 1) + "/",
            None => String::with_capacity(len),
        };
        path.push_str(&name.entry);
        path
    }

    fn dir_name(&self, dir: u64) -> Option<&Name> {
        if dir == ROOT {
            return None;
        }
        self.dirs.get(&dir)?.name.as_ref()
    }

    /// The name of the directory, the name of its parent, and so on up to the root, which has none.
    pub fn above(&self, dir: u64) -> impl Iterator<Item = &Name> {
        std::iter::successors(self.dir_name(dir), |above| self.dir_name(above.dir))
    }

    /// The directory and those above it.
    pub fn with_ancestors(&self, dir: u64) -> Vec<u64> {
        let above = self.above(dir).map(|name| name.dir);
        std::iter::once(dir).chain(above).collect()
    }

    /// Forgets a directory, whose name is already gone, with all that is in it. `lost` is called
    /// for each file that had a name there.
    pub fn drop_dir(&mut self, dir: u64, lost: &mut dyn FnMut(u64)) {
        let Some(dir) = self.dirs.remove(&dir) else {
            return;
        };
        for node in dir.entries.values() {
            match node {
                Node::File(inode) => lost(*inode),
                Node::Dir(dir) => self.drop_dir(*dir, lost),
                Node::Special(..) => (),
            }
        }
    }

    /// One of the file's names. Slow: it searches every directory.
    pub fn name_of(&self, inode: u64) -> Option<Name> {
        self.dirs.iter().find_map(|(dir, of_dir)| {
            let mut entries = of_dir.entries.iter();
            let (entry, _) = entries.find(|(_, node)| **node == Node::File(inode))?;
            let (dir, entry) = (*dir, entry.clone());
            Some(Name { dir, entry })
        })
    }

    /// Every path and what it leads to, a directory before what is in it.
    pub fn walk(&self, found: &mut dyn FnMut(&str, &Node)) {
        self.walk_dir(ROOT, &mut String::new(), found);
    }

    /// The part of `walk` that is at this path or below it.
    pub fn walk_from(&self, path: &str, found: &mut dyn FnMut(&str, &Node)) {
        let Ok(node) = self.find(path) else { return };
        if !path.is_empty() {
            found(path, node);
        }
        if let Node::Dir(dir) = node {
            self.walk_dir(*dir, &mut path.to_owned(), found);
        }
    }

    /// The files, by their paths. A file with several names appears once for each.
    pub fn files(&self) -> BTreeMap<String, u64> {
        let mut files = BTreeMap::new();
        self.walk(&mut |path, node| {
            files.extend(node.file().map(|inode| (path.to_owned(), inode)));
        });
        files
    }

    fn walk_dir(&self, dir: u64, path: &mut String, found: &mut dyn FnMut(&str, &Node)) {
        let len = path.len();
        for (entry, node) in self.entries(dir) {
            if len > 0 {
                path.push('/');
            }
            path.push_str(entry);
            found(path, node);
            if let Node::Dir(dir) = node {
                self.walk_dir(*dir, path, found);
            }
            path.truncate(len);
        }
    }
}
