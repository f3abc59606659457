//! The status of files and filesystems, without the real times and device numbers.

use std::path::Path;

use afterimage_disk::fs::Fs;
use afterimage_syscalls::Call;
use libc::*;
use rustix::fs::Stat;
use rustix::io::{Errno, retry_on_intr};

use super::transfers::SECTOR;
use super::{Handled, SUCCESS, require};
use crate::kernel::{Kernel, State, System};
use crate::machine::START_DATE_NS;
use crate::memory::{SECOND_NS, time_words};

const HERE: u64 = AT_FDCWD as u64;
const BLOCK: u64 = 4096;
const FIRST_CONTAINER_INODE: u64 = 1_000_000;
const DISK_BYTES: u64 = 64 << 30;
/// `STATX_BASIC_STATS` and `STATX_DIOALIGN`.
const STATX_FIELDS: u64 = 0x7ff | 0x2000;

/// The arguments of a call like `fstatat`.
#[derive(Clone, Copy)]
struct Target {
    dir: u64,
    /// The address of a path. With `AT_EMPTY_PATH`, it may be 0.
    name_at: u64,
    flags: c_int,
}

impl Target {
    fn at(dir: u64, name_at: u64, flags: c_int) -> Target {
        Target {
            dir,
            name_at,
            flags,
        }
    }

    fn descriptor(descriptor: u64) -> Result<Target, Errno> {
        require(descriptor as c_int >= 0, Errno::BADF)?;
        Ok(Target::at(descriptor, 0, AT_EMPTY_PATH))
    }
}

impl System {
    /// Whether the device is one of a container, other than the disk. Sockets and pipes have the device 0.
    pub(super) fn is_in_container(&self, device: u64) -> bool {
        self.sandbox.container.is_some() && ![0, self.data.device].contains(&device)
    }

    /// The inodes of a container are numbered as programs see them, so that a run repeats wherever
    /// its image is unpacked.
    pub(super) fn shown_inode(&mut self, device: u64, inode: u64) -> u64 {
        if !self.is_in_container(device) {
            return self.data.shown_inode(device, inode);
        }
        let next = FIRST_CONTAINER_INODE + self.inodes.len() as u64;
        *self.inodes.entry((device, inode)).or_insert(next)
    }
}

impl Kernel<'_> {
    /// The calls that change a mode or an owner.
    pub(super) fn set_rights(&mut self, Call { number, args }: Call) -> Handled {
        let is_container = self.system.sandbox.container.is_some();
        match number {
            // The placeholders of simulated descriptors may share their inode with the host.
            SYS_fchmod | SYS_fchown if self.object(args[0]).is_some() => SUCCESS,
            // Each file of a container seems to belong to whoever asks.
            SYS_fchown if is_container => {
                self.real_status(Target::descriptor(args[0])?).and(SUCCESS)
            }
            SYS_fchownat if is_container => {
                let target = Target::at(args[0], args[1], args[4] as c_int);
                self.real_status(target).and(SUCCESS)
            }
            SYS_fchmod | SYS_fchown => Ok(State::Continues),
            _ => self
                .locate(args[0], args[1], false)
                .and(Ok(State::Continues)),
        }
    }

    pub(super) fn set_attribute(&mut self, _: Call) -> Handled {
        self.refuse("extended attributes", Errno::OPNOTSUPP)
    }

    /// No file has extended attributes.
    pub(super) fn get_attributes(&mut self, Call { number, args }: Call) -> Handled {
        self.real_status(match number {
            SYS_getxattr | SYS_listxattr => Target::at(HERE, args[0], 0),
            SYS_lgetxattr | SYS_llistxattr => Target::at(HERE, args[0], AT_SYMLINK_NOFOLLOW),
            _ => Target::descriptor(args[0])?,
        })?;
        require(
            matches!(number, SYS_listxattr | SYS_llistxattr | SYS_flistxattr),
            Errno::NODATA,
        )?;
        SUCCESS
    }

    fn real_status(
        &mut self,
        Target {
            dir,
            name_at,
            flags,
        }: Target,
    ) -> Handled<Stat> {
        let has = |flag: c_int| flags & flag != 0;
        let object =
            if has(AT_EMPTY_PATH) && (name_at == 0 || self.memory().get::<u8>(name_at)? == 0) {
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

    pub(super) fn stat(&mut self, Call { number, args }: Call) -> Handled {
        const FLAGS: c_int = AT_SYMLINK_NOFOLLOW | AT_NO_AUTOMOUNT | AT_EMPTY_PATH | SYNC_FLAGS;
        const SYNC_FLAGS: c_int = AT_STATX_FORCE_SYNC | AT_STATX_DONT_SYNC;
        let [a, b, c, d, e, _] = args;
        let (target, at) = match number {
            SYS_fstat => (Target::descriptor(a)?, b),
            SYS_stat => (Target::at(HERE, a, 0), b),
            SYS_lstat => (Target::at(HERE, a, AT_SYMLINK_NOFOLLOW), b),
            SYS_newfstatat => (Target::at(a, b, d as c_int), c),
            _ => {
                let has_reserved_field = (d as c_int) < 0;
                require(
                    c as c_int & SYNC_FLAGS != SYNC_FLAGS && !has_reserved_field,
                    Errno::INVAL,
                )?;
                (Target::at(a, b, c as c_int), e)
            }
        };
        require(target.flags & !FLAGS == 0, Errno::INVAL)?;
        let mut real = self.real_status(target)?;
        let is_own = self.system.sandbox.is_own_device(real.st_dev);
        let is_in_container = self.system.is_in_container(real.st_dev);
        if is_in_container && real.st_mode & S_IFMT == S_IFDIR {
            // These depend on the filesystem that has the unpacked image.
            (real.st_nlink, real.st_size) = (1, BLOCK.cast_signed());
        }
        // A memfd has no name, and its inode is numbered by the host.
        let inode = if is_own || real.st_nlink > 0 {
            self.system.shown_inode(real.st_dev, real.st_ino)
        } else {
            target.dir & 0xffff
        };
        let is_unchanged = if is_in_container {
            self.system.sandbox.is_older(&real)
        } else {
            !is_own
        };
        let modified_ns = match self.system.data.id(real.st_dev, real.st_ino) {
            Some(id) => self.hardware.attributes.modified_ns.get(&id).copied(),
            // Python compares these times with those in its compiled files.
            None if is_unchanged && real.st_mode & S_IFMT == S_IFREG && real.st_nlink > 0 => {
                real.st_mtime.cast_unsigned().checked_mul(SECOND_NS)
            }
            None => None,
        };
        let [s, ns] = time_words(modified_ns.unwrap_or(START_DATE_NS), 1);
        let device = self.shown_device(real.st_dev);
        let [user, group] = self.process().identity.effective();
        let [mode, user, group] = [real.st_mode, user, group].map(u64::from);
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

    /// The data directory is device 1 at each start. The others are numbered as programs see them.
    fn shown_device(&mut self, real: u64) -> u64 {
        let devices = &mut self.system.devices;
        for device in [self.system.data.device, real] {
            if !devices.contains(&device) {
                devices.push(device);
            }
        }
        1 + devices.iter().take_while(|device| **device != real).count() as u64
    }

    pub(super) fn stat_filesystem(&mut self, Call { number, args }: Call) -> Handled {
        const EXT4: u64 = 0xef53;
        let [file, at, ..] = args;
        let target = if number == SYS_statfs {
            Target::at(HERE, file, 0)
        } else {
            Target::descriptor(file)?
        };
        let device = self.real_status(target)?.st_dev;
        let is_on_disk = device == self.system.data.device;
        let kind = if device == self.system.sandbox.cgroup_device {
            CGROUP2_SUPER_MAGIC.cast_unsigned()
        } else {
            EXT4
        };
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
                kind,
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

    /// `utimensat` and the older calls. Only the time of the last modification is kept.
    pub(super) fn set_times(&mut self, Call { number, args }: Call) -> Handled {
        let [dir, name_at, times_at, flags, ..] = args;
        let flags = if number == SYS_utimensat {
            flags as c_int
        } else {
            0
        };
        let [accessed, modified] = self.read_times(times_at)?;
        if accessed[1] == UTIME_OMIT && modified[1] == UTIME_OMIT {
            return SUCCESS;
        }
        let target = if name_at == 0 && dir as c_int != AT_FDCWD {
            require(flags == 0, Errno::INVAL)?;
            self.opened(dir)?;
            Target::descriptor(dir)?
        } else {
            require(
                flags & !(AT_SYMLINK_NOFOLLOW | AT_EMPTY_PATH) == 0,
                Errno::INVAL,
            )?;
            Target::at(dir, name_at, flags)
        };
        let real = self.real_status(target)?;
        let is_valid = |[_, ns]: [i64; 2]| matches!(ns, 0..1_000_000_000 | UTIME_NOW | UTIME_OMIT);
        require(is_valid(accessed) && is_valid(modified), Errno::INVAL)?;
        let Some(id) = self.system.data.id(real.st_dev, real.st_ino) else {
            return if real.st_dev == 0 {
                SUCCESS
            } else {
                Ok(State::Continues)
            };
        };
        match modified {
            [_, UTIME_OMIT] => {}
            [_, UTIME_NOW] => self.touch(id),
            [seconds, ns] => {
                let whole_ns = seconds.max(0).cast_unsigned().saturating_mul(SECOND_NS);
                let chosen_ns = whole_ns.saturating_add(ns.cast_unsigned());
                self.hardware.attributes.modified_ns.insert(id, chosen_ns);
            }
        }
        SUCCESS
    }

    /// The two times of the current call, each in seconds and nanoseconds.
    fn read_times(&mut self, at: u64) -> Result<[[i64; 2]; 2], Errno> {
        // The modern form of a call does not tell `utime` from `utimes`.
        match self.thread().registers.orig_rax.cast_signed() {
            _ if at == 0 => Ok([[0, UTIME_NOW]; 2]),
            SYS_utimensat => self.memory().get(at),
            SYS_utime => Ok(self
                .memory()
                .get::<[i64; 2]>(at)?
                .map(|seconds| [seconds, 0])),
            _ => {
                let times: [[i64; 2]; 2] = self.memory().get(at)?;
                require(
                    times.iter().all(|[_, us]| (0..1_000_000).contains(us)),
                    Errno::INVAL,
                )?;
                Ok(times.map(|[seconds, us]| [seconds, us * 1000]))
            }
        }
    }
}
