//! The directory operations of a simulated disk: create, link, rename, unlink, list and others.
//! `process.rs` calls them, and they return the same errors as Linux. A change is visible at once
//! in `names.cache`, and pending until it is synced.
//!
//! An [`Attempt`] is the current operation, with the faults injected into it. A `Binding` is a name
//! with its old and its new node. The empty path is the root.

use std::ffi::OsString;
use std::io::{self, ErrorKind};

use afterimage_fs::Held;

use super::expiry::Replacement;
use super::files::Opened;
use super::keep::OpId;
use super::names::{Binding, NameOp};
use super::operate::{Attempt, Draw};
use super::pending::FilePending;
use super::state::State;
use super::tree::{Name, Node, ROOT, Special};
use super::{FaultKind, OpKind};
use crate::rng::SimRng;

/// The placeholder name of a file that was created without one (`O_TMPFILE`).
pub(super) const UNNAMED: &str = "(unnamed)";

/// New names.
impl State {
    pub fn create(&mut self, attempt: &mut Attempt, path: &str) -> io::Result<u64> {
        let name = self.vacant_name(path)?;
        self.check_room(attempt)?;
        let inode = self.add_file(name.clone());
        self.bind(attempt, OpKind::Create, name, Node::File(inode));
        Ok(inode)
    }

    /// Creates a file and opens it.
    pub fn create_new(&mut self, attempt: &mut Attempt, path: &str) -> io::Result<Opened> {
        let inode = self.create(attempt, path)?;
        self.open_created(attempt, inode)
    }

    /// Only its handle keeps the file alive, until `link_file`. Such files are in `nameless`.
    pub fn create_unnamed(&mut self, attempt: &mut Attempt) -> io::Result<Opened> {
        self.check_room(attempt)?;
        let inode = self.add_file(Name {
            dir: ROOT,
            entry: UNNAMED.into(),
        });
        self.nameless.insert(inode);
        self.open_created(attempt, inode)
    }

    fn open_created(&mut self, attempt: &mut Attempt, inode: u64) -> io::Result<Opened> {
        if attempt.fault == Some(FaultKind::EioDone) {
            // The file was created, but the caller gets an error instead of a handle.
            return Err(attempt.inject(FaultKind::EioDone));
        }
        Ok(self.add_handle(inode))
    }

    fn check_room(&self, attempt: &mut Attempt) -> io::Result<()> {
        match self.free_sectors() {
            Some(0) => Err(attempt.inject(FaultKind::Enospc)),
            _ => Ok(()),
        }
    }

    pub fn create_dir(&mut self, attempt: &Attempt, path: &str) -> io::Result<()> {
        let name = self.vacant_name(path)?;
        let dir = self.next_id();
        self.bind(attempt, OpKind::CreateDir, name, Node::Dir(dir));
        Ok(())
    }

    pub fn create_special(
        &mut self,
        attempt: &Attempt,
        kind: OpKind,
        path: &str,
        special: Special,
    ) -> io::Result<()> {
        let name = self.vacant_name(path)?;
        let id = self.next_id();
        self.bind(attempt, kind, name, Node::Special(id, special));
        Ok(())
    }

    /// Gives a file one more name.
    pub fn link(&mut self, attempt: &Attempt, from: &str, to: &str) -> io::Result<()> {
        let node = self.names.cache.find(from)?.clone();
        let name = self.vacant_name(to)?;
        if let Node::Dir(_) = node {
            return Err(ErrorKind::PermissionDenied.into());
        }
        self.bind(attempt, OpKind::Link, name, node);
        Ok(())
    }

    /// Gives an open file a name. An `UNNAMED` file can get one, but a deleted file can't.
    pub fn link_file(&mut self, attempt: &Attempt, inode: u64, to: &str) -> io::Result<()> {
        let file = self.file(inode);
        if file.links == 0 && *file.name.entry != *UNNAMED {
            return Err(ErrorKind::NotFound.into());
        }
        let name = self.vacant_name(to)?;
        self.bind(attempt, OpKind::Link, name, Node::File(inode));
        Ok(())
    }

    fn bind(&mut self, attempt: &Attempt, kind: OpKind, name: Name, node: Node) {
        let first = Binding::new(name, None, Some(node));
        self.change_names(attempt.op, kind, first, None);
    }

    fn vacant_name(&self, path: &str) -> io::Result<Name> {
        if path.is_empty() {
            return Err(ErrorKind::AlreadyExists.into());
        }
        let (dir, entry) = self.names.cache.parent_and_name(path)?;
        match self.names.cache.get(dir, entry) {
            Some(_) => Err(ErrorKind::AlreadyExists.into()),
            None => Ok(Name {
                dir,
                entry: entry.into(),
            }),
        }
    }
}

/// Existing names.
impl State {
    pub fn open(&mut self, path: &str) -> io::Result<Opened> {
        let inode = self.file_named(path)?;
        Ok(self.add_handle(inode))
    }

    fn file_named(&self, path: &str) -> io::Result<u64> {
        match self.names.cache.find(path)? {
            Node::File(inode) => Ok(*inode),
            Node::Dir(_) => Err(ErrorKind::IsADirectory.into()),
            // Recordings never open these: the kernel handles symlinks, fifos and sockets itself.
            Node::Special(..) => Err(ErrorKind::Unsupported.into()),
        }
    }

    /// The name at a path, and what it leads to.
    fn existing_name(&self, path: &str) -> io::Result<(Name, Node)> {
        if path.is_empty() {
            return Err(ErrorKind::ResourceBusy.into());
        }
        let (dir, entry) = self.names.cache.parent_and_name(path)?;
        let Some(node) = self.names.cache.get(dir, entry).cloned() else {
            return Err(ErrorKind::NotFound.into());
        };
        let entry = entry.into();
        Ok((Name { dir, entry }, node))
    }

    pub fn rename(&mut self, attempt: &Attempt, from: &str, to: &str) -> io::Result<()> {
        if from.is_empty() || to.is_empty() {
            return Err(ErrorKind::ResourceBusy.into());
        }
        // An error about either parent directory takes precedence over one about the entries.
        self.names.cache.parent_and_name(from)?;
        let (dir, entry) = self.names.cache.parent_and_name(to)?;
        let (old_name, node) = self.existing_name(from)?;
        let replaced = self.names.cache.get(dir, entry).cloned();
        if replaced.as_ref() == Some(&node) {
            // Both names belong to the same file: they stay as they are.
            return Ok(());
        }
        match (&node, &replaced) {
            (Node::Dir(moved), _) if self.is_within(dir, *moved) => {
                return Err(ErrorKind::InvalidInput.into());
            }
            (_, Some(Node::Dir(replaced))) if self.is_within(old_name.dir, *replaced) => {
                return Err(ErrorKind::DirectoryNotEmpty.into());
            }
            (Node::Dir(_), Some(Node::Dir(replaced))) => self.check_empty(*replaced)?,
            (Node::Dir(_), Some(_)) => return Err(ErrorKind::NotADirectory.into()),
            (_, Some(Node::Dir(_))) => return Err(ErrorKind::IsADirectory.into()),
            _ => (),
        }
        if let (Node::File(inode), Some(old)) = (&node, &replaced) {
            let is_old_empty = matches!(old, Node::File(old) if self.file(*old).cache_len == 0);
            self.note_replacement(*inode, Replacement::Rename { is_old_empty });
            if self.allocates_on_rename {
                self.allocate_delayed_blocks(*inode, attempt.op);
            }
        }
        let entry = entry.into();
        let first = Binding::new(old_name, Some(node.clone()), None);
        let second = Some(Binding::new(Name { dir, entry }, replaced, Some(node)));
        self.change_names(attempt.op, OpKind::Rename, first, second);
        Ok(())
    }

    /// Whether a write waits for a block. An overwrite does not, nor does a write to a preallocated block.
    pub(super) fn has_delayed_blocks(&self, inode: u64) -> bool {
        let pending = FilePending::of(inode, self.file(inode), self);
        pending.has_batch && pending.needs_log(0)
            || pending.sectors.iter().any(|version| version.allocates)
    }

    fn allocate_delayed_blocks(&mut self, inode: u64, op: OpId) {
        if self.has_delayed_blocks(inode)
            && let Some(length) = self.file_mut(inode).lengths.last_mut()
        {
            length.logged_by.get_or_insert(op);
        }
    }

    pub fn exchange(&mut self, attempt: &Attempt, a: &str, b: &str) -> io::Result<()> {
        let (one, of_one) = self.existing_name(a)?;
        let (other, of_other) = self.existing_name(b)?;
        for (name, node) in [(&one, &of_other), (&other, &of_one)] {
            if matches!(node, Node::Dir(moved) if self.is_within(name.dir, *moved)) {
                return Err(ErrorKind::InvalidInput.into());
            }
        }
        if of_one == of_other {
            return Ok(());
        }
        let first = Binding::new(one, Some(of_one.clone()), Some(of_other.clone()));
        let second = Some(Binding::new(other, Some(of_other), Some(of_one)));
        self.change_names(attempt.op, OpKind::Exchange, first, second);
        Ok(())
    }

    /// Whether `dir` is the directory `other`, or is below it.
    fn is_within(&self, dir: u64, other: u64) -> bool {
        self.names.cache.with_ancestors(dir).contains(&other)
    }

    pub fn unlink(&mut self, attempt: &Attempt, path: &str) -> io::Result<()> {
        if let Node::Dir(_) = self.names.cache.find(path)? {
            return Err(ErrorKind::IsADirectory.into());
        }
        self.unbind(attempt, OpKind::Unlink, path)
    }

    pub fn remove_dir(&mut self, attempt: &Attempt, path: &str) -> io::Result<()> {
        if let Node::Dir(dir) = self.names.cache.find(path)? {
            self.check_empty(*dir)?;
            return self.unbind(attempt, OpKind::RemoveDir, path);
        }
        Err(ErrorKind::NotADirectory.into())
    }

    fn unbind(&mut self, attempt: &Attempt, kind: OpKind, path: &str) -> io::Result<()> {
        let (name, node) = self.existing_name(path)?;
        let first = Binding::new(name, Some(node), None);
        self.change_names(attempt.op, kind, first, None);
        Ok(())
    }

    fn check_empty(&self, dir: u64) -> io::Result<()> {
        if self.names.cache.is_empty(dir) {
            Ok(())
        } else {
            Err(ErrorKind::DirectoryNotEmpty.into())
        }
    }

    /// The names in a directory, in an order that the seed chooses and that differs each time.
    pub fn list(&mut self, attempt: &Attempt, dir: &str) -> io::Result<Vec<OsString>> {
        let dir = self.names.cache.find_dir(dir)?;
        let entries = self.names.cache.entries(dir);
        let mut names: Vec<OsString> = entries.map(|(name, _)| (&**name).into()).collect();
        SimRng::new(self.draw(Draw::List, attempt, 0), "list").shuffle(&mut names);
        Ok(names)
    }

    pub fn sync_dir(&mut self, attempt: &Attempt, dir: &str) -> io::Result<()> {
        let dir = self.names.cache.find_dir(dir)?;
        let coins = || SimRng::new(self.draw(Draw::Torn, attempt, 0), "sync_dir");
        self.persist_dir(dir, attempt.torn.then(coins));
        Ok(())
    }

    pub fn persist_dir(&mut self, dir: u64, mut coins: Option<SimRng>) {
        // In profiles where syncing a file also persists its name, syncing a directory persists its
        // own name and the creation of its ancestors.
        let (own_node, above) = if self.profile.sync_persists_name {
            (Some(Node::Dir(dir)), self.names.cache.with_ancestors(dir))
        } else {
            (None, Vec::new())
        };
        self.persist_names(Some(dir), |NameOp { change, .. }| {
            let covered = change.is_in(dir)
                || own_node.as_ref().is_some_and(|own| change.binds(own))
                || change.creates(&above);
            // If the power is cut during this sync, a coin decides for each change.
            covered && coins.as_mut().is_none_or(|coins| coins.below(2) == 1)
        });
        self.delete_unused(); // a deleted file is kept as long as a power cut could bring it back
    }

    pub fn lock(&mut self, path: &str) -> io::Result<u64> {
        let inode = self.file_named(path)?;
        if !self.locks.insert(inode) {
            // The holder is the current process, whose number is `boot`: older ones hold no locks.
            let by = format!("incarnation {}", self.boot);
            return Err(Held { by }.into());
        }
        Ok(inode)
    }
}
