//! Runs the random calls of `same_as_std.rs`, which compares the results as text. This file is
//! compiled twice: `fs` is `std::fs` in `real.rs`, and our simulated `std_fs` in `simulated.rs`.

use std::fmt::Debug;
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::fs::{self, File, OpenOptions};
use crate::std_fs::same_as_std::{Call, Flags, OnFile};

/// Makes calls below `root`. A call names an open file by its *slot*, an index into `files`.
pub struct Caller {
    root: PathBuf,
    files: [Option<File>; 3],
}

impl Caller {
    pub fn new(root: &Path) -> Self {
        Caller {
            root: root.to_owned(),
            files: [const { None }; 3],
        }
    }

    pub fn call(&mut self, call: &Call) -> String {
        let path = |path: &str| self.root.join(path);
        match call {
            Call::Open(slot, name, flags) => self.opened(*slot, options(flags).open(path(name))),
            Call::OpenToRead(slot, name) => self.opened(*slot, File::open(path(name))),
            Call::Close(slot) => text(Ok(self.files[*slot].take().is_some())),
            Call::Clone(slot, to) => match &self.files[*slot] {
                Some(file) => self.opened(*to, file.try_clone()),
                None => "closed".into(),
            },
            Call::OnFile(slot, call) => match &mut self.files[*slot] {
                Some(file) => on_file(file, call),
                None => "closed".into(),
            },
            Call::Read(name) => text(fs::read(path(name))),
            Call::ReadToString(name) => text(fs::read_to_string(path(name))),
            Call::Write(name, bytes) => text(fs::write(path(name), bytes)),
            Call::Copy(from, to) => text(fs::copy(path(from), path(to))),
            Call::Rename(from, to) => text(fs::rename(path(from), path(to))),
            Call::Link(from, to) => text(fs::hard_link(path(from), path(to))),
            Call::RemoveFile(name) => text(fs::remove_file(path(name))),
            Call::RemoveDir(name) => text(fs::remove_dir(path(name))),
            Call::RemoveDirAll(name) => text(fs::remove_dir_all(path(name))),
            Call::CreateDir(name) => text(fs::create_dir(path(name))),
            Call::CreateDirAll(name) => text(fs::create_dir_all(path(name))),
            Call::ReadDir(name) => text(self.names(&path(name))),
            Call::Metadata(name) => text(fs::metadata(path(name)).map(metadata)),
            Call::Exists(name) => text(fs::exists(path(name))),
            Call::Canonicalize(name) => text(fs::canonicalize(path(name)).map(|path| {
                let inside = path.strip_prefix(&self.root);
                inside.expect("below the root").to_owned()
            })),
        }
    }

    /// One line for each path below the root, with the bytes if it is a file.
    pub fn contents(&self) -> Vec<String> {
        let mut found = Vec::new();
        self.walk(&self.root, &mut found);
        found
    }

    fn walk(&self, dir: &Path, found: &mut Vec<String>) {
        for (path, is_dir) in self.names(dir).expect("a directory is read") {
            let inside = self.root.join(&path);
            if is_dir {
                found.push(format!("{path:?}"));
                self.walk(&inside, found);
            } else {
                let bytes = fs::read(&inside).expect("a file is read");
                found.push(format!("{path:?} {bytes:?}"));
            }
        }
    }

    /// The sorted entries of `dir`, as `(path relative to the root, is a directory)`.
    fn names(&self, dir: &Path) -> io::Result<Vec<(PathBuf, bool)>> {
        let names = fs::read_dir(dir)?.map(|entry| {
            let entry = entry?;
            assert_eq!(entry.path(), dir.join(entry.file_name()));
            let is_dir = entry.file_type()?.is_dir();
            assert_eq!(is_dir, entry.metadata()?.is_dir());
            let path = entry.path();
            let path = path.strip_prefix(&self.root).expect("below the root");
            Ok((path.to_owned(), is_dir))
        });
        let mut names = names.collect::<io::Result<Vec<_>>>()?;
        names.sort();
        Ok(names)
    }

    fn opened(&mut self, slot: usize, opened: io::Result<File>) -> String {
        // If the open failed, the slot keeps its old file.
        text(opened.map(|file| drop(self.files[slot].replace(file))))
    }
}

fn options(flags: &Flags) -> OpenOptions {
    let mut options = OpenOptions::new();
    options
        .read(flags.read)
        .write(flags.write)
        .append(flags.append)
        .truncate(flags.truncate)
        .create(flags.create)
        .create_new(flags.create_new);
    options
}

fn on_file(file: &mut File, call: &OnFile) -> String {
    let is_dir = file.metadata().expect("it is open").is_dir();
    match call {
        OnFile::Read(len) => {
            let mut buf = vec![0; *len];
            text(file.read(&mut buf).map(|read| buf[..read].to_vec()))
        }
        OnFile::ReadToEnd => {
            let mut bytes = Vec::new();
            text(file.read_to_end(&mut bytes).map(|_| bytes))
        }
        OnFile::ReadExactAt(len, offset) => {
            let mut buf = vec![0; *len];
            text(file.read_exact_at(&mut buf, *offset).map(|()| buf))
        }
        OnFile::Write(bytes) => text(file.write_all(bytes)),
        OnFile::WriteVectored(bytes) => {
            let both = [io::IoSlice::new(bytes), io::IoSlice::new(b"and more")];
            text(file.write_vectored(&both))
        }
        OnFile::WriteAt(bytes, offset) => text(file.write_all_at(bytes, *offset)),
        // Seeking in a directory differs between filesystems, so it is not compared.
        OnFile::Seek(_) if is_dir => "a directory".into(),
        OnFile::Seek(to) => text(file.seek(*to)),
        OnFile::SetLen(len) => text(file.set_len(*len)),
        OnFile::SyncAll => text(file.sync_all()),
        OnFile::SyncData => text(file.sync_data()),
        OnFile::Metadata => text(file.metadata().map(metadata)),
        OnFile::TryLock => text(file.try_lock().map_err(io::Error::from)),
        OnFile::TryLockShared => text(file.try_lock_shared().map_err(io::Error::from)),
        OnFile::Unlock => text(file.unlock()),
    }
}

fn metadata(metadata: fs::Metadata) -> (bool, bool, bool, Option<u64>) {
    (
        metadata.is_dir(),
        metadata.is_file(),
        metadata.permissions().readonly(),
        metadata.is_file().then_some(metadata.len()),
    )
}

fn text(result: io::Result<impl Debug>) -> String {
    format!("{:?}", result.map_err(|error| error.kind()))
}
