//! Decodes which paths a held system call would change.
//!
//! Paths are resolved before the kernel does so, which is enough against mistakes. It is no defence
//! against a hostile program.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use libc::{c_int, c_long};

use super::filter::{
    ATTRIBUTE_IOCTLS, OPEN_CHANGES, SYS_FCHMODAT2, SYS_FILE_SETATTR, SYS_REMOVEXATTRAT,
    SYS_SETXATTRAT,
};
use super::{Call, Caller, HERE, NO_FOLLOW, in_modern_form};

/// The kernel follows no more symbolic links in one path.
const LINKS_MAX: usize = 40;

/// The links that lead each process to itself.
const OWN_PROCESS: [&str; 2] = ["/proc/self", "/proc/thread-self"];

/// The devices that keep nothing of what is written to them, and terminals.
pub const DEVICES: [&str; 8] = [
    "/dev/null",
    "/dev/zero",
    "/dev/full",
    "/dev/random",
    "/dev/urandom",
    "/dev/tty",
    "/dev/ptmx",
    TERMINALS,
];
const TERMINALS: &str = "/dev/pts";

/// Reads a symbolic link. Any other file has an empty target, and a missing file has none.
pub type ReadLink<'a> = &'a dyn Fn(&Path) -> Option<PathBuf>;

/// A [`ReadLink`] for real files.
pub fn read_real_link(path: &Path) -> Option<PathBuf> {
    match path.read_link() {
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => Some(PathBuf::new()),
        target => target.ok(),
    }
}

/// What a call does to a path.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Change {
    /// The content of the file, if it exists.
    Modify,
    /// The same as `Modify`, but the file is created if need be.
    Write,
    /// The mode, owner, times or other attributes of the file, if it exists.
    Attributes,
    /// The path is created, unless it exists.
    Create,
    /// A file without a name is created in this directory.
    CreateUnnamed,
    /// The file gets another name.
    Link,
    /// The path is deleted or moved away.
    Remove,
    /// Another file is moved to the path.
    Replace,
}

/// Whether the change ends with the processes: it is to a terminal, a pipe, a file in memory, or the
/// settings of a process.
pub fn keeps_nothing(path: &Path, change: Change) -> bool {
    let is_number = |name: &OsStr| name.to_string_lossy().parse::<u32>().is_ok();
    let in_proc = path.strip_prefix("/proc").ok();
    let is_of_process = in_proc.is_some_and(|rest| rest.iter().next().is_some_and(is_number))
        || path.as_os_str().as_encoded_bytes().starts_with(b"/memfd:");
    match change {
        Change::Modify | Change::Write => {
            is_of_process || DEVICES.iter().any(|device| path.starts_with(device))
        }
        Change::Attributes => is_of_process || path.parent() == Some(TERMINALS.as_ref()),
        _ => false,
    }
}

/// A path as a call names it.
struct Operand {
    path: PathBuf,
    change: Change,
    /// Whether a symbolic link at the last name is followed.
    follows: bool,
}

/// The call may change a file, but the kernel does not let this process see which.
#[derive(Debug)]
pub struct HiddenPath;

/// The paths that a call may change, without symbolic links.
pub fn changes(
    caller: &Caller,
    call: Call,
    read_link: ReadLink<'_>,
) -> Result<Vec<(PathBuf, Change)>, HiddenPath> {
    // What was denied for another purpose does not count.
    let caller = &Caller::new(caller.thread);
    let Call { number, args } = in_modern_form(call);
    let operands = operands(caller, number, args).into_iter().flatten();
    let resolved = operands.filter_map(|operand| {
        let path = resolve(caller, &operand.path, operand.follows, read_link)?;
        Some((path, operand.change))
    });
    let all = Vec::from_iter(resolved);
    // A descriptor whose link could not be read stays a path in `/proc`.
    if all
        .iter()
        .any(|(path, _)| path.starts_with(caller.proc("")))
    {
        caller.look_at_links();
    }
    if caller.is_hidden.get() {
        Err(HiddenPath)
    } else {
        Ok(all)
    }
}

/// The path without symbolic links. `follows`: whether its last name is resolved too.
pub fn resolve(
    caller: &Caller,
    path: &Path,
    follows: bool,
    read_link: ReadLink<'_>,
) -> Option<PathBuf> {
    let mut left = Vec::from_iter(path.iter().rev().map(OsString::from));
    let (mut real, mut links) = (PathBuf::new(), 0);
    while let Some(name) = left.pop() {
        if name == ".." {
            real.pop();
        } else if name != "." {
            real.push(name);
            let target = match () {
                () if left.is_empty() && !follows => None,
                () if OWN_PROCESS.iter().any(|own| real == Path::new(own)) => Some(caller.proc("")),
                () => read_link(&real),
            };
            if let Some(target) = target.filter(|target| !target.as_os_str().is_empty()) {
                links += 1;
                real.pop();
                left.extend(target.iter().rev().map(OsString::from));
            }
        }
        if links > LINKS_MAX {
            return None;
        }
    }
    Some(real)
}

fn operands(caller: &Caller, number: c_long, args: [u64; 6]) -> Option<Vec<Operand>> {
    let at = |dir, name, change, follows| {
        let path = match name {
            0 => caller.descriptor(dir),
            _ => caller.path(dir, name)?,
        };
        Some(Operand {
            // With `AT_EMPTY_PATH`, the path is the descriptor's link in `/proc`.
            follows: follows || path == caller.descriptor(dir),
            path,
            change,
        })
    };
    let entry = |dir, name, change| at(dir, name, change, /* follows */ false);
    let attributes = |dir, name, flags| at(dir, name, Change::Attributes, flags & NO_FOLLOW == 0);
    let open = |dir, name, flags: u64| {
        let has = |flag: c_int| flags as c_int & flag == flag;
        let change = match () {
            () if flags as c_int & OPEN_CHANGES == 0 || has(libc::O_PATH) => return None,
            () if has(libc::O_TMPFILE) => Change::CreateUnnamed,
            () if has(libc::O_CREAT | libc::O_EXCL) => return entry(dir, name, Change::Create),
            () if has(libc::O_CREAT) => Change::Write,
            () => Change::Modify,
        };
        at(dir, name, change, /* follows */ true)
    };
    let operand = match (number, args) {
        (libc::SYS_openat, [dir, name, flags, ..]) => open(dir, name, flags),
        (libc::SYS_openat2, [dir, name, how, ..]) => open(dir, name, caller.word(how)?),
        (libc::SYS_truncate, [name, ..]) => at(HERE, name, Change::Modify, /* follows */ true),
        (libc::SYS_mkdirat | libc::SYS_mknodat, [dir, name, ..])
        | (libc::SYS_symlinkat, [_, dir, name, ..]) => entry(dir, name, Change::Create),
        (libc::SYS_bind, [_, address, len, ..]) => Some(Operand {
            path: socket_path(caller, address, len)?,
            change: Change::Create,
            follows: false,
        }),
        (libc::SYS_unlinkat, [dir, name, ..]) => entry(dir, name, Change::Remove),
        (libc::SYS_linkat, [from_dir, from, to_dir, to, flags, _]) => {
            let follows = flags as c_int & libc::AT_SYMLINK_FOLLOW != 0;
            let from = at(from_dir, from, Change::Link, follows)?;
            return Some(vec![from, entry(to_dir, to, Change::Create)?]);
        }
        (libc::SYS_renameat2, [from_dir, from, to_dir, to, ..]) => {
            let from = entry(from_dir, from, Change::Remove)?;
            return Some(vec![from, entry(to_dir, to, Change::Replace)?]);
        }
        (
            libc::SYS_fchmod | libc::SYS_fchown | libc::SYS_fsetxattr | libc::SYS_fremovexattr,
            [file, ..],
        ) => attributes(file, 0, 0),
        (libc::SYS_ioctl, [file, request, ..]) if ATTRIBUTE_IOCTLS.contains(&(request as _)) => {
            attributes(file, 0, 0)
        }
        (libc::SYS_removexattr, [name, ..]) => attributes(HERE, name, 0),
        (libc::SYS_lremovexattr, [name, ..]) => attributes(HERE, name, NO_FOLLOW),
        (libc::SYS_fchmodat, [dir, name, ..]) => attributes(dir, name, 0),
        #[cfg(target_arch = "x86_64")]
        (libc::SYS_futimesat, [dir, name, ..]) => attributes(dir, name, 0),
        (SYS_FCHMODAT2 | libc::SYS_utimensat, [dir, name, _, flags, ..])
        | (SYS_SETXATTRAT | SYS_REMOVEXATTRAT, [dir, name, flags, ..])
        | (libc::SYS_fchownat | SYS_FILE_SETATTR, [dir, name, _, _, flags, _]) => {
            attributes(dir, name, flags)
        }
        _ => None,
    };
    Some(vec![operand?])
}

/// The file that `bind` creates for this address, if it is that of a Unix socket with a path.
fn socket_path(caller: &Caller, address: u64, len: u64) -> Option<PathBuf> {
    let mut bytes = vec![0; (len as usize).min(size_of::<libc::sockaddr_un>())];
    caller.read(address, &mut bytes)?;
    let path = bytes.strip_prefix(&(libc::AF_UNIX as u16).to_ne_bytes())?;
    let path = path.split(|byte| *byte == 0).next()?;
    let path = Path::new(OsStr::from_bytes(path));
    (!path.as_os_str().is_empty()).then(|| caller.resolve(caller.descriptor(HERE), path))
}
