//! Carries out the calls that `same_as_std.rs` draws, and returns each result as text. This file is
//! compiled twice: `fs` is `std::fs` in `real.rs`, and `std_fs` in `simulated.rs`.

use std::fmt::Debug;
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::fs::{self, File, OpenOptions};
use crate::same_as_std::{Call, Flags, OnFile};

/// A process that has some files open.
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
            Call::Close(slot) => said(Ok(self.files[*slot].take().is_some())),
            Call::Clone(slot, to) => match &self.files[*slot] {
                Some(file) => self.opened(*to, file.try_clone()),
                None => "closed".into(),
            },
            Call::OnFile(slot, call) => match &mut self.files[*slot] {
                Some(file) => on_file(file, call),
                None => "closed".into(),
            },
            Call::Read(name) => said(fs::read(path(name))),
            Call::ReadToString(name) => said(fs::read_to_string(path(name))),
            Call::Write(name, bytes) => said(fs::write(path(name), bytes)),
            Call::Copy(from, to) => said(fs::copy(path(from), path(to))),
            Call::Rename(from, to) => said(fs::rename(path(from), path(to))),
            Call::Link(from, to) => said(fs::hard_link(path(from), path(to))),
            Call::RemoveFile(name) => said(fs::remove_file(path(name))),
            Call::RemoveDir(name) => said(fs::remove_dir(path(name))),
            Call::RemoveDirAll(name) => said(fs::remove_dir_all(path(name))),
            Call::CreateDir(name) => said(fs::create_dir(path(name))),
            Call::CreateDirAll(name) => said(fs::create_dir_all(path(name))),
            Call::ReadDir(name) => said(self.names(&path(name))),
            Call::Metadata(name) => said(fs::metadata(path(name)).map(metadata)),
            Call::Exists(name) => said(fs::exists(path(name))),
            Call::Canonicalize(name) => said(fs::canonicalize(path(name)).map(|path| {
                let inside = path.strip_prefix(&self.root);
                inside.expect("it is inside").to_owned()
            })),
        }
    }

    /// Every path, and what is there.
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

    /// What is in a directory, and whether it is one.
    fn names(&self, dir: &Path) -> io::Result<Vec<(PathBuf, bool)>> {
        let names = fs::read_dir(dir)?.map(|entry| {
            let entry = entry?;
            assert_eq!(entry.path(), dir.join(entry.file_name()));
            let is_dir = entry.file_type()?.is_dir();
            assert_eq!(is_dir, entry.metadata()?.is_dir());
            let path = entry.path();
            let path = path.strip_prefix(&self.root).expect("it is inside");
            Ok((path.to_owned(), is_dir))
        });
        let mut names = names.collect::<io::Result<Vec<_>>>()?;
        names.sort();
        Ok(names)
    }

    fn opened(&mut self, slot: usize, opened: io::Result<File>) -> String {
        // What was open there stays open if this failed.
        said(opened.map(|file| drop(self.files[slot].replace(file))))
    }
}

fn options(flags: &Flags) -> OpenOptions {
    let mut options = OpenOptions::new();
    options
        .read(flags.read)
        .write(flags.write)
        .append(flags.append);
    options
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
            said(file.read(&mut buf).map(|read| buf[..read].to_vec()))
        }
        OnFile::ReadToEnd => {
            let mut bytes = Vec::new();
            said(file.read_to_end(&mut bytes).map(|_| bytes))
        }
        OnFile::ReadExactAt(len, offset) => {
            let mut buf = vec![0; *len];
            said(file.read_exact_at(&mut buf, *offset).map(|()| buf))
        }
        OnFile::Write(bytes) => said(file.write_all(bytes)),
        OnFile::WriteVectored(bytes) => {
            let both = [io::IoSlice::new(bytes), io::IoSlice::new(b"and more")];
            said(file.write_vectored(&both))
        }
        OnFile::WriteAt(bytes, offset) => said(file.write_all_at(bytes, *offset)),
        // Where a directory's end is, each filesystem says differently.
        OnFile::Seek(_) if is_dir => "a directory".into(),
        OnFile::Seek(to) => said(file.seek(*to)),
        OnFile::SetLen(len) => said(file.set_len(*len)),
        OnFile::SyncAll => said(file.sync_all()),
        OnFile::SyncData => said(file.sync_data()),
        OnFile::Metadata => said(file.metadata().map(metadata)),
        OnFile::TryLock => said(file.try_lock().map_err(io::Error::from)),
        OnFile::TryLockShared => said(file.try_lock_shared().map_err(io::Error::from)),
        OnFile::Unlock => said(file.unlock()),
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

fn said(result: io::Result<impl Debug>) -> String {
    format!("{:?}", result.map_err(|error| error.kind()))
}
