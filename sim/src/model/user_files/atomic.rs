//! Writes a file so that a crash or an error leaves the old contents or all of the new ones.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;

/// As many symbolic links as Linux follows.
const LINKS_MAX: usize = 40;

/// The new contents of a file, under a hidden name. Dropping them leaves the file as it was.
pub struct Replacement {
    temporary: NamedTempFile,
    target: PathBuf,
}

impl Replacement {
    /// Creates missing directories. A symbolic link at `path` stays, and so do the permissions.
    pub fn begin(path: &Path) -> io::Result<Self> {
        let target = links_from(path).last().unwrap_or_default();
        create_dirs(parent_of(&target))?;
        // The name is random: processes in two containers can have the same ID.
        let temporary = tempfile::Builder::new().make_in(parent_of(&target), |path| {
            OpenOptions::new().write(true).create_new(true).open(path)
        })?;
        if let Ok(old) = fs::metadata(&target)
            && old.permissions() != temporary.as_file().metadata()?.permissions()
        {
            temporary.as_file().set_permissions(old.permissions())?;
        }
        Ok(Replacement { temporary, target })
    }

    pub fn of(path: &Path, bytes: &[u8]) -> io::Result<Self> {
        let new = Replacement::begin(path)?;
        new.file().write_all(bytes)?;
        Ok(new)
    }

    pub fn file(&self) -> &File {
        self.temporary.as_file()
    }

    pub fn temporary_path(&self) -> &Path {
        self.temporary.path()
    }

    /// The new contents are durable on return.
    pub fn commit(self) -> io::Result<()> {
        let dir = parent_of(&self.target).to_owned();
        self.rename()?;
        sync_dir(&dir)
    }

    /// Like [`Replacement::commit`], but fails with `AlreadyExists` instead of replacing a file.
    pub(crate) fn commit_new(self) -> io::Result<()> {
        self.file().sync_all()?;
        self.temporary.persist_noclobber(&self.target)?;
        sync_dir(parent_of(&self.target))
    }

    /// Leaves the sync of the directory to the caller, who has more files for it.
    pub fn rename(self) -> io::Result<()> {
        self.file().sync_all()?;
        match self.temporary.persist(&self.target) {
            Ok(_) => Ok(()),
            // A single file that is mounted into a container can only be written in place.
            Err(failed) if failed.error.kind() == ErrorKind::ResourceBusy => {
                let mut target = File::create(&self.target)?;
                io::copy(&mut failed.file.reopen()?, &mut target)?;
                target.sync_all()
            }
            Err(failed) => Err(failed.error),
        }
    }
}

type Restrict = fn(&File, &Path) -> io::Result<()>;

/// Writes a file whose name no user has chosen, and returns its path. If a different file has that
/// name, the new one gets a number, as in `NAME-2.toml`. A file with the same bytes is used again.
/// `restrict` may change the permissions of the new file for a path, before it has any bytes.
pub fn write_new(wanted: &Path, bytes: &[u8], restrict: Restrict) -> io::Result<PathBuf> {
    let mut path = wanted.to_owned();
    let mut number = 1;
    while !claim(&path, bytes, restrict)? {
        number += 1;
        let mut name = wanted.file_stem().unwrap_or_default().to_owned();
        name.push(format!("-{number}"));
        path = wanted.with_file_name(name);
        path.add_extension(wanted.extension().unwrap_or_default());
    }
    Ok(path)
}

/// Whether the file now has these bytes. No file is replaced, even if two processes choose one name at once.
fn claim(path: &Path, bytes: &[u8], restrict: Restrict) -> io::Result<bool> {
    if path.symlink_metadata().is_err() {
        let new = Replacement::begin(path)?;
        restrict(new.file(), path)?;
        new.file().write_all(bytes)?;
        match new.commit_new() {
            Err(error) if error.kind() == ErrorKind::AlreadyExists && path.exists() => {}
            written => return written.map(|()| true),
        }
    }
    // Reading a pipe could block. A file that can't be read is taken for a different one.
    let may_be_same = |file: fs::Metadata| file.is_file() && file.len() == bytes.len() as u64;
    if !path.metadata().is_ok_and(may_be_same) || !fs::read(path).is_ok_and(|old| old == bytes) {
        return Ok(false);
    }
    // Its writer may have been killed before this sync.
    sync_dir(parent_of(path)).map(|()| true)
}

/// The path, and then the target of each symbolic link on the way. The last one need not exist.
pub fn links_from(path: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let follow = |link: &PathBuf| Some(parent_of(link).join(fs::read_link(link).ok()?));
    std::iter::successors(Some(path.to_owned()), follow).take(LINKS_MAX)
}

pub fn parent_of(path: &Path) -> &Path {
    let parent = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

/// Creates the directory and its missing parents durably.
fn create_dirs(dir: &Path) -> io::Result<()> {
    let is_missing = |dir: &&Path| !dir.as_os_str().is_empty() && !dir.exists();
    let missing = Vec::from_iter(dir.ancestors().take_while(is_missing));
    if !dir.is_dir() {
        fs::create_dir_all(dir)?;
    }
    missing.into_iter().map(parent_of).try_for_each(sync_dir)
}

/// Creates the directory durably, and checks that it takes a new file.
pub fn prepare_dir(dir: &Path) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    // A command that was killed may have left any of these unsynced, with files that are now relied on.
    Path::new(".")
        .join(dir)
        .ancestors()
        .filter(|it| it.is_dir())
        .try_for_each(sync_dir)?;
    tempfile::tempfile_in(dir).map(drop)
}

pub fn sync_dir(dir: &Path) -> io::Result<()> {
    use ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem, Unsupported};
    match File::open(dir).and_then(|dir| dir.sync_all()) {
        // Windows, some network or read-only filesystems and write-only directories have no such sync.
        Err(error)
            if matches!(
                error.kind(),
                InvalidInput | PermissionDenied | ReadOnlyFilesystem | Unsupported
            ) =>
        {
            Ok(())
        }
        result => result,
    }
}
