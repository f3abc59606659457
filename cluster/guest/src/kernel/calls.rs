//! Decides what becomes of each system call. [`TABLE`] says whether a call is simulated, passed on
//! or refused: none reaches the real kernel by default.
#![allow(non_upper_case_globals)] // The names of the calls.

mod aio;
mod container_files;
mod copies;
mod descriptors;
mod disk;
mod files;
mod futex;
mod listing;
mod maps;
mod messages;
mod metadata;
mod names;
mod open;
mod paths;
mod processes;
mod segments;
mod signals;
mod sizes;
mod syncs;
mod system;
mod time;
mod transfers;
mod users;

use std::io;

use afterimage_syscalls::seccomp::{Only, filter_except};
use afterimage_syscalls::{Call, in_modern_form};
use libc::*;
use rustix::io::Errno;

use self::Treatment::{Absent, InContainer, PassedOn, Refused, Returns, Simulated, SimulatedIf};
use super::{Kernel, NEVER, State, Wait};
use crate::interface::{Event, GuestError};
use crate::memory::Memory;
use crate::tracee::{call_of, with_call};
pub(super) use aio::Aio;
pub(super) use futex::FutexKey;
pub(super) use syncs::SyncedWrite;

type Handler = fn(&mut Kernel, Call) -> Handled;

/// What becomes of a system call.
#[derive(Clone, Copy)]
enum Treatment {
    /// The real kernel carries the call out, and the thread does not stop. Such a call does not wait,
    /// changes nothing outside the machine, and gives the same result in each run.
    PassedOn,
    /// The handler answers the call, delays it, or lets the real kernel carry it out.
    Simulated(Handler),
    /// The call is simulated if the argument with this index has the flag, and otherwise passed on.
    SimulatedIf {
        argument: usize,
        flag: c_int,
        handler: Handler,
    },
    /// The call is simulated in a container, and otherwise passed on.
    InContainer(Handler),
    /// The call returns this value, and has no effect.
    Returns(i64),
    /// The call fails as in a kernel without the feature. Programs probe for the feature and do
    /// without it, so the user is not told.
    Absent(Errno),
    /// The call fails, and the user is told.
    Refused(Errno),
}

/// The treatment by the method of `Kernel` with this name.
macro_rules! by {
    ($handler:ident) => {
        Simulated(|kernel, call| kernel.$handler(call))
    };
    ($handler:ident if argument $argument:literal has $flag:expr) => {
        SimulatedIf {
            argument: $argument,
            flag: $flag,
            handler: |kernel, call| kernel.$handler(call),
        }
    };
}

/// Any other call is refused with `ENOSYS`. An old call such as `open` is looked up in its modern form.
#[rustfmt::skip]
const TABLE: &[(&[c_long], Treatment)] = &[
    // Memory.
    (&[SYS_munmap, SYS_mremap, SYS_madvise, SYS_brk, SYS_memfd_create, SYS_shmdt], PassedOn),
    (&[SYS_mmap], by!(map_shared if argument 3 has MAP_SHARED)),
    (&[SYS_mprotect], by!(make_writable if argument 2 has PROT_WRITE)),
    (&[SYS_msync], by!(sync_memory)),
    (&[SYS_shmget], by!(get_segment)),
    (&[SYS_shmat], by!(attach_segment)),
    (&[SYS_shmctl], by!(control_segment)),
    (&[SYS_mlock, SYS_mlock2, SYS_munlock, SYS_mlockall, SYS_munlockall], Returns(0)),
    (&[SYS_membarrier, SYS_pkey_alloc, SYS_get_mempolicy, SYS_set_mempolicy, SYS_mbind], Absent(Errno::NOSYS)),

    // Descriptors of any kind.
    (&[SYS_close], by!(close)),
    (&[SYS_close_range], by!(close_range)),
    (&[SYS_dup, SYS_dup2, SYS_dup3], by!(duplicate)),
    (&[SYS_fcntl], by!(control_descriptor)),
    (&[SYS_ioctl], by!(control_device)),
    (&[SYS_read, SYS_readv, SYS_pread64, SYS_preadv, SYS_preadv2], by!(read)),
    (&[SYS_lseek], by!(seek)),
    (&[SYS_write, SYS_writev, SYS_pwrite64, SYS_pwritev, SYS_pwritev2], by!(write)),
    (&[SYS_sendfile], by!(send_file)),
    // Go copies by itself only after this error.
    (&[SYS_splice], Refused(Errno::INVAL)),
    (&[SYS_copy_file_range], by!(copy_range)),

    // Open files.
    (&[SYS_ftruncate], by!(truncate_descriptor)),
    (&[SYS_fallocate], by!(allocate)),
    (&[SYS_fsync, SYS_fdatasync], by!(sync_descriptor)),
    (&[SYS_sync, SYS_syncfs], by!(sync_filesystem)),
    (&[SYS_sync_file_range], by!(start_write_back)),
    (&[SYS_fadvise64], by!(advise)),
    (&[SYS_readahead], by!(read_ahead)),
    (&[SYS_flock], by!(lock_file)),
    (&[SYS_getdents, SYS_getdents64], by!(list_dir)),

    // Linux AIO.
    (&[SYS_io_setup], by!(set_up_aio)),
    (&[SYS_io_submit], by!(submit_aio)),
    (&[SYS_io_getevents, SYS_IO_PGETEVENTS], by!(reap_aio)),
    (&[SYS_io_cancel], by!(cancel_aio)),
    (&[SYS_io_destroy], by!(destroy_aio)),

    // Paths.
    (&[SYS_openat], by!(open)),
    (&[SYS_openat2], by!(open_strictly)),
    (&[SYS_mkdirat, SYS_mknodat, SYS_unlinkat, SYS_symlinkat], by!(change_one_name)),
    (&[SYS_renameat2], by!(rename)),
    (&[SYS_linkat], by!(link)),
    (&[SYS_truncate], by!(truncate)),
    (&[SYS_access, SYS_readlink, SYS_chdir, SYS_execve], by!(use_path)),
    (&[SYS_faccessat, SYS_faccessat2, SYS_readlinkat, SYS_execveat], by!(use_path_at)),
    (&[SYS_getcwd, SYS_fchdir, SYS_umask], PassedOn),

    // The status of files.
    (&[SYS_stat, SYS_lstat, SYS_fstat, SYS_newfstatat, SYS_statx], by!(stat)),
    (&[SYS_statfs, SYS_fstatfs], by!(stat_filesystem)),
    (&[SYS_utimensat, SYS_futimesat], by!(set_times)),
    (&[SYS_fchmod, SYS_fchown, SYS_fchmodat, SYS_fchownat], by!(set_rights)),
    (&[SYS_getxattr, SYS_lgetxattr, SYS_fgetxattr], by!(get_attributes)),
    (&[SYS_listxattr, SYS_llistxattr, SYS_flistxattr], by!(get_attributes)),
    (&[SYS_SETXATTRAT, SYS_fsetxattr], by!(set_attribute)),

    // Pipes, counters, timers, polling and sockets.
    (&[SYS_pipe, SYS_pipe2, SYS_eventfd, SYS_eventfd2], by!(use_objects)),
    (&[SYS_timerfd_create, SYS_timerfd_settime, SYS_timerfd_gettime], by!(use_objects)),
    (&[SYS_epoll_create, SYS_epoll_create1, SYS_epoll_ctl], by!(use_objects)),
    (&[SYS_epoll_wait, SYS_epoll_pwait, SYS_epoll_pwait2], by!(use_objects)),
    (&[SYS_poll, SYS_ppoll, SYS_select, SYS_pselect6], by!(use_objects)),
    (&[SYS_socket, SYS_socketpair, SYS_bind, SYS_listen, SYS_connect, SYS_accept, SYS_accept4], by!(use_objects)),
    (&[SYS_shutdown, SYS_getsockname, SYS_getpeername, SYS_setsockopt, SYS_getsockopt], by!(use_objects)),
    (&[SYS_sendto, SYS_sendmmsg, SYS_recvfrom, SYS_recvmmsg], by!(use_objects)),
    (&[SYS_sendmsg], by!(send_message)),
    (&[SYS_recvmsg], by!(receive_message)),

    // Time.
    (&[SYS_clock_gettime, SYS_gettimeofday, SYS_time], by!(read_clock)),
    (&[SYS_clock_getres], by!(clock_resolution)),
    (&[SYS_nanosleep, SYS_clock_nanosleep], by!(nanosleep)),
    (&[SYS_alarm], by!(alarm)),
    (&[SYS_getitimer, SYS_setitimer], by!(interval_timer)),
    (&[SYS_times], by!(process_times)),

    // Signals.
    (&[SYS_rt_sigprocmask, SYS_rt_sigpending, SYS_sigaltstack], PassedOn),
    // `resume` looks at this call, and lets it through within the same turn.
    (&[SYS_rt_sigreturn], by!(let_through)),
    (&[SYS_rt_sigaction], by!(set_signal_action)),
    (&[SYS_kill, SYS_tkill, SYS_tgkill, SYS_rt_sigqueueinfo, SYS_rt_tgsigqueueinfo], by!(send_signal)),
    (&[SYS_pause, SYS_rt_sigsuspend], by!(suspend)),
    (&[SYS_rt_sigtimedwait], by!(take_signal)),
    (&[SYS_signalfd4], by!(open_signals)),

    // Threads and processes.
    (&[SYS_futex], by!(futex)),
    (&[SYS_sched_yield], by!(give_way)),
    (&[SYS_clone], by!(clone_thread)),
    (&[SYS_fork, SYS_vfork, SYS_exit_group], by!(let_through)),
    (&[SYS_set_tid_address], by!(set_exit_futex)),
    (&[SYS_exit], by!(exit_thread)),
    (&[SYS_wait4, SYS_waitid], by!(wait_for_child)),
    (&[SYS_getrusage], by!(resource_usage)),
    (&[SYS_setrlimit, SYS_prlimit64], by!(resource_limit)),
    (&[SYS_prctl], by!(process_control)),
    (&[SYS_arch_prctl], by!(processor_control)),
    (&[SYS_set_robust_list, SYS_getrlimit, SYS_capget], PassedOn),
    (&[SYS_getpid, SYS_gettid, SYS_getppid, SYS_getpgid, SYS_getpgrp, SYS_getsid, SYS_setpgid, SYS_setsid], PassedOn),
    (&[SYS_getuid, SYS_geteuid, SYS_getresuid, SYS_getgid, SYS_getegid, SYS_getresgid], InContainer(|kernel, call| kernel.get_ids(call))),
    (&[SYS_setuid, SYS_setreuid, SYS_setresuid, SYS_setgid, SYS_setregid, SYS_setresgid, SYS_setgroups], InContainer(|kernel, call| kernel.set_ids(call))),
    (&[SYS_chroot], InContainer(|kernel, call| kernel.change_root(call))),
    // No process has a capability that it could give up.
    (&[SYS_getgroups, SYS_capset], Returns(0)),
    (&[SYS_rseq, SYS_clone3, SYS_pidfd_open], Absent(Errno::NOSYS)),

    // The machine, and priorities, which only affect speed.
    (&[SYS_uname, SYS_sched_get_priority_max, SYS_sched_get_priority_min], PassedOn),
    (&[SYS_getrandom], by!(random_bytes)),
    (&[SYS_sysinfo], by!(system_information)),
    (&[SYS_sched_getaffinity], by!(affinity)),
    (&[SYS_getcpu], by!(current_cpu)),
    (&[SYS_sched_getparam], by!(scheduling_priority)),
    (&[SYS_sched_setaffinity, SYS_sched_getscheduler, SYS_sched_setscheduler, SYS_sched_setparam], Returns(0)),
    (&[SYS_setpriority, SYS_ioprio_get, SYS_ioprio_set], Returns(0)),
    // This is the kernel's encoding of a niceness of 0.
    (&[SYS_getpriority], Returns(20)),
];

const SYS_IO_PGETEVENTS: c_long = 333;
const SYS_SETXATTRAT: c_long = 463;

/// The table by the number of the call. A call that is listed twice does not compile.
static TREATMENTS: [Option<Treatment>; 512] = {
    let mut treatments = [None; 512];
    let mut rows = TABLE;
    while let [(numbers, treatment), later_rows @ ..] = rows {
        let mut numbers = *numbers;
        while let [number, later_numbers @ ..] = numbers {
            let earlier = treatments[*number as usize].replace(*treatment);
            assert!(earlier.is_none(), "a call is listed twice");
            numbers = later_numbers;
        }
        rows = later_rows;
    }
    treatments
};

/// The seccomp filter, which stops a thread at each call that is not passed on.
pub(super) fn filter(is_container: bool) -> Vec<sock_filter> {
    let passed_on = TABLE.iter().filter_map(|(numbers, treatment)| {
        let only = match *treatment {
            PassedOn => Only::Always,
            InContainer(_) if !is_container => Only::Always,
            SimulatedIf { argument, flag, .. } => Only::NoneOf(argument, flag),
            _ => return None,
        };
        Some(numbers.iter().map(move |number| (*number, only)))
    });
    filter_except(passed_on.flatten())
}

pub(super) fn name_of(number: i64) -> String {
    match syscalls::Sysno::new(number as usize) {
        Some(call) => call.name().to_owned(),
        None => format!("system call {number}"),
    }
}

enum CallError {
    /// The program gets this.
    Errno(Errno),
    /// The disk has lost its power during the call.
    PowerLost,
    /// The calling thread exists no more.
    Ended,
    Fatal(GuestError),
}

impl From<Errno> for CallError {
    fn from(errno: Errno) -> Self {
        CallError::Errno(errno)
    }
}

impl From<io::Error> for CallError {
    fn from(error: io::Error) -> Self {
        CallError::Fatal(error.into())
    }
}

impl From<GuestError> for CallError {
    fn from(error: GuestError) -> Self {
        CallError::Fatal(error)
    }
}

type Handled<T = State> = Result<T, CallError>;

const SUCCESS: Handled = Ok(State::Returns(0));

fn require(condition: bool, otherwise: Errno) -> Result<(), Errno> {
    condition.then_some(()).ok_or(otherwise)
}

impl Kernel<'_> {
    /// Looks at the call of the current thread.
    pub(super) fn dispatch(&mut self) -> Result<(), GuestError> {
        let call = in_modern_form(call_of(&self.thread().registers));
        self.thread().wake(State::Called);
        let handled = self.handle(call);
        if self.system.has_used_disk {
            self.note_work();
        } else if let (SYS_write, Ok(_)) | (_, Ok(State::Waits(_))) = (call.number, &handled) {
            self.note_end_of_job();
        }
        // Another thread could change what the decision to let the call through rests on.
        let is_real = matches!(handled, Ok(State::Continues));
        self.settle(handled)?;
        if is_real {
            self.resume()?;
        }
        self.follow_real_call()
    }

    fn settle(&mut self, handled: Handled) -> Result<(), GuestError> {
        self.thread().state = match handled {
            Ok(state) => state,
            Err(CallError::Errno(errno)) => State::Returns(-i64::from(errno.raw_os_error())),
            Err(CallError::PowerLost) => State::Parked,
            Err(CallError::Ended) => return Ok(()),
            Err(CallError::Fatal(error)) => return Err(error),
        };
        Ok(())
    }

    fn handle(&mut self, call: Call) -> Handled {
        if let Some(write) = self.thread().synced_write.take() {
            return self.finish_write(write);
        }
        self.hardware.objects.advance(self.hardware.now_ns);
        let listed = TREATMENTS.get(call.number as usize).copied().flatten();
        match listed.unwrap_or(Refused(Errno::NOSYS)) {
            PassedOn => Ok(State::Continues),
            Simulated(handler) | InContainer(handler) | SimulatedIf { handler, .. } => {
                handler(self, call)
            }
            Returns(result) => Ok(State::Returns(result)),
            Absent(errno) => Err(errno.into()),
            Refused(errno) => self.refuse(&name_of(call.number), errno),
        }
    }

    /// For a call that the real kernel carries out, but at which another thread may take over.
    fn let_through(&mut self, _: Call) -> Handled {
        Ok(State::Continues)
    }

    fn refuse<T>(&mut self, what: &str, errno: Errno) -> Handled<T> {
        self.report_refusal(what);
        Err(errno.into())
    }

    fn report_refusal(&mut self, what: &str) {
        if self.hardware.refused.insert(what.to_owned()) {
            self.hardware.events.push(Event::Refused(what.to_owned()));
        }
    }

    fn memory(&self) -> Memory {
        self.tracee().memory()
    }

    /// Has the real kernel make a call that can't block, in place of the thread's own.
    fn real(&mut self, number: i64, args: [u64; 6]) -> Handled<i64> {
        let (tracee, registers) = (self.tracee(), self.thread().registers);
        tracee.set_registers(with_call(registers, Call { number, args }))?;
        tracee.run_to_call_boundary()?;
        match tracee.registers()?.rax.cast_signed() {
            error @ -4095..0 => Err(Errno::from_raw_os_error(-error as i32).into()),
            result => Ok(result),
        }
    }

    /// Succeeds with a value in the program's memory.
    fn answer<T: bytemuck::Pod>(&self, at: u64, value: T) -> Handled {
        self.memory().put(at, value)?;
        SUCCESS
    }

    fn wait(&mut self, wait: Wait, until_ns: Option<u64>) -> Handled {
        self.note_work();
        let thread = self.thread();
        thread.due_ns = until_ns.unwrap_or(NEVER);
        match wait {
            // A signal that is blocked until now may be pending.
            Wait::Objects { mask_at: 1.., .. } | Wait::Signal { .. } => thread.is_signalled = true,
            Wait::Sleep { .. } => {}
            _ => thread.yields = 0,
        }
        Ok(State::Waits(wait))
    }
}
