//! Decides whether a call is real, simulated, or an escape. `None` passes it to the real libc, and
//! `Some` is its result as the kernel would give it: a negative errno, or a value.
#![allow(non_upper_case_globals, reason = "libc's names")]

use std::cell::Cell;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use afterimage_disk::panics;
use afterimage_disk::std_fs::{self, Disk, raw};
use libc::*;

use super::call::{Call, DUPLICATES_MAP, SHARES_MUTEX, STARTS_PROCESS, Shape, describe};
use super::descriptors::{self, Description, ProcessState, is_simulated};
use super::escape::{Answer, Escape, Refusal, errno, unsupported};
use super::mount::{self, MountState};
use super::{files, links, maps, node, paths, threads};

thread_local! {
    static IS_OBSERVED: Cell<bool> = const { Cell::new(true) };
}

pub(super) fn is_observed() -> bool {
    IS_OBSERVED.get()
}

/// Runs our own code: its file calls are real, and leave the caller's errno alone.
pub(super) fn unobserved<T>(work: impl FnOnce() -> T) -> T {
    let (outer, errno) = (IS_OBSERVED.replace(false), get_errno());
    let value = work();
    IS_OBSERVED.set(outer);
    set_errno(errno);
    value
}

pub(super) fn get_errno() -> c_int {
    // SAFETY: each thread has an errno.
    unsafe { *__errno_location() }
}

pub(super) fn set_errno(errno: c_int) {
    // SAFETY: each thread has an errno.
    unsafe { *__errno_location() = errno };
}

#[inline(always)]
pub(super) fn route(call: &Call) -> Option<isize> {
    threads::uncounted(
        #[inline(always)]
        || dispatch(call),
    )
}

#[inline(always)]
fn dispatch(call: &Call) -> Option<isize> {
    match describe(call.number())?.1 {
        Shape::Descriptors(indexes) => {
            let mut fds = indexes.iter().map(|index| call.int(*index));
            if let Some(fd) = fds.find(|fd| is_simulated(*fd)) {
                return Some(on_descriptor(call, fd));
            }
            let fd = call.int(indexes[0]);
            (fd > STDERR_FILENO && call.writes()).then(|| guard(call, fd, b""))?
        }
        Shape::Paths(_) => is_observed().then(|| on_paths(call))?,
        // Allocators give other advice all the time, and that changes no file.
        Shape::Global if call.number() == SYS_madvise => {
            (call.int(2) == MADV_REMOVE).then(|| on_map(call))?
        }
        Shape::Global if matches!(call.number(), SYS_msync | SHARES_MUTEX | DUPLICATES_MAP) => {
            on_map(call)
        }
        Shape::Global => Some(answer(guarding()?, call, String::new, || {
            unsupported(match call.number() {
                STARTS_PROCESS => "child processes",
                _ => "this call",
            })
        })),
    }
}

fn on_descriptor(call: &Call, fd: c_int) -> isize {
    let Some(open) = descriptors::get(fd) else {
        return -EBADF as isize;
    };
    answer(
        open.mount,
        call,
        || shown(open.mount, &open.opened_as),
        || {
            // Any thread may drop a file, and std checks the descriptor first.
            let closes =
                call.number() == SYS_close || call.number() == SYS_fcntl && call.int(1) == F_GETFD;
            if closes {
                return files::carry_out(call, fd, &open);
            }
            let _busy = node::admit(open.mount, call, open.flags)?;
            // If the caller is a destructor of a turmoil host, this cuts the power first.
            node::host_disk();
            enter(&open.disk)?;
            files::carry_out(call, fd, &open)
        },
    )
}

/// A simulated path.
struct Target {
    mount: &'static MountState,
    /// Where the path begins. `None`: at the root of the calling node's disk.
    dir: Option<Arc<Description>>,
    path: PathBuf,
    /// Whether the path is `/proc/self/fd/N`, and so names the open file in `dir`.
    is_descriptor_link: bool,
}

impl Target {
    fn of(dir: c_int, path: &[u8]) -> Option<Target> {
        if let Some((fd, rest)) = links::through_descriptor(path) {
            let target = Target::of(fd, &[b".", rest].concat())?;
            return Some(Target {
                is_descriptor_link: rest.is_empty(),
                ..target
            });
        }
        if !is_simulated(dir) || path.starts_with(b"/") {
            let (mount, path) = mount::find(dir, path)?;
            return Some(Target {
                mount,
                dir: None,
                is_descriptor_link: false,
                path,
            });
        }
        let dir = descriptors::get(dir)?;
        Some(Target {
            mount: dir.mount,
            dir: Some(dir),
            is_descriptor_link: false,
            path: OsStr::from_bytes(path).into(),
        })
    }

    fn on_disk(&self) -> Answer<PathBuf> {
        match &self.dir {
            _ if self.path.to_str().is_none() => unsupported("names that are not UTF-8"),
            None => Ok(self.path.clone()),
            Some(open) if self.is_descriptor_link => {
                raw::path_of(&open.file).map_or(unsupported("a path to a removed file"), Ok)
            }
            Some(_) if self.path.as_os_str().is_empty() => errno(ENOENT),
            Some(dir) if !dir.is_dir => errno(ENOTDIR),
            Some(dir) => {
                raw::path_of(&dir.file).map_or(errno(ENOENT), |dir| Ok(dir.join(&self.path)))
            }
        }
    }

    fn shown(&self) -> String {
        let dir = self
            .dir
            .as_ref()
            .map_or(Path::new(""), |dir| &dir.opened_as);
        shown(self.mount, &dir.join(&self.path))
    }
}

fn on_paths(call: &Call) -> Option<isize> {
    let mut named = call.paths();
    let mut targets = Vec::new();
    for (dir, path) in named.clone() {
        threads::check_path(path);
        let takes_descriptor = matches!(call.number(), SYS_newfstatat | SYS_statx | SYS_utimensat)
            || call.lookup_flags() & AT_EMPTY_PATH != 0;
        // The kernel must not see a closed one either: the filter would trap it again.
        if is_simulated(dir)
            && (path.is_empty() && takes_descriptor || descriptors::get(dir).is_none())
        {
            return Some(on_descriptor(call, dir));
        }
        targets.extend(Target::of(dir, path));
    }
    let Some(first) = targets.first() else {
        if let Some(dir) = named.clone().find_map(|(dir, _)| descriptors::get(dir)) {
            let refuse = || unsupported("a real path with a simulated directory");
            return Some(answer(
                dir.mount,
                call,
                || shown(dir.mount, &dir.opened_as),
                refuse,
            ));
        }
        return named.find_map(|(dir, path)| call.writes().then(|| guard(call, dir, path))?);
    };
    Some(answer(
        first.mount,
        call,
        || first.shown(),
        || {
            let _busy = node::admit(first.mount, call, 0)?;
            if targets.len() < named.len() || targets[1..].iter().any(|it| it.is_descriptor_link) {
                return errno(EXDEV);
            }
            let of_dir = first.dir.as_ref().map(|dir| dir.disk.clone());
            let of_node = node::disk();
            let disk = of_dir.or(of_node).ok_or(Escape::NoNode)?;
            enter(&disk)?;
            std_fs::on(disk, || {
                let paths =
                    links::resolve_all(call, first.mount, targets.iter().map(Target::on_disk))?;
                if first.is_descriptor_link
                    && let Some(answer) = links::on_descriptor_link(call, first.mount, &paths[0])
                {
                    return answer;
                }
                paths::carry_out(call, first.mount, &paths)
            })
        },
    ))
}

/// `None` unless the addresses overlap a map of a simulated file.
fn on_map(call: &Call) -> Option<isize> {
    let mount = mount::own().filter(|_| is_observed())?;
    let regions = unobserved(|| maps::Region::overlapping(&maps::addresses(call)));
    if regions.as_ref().is_ok_and(Vec::is_empty) {
        return None;
    }
    let file = || "a memory map".to_owned();
    Some(answer(mount, call, file, || {
        let _busy = node::admit(mount, call, 0)?;
        let disk = node::disk().ok_or(Escape::NoNode)?;
        enter(&disk)?;
        maps::carry_out(call, &regions?, &disk)
    }))
}

/// Must precede each call on a disk.
fn enter(disk: &Disk) -> Result<(), Escape> {
    let process: &ProcessState = raw::attached(disk);
    if process.run.as_ref().is_some_and(|run| run.has_ended()) {
        return Err(Escape::FinishedRun);
    }
    maps::write_back(process);
    Ok(())
}

/// The mount, if the caller is one of its nodes.
fn guarding() -> Option<&'static MountState> {
    mount::own().filter(|mount| mount.is_active() && is_observed() && node::is_running())
}

/// Refuses a node's write to the real disk. An empty path stands for the descriptor itself.
fn guard(call: &Call, dir: c_int, path: &[u8]) -> Option<isize> {
    let mount = guarding()?;
    if path.is_empty() && !is_named_file(dir) {
        return None;
    }
    let path = mount::real_path(dir, path)?;
    let changes_nothing = unobserved(|| match call.number() {
        SYS_mkdirat => path.exists(),
        SYS_unlinkat => path.symlink_metadata().is_err(),
        _ => false,
    });
    if changes_nothing || mount.allows_real(&path) {
        return None;
    }
    Some(answer(
        mount,
        call,
        || format!("{path:?}"),
        || Err(Escape::RealWrite.into()),
    ))
}

fn is_named_file(fd: c_int) -> bool {
    // SAFETY: zeros are a valid `stat`, and `fstat` gets a pointer to one.
    let status = unobserved(|| unsafe {
        let mut status: stat = std::mem::zeroed();
        fstat(fd, &raw mut status);
        status
    });
    status.st_mode & S_IFMT == S_IFREG && status.st_nlink > 0
}

fn shown(mount: &MountState, path: &Path) -> String {
    format!(
        "{:?}",
        mount.root.join(path).components().collect::<PathBuf>()
    )
}

fn answer(
    mount: &MountState,
    call: &Call,
    file: impl FnOnce() -> String,
    work: impl FnOnce() -> Answer,
) -> isize {
    let carry_out = || {
        // A panic must not unwind into C.
        let result = panics::caught(work)
            .unwrap_or_else(|panic| unsupported(&format!("this call ({panic})")));
        match result {
            Ok(value) => value as isize,
            Err(Refusal::Errno(errno)) => -errno as isize,
            Err(Refusal::Escape(escape)) => {
                escape.report(mount, &format!("{}({})", call.name.to_lowercase(), file()));
                -EOPNOTSUPP as isize
            }
        }
    };
    threads::file_call(call.is_sync(), || unobserved(carry_out))
}
