//! The directories with temporary copies of a program's files. They are private, because a setup or
//! a program can copy any secret into them. Their removal copes with read-only directories.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use tempfile::TempDir;

pub(crate) mod access;

/// A temporary directory that is removed whatever the modes in it are.
pub struct ScratchDir(pub TempDir);

impl ScratchDir {
    pub fn path(&self) -> &Path {
        self.0.path()
    }
}

impl Drop for ScratchDir {
    fn drop(&mut self) {
        // Nobody is left to report an error to.
        let _ = remove_tree(self.path());
    }
}

/// Removes a file, or a directory with all that is in it.
#[allow(clippy::disallowed_methods)] // The copies are real files.
pub(crate) fn remove_entry(path: &Path) -> io::Result<()> {
    if path.symlink_metadata()?.is_dir() {
        remove_tree(path)
    } else {
        fs::remove_file(path)
    }
}

/// The mode of a directory with copies of the user's files.
pub(crate) fn mode_for_copies() -> Permissions {
    Permissions::from_mode(0o700)
}

pub(crate) fn remove_tree(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            make_writable(dir)?;
            fs::remove_dir_all(dir)
        }
        removed => removed,
    }
}

/// Follows no symbolic link.
fn make_writable(path: &Path) -> io::Result<()> {
    if !path.symlink_metadata()?.is_dir() {
        return Ok(());
    }
    fs::set_permissions(path, Permissions::from_mode(0o700))?;
    fs::read_dir(path)?.try_for_each(|entry| make_writable(&entry?.path()))
}
