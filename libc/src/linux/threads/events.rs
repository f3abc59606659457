//! The calls on real pipes, sockets and epoll. None waits in the kernel: a thread asks without waiting,
//! and again whenever another one has used a real descriptor.
#![allow(non_upper_case_globals, reason = "libc's names")]
#![allow(
    unsafe_op_in_unsafe_fn,
    reason = "each use of a pointer follows its system call's manual"
)]

use libc::*;

use super::baton::{self, step};
use super::calls::{Args, after, idle, refuse, scheduler, wait};
use super::kernel::real;
use super::scheduler::{Step, Wait};

/// Passes on the result of a call that may have made a descriptor ready.
pub(super) fn announce(fd: usize, result: isize) -> isize {
    // The descriptors that the scheduler uses for itself must not change the schedule.
    let may_signal =
        fd as c_int > STDERR_FILENO && !baton::is_inside() && result != -EAGAIN as isize;
    if may_signal && scheduler(|it| it.wake(usize::MAX, |it| it == Wait::Event)) > 0 {
        step(Step::Continue);
    }
    result
}

/// A number or a `timeval`. Zeros if the descriptor is no socket.
fn option_of(fd: usize, option: c_int) -> [u64; 2] {
    let (mut value, mut len) = ([0_u64; 2], size_of::<timeval>() as socklen_t);
    // SAFETY: it gets room for that many bytes.
    unsafe {
        getsockopt(
            fd as c_int,
            SOL_SOCKET,
            option,
            value.as_mut_ptr().cast(),
            &raw mut len,
        )
    };
    value
}

/// The end of a wait that begins now, if the descriptor is a socket with a timeout.
fn deadline_ns(fd: usize, option: c_int) -> Option<u64> {
    let [s, us] = option_of(fd, option);
    (s | us != 0).then(|| after(s.saturating_mul(1_000_000_000).saturating_add(us * 1000)))
}

impl Args {
    /// The timeout is the last of the arguments.
    pub unsafe fn poll(self, number: c_long, timeout: usize, ns: Option<u64>) -> isize {
        let deadline_ns = ns.map(after);
        loop {
            match real(number, &self.0[..timeout]) {
                0 if ns == Some(0) => return self.sleep(deadline_ns),
                0 if wait(Wait::Event, deadline_ns) => {}
                // It is the watchdog's signal.
                result if result == -EINTR as isize => {}
                result => return idle(result),
            }
        }
    }

    /// A call that reads, writes or accepts, and may block.
    pub unsafe fn transfer(self, number: c_long) -> isize {
        let [fd, data, len, ..] = self.0;
        let flags = match number {
            SYS_sendto | SYS_recvfrom => self.0[3] as c_int,
            SYS_sendmsg | SYS_recvmsg => len as c_int,
            _ => 0,
        };
        let status = real(SYS_fcntl, &[fd, F_GETFL as usize]);
        if status < 0 || status as c_int & O_NONBLOCK != 0 || flags & MSG_DONTWAIT != 0 {
            return announce(fd, real(number, &self.0));
        } else if flags & (MSG_WAITALL | MSG_PEEK) == MSG_WAITALL | MSG_PEEK {
            return refuse("`MSG_PEEK` with `MSG_WAITALL`");
        }
        let writes = matches!(number, SYS_write | SYS_writev | SYS_sendto | SYS_sendmsg);
        let deadline_ns = deadline_ns(fd, if writes { SO_SNDTIMEO } else { SO_RCVTIMEO });
        let blocking = |number, args: &[usize]| loop {
            // No other thread runs meanwhile, so none sees the flag.
            real(
                SYS_fcntl,
                &[fd, F_SETFL as usize, status as usize | O_NONBLOCK as usize],
            );
            let result = real(number, args);
            real(SYS_fcntl, &[fd, F_SETFL as usize, status as usize]);
            if result != -EAGAIN as isize || !wait(Wait::Event, deadline_ns) {
                return announce(fd, result);
            }
        };
        let mut done = blocking(number, &self.0);
        if done <= 0
            || !writes
                && (flags & MSG_WAITALL == 0 || option_of(fd, SO_TYPE)[0] != SOCK_STREAM as u64)
        {
            return done;
        }
        // The kernel would have gone on until all buffers were done.
        let buffers: &[[usize; 2]] = match number {
            SYS_writev => std::slice::from_raw_parts(data as _, len),
            SYS_sendmsg | SYS_recvmsg => {
                let header = &*(data as *const msghdr);
                std::slice::from_raw_parts(header.msg_iov.cast(), header.msg_iovlen)
            }
            _ => &[[data, len]],
        };
        let for_rest = match number {
            SYS_write | SYS_writev => SYS_write,
            _ if writes => SYS_sendto,
            _ => SYS_recvfrom,
        };
        let mut end = 0;
        for [start, len] in buffers {
            end += len;
            while let left @ 1.. = end.saturating_sub(done as usize) {
                match blocking(for_rest, &[fd, start + len - left, left, flags as usize]) {
                    ..=0 => return done,
                    more => done += more,
                }
            }
        }
        done
    }
}
