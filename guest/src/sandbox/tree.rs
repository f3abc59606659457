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

/// A regular file of a machine.
pub struct FoundFile<'a> {
    /// In the machine.
    pub path: &'a Path,
    /// For the tracer.
    pub real: &'a Path,
    pub status: &'a Metadata,
}

impl FoundFile<'_> {
    pub fn read(&self) -> Result<Arc<[u8]>, GuestError> {
        check_size(self.status.len(), self.path)?;
        with_access(self.real, self.status, || Ok(fs::read(self.real)?.into()))
    }
}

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

type ReadContent<'a> = dyn FnMut(FoundFile) -> Result<Arc<[u8]>, GuestError> + 'a;

/// All that is below `real`, which is `dir` in the machine, without other filesystems. `content` gives
/// the bytes that each file has in the layer.
pub fn read_tree(
    real: &Path,
    dir: &Path,
    content: &mut ReadContent<'_>,
) -> Result<Layer, GuestError> {
    let status = real.metadata()?;
    let mut reader = TreeReader {
        layer: Layer::new(),
        device: status.dev(),
        bytes: 0,
        content,
    };
    with_access(real, &status, || reader.read_dir(real, dir))?;
    Ok(reader.layer)
}

struct TreeReader<'a> {
    layer: Layer,
    device: u64,
    bytes: u64,
    content: &'a mut ReadContent<'a>,
}

impl TreeReader<'_> {
    fn read_dir(&mut self, real: &Path, dir: &Path) -> Result<(), GuestError> {
        for found in fs::read_dir(real)? {
            let found = found?;
            let (real, path) = (found.path(), dir.join(found.file_name()));
            let status = found.metadata()?;
            let (kind, mode) = (status.file_type(), status.mode() & 0o1777);
            let entry = if status.dev() != self.device {
                continue;
            } else if kind.is_dir() {
                let is_opaque = with_access(&real, &status, || {
                    self.read_dir(&real, &path)?;
                    Ok(is_opaque(&real)?)
                })?;
                LayerEntry::Dir { mode, is_opaque }
            } else if kind.is_file() {
                self.bytes = self.bytes.saturating_add(status.len());
                check_size(self.bytes, &path)?;
                let bytes = (self.content)(FoundFile {
                    path: &path,
                    real: &real,
                    status: &status,
                })?;
                LayerEntry::File { mode, bytes }
            } else if kind.is_symlink() {
                LayerEntry::Link(fs::read_link(&real)?)
            } else if kind.is_socket() {
                LayerEntry::Socket
            } else {
                LayerEntry::Removed
            };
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
