//! [`Tape`] wraps an `Fs` and records what a store in this process does to it. The result is a
//! [`Recording`] like that of an external program, so `explain` can search it for missing syncs.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::ops::{ControlFlow, Range};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{fmt, io};

use afterimage_fs::{Advice, File, Fs, Inode, Lock, SyncMode, take_requested_range};

use super::stacks::Stacks;
use super::{
    Allocate, By, Detail, Event, Existing, FileId, FileNames, Node, Op, Recording, relative,
};
use crate::disk::{Kind, SimFs};

/// Passes each operation on to another filesystem, which must be empty at first, and records it.
#[derive(Debug, Clone)]
pub struct Tape {
    fs: Arc<dyn Fs>,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    recording: Recording,
    names: FileNames,
    /// The number of files so far.
    files: u64,
    stacks: Stacks,
    /// Set by `Tape::marking`.
    marked: Option<SimFs>,
}

impl Tape {
    pub fn new(fs: Arc<dyn Fs>) -> Self {
        let state = Arc::default();
        Tape { fs, state }
    }

    /// A tape that also passes its event count to [`SimFs::mark`], so that each captured state of
    /// the disk can be matched to a position in the recording.
    pub fn marking(disk: &SimFs) -> Self {
        let tape = Tape::new(disk.boot());
        tape.state().marked = Some(disk.clone());
        tape
    }

    /// Continues this recording after a simulated restart. `fs` must have the same files.
    pub fn next(&self, fs: Arc<dyn Fs>) -> Self {
        let state = self.state.clone();
        Tape { fs, state }
    }

    /// A tape that adds to a recording. `fs` must have the files that the recording ends with.
    pub(crate) fn appending(fs: Arc<dyn Fs>, recording: Recording) -> Self {
        let state = State {
            names: FileNames::at(&recording, recording.events.len()),
            files: recording.next_file().0.saturating_sub(1),
            recording,
            ..State::default()
        };
        let state = Arc::new(Mutex::new(state));
        Tape { fs, state }
    }

    /// Records an acknowledgement of the store, as if a program had printed this line.
    pub fn print(&self, line: String) {
        self.state().push(Op::Print { line });
    }

    /// Takes out the recording so far.
    pub fn take(&self) -> Recording {
        let mut state = self.state();
        let mut recording = std::mem::take(&mut state.recording);
        let stacks = std::mem::take(&mut state.stacks).frames();
        recording.stacks.extend(stacks);
        // It is played by the same rules as those of the disk that it was made on.
        recording.auto_da_alloc = true;
        recording
    }

    /// Records an operation if it has succeeded.
    fn record(&self, result: io::Result<()>, op: impl FnOnce() -> Op) -> io::Result<()> {
        result.map(|()| self.state().push(op()))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Recording {
    /// A recording without events, which starts on the files and directories that `disk` shows.
    pub(crate) fn starting_on(disk: &SimFs) -> Self {
        let mut recording = Recording::default();
        let mut files = BTreeSet::new();
        for entry in disk.entries() {
            let (mode, node) = match entry.kind {
                Kind::Dir => (0o755, Node::Dir),
                Kind::File { len, .. } => {
                    let (file, mut extents) = (FileId(entry.id), Vec::new());
                    let data = &mut recording.data;
                    if files.insert(file) {
                        let _ = disk.extents(entry.id, usize::MAX, |offset, bytes| {
                            extents.push((offset, data.len()..data.len() + bytes.len()));
                            data.extend_from_slice(bytes);
                            ControlFlow::<()>::Continue(())
                        });
                    }
                    (0o644, Node::File { file, len, extents })
                }
                Kind::Symlink { target } => (0o777, Node::Symlink { target }),
                Kind::Fifo => (0o644, Node::Fifo),
                Kind::Socket => (0o644, Node::Socket),
            };
            let path = entry.path;
            recording.before.push(Existing { path, mode, node });
        }
        recording
    }
}

impl State {
    fn create(&mut self, path: String) -> FileId {
        self.files += 1;
        let (file, mode) = (FileId(self.files), 0o644);
        self.push(Op::Create { path, file, mode });
        file
    }

    fn write(&mut self, file: FileId, bytes: &[u8], offset: u64) {
        let data = self.recording.push_bytes(bytes);
        let by = By::Call;
        self.push(Op::Write {
            file,
            offset,
            data,
            by,
        });
    }

    fn sync_range(&mut self, file: FileId, mode: SyncMode, range: Range<u64>) {
        let data_only = mode == SyncMode::Data;
        self.push(Op::Sync { file, data_only });
        let (at, bytes) = (self.recording.events.len(), vec![range]);
        self.recording.details.push(Detail::Ranges { at, bytes });
    }

    fn push(&mut self, op: Op) {
        self.names.follow(&op);
        let stack = Some(self.recording.stacks.len() as u32 + self.stacks.capture());
        self.recording.events.push(Event {
            op,
            stack,
            process: None,
            continues: false,
        });
        if let Some(disk) = &self.marked {
            disk.mark(self.recording.events.len() as u64);
        }
    }
}

impl Fs for Tape {
    fn inode(&self, path: &Path) -> Option<Inode> {
        self.fs.inode(path)
    }

    fn free_space(&self, dir: &Path) -> Option<u64> {
        self.fs.free_space(dir)
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn File>> {
        let file = self.fs.open(path)?;
        let id = self.state().names.get(&relative(path));
        let id = id.unwrap_or_else(|| panic!("{} is older than the recording", path.display()));
        let tape = self.clone();
        Ok(Box::new(TapedFile { file, id, tape }))
    }

    fn create_new(&self, path: &Path) -> io::Result<Box<dyn File>> {
        let file = self.fs.create_new(path)?;
        let id = self.state().create(relative(path));
        let tape = self.clone();
        Ok(Box::new(TapedFile { file, id, tape }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.record(self.fs.rename(from, to), || Op::Rename {
            from: relative(from),
            to: relative(to),
        })
    }

    fn unlink(&self, path: &Path) -> io::Result<()> {
        self.record(self.fs.unlink(path), || Op::Unlink {
            path: relative(path),
        })
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<OsString>> {
        self.fs.list(dir)
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        self.record(self.fs.create_dir(dir), || Op::CreateDir {
            path: relative(dir),
            mode: 0o755,
        })
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        self.record(self.fs.remove_dir(dir), || Op::RemoveDir {
            path: relative(dir),
        })
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        let file = self.state().names.get(&relative(from));
        let result = self.fs.link(from, to);
        let Some(file) = file else { return result };
        self.record(result, || Op::Link {
            file,
            path: relative(to),
        })
    }

    fn create_symlink(&self, target: &str, path: &Path) -> io::Result<()> {
        self.record(self.fs.create_symlink(target, path), || Op::Symlink {
            path: relative(path),
            target: target.to_owned(),
        })
    }

    fn symlink_target(&self, path: &Path) -> Option<String> {
        self.fs.symlink_target(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.record(self.fs.sync_dir(dir), || Op::SyncDir {
            path: relative(dir),
        })
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Lock>> {
        let lock = self.fs.lock(path)?;
        let mut state = self.state();
        let path = relative(path);
        // The lock may have created its file.
        if state.names.get(&path).is_none() {
            state.create(path);
        }
        Ok(lock)
    }
}

struct TapedFile {
    file: Box<dyn File>,
    id: FileId,
    tape: Tape,
}

impl fmt::Debug for TapedFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.file.fmt(f)
    }
}

impl File for TapedFile {
    fn inode(&self) -> Option<Inode> {
        self.file.inode()
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(buf, offset)
    }

    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<usize> {
        let written = self.file.write_at(buf, offset)?;
        self.tape.state().write(self.id, &buf[..written], offset);
        Ok(written)
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let file = self.id;
        self.tape
            .record(self.file.set_len(len), || Op::SetLen { file, len })
    }

    fn allocate(&self, offset: u64, len: u64) -> io::Result<()> {
        self.tape
            .record(self.file.allocate(offset, len), || Op::Allocate {
                file: self.id,
                offset,
                len,
                how: Allocate::Extend,
            })
    }

    fn sync(&self, mode: SyncMode) -> io::Result<()> {
        if let Some(bytes) = take_requested_range() {
            return self.sync_pages(mode, bytes);
        }
        let result = self.file.sync(mode);
        let file = self.id;
        self.tape.state().push(match result {
            Ok(()) => Op::Sync {
                file,
                data_only: mode == SyncMode::Data,
            },
            Err(_) => Op::SyncFailed { file },
        });
        result
    }

    fn sync_pages(&self, mode: SyncMode, bytes: Range<u64>) -> io::Result<()> {
        let result = self.file.sync_pages(mode, bytes.clone());
        match &result {
            Ok(()) => self.tape.state().sync_range(self.id, mode, bytes),
            Err(error) if error.kind() == io::ErrorKind::Unsupported => {}
            Err(_) => self.tape.state().push(Op::SyncFailed { file: self.id }),
        }
        result
    }

    fn data_ranges(&self) -> Option<Vec<Range<u64>>> {
        self.file.data_ranges()
    }

    fn write_through(&self, buf: &[u8], offset: u64) -> Option<io::Result<()>> {
        let result = self.file.write_through(buf, offset)?;
        Some(result.map(|()| {
            let mut state = self.tape.state();
            state.write(self.id, buf, offset);
            state.sync_range(self.id, SyncMode::Data, offset..offset + buf.len() as u64);
        }))
    }

    fn advise(&self, advice: Advice, offset: u64, len: u64) {
        self.file.advise(advice, offset, len);
    }
}
