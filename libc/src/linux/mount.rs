//! The simulated directory: which threads have it, and which paths lead into it.

use std::cell::Cell;
use std::ffi::{OsStr, c_int};
use std::marker::PhantomData;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Mutex, OnceLock};
use std::{iter, mem, thread};

use afterimage_disk::interposer::{INTERPOSER, Interposer};

use super::{lock, maps, node, route, sqlite, trap};

/// How many different escapes a mount keeps.
const ESCAPES_MAX: usize = 10;

/// These keep nothing of what is written to them, or lead to an open file.
#[rustfmt::skip] // A list.
const DEVICES: &[&str] = &[
    "/dev/null", "/dev/zero", "/dev/full", "/dev/random", "/dev/urandom", "/dev/tty", "/dev/ptmx", "/dev/pts",
    "/dev/stdin", "/dev/stdout", "/dev/stderr", "/dev/fd",
];
const KERNEL_SETTINGS: &[&str] = &["/proc/sys", "/proc/sysrq-trigger", "/proc/irq"];

thread_local! {
    static OWN: Cell<Option<&'static MountState>> = const { Cell::new(None) };
}

/// All mounts so far. They are leaked, so that any thread can read the list without a lock.
static FIRST: OnceLock<&'static MountState> = OnceLock::new();

/// Makes `dir` the root of the simulated disk, for this thread and those that it starts from now on.
/// Each node sees its own disk there. Call it at the top of a test, and keep the result.
///
/// # Panics
///
/// If `dir` exists on the real disk, if this thread has a mount already, or if the kernel refuses a
/// seccomp filter.
#[track_caller]
pub fn mount(dir: impl AsRef<Path>) -> Mount {
    let root = absolute(dir.as_ref());
    if let Some(own) = own().filter(|own| own.is_active()) {
        panic!(
            "{} is mounted already, and a node has one disk",
            own.root.display()
        );
    }
    assert!(
        !exists(&root),
        "{} exists on the real disk: mount a path that does not, so that no real file can be \
         taken for a simulated one",
        root.display()
    );
    // A filter stays for good, and new threads inherit it.
    if own().is_none()
        && let Err(error) = trap::install()
    {
        panic!("afterimage-libc needs a seccomp filter, which this system refuses: {error}");
    }
    let state: &MountState = Box::leak(Box::new(MountState {
        name: root.file_name().expect("`/` exists").as_bytes().to_owned(),
        root,
        ..MountState::default()
    }));
    let mut last = &FIRST;
    while last.set(state).is_err() {
        last = &last.wait().next;
    }
    state.adopt();
    Mount(state, PhantomData)
}

/// A simulated directory: see [`mount`].
///
/// # Panics
///
/// When it is dropped, if a call escaped the simulation. So the test fails even if the caller
/// ignored that call's error. It also panics if turmoil's hosts had disks, and no fault was tested on any.
#[must_use = "the directory is simulated only until this is dropped: write `let _mount = ...`"]
pub struct Mount(&'static MountState, PhantomData<*const ()>);

impl Mount {
    /// Lets nodes write to this real file, or below this real directory: for logs and scratch files.
    #[track_caller]
    pub fn allow_real(self, path: impl AsRef<Path>) -> Self {
        let path = absolute(path.as_ref());
        // An open file is known only by its name without symbolic links. The file may not exist yet.
        let resolve = |above: &Path| {
            let rest = path.strip_prefix(above).ok()?;
            Some(PathBuf::from_iter(
                above.canonicalize().ok()?.iter().chain(rest),
            ))
        };
        let resolved = route::unobserved(|| path.ancestors().find_map(resolve));
        lock(&self.0.allowed).extend(resolved.into_iter().chain([path]));
        self
    }

    /// Lets the threads that a node starts use its disk. Each of their calls is held until the node
    /// waits, but nothing orders two such threads, except for tokio's blocking tasks under turmoil. For
    /// `Explore`, prefer `schedule_threads`.
    pub fn allow_threads(self) -> Self {
        self.0.allows_threads.store(true, Relaxed);
        self
    }

    /// Lets a test with turmoil pass although no host has met a disk fault, or has had its disk read after a
    /// crash. The test then prints that.
    #[cfg(feature = "turmoil")]
    pub fn allow_unfired_faults(self) -> Self {
        self.0.hosts.allow_unfired_faults();
        self
    }

    /// Removes and returns the reports of the calls that escaped, for a test that expects some.
    pub fn take_escapes(&self) -> Vec<String> {
        *lock(&self.0.escape_of_worker) = None;
        mem::take(&mut lock(&self.0.escapes))
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        self.0.has_ended.store(true, Relaxed);
        INTERPOSER.set(None);
        let mut escapes = self.take_escapes();
        if exists(&self.0.root) {
            let root = self.0.root.display();
            escapes.push(format!(
                "not simulated: {root} was created on the real disk"
            ));
        }
        escapes.sort();
        #[cfg(feature = "turmoil")]
        if escapes.is_empty() && !thread::panicking() {
            escapes.extend(self.0.hosts.blind_gap());
        }
        match escapes.join("\n") {
            text if text.is_empty() => {}
            text if thread::panicking() => eprintln!("{text}"),
            text => panic!("{text}"),
        }
    }
}

#[derive(Default)]
pub(super) struct MountState {
    pub root: PathBuf,
    /// The last name of `root`.
    name: Vec<u8>,
    has_ended: AtomicBool,
    allows_threads: AtomicBool,
    allowed: Mutex<Vec<PathBuf>>,
    escapes: Mutex<Vec<String>>,
    /// The first one. It fails all later runs, since it may not be known which run it concerns.
    escape_of_worker: Mutex<Option<String>>,
    #[cfg(feature = "turmoil")]
    pub hosts: super::turmoil::Coverage,
    next: OnceLock<&'static MountState>,
}

impl MountState {
    /// Makes it the mount of this thread.
    pub fn adopt(&'static self) {
        OWN.set(Some(self));
        INTERPOSER.set(self.is_active().then_some(&Interposer {
            begin_run: |seed| Box::new((sqlite::Seeded::new(seed), node::RunGuard::begin())),
            write_back_maps: maps::write_back_of_node,
            refused_stores: || node::disk().map_or_default(|disk| maps::refused_stores(&disk)),
            escape_of_worker: || lock(&own()?.escape_of_worker).clone(),
            allowed_paths: || {
                let mount = own();
                Box::new(move |path: &Path| mount.is_some_and(|mount| mount.allows_real(path)))
            },
            unobserved: |work| route::unobserved(work),
            locate: |path| {
                // The paths that we pass to `std_fs` begin at the disk's root already.
                let mount = own().filter(|_| route::is_observed())?;
                let rest = mount.locate(libc::AT_FDCWD, path.as_os_str().as_bytes())?;
                Some((&mount.root, rest))
            },
        }));
    }

    pub fn is_active(&self) -> bool {
        !self.has_ended.load(Relaxed)
    }

    pub fn is_own(&self) -> bool {
        own().is_some_and(|own| std::ptr::eq(own, self))
    }

    pub fn allows_threads(&self) -> bool {
        self.allows_threads.load(Relaxed)
    }

    pub fn allows_real(&self, path: &Path) -> bool {
        let is_among = |all: &[&str]| all.iter().any(|dir| path.starts_with(dir));
        is_among(DEVICES)
            || is_among(&["/proc"]) && !is_among(KERNEL_SETTINGS)
            || lock(&self.allowed).iter().any(|dir| path.starts_with(dir))
    }

    pub fn add_escape(&self, text: String) {
        let mut escapes = lock(&self.escapes);
        if escapes.len() < ESCAPES_MAX && !escapes.contains(&text) {
            if !self.is_active() {
                eprintln!("{text}");
            }
            escapes.push(text);
        }
    }

    pub fn add_escape_of_worker(&self, text: &str) {
        lock(&self.escape_of_worker).get_or_insert_with(|| text.to_owned());
    }

    /// The rest of a path that leads into the mount, as `./rest`.
    pub fn locate(&self, dir: c_int, path: &[u8]) -> Option<PathBuf> {
        let mut end = 0;
        for name in path.split(|byte| *byte == b'/') {
            end += name.len();
            // The root does not exist, so no path gets there without naming it.
            if name == self.name && real_path(dir, &path[..end])? == self.root {
                return Some(OsStr::from_bytes(&[b".", &path[end..]].concat()).into());
            }
            end += 1;
        }
        None
    }
}

pub(super) fn own() -> Option<&'static MountState> {
    OWN.get()
}

/// The mount that a path leads into, and the path from there. A thread without a mount, such as one
/// of an older pool, must not reach the real disk by the path of another's.
pub(super) fn find(dir: c_int, path: &[u8]) -> Option<(&'static MountState, PathBuf)> {
    let within = |mount: &'static MountState| Some((mount, mount.locate(dir, path)?));
    if let Some(own) = own().filter(|own| own.is_active()) {
        return within(own);
    }
    let all = iter::successors(FIRST.get().copied(), |mount| mount.next.get().copied());
    own()
        .into_iter()
        .chain(all.filter(|mount| mount.is_active()))
        .find_map(within)
}

/// The absolute form of a path from the real directory `dir`. An empty path is `dir` itself.
pub(super) fn real_path(dir: c_int, path: &[u8]) -> Option<PathBuf> {
    let path = Path::new(OsStr::from_bytes(path));
    let mut whole = match dir {
        _ if path.is_absolute() => PathBuf::new(),
        libc::AT_FDCWD => std::env::current_dir().ok()?,
        _ => route::unobserved(|| std::fs::read_link(format!("/proc/self/fd/{dir}"))).ok()?,
    };
    for part in path.components() {
        match part {
            Component::ParentDir => _ = whole.pop(),
            Component::CurDir => {}
            part => whole.push(part),
        }
    }
    Some(whole)
}

#[track_caller]
fn absolute(path: &Path) -> PathBuf {
    real_path(libc::AT_FDCWD, path.as_os_str().as_bytes()).expect("the working directory is gone")
}

fn exists(path: &Path) -> bool {
    route::unobserved(|| path.symlink_metadata().is_ok())
}
