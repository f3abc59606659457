//! Keeps signals from failing the calls that the listener holds.
//!
//! Until the listener has received a call, a signal interrupts it, and without `SA_RESTART` it fails
//! with `EINTR`. A real disk never does that. Only a tracer can overrule the kernel there, so a
//! thread traces the program. It stops it at signals and forks, and not at system calls.

use std::io::{self, Write};
use std::path::Path;
use std::process::ChildStdin;
use std::sync::mpsc::channel;
use std::thread::{Builder, JoinHandle};

use afterimage_syscalls::seccomp::{ARCHS, Hold};
use afterimage_syscalls::{Call, Caller, in_modern_form};
use rustix::fs::{AtFlags, CWD, FileType, StatxFlags, statx};
use rustix::process::{Pid, WaitStatus};

use crate::ptrace::{self, Registers, unless_gone};
use crate::sys::start_watcher;

// The kernel's results for an interrupted call. It is repeated with `SA_RESTART`, always, or if no
// handler runs.
const ERESTARTSYS: i64 = -512;
const ERESTARTNOINTR: i64 = -513;
const ERESTARTNOHAND: i64 = -514;
const EINTR: i64 = -libc::EINTR as i64;

pub struct Restarter {
    thread: JoinHandle<io::Result<()>>,
    thread_id: Pid,
    /// The input of a child of that thread. Only the end of a child wakes the thread from its wait.
    alarm: ChildStdin,
}

impl Restarter {
    /// Follows a process that has no thread or child yet.
    pub fn start(program: Pid, holds: Vec<Hold>) -> io::Result<Self> {
        let (started, start) = channel();
        let follow = move || {
            ptrace::seize(program, /* more_options */ 0)?;
            let mut alarm = start_watcher("read -r _", &[])?;
            let input = alarm.stdin.take().expect("it is piped");
            let sent = started.send((rustix::thread::gettid(), input));
            sent.map_err(io::Error::other)?;
            let alarm = Pid::from_child(&alarm);
            while let Some((thread, status)) = ptrace::next_event()?.filter(|it| it.0 != alarm) {
                unless_gone(resume(thread, status, &holds))?;
            }
            Ok(())
        };
        let thread = Builder::new().name("afterimage-restarter".into());
        let thread = thread.spawn(follow)?;
        match start.recv() {
            Ok((thread_id, alarm)) => Ok(Restarter {
                thread,
                thread_id,
                alarm,
            }),
            Err(ended) => super::join(thread).and(Err(io::Error::other(ended))),
        }
    }

    /// When this returns, the program runs on without a tracer.
    pub fn end(mut self) -> io::Result<()> {
        // If this fails, the child has ended already.
        let _ = self.alarm.write_all(b"\n");
        super::join(self.thread)?;
        // The kernel detaches the tracees of a thread only after it has become joinable.
        let task = format!("/proc/self/task/{}", self.thread_id.as_raw_pid());
        while Path::new(&task).exists() {
            std::thread::yield_now();
        }
        Ok(())
    }
}

fn resume(thread: Pid, status: WaitStatus, holds: &[Hold]) -> io::Result<()> {
    let signal = match (status.as_raw() >> 16, status.stopping_signal()) {
        (_, None) => return Ok(()),
        (0, Some(signal)) => restart(thread, holds).map(|()| signal)?,
        (ptrace::EVENT_STOP, Some(signal)) if signal != libc::SIGTRAP => {
            return ptrace::stay_stopped(thread);
        }
        _ => 0,
    };
    ptrace::resume(thread, signal, /* stops_at_call */ false)
}

/// For a thread that is about to get a signal.
fn restart(thread: Pid, holds: &[Hold]) -> io::Result<()> {
    let registers = Registers::of(thread)?;
    let Some(call) = registers.interrupted_call() else {
        return Ok(());
    };
    let is_held = holds.iter().any(|(arch, number, only)| {
        (*arch, i64::from(*number)) == (ARCHS[0], call.number) && only.matches(call.args)
    });
    let result = match registers.result() {
        ERESTARTSYS if is_held && !may_wait(thread, call) => ERESTARTNOINTR,
        // Under a tracer, even an ignored signal ends a call such as `epoll_wait`.
        EINTR if call.number != libc::SYS_close => ERESTARTNOHAND,
        _ => return Ok(()),
    };
    registers.with_result(result).set(thread)
}

/// A call may wait for a lock or for a reader, and programs end that wait with a signal.
fn may_wait(thread: Pid, call: Call) -> bool {
    let Call { number, args } = in_modern_form(call);
    let caller = Caller::new(thread.as_raw_pid() as u32);
    match number {
        libc::SYS_flock => args[1] as i32 & libc::LOCK_NB == 0,
        libc::SYS_fcntl => matches!(args[1] as i32, libc::F_SETLKW | libc::F_OFD_SETLKW),
        libc::SYS_sendmsg | libc::SYS_sendmmsg => {
            let flags = args[if number == libc::SYS_sendmsg { 2 } else { 3 }] as i32;
            let socket = caller.opened(args[0]);
            flags & libc::MSG_DONTWAIT == 0
                && socket.is_some_and(|socket| socket.flags & libc::O_NONBLOCK == 0)
        }
        libc::SYS_openat | libc::SYS_openat2 => caller.path(args[0], args[1]).is_some_and(|path| {
            let found = statx(CWD, path, AtFlags::STATX_DONT_SYNC, StatxFlags::TYPE);
            found.is_ok_and(|it| FileType::from_raw_mode(it.stx_mode.into()).is_fifo())
        }),
        _ => false,
    }
}
