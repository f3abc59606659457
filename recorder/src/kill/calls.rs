//! Predicts what a system call will do to the files below the watched directory. `tracer.rs` calls
//! `action` before the call runs, so that it can kill the program right before an operation.
//! Calls must be counted and refused as in a recording, whose operation numbers the user passes.
//!
//! The `u64` arguments are raw registers: a `file` or `dir` is a descriptor, a `name` the address
//! of a path. `self.file` and `self.name` (`caller.rs`) only look them up in the traced process.
//! Outside the directory, `self.file` is `None`, and a name has `is_watched == false`.

use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use libc::c_int;
use rustix::io::Errno;

use super::caller::{Caller, Name};
use super::ptrace::Call;

/// What to do with a system call.
pub(super) enum Action {
    /// Let it run. The call changes nothing below the directory.
    Ignore,
    /// Count it if it succeeds.
    Count(Operation),
    /// Make it fail with this error. The recorded directory does not support the call.
    Refuse(Errno),
}

/// A call that is expected to change files.
pub(super) struct Operation {
    /// What the call does, one text for each operation that it counts as.
    pub steps: Vec<String>,
    /// The call returns the number of bytes written, so a result of 0 means that it did nothing.
    writes: bool,
    /// The call may wait for another thread, so the tracer must let other operations run meanwhile.
    pub may_wait: bool,
}

impl Operation {
    pub fn took_effect(&self, result: i64) -> bool {
        result > 0 || (result == 0 && !self.writes)
    }
}

/// Counts a call as the one operation that `step` describes.
fn count(step: String) -> Action {
    Action::Count(Operation {
        steps: vec![step],
        writes: false,
        may_wait: false,
    })
}

const NO_FLAGS: u64 = 0;
// Requests of `ioctl`: two that clone a file's blocks, and two that read a terminal's settings.
const FICLONE: u64 = 0x4004_9409;
const FICLONERANGE: u64 = 0x4020_940d;
const TCGETS: u64 = 0x5401;
const TCGETS2: u64 = 0x802c_542a;

impl Caller<'_> {
    pub fn action(&self, call: Call) -> Action {
        self.predict(in_modern_form(call)).unwrap_or(Action::Ignore)
    }

    /// `None`: the call is going to fail, or changes nothing below the directory.
    fn predict(&self, Call { number, args }: Call) -> Option<Action> {
        Some(match (number, args) {
            (libc::SYS_write | libc::SYS_pwrite64, [_, _, 0, ..]) => Action::Ignore,
            (libc::SYS_write | libc::SYS_pwrite64, [file, ..]) => self.write(file, NO_FLAGS)?,
            (libc::SYS_writev | libc::SYS_pwritev, [file, ..]) => self.write(file, NO_FLAGS)?,
            (libc::SYS_pwritev2, [file, .., flags]) => self.write(file, flags)?,
            (libc::SYS_copy_file_range | libc::SYS_splice, [from, offset, to, _, len, _])
            | (libc::SYS_sendfile, [to, from, offset, len, ..]) => {
                self.copy(from, offset, to, len)?
            }
            (libc::SYS_ftruncate, [file, len, ..]) => {
                let file = self.file(file).filter(|file| file.metadata.len() != len)?;
                count(format!("set the length of {} to {len}", file.shown))
            }
            (libc::SYS_truncate, [name, len, ..]) => {
                self.set_len(&self.name(libc::AT_FDCWD as u64, name)?.path, len)?
            }
            (libc::SYS_fallocate, [file, ..]) => {
                count(format!("allocate space in {}", self.file(file)?.shown))
            }
            (libc::SYS_fsync | libc::SYS_fdatasync, [file, ..]) => {
                count(format!("sync {}", self.file(file)?.shown))
            }
            (libc::SYS_sync_file_range, [file, ..]) => {
                count(format!("begin to write {} back", self.file(file)?.shown))
            }
            (libc::SYS_syncfs, [file, ..]) if self.file(file).is_none() => Action::Ignore,
            (libc::SYS_syncfs | libc::SYS_sync, _) => count("sync all files".to_owned()),
            (libc::SYS_msync, [address, len, flags, ..]) => self.sync_maps(address, len, flags)?,
            (libc::SYS_openat, [dir, name, flags, ..]) => self.open_name(dir, name, flags)?,
            (libc::SYS_openat2, [dir, name, how, ..]) => {
                self.open_name(dir, name, self.word(how)?)?
            }
            (libc::SYS_renameat2, [from_dir, from, to_dir, to, flags, _]) => {
                Self::rename(&self.name(from_dir, from)?, &self.name(to_dir, to)?, flags)?
            }
            (libc::SYS_linkat, [from_dir, from, to_dir, to, ..]) => {
                self.link(from_dir, from, &self.name(to_dir, to)?)?
            }
            (libc::SYS_symlinkat, [_, dir, name, ..]) => self.create("create link", dir, name)?,
            (libc::SYS_mkdirat, [dir, name, ..]) => self.create("create directory", dir, name)?,
            (libc::SYS_mknodat, [dir, name, ..]) => self.create("create", dir, name)?,
            (libc::SYS_bind, [_, address, len, ..]) => self.bind(address, len)?,
            (libc::SYS_unlinkat, [dir, name, flags, ..]) => self.remove(dir, name, flags)?,
            (libc::SYS_ioctl, [file, FICLONE | FICLONERANGE, ..]) => {
                self.file(file)?;
                Action::Refuse(Errno::OPNOTSUPP)
            }
            // The program asks whether its output is a terminal. If the answer were yes, many
            // programs would print in colours.
            (libc::SYS_ioctl, [file, TCGETS | TCGETS2, ..]) if self.is_output(file) => {
                Action::Refuse(Errno::NOTTY)
            }
            // Asynchronous I/O would bypass the tracer.
            (libc::SYS_io_uring_setup | libc::SYS_io_setup, _) => Action::Refuse(Errno::NOSYS),
            _ => Action::Ignore,
        })
    }

    /// `flags`: as for `pwritev2`.
    fn write(&self, file: u64, flags: u64) -> Option<Action> {
        let file = self.file(file).filter(|file| file.metadata.is_file())?;
        let mut steps = vec![format!("write {}", file.shown)];
        if file.syncs || flags as c_int & (libc::RWF_DSYNC | libc::RWF_SYNC) != 0 {
            steps.push(format!("sync {}", file.shown));
        }
        Some(Action::Count(Operation {
            steps,
            writes: true,
            may_wait: false,
        }))
    }

    /// `offset` points to the offset in the source. Null means the source's own position.
    fn copy(&self, from: u64, offset: u64, to: u64, len: u64) -> Option<Action> {
        let source = self.descriptor(from).ok()?;
        let position = match offset {
            0 => source.position,
            at => self.word(at)?,
        };
        let at_end = source.metadata.is_file() && position >= source.metadata.len();
        let Action::Count(mut operation) = self.write(to, NO_FLAGS)? else {
            return None;
        };
        operation.may_wait = !source.metadata.is_file();
        (len > 0 && !at_end).then_some(Action::Count(operation))
    }

    fn open_name(&self, dir: u64, name: u64, flags: u64) -> Option<Action> {
        let name = self.name(dir, name)?;
        let has = |flag: c_int| flags as c_int & flag == flag;
        if has(libc::O_TMPFILE) {
            let dir = self.relative_path(&name.path.canonicalize().ok()?)?;
            return Some(count(format!("create a file without a name in {dir}")));
        }
        match fs::metadata(&name.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let creates = has(libc::O_CREAT) && name.is_watched;
                creates.then(|| count(format!("create {}", name.shown)))
            }
            Ok(_) if has(libc::O_CREAT | libc::O_EXCL) || !has(libc::O_TRUNC) => None,
            _ => self.set_len(&name.path, 0),
        }
    }

    fn set_len(&self, path: &Path, len: u64) -> Option<Action> {
        let metadata = fs::metadata(path).ok()?;
        if !metadata.is_file() || metadata.len() == len {
            return None;
        }
        let shown = self.relative_path(&path.canonicalize().ok()?)?;
        Some(count(format!("set the length of {shown} to {len}")))
    }

    fn create(&self, how: &str, dir: u64, name: u64) -> Option<Action> {
        let name = self.name(dir, name)?;
        let creates = name.is_watched && !exists(&name.path);
        creates.then(|| count(format!("{how} {}", name.shown)))
    }

    fn rename(from: &Name, to: &Name, flags: u64) -> Option<Action> {
        // During a recording, the directory is a separate filesystem.
        if from.is_watched != to.is_watched {
            return Some(Action::Refuse(Errno::XDEV));
        }
        let source = fs::symlink_metadata(&from.path).ok()?;
        let exchanges = flags as u32 & libc::RENAME_EXCHANGE != 0;
        match fs::symlink_metadata(&to.path) {
            // Both names belong to the same file: they stay as they are.
            Ok(target) if (target.dev(), target.ino()) == (source.dev(), source.ino()) => {
                return None;
            }
            Ok(_) if flags as u32 & libc::RENAME_NOREPLACE != 0 => return None,
            Ok(target) if !exchanges && target.is_dir() != source.is_dir() => return None,
            Ok(_) if !exchanges && has_files(&to.path) => return None,
            Err(_) if exchanges => return None,
            _ => {}
        }
        let arrow = if exchanges { "<->" } else { "->" };
        let renames = from.is_watched;
        renames.then(|| count(format!("rename {} {arrow} {}", from.shown, to.shown)))
    }

    fn link(&self, from_dir: u64, from: u64, to: &Name) -> Option<Action> {
        if exists(&to.path) {
            return None;
        }
        let source = self.string(from)?;
        // The source is an open file, which may have no name yet.
        if source.as_os_str().is_empty() || source.starts_with("/proc") {
            return to.is_watched.then(|| count(format!("link {}", to.shown)));
        }
        let from = self.name(from_dir, from)?;
        if from.is_watched != to.is_watched {
            return Some(Action::Refuse(Errno::XDEV));
        }
        let links = to.is_watched && exists(&from.path);
        links.then(|| count(format!("link {} -> {}", from.shown, to.shown)))
    }

    fn remove(&self, dir: u64, name: u64, flags: u64) -> Option<Action> {
        let is_dir = flags as c_int & libc::AT_REMOVEDIR != 0;
        let name = self.name(dir, name)?;
        let metadata = fs::symlink_metadata(&name.path).ok()?;
        if !name.is_watched || metadata.is_dir() != is_dir || has_files(&name.path) {
            return None;
        }
        let how = if is_dir { "remove directory" } else { "delete" };
        Some(count(format!("{how} {}", name.shown)))
    }

    /// Binding a Unix socket creates a file. `address`: two bytes of family, then the path.
    fn bind(&self, address: u64, len: u64) -> Option<Action> {
        const LEN_MAX: usize = size_of::<libc::sockaddr_un>();
        let len = usize::try_from(len).ok()?.min(LEN_MAX);
        let mut bytes = [0; LEN_MAX];
        self.memory(address, &mut bytes[..len]).ok()?;
        let (kind, path) = bytes[..len].split_first_chunk()?;
        let path = path.split(|byte| *byte == 0).next()?;
        if u16::from_ne_bytes(*kind) != libc::AF_UNIX as u16 || path.is_empty() {
            return None;
        }
        let path = Path::new(std::ffi::OsStr::from_bytes(path));
        let name = self.find_name(libc::AT_FDCWD as u64, path)?;
        let creates = name.is_watched && !exists(&name.path);
        creates.then(|| count(format!("create socket {}", name.shown)))
    }

    /// Each shared map of a file in the range is synced separately.
    fn sync_maps(&self, from: u64, len: u64, flags: u64) -> Option<Action> {
        if flags as c_int & libc::MS_SYNC == 0 {
            return None;
        }
        let maps = fs::read_to_string(self.proc("maps")).ok()?;
        let to = from.saturating_add(len);
        let steps = maps.lines().filter_map(|line| {
            // A line is `START-END MODE OFFSET DEVICE INODE PATH`.
            let mut words = line.splitn(6, ' ');
            let (start, end) = words.next()?.split_once('-')?;
            let start = u64::from_str_radix(start, 16).ok()?;
            let end = u64::from_str_radix(end, 16).ok()?;
            let is_shared = words.next()?.ends_with('s');
            let file = Path::new(words.nth(3)?.trim_start());
            let shown = self.relative_path(file)?;
            (is_shared && start < to && from < end).then(|| format!("sync {shown}"))
        });
        let steps: Vec<_> = steps.collect();
        (!steps.is_empty()).then_some(Action::Count(Operation {
            steps,
            writes: false,
            may_wait: false,
        }))
    }
}

fn exists(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok()
}

fn has_files(path: &Path) -> bool {
    !path.is_symlink() && fs::read_dir(path).is_ok_and(|mut files| files.next().is_some())
}

/// Replaces older calls by newer ones that do the same and more.
#[cfg(target_arch = "x86_64")]
fn in_modern_form(call: Call) -> Call {
    const HERE: u64 = libc::AT_FDCWD as u64;
    const CREATE: u64 = (libc::O_CREAT | libc::O_WRONLY | libc::O_TRUNC) as u64;
    const DIRECTORY: u64 = libc::AT_REMOVEDIR as u64;
    let [a, b, c, d, ..] = call.args;
    let (number, args) = match call.number {
        libc::SYS_open => (libc::SYS_openat, [HERE, a, b, c, 0, 0]),
        libc::SYS_creat => (libc::SYS_openat, [HERE, a, CREATE, b, 0, 0]),
        libc::SYS_rename => (libc::SYS_renameat2, [HERE, a, HERE, b, 0, 0]),
        libc::SYS_renameat => (libc::SYS_renameat2, [a, b, c, d, 0, 0]),
        libc::SYS_link => (libc::SYS_linkat, [HERE, a, HERE, b, 0, 0]),
        libc::SYS_symlink => (libc::SYS_symlinkat, [a, HERE, b, 0, 0, 0]),
        libc::SYS_mkdir => (libc::SYS_mkdirat, [HERE, a, b, 0, 0, 0]),
        libc::SYS_mknod => (libc::SYS_mknodat, [HERE, a, b, c, 0, 0]),
        libc::SYS_unlink => (libc::SYS_unlinkat, [HERE, a, 0, 0, 0, 0]),
        libc::SYS_rmdir => (libc::SYS_unlinkat, [HERE, a, DIRECTORY, 0, 0, 0]),
        _ => return call,
    };
    Call { number, args }
}

#[cfg(not(target_arch = "x86_64"))]
fn in_modern_form(mut call: Call) -> Call {
    if call.number == libc::SYS_renameat {
        call = Call {
            number: libc::SYS_renameat2,
            args: [call.args[0], call.args[1], call.args[2], call.args[3], 0, 0],
        };
    }
    call
}
