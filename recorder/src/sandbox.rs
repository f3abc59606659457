//! The *sandbox* of each run that a test starts by itself: a check, an observer, a restart, or a run
//! with a fault. Such a run sees simulated damage, so it must change no real file.
//!
//! The kernel enforces that with `landlock`. But a program that gets an error from Landlock looks
//! like one that has lost data, and Landlock does not cover modes, owners and times. So the listener
//! or the tracer shows each change to [`Sandbox::answer`] first, which applies the same rules and
//! keeps the path of a refused one. A run with a [`Refusal`] has no verdict.
//!
//! The same look at each call keeps a run from other programs: see [`Contacts`].

#![allow(clippy::disallowed_methods)] // Real programs, real files.

mod landlock;
mod shared_temp;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::{fmt, io};

use afterimage_syscalls::changes::{Change, DEVICES, changes, keeps_nothing, read_real_link};
pub use afterimage_syscalls::contacts::SUPERVISOR_NAME;
use afterimage_syscalls::contacts::{self, Contacts, Denial};
use afterimage_syscalls::seccomp;
use afterimage_syscalls::{Call, Caller, Watcher};
use rustix::fs::{Access, access};

use crate::home::{RealHome, UserPlaces};
use crate::inputs::{Inputs, is_mere_lookup};
use crate::lock;
use crate::originals::named;
use crate::scratch::access::{Right, admit_all, follow_switch};
use crate::scratch::{ScratchDir, mode_for_copies, remove_entry};
use landlock::Grant;
pub use landlock::{Rules, Ruleset};
use shared_temp::SharedTemp;

/// How the names of the caches begin that Python, pytest and the JVM try to write in every run. They
/// work the same without them, so a refused change there does not count.
const OPTIONAL_CACHES: [&str; 4] = [
    "__pycache__",
    ".pytest_cache",
    "pytest-cache-files-",
    "hsperfdata_",
];

/// What the user has chosen.
#[derive(Debug, Clone, Default)]
pub struct SandboxOptions {
    /// Real files and directories that may be changed.
    pub writable: Vec<PathBuf>,
    /// Any server may be reached.
    pub allows_network: bool,
    pub is_off: bool,
    /// The tested directory is the home already, so `--home` is no remedy.
    pub has_home: bool,
    /// Collects the real paths that the commands look up.
    pub inputs: Option<Arc<Inputs>>,
    /// No checkpoint has the verdicts of these commands, so `inputs` gets only what they write.
    pub ignores_lookups: bool,
    /// The check is a closure, which has the `$TMPDIR` of this process.
    pub is_in_process: bool,
    /// Shared by all sandboxes of a test, so that a pool of one closure is confined in the others.
    pub closures: Watcher,
}

#[derive(Debug, thiserror::Error)]
pub enum SandboxError {
    #[error(
        "this system can't keep checks and restarts from changing your files, because {what} is not \
         available: {source}. That needs Linux 5.19 or later. To run them unprotected, pass \
         --no-sandbox"
    )]
    Unavailable {
        what: &'static str,
        source: io::Error,
    },
    #[error("--allow-write {}: {source}", path.display())]
    Writable { path: PathBuf, source: io::Error },
    #[error("the sandbox can't be prepared: {0}")]
    Io(#[from] io::Error),
}

/// The real files that a run has tried to change, and the addresses that it has tried to reach.
#[derive(Debug, Clone)]
pub struct Refusal {
    paths: BTreeSet<PathBuf>,
    is_in_home: bool,
    addresses: BTreeSet<String>,
    has_hidden_change: bool,
    has_foreign_call: bool,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.has_foreign_call {
            return f.write_str(
                "started a 32-bit program, which the sandbox can't keep from real files and servers. Use a \
                 64-bit build, or accept the risk with --no-sandbox",
            );
        }
        // Its connections are refused for the same reason.
        if self.has_hidden_change {
            return f.write_str(
                "tried to change a file in a process that hides its memory, as after a change of user or \
                 when its program is not readable, so the file may be a real one. Make the program \
                 readable, run the test with CAP_SYS_PTRACE, or accept the risk with --no-sandbox",
            );
        }
        if let Some(first) = self.addresses.first() {
            let more = if self.addresses.len() > 1 {
                " and more"
            } else {
                ""
            };
            write!(
                f,
                "tried to reach {first}{more}, but only the servers that it starts itself are within \
                 reach. Have it start its own on a free address, or let it send simulated damage to \
                 real servers with --allow-network"
            )?;
            if self.paths.is_empty() {
                return Ok(());
            }
            f.write_str(". It also ")?;
        }
        let paths = named(self.paths.iter().map(|path| path.display()));
        let home = if self.is_in_home {
            "give it a home on the tested disk with --home, "
        } else {
            ""
        };
        write!(
            f,
            "tried to change {paths}, but the files outside of the tested directory are read-only. \
             Have it write to $TMPDIR, {home}or permit the change with --allow-write PATH"
        )
    }
}

/// A FUSE mount of this process. Its symbolic links are not read through the kernel, because a
/// process that is killed while it waits for itself never ends.
pub struct OwnMount {
    /// The mount point, without symbolic links.
    pub root: PathBuf,
    /// The recorded directory below it.
    pub dir: PathBuf,
    /// The path at which the commands see that directory.
    pub seen: PathBuf,
    pub read_link: ReadLink,
}

type ReadLink = Box<dyn Fn(&Path) -> Option<PathBuf> + Send>;

pub struct Sandbox {
    rules: Rules,
    /// Without symbolic links.
    writable: Vec<PathBuf>,
    /// Those of them that belong to the test, also as they were named.
    own: Vec<PathBuf>,
    inputs: Option<Arc<Inputs>>,
    ignores_lookups: bool,
    /// The commands' `$TMPDIR`.
    tmpdir: ScratchDir,
    shared: SharedTemp,
    /// `None` if the tested directory is the home.
    user: Option<UserPlaces>,
    mount: Mutex<Option<OwnMount>>,
    refused: Mutex<BTreeSet<PathBuf>>,
    has_hidden_change: AtomicBool,
    has_foreign_call: AtomicBool,
    pub closures: Watcher,
    allows_network: bool,
    refused_addresses: Mutex<BTreeSet<String>>,
    contacts: Contacts,
}

/// What becomes of a change.
enum Ruling {
    Permitted,
    /// It fails without a sandbox too, and `mkdir -p` and `rm -f` depend on the exact error.
    Impossible,
    /// A hard link from outside. Programs copy the file instead, as between two filesystems.
    CrossDevice,
    Refused,
}

impl SandboxOptions {
    /// The rules for the user's paths, and those paths. Fails if the system can't enforce them.
    fn rules(&self) -> Result<(Rules, Vec<PathBuf>), SandboxError> {
        let unavailable = |what| move |source| SandboxError::Unavailable { what, source };
        let rules = Rules::new().map_err(unavailable("Landlock"))?;
        seccomp::can_listen().map_err(unavailable("seccomp"))?;
        let writable = self.writable.iter().map(|path| {
            fs::canonicalize(path).map_err(|source| SandboxError::Writable {
                path: path.clone(),
                source,
            })
        });
        Ok((rules, writable.collect::<Result<_, _>>()?))
    }

    /// What the user has given up, for the report.
    pub fn note(&self) -> Option<String> {
        let risk = if self.is_off {
            "change your real files, and reach your servers and processes (--no-sandbox)"
        } else if self.allows_network {
            "reach real servers (--allow-network)"
        } else {
            return None;
        };
        Some(format!("checks and restarts could {risk}"))
    }

    /// Fails if no sandbox with these options can be made.
    pub fn verify(&self) -> Result<(), SandboxError> {
        if self.is_off {
            Ok(())
        } else {
            self.rules().map(drop)
        }
    }

    /// A sandbox in which the test's `own` directories are writable. `None` if it is turned off.
    pub fn sandbox(&self, own: &[&Path]) -> Result<Option<Arc<Sandbox>>, SandboxError> {
        if self.is_off {
            own.iter()
                .try_for_each(|dir| admit_all(dir, Right::Enter))?;
            return Ok(None);
        }
        contacts::note_foreign_objects();
        let (mut rules, mut writable) = self.rules()?;
        let mut tmpdir = tempfile::Builder::new();
        tmpdir.prefix("afterimage-").permissions(mode_for_copies());
        let tmpdir = ScratchDir(tmpdir.tempdir()?);
        let mut own_dirs = Vec::new();
        for dir in own.iter().chain([&tmpdir.path()]) {
            writable.push(dir.canonicalize()?);
            own_dirs.extend([dir.to_path_buf(), dir.canonicalize()?]);
        }
        let user = UserPlaces {
            home: RealHome::find(&[]),
            current_dir: std::env::current_dir()?,
        };
        let mut shared = SharedTemp::new(&user.directories());
        if self.is_in_process {
            shared.dirs.push(std::env::temp_dir().canonicalize()?);
        }
        for path in writable.iter().chain(&shared.dirs) {
            rules.allow(path, Grant::All)?;
        }
        for path in DEVICES.into_iter().chain(["/proc"]) {
            rules.allow(path.as_ref(), Grant::Contents)?;
        }
        Ok(Some(Arc::new(Sandbox {
            rules,
            writable,
            own: own_dirs,
            inputs: self.inputs.clone(),
            ignores_lookups: self.ignores_lookups,
            tmpdir,
            shared,
            user: (!self.has_home).then_some(user),
            mount: Mutex::default(),
            refused: Mutex::default(),
            has_hidden_change: AtomicBool::new(false),
            has_foreign_call: AtomicBool::new(false),
            closures: self.closures.clone(),
            allows_network: self.allows_network,
            refused_addresses: Mutex::default(),
            contacts: Contacts::default(),
        })))
    }
}

impl Sandbox {
    pub fn rules(&self) -> &Rules {
        &self.rules
    }

    /// What collects the commands' lookups, if they are followed.
    pub fn followed_inputs(&self) -> Option<&Inputs> {
        self.inputs.as_deref().filter(|_| !self.ignores_lookups)
    }

    pub fn tmpdir(&self) -> &Path {
        self.tmpdir.path()
    }

    /// Removes what the previous run has left in `$TMPDIR`.
    pub fn clear_tmpdir(&self) -> io::Result<()> {
        fs::read_dir(self.tmpdir())?.try_for_each(|entry| remove_entry(&entry?.path()))
    }

    /// Whether a run may create this entry. If so, the entry counts as one of the runs' own.
    pub fn permits_new(&self, path: &Path) -> bool {
        matches!(self.ruling(path, Change::Create), Ruling::Permitted)
    }

    /// Ends that for an entry which is gone.
    pub fn disown(&self, path: &Path) {
        self.shared.disown(path);
    }

    /// A file for the output of a command, which may open it again as `/dev/stdout`.
    pub fn output_file(&self) -> io::Result<File> {
        tempfile::tempfile_in(self.tmpdir())
    }

    /// Has a command that this process starts enter the sandbox.
    #[allow(unsafe_code)] // The rules are applied between fork and exec.
    pub fn confine(&self, command: &mut Command) {
        let rules = self.rules.clone();
        command.env("TMPDIR", self.tmpdir());
        // SAFETY: the closure only makes system calls, and does not allocate.
        unsafe { command.pre_exec(move || rules.ruleset()?.enforce()) };
    }

    pub fn set_mount(&self, mount: OwnMount) {
        *lock(&self.mount) = Some(mount);
    }

    /// What was refused so far, if anything was.
    pub fn refusal(&self) -> Option<Refusal> {
        let paths = lock(&self.refused).clone();
        let is_in_home =
            (self.user.as_ref()).is_some_and(|user| paths.iter().any(|path| user.is_in_home(path)));
        let addresses = lock(&self.refused_addresses).clone();
        let has_hidden_change = self.has_hidden_change.load(Ordering::Relaxed);
        let has_foreign_call = self.has_foreign_call.load(Ordering::Relaxed);
        let has_unknown_target = has_hidden_change || has_foreign_call;
        (!paths.is_empty() || !addresses.is_empty() || has_unknown_target).then_some(Refusal {
            has_hidden_change,
            has_foreign_call,
            paths,
            is_in_home,
            addresses,
        })
    }

    /// The result of a call that must not run. An error is its negated number.
    pub fn answer(&self, caller: &Caller, call: Call) -> Option<i64> {
        if call.is_foreign() {
            self.has_foreign_call.store(true, Ordering::Relaxed);
            return Some(-i64::from(libc::ENOSYS));
        }
        if call.hides_process() {
            return Some(0);
        }
        // No filter sees the requests of a ring. Programs fall back, as on a kernel without io_uring.
        if call.number == libc::SYS_io_uring_setup {
            return Some(-i64::from(libc::ENOSYS));
        }
        if let Some(inputs) = self.followed_inputs() {
            inputs.note_call(caller, call, &self.own);
            // Nearly all calls end here: a small program looks up dozens of paths when it starts.
            if is_mere_lookup(call) {
                return None;
            }
        }
        for dir in &self.own {
            let is_tmpdir = dir.file_name() == self.tmpdir().file_name();
            let right = if is_tmpdir {
                Right::Write
            } else {
                Right::Enter
            };
            follow_switch(call, dir, right);
        }
        self.contacts.note(caller);
        (self.contacts.answer_signal(caller, call))
            .or_else(|| self.answer_change(caller, call))
            .or_else(|| self.answer_socket(caller, call))
    }

    fn answer_socket(&self, caller: &Caller, call: Call) -> Option<i64> {
        if self.allows_network {
            return None;
        }
        let read_link = |path: &Path| self.read_link(caller, path);
        let is_own_file = |path: &Path| {
            self.own.iter().any(|dir| path.starts_with(dir))
                || self.shared.permits(path, Change::Modify)
        };
        let checked = (self.contacts).check_server(caller, call, &read_link, &is_own_file);
        let errno = match checked.err()? {
            Denial::Fails(errno) => errno,
            Denial::Refused(address) => {
                lock(&self.refused_addresses).insert(address);
                contacts::REFUSED
            }
        };
        Some(-i64::from(errno))
    }

    fn answer_change(&self, caller: &Caller, call: Call) -> Option<i64> {
        let mut refused = Vec::new();
        let Ok(changes) = changes(caller, call, &|path| self.read_link(caller, path)) else {
            self.has_hidden_change.store(true, Ordering::Relaxed);
            return Some(-i64::from(libc::EROFS));
        };
        for (path, change) in changes {
            match self.ruling(&path, change) {
                Ruling::Permitted => self.note_written(&path),
                Ruling::Impossible => return None,
                Ruling::CrossDevice => return Some(-i64::from(libc::EXDEV)),
                Ruling::Refused => refused.push(path),
            }
        }
        let first = refused.into_iter().next()?;
        if !is_optional_cache(&first) {
            lock(&self.refused).insert(first);
        }
        Some(-i64::from(libc::EROFS))
    }

    fn note_written(&self, path: &Path) {
        if let Some(inputs) = &self.inputs
            && !self.own.iter().any(|dir| path.starts_with(dir))
        {
            inputs.note_written(path);
        }
    }

    fn read_link(&self, caller: &Caller, path: &Path) -> Option<PathBuf> {
        if let Some(mount) = &*lock(&self.mount) {
            if let Ok(rest) = path.strip_prefix(&mount.seen) {
                return (mount.read_link)(&mount.dir.join(rest));
            }
            if path.starts_with(&mount.root) {
                return (mount.read_link)(path);
            }
        }
        // The caller's namespace may have the files of a crash state at this path.
        match path.strip_prefix("/") {
            Ok(rest) if !rest.starts_with("proc") => {
                read_real_link(&caller.proc("root").join(rest))
            }
            _ => read_real_link(path),
        }
    }

    fn ruling(&self, path: &Path, change: Change) -> Ruling {
        let changes_entry = matches!(change, Change::Create | Change::Remove | Change::Replace);
        // An entry belongs to its directory, so a writable path can't itself be removed.
        let holder = path.parent().filter(|_| changes_entry).unwrap_or(path);
        if self.writable.iter().any(|dir| holder.starts_with(dir))
            || keeps_nothing(path, change)
            || !is_optional_cache(path) && self.shared.permits(path, change)
        {
            return Ruling::Permitted;
        }
        let exists = path.symlink_metadata().is_ok();
        let needs_access_to = match (change, exists) {
            // The source of a link may be an open file without a name.
            (Change::Link, false) => return Ruling::Permitted,
            (Change::Link, true) => return Ruling::CrossDevice,
            (Change::Attributes, true) => return Ruling::Refused,
            (Change::Modify | Change::Write | Change::CreateUnnamed, true) => Some(path),
            (Change::Write | Change::Create, false)
            | (Change::Remove, true)
            | (Change::Replace, _) => path.parent(),
            (Change::Create, true)
            | (
                Change::Modify | Change::Attributes | Change::CreateUnnamed | Change::Remove,
                false,
            ) => None,
        };
        match needs_access_to.map(|path| access(path, Access::WRITE_OK)) {
            Some(Ok(())) => Ruling::Refused,
            _ => Ruling::Impossible,
        }
    }
}

pub fn is_optional_cache(path: &Path) -> bool {
    let mut names = path.iter().map(|name| name.to_string_lossy());
    names.any(|name| OPTIONAL_CACHES.iter().any(|cache| name.starts_with(cache)))
}
