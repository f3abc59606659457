//! Fills in the kernel's structures: for `stat`, `statfs` and `getdents64`.

use std::io::{Seek, SeekFrom};
use std::mem::zeroed;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::PermissionsExt;

use afterimage_disk::std_fs::{self as fs, Disk, Metadata, raw};
use libc::*;

use super::call::Call;
use super::descriptors::{Description, ProcessState};
use super::escape::{Answer, errno};

const BLOCK: u64 = 4096;
/// Above those of real devices.
const MAJOR: u32 = 0xAF7E;
/// What a disk without a limit reports.
const DISK_BYTES: u64 = 1 << 40;

pub(super) fn of_file(call: &Call, disk: &Disk, file: &Metadata) -> Answer {
    let device = raw::attached::<ProcessState>(disk).device;
    let (mode, sectors) = (file.permissions().mode(), file.len().div_ceil(512));
    // SAFETY: zeros are valid in both structures, and each goes where its call expects it.
    unsafe {
        if call.number() == SYS_statx {
            let mut status: statx = zeroed();
            (status.stx_mask, status.stx_mode) = (STATX_BASIC_STATS, mode as u16);
            (status.stx_dev_major, status.stx_dev_minor) = (MAJOR, device);
            (status.stx_ino, status.stx_nlink) = (file.ino(), file.nlink() as u32);
            (status.stx_uid, status.stx_gid) = (geteuid(), getegid());
            (status.stx_size, status.stx_blocks) = (file.len(), sectors);
            status.stx_blksize = BLOCK as u32;
            return call.put(4, status);
        }
        let mut status: stat = zeroed();
        (status.st_dev, status.st_mode) = (makedev(MAJOR, device), mode);
        (status.st_ino, status.st_nlink) = (file.ino(), file.nlink() as nlink_t);
        (status.st_uid, status.st_gid) = (geteuid(), getegid());
        (status.st_size, status.st_blocks) = (file.len() as i64, sectors as i64);
        status.st_blksize = BLOCK as blksize_t;
        call.put(if call.number() == SYS_fstat { 1 } else { 2 }, status)
    }
}

pub(super) fn of_disk(call: &Call, disk: &Disk) -> Answer {
    /// Without it, glibc looks for the mount's flags elsewhere.
    const ST_VALID: i64 = 0x20;
    let free = raw::free_space(disk).map_or(DISK_BYTES, |free| free.min(DISK_BYTES)) / BLOCK;
    // SAFETY: zeros are valid in it.
    let mut status: statfs64 = unsafe { zeroed() };
    (status.f_bsize, status.f_frsize) = (BLOCK as i64, BLOCK as i64);
    (status.f_blocks, status.f_bfree, status.f_bavail) = (DISK_BYTES / BLOCK, free, free);
    (status.f_namelen, status.f_flags) = (255, ST_VALID);
    // SAFETY: both `statfs` and `fstatfs` write it there.
    unsafe { call.put(1, status) }
}

/// The records of a directory, as of the last read from its start. The file's position counts them.
#[derive(Default)]
pub(super) struct Listing(Vec<Vec<u8>>);

impl Listing {
    pub fn read(&mut self, call: &Call, dir: &Description) -> Answer {
        let mut file = &dir.file;
        let mut next = file.stream_position()? as usize;
        if !dir.is_dir {
            return errno(ENOTDIR);
        } else if call.size(1) == 0 {
            return errno(EFAULT);
        } else if next == 0 {
            fs::on(dir.disk.clone(), || self.list(dir))?;
        }
        let (mut bytes, room) = (Vec::<u8>::new(), call.int(2) as c_uint as usize);
        while let Some(record) = self.0.get(next).filter(|it| bytes.len() + it.len() <= room) {
            bytes.extend(record);
            next += 1;
        }
        if bytes.is_empty() && next < self.0.len() {
            return errno(EINVAL);
        }
        file.seek(SeekFrom::Start(next as u64))?;
        // SAFETY: the call has a buffer of `room` bytes there.
        unsafe { call.put_bytes(1, &bytes) }
    }

    fn list(&mut self, dir: &Description) -> Answer<()> {
        let path = raw::path_of(&dir.file).map_or(errno(ENOENT), Ok)?;
        let parent = path.parent().filter(|_| path.file_name().is_some());
        self.0.clear();
        self.push(dir.inode, DT_DIR, b".");
        self.push(fs::metadata(parent.unwrap_or(&path))?.ino(), DT_DIR, b"..");
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            let kind = match entry.file_type()? {
                kind if kind.is_dir() => DT_DIR,
                kind if kind.is_symlink() => DT_LNK,
                _ => DT_REG,
            };
            self.push(raw::inode_of(&entry), kind, &entry.file_name().into_vec());
        }
        Ok(())
    }

    fn push(&mut self, inode: u64, kind: u8, name: &[u8]) {
        let len = (std::mem::offset_of!(dirent64, d_name) + name.len() + 1).next_multiple_of(8);
        let next = self.0.len() as u64 + 1;
        let mut record = [inode, next].map(u64::to_ne_bytes).concat();
        record.extend((len as u16).to_ne_bytes());
        record.push(kind);
        record.extend(name);
        record.resize(len, 0);
        self.0.push(record);
    }
}
