//! Replays a program's recorded file operations on a simulated disk. `prepare` builds the initial
//! disk. A `Player` then applies one event at a time, so that a caller can try crashes in between.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;

use afterimage_fs::{File, FileExt, Fs, SyncMode};

use super::bounds::Bounds;
use super::{Detail, Disks, FileId, Node, Op, Recording};
use crate::disk::{Extents, OpenFile, Process, Profile, SimFs};

/// The disk as the program found it: everything on it is durable.
pub fn prepare(recording: &Recording, profile: Profile) -> io::Result<SimFs> {
    let disk = SimFs::with_profile(/* seed */ 1, profile);
    if !recording.auto_da_alloc {
        disk.allocate_late();
    }
    let process = disk.process();
    let mut files = Files::new();
    if let Some(spilled) = &recording.spilled {
        disk.page_from(&spilled.pager);
    }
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
                if let Some(spilled) = &recording.spilled
                    && let Some(extents) = (extents.iter())
                        .map(|(at, data)| Some((*at, spilled.position(data)?)))
                        .collect::<Option<Extents>>()
                {
                    let ends = extents.iter().filter(|(_, data)| !data.is_empty());
                    let ends = ends.map(|(at, data)| at.saturating_add(data.end - data.start));
                    new.set_len(ends.fold(*len, u64::max))?;
                    disk.fill(new.id(), &extents, &spilled.pager)?;
                } else {
                    for (offset, data) in extents {
                        new.write_all_at(&recording.bytes(data)?, *offset)?;
                    }
                }
                files.insert(*file, new);
            }
            Node::Symlink { target } => process.symlink(target, path)?,
            Node::Fifo => process.create_fifo(path)?,
            Node::Socket => process.create_socket(path)?,
        }
        if !matches!(existing.node, Node::Symlink { .. }) {
            set_mode(&disk, process.id(path)?, existing.mode);
        }
    }
    for detail in recording.details_until(0) {
        set_stat(&disk, &process, &files, detail)?;
    }
    disk.sync_all();
    let disks = recording.disks();
    disks.of_events(recording)?; // The simulated disk relies on what this checks.
    disk.mount(disks.paths())?;
    Ok(disk)
}

/// The disk as the program left it, without a power cut.
pub fn finished(recording: &Recording, profile: Profile) -> io::Result<SimFs> {
    let disk = prepare(recording, profile)?;
    let mut player = Player::new(recording, &disk)?;
    (0..recording.events.len()).try_for_each(|event| player.play_event(event))?;
    Ok(disk)
}

fn set_mode(disk: &SimFs, id: u64, mode: u32) {
    disk.change_attributes(id, |attributes| attributes.mode = Some(mode & 0o7777));
}

/// Does nothing for other kinds of details.
fn set_stat(disk: &SimFs, process: &Process, files: &Files, detail: &Detail) -> io::Result<()> {
    let (id, stat) = match detail {
        Detail::File { file, stat, .. } => (open_file(files, *file)?.id(), stat),
        Detail::Path { path, stat, .. } => (process.id(Path::new(path))?, stat),
        _ => return Ok(()),
    };
    disk.change_attributes(id, |attributes| attributes.stat = Some(*stat));
    Ok(())
}

type Files = BTreeMap<FileId, OpenFile>;

fn open_file(files: &Files, file: FileId) -> io::Result<&OpenFile> {
    let unknown = || io::Error::new(io::ErrorKind::InvalidData, "an unknown file");
    files.get(&file).ok_or_else(unknown)
}

/// Repeats on a disk what a program did.
pub struct Player<'a> {
    recording: &'a Recording,
    disk: SimFs,
    process: Process,
    files: Files,
    disks: Disks,
    bounds: Bounds,
    /// The details that are still to be applied.
    details: &'a [Detail],
}

/// The target of a sync that is added to a recording, to test whether it prevents a failure.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum SyncScope {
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
            disks: recording.disks(),
            bounds: Bounds::of(recording),
            // `prepare` has applied those of the initial files.
            details: &recording.details[recording.details_until(0).len()..],
        })
    }

    /// Carries out the event with this index, with its details. Events must come in order, except
    /// for pages of memory maps that were written back together.
    pub fn play_event(&mut self, event: usize) -> io::Result<()> {
        let due = self
            .details
            .iter()
            .take_while(|detail| detail.at() <= event + 1);
        let (details, later) = self.details.split_at(due.count());
        self.details = later;
        match (&self.recording.events[event].op, details.first()) {
            (Op::Sync { file, data_only }, Some(Detail::Ranges { bytes, .. })) => {
                let mode = if *data_only {
                    SyncMode::Data
                } else {
                    SyncMode::All
                };
                let file = self.file(*file)?;
                for range in bytes {
                    file.sync_range(mode, range)?;
                }
            }
            (Op::Mode { .. }, Some(Detail::Chown { .. } | Detail::Utimes { .. })) => (),
            (
                Op::SyncAll,
                Some(Detail::Within {
                    path: Some(path), ..
                }),
            ) => {
                self.process.sync_volume(self.disks.of_path(path))?;
            }
            (
                op @ Op::CreateUnnamed { file, .. },
                Some(Detail::Within {
                    path: Some(path), ..
                }),
            ) => {
                self.play(op)?;
                let volume = self.disks.of_path(path);
                self.process.place_unnamed(self.file(*file)?, volume);
            }
            (op, _) => self.play(op)?,
        }
        let set_stat = |detail| set_stat(&self.disk, &self.process, &self.files, detail);
        details.iter().try_for_each(set_stat)
    }

    /// Carries out one operation of the recording. They must come in order. Unlike
    /// [`Player::play_event`], this sets no owners and times, and each sync is of the whole file or
    /// of all disks.
    pub fn play(&mut self, op: &Op) -> io::Result<()> {
        if let Some(file) = op.file().and_then(|file| self.files.get(&file)) {
            self.bounds.before(&self.disk, file.id(), op)?;
        }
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
                let bytes = self.recording.bytes(data)?;
                self.file(*file)?.write_all_at(&bytes, *offset)?;
                self.bounds.after_write(&self.disk, bytes.len());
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
            Op::SyncFailed { file } => self.file(*file)?.replay_failed_sync()?,
            Op::SyncDir { path } => process.sync_dir(Path::new(path))?,
            Op::SyncAll => process.sync_all()?,
            // These change no content, and make nothing durable.
            Op::SyncRange { .. } | Op::Mode { .. } | Op::Print { .. } => (),
        }
        match op {
            Op::Create { file, mode, .. } | Op::CreateUnnamed { file, mode } => {
                set_mode(&self.disk, self.file(*file)?.id(), *mode);
            }
            Op::CreateDir { path, mode } | Op::Fifo { path, mode } | Op::Socket { path, mode } => {
                set_mode(&self.disk, process.id(Path::new(path))?, *mode);
            }
            // A recording that was put together by hand may have a mode for a path that it lacks.
            Op::Mode { path, mode } if let Ok(id) = process.id(Path::new(path)) => {
                set_mode(&self.disk, id, *mode);
            }
            _ => (),
        }
        Ok(())
    }

    fn file(&self, file: FileId) -> io::Result<&OpenFile> {
        open_file(&self.files, file)
    }

    /// Makes a sync that the program did not make. Its file or directory may be gone by now.
    pub fn sync(&mut self, scope: &SyncScope) -> io::Result<()> {
        match scope {
            SyncScope::File(file) | SyncScope::Pages { file, .. } => match self.files.get(file) {
                Some(file) => file.sync(SyncMode::All),
                None => Ok(()),
            },
            SyncScope::Dir(path) => match self.process.sync_dir(Path::new(&**path)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                done => done,
            },
        }
    }
}
