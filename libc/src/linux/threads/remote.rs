//! The disk of a scheduled process: `RemoteFs` sends each operation, and `Server` carries it out in
//! the test.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use afterimage_disk::fs::{Advice, File, Fs, Inode, Lock, SyncMode, take_requested_range};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::channel::{Channel, Stack, encode};
use super::process;

/// A `u64` that comes first is the handle of a file.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Request {
    Open(PathBuf),
    CreateNew(PathBuf),
    Rename(PathBuf, PathBuf),
    Unlink(PathBuf),
    List(PathBuf),
    CreateDir(PathBuf),
    RemoveDir(PathBuf),
    Link(PathBuf, PathBuf),
    CreateSymlink(String, PathBuf),
    SymlinkTarget(PathBuf),
    FreeSpace(PathBuf),
    InodeAt(PathBuf),
    SyncDir(PathBuf),
    Lock(PathBuf),
    Close(u64),
    Read {
        file: u64,
        offset: u64,
        len: usize,
    },
    Write {
        file: u64,
        offset: u64,
    },
    WriteThrough {
        file: u64,
        offset: u64,
    },
    Len(u64),
    Inode(u64),
    SetLen(u64, u64),
    Allocate {
        file: u64,
        offset: u64,
        len: u64,
    },
    SyncData(u64),
    SyncAll(u64),
    SyncPages {
        file: u64,
        data_only: bool,
        bytes: Range<u64>,
    },
    DataRanges(u64),
    /// With a place in `ADVICE`.
    Advise(u64, usize, u64, u64),
}

impl Request {
    /// Whether a report may name its source line.
    pub fn changes(&self) -> bool {
        use Request::*;
        !matches!(
            self,
            SymlinkTarget(_) | FreeSpace(_) | InodeAt(_) | Inode(_) | Close(_) | Advise(..)
        ) && !matches!(
            self,
            Open(_) | List(_) | Read { .. } | Len(_) | DataRanges(_)
        )
    }
}

const ADVICE: [Advice; 3] = [Advice::WillRead, Advice::WillSync, Advice::WillWriteThrough];

/// Those that the simulated disk has. The first stands for all others.
const KINDS: [ErrorKind; 16] = {
    use ErrorKind::*;
    [
        Other,
        AlreadyExists,
        DirectoryNotEmpty,
        FileTooLarge,
        Interrupted,
        InvalidData,
        InvalidFilename,
        InvalidInput,
        IsADirectory,
        NotADirectory,
        NotFound,
        PermissionDenied,
        ReadOnlyFilesystem,
        ResourceBusy,
        StorageFull,
        Unsupported,
    ]
};

#[derive(Serialize, Deserialize)]
enum Error {
    Os(i32),
    /// A place in `KINDS`, and the text.
    Kind(usize, String),
    Held(String),
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        let held = error.get_ref().and_then(|it| it.downcast_ref());
        if let Some(afterimage_disk::fs::Held { by }) = held {
            return Error::Held(by.clone());
        }
        let kind = KINDS.iter().position(|kind| *kind == error.kind());
        (error.raw_os_error()).map_or_else(
            || Error::Kind(kind.unwrap_or(0), error.to_string()),
            Error::Os,
        )
    }
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        match error {
            Error::Os(errno) => io::Error::from_raw_os_error(errno),
            Error::Kind(kind, text) => io::Error::new(KINDS[kind], text),
            Error::Held(by) => afterimage_disk::fs::Held { by }.into(),
        }
    }
}

fn exchange<T: DeserializeOwned>(request: Request, bytes: &[u8]) -> io::Result<(T, Vec<u8>)> {
    let answer = process::ask::<Result<T, Error>>(request, bytes)?;
    Ok((answer.message?, answer.bytes))
}

fn ask<T: DeserializeOwned>(request: Request) -> io::Result<T> {
    Ok(exchange(request, &[])?.0)
}

/// For a question that has no error. Only a path that is not UTF-8 can't be asked, and no file has one.
fn ask_about<T: DeserializeOwned>(request: Request) -> Option<T> {
    ask(request).ok().flatten()
}

fn ask_inode(request: Request) -> Option<Inode> {
    ask_about(request).map(|(number, links)| Inode::new(number, links))
}

#[derive(Debug)]
pub(super) struct RemoteFs {
    /// Each part of each path may be a link, and those questions would be a third of all messages.
    pub may_have_symlinks: AtomicBool,
}

/// That of a file or a lock.
#[derive(Debug)]
struct Handle(u64);

impl Fs for RemoteFs {
    fn open(&self, path: &Path) -> io::Result<Box<dyn File>> {
        Ok(Box::new(Handle(ask(Request::Open(path.into()))?)))
    }

    fn create_new(&self, path: &Path) -> io::Result<Box<dyn File>> {
        Ok(Box::new(Handle(ask(Request::CreateNew(path.into()))?)))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        ask(Request::Rename(from.into(), to.into()))
    }

    fn unlink(&self, path: &Path) -> io::Result<()> {
        ask(Request::Unlink(path.into()))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<OsString>> {
        ask(Request::List(dir.into()))
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        ask(Request::CreateDir(dir.into()))
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        ask(Request::RemoveDir(dir.into()))
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        ask(Request::Link(from.into(), to.into()))
    }

    fn create_symlink(&self, target: &str, path: &Path) -> io::Result<()> {
        self.may_have_symlinks.store(true, Relaxed);
        ask(Request::CreateSymlink(target.into(), path.into()))
    }

    fn symlink_target(&self, path: &Path) -> Option<String> {
        (self.may_have_symlinks.load(Relaxed))
            .then(|| ask_about(Request::SymlinkTarget(path.into())))?
    }

    fn free_space(&self, dir: &Path) -> Option<u64> {
        ask_about(Request::FreeSpace(dir.into()))
    }

    fn inode(&self, path: &Path) -> Option<Inode> {
        ask_inode(Request::InodeAt(path.into()))
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        ask(Request::SyncDir(dir.into()))
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Lock>> {
        Ok(Box::new(Handle(ask(Request::Lock(path.into()))?)))
    }
}

impl Lock for Handle {}

impl File for Handle {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let (file, len) = (self.0, buf.len());
        let ((), bytes) = exchange(Request::Read { file, offset, len }, &[])?;
        buf[..bytes.len()].copy_from_slice(&bytes);
        Ok(bytes.len())
    }

    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<usize> {
        let file = self.0;
        Ok(exchange(Request::Write { file, offset }, buf)?.0)
    }

    fn write_through(&self, buf: &[u8], offset: u64) -> Option<io::Result<()>> {
        let file = self.0;
        let answer = exchange::<bool>(Request::WriteThrough { file, offset }, buf);
        answer.map(|(is_done, _)| is_done.then_some(())).transpose()
    }

    fn len(&self) -> io::Result<u64> {
        ask(Request::Len(self.0))
    }

    fn inode(&self) -> Option<Inode> {
        ask_inode(Request::Inode(self.0))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        ask(Request::SetLen(self.0, len))
    }

    fn allocate(&self, offset: u64, len: u64) -> io::Result<()> {
        let file = self.0;
        ask(Request::Allocate { file, offset, len })
    }

    fn sync(&self, mode: SyncMode) -> io::Result<()> {
        if let Some(bytes) = take_requested_range() {
            return self.sync_pages(mode, bytes);
        }
        ask(match mode {
            SyncMode::Data => Request::SyncData(self.0),
            SyncMode::All => Request::SyncAll(self.0),
        })
    }

    fn sync_pages(&self, mode: SyncMode, bytes: Range<u64>) -> io::Result<()> {
        let (file, data_only) = (self.0, mode == SyncMode::Data);
        ask(Request::SyncPages {
            file,
            data_only,
            bytes,
        })
    }

    fn data_ranges(&self) -> Option<Vec<Range<u64>>> {
        ask_about(Request::DataRanges(self.0))
    }

    fn advise(&self, advice: Advice, offset: u64, len: u64) {
        if let Some(place) = ADVICE.iter().position(|it| *it == advice) {
            ask_about::<()>(Request::Advise(self.0, place, offset, len));
        }
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        ask_about::<()>(Request::Close(self.0));
    }
}

pub(super) struct Server {
    fs: Arc<dyn Fs>,
    channel: Channel,
    files: BTreeMap<u64, Box<dyn File>>,
    locks: BTreeMap<u64, Box<dyn Lock>>,
    handles: u64,
    pub bytes_read: usize,
    /// The frames that it has sent, with which the run can be repeated without a disk.
    pub answers: Vec<Vec<u8>>,
}

impl Server {
    pub fn new(fs: Arc<dyn Fs>, channel: Channel) -> Self {
        Server {
            fs,
            channel,
            files: BTreeMap::new(),
            locks: BTreeMap::new(),
            handles: 0,
            bytes_read: 0,
            answers: Vec::new(),
        }
    }

    /// The error is the channel's.
    pub fn answer(&mut self, request: &Request, bytes: &[u8]) -> io::Result<()> {
        let (fs, files) = (&*self.fs, &self.files);
        let numbers = |inode: Option<Inode>| Ok(inode.map(|it| (it.number, it.links)));
        match request {
            Request::Open(path) => self.add_file(fs.open(path)),
            Request::CreateNew(path) => self.add_file(fs.create_new(path)),
            Request::Rename(from, to) => self.reply(fs.rename(from, to)),
            Request::Unlink(path) => self.reply(fs.unlink(path)),
            Request::List(dir) => self.reply(fs.list(dir)),
            Request::CreateDir(dir) => self.reply(fs.create_dir(dir)),
            Request::RemoveDir(dir) => self.reply(fs.remove_dir(dir)),
            Request::Link(from, to) => self.reply(fs.link(from, to)),
            Request::CreateSymlink(target, path) => self.reply(fs.create_symlink(target, path)),
            Request::SymlinkTarget(path) => self.reply(Ok(fs.symlink_target(path))),
            Request::FreeSpace(dir) => self.reply(Ok(fs.free_space(dir))),
            Request::InodeAt(path) => self.reply(numbers(fs.inode(path))),
            Request::SyncDir(dir) => self.reply(fs.sync_dir(dir)),
            Request::Lock(path) => {
                self.handles += 1;
                let added = fs.lock(path).map(|it| self.locks.insert(self.handles, it));
                self.reply(added.map(|_| self.handles))
            }
            Request::Close(handle) => {
                drop((self.files.remove(handle), self.locks.remove(handle)));
                self.reply(Ok(()))
            }
            Request::Read { file, offset, len } => {
                let mut bytes = vec![0; *len];
                let read = files[file].read_at(&mut bytes, *offset);
                bytes.truncate(*read.as_ref().unwrap_or(&0));
                self.bytes_read += bytes.len();
                let read = read.map(drop).map_err(Error::from);
                self.send(&read, &bytes)
            }
            Request::Write { file, offset } => self.reply(files[file].write_at(bytes, *offset)),
            Request::WriteThrough { file, offset } => {
                let written = files[file].write_through(bytes, *offset).transpose();
                self.reply(written.map(|it| it.is_some()))
            }
            Request::Len(file) => self.reply(files[file].len()),
            Request::Inode(file) => self.reply(numbers(files[file].inode())),
            Request::SetLen(file, len) => self.reply(files[file].set_len(*len)),
            Request::Allocate { file, offset, len } => {
                self.reply(files[file].allocate(*offset, *len))
            }
            Request::SyncData(file) => self.reply(files[file].sync(SyncMode::Data)),
            Request::SyncAll(file) => self.reply(files[file].sync(SyncMode::All)),
            Request::SyncPages {
                file,
                data_only,
                bytes,
            } => {
                let mode = if *data_only {
                    SyncMode::Data
                } else {
                    SyncMode::All
                };
                self.reply(files[file].sync_pages(mode, bytes.clone()))
            }
            Request::DataRanges(file) => self.reply(Ok(files[file].data_ranges())),
            Request::Advise(file, advice, offset, len) => {
                files[file].advise(ADVICE[*advice], *offset, *len);
                self.reply(Ok(()))
            }
        }
    }

    fn add_file(&mut self, file: io::Result<Box<dyn File>>) -> io::Result<()> {
        self.handles += 1;
        let added = file.map(|file| self.files.insert(self.handles, file));
        self.reply(added.map(|_| self.handles))
    }

    fn reply(&mut self, result: io::Result<impl Serialize>) -> io::Result<()> {
        self.send(&result.map_err(Error::from), &[])
    }

    fn send(&mut self, answer: &impl Serialize, bytes: &[u8]) -> io::Result<()> {
        let frame = encode(answer, &Stack::EMPTY, bytes)?;
        self.channel.write_all(&frame)?;
        self.answers.push(frame);
        Ok(())
    }
}
