//! Decodes the system call of a thread of Node's pool, to match it with a pending call of `fs`.

use std::fs;
use std::path::{Component, Path, PathBuf};

use super::{Call, Caller, Reader};

/// What a system call does, and to which file.
pub(super) struct Target {
    /// As in the table of `hook.js`.
    kind: &'static str,
    fd: Option<u64>,
    path: PathBuf,
}

/// The argument that names the file.
enum File {
    Descriptor(usize),
    Path(usize),
    /// A path that follows the descriptor of its directory.
    PathAt(usize),
}

impl Target {
    pub fn of(memory: &mut Reader<'_>, caller: &Caller<'_>) -> Option<Target> {
        let (kind, file) = decode(caller.call.number)?;
        let arguments = caller.call.arguments;
        let link = |name: &str| fs::read_link(format!("/proc/{}/{name}", caller.pid)).ok();
        let index = match file {
            File::Descriptor(index) => {
                let fd = arguments[index] & u64::from(u32::MAX);
                let (fd, path) = (Some(fd), link(&format!("fd/{fd}"))?);
                return Some(Target { kind, fd, path });
            }
            File::Path(index) => index,
            File::PathAt(index) if arguments[index - 1] as i32 == libc::AT_FDCWD => index,
            File::PathAt(_) => return None,
        };
        let path = link("cwd")?.join(memory.c_string(arguments[index])?);
        let (fd, path) = (None, without_dots(&path));
        Some(Target { kind, fd, path })
    }

    pub fn may_be_from(&self, call: &Call) -> bool {
        let has = |kind: &str| call.kinds.iter().any(|it| it == kind);
        let is_same_file = match &call.path {
            Some(path) => {
                *path == self.path
                    || has("below") && self.path.starts_with(path)
                    || has("above") && path.starts_with(&self.path)
            }
            // A call whose target is unknown may be any.
            None => call.fd.is_none() || call.fd == self.fd,
        };
        has(self.kind) && is_same_file
    }
}

/// By the numbers of x86-64: stacks are not sampled elsewhere.
fn decode(number: u64) -> Option<(&'static str, File)> {
    use File::{Descriptor, Path, PathAt};
    Some(match number {
        2 => ("open", Path(0)),
        257 => ("open", PathAt(1)),
        // write, pwrite, writev, sendfile, pwritev, pwritev2
        1 | 18 | 20 | 40 | 296 | 328 => ("write", Descriptor(0)),
        326 => ("write", Descriptor(2)),    // copy_file_range
        74 | 75 => ("sync", Descriptor(0)), // fsync, fdatasync
        77 => ("truncate", Descriptor(0)),  // ftruncate
        82 => ("rename", Path(0)),          // rename
        264 | 316 => ("rename", PathAt(1)), // renameat, renameat2
        86 | 88 => ("link", Path(1)),       // link, symlink
        84 | 87 => ("remove", Path(0)),     // rmdir, unlink
        263 => ("remove", PathAt(1)),       // unlinkat
        83 => ("mkdir", Path(0)),           // mkdir
        258 => ("mkdir", PathAt(1)),        // mkdirat
        _ => return None,
    })
}

/// Resolves `..` as the hook does. Asking the filesystem would send requests to the recorder.
fn without_dots(path: &Path) -> PathBuf {
    let mut plain = PathBuf::new();
    for component in path.components() {
        if component == Component::ParentDir {
            plain.pop();
        } else {
            plain.push(component);
        }
    }
    plain
}
