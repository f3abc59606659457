//! Collects the *inputs* of a search's checks: the real paths that they look up. A verdict holds for a
//! later search only if those are unchanged.
//!
//! Opened files are not enough. Python only looks at the times of a module that it has compiled
//! before, and a path that is missing today may hide a library tomorrow.

#![allow(clippy::disallowed_methods)] // Real programs, real files.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use afterimage_syscalls::filter::{OPEN_CHANGES, UNHELD};
use afterimage_syscalls::seccomp::Only;
use afterimage_syscalls::{Call, Caller, HERE, in_modern_form};
use libc::{AT_EMPTY_PATH, c_int, c_long};

use crate::lock;

/// The calls that look up a path.
pub(crate) const LOOKUPS: &[(c_long, Only)] = &[
    (libc::SYS_openat, Only::Unmarked(UNHELD)),
    (libc::SYS_newfstatat, Only::NoneOf(3, AT_EMPTY_PATH)),
    (libc::SYS_statx, Only::NoneOf(2, AT_EMPTY_PATH)),
    (libc::SYS_faccessat, Only::Always),
    (libc::SYS_faccessat2, Only::Always),
    (libc::SYS_execve, Only::Always),
    (libc::SYS_execveat, Only::Always),
    #[cfg(target_arch = "x86_64")]
    (libc::SYS_open, Only::Always),
    #[cfg(target_arch = "x86_64")]
    (libc::SYS_stat, Only::Always),
    #[cfg(target_arch = "x86_64")]
    (libc::SYS_lstat, Only::Always),
    #[cfg(target_arch = "x86_64")]
    (libc::SYS_access, Only::Always),
];

/// Whether the call looks up a path, and can change nothing.
pub(crate) fn is_mere_lookup(call: Call) -> bool {
    let Call { number, args } = in_modern_form(call);
    match number {
        libc::SYS_openat => args[2] as c_int & OPEN_CHANGES == 0,
        _ => LOOKUPS.iter().any(|(lookup, _)| *lookup == number),
    }
}

#[derive(Debug, Default)]
pub struct Inputs(Mutex<Seen>);

#[derive(Debug, Default)]
struct Seen {
    paths: BTreeMap<PathBuf, Input>,
    /// The lookups that are in `paths`, as they were spelled, and whether they may list. Each check
    /// repeats them, and bytes compare much faster than paths.
    noted: BTreeSet<(OsString, bool)>,
    /// The paths that checks have written, without symbolic links.
    written: BTreeSet<PathBuf>,
    /// The thread of the last call, unless that call may have started another program.
    last_thread: Option<u32>,
    has_unseen_calls: bool,
}

/// A path as it was when a check first looked it up.
#[derive(Debug, Clone)]
pub struct Input {
    version: Version,
    /// The entries of a directory that a check has opened.
    pub names: Option<BTreeSet<OsString>>,
}

#[derive(Debug, Clone, PartialEq)]
enum Version {
    Absent,
    File { inode: u64, changed: (i64, i64) },
    Other,
}

impl Version {
    fn of(path: &Path) -> Version {
        match fs::metadata(path) {
            Ok(file) if file.is_file() => Version::File {
                inode: file.ino(),
                changed: (file.ctime(), file.ctime_nsec()),
            },
            Ok(_) => Version::Other,
            Err(_) => Version::Absent,
        }
    }
}

impl Input {
    pub fn is_still_at(&self, path: &Path) -> bool {
        self.version == Version::of(path)
    }
}

impl Inputs {
    /// `None` if a process has hidden its calls.
    pub fn all(&self) -> Option<BTreeMap<PathBuf, Input>> {
        let seen = lock(&self.0);
        (!seen.has_unseen_calls).then(|| seen.paths.clone())
    }

    /// Whether a check has written this path, such as its log or a build cache.
    pub fn is_written(&self, path: &Path) -> bool {
        let real = path.canonicalize().unwrap_or_else(|_| path.to_owned());
        lock(&self.0).written.contains(&real)
    }

    pub(crate) fn note_written(&self, path: &Path) {
        lock(&self.0).written.insert(path.to_owned());
    }

    /// Call this before the call runs. `own`: the test's own directories, which hold no inputs.
    pub(crate) fn note_call(&self, caller: &Caller, call: Call, own: &[PathBuf]) {
        let Call { number, args } = in_modern_form(call);
        let (dir, name) = match number {
            libc::SYS_execve => (HERE, args[0]),
            #[cfg(target_arch = "x86_64")]
            libc::SYS_stat | libc::SYS_lstat | libc::SYS_access => (HERE, args[0]),
            libc::SYS_openat2 => (args[0], args[1]),
            _ if LOOKUPS.iter().any(|(lookup, _)| *lookup == number) => (args[0], args[1]),
            _ => return,
        };
        let may_list = number == libc::SYS_openat2
            || number == libc::SYS_openat
                && args[2] as c_int & (libc::O_ACCMODE | libc::O_PATH) == 0;
        let path = caller.string(name).and_then(|name| {
            if name.is_absolute() {
                return Some(name);
            }
            Some(caller.descriptor(dir).read_link().ok()?.join(name))
        });
        let mut seen = lock(&self.0);
        seen.has_unseen_calls |= caller.is_hidden.get();
        // The kernel opens the interpreter of a script without a call.
        if seen.last_thread != Some(caller.thread)
            && let Ok(program) = caller.proc("exe").read_link()
        {
            seen.add(program, /* may_list */ false, own);
        }
        let is_exec = matches!(number, libc::SYS_execve | libc::SYS_execveat);
        seen.last_thread = (!is_exec).then_some(caller.thread);
        if let Some(path) = path {
            seen.add(path, may_list, own);
        }
    }
}

impl Seen {
    fn add(&mut self, path: PathBuf, may_list: bool, own: &[PathBuf]) {
        let lookup = (path.into_os_string(), may_list);
        if self.noted.contains(&lookup) {
            return;
        }
        let path = PathBuf::from(&lookup.0);
        let is_of_kernel = ["/proc", "/sys", "/dev"]
            .iter()
            .any(|dir| path.starts_with(dir))
            && !path.starts_with("/dev/shm");
        // A pipe or a socket has no absolute path.
        if is_of_kernel || !path.is_absolute() || own.iter().any(|dir| path.starts_with(dir)) {
            return;
        }
        let input = self.paths.entry(path.clone()).or_insert_with(|| Input {
            version: Version::of(&path),
            names: None,
        });
        if may_list && input.version == Version::Other && input.names.is_none() {
            let entries = fs::read_dir(&path).ok();
            input.names =
                entries.map(|entries| entries.flatten().map(|entry| entry.file_name()).collect());
        }
        // A directory that can't be listed now may be readable later.
        if !may_list || input.version != Version::Other || input.names.is_some() {
            self.noted.insert(lookup);
        }
    }
}
