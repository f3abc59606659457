//! Reads a directory of a machine as a layer.

use std::fs::{self, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::path::Path;
use std::sync::Arc;

use rustix::io::Errno;

use super::child::OPAQUE;
use crate::interface::{GuestError, Layer, LayerEntry};

/// The size of each filesystem in memory. Only sparse files can be longer.
const BYTES_MAX: u64 = 1 << 30;

fn check_size(bytes: u64, path: &Path) -> Result<(), GuestError> {
    if bytes > BYTES_MAX {
        let what = "its files outside the data directory exceed 1 GiB";
        return Err(GuestError::Unsupported(format!(
            "{what}, with {}",
            path.display()
        )));
    }
    Ok(())
}

/// A program may have taken the rights to read from the owner of its files, who is also the tracer's user.
fn with_access<T>(
    real: &Path,
    status: &Metadata,
    read: impl FnOnce() -> Result<T, GuestError>,
) -> Result<T, GuestError> {
    let needed = if status.is_dir() { 0o500 } else { 0o400 };
    if status.mode() & needed == needed {
        return read();
    }
    fs::set_permissions(real, Permissions::from_mode(status.mode() | needed))?;
    let result = read();
    fs::set_permissions(real, status.permissions())?;
    result
}

/// All that is below `real`, which is `dir` in the machine, without other filesystems.
pub fn read_tree(real: &Path, dir: &Path) -> Result<Layer, GuestError> {
    let status = real.metadata()?;
    let mut reader = TreeReader {
        layer: Layer::new(),
        device: status.dev(),
        bytes: 0,
    };
    with_access(real, &status, || reader.read_dir(real, dir))?;
    Ok(reader.layer)
}

/// The content of the regular file at `real`, which is `path` in the machine.
pub fn read_file(real: &Path, path: &Path, status: &Metadata) -> Result<Arc<[u8]>, GuestError> {
    check_size(status.len(), path)?;
    with_access(real, status, || Ok(fs::read(real)?.into()))
}

/// The entry at `real`, which is `path` in the machine. A directory does not count as opaque.
pub fn read_entry(real: &Path, path: &Path) -> Result<LayerEntry, GuestError> {
    let status = real.symlink_metadata()?;
    let (kind, mode) = (status.file_type(), status.mode() & 0o1777);
    Ok(if kind.is_dir() {
        let is_opaque = false;
        LayerEntry::Dir { mode, is_opaque }
    } else if kind.is_file() {
        let bytes = read_file(real, path, &status)?;
        LayerEntry::File { mode, bytes }
    } else if kind.is_symlink() {
        LayerEntry::Link(fs::read_link(real)?)
    } else if kind.is_socket() {
        LayerEntry::Socket
    } else {
        LayerEntry::Removed
    })
}

struct TreeReader {
    layer: Layer,
    device: u64,
    bytes: u64,
}

impl TreeReader {
    fn read_dir(&mut self, real: &Path, dir: &Path) -> Result<(), GuestError> {
        for found in fs::read_dir(real)? {
            let found = found?;
            let (real, path) = (found.path(), dir.join(found.file_name()));
            let status = found.metadata()?;
            if status.dev() != self.device {
                continue;
            }
            if status.is_file() {
                self.bytes = self.bytes.saturating_add(status.len());
                check_size(self.bytes, &path)?;
            }
            let mut entry = read_entry(&real, &path)?;
            if let LayerEntry::Dir {
                is_opaque: hides, ..
            } = &mut entry
            {
                *hides = with_access(&real, &status, || {
                    self.read_dir(&real, &path)?;
                    Ok(is_opaque(&real)?)
                })?;
            }
            self.layer.insert(path, entry);
        }
        Ok(())
    }
}

fn is_opaque(dir: &Path) -> io::Result<bool> {
    let mut value = [0];
    match rustix::fs::getxattr(dir, OPAQUE, &mut value) {
        Err(Errno::NODATA | Errno::OPNOTSUPP) => Ok(false),
        read => Ok(read.map(|_| value == *b"y")?),
    }
}
