//! The calls that open and create files.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use afterimage_disk::disk::OpenFile;
use afterimage_syscalls::Call;
use libc::*;
use rustix::io::Errno;

use super::paths::Place;
use super::{Handled, require};
use crate::data_dir::{DataFile, PAGE};
use crate::interface::Stream;
use crate::kernel::{Kernel, State};

const RANDOM_DEVICES: [dev_t; 2] = [makedev(1, 8), makedev(1, 9)];
/// `O_TMPFILE` without the `O_DIRECTORY` that it includes.
const UNNAMED: c_int = O_TMPFILE & !O_DIRECTORY;
/// The access mode, and the flags from `O_CREAT` to `O_TMPFILE`.
const KNOWN_FLAGS: u64 = 0o37777703;

impl Kernel<'_> {
    /// `openat2`, which unlike `openat` rejects what it does not know.
    pub(super) fn open_strictly(&mut self, call: Call) -> Handled {
        const KNOWN_BYTES: usize = size_of::<[u64; 3]>();
        let [dir, name_at, how_at, how_len, ..] = call.args;
        require(how_len >= KNOWN_BYTES as u64, Errno::INVAL)?;
        require(how_len <= PAGE as u64, Errno::TOOBIG)?;
        let mut how = vec![0; how_len as usize];
        self.memory().read(how_at, &mut how)?;
        let (known, rest) = how.split_at(KNOWN_BYTES);
        require(rest.iter().all(|byte| *byte == 0), Errno::TOOBIG)?;
        let [flags, mode, resolve]: [u64; 3] = bytemuck::pod_read_unaligned(known);
        let mode_bits = if flags as c_int & (O_CREAT | UNNAMED) == 0 {
            0
        } else {
            0o7777
        };
        require(
            flags & !KNOWN_FLAGS == 0 && mode & !mode_bits == 0,
            Errno::INVAL,
        )?;
        if resolve != 0 {
            // Programs fall back to `openat` only after this error.
            return self.refuse("openat2 with RESOLVE_ flags", Errno::NOSYS);
        }
        self.open(Call {
            number: SYS_openat,
            args: [dir, name_at, flags, mode, 0, 0],
        })
    }

    pub(super) fn open(&mut self, Call { mut args, .. }: Call) -> Handled {
        let flags = args[2] as c_int;
        let has = |flag: c_int| flags & flag == flag;
        if !has(O_PATH) {
            require(!has(O_CREAT | O_DIRECTORY), Errno::INVAL)?;
            require(
                !has(UNNAMED) || has(O_TMPFILE) && flags & O_ACCMODE != O_RDONLY,
                Errno::INVAL,
            )?;
        }
        // The real files are in memory. A direct write needs a sync like any other.
        args[2] &= !(O_DIRECT as u64);
        let place = self.locate(args[0], args[1], !has(O_NOFOLLOW) && !has(O_CREAT | O_EXCL))?;
        let writes_assertions =
            place.is_for_assertions && flags & O_ACCMODE != O_RDONLY && !has(O_CREAT | O_EXCL);
        if let Some(object) = place.object.filter(|_| !writes_assertions) {
            self.hardware.objects.retain(object);
            return self.install(object, has(O_CLOEXEC));
        }
        let (device, special) = place
            .status
            .map_or((0, 0), |status| (status.st_dev, status.st_rdev));
        let (file, descriptor) = match (place.kind(), &place.on_disk) {
            _ if place.nameless.is_some() => {
                return self.refuse("opening a deleted file through /proc", Errno::NOENT);
            }
            _ if has(O_PATH) => return Ok(State::Continues),
            (Some(S_IFDIR), _) if has(O_TMPFILE) && device == self.system.data.device => {
                self.create_unnamed(&place, args)?
            }
            (Some(S_IFDIR), _) if has(O_DIRECT) && flags & (O_ACCMODE | O_CREAT) == O_RDONLY => {
                return Err(Errno::INVAL.into());
            }
            // A read-only mount does not keep a writer from a FIFO of the host.
            (Some(S_IFIFO), _) => return self.refuse("named pipes", Errno::ACCESS),
            (Some(S_IFCHR), _) if RANDOM_DEVICES.contains(&special) => {
                let object = self.hardware.objects.open_random();
                return self.install(object, has(O_CLOEXEC));
            }
            _ if writes_assertions => {
                let object = self.hardware.objects.open_output(Stream::Assertions);
                return self.install(object, has(O_CLOEXEC));
            }
            (Some(S_IFREG), Some(path)) if !has(O_CREAT | O_EXCL) && !has(O_DIRECTORY) => {
                let file = self.disk_result(self.system.data.process.open_file(path))?;
                if has(O_TRUNC) {
                    self.check_free_descriptor()?;
                    let reads = flags & O_ACCMODE != O_WRONLY;
                    place.check_mode(if reads { S_IRUSR | S_IWUSR } else { S_IWUSR })?;
                    self.set_len(&file, &self.system.data.real(path), 0)?;
                }
                (file, self.real(SYS_openat, args)?)
            }
            (None, Some(path)) if has(O_CREAT) && place.may_change_dir && !place.needs_dir => {
                self.create(path, args)?
            }
            _ => return self.open_outside(&place, args),
        };
        self.process()
            .files
            .insert(descriptor as c_int, DataFile::new(file, flags));
        Ok(State::Returns(descriptor))
    }

    fn create(&mut self, path: &Path, args: [u64; 6]) -> Handled<(OpenFile, i64)> {
        self.check_free_descriptor()?;
        self.begin_operation(false)?;
        let created = self.system.data.process.create_file(path);
        if created.is_err() && self.system.data.process.id(path).is_ok() {
            fs::File::create_new(self.system.data.real(path))?;
            self.system.data.register(path)?;
        }
        let opened = (self.disk_result(created)?, self.mirror(SYS_openat, args)?);
        let id = self.system.data.register(path)?;
        self.touch(id);
        self.touch_parent(path)?;
        Ok(opened)
    }

    fn create_unnamed(&mut self, dir: &Place, args: [u64; 6]) -> Handled<(OpenFile, i64)> {
        self.check_free_descriptor()?;
        dir.check_mode(S_IWUSR | S_IXUSR)?;
        self.begin_operation(false)?;
        let file = self.disk_result(self.system.data.process.create_unnamed())?;
        let descriptor = self.mirror(SYS_openat, args)?;
        let inode = self.real_file(descriptor.cast_unsigned()).metadata()?.ino();
        self.system.data.ids.insert(inode, file.id());
        self.touch(file.id());
        Ok((file, descriptor))
    }

    /// Linux takes the descriptor first, so an `open` that gets none creates and truncates nothing.
    fn check_free_descriptor(&self) -> Handled<()> {
        let limit = self.tracee().soft_limit(RLIMIT_NOFILE as c_int)?;
        let is_free = |descriptor| !self.real_file(descriptor).is_symlink();
        Ok(require((0..limit).rev().any(is_free), Errno::MFILE)?)
    }
}
