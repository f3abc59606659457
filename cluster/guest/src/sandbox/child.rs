//! What runs between the fork and the `exec`. Other threads may have held locks at the fork, so the
//! steps are prepared before it, and carrying them out allocates nothing.
#![allow(unsafe_code)]

use std::ffi::{CStr, CString, OsStr};
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixStream;
use std::ptr;

use afterimage_syscalls::seccomp::install_filter;
use afterimage_syscalls::sys::checked;
use rustix::fs::{CWD, FileType, Mode, OFlags, XattrFlags};
use rustix::process::{Pid, Resource, Rlimit, getrlimit, setrlimit};

use super::Segments;
use crate::interface::{GuestError, LayerEntry, Program};
use crate::tracee::Tracee;

const SOCKET: RawFd = 3;
/// The descriptor that the first [`Step::Hold`] leaves in process 1. The next one leaves the next.
pub const HELD: RawFd = 4;
/// The attribute of a directory that hides the lower layers.
pub const OPAQUE: &CStr = c"user.overlay.opaque";

/// Makes a system call whose arguments are integers or pointers.
macro_rules! call {
    ($number:ident $(, $argument:expr)*) => {
        checked(libc::syscall(libc::$number $(, $argument as u64)*)).map(drop)
    };
}

pub enum Step {
    /// Leaves the terminal, and the mounts of the host. It has the host name.
    Detach(String),
    /// Uses up the process IDs up to `last`, which `text` has in decimal.
    SkipIds {
        last: u64,
        text: String,
    },
    MapIds(CString, String),
    Dir(CString),
    File(CString, String),
    Symlink {
        target: CString,
        at: CString,
    },
    HardLink {
        target: CString,
        at: CString,
    },
    /// Any entry but a link.
    Entry(CString, LayerEntry),
    Tmpfs(CString, &'static CStr),
    Overlay(CString, &'static CStr),
    Bind {
        from: CString,
        to: CString,
    },
    /// Also for the mounts below the path.
    ReadOnly {
        path: CString,
        has_devices: bool,
    },
    Hold(CString),
    Enter(CString),
    /// The working directory becomes the root, and the old root is mounted here.
    Pivot(&'static CStr),
    DropOldRoot,
    /// Waits until the tracer is attached, and has filled the data directory.
    AwaitTracer,
    /// Forks for each index that the tracer sends. The new process goes on at that step.
    Serve,
    Confine(Vec<libc::sock_filter>),
    Execute {
        path: CString,
        args: StringArray,
        env: StringArray,
    },
}

pub struct StringArray {
    pointers: Vec<*const libc::c_char>,
    _strings: Vec<CString>,
}

impl StringArray {
    fn of(words: impl Iterator<Item = String>) -> io::Result<StringArray> {
        let strings: Vec<CString> = words.map(text).collect::<io::Result<_>>()?;
        let pointers = strings
            .iter()
            .map(|it| it.as_ptr())
            .chain([ptr::null()])
            .collect();
        Ok(StringArray {
            pointers,
            _strings: strings,
        })
    }
}

pub fn text(path: impl AsRef<OsStr>) -> io::Result<CString> {
    Ok(CString::new(path.as_ref().as_bytes())?)
}

/// Forks into new namespaces, apart from those of `segments`. Returns `None` in the new process.
///
/// # Safety
///
/// The new process may only make system calls, and must not return to the simulator.
unsafe fn fork_into_namespaces(segments: Option<&Segments>) -> io::Result<Option<Pid>> {
    const ALWAYS_NEW: i32 =
        libc::CLONE_NEWPID | libc::CLONE_NEWNS | libc::CLONE_NEWNET | libc::CLONE_NEWUTS;
    let fork = |flags: i32| {
        // SAFETY: the child has its own memory and descriptors, and the caller answers for what it does.
        let id =
            unsafe { libc::syscall(libc::SYS_clone, flags as u64, 0_u64, 0_u64, 0_u64, 0_u64) };
        checked(id).map(|id| Pid::from_raw(id as i32))
    };
    let Some(segments) = segments else {
        return fork(ALWAYS_NEW | libc::CLONE_NEWUSER | libc::CLONE_NEWIPC);
    };
    // A process with threads can't enter a user namespace, so a helper does, and gives us a child.
    let (mut reader, mut writer) = io::pipe()?;
    let Some(helper) = fork(0)? else {
        let entered = segments.enter().map_err(io::Error::from);
        let id_or_error = match entered.and_then(|()| fork(ALWAYS_NEW | libc::CLONE_PARENT)) {
            Ok(None) => return Ok(None),
            Ok(Some(process)) => process.as_raw_pid(),
            Err(error) => -error.raw_os_error().unwrap_or(libc::EIO),
        };
        let has_failed = writer.write_all(&id_or_error.to_ne_bytes()).is_err();
        // SAFETY: this runs none of the simulator's code.
        unsafe { libc::_exit(has_failed.into()) }
    };
    drop(writer);
    Tracee(helper.as_raw_pid()).wait()?;
    let mut answer = [0; size_of::<i32>()];
    reader.read_exact(&mut answer)?;
    match i32::from_ne_bytes(answer) {
        error @ ..0 => Err(io::Error::from_raw_os_error(-error)),
        process => Ok(Pid::from_raw(process)),
    }
}

/// Starts process 1 of new namespaces. It reports on `socket` when it is at [`Step::AwaitTracer`], or when a
/// step fails.
pub fn start(steps: &[Step], socket: UnixStream, segments: Option<&Segments>) -> io::Result<Pid> {
    // SAFETY: the child has its own memory and descriptors, makes only system calls, and never returns.
    unsafe {
        if let Some(process) = fork_into_namespaces(segments)? {
            return Ok(process);
        }
        libc::dup2(socket.as_raw_fd(), SOCKET);
        let mut index = 0;
        let error = loop {
            let next = match &steps[index] {
                Step::Serve => serve(),
                step => step.carry_out().map(|()| index + 1),
            };
            match next {
                Ok(next) => index = next,
                Err(error) => break error,
            }
        };
        let report = [index as i32, error.raw_os_error().unwrap_or(libc::EIO)];
        libc::write(SOCKET, report.as_ptr().cast(), size_of_val(&report));
        libc::_exit(127)
    }
}

/// The inner error has the index of the step that failed.
pub fn read_report(socket: &mut UnixStream) -> io::Result<Result<(), (usize, io::Error)>> {
    let mut report = [0_i32; 2];
    socket.read_exact(bytemuck::bytes_of_mut(&mut report))?;
    Ok(match report {
        [_, 0] => Ok(()),
        [index, errno] => Err((index as usize, io::Error::from_raw_os_error(errno))),
    })
}

impl Step {
    pub fn execute(program: &Program) -> io::Result<Step> {
        let env = program
            .env
            .iter()
            .map(|(name, value)| format!("{name}={value}"));
        Ok(Step::Execute {
            path: text(&program.executable)?,
            args: StringArray::of(program.args.iter().cloned())?,
            env: StringArray::of(env)?,
        })
    }

    pub fn error(&self, cause: io::Error) -> GuestError {
        let (step, is_isolation) = match self {
            Step::Detach(_) => ("leave the host's mounts".to_owned(), true),
            Step::MapIds(path, _) => (format!("write {path:?}"), true),
            Step::Tmpfs(path, _) | Step::ReadOnly { path, .. } => (format!("mount {path:?}"), true),
            Step::Overlay(..) => ("mount an overlay filesystem for the image".to_owned(), true),
            Step::Pivot(_) | Step::DropOldRoot => ("change the root".to_owned(), true),
            Step::Confine(_) => ("restrict the process".to_owned(), true),
            Step::Dir(at)
            | Step::File(at, _)
            | Step::Entry(at, _)
            | Step::Symlink { at, .. }
            | Step::HardLink { at, .. }
            | Step::Bind { to: at, .. } => (format!("create {at:?} for the machine"), false),
            Step::Hold(path) | Step::Enter(path) => (format!("enter {path:?}"), false),
            Step::AwaitTracer | Step::Serve | Step::SkipIds { .. } => {
                ("start a process".to_owned(), false)
            }
            Step::Execute { path, .. } => (format!("run {path:?}"), false),
        };
        if is_isolation {
            GuestError::Namespaces { step, cause }
        } else {
            GuestError::Start { step, cause }
        }
    }

    /// # Safety
    ///
    /// This closes descriptors and forks, so it is only for the child of [`start`].
    unsafe fn carry_out(&self) -> io::Result<()> {
        // SAFETY: each pointer is to a C string, or to a value of the size that the call takes.
        unsafe {
            match self {
                Step::Detach(name) => detach(name),
                Step::SkipIds { last, text } => skip_ids(*last, text),
                Step::MapIds(path, content) | Step::File(path, content) => {
                    let flags = OFlags::WRONLY | OFlags::CREATE;
                    let file = rustix::fs::open(&**path, flags, Mode::from_raw_mode(0o644))?;
                    call!(SYS_write, file.as_raw_fd(), content.as_ptr(), content.len())
                }
                Step::Dir(path) => match call!(SYS_mkdir, path.as_ptr(), 0o755) {
                    Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
                    result => result,
                },
                Step::Symlink { target, at } => call!(SYS_symlink, target.as_ptr(), at.as_ptr()),
                Step::HardLink { target, at } => call!(SYS_link, target.as_ptr(), at.as_ptr()),
                Step::Entry(path, entry) => create_entry(path, entry),
                Step::Tmpfs(path, options) => mount(c"tmpfs", path, options),
                Step::Overlay(path, options) => mount(c"overlay", path, options),
                Step::Bind { from, to } => {
                    call!(
                        SYS_mount,
                        from.as_ptr(),
                        to.as_ptr(),
                        0,
                        libc::MS_BIND | libc::MS_REC,
                        0
                    )
                }
                Step::ReadOnly { path, has_devices } => {
                    // `struct mount_attr`. These three flags have the same values as for `mount`.
                    let devices = if *has_devices { 0 } else { libc::MS_NODEV };
                    let change = [libc::MS_RDONLY | libc::MS_NOSUID | devices, 0, 0, 0];
                    let (path, len) = (path.as_ptr(), size_of_val(&change));
                    call!(
                        SYS_mount_setattr,
                        libc::AT_FDCWD,
                        path,
                        libc::AT_RECURSIVE,
                        change.as_ptr(),
                        len
                    )
                }
                Step::Hold(path) => call!(SYS_open, path.as_ptr(), libc::O_PATH),
                Step::Enter(path) => call!(SYS_chdir, path.as_ptr()),
                Step::Pivot(old) => call!(SYS_pivot_root, c".".as_ptr(), old.as_ptr()),
                Step::DropOldRoot => call!(SYS_umount2, c".".as_ptr(), libc::MNT_DETACH),
                Step::Serve => Err(io::ErrorKind::InvalidInput.into()),
                Step::AwaitTracer => {
                    // So the kernel reaps the orphans.
                    libc::signal(libc::SIGCHLD, libc::SIG_IGN);
                    let mut ready = [0_i32; 2];
                    call!(SYS_write, SOCKET, ready.as_ptr(), size_of_val(&ready))?;
                    if libc::read(SOCKET, ready.as_mut_ptr().cast(), 1) != 1 {
                        libc::_exit(127);
                    }
                    Ok(())
                }
                Step::Confine(filter) => {
                    forget_the_host()?;
                    rustix::thread::set_no_new_privs(true)?;
                    install_filter(filter, 0).map(drop)
                }
                Step::Execute { path, args, env } => {
                    call!(
                        SYS_execve,
                        path.as_ptr(),
                        args.pointers.as_ptr(),
                        env.pointers.as_ptr()
                    )
                }
            }
        }
    }
}

/// Returns only in a new process, with the index of its first step.
///
/// # Safety
///
/// As for [`Step::carry_out`].
unsafe fn serve() -> io::Result<usize> {
    let mut index = 0_usize;
    // SAFETY: the kernel writes only `index`.
    unsafe {
        while libc::read(SOCKET, (&raw mut index).cast(), size_of::<usize>()) > 0 {
            if checked(libc::syscall(libc::SYS_fork))? == 0 {
                return Ok(index);
            }
        }
        libc::_exit(127)
    }
}

fn mount(kind: &CStr, path: &CStr, options: &CStr) -> io::Result<()> {
    let (kind, flags) = (kind.as_ptr(), libc::MS_NOSUID | libc::MS_NODEV);
    // SAFETY: each pointer is to a C string.
    unsafe {
        call!(
            SYS_mount,
            kind,
            path.as_ptr(),
            kind,
            flags,
            options.as_ptr()
        )
    }
}

/// Creates the entry as a layer of an overlay filesystem has it.
fn create_entry(path: &CStr, entry: &LayerEntry) -> io::Result<()> {
    let node = |kind| rustix::fs::mknodat(CWD, path, kind, Mode::RWXU, 0);
    let mode = match entry {
        LayerEntry::Dir { mode, is_opaque } => {
            rustix::fs::mkdir(path, Mode::RWXU)?;
            if *is_opaque {
                rustix::fs::setxattr(path, OPAQUE, b"y", XattrFlags::empty())?;
            }
            // Its entries come later.
            mode | 0o700
        }
        LayerEntry::File { mode, bytes } => {
            let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL;
            File::from(rustix::fs::open(path, flags, Mode::RWXU)?).write_all(bytes)?;
            *mode
        }
        LayerEntry::Socket => return Ok(node(FileType::Socket)?),
        LayerEntry::Removed => return Ok(node(FileType::CharacterDevice)?),
        LayerEntry::Link(_) | LayerEntry::HardLink(_) => {
            return Err(io::ErrorKind::InvalidInput.into());
        }
    };
    Ok(rustix::fs::chmod(path, Mode::from_raw_mode(mode))?)
}

/// # Safety
///
/// As for [`Step::carry_out`].
unsafe fn detach(name: &str) -> io::Result<()> {
    // SAFETY: each pointer is to a C string, or to a value of the size that the call takes.
    unsafe {
        call!(
            SYS_rt_sigprocmask,
            libc::SIG_SETMASK,
            ptr::from_ref(&u64::MAX),
            0,
            8
        )?;
        call!(SYS_setsid)?;
        call!(SYS_close_range, SOCKET + 1, u32::MAX, 0)?;
        for standard in 0..SOCKET {
            libc::close(standard);
            call!(SYS_eventfd2, 0, libc::EFD_NONBLOCK)?;
        }
        libc::umask(0o022);
        call!(SYS_sethostname, name.as_ptr(), name.len())?;
        call!(
            SYS_mount,
            0,
            c"/".as_ptr(),
            0,
            libc::MS_REC | libc::MS_PRIVATE,
            0
        )
    }
}

/// Makes `last` the latest process ID of the namespace, whose only process is the caller.
fn skip_ids(last: u64, text: &str) -> io::Result<()> {
    let setting = rustix::fs::open(
        c"/proc/sys/kernel/ns_last_pid",
        OFlags::WRONLY,
        Mode::empty(),
    );
    if setting
        .and_then(|file| rustix::io::write(file, text.as_bytes()))
        .is_ok()
    {
        return Ok(());
    }
    // A container hides that setting. A `clone` that fails at its last step also takes an ID.
    let flags = libc::CLONE_VM | libc::CLONE_FS | libc::CLONE_FILES | libc::CLONE_PIDFD;
    for _ in 1..last {
        // SAFETY: the kernel can't store the pidfd at the null address, so it creates no process.
        match unsafe { call!(SYS_clone, flags, 0, 0, 0, 0) } {
            Err(error) if error.raw_os_error() == Some(libc::EFAULT) => {}
            result => return result,
        }
    }
    Ok(())
}

/// Resets what a program would inherit from the user's shell, or draw at random.
///
/// # Safety
///
/// As for [`Step::carry_out`].
unsafe fn forget_the_host() -> io::Result<()> {
    // A core limit of 1, unlike 0, also keeps a dump from a handler of the host.
    for (resource, wanted) in [
        (Resource::Core, 1),
        (Resource::Stack, 8 << 20),
        (Resource::Nofile, 1 << 16),
    ] {
        let limit = Some(getrlimit(resource).maximum.unwrap_or(wanted).min(wanted));
        setrlimit(
            resource,
            Rlimit {
                current: limit,
                maximum: limit,
            },
        )?;
    }
    let zeros = [0_u64; 4];
    // SAFETY: `zeros` is the default action of a signal, and begins with the empty set.
    unsafe {
        for signal in (1..=64).filter(|it| ![libc::SIGKILL, libc::SIGSTOP].contains(it)) {
            call!(SYS_rt_sigaction, signal, zeros.as_ptr(), 0, 8)?;
        }
        call!(SYS_rt_sigprocmask, libc::SIG_SETMASK, zeros.as_ptr(), 0, 8)?;
        call!(SYS_setsid)?;
        call!(SYS_close_range, SOCKET, u32::MAX, libc::CLOSE_RANGE_CLOEXEC)?;
        call!(SYS_personality, libc::ADDR_NO_RANDOMIZE)?;
        // Clearing huge pages would take longer than most runs use them.
        call!(SYS_prctl, libc::PR_SET_THP_DISABLE, 1, 0, 0, 0)?;
        call!(SYS_prctl, libc::PR_SET_TSC, libc::PR_TSC_SIGSEGV, 0, 0, 0)
    }
}
