//! What the kernel knows of a thread of this process.

use std::time::Duration;

use libc::*;

use super::route::unobserved;

#[derive(Clone, Copy, PartialEq)]
pub(super) struct Task(pub pid_t);

impl Task {
    pub fn current() -> Self {
        // SAFETY: it takes no arguments.
        Task(unsafe { gettid() })
    }

    /// False if it waits for something other than a CPU or a disk, or has ended.
    #[allow(clippy::disallowed_methods, reason = "it is the kernel's own file")]
    pub fn is_running(self) -> bool {
        let status = unobserved(|| std::fs::read(format!("/proc/self/task/{}/stat", self.0)));
        // The state follows the name, which is in parentheses and may have some itself.
        let state = |line: Vec<u8>| line.rsplit(|byte| *byte == b')').next()?.get(1).copied();
        matches!(status.ok().and_then(state), Some(b'R' | b'D'))
    }

    /// `None` if it has ended.
    pub fn cpu_time(self) -> Option<Duration> {
        // What `pthread_getcpuclockid` returns, which needs a handle that is still valid.
        let clock = (!self.0 << 3) | 6;
        let (tv_sec, tv_nsec) = (0, 0);
        let mut time = timespec { tv_sec, tv_nsec };
        // SAFETY: it gets room for its result. A simulator may have replaced libc's function.
        let result = unsafe { syscall(SYS_clock_gettime, clock, &raw mut time) };
        (result == 0).then(|| Duration::new(time.tv_sec as u64, time.tv_nsec as u32))
    }
}
