//! The calls that add, rename and remove directory entries. A change that Linux rejects is left to
//! the real kernel, which has the exact error.

use std::io;
use std::path::Path;

use afterimage_disk::disk::{OpenFile, Process, is_injected};
use afterimage_disk::fs::Fs;
use afterimage_syscalls::Call;
use libc::*;
use rustix::fs::{AtFlags, CWD};
use rustix::io::Errno;

use super::files::Opened;
use super::{CallError, Handled, SUCCESS, require};
use crate::interface::GuestError;
use crate::kernel::{Kernel, State};

impl Kernel<'_> {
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
        let node_type = c as mode_t & S_IFMT;
        match call.number {
            SYS_unlinkat => require(c as c_int & !AT_REMOVEDIR == 0, Errno::INVAL)?,
            SYS_symlinkat => require(self.memory().path(a)? != Path::new(""), Errno::NOENT)?,
            SYS_mknodat => match node_type {
                0 | S_IFREG | S_IFSOCK => {}
                S_IFIFO => return self.refuse("named pipes", Errno::PERM),
                S_IFDIR | S_IFCHR | S_IFBLK => return Err(Errno::PERM.into()),
                _ => return Err(Errno::INVAL.into()),
            },
            _ => {}
        }
        let place = match call.number {
            SYS_symlinkat => self.locate_entry(b, c)?,
            _ => self.locate_entry(a, b)?,
        };
        let Some(path) = place.changeable() else {
            return self.change_name_outside(call, &place);
        };
        match call.number {
            SYS_mkdirat => self.change_name(call, path, |disk| disk.create_dir(path)),
            SYS_unlinkat if c as c_int == AT_REMOVEDIR => {
                self.change_name(call, path, |disk| disk.remove_dir(path))
            }
            _ if place.needs_dir => Ok(State::Continues),
            SYS_unlinkat => self.change_name(call, path, |disk| disk.unlink(path)),
            SYS_mknodat if node_type == S_IFSOCK => {
                self.change_name(call, path, |disk| disk.create_socket(path))
            }
            SYS_mknodat => self.change_name(call, path, |disk| disk.create_file(path).map(drop)),
            _ => match self.memory().path(a)?.to_str() {
                Some(target) => self.change_name(call, path, |disk| disk.symlink(target, path)),
                None => self.refuse("file names that are not UTF-8", Errno::ILSEQ),
            },
        }
    }

    pub(super) fn rename(&mut self, call: Call) -> Handled {
        let [from_dir, from_at, to_dir, to_at, flags, _] = call.args;
        let flags = flags as c_uint;
        if flags & !RENAME_NOREPLACE == RENAME_WHITEOUT {
            return self.refuse("RENAME_WHITEOUT", Errno::INVAL);
        }
        require(
            matches!(flags, 0 | RENAME_NOREPLACE | RENAME_EXCHANGE),
            Errno::INVAL,
        )?;
        let (old, new) = (
            self.locate_entry(from_dir, from_at)?,
            self.locate_entry(to_dir, to_at)?,
        );
        // The real kernel refuses to cross the border of the data directory.
        let (Some(from), Some(to)) = (old.changeable(), new.changeable()) else {
            return self.give_name_outside(call, &old, &new);
        };
        let is_exchange = flags == RENAME_EXCHANGE;
        let [is_old_dir, is_new_dir] = [&old, &new].map(|place| place.kind() == Some(S_IFDIR));
        let lacks_dir = old.needs_dir && !is_old_dir
            || new.needs_dir && !if is_exchange { is_new_dir } else { is_old_dir };
        // A directory that gets another parent needs its `..` rewritten.
        let is_pinned = from.parent() != to.parent()
            && (is_old_dir && old.check_mode(S_IWUSR).is_err()
                || is_exchange && is_new_dir && new.check_mode(S_IWUSR).is_err());
        if lacks_dir
            || is_pinned
            || old.volume != new.volume
            || flags == RENAME_NOREPLACE && new.status.is_some()
        {
            return Ok(State::Continues);
        }
        let renamed = self.change_name(call, to, |disk| {
            if is_exchange {
                disk.exchange(from, to)
            } else {
                disk.rename(from, to)
            }
        })?;
        self.touch_parent(from)?;
        Ok(renamed)
    }

    pub(super) fn link(&mut self, call: Call) -> Handled {
        let [from_dir, from_at, to_dir, to_at, flags, _] = call.args;
        require(
            flags as c_int & !(AT_SYMLINK_FOLLOW | AT_EMPTY_PATH) == 0,
            Errno::INVAL,
        )?;
        // `AT_EMPTY_PATH` gives `ENOENT`, as for any user but root before Linux 6.10.
        let old = self.locate(from_dir, from_at, flags as c_int & AT_SYMLINK_FOLLOW != 0)?;
        require(old.status.is_some(), Errno::NOENT)?;
        let new = self.locate_entry(to_dir, to_at)?;
        require(new.status.is_none(), Errno::EXIST)?;
        let Some(to) = new.changeable().filter(|_| !new.needs_dir) else {
            return self.give_name_outside(call, &old, &new);
        };
        match (&old.nameless, &old.on_disk) {
            (
                Some(
                    opened @ Opened {
                        file: Some(file), ..
                    },
                ),
                _,
            ) => self.link_nameless(opened, file, to),
            (_, None) => Ok(State::Continues),
            _ if old.volume != new.volume => Ok(State::Continues),
            _ if old.kind() == Some(S_IFLNK) => {
                self.refuse("hard links to symbolic links", Errno::PERM)
            }
            (_, Some(from)) => self.change_name(call, to, |disk| disk.link(from, to)),
        }
    }

    /// The tracer makes the real link, because a machine's `/proc` has only ordinary links. It does
    /// so first, because only the real kernel knows whether the file was created with `O_EXCL`.
    fn link_nameless(&mut self, opened: &Opened, file: &OpenFile, to: &Path) -> Handled {
        self.begin_operation(false)?;
        let real = self.system.data.real(to);
        match rustix::fs::linkat(CWD, opened.path(), CWD, &real, AtFlags::SYMLINK_FOLLOW) {
            Err(Errno::NOENT) => return Err(Errno::NOENT.into()),
            linked => linked.map_err(io::Error::from)?,
        }
        let linked = self.system.data.process.link_file(file, to);
        if self.system.data.process.id(to).is_err() {
            std::fs::remove_file(real)?;
        }
        self.disk_result(linked)?;
        self.touch_parent(to)?;
        SUCCESS
    }

    pub(super) fn touch_parent(&mut self, path: &Path) -> io::Result<()> {
        let dir = self.system.data.process.id(path.parent().unwrap_or(path))?;
        self.touch(dir);
        Ok(())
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
        data.keep_mode(path, &mut self.hardware.attributes)?;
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
                self.touch_parent(path)?;
                self.release_deleted_maps()?;
            }
            _ => {}
        }
        self.disk_result(result).and(SUCCESS)
    }
}
