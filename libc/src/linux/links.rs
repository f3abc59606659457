//! Symbolic links. The simulated disk stores them, and they are followed here, so that `std_fs` gets
//! only paths that lead through none.
#![allow(non_upper_case_globals, reason = "libc's names")]

use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use afterimage_disk::std_fs::{self as fs, Disk, raw};
use libc::*;

use super::call::Call;
use super::descriptors::is_simulated;
use super::escape::{Answer, errno, unsupported};
use super::mount::MountState;

/// As on Linux.
const FOLLOWED_MAX: usize = 40;

/// Whether the call follows a link at the end of its first path.
fn is_followed(call: &Call, path: &Path) -> bool {
    let has = |flags| call.open_flags() & flags == flags;
    let ends_in_slash = path.as_os_str().as_bytes().ends_with(b"/");
    match call.number() {
        SYS_mkdirat | SYS_mknodat | SYS_unlinkat | SYS_renameat2 | SYS_symlinkat => false,
        SYS_openat if has(O_CREAT) && (has(O_EXCL) || ends_in_slash) => false,
        _ if ends_in_slash => true,
        SYS_openat => !has(O_NOFOLLOW),
        SYS_linkat => call.int(4) & AT_SYMLINK_FOLLOW != 0,
        SYS_readlinkat => false,
        _ => call.lookup_flags() & AT_SYMLINK_NOFOLLOW == 0,
    }
}

/// The target of the link at a path that leads through no other.
pub(super) fn target(disk: &Disk, path: &Path) -> Option<String> {
    path.file_name()?;
    let mut plain = PathBuf::new();
    for part in path.components() {
        match part {
            Component::ParentDir => _ = plain.pop(),
            part => plain.push(part),
        }
    }
    raw::symlink_target(disk, &plain)
}

/// Resolves the paths of a call on the current disk. Of several errors, it has the one that Linux has.
pub(super) fn resolve_all(
    call: &Call,
    mount: &MountState,
    paths: impl Iterator<Item = Answer<PathBuf>>,
) -> Answer<Vec<PathBuf>> {
    const NEW_DIRECTORY: c_int = O_CREAT | O_DIRECTORY;
    if call.number() == SYS_openat && call.open_flags() & NEW_DIRECTORY == NEW_DIRECTORY {
        return errno(EINVAL);
    }
    let mut resolved = Vec::<PathBuf>::new();
    for path in paths {
        let follows = |path: &Path| resolved.is_empty() && is_followed(call, path);
        let next = path.and_then(|path| resolve(mount, &fs::current(), path, follows));
        if let (Err(_), Some(first)) = (&next, resolved.first()) {
            match call.number() {
                SYS_linkat => _ = fs::metadata(first)?,
                _ => require_parent(first)?,
            }
        }
        resolved.push(next?);
    }
    Ok(resolved)
}

pub(super) fn require_parent(path: &Path) -> std::io::Result<()> {
    fs::metadata(path.parent().unwrap_or(path).join(".")).map(drop)
}

/// For a path such as `/proc/self/fd/N/rest`, where `N` is simulated: `N`, and `/rest`.
pub(super) fn through_descriptor(path: &[u8]) -> Option<(c_int, &[u8])> {
    let path = str::from_utf8(path).ok()?;
    let below = path
        .strip_prefix("/dev/fd/")
        .or_else(|| Some(path.strip_prefix("/proc/")?.split_once("/fd/")?.1))?;
    let (number, rest) = below.split_at(below.find('/').unwrap_or(below.len()));
    Some((
        number.parse().ok().filter(|fd| is_simulated(*fd))?,
        rest.as_bytes(),
    ))
}

/// Replaces each link in the path by its target. The rest stays as it was written, so that a wrong
/// name before `..` still gives its error.
fn resolve(
    mount: &MountState,
    disk: &Disk,
    path: PathBuf,
    follows_last: impl Fn(&Path) -> bool,
) -> Answer<PathBuf> {
    let mut path = path.to_string_lossy().into_owned();
    let (mut start, mut followed) = (0, 0);
    while start < path.len() {
        let end = path[start..].find('/').map_or(path.len(), |at| start + at);
        let is_last = path[end..].bytes().all(|byte| byte == b'/');
        let is_name = !matches!(&path[start..end], "" | "." | "..");
        let may_follow = is_name && (!is_last || follows_last(path.as_ref()));
        let Some(target) = may_follow
            .then(|| target(disk, path[..end].as_ref()))
            .flatten()
        else {
            start = end + 1;
            continue;
        };
        followed += 1;
        if followed > FOLLOWED_MAX {
            return errno(ELOOP);
        } else if !target.starts_with('/') {
            path.replace_range(start..end, &target);
        } else if let Some(within) = mount.locate(AT_FDCWD, target.as_bytes()) {
            fs::on(disk.clone(), || fs::metadata(&path[..start]))?;
            path.replace_range(..end, &within.to_string_lossy());
            start = 0;
        } else {
            return unsupported("a symbolic link that leads out of the mount");
        }
    }
    Ok(path.into())
}

pub(super) fn create(call: &Call, path: &Path) -> Answer<()> {
    // SAFETY: `symlinkat` takes the target first.
    match str::from_utf8(unsafe { call.text(0) }) {
        Ok("") => errno(ENOENT),
        Ok(target) => Ok(raw::create_symlink(&fs::current(), target, path)?),
        Err(_) => unsupported("names that are not UTF-8"),
    }
}

pub(super) fn read(call: &Call, path: &Path) -> Answer {
    let is_link = fs::metadata(path)?.is_symlink();
    let target = target(&fs::current(), path).filter(|_| is_link);
    target.map_or(errno(EINVAL), |it| put_target(call, it.as_bytes()))
}

/// A call on the link `/proc/self/fd/N`, which leads to `path`. `None` if the call follows the link.
pub(super) fn on_descriptor_link(call: &Call, mount: &MountState, path: &Path) -> Option<Answer> {
    (!is_followed(call, Path::new(""))).then(|| match call.number() {
        SYS_readlinkat => put_target(call, &absolute(mount, path)?),
        _ => unsupported("this call on the link of a descriptor"),
    })
}

fn put_target(call: &Call, target: &[u8]) -> Answer {
    match call.int(3) {
        // SAFETY: `readlinkat` takes a buffer and its length there.
        room @ 1.. => unsafe { call.put_bytes(2, &target[..target.len().min(room as usize)]) },
        _ => errno(EINVAL),
    }
}

fn absolute(mount: &MountState, path: &Path) -> Answer<Vec<u8>> {
    let within = fs::canonicalize(path)?;
    let parts = mount.root.components().chain(within.components().skip(1));
    Ok(PathBuf::from_iter(parts).as_os_str().as_bytes().to_vec())
}

pub(super) fn canonicalize(call: &Call, mount: &MountState, path: &Path) -> Answer {
    let text = [absolute(mount, path)?, vec![0]].concat();
    if text.len() > PATH_MAX as usize {
        return errno(ENAMETOOLONG);
    }
    // SAFETY: the call has room for `PATH_MAX` bytes there.
    unsafe { call.put_bytes(1, &text) }
}
