//! Symbolic links. The simulated disk stores them, and they are followed here, so that `std_fs` gets
//! only paths that lead through none.
#![allow(non_upper_case_globals, reason = "libc's names")]

use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use afterimage_disk::__private::raw;
use afterimage_disk::std_fs::{self as fs, Disk};
use libc::*;

use super::call::Call;
use super::escape::{Answer, errno, unsupported};
use super::mount::MountState;

/// As on Linux.
const FOLLOWED_MAX: usize = 40;

/// Whether the call follows a link at the end of its first path.
pub(super) fn is_followed(call: &Call, path: &Path) -> bool {
    let has = |index, flags| call.int(index) & flags == flags;
    let ends_in_slash = path.as_os_str().as_bytes().ends_with(b"/");
    match call.number() {
        SYS_mkdirat | SYS_mknodat | SYS_unlinkat | SYS_renameat2 | SYS_symlinkat => false,
        SYS_openat if has(2, O_CREAT | O_EXCL) => false,
        _ if ends_in_slash => true,
        SYS_openat => !has(2, O_NOFOLLOW),
        SYS_newfstatat | SYS_utimensat | SYS_faccessat2 => !has(3, AT_SYMLINK_NOFOLLOW),
        SYS_statx => !has(2, AT_SYMLINK_NOFOLLOW),
        SYS_fchownat => !has(4, AT_SYMLINK_NOFOLLOW),
        SYS_linkat => has(4, AT_SYMLINK_FOLLOW),
        SYS_readlinkat => false,
        _ => true,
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

/// Replaces each link in the path by its target. The rest stays as it was written, so that a wrong
/// name before `..` still gives its error.
pub(super) fn resolve(
    mount: &MountState,
    disk: &Disk,
    path: PathBuf,
    follows_last: bool,
) -> Answer<PathBuf> {
    let mut path = path.to_string_lossy().into_owned();
    let (mut start, mut followed) = (0, 0);
    while start < path.len() {
        let end = path[start..].find('/').map_or(path.len(), |at| start + at);
        let is_last = path[end..].bytes().all(|byte| byte == b'/');
        let is_name = !matches!(&path[start..end], "" | "." | "..");
        let may_follow = is_name && (follows_last || !is_last);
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
    match target(&fs::current(), path).filter(|_| is_link && call.int(3) > 0) {
        // SAFETY: `readlinkat` takes a buffer and its length there.
        Some(target) => unsafe {
            call.put_bytes(
                2,
                &target.as_bytes()[..target.len().min(call.int(3) as usize)],
            )
        },
        None => errno(EINVAL),
    }
}

pub(super) fn canonicalize(call: &Call, mount: &MountState, path: &Path) -> Answer {
    let within = fs::canonicalize(path)?;
    let parts = mount.root.components().chain(within.components().skip(1));
    let text = [PathBuf::from_iter(parts).as_os_str().as_bytes(), b"\0"].concat();
    if text.len() > PATH_MAX as usize {
        return errno(ENAMETOOLONG);
    }
    // SAFETY: the call has room for `PATH_MAX` bytes there.
    unsafe { call.put_bytes(1, &text) }
}
