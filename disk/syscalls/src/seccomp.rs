//! Builds and installs the seccomp filters of the tracer and of the listener.
#![allow(unsafe_code)]
#![deny(clippy::undocumented_unsafe_blocks)]

use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::sync::LazyLock;

use libc::{BPF_ABS, BPF_JEQ, BPF_JGE, BPF_JGT, BPF_JMP, BPF_JSET, BPF_K, BPF_LD, BPF_RET, BPF_W};
use libc::{c_int, c_long, sock_filter};

use crate::sys::checked;

/// If this variable is set, the recorded run has no filter. Without privileges, a filter disables
/// set-user-id.
pub const NO_SECCOMP: &str = "AFTERIMAGE_NO_SECCOMP";

/// `AUDIT_ARCH_*`: of this processor, and of the 32-bit programs that it runs.
#[cfg(target_arch = "x86_64")]
pub const ARCHS: [u32; 2] = [0xc000_003e, 0x4000_0003];
#[cfg(not(target_arch = "x86_64"))]
pub const ARCHS: [u32; 2] = [0xc000_00b7, 0x4000_0028];
pub const IS_X86: bool = cfg!(target_arch = "x86_64");
/// The calls of x86-64 with 32-bit pointers have this bit in their numbers.
pub const X32: u32 = 0x4000_0000;

// Offsets in `struct seccomp_data`.
const NUMBER: u32 = 0;
const ARCH: u32 = 4;
const ARGUMENTS: u32 = 16;

/// A call that is held: its architecture, its number, and a condition.
pub type Hold = (u32, u32, Only);

#[derive(Clone, Copy)]
pub enum Only {
    Always,
    /// The argument with this index has one of these bits.
    AnyOf(usize, c_int),
    /// The argument with this index has none of these bits.
    NoneOf(usize, c_int),
    /// The argument with this index is this.
    Is(usize, c_int),
    /// The argument with this index is greater than this.
    Above(usize, c_int),
    /// The upper half of the first argument is not this mark.
    Unmarked(u32),
}

impl Only {
    pub fn matches(self, args: [u64; 6]) -> bool {
        match self {
            Only::Always => true,
            Only::AnyOf(index, bits) => args[index] as c_int & bits != 0,
            Only::NoneOf(index, bits) => args[index] as c_int & bits == 0,
            Only::Is(index, value) => args[index] as c_int == value,
            Only::Above(index, value) => args[index] as u32 > value as u32,
            Only::Unmarked(mark) => args[0] >> 32 != u64::from(mark),
        }
    }

    /// The steps that skip the next one unless the call matches.
    fn steps(self) -> Vec<sock_filter> {
        match self {
            Only::Always => Vec::new(),
            Only::AnyOf(index, bits) => vec![
                load(ARGUMENTS + 8 * index as u32),
                skip_unless(BPF_JSET, bits as u32, 1),
            ],
            Only::NoneOf(index, bits) => vec![
                load(ARGUMENTS + 8 * index as u32),
                step(BPF_JMP | BPF_JSET | BPF_K, bits as u32, 1, 0),
            ],
            Only::Is(index, value) => vec![
                load(ARGUMENTS + 8 * index as u32),
                skip_unless(BPF_JEQ, value as u32, 1),
            ],
            Only::Above(index, value) => vec![
                load(ARGUMENTS + 8 * index as u32),
                skip_unless(BPF_JGT, value as u32, 1),
            ],
            Only::Unmarked(mark) => vec![load(ARGUMENTS + 4), skip_if_equal(mark)],
        }
    }
}

pub fn native((number, only): (c_long, Only)) -> Hold {
    (ARCHS[0], number as u32, only)
}

fn step(code: u32, k: u32, jt: u8, jf: u8) -> sock_filter {
    let code = code as u16;
    sock_filter { code, jt, jf, k }
}

fn load(offset: u32) -> sock_filter {
    step(BPF_LD | BPF_W | BPF_ABS, offset, 0, 0)
}

fn skip_unless(test: u32, value: u32, steps: u8) -> sock_filter {
    step(BPF_JMP | test | BPF_K, value, 0, steps)
}

fn skip_if_equal(value: u32) -> sock_filter {
    step(BPF_JMP | BPF_JEQ | BPF_K, value, 1, 0)
}

/// A filter that takes `action` for these calls, and allows the others.
pub fn filter(holds: impl IntoIterator<Item = Hold>, action: u32) -> Vec<sock_filter> {
    let hold = step(BPF_RET | BPF_K, action, 0, 0);
    // A tracer must learn of a program whose calls have other numbers.
    let mut filter = Vec::from_iter(
        (action == libc::SECCOMP_RET_TRACE)
            .then(|| foreign(action))
            .into_iter()
            .flatten(),
    );
    for (arch, number, only) in holds {
        let condition = only.steps();
        let rest = condition.len() as u8 + 1;
        filter.extend([load(ARCH), skip_unless(BPF_JEQ, arch, rest + 2)]);
        filter.extend([load(NUMBER), skip_unless(BPF_JEQ, number, rest)]);
        filter.extend(condition.into_iter().chain([hold]));
    }
    filter.push(step(BPF_RET | BPF_K, libc::SECCOMP_RET_ALLOW, 0, 0));
    filter
}

/// The same for a listener that also gets each call of a 32-bit program, so that it can refuse them.
pub fn guarding_filter(holds: impl IntoIterator<Item = Hold>) -> Vec<sock_filter> {
    let action = libc::SECCOMP_RET_USER_NOTIF;
    [&foreign(action)[..], &filter(holds, action)].concat()
}

/// The steps that take `action` for each call whose number is not that of this processor.
fn foreign(action: u32) -> [sock_filter; 6] {
    let hold = step(BPF_RET | BPF_K, action, 0, 0);
    let (is_native, is_x32) = (skip_if_equal(ARCHS[0]), skip_unless(BPF_JGE, X32, 1));
    [load(ARCH), is_native, hold, load(NUMBER), is_x32, hold]
}

/// A filter that allows these calls, and stops at all others. A 32-bit call fails.
pub fn filter_except(allowed: impl IntoIterator<Item = (c_long, Only)>) -> Vec<sock_filter> {
    let mut filter = filter(allowed.into_iter().map(native), libc::SECCOMP_RET_ALLOW);
    filter.pop();
    let [refuse, trace] = [
        libc::SECCOMP_RET_ERRNO | libc::ENOSYS as u32,
        libc::SECCOMP_RET_TRACE,
    ]
    .map(|action| step(BPF_RET | BPF_K, action, 0, 0));
    filter.extend([load(ARCH), skip_if_equal(ARCHS[0]), refuse, trace]);
    filter
}

/// Installs a seccomp filter in this process, and returns the call's result. A process without
/// privileges first gives up gaining any. Does not allocate.
pub fn install_filter(filter: &[sock_filter], flags: libc::c_ulong) -> io::Result<c_long> {
    let program = libc::sock_fprog {
        len: filter.len() as u16,
        filter: filter.as_ptr().cast_mut(),
    };
    // `SPEC_ALLOW`: older kernels otherwise slow the program down with mitigations.
    let flags = flags | libc::SECCOMP_FILTER_FLAG_SPEC_ALLOW;
    let mode = libc::SECCOMP_SET_MODE_FILTER;
    // SAFETY: the kernel only reads `program` and `filter`.
    let install =
        || checked(unsafe { libc::syscall(libc::SYS_seccomp, mode, flags, &raw const program) });
    match install() {
        Err(error) if error.raw_os_error() == Some(libc::EACCES) => {
            rustix::thread::set_no_new_privs(true)?;
            install()
        }
        installed => installed,
    }
}

/// Installs a seccomp filter, and returns the descriptor that receives the calls which it holds.
/// Does not allocate.
pub fn listen_to_calls(filter: &[sock_filter]) -> io::Result<OwnedFd> {
    let install = |flag| install_filter(filter, libc::SECCOMP_FILTER_FLAG_NEW_LISTENER | flag);
    // The first flag, of Linux 5.19, keeps signals from a call that is being recorded. The second
    // has no effect here, but shows that the kernel is 5.7 or later, and can continue a call.
    let listener = match install(libc::SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV) {
        Err(error) if error.raw_os_error() == Some(libc::EINVAL) => {
            install(libc::SECCOMP_FILTER_FLAG_TSYNC_ESRCH)
        }
        installed => installed,
    }?;
    // SAFETY: the new descriptor has no other owner.
    Ok(unsafe { OwnedFd::from_raw_fd(listener as RawFd) })
}

/// Fails unless a thread here can listen to the calls of a child.
pub fn can_listen() -> io::Result<()> {
    // A filter applies to the thread that installs it, so a thread of its own tries that.
    static TRIED: LazyLock<io::Result<()>> = LazyLock::new(|| {
        if !IS_X86 && !cfg!(target_arch = "aarch64") {
            return Err(io::Error::other("this processor's calls are not known"));
        }
        let filter = filter([], libc::SECCOMP_RET_USER_NOTIF);
        let thread = std::thread::Builder::new().spawn(move || listen_to_calls(&filter))?;
        thread.join().expect("it does not panic").map(drop)
    });
    let again = |error: &io::Error| io::Error::new(error.kind(), error.to_string());
    TRIED.as_ref().copied().map_err(again)
}

/// Makes a caller and the listener's thread take turns on one processor, which spares each held call
/// two wake-ups of another. Before Linux 6.6 this has no effect.
pub fn wake_in_turn(listener: &OwnedFd) {
    const SET_FLAGS: u32 = 0x4008_2104;
    const SYNC_WAKE_UP: libc::c_ulong = 1;
    // SAFETY: no pointer is passed.
    unsafe { libc::ioctl(listener.as_raw_fd(), SET_FLAGS as _, SYNC_WAKE_UP) };
}

/// The next call that the filter of `listener` holds.
pub fn held_call(listener: &OwnedFd) -> io::Result<libc::seccomp_notif> {
    // SAFETY: the struct has only integers. The kernel wants it zeroed, and writes no more than it.
    unsafe {
        let mut call: libc::seccomp_notif = std::mem::zeroed();
        let request = libc::SECCOMP_IOCTL_NOTIF_RECV;
        checked(libc::ioctl(listener.as_raw_fd(), request, &raw mut call)).map(|_| call)
    }
}

/// Ends a held call with 0 or a negated error. `None` lets the kernel carry it out.
pub fn answer_call(listener: &OwnedFd, id: u64, result: Option<i64>) -> io::Result<()> {
    let mut answer = libc::seccomp_notif_resp {
        id,
        val: 0,
        error: result.unwrap_or(0) as i32,
        flags: result.map_or(libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE as u32, |_| 0),
    };
    let request = libc::SECCOMP_IOCTL_NOTIF_SEND;
    // SAFETY: the kernel accesses only `answer`.
    checked(unsafe { libc::ioctl(listener.as_raw_fd(), request, &raw mut answer) }).map(drop)
}
