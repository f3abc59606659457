//! Replays a program's recorded file operations on a simulated disk. `prepare` builds the initial
//! disk. A `Player` then applies one event at a time, so that a caller can try crashes in between.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;

use afterimage_fs::{File, FileExt, Fs, SyncMode};

use super::{FileId, Node, Op, Recording};
use crate::disk::{FailTrigger, FaultKind, OpKind, OpenFile, Pattern, Process, Profile, SimFs};

/// The disk as the program found it: everything on it is durable.
pub fn prepare(recording: &Recording, profile: Profile) -> io::Result<SimFs> {
    let disk = SimFs::with_profile(/* seed */ 1, profile);
    let process = disk.process();
    let mut files: BTreeMap<FileId, OpenFile> = BTreeMap::new();
    for existing in &recording.before {
        let path = Path::new(&existing.path);
        match &existing.node {
            Node::Dir => process.create_dir(path)?,
            Node::File { file, .. } if files.contains_key(file) => {
                process.link_file(&files[file], path)?;
            }
            Node::File { file, len, extents } => {
                let new = process.create_file(path)?;
                new.set_len(*len)?;
                for (offset, data) in extents {
                    new.write_all_at(&recording.data[data.clone()], *offset)?;
                }
                files.insert(*file, new);
            }
            Node::Symlink { target } => process.symlink(target, path)?,
            Node::Fifo => process.create_fifo(path)?,
            Node::Socket => process.create_socket(path)?,
        }
    }
    disk.sync_all();
    Ok(disk)
}

/// The disk as the program left it, without a power cut.
pub fn finished(recording: &Recording, profile: Profile) -> io::Result<SimFs> {
    let disk = prepare(recording, profile)?;
    let mut player = Player::new(recording, &disk)?;
    let mut events = recording.events.iter();
    events.try_for_each(|event| player.play(&event.op))?;
    Ok(disk)
}

/// Repeats on a disk what a program did.
pub struct Player<'a> {
    recording: &'a Recording,
    disk: SimFs,
    process: Process,
    files: BTreeMap<FileId, OpenFile>,
}

/// The target of a sync that is added to a recording, to test whether it prevents a failure.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    File(FileId),
    Dir(Arc<str>),
    /// An `msync` between pages of a memory map that were written back together. The pages in
    /// `last`, given by file and offset, are played after the sync, and the others before it.
    Pages {
        file: FileId,
        last: BTreeSet<(FileId, u64)>,
    },
}

impl<'a> Player<'a> {
    /// `disk`: as [`prepare`] left it, or a copy.
    pub fn new(recording: &'a Recording, disk: &SimFs) -> io::Result<Self> {
        let process = disk.process();
        let mut files = BTreeMap::new();
        for existing in &recording.before {
            if let Node::File { file, .. } = &existing.node
                && !files.contains_key(file)
            {
                files.insert(*file, process.open_file(Path::new(&existing.path))?);
            }
        }
        Ok(Player {
            recording,
            disk: disk.clone(),
            process,
            files,
        })
    }

    /// Carries out one operation of the recording. They must come in order.
    pub fn play(&mut self, op: &Op) -> io::Result<()> {
        let process = &self.process;
        match op {
            Op::Create { path, file, .. } => {
                let created = process.create_file(Path::new(path))?;
                self.files.insert(*file, created);
            }
            Op::CreateUnnamed { file, .. } => {
                let created = process.create_unnamed()?;
                self.files.insert(*file, created);
            }
            Op::CreateDir { path, .. } => process.create_dir(Path::new(path))?,
            Op::Symlink { path, target } => process.symlink(target, Path::new(path))?,
            Op::Fifo { path, .. } => process.create_fifo(Path::new(path))?,
            Op::Socket { path, .. } => process.create_socket(Path::new(path))?,
            Op::Link { file, path } => process.link_file(self.file(*file)?, Path::new(path))?,
            Op::Rename { from, to } => process.rename(Path::new(from), Path::new(to))?,
            Op::Exchange { a, b } => process.exchange(Path::new(a), Path::new(b))?,
            Op::Unlink { path } => process.unlink(Path::new(path))?,
            Op::RemoveDir { path } => process.remove_dir(Path::new(path))?,
            Op::Write {
                file, offset, data, ..
            } => {
                let bytes = &self.recording.data[data.clone()];
                self.file(*file)?.write_all_at(bytes, *offset)?;
            }
            Op::SetLen { file, len } => self.file(*file)?.set_len(*len)?,
            Op::Allocate {
                file,
                offset,
                len,
                how,
            } => self.file(*file)?.allocate_as(*how, *offset, *len)?,
            Op::Sync {
                file,
                data_only: true,
            } => self.file(*file)?.sync(SyncMode::Data)?,
            Op::Sync { file, .. } => self.file(*file)?.sync(SyncMode::All)?,
            Op::SyncFailed { file } => {
                self.disk.arm_fail(FailTrigger {
                    pattern: Pattern {
                        kind: Some(OpKind::Sync),
                        name: "*".to_owned(),
                    },
                    nth: 1,
                    fault: FaultKind::Eio,
                });
                // The sync is meant to fail.
                let _ = self.file(*file)?.sync(SyncMode::All);
            }
            Op::SyncDir { path } => process.sync_dir(Path::new(path))?,
            Op::SyncAll => process.sync_all()?,
            // These neither change the simulated disk nor make anything on it durable.
            Op::SyncRange { .. } | Op::Mode { .. } | Op::Print { .. } => (),
        }
        Ok(())
    }

    fn file(&self, file: FileId) -> io::Result<&OpenFile> {
        let unknown = || io::Error::new(io::ErrorKind::InvalidData, "an unknown file");
        self.files.get(&file).ok_or_else(unknown)
    }

    /// Makes a sync that the program did not make. Its file or directory may be gone by now.
    pub fn sync(&mut self, scope: &Scope) -> io::Result<()> {
        match scope {
            Scope::File(file) | Scope::Pages { file, .. } => match self.files.get(file) {
                Some(file) => file.sync(SyncMode::All),
                None => Ok(()),
            },
            Scope::Dir(path) => match self.process.sync_dir(Path::new(&**path)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                done => done,
            },
        }
    }
}
