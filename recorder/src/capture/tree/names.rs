//! Carries out the calls that change names: create, link, delete and rename. Each changes the
//! in-memory tree of a recorded directory, and adds an event to the recording (`self.log`). `ino`
//! and `parent` are the numbers of *nodes*: files, links or directories.

use std::ffi::OsStr;

use fuser::{Errno, FileType, RenameFlags};

use super::{NAME_LEN_MAX, New, Result, Tree};
use crate::capture::node::{Dir, File, Kind, Node, now};
use crate::capture::notes::Note;
use crate::recording::{Op, Owner};

impl Tree {
    fn unused_name(&mut self, parent: u64, name: &OsStr) -> Result<String> {
        match self.lookup(parent, name) {
            Ok(_) => Err(Errno::EEXIST),
            Err(Errno::ENOENT) => self.valid_name(name),
            Err(error) => Err(error),
        }
    }

    fn valid_name(&mut self, name: &OsStr) -> Result<String> {
        if name.len() > NAME_LEN_MAX {
            return Err(Errno::ENAMETOOLONG);
        }
        let text = name.to_str().map(str::to_owned);
        text.ok_or_else(|| {
            self.log.note(Note::NameNotUtf8);
            Errno::EILSEQ
        })
    }

    pub(super) fn add(&mut self, node: Node) -> u64 {
        self.last_node += 1;
        self.nodes.insert(self.last_node, node);
        self.changed_stats.push(self.last_node);
        self.last_node
    }

    pub fn create(
        &mut self,
        parent: u64,
        name: &OsStr,
        new: New,
        mut mode: u32,
        mut owner: Owner,
    ) -> Result<u64> {
        let name = self.unused_name(parent, name)?;
        let path = self.path_in(parent, &name)?;
        let dir = self.node(parent)?;
        // In a directory with the set-group-id bit, new files get the group of the directory. New
        // directories also get the bit.
        if dir.mode & 0o2000 != 0 {
            owner.gid = dir.owner.gid;
            mode |= if matches!(new, New::Dir) { 0o2000 } else { 0 };
        }
        mode &= 0o7777;
        let (kind, op) = match new {
            New::File => {
                let file = self.log.new_file();
                (
                    Kind::empty_file(file, mode),
                    Op::Create { path, file, mode },
                )
            }
            New::Dir => (Kind::Dir(Dir::default()), Op::CreateDir { path, mode }),
            New::Symlink(target) => {
                let op = Op::Symlink {
                    path,
                    target: target.clone(),
                };
                (Kind::Symlink(target), op)
            }
            New::Fifo => (Kind::Fifo, Op::Fifo { path, mode }),
            New::Socket => (Kind::Socket, Op::Socket { path, mode }),
        };
        let ino = self.add(Node::new(kind, mode, owner));
        self.link_node(ino, parent, &name)?;
        if matches!(op, Op::CreateDir { .. }) {
            self.space.take(ino, 0, 1);
        }
        // `log.owners` lists the paths whose owner is not the default, `self.owner`. A deleted file
        // stays listed, so a new file at its path must replace that entry, even with the default.
        if owner != self.owner || !self.log.owners.is_empty() {
            let path = self.path_in(parent, &name)?;
            self.record_owner(ino, &path)?;
        }
        self.log.push(op);
        Ok(ino)
    }

    /// Adds a node for a file that exists already, without a name and without an event. A regular
    /// file has `len` zeros.
    pub fn add_existing(&mut self, new: New, mode: u32, owner: Owner, len: u64) -> u64 {
        let mut kind = match new {
            New::File => Kind::empty_file(self.log.new_file(), mode & 0o7777),
            New::Dir => Kind::Dir(Dir::default()),
            New::Symlink(target) => Kind::Symlink(target),
            New::Fifo => Kind::Fifo,
            New::Socket => Kind::Socket,
        };
        if let Kind::File(file) = &mut kind {
            file.content.set_len(len);
        }
        self.add(Node::new(kind, mode, owner))
    }

    /// Creates a file without a name (`O_TMPFILE`).
    pub fn create_unnamed(&mut self, parent: u64, mode: u32, owner: Owner) -> u64 {
        let (file, mode) = (self.log.new_file(), mode & 0o7777);
        self.log.push(Op::CreateUnnamed { file, mode });
        self.record_place(parent);
        self.add(Node::new(Kind::empty_file(file, mode), mode, owner))
    }

    pub fn link(&mut self, ino: u64, parent: u64, name: &OsStr) -> Result<()> {
        let name = self.unused_name(parent, name)?;
        let path = self.path_in(parent, &name)?;
        let Kind::File(File {
            id, recorded_mode, ..
        }) = self.node(ino)?.kind
        else {
            self.log.note(Note::LinkToSpecial);
            return Err(Errno::EPERM);
        };
        self.link_node(ino, parent, &name)?;
        self.record_owner(ino, &path)?;
        self.log.push(Op::Link {
            file: id,
            path: path.clone(),
        });
        let mode = self.node(ino)?.mode;
        // `Op::Mode` needs a path, so a `chmod` while the file had no name is recorded only now.
        if mode != recorded_mode {
            self.log.push(Op::Mode { path, mode });
            self.file_mut(ino)?.recorded_mode = mode;
        }
        Ok(())
    }

    /// Adds a name, without an event.
    pub fn link_node(&mut self, ino: u64, parent: u64, name: &str) -> Result<()> {
        let is_dir = self.node(ino)?.file_type() == FileType::Directory;
        let dir = self.dir_mut(parent)?;
        dir.insert(name, ino);
        dir.subdirs += u32::from(is_dir);
        let node = self.node_mut(ino)?;
        node.names.push((parent, name.to_owned()));
        node.changed = now();
        Ok(())
    }

    fn unlink_node(&mut self, ino: u64, parent: u64, name: &str) -> Result<()> {
        let is_dir = self.node(ino)?.file_type() == FileType::Directory;
        let path = self.path_in(parent, name).ok();
        let dir = self.dir_mut(parent)?;
        dir.remove(name);
        dir.subdirs -= u32::from(is_dir);
        let node = self.node_mut(ino)?;
        node.last_path = path;
        node.names
            .retain(|(dir, known)| (*dir, &**known) != (parent, name));
        node.changed = now();
        Ok(())
    }

    fn existing(&self, parent: u64, name: &OsStr) -> Result<(u64, String)> {
        let ino = self.lookup(parent, name)?;
        Ok((ino, name.to_string_lossy().into_owned()))
    }

    pub fn unlink(&mut self, parent: u64, name: &OsStr) -> Result<()> {
        let (ino, name) = self.existing(parent, name)?;
        if self.node(ino)?.file_type() == FileType::Directory {
            return Err(Errno::EISDIR);
        }
        let path = self.path_in(parent, &name)?;
        self.unlink_node(ino, parent, &name)?;
        self.drop_unused(ino);
        self.log.push(Op::Unlink { path });
        Ok(())
    }

    pub fn remove_dir(&mut self, parent: u64, name: &OsStr) -> Result<()> {
        let (ino, name) = self.existing(parent, name)?;
        if !self.dir(ino)?.is_empty() {
            return Err(Errno::ENOTEMPTY);
        }
        let path = self.path_in(parent, &name)?;
        self.unlink_node(ino, parent, &name)?;
        self.drop_unused(ino);
        self.log.push(Op::RemoveDir { path });
        Ok(())
    }

    pub fn rename(
        &mut self,
        (parent, name): (u64, &OsStr),
        (new_parent, new_name): (u64, &OsStr),
        flags: RenameFlags,
    ) -> Result<()> {
        let (ino, name) = self.existing(parent, name)?;
        let replaced = match self.lookup(new_parent, new_name) {
            Ok(_) if flags.contains(RenameFlags::RENAME_NOREPLACE) => return Err(Errno::EEXIST),
            Ok(replaced) => Some(replaced),
            Err(Errno::ENOENT) => None,
            Err(error) => return Err(error),
        };
        let new_name = self.valid_name(new_name)?;
        let from = self.path_in(parent, &name)?;
        let to = self.path_in(new_parent, &new_name)?;
        if flags.contains(RenameFlags::RENAME_EXCHANGE) {
            let other = replaced.ok_or(Errno::ENOENT)?;
            self.unlink_node(ino, parent, &name)?;
            self.unlink_node(other, new_parent, &new_name)?;
            self.link_node(other, parent, &name)?;
            self.link_node(ino, new_parent, &new_name)?;
            if !self.log.owners.is_empty() {
                self.record_owners(other, &from)?;
                self.record_owners(ino, &to)?;
            }
            self.log.push(Op::Exchange { a: from, b: to });
            return Ok(());
        }
        if flags.contains(RenameFlags::RENAME_WHITEOUT) {
            self.log.note(Note::Whiteout);
            return Err(Errno::EINVAL);
        }
        if let Some(replaced) = replaced {
            if let Kind::Dir(dir) = &self.node(replaced)?.kind
                && !dir.is_empty()
            {
                return Err(Errno::ENOTEMPTY);
            }
            self.unlink_node(replaced, new_parent, &new_name)?;
            self.drop_unused(replaced);
        }
        self.unlink_node(ino, parent, &name)?;
        self.link_node(ino, new_parent, &new_name)?;
        // Owners are listed by path. If none is listed, all are the default: no need for the walk.
        if !self.log.owners.is_empty() {
            self.record_owners(ino, &to)?;
        }
        self.log.push(Op::Rename { from, to });
        Ok(())
    }
}
