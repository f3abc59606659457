//! The status of files and filesystems, without the real times and device numbers.

use std::path::Path;

use afterimage_disk::fs::Fs;
use afterimage_recorder::__private::Call;
use libc::*;
use rustix::fs::Stat;
use rustix::io::{Errno, retry_on_intr};

use super::{Handled, SUCCESS};
use crate::kernel::{Kernel, State};
use crate::machine::START_DATE_NS;
use crate::memory::{SECOND_NS, time_words};
use crate::sandbox::NOBODY;

const HERE: u64 = AT_FDCWD as u64;
const BLOCK: u64 = 4096;
const SECTOR: u64 = 512;
const DISK_BYTES: u64 = 64 << 30;
/// `STATX_BASIC_STATS` and `STATX_DIOALIGN`.
const STATX_FIELDS: u64 = 0x7ff | 0x2000;

/// The arguments of a call like `fstatat`: a descriptor, the address of a path or 0, and flags.
type Target = (u64, u64, u64);

impl Kernel<'_> {
    /// The calls that change a mode or an owner.
    pub(super) fn set_rights(&mut self, Call { number, args }: Call) -> Handled {
        match number {
            // The placeholders of simulated descriptors may share their inode with the host.
            SYS_fchmod | SYS_fchown if self.object(args[0]).is_some() => SUCCESS,
            SYS_fchmod | SYS_fchown => Ok(State::Continues),
            _ => self
                .locate(args[0], args[1], false)
                .and(Ok(State::Continues)),
        }
    }

    pub(super) fn set_attribute(&mut self, _: Call) -> Handled {
        self.refuse("extended attributes", Errno::OPNOTSUPP)
    }

    fn real_status(&mut self, (dir, name_at, flags): Target) -> Handled<Stat> {
        let has = |flag: c_int| flags as c_int & flag != 0;
        let object = if name_at == 0 || has(AT_EMPTY_PATH) && self.memory().get::<u8>(name_at)? == 0
        {
            match self.object(dir) {
                Some(object) => object,
                None => {
                    return match retry_on_intr(|| rustix::fs::stat(self.real_file(dir))) {
                        Err(Errno::NOENT) => Err(Errno::BADF.into()),
                        status => Ok(status.map_err(std::io::Error::from)?),
                    };
                }
            }
        } else {
            let place = self.locate(dir, name_at, !has(AT_SYMLINK_NOFOLLOW))?;
            match place.object {
                Some(object) => object,
                None => return Ok(place.status.ok_or(Errno::NOENT)?),
            }
        };
        let mut status = rustix::fs::stat(self.system.sandbox.on_host(Path::new("/")))?;
        status.st_mode = self.hardware.objects.mode(object) | 0o600;
        (
            status.st_dev,
            status.st_ino,
            status.st_nlink,
            status.st_size,
        ) = (0, self.hardware.objects.inode(object), 1, 0);
        Ok(status)
    }

    /// The simulated disk's number of the file.
    fn id_on_disk(&self, status: &Stat) -> Option<u64> {
        let data = &self.system.data;
        data.ids
            .get(&status.st_ino)
            .copied()
            .filter(|_| status.st_dev == data.device)
    }

    pub(super) fn stat(&mut self, Call { number, args }: Call) -> Handled {
        let [a, b, c, d, e, _] = args;
        let (target, at) = match number {
            SYS_fstat => ((a, 0, 0), b),
            SYS_stat => ((HERE, a, 0), b),
            SYS_lstat => ((HERE, a, AT_SYMLINK_NOFOLLOW as u64), b),
            SYS_newfstatat => ((a, b, d), c),
            _ => ((a, b, c), e),
        };
        let real = self.real_status(target)?;
        let is_own = self.system.sandbox.is_own_device(real.st_dev);
        // A memfd has no name, and its inode is numbered by the host.
        let inode = if is_own || real.st_nlink > 0 {
            real.st_ino
        } else {
            target.0 & 0xffff
        };
        let modified_ns = match self.id_on_disk(&real) {
            Some(id) => self.hardware.attributes.modified_ns.get(&id).copied(),
            // Python compares these times with those in its compiled files.
            None if !is_own && real.st_mode & S_IFMT == S_IFREG && real.st_nlink > 0 => {
                real.st_mtime.cast_unsigned().checked_mul(SECOND_NS)
            }
            None => None,
        };
        let [s, ns] = time_words(modified_ns.unwrap_or(START_DATE_NS), 1);
        let devices = &mut self.system.devices;
        if !devices.contains(&real.st_dev) {
            devices.push(real.st_dev);
        }
        let device = 1 + devices.iter().take_while(|it| **it != real.st_dev).count() as u64;
        let [mode, user, group] = [real.st_mode, NOBODY, NOBODY].map(u64::from);
        let (links, len, special) = (real.st_nlink, real.st_size.cast_unsigned(), real.st_rdev);
        let sectors = len.next_multiple_of(BLOCK) / SECTOR;
        let pair = |low: u64, high: u64| low | high << 32;
        #[rustfmt::skip] // The layouts of `struct statx` and `struct stat`.
        let words: &[u64] = if number == SYS_statx {
            &[
                pair(STATX_FIELDS, BLOCK), 0, pair(links, user), pair(group, mode), inode, len, sectors, 0,
                s, ns, 0, 0, s, ns, s, ns,
                pair(major(special).into(), minor(special).into()), pair(0, device), 0, pair(SECTOR, SECTOR),
            ]
        } else {
            &[device, inode, links, pair(mode, user), group, special, len, BLOCK, sectors, s, ns, s, ns, s, ns]
        };
        self.memory().write(at, bytemuck::cast_slice(words))?;
        SUCCESS
    }

    pub(super) fn stat_filesystem(&mut self, Call { number, args }: Call) -> Handled {
        const EXT4: u64 = 0xef53;
        let [file, at, ..] = args;
        let target = if number == SYS_statfs {
            (HERE, file, 0)
        } else {
            (file, 0, 0)
        };
        let is_on_disk = self.real_status(target)?.st_dev == self.system.data.device;
        let free = self
            .system
            .data
            .process
            .free_space(Path::new("."))
            .filter(|_| is_on_disk);
        let (blocks, free) = (
            DISK_BYTES / BLOCK,
            free.unwrap_or(u64::MAX).min(DISK_BYTES / 2) / BLOCK,
        );
        let (inodes, name_max) = (1 << 20, 255);
        self.answer(
            at,
            [
                EXT4,
                BLOCK,
                blocks,
                free,
                free,
                inodes,
                inodes / 2,
                0,
                name_max,
                BLOCK,
                0,
                0,
                0,
                0,
                0,
            ],
        )
    }

    pub(super) fn set_times(&mut self, call: Call) -> Handled {
        let [dir, name_at, times_at, flags, ..] = call.args;
        let real = self.real_status((dir, name_at, flags))?;
        let Some(id) = self.id_on_disk(&real) else {
            return if real.st_dev == 0 {
                SUCCESS
            } else {
                Ok(State::Continues)
            };
        };
        let nanos = if times_at == 0 {
            UTIME_NOW
        } else {
            self.memory().get::<[i64; 4]>(times_at)?[3]
        };
        match nanos {
            UTIME_OMIT => {}
            UTIME_NOW => self.touch(id),
            _ => {
                let chosen = self.memory().duration_ns(times_at + 16, 1)?;
                self.hardware
                    .attributes
                    .modified_ns
                    .extend(chosen.map(|ns| (id, ns)));
            }
        }
        SUCCESS
    }
}
