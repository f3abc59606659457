//! The Linux namespaces of a job. Except for `new`, this runs in the supervisor, and so must not
//! allocate: see `child.rs`.
#![allow(unsafe_code)]
#![deny(clippy::undocumented_unsafe_blocks)]

use std::ffi::{CStr, CString, c_int, c_ulong};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io::{self, Cursor, Write};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};

use rustix::fs::{Mode, OFlags, open};
use rustix::net::{AddressFamily, SocketType, socket};
use rustix::process::{getegid, geteuid};

use crate::sys::checked;

/// There is always a mount namespace.
pub struct Namespaces {
    /// Whether there is a PID namespace, too.
    pub has_pids: bool,
    /// Whether each check gets a network namespace.
    pub has_network: bool,
    /// Whether a user namespace may be made if this process lacks the right to the others.
    pub may_add_user: bool,
    /// A directory, and the one that it hides.
    view: Option<(CString, CString)>,
    /// The path at which `mount` shows a directory.
    place: CString,
    /// In a user namespace, the user and the group stay the same: some servers refuse to be root.
    uid_map: String,
    gid_map: String,
    /// Where the process IDs start, in 2^32nds of their range.
    first_pid: u32,
}

/// Unmounts when dropped.
pub struct Mounted<'a>(&'a CStr);

impl Namespaces {
    pub fn new() -> Self {
        // Checks name files in /tmp after `$$`, so jobs and searches that run side by side must not
        // count alike. Steps of the golden ratio keep any number of jobs far apart.
        static MADE: AtomicU32 = AtomicU32::new(0);
        let of_search = BuildHasherDefault::<DefaultHasher>::new().hash_one(std::process::id());
        let of_job = MADE.fetch_add(0x9e37_79b9, Ordering::Relaxed);
        Namespaces {
            has_pids: false,
            has_network: false,
            may_add_user: false,
            view: None,
            place: CString::default(),
            uid_map: format!("{0} {0} 1", geteuid().as_raw()),
            gid_map: format!("{0} {0} 1", getegid().as_raw()),
            first_pid: of_job.wrapping_add(of_search as u32),
        }
    }

    /// Shows the directory `view` instead of `base`, which is above `place`.
    pub fn show(&mut self, view: &Path, base: &Path, place: &Path) -> io::Result<()> {
        self.view = Some((text(view)?, text(base)?));
        self.place = text(place)?;
        Ok(())
    }

    /// Moves this process into the namespaces. Its next child is the first in the PID namespace.
    pub fn enter(&self) -> io::Result<()> {
        let kinds = libc::CLONE_NEWNS | if self.has_pids { libc::CLONE_NEWPID } else { 0 };
        match unshare(kinds) {
            Err(error) if self.may_add_user && error.raw_os_error() == Some(libc::EPERM) => {
                unshare(kinds | libc::CLONE_NEWUSER)?;
                write(c"/proc/self/setgroups", b"deny")?;
                write(c"/proc/self/uid_map", self.uid_map.as_bytes())?;
                write(c"/proc/self/gid_map", self.gid_map.as_bytes())
            }
            entered => entered,
        }
    }

    /// To be called by that child.
    pub fn set_up(&self) -> io::Result<()> {
        // The host's later mounts arrive here, and ours do not arrive there.
        mount(c"", c"/", c"", libc::MS_REC | libc::MS_SLAVE)?;
        if let Some((view, base)) = &self.view {
            mount(view, base, c"", libc::MS_BIND)?;
        }
        if self.has_pids {
            let flags = libc::MS_NOSUID | libc::MS_NODEV | libc::MS_NOEXEC;
            mount(c"proc", c"/proc", c"proc", flags)?;
            self.set_first_pid()?;
        }
        self.renew_network()
    }

    fn set_first_pid(&self) -> io::Result<()> {
        let mut text = [0; 24];
        let file = open(c"/proc/sys/kernel/pid_max", OFlags::RDONLY, Mode::empty())?;
        let len = rustix::io::read(file, &mut text)?;
        let max = str::from_utf8(text[..len].trim_ascii()).map(str::parse::<u32>);
        let Ok(Ok(max)) = max else {
            return Err(io::ErrorKind::InvalidData.into());
        };
        let first = (u64::from(max) * u64::from(self.first_pid)) >> 32;
        let mut digits = Cursor::new(&mut text[..]);
        write!(digits, "{first}")?;
        let len = digits.position() as usize;
        write(c"/proc/sys/kernel/ns_last_pid", &text[..len])
    }

    /// Moves to a new network with only a loopback interface. In the previous one, connections in
    /// `TIME_WAIT` would still hold their ports.
    pub fn renew_network(&self) -> io::Result<()> {
        if !self.has_network {
            return Ok(());
        }
        unshare(libc::CLONE_NEWNET)?;
        let socket = socket(AddressFamily::INET, SocketType::DGRAM, None)?;
        // SAFETY: zeros are a valid `ifreq`, and the kernel accesses nothing else.
        unsafe {
            let mut request: libc::ifreq = std::mem::zeroed();
            request.ifr_name[..2].copy_from_slice(&b"lo".map(|byte| byte as _));
            request.ifr_ifru.ifru_flags = libc::IFF_UP as _;
            let code = libc::SIOCSIFFLAGS as _;
            checked(libc::ioctl(socket.as_raw_fd(), code, &raw mut request)).map(drop)
        }
    }

    /// Shows `dir` at the place.
    pub fn mount(&self, dir: &CStr) -> io::Result<Mounted<'_>> {
        mount(dir, &self.place, c"", libc::MS_BIND)?;
        Ok(Mounted(&self.place))
    }
}

impl Drop for Mounted<'_> {
    fn drop(&mut self) {
        // SAFETY: the path is a C string. If this fails, the mount ends with its mount point, which
        // is removed before the next check.
        unsafe { libc::umount2(self.0.as_ptr(), libc::MNT_DETACH) };
    }
}

fn text(path: &Path) -> io::Result<CString> {
    Ok(CString::new(path.as_os_str().as_bytes())?)
}

fn unshare(kinds: c_int) -> io::Result<()> {
    // SAFETY: no pointer is passed, and the descriptor table is not among the kinds.
    checked(unsafe { libc::unshare(kinds) }).map(drop)
}

fn mount(from: &CStr, to: &CStr, kind: &CStr, flags: c_ulong) -> io::Result<()> {
    let [from, to, kind] = [from, to, kind].map(CStr::as_ptr);
    // SAFETY: the three are C strings, and the data may be null.
    checked(unsafe { libc::mount(from, to, kind, flags, std::ptr::null()) }).map(drop)
}

fn write(path: &CStr, text: &[u8]) -> io::Result<()> {
    rustix::io::write(open(path, OFlags::WRONLY, Mode::empty())?, text)?;
    Ok(())
}
