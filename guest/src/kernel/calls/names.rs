//! The calls that open, create, rename and remove files by their paths.

use std::ffi::OsStr;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::{fs, io};

use afterimage_disk::disk::{Process, is_injected};
use afterimage_disk::fs::Fs;
use afterimage_recorder::__private::Call;
use libc::*;
use rustix::fs::{AtFlags, Stat};
use rustix::io::{Errno, retry_on_intr};

use super::{CallError, Handled, SUCCESS};
use crate::interface::GuestError;
use crate::kernel::{Kernel, State};
use crate::objects::ObjectId;

const LINKS_MAX: usize = 40;
const RANDOM_DEVICES: [dev_t; 2] = [makedev(1, 8), makedev(1, 9)];

/// Where a path leads.
#[derive(Default)]
pub(super) struct Place {
    /// `None`: its directory has no such entry.
    pub status: Option<Stat>,
    /// Its path on the simulated disk.
    on_disk: Option<PathBuf>,
    may_change_dir: bool,
    /// For a path like `/dev/stderr`.
    pub object: Option<ObjectId>,
}

impl Place {
    fn kind(&self) -> Option<mode_t> {
        self.status.map(|it| it.st_mode & S_IFMT)
    }

    /// The mode decides, because the tracer may be root, which a program never is.
    fn check_writable(&self) -> Result<(), Errno> {
        self.status
            .filter(|it| it.st_mode & S_IWUSR != 0)
            .map(drop)
            .ok_or(Errno::ACCESS)
    }

    /// Like `on_disk`, but `None` also if the real kernel will refuse to change the directory.
    fn changeable(self) -> Option<PathBuf> {
        self.on_disk.filter(|_| self.may_change_dir)
    }
}

/// The path of a descriptor of the tracer.
pub(super) fn own_path(file: &impl AsRawFd) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

/// Unlike `Path::file_name`, this keeps a `.` at the end.
fn split(path: &Path) -> (&Path, &OsStr) {
    let mut names = path.as_os_str().as_bytes().rsplit(|byte| *byte == b'/');
    match (names.find(|name| !name.is_empty()), path.parent()) {
        (Some(name), Some(dir)) if name != b"." && name != b".." => (dir, OsStr::from_bytes(name)),
        _ => (path, OsStr::new(".")),
    }
}

/// A program must not get the tracer's own errors, such as a lack of descriptors.
fn lookup_error(errno: Errno) -> CallError {
    match errno {
        Errno::NOENT | Errno::NOTDIR | Errno::ACCESS | Errno::LOOP | Errno::NAMETOOLONG => {
            errno.into()
        }
        _ => CallError::Fatal(errno.into()),
    }
}

impl Kernel<'_> {
    /// For a call that changes no file, and whose first argument is a path.
    pub(super) fn use_path(&mut self, call: Call) -> Handled {
        self.look_up(AT_FDCWD as u64, call.args[0])
    }

    /// Like `use_path`, for a call whose path follows a directory.
    pub(super) fn use_path_at(&mut self, call: Call) -> Handled {
        self.look_up(call.args[0], call.args[1])
    }

    /// Lets the real kernel follow a path, once what it names in `/proc` is up to date.
    fn look_up(&mut self, dir: u64, name_at: u64) -> Handled {
        let mut path = self.memory().path(name_at)?;
        // The real kernel reports a bad descriptor.
        if path.is_relative()
            && let Ok(dir) = fs::read_link(self.real_file(dir))
        {
            path = dir.join(path);
        }
        self.prepare_path(&path)?;
        Ok(State::Continues)
    }

    /// `path` is in the data directory, and has no symbolic links.
    pub(super) fn on_disk(&mut self, path: &Path) -> Handled<PathBuf> {
        let inner = path
            .strip_prefix(&self.system.sandbox.data_dir)
            .map_err(io::Error::other)?;
        match inner.to_str() {
            None => self.refuse("file names that are not UTF-8", Errno::ILSEQ),
            Some("") => Ok(".".into()),
            Some(_) => Ok(inner.to_owned()),
        }
    }

    pub(super) fn locate(&mut self, dir: u64, name_at: u64, follows: bool) -> Handled<Place> {
        let mut path = self.memory().path(name_at)?;
        if path.as_os_str().is_empty() {
            return Err(Errno::NOENT.into());
        }
        if path.is_relative() {
            path = fs::read_link(self.real_file(dir))
                .map_err(|_| Errno::BADF)?
                .join(path);
        }
        for _ in 0..LINKS_MAX {
            let (parent, name) = split(&path);
            if follows && let object @ Some(_) = self.object_at(&path) {
                return Ok(Place {
                    object,
                    ..Place::default()
                });
            }
            self.prepare_path(&path)?;
            let dir = self.system.sandbox.open_dir(parent).map_err(lookup_error)?;
            let status =
                match retry_on_intr(|| rustix::fs::statat(&dir, name, AtFlags::SYMLINK_NOFOLLOW)) {
                    Err(Errno::NOENT) => None,
                    status => Some(status.map_err(lookup_error)?),
                };
            let mut place = Place {
                status,
                ..Place::default()
            };
            let needs_dir = path.as_os_str().as_bytes().ends_with(b"/");
            if needs_dir && place.kind() == Some(S_IFREG) {
                return Err(Errno::NOTDIR.into());
            }
            if (follows || needs_dir) && place.kind() == Some(S_IFLNK) {
                path = parent.join(fs::read_link(own_path(&dir).join(name))?);
                continue;
            }
            let of_dir = retry_on_intr(|| rustix::fs::fstat(&dir)).map_err(lookup_error)?;
            if name != "." && of_dir.st_dev == self.system.data.device {
                place.on_disk = Some(self.on_disk(&fs::read_link(own_path(&dir))?.join(name))?);
                place.may_change_dir = !of_dir.st_mode & (S_IWUSR | S_IXUSR) == 0;
            }
            return Ok(place);
        }
        Err(Errno::LOOP.into())
    }

    pub(super) fn open(&mut self, Call { mut args, .. }: Call) -> Handled {
        let flags = args[2] as c_int;
        let has = |flag: c_int| flags & flag == flag;
        // The real files are in memory. A direct write needs a sync like any other.
        args[2] &= !(O_DIRECT as u64);
        let place = self.locate(args[0], args[1], !has(O_NOFOLLOW) && !has(O_CREAT | O_EXCL))?;
        if let Some(object) = place.object {
            self.hardware.objects.retain(object);
            return self.install(object, has(O_CLOEXEC));
        }
        let (device, special) = place.status.map_or((0, 0), |it| (it.st_dev, it.st_rdev));
        let (file, descriptor) = match (place.kind(), &place.on_disk) {
            _ if has(O_PATH) => return Ok(State::Continues),
            _ if has(O_TMPFILE) && device == self.system.data.device => {
                return self.refuse("O_TMPFILE", Errno::OPNOTSUPP);
            }
            // A read-only mount does not keep a writer from a FIFO of the host.
            (Some(S_IFIFO), _) => return self.refuse("named pipes", Errno::ACCESS),
            (Some(S_IFCHR), _) if RANDOM_DEVICES.contains(&special) => {
                let object = self.hardware.objects.open_random();
                return self.install(object, has(O_CLOEXEC));
            }
            (Some(S_IFREG), Some(path)) if !has(O_CREAT | O_EXCL) && !has(O_DIRECTORY) => {
                let file = self.disk_result(self.system.data.process.open_file(path))?;
                if has(O_TRUNC) {
                    let real = self.system.data.real(path);
                    place.check_writable()?;
                    self.set_len(&file, &real, 0)?;
                }
                (file, self.real(SYS_openat, args)?)
            }
            (None, Some(path)) if has(O_CREAT) && place.may_change_dir => {
                self.begin_operation(false)?;
                let created = self.system.data.process.create_file(path);
                if created.is_err() && self.system.data.process.id(path).is_ok() {
                    fs::File::create_new(self.system.data.real(path))?;
                    self.system.data.register(path)?;
                }
                let opened = (self.disk_result(created)?, self.mirror(SYS_openat, args)?);
                let id = self.system.data.register(path)?;
                self.touch(id);
                opened
            }
            _ => return Ok(State::Continues),
        };
        self.process()
            .files
            .insert(descriptor as c_int, Rc::new(file));
        Ok(State::Returns(descriptor))
    }

    pub(super) fn truncate(&mut self, call: Call) -> Handled {
        let [name_at, len, ..] = call.args;
        let place = self.locate(AT_FDCWD as u64, name_at, true)?;
        let (Some(S_IFREG), Some(path)) = (place.kind(), place.on_disk.clone()) else {
            return Ok(State::Continues);
        };
        let real = self.system.data.real(&path);
        place.check_writable()?;
        let file = self.disk_result(self.system.data.process.open_file(&path))?;
        self.set_len(&file, &real, len)
    }

    /// If the call names a Unix socket by a path, returns what identifies its file. `bind` creates it.
    pub(super) fn socket_file(
        &mut self,
        Call {
            number,
            args: [socket, at, len, ..],
        }: Call,
    ) -> Handled<Option<Vec<u8>>> {
        let has_path = matches!(number, SYS_bind | SYS_connect)
            && len as u32 > 2
            && self.object(socket).is_some()
            && matches!(self.memory().get::<[u8; 3]>(at)?, [family, 0, 1..=255] if family == AF_UNIX as u8);
        if !has_path {
            return Ok(None);
        }
        let args = [AT_FDCWD as u64, at + 2, (S_IFSOCK | 0o777).into(), 0, 0, 0];
        if number == SYS_bind {
            if self.locate(args[0], args[1], false)?.status.is_some() {
                return Err(Errno::ADDRINUSE.into());
            }
            let number = SYS_mknodat;
            if self.change_one_name(Call { number, args })? == State::Continues {
                self.real(number, args)?;
            }
        }
        let file = self
            .locate(args[0], args[1], true)?
            .status
            .ok_or(Errno::NOENT)?;
        Ok(Some(format!("{} {}", file.st_dev, file.st_ino).into()))
    }

    pub(super) fn change_one_name(&mut self, call: Call) -> Handled {
        let [a, b, c, ..] = call.args;
        let (dir, name_at) = if call.number == SYS_symlinkat {
            (b, c)
        } else {
            (a, b)
        };
        let Some(path) = self.locate(dir, name_at, false)?.changeable() else {
            return Ok(State::Continues);
        };
        match call.number {
            SYS_mknodat => self.change_name(call, &path, |disk| disk.create_socket(&path)),
            SYS_mkdirat => self.change_name(call, &path, |disk| disk.create_dir(&path)),
            SYS_unlinkat if c as c_int & AT_REMOVEDIR != 0 => {
                self.change_name(call, &path, |disk| disk.remove_dir(&path))
            }
            SYS_unlinkat => self.change_name(call, &path, |disk| disk.unlink(&path)),
            _ => match self.memory().path(a)?.to_str() {
                Some(target) => self.change_name(call, &path, |disk| disk.symlink(target, &path)),
                None => self.refuse("file names that are not UTF-8", Errno::ILSEQ),
            },
        }
    }

    pub(super) fn change_two_names(&mut self, call: Call) -> Handled {
        let [from_dir, from, to_dir, to, flags, _] = call.args;
        let is_link = call.number == SYS_linkat;
        let from = self.locate(
            from_dir,
            from,
            is_link && flags as c_int & AT_SYMLINK_FOLLOW != 0,
        )?;
        if is_link && from.status.is_none() {
            return Err(Errno::NOENT.into());
        }
        let to = self.locate(to_dir, to, false)?;
        let (is_taken, is_symlink) = (to.status.is_some(), from.kind() == Some(S_IFLNK));
        let from = if is_link {
            from.on_disk
        } else {
            from.changeable()
        };
        // The real kernel refuses to cross the border of the data directory.
        let (Some(from), Some(to)) = (from, to.changeable()) else {
            return Ok(State::Continues);
        };
        match flags as c_uint {
            _ if is_link && is_symlink && !is_taken => {
                self.refuse("hard links to symbolic links", Errno::PERM)
            }
            _ if is_link => self.change_name(call, &to, |disk| disk.link(&from, &to)),
            RENAME_NOREPLACE if is_taken => Ok(State::Continues),
            0 | RENAME_NOREPLACE => self.change_name(call, &to, |disk| disk.rename(&from, &to)),
            RENAME_EXCHANGE => self.change_name(call, &to, |disk| disk.exchange(&from, &to)),
            _ => self.refuse("RENAME_WHITEOUT", Errno::INVAL),
        }
    }

    /// Makes a change after which `path` leads elsewhere, on the simulated disk and then for real.
    fn change_name(
        &mut self,
        call: Call,
        path: &Path,
        change: impl FnOnce(&Process) -> io::Result<()>,
    ) -> Handled {
        self.begin_operation(false)?;
        let data = &self.system.data;
        let (before, result) = (data.process.id(path).ok(), change(&data.process));
        let after = data.process.id(path).ok();
        match &result {
            _ if data.disk.crash_fired() => {}
            Err(error) if !is_injected(error) => {
                // The real kernel has the exact error.
                self.system.has_used_disk = true;
                self.real(call.number, call.args)?;
                return Err(CallError::Fatal(GuestError::Diverged(format!(
                    "only the disk says of {path:?}: {error}"
                ))));
            }
            // An operation may take effect although it fails.
            _ if before != after => {
                self.mirror(call.number, call.args)?;
                if after.is_some() {
                    self.system.data.register(path)?;
                }
            }
            _ => {}
        }
        self.disk_result(result).and(SUCCESS)
    }
}
