//! The calls that take a descriptor.
#![allow(non_upper_case_globals, reason = "libc's names")]

use std::io::{Read, Seek, SeekFrom, Write};
use std::os::unix::fs::FileExt;
use std::slice;
use std::sync::Arc;

use afterimage_disk::fs::SyncMode;
use afterimage_disk::std_fs::raw;
use libc::*;

use super::call::{Call, FADVISE, FCHMODAT2, SENDFILE, SYNC_FILE_RANGE};
use super::descriptors::{self, Description};
use super::escape::{Answer, errno, unsupported};
use super::{lock, locks, maps, record_locks, sqlite, status};

pub(super) fn carry_out(call: &Call, fd: c_int, open: &Arc<Description>) -> Answer {
    let file = &open.file;
    match call.number() {
        SYS_close => descriptors::close(fd),
        SYS_dup => return Ok(descriptors::add(open.clone())),
        SYS_fcntl => return control(call, open),
        SYS_fstat | SYS_newfstatat | SYS_statx => {
            return status::of_file(call, &open.disk, &file.metadata()?);
        }
        SYS_fstatfs => return status::of_disk(call, &open.disk),
        SYS_fchownat | FCHMODAT2 => {}
        SYS_faccessat2 => return unsupported("`AT_EMPTY_PATH` in this call"),
        _ if open.flags & O_PATH != 0 => return errno(EBADF),

        SYS_read | SYS_readv => return read(call, open, None),
        SYS_pread64 | SYS_preadv => return read(call, open, Some(call.offset(3)?)),
        SYS_write | SYS_writev => return write(call, open, None, open.flags),
        SYS_pwrite64 | SYS_pwritev => return write(call, open, Some(call.offset(3)?), open.flags),
        SYS_preadv2 | SYS_pwritev2 => return transfer_with_flags(call, open),
        SYS_lseek => return seek(call, open),
        SYS_getdents64 => return lock(&open.listing).read(call, open),
        SYS_fsync | SYS_fdatasync => {
            let sync = || match call.number() {
                SYS_fsync => file.sync_all(),
                _ => file.sync_data(),
            };
            maps::syncing(open.process(), open.inode, &maps::WHOLE_FILE, sync)?;
        }
        SYS_ftruncate => maps::resizing(open, file.set_len(call.offset(1)?))?,
        SYS_fallocate if call.offset(3)? == 0 => return errno(EINVAL),
        SYS_fallocate if call.int(1) == 0 => {
            maps::resizing(open, raw::allocate(file, call.offset(2)?, call.offset(3)?))?;
        }
        SYS_flock => return locks::flock(open, call.int(1)),
        SYS_mmap if sqlite::is_wal_index(open) => return sqlite::map_wal_index(call),
        SYS_mmap => return maps::map(call, open),
        // They make nothing durable, and change nothing about what a crash leaves.
        SYS_fchmod | SYS_fchown | SYS_utimensat | SYS_readahead | FADVISE | SYNC_FILE_RANGE => {}
        // The answers of a filesystem that lacks these. Callers then read and write.
        SYS_fallocate => return errno(EOPNOTSUPP),
        SYS_copy_file_range => return errno(EXDEV),
        SENDFILE | SYS_splice => return errno(EINVAL),
        SYS_ioctl => return errno(ENOTTY),
        SYS_epoll_ctl => return errno(EPERM),
        _ => return unsupported("this call"),
    }
    Ok(0)
}

fn transfer_with_flags(call: &Call, open: &Description) -> Answer {
    let offset = (call.size(3) as i64 != -1)
        .then(|| call.offset(3))
        .transpose()?;
    let flags = match call.int(5) & !RWF_HIPRI {
        // As on a filesystem that lacks it. Callers then repeat the call without it.
        flags if flags & RWF_NOWAIT != 0 => return errno(EOPNOTSUPP),
        0 => 0,
        RWF_DSYNC => O_DSYNC,
        flags if flags & !RWF_DSYNC == RWF_SYNC => O_SYNC,
        flags => return unsupported(&format!("the flags {flags:#x} of this call")),
    };
    match call.number() {
        SYS_preadv2 => read(call, open, offset),
        _ => write(call, open, offset, open.flags | flags),
    }
}

fn read(call: &Call, open: &Description, offset: Option<u64>) -> Answer {
    let buffers = call.buffers()?;
    let mut bytes = vec![0; buffers.iter().map(|buffer| buffer.iov_len).sum()];
    let len = match offset {
        Some(offset) => open.file.read_at(&mut bytes, offset)?,
        None => (&open.file).read(&mut bytes)?,
    };
    let mut rest = &bytes[..len];
    for buffer in buffers {
        let part;
        (part, rest) = rest.split_at(buffer.iov_len.min(rest.len()));
        // SAFETY: a read may write to its buffers, and `part` fits.
        unsafe { buffer.iov_base.copy_from(part.as_ptr().cast(), part.len()) };
    }
    Ok(len)
}

fn write(call: &Call, open: &Description, offset: Option<u64>, flags: c_int) -> Answer {
    let mut bytes = Vec::new();
    for buffer in call.buffers()? {
        // SAFETY: a write may read its buffers.
        bytes.extend_from_slice(unsafe {
            slice::from_raw_parts(buffer.iov_base.cast(), buffer.iov_len)
        });
    }
    let process = open.process();
    let len = match offset {
        Some(offset) => open.file.write_at(&bytes, offset)?,
        None => (&open.file).write(&bytes)?,
    };
    if len == 0 {
        return Ok(0);
    }
    let sync = match flags & O_SYNC {
        0 => None,
        O_DSYNC => Some(SyncMode::Data),
        _ => Some(SyncMode::All),
    };
    let start = match offset {
        None => (&open.file).stream_position()? - len as u64,
        Some(offset) if open.flags & O_APPEND == 0 => offset,
        // Linux has ignored the offset. A lookup of the real one may meet a fault, so only a sync asks.
        Some(_) if sync.is_some() => open.file.metadata()?.len() - len as u64,
        Some(_) => lock(&process.mirrors).len(open.inode).unwrap_or(0),
    };
    lock(&process.mirrors).write(open.inode, &bytes[..len], start)?;
    if let Some((mode, file)) = sync.zip(raw::contents(&open.file)) {
        let written = start..start + len as u64;
        maps::syncing(process, open.inode, &written, || {
            file.sync_pages(mode, written.clone())
        })?;
    }
    Ok(len)
}

fn seek(call: &Call, open: &Description) -> Answer {
    let by = call.size(1) as i64;
    let to = match call.int(2) {
        SEEK_SET => SeekFrom::Start(call.offset(1)?),
        SEEK_CUR => SeekFrom::Current(by),
        SEEK_END => SeekFrom::End(by),
        // As on a filesystem that does not report holes.
        SEEK_DATA | SEEK_HOLE if by as u64 >= open.file.metadata()?.len() => return errno(ENXIO),
        SEEK_DATA => SeekFrom::Start(by as u64),
        SEEK_HOLE => SeekFrom::End(0),
        _ => return errno(EINVAL),
    };
    Ok((&open.file).seek(to)? as usize)
}

fn control(call: &Call, open: &Arc<Description>) -> Answer {
    const ONLY_FOR_OPEN: c_int = O_CREAT | O_EXCL | O_TRUNC | O_NOCTTY | O_CLOEXEC;
    /// Tells the device how long the data will live.
    const F_SET_RW_HINT: c_int = 1036;
    match call.int(1) {
        F_DUPFD | F_DUPFD_CLOEXEC => Ok(descriptors::add(open.clone())),
        // No other program can inherit it.
        F_GETFD => Ok(FD_CLOEXEC as usize),
        F_SETFD | F_SET_RW_HINT => Ok(0),
        F_GETFL => Ok((open.flags & !ONLY_FOR_OPEN) as usize),
        F_SETFL if (call.int(2) ^ open.flags) & O_APPEND == 0 => Ok(0),
        F_GETLK | F_SETLK | F_SETLKW | F_OFD_GETLK | F_OFD_SETLK | F_OFD_SETLKW => {
            record_locks::control(call, open)
        }
        command => unsupported(&format!("command {command} of `fcntl`")),
    }
}
