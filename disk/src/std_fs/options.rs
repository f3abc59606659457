//! The replacement for `std::fs::OpenOptions`. It opens files on the thread's current disk, which
//! is usually a simulated one: see `mod.rs`.

use std::io::{self, ErrorKind};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use super::disk::{ends_in_dots, ends_in_slash};
use super::file::{File, Node};
use super::{Disk, current};

/// Like [`std::fs::OpenOptions`].
#[derive(Debug, Clone, Default)]
pub struct OpenOptions {
    pub(super) read: bool,
    write: bool,
    pub(super) append: bool,
    truncate: bool,
    create: bool,
    create_new: bool,
    flags: i32,
}

impl OpenOptions {
    pub fn new() -> Self {
        OpenOptions::default()
    }

    pub fn read(&mut self, read: bool) -> &mut Self {
        self.read = read;
        self
    }

    pub fn write(&mut self, write: bool) -> &mut Self {
        self.write = write;
        self
    }

    /// Each write goes to the current end of the file.
    pub fn append(&mut self, append: bool) -> &mut Self {
        self.append = append;
        self
    }

    pub fn truncate(&mut self, truncate: bool) -> &mut Self {
        self.truncate = truncate;
        self
    }

    pub fn create(&mut self, create: bool) -> &mut Self {
        self.create = create;
        self
    }

    pub fn create_new(&mut self, create_new: bool) -> &mut Self {
        self.create_new = create_new;
        self
    }

    #[track_caller]
    pub fn open(&self, path: impl AsRef<Path>) -> io::Result<File> {
        let disk = current();
        self.check()?;
        self.open_on(disk, path.as_ref())
    }

    pub(super) fn open_on(&self, disk: Disk, path: &Path) -> io::Result<File> {
        if (self.create || self.create_new) && ends_in_slash(path) && !ends_in_dots(path) {
            disk.require_parent(&disk.resolve(path)?)?;
            return Err(ErrorKind::IsADirectory.into());
        }
        let path = disk.resolve_existing(path)?;
        // The state stays locked, so that no rename comes between the open and `state.id`.
        let mut state = disk.state();
        let node = self.open_or_create(&disk, &path)?;
        let (file_id, lock_holder) = (state.id(&path), state.new_number());
        drop(state);
        Ok(File::new(disk, node, self.clone(), file_id, lock_holder))
    }

    pub(super) fn writes(&self) -> bool {
        self.write || self.append
    }

    fn open_or_create(&self, disk: &Disk, path: &Path) -> io::Result<Node> {
        if self.create_new {
            return Ok(Node::File(disk.fs.create_new(path)?.into()));
        }
        let only_reads = !(self.writes() || self.create || self.truncate);
        match disk.fs.open(path) {
            Ok(file) => {
                if self.truncate && !file.is_empty()? {
                    file.set_len(0)?;
                }
                Ok(Node::File(file.into()))
            }
            Err(error) if error.kind() == ErrorKind::IsADirectory && only_reads => {
                // Opened to be synced. That sync must name it in the same form: `/d` or `./d`.
                let absolute = path.is_absolute();
                let inode = disk.fs.inode(path).unwrap_or_default();
                Ok(Node::Dir { absolute, inode })
            }
            Err(error) if error.kind() == ErrorKind::NotFound && self.create => {
                Ok(Node::File(disk.fs.create_new(path)?.into()))
            }
            Err(error) => Err(error),
        }
    }

    /// Refuses custom flags, and what `std` refuses, with the same errors.
    fn check(&self) -> io::Result<()> {
        if self.flags != 0 {
            let what = format!("custom_flags({:#x}) on a simulated disk", self.flags);
            return Err(io::Error::new(ErrorKind::Unsupported, what));
        }
        let changes = self.create || self.create_new || self.truncate;
        let truncates_and_appends = self.append && self.truncate && !self.create_new;
        let what = if !self.writes() && changes || truncates_and_appends {
            "creating or truncating a file requires write or append access"
        } else if !self.writes() && !self.read {
            "must specify at least one of read, write, or append access"
        } else {
            return Ok(());
        };
        Err(io::Error::new(ErrorKind::InvalidInput, what))
    }
}

impl OpenOptionsExt for OpenOptions {
    /// Accepted, but ignored.
    fn mode(&mut self, _: u32) -> &mut Self {
        self
    }

    /// Opening with any flag is `Unsupported`: flags may change when data becomes durable.
    fn custom_flags(&mut self, flags: i32) -> &mut Self {
        self.flags = flags;
        self
    }
}
