//! Landlock, with which the kernel refuses a process every write outside of some paths, and since
//! Linux 6.12 every signal to a process that is not under the same rules.
//!
//! The rules are applied between `fork` and `exec`, in the namespaces of the command, so only
//! [`Rules::new`] and [`Rules::allow`] allocate.
#![allow(unsafe_code)]
#![deny(clippy::undocumented_unsafe_blocks)]

use std::ffi::CString;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use rustix::fs::{FileType, Mode, OFlags, fstat, open};
use rustix::io::Errno;

use crate::sys::checked;

// From `linux/landlock.h`.
const CREATE_RULESET_VERSION: u32 = 1;
const RULE_PATH_BENEATH: u32 = 1;
const WRITE_FILE: u64 = 1 << 1;
/// `REMOVE_DIR`, `REMOVE_FILE`, the seven `MAKE_*`, and `REFER`.
const CHANGE_ENTRIES: u64 = (1 << 14) - (1 << 4);
const TRUNCATE: u64 = 1 << 14;
const SCOPE_SIGNAL: u64 = 1 << 1;

/// The first version refuses every rename from one directory to another.
const VERSION_MIN: i64 = 2;
const VERSION_WITH_TRUNCATE: i64 = 3;
const VERSION_WITH_SCOPES: i64 = 6;

/// `struct landlock_ruleset_attr`. An older kernel accepts the fields that it lacks if they are zero.
#[repr(C)]
struct Attributes {
    files: u64,
    network: u64,
    scopes: u64,
}

/// `struct landlock_path_beneath_attr`.
#[repr(C, packed)]
struct PathBeneath {
    allowed: u64,
    parent: RawFd,
}

/// What may be changed at or below a path.
#[derive(Clone, Copy, PartialEq)]
pub enum Grant {
    All,
    /// Existing files may be written to, but no directory entry may change.
    Contents,
}

#[derive(Clone)]
pub struct Rules {
    /// The rights that are refused unless a rule grants them.
    handled: u64,
    scopes: u64,
    paths: Vec<(CString, Grant)>,
}

/// Rules that the kernel has accepted.
pub struct Ruleset(OwnedFd);

impl Rules {
    /// Rules that allow no change. Fails if this kernel can't enforce them.
    pub fn new() -> io::Result<Rules> {
        let (create, none) = (libc::SYS_landlock_create_ruleset, std::ptr::null::<u64>());
        // SAFETY: with this flag, the kernel reads no memory.
        let version =
            checked(unsafe { libc::syscall(create, none, 0_usize, CREATE_RULESET_VERSION) })?;
        if version < VERSION_MIN {
            return Err(io::Error::other("the kernel has only its first version"));
        }
        let has_truncate = version >= VERSION_WITH_TRUNCATE;
        let truncate = if has_truncate { TRUNCATE } else { 0 };
        let has_scopes = version >= VERSION_WITH_SCOPES;
        Ok(Rules {
            handled: WRITE_FILE | CHANGE_ENTRIES | truncate,
            scopes: if has_scopes { SCOPE_SIGNAL } else { 0 },
            paths: Vec::new(),
        })
    }

    pub fn allow(&mut self, path: &Path, grant: Grant) -> io::Result<()> {
        let path = CString::new(path.as_os_str().as_bytes())?;
        self.paths.push((path, grant));
        Ok(())
    }

    /// Looks the paths up. A rule belongs to the file that it finds, and a missing path gets none.
    pub fn ruleset(&self) -> io::Result<Ruleset> {
        let attributes = Attributes {
            files: self.handled,
            network: 0,
            scopes: self.scopes,
        };
        let (create, len) = (libc::SYS_landlock_create_ruleset, size_of::<Attributes>());
        // SAFETY: the kernel reads only `attributes`, and the new descriptor has no other owner.
        let ruleset = unsafe {
            let created = checked(libc::syscall(create, &raw const attributes, len, 0_u32))?;
            OwnedFd::from_raw_fd(created as RawFd)
        };
        for (path, grant) in &self.paths {
            let file = match open(&**path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty()) {
                Err(Errno::NOENT) => continue,
                file => file?,
            };
            let is_dir = FileType::from_raw_mode(fstat(&file)?.st_mode).is_dir();
            let rule = PathBeneath {
                allowed: match grant {
                    Grant::All if is_dir => self.handled,
                    _ => self.handled & !CHANGE_ENTRIES,
                },
                parent: file.as_raw_fd(),
            };
            let (add, to) = (libc::SYS_landlock_add_rule, ruleset.as_raw_fd());
            // SAFETY: the kernel reads only `rule`.
            checked(unsafe { libc::syscall(add, to, RULE_PATH_BENEATH, &raw const rule, 0_u32) })?;
        }
        Ok(Ruleset(ruleset))
    }
}

impl Ruleset {
    /// Restricts this thread and all that it starts.
    pub fn enforce(&self) -> io::Result<()> {
        afterimage_syscalls::privileges::give_up_the_machine()?;
        let (restrict, ruleset) = (libc::SYS_landlock_restrict_self, self.0.as_raw_fd());
        // SAFETY: no pointer is passed.
        checked(unsafe { libc::syscall(restrict, ruleset, 0_u32) }).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::CommandExt;
    use std::process::{Command, Stdio};

    use afterimage_prerequisites::require;

    use super::*;

    #[test]
    fn the_kernel_permits_signals_only_within_the_rules() {
        let rules = require!(Rules::new());
        let has_scope = rules.scopes != 0;
        let mut shell = Command::new("sh");
        shell.args(["-c", "sh -c 'kill -0 $PPID' || exit 2; kill -0 $PPID"]);
        // SAFETY: the closure only makes system calls.
        unsafe { shell.pre_exec(move || rules.ruleset()?.enforce()) };
        let status = shell.output().unwrap().status;
        assert_eq!(status.code(), Some(has_scope.into()));
    }

    /// No listener answers here, so each refusal is the kernel's own.
    #[test]
    fn the_kernel_permits_changes_only_below_an_allowed_path() {
        let mut rules = require!(Rules::new());
        let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [allowed, other] = dirs.each_ref().map(|dir| dir.path());
        rules.allow(allowed, Grant::All).unwrap();
        let succeeds = |dir: &Path, script: &str, rules: Option<Rules>| {
            let mut shell = Command::new("sh");
            shell
                .args(["-c", script])
                .current_dir(dir)
                .stderr(Stdio::null());
            if let Some(rules) = rules {
                // SAFETY: the closure only makes system calls.
                unsafe { shell.pre_exec(move || rules.ruleset()?.enforce()) };
            }
            shell.status().unwrap().success()
        };
        for dir in [allowed, other] {
            assert!(succeeds(dir, "mkdir d empty; touch a b c", None));
        }
        for change in [
            "echo x >> a",
            "echo x > new",
            "ln a d/hard",
            "ln -s a link",
            "mkdir made",
            "mkfifo fifo",
            "mv b d/b",
            "rm c",
            "rmdir empty",
        ] {
            assert!(succeeds(allowed, change, Some(rules.clone())), "{change}");
            assert!(!succeeds(other, change, Some(rules.clone())), "{change}");
        }
    }
}
