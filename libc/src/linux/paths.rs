//! The calls that take paths, on the current disk of `std_fs`.
#![allow(non_upper_case_globals, reason = "libc's names")]

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use afterimage_disk::std_fs::{self as fs, File, raw};
use libc::*;

use super::call::{Call, FCHMODAT2, RESOLVES_PATH};
use super::descriptors::{self, Description};
use super::escape::{Answer, errno, unsupported};
use super::mount::MountState;
use super::{links, maps, status};

pub(super) fn carry_out(call: &Call, mount: &'static MountState, paths: &[PathBuf]) -> Answer {
    let path = &paths[0];
    match call.number() {
        SYS_openat => {
            return Ok(descriptors::add(Arc::new(open(
                mount,
                path,
                call.open_flags(),
            )?)));
        }
        SYS_newfstatat | SYS_statx => {
            return status::of_file(call, &fs::current(), &fs::metadata(path)?);
        }
        SYS_statfs => {
            fs::metadata(path)?;
            return status::of_disk(call, &fs::current());
        }
        SYS_faccessat | SYS_faccessat2 => {
            if fs::metadata(path)?.is_file() && call.int(2) & X_OK != 0 {
                return errno(EACCES);
            }
        }
        SYS_mkdirat => fs::create_dir(path)?,
        SYS_unlinkat if call.int(2) & AT_REMOVEDIR == 0 => fs::remove_file(path)?,
        SYS_unlinkat if path == Path::new(".") => return errno(EBUSY),
        SYS_unlinkat => fs::remove_dir(path)?,
        SYS_renameat2 => match call.int(4) as c_uint {
            flags @ (0 | RENAME_NOREPLACE) => rename(path, &paths[1], flags == 0)?,
            _ => return unsupported("`RENAME_EXCHANGE` and `RENAME_WHITEOUT`"),
        },
        SYS_linkat => fs::hard_link(path, &paths[1])?,
        SYS_readlinkat => return links::read(call, path),
        SYS_symlinkat => links::create(call, path)?,
        RESOLVES_PATH => return links::canonicalize(call, mount, path),
        SYS_truncate => {
            let len = call.offset(1)?;
            let open = open(mount, path, O_WRONLY)?;
            maps::resizing(&open, open.file.set_len(len))?;
        }
        FCHMODAT2 if links::target(&fs::current(), path).is_some() => return errno(EOPNOTSUPP),
        // They change nothing about what a crash leaves.
        SYS_fchmodat | FCHMODAT2 | SYS_fchownat | SYS_utimensat => _ = fs::metadata(path)?,
        _ => return unsupported("this call"),
    }
    Ok(0)
}

fn ends_in_slash(path: &Path) -> bool {
    path.as_os_str().as_encoded_bytes().ends_with(b"/")
}

fn rename(from: &Path, to: &Path, replaces: bool) -> Answer<()> {
    // Linux looks up both parents and both entries before it minds a slash at the end.
    let [old, new] = [from, to].map(|path| path.components().as_path());
    if !replaces {
        links::require_parent(old)?;
        links::require_parent(new)?;
        if fs::exists(old)? && fs::exists(new)? {
            return errno(EEXIST);
        }
    } else if (ends_in_slash(from) || ends_in_slash(to))
        && let (Ok(old), Ok(new)) = (fs::canonicalize(old), fs::canonicalize(new))
        && old.parent().is_some_and(|dir| dir.starts_with(new))
        && ![from, to]
            .iter()
            .any(|it| it.to_string_lossy().trim_end_matches('/').ends_with('.'))
    {
        return errno(ENOTEMPTY);
    }
    Ok(fs::rename(from, to)?)
}

fn open(mount: &'static MountState, path: &Path, flags: c_int) -> Answer<Description> {
    if flags & O_NOFOLLOW != 0
        && flags & (O_CREAT | O_EXCL) != O_CREAT | O_EXCL
        && !ends_in_slash(path)
        && links::target(&fs::current(), path).is_some()
    {
        return match flags & (O_PATH | O_DIRECTORY) {
            0 => errno(ELOOP),
            O_PATH => unsupported("a descriptor of a symbolic link"),
            _ => errno(ENOTDIR),
        };
    }
    let has = |flag| flags & flag == flag;
    if has(O_TMPFILE) {
        // As on many real filesystems, so callers are prepared for it.
        return errno(EOPNOTSUPP);
    }
    if has(O_DIRECTORY) && !fs::metadata(path)?.is_dir() {
        return errno(ENOTDIR);
    }
    let (reads, writes) = (flags & O_ACCMODE != O_WRONLY, flags & O_ACCMODE != O_RDONLY);
    let mut options = File::options();
    options
        .read(reads)
        .write(writes)
        .append(writes && has(O_APPEND));
    options
        .truncate(has(O_TRUNC))
        .create(has(O_CREAT))
        .create_new(has(O_CREAT | O_EXCL));
    let file = raw::open(fs::current(), &options, path)?;
    let (inode, is_dir) = raw::identify(&file);
    let open = Description {
        mount,
        disk: fs::current(),
        file,
        opened_as: path.to_owned(),
        flags,
        inode,
        is_dir,
        listing: Mutex::default(),
        has_locked: false.into(),
    };
    if has(O_TRUNC) {
        maps::resizing(&open, Ok(()))?;
    }
    Ok(open)
}
