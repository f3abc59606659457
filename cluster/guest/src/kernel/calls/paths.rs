//! Finds out where a program's path leads.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use afterimage_syscalls::Call;
use libc::*;
use rustix::fs::{AtFlags, Stat};
use rustix::io::{Errno, retry_on_intr};

use super::files::Opened;
use super::{CallError, Handled, require};
use crate::data_dir::own_path;
use crate::kernel::{Kernel, State};
use crate::objects::ObjectId;
use crate::sandbox::is_for_assertions;

const LINKS_MAX: usize = 40;

/// What a lookup does with a symbolic link at the end of a path.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LastLink {
    Followed,
    FollowedBeforeSlash,
    /// The call creates, removes or renames the directory entry itself.
    Kept,
}

/// Where a path leads.
#[derive(Default)]
pub(super) struct Place {
    /// `None`: its directory has no such entry.
    pub status: Option<Stat>,
    /// Its path on the simulated disk.
    pub on_disk: Option<PathBuf>,
    pub may_change_dir: bool,
    /// Which of a container's volumes has it. Each is a mount of its own.
    pub volume: Option<usize>,
    /// The path ends with a slash.
    pub needs_dir: bool,
    /// For a path like `/dev/stderr`.
    pub object: Option<ObjectId>,
    /// For a path like `/proc/self/fd/3`, if that is a file of the data directory without a name.
    pub nameless: Option<Opened>,
    /// Its path without links, if it is in a container's writable layer.
    pub in_layer: Option<PathBuf>,
    /// The path leads to or through an entry for assertions.
    pub is_for_assertions: bool,
}

impl Place {
    pub fn kind(&self) -> Option<mode_t> {
        self.status.map(|status| status.st_mode & S_IFMT)
    }

    /// The mode decides, because the tracer may be root, which a program never is.
    pub fn check_mode(&self, rights: mode_t) -> Result<(), Errno> {
        require(
            self.status
                .is_some_and(|status| status.st_mode & rights == rights),
            Errno::ACCESS,
        )
    }

    /// Like `on_disk`, but `None` also if the real kernel will refuse to change the directory.
    pub fn changeable(&self) -> Option<&Path> {
        self.on_disk.as_deref().filter(|_| self.may_change_dir)
    }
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
        self.follow_for_real(AT_FDCWD as u64, call.args[0])
    }

    /// Like `use_path`, for a call whose path follows a directory.
    pub(super) fn use_path_at(&mut self, call: Call) -> Handled {
        self.follow_for_real(call.args[0], call.args[1])
    }

    /// Lets the real kernel follow a path, once what it names in `/proc` is up to date.
    fn follow_for_real(&mut self, dir: u64, name_at: u64) -> Handled {
        let mut path = self.memory().path(name_at)?;
        // The real kernel reports a bad descriptor.
        if path.is_relative()
            && let Ok(dir) = fs::read_link(self.real_file(dir))
        {
            path = dir.join(path);
        }
        self.prepare_or_refuse(&path)?;
        Ok(State::Continues)
    }

    /// The call goes on in either case, and finds no file if that is refused.
    fn prepare_or_refuse(&mut self, path: &Path) -> io::Result<()> {
        self.prepare_path(path)?;
        if let Some(name) = self.missing_proc_file(path) {
            self.report_refusal(&name);
        }
        Ok(())
    }

    /// `path` is in the data directory, and has no symbolic links.
    pub(super) fn on_disk(&mut self, path: &Path) -> Handled<PathBuf> {
        let inner = self.system.sandbox.on_disk(path)?;
        match inner.to_str() {
            None => self.refuse("file names that are not UTF-8", Errno::ILSEQ),
            Some("") => Ok(".".into()),
            Some(_) => Ok(inner),
        }
    }

    pub(super) fn locate(&mut self, dir: u64, name_at: u64, follows: bool) -> Handled<Place> {
        let last_link = if follows {
            LastLink::Followed
        } else {
            LastLink::FollowedBeforeSlash
        };
        self.look_up(dir, name_at, last_link)
    }

    pub(super) fn locate_entry(&mut self, dir: u64, name_at: u64) -> Handled<Place> {
        let place = self.look_up(dir, name_at, LastLink::Kept)?;
        if place.is_for_assertions {
            self.follow_assertion_entry()?;
        }
        Ok(place)
    }

    /// What a path like `/proc/self/fd/3` leads to, if no other path does.
    fn unnamed_place(&mut self, path: &Path) -> Handled<Option<Place>> {
        let mut place = Place {
            object: self.object_at(path),
            ..Place::default()
        };
        let (parent, name) = split(path);
        if ["/proc/self/fd", "/dev/fd"]
            .map(Path::new)
            .contains(&parent)
            && let Ok(descriptor) = name.to_string_lossy().parse()
            && self.data_file(descriptor).is_some()
        {
            let opened = self.opened(descriptor)?;
            if opened.real.metadata()?.nlink() == 0 {
                place.status = Some(rustix::fs::fstat(&opened.real).map_err(io::Error::from)?);
                place.nameless = Some(opened);
            }
        }
        Ok((place.object.is_some() || place.nameless.is_some()).then_some(place))
    }

    fn look_up(&mut self, dir: u64, name_at: u64, last_link: LastLink) -> Handled<Place> {
        let follows = last_link == LastLink::Followed;
        let mut path = self.memory().path(name_at)?;
        if path.as_os_str().is_empty() {
            return Err(Errno::NOENT.into());
        }
        if path.is_relative() {
            require(self.object(dir).is_none(), Errno::NOTDIR)?;
            path = fs::read_link(self.real_file(dir))
                .map_err(|_| Errno::BADF)?
                .join(path);
        }
        let mut has_met_assertions = false;
        for _ in 0..LINKS_MAX {
            let (parent, name) = split(&path);
            if follows && let Some(place) = self.unnamed_place(&path)? {
                return Ok(Place {
                    is_for_assertions: has_met_assertions,
                    ..place
                });
            }
            self.prepare_or_refuse(&path)?;
            let dir = self.system.sandbox.open_dir(parent).map_err(lookup_error)?;
            let status =
                match retry_on_intr(|| rustix::fs::statat(&dir, name, AtFlags::SYMLINK_NOFOLLOW)) {
                    Err(Errno::NOENT) => None,
                    status => Some(status.map_err(lookup_error)?),
                };
            let whole = fs::read_link(own_path(&dir))?.join(name);
            has_met_assertions |= is_for_assertions(&path) || is_for_assertions(&whole);
            let ends_with_slash = path.as_os_str().as_bytes().ends_with(b"/");
            let mut place = Place {
                status,
                needs_dir: ends_with_slash,
                is_for_assertions: has_met_assertions,
                ..Place::default()
            };
            let needs_dir = ends_with_slash && last_link != LastLink::Kept;
            if needs_dir && place.kind() == Some(S_IFREG) {
                return Err(Errno::NOTDIR.into());
            }
            if (follows || needs_dir) && place.kind() == Some(S_IFLNK) {
                path = parent.join(fs::read_link(own_path(&dir).join(name))?);
                if needs_dir {
                    path.as_mut_os_string().push("/");
                }
                continue;
            }
            let of_dir = retry_on_intr(|| rustix::fs::fstat(&dir)).map_err(lookup_error)?;
            if name != "." && of_dir.st_dev == self.system.data.device {
                place.on_disk = Some(self.on_disk(&whole)?);
                place.volume = self.system.sandbox.volume_of(&whole);
                place.may_change_dir = !of_dir.st_mode & (S_IWUSR | S_IXUSR) == 0;
            } else if name != "." && self.system.sandbox.is_layer_device(of_dir.st_dev) {
                place.in_layer = Some(whole);
            }
            return Ok(place);
        }
        Err(Errno::LOOP.into())
    }
}
