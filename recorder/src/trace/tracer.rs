//! The ptrace loop: follows all threads of a program through their system calls.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;

use afterimage_syscalls::{Call, Caller, filter};
use rustix::process::{Pid, Signal, WaitStatus, kill_process};

use super::Shared;
use super::calls::{Action, Decoder, Operation};
use super::effects::Start;
use super::listing::hide_tmpdir;
use crate::capture::affinity::Affinity;
use crate::capture::log;
use crate::capture::tree::ROOT;
use crate::ptrace::{self, Registers, Stop, unless_gone};
use crate::sandbox::Sandbox;
use crate::{lock, tmpdir};

pub struct Tracer {
    shared: Arc<Shared>,
    /// A seccomp filter stops the program at the calls that matter. Otherwise it stops at all.
    has_filter: bool,
    with_reads: bool,
    threads: BTreeMap<i32, Thread>,
    /// The thread that is in a file operation. They run one at a time, so that the tree changes in
    /// the same order as the directory. Calls that may wait for another thread are exempt.
    in_operation: Option<Pid>,
    /// Threads that wait for `in_operation`, stopped before their own call.
    held: VecDeque<(Pid, Call)>,
    is_killing: bool,
    pub affinity: Option<Arc<Affinity>>,
    /// Gets the calls between two directories, which a check that keeps running may make.
    pub sandbox: Option<Arc<Sandbox>>,
}

#[derive(Default)]
struct Thread {
    program: Option<Arc<str>>,
    call: Option<Running>,
}

/// A system call whose end the tracer waits for.
enum Running {
    /// The call must not run, so its arguments were made invalid. When it returns, the thread gets
    /// its registers back, with this result.
    Answered(Box<Registers>, i64),
    /// The call reads a directory into the buffer at this address.
    Listing(u64),
    Operation {
        operation: Box<Operation>,
        by: log::Caller,
        /// The number of the directory. A check that keeps running may outlive it.
        dir: u64,
        /// What was changed to make a write short: registers, and a word at an address.
        registers: Option<Box<Registers>>,
        word: Option<(u64, u64)>,
    },
}

impl Tracer {
    pub fn new(shared: Arc<Shared>, has_filter: bool, with_reads: bool) -> Tracer {
        Tracer {
            shared,
            has_filter,
            with_reads,
            threads: BTreeMap::new(),
            in_operation: None,
            held: VecDeque::new(),
            is_killing: false,
            affinity: None,
            sandbox: None,
        }
    }

    /// Returns when all threads have ended. After an error they are killed.
    pub fn follow(mut self) -> io::Result<()> {
        let mut failed = None;
        while let Some((thread, status)) = ptrace::next_event()? {
            let mut handled = unless_gone(self.event(thread, status));
            while handled.is_ok()
                && self.in_operation.is_none()
                && let Some((held, call)) = self.held.pop_front()
            {
                handled = unless_gone(self.enter(held, call));
            }
            if let Err(error) = handled {
                tracing::warn!(%error, "the program can't be followed");
                failed.get_or_insert(error);
                self.kill_all();
            }
        }
        failed.map_or(Ok(()), Err)
    }

    fn event(&mut self, thread: Pid, status: WaitStatus) -> io::Result<()> {
        // `PTRACE_O_TRACESYSGOOD` sets this bit at system calls, to tell them from a real trap.
        const SYSTEM_CALL: i32 = libc::SIGTRAP | 0x80;
        let Some(signal) = status.stopping_signal() else {
            tracing::debug!(thread = thread.as_raw_pid(), ?status, "a thread has ended");
            self.forget(thread);
            return Ok(());
        };
        self.thread(thread);
        if let Some(affinity) = &self.affinity {
            affinity.count_request(thread.as_raw_pid() as u32);
        }
        if self.is_killing {
            kill(thread);
            return ptrace::resume(thread, 0, /* stops_at_call */ false);
        }
        match (status.as_raw() >> 16, signal) {
            (libc::PTRACE_EVENT_SECCOMP, _) | (0, SYSTEM_CALL) => {
                match ptrace::stop_reason(thread)? {
                    Stop::Entry(call) if self.thread(thread).call.is_none() => {
                        self.enter(thread, call)
                    }
                    Stop::Entry(_) => self.resume(thread, 0),
                    Stop::Exit(result) => self.leave(thread, result),
                    // It was killed meanwhile.
                    Stop::Other => self.dying(thread),
                }
            }
            (libc::PTRACE_EVENT_EXIT, _) => self.dying(thread),
            (libc::PTRACE_EVENT_EXEC, _) => {
                // `exec` has ended the other threads, and this one has the main thread's id now.
                if let Some(former) = ptrace::id_before_exec(thread)? {
                    self.forget(former);
                }
                self.forget(thread);
                self.resume(thread, 0)
            }
            (ptrace::EVENT_STOP, libc::SIGSTOP | libc::SIGTSTP | libc::SIGTTIN | libc::SIGTTOU) => {
                ptrace::stay_stopped(thread)
            }
            (0, signal) => self.resume(thread, signal),
            _ => self.resume(thread, 0),
        }
    }

    fn thread(&mut self, thread: Pid) -> &mut Thread {
        self.threads.entry(thread.as_raw_pid()).or_default()
    }

    fn forget(&mut self, thread: Pid) {
        self.threads.remove(&thread.as_raw_pid());
        self.held.retain(|(held, _)| *held != thread);
        self.in_operation.take_if(|of| *of == thread);
    }

    fn resume(&mut self, thread: Pid, signal: i32) -> io::Result<()> {
        let stops_at_call = self.thread(thread).call.is_some() || !self.has_filter;
        ptrace::resume(thread, signal, stops_at_call)
    }

    /// A thread that is killed in a call does not stop at its end, but the call may have happened.
    fn dying(&mut self, thread: Pid) -> io::Result<()> {
        self.held.retain(|(held, _)| *held != thread);
        let result = Registers::of(thread)?.result();
        self.leave(thread, result)
    }

    /// A thread begins a system call.
    fn enter(&mut self, thread: Pid, call: Call) -> io::Result<()> {
        if call.number == libc::SYS_getdents64 && self.has_tmpdir() {
            self.thread(thread).call = Some(Running::Listing(call.args[1]));
            return self.resume(thread, 0);
        }
        if !filter::matters(call, self.with_reads) {
            return self.resume(thread, 0);
        }
        if self.in_operation.is_some() {
            self.held.push_back((thread, call));
            return Ok(());
        }
        let shared = self.shared.clone();
        let mut current = lock(&shared.current);
        let caller = &Caller::new(thread.as_raw_pid() as u32);
        if (current.as_ref()).is_none_or(|(_, mirror)| mirror.outside.is_none())
            && let Some(sandbox) = &self.sandbox
            && let Some(result) = sandbox.answer(caller, call)
        {
            return self.answer(thread, result);
        }
        let Some((dir, mirror)) = &mut *current else {
            return self.resume(thread, 0);
        };
        let action = Decoder { caller, mirror }.decode(call);
        if caller.is_hidden.get() {
            mirror.fail(format!(
                "process {} does not let its tracer look at it, as after a change of user",
                caller.thread
            ));
        }
        let operation = match action {
            None => return self.resume(thread, 0),
            Some(Action::Answer(result)) => return self.answer(thread, result),
            Some(Action::Run(operation)) => operation,
        };
        if let Some(is_write) = operation.follows_stores() {
            mirror.catch_up(is_write);
            mirror.discount_files_of_others(caller);
        }
        let reader = shared.stack_reader.as_ref();
        let reader = reader.filter(|_| operation.wants_stack(call.number));
        let program = &mut self.thread(thread).program;
        *program = program.take().or_else(|| caller.program().map(Arc::from));
        let by = log::Caller::new(
            caller.thread,
            reader.and_then(|read| read(caller.thread)),
            program.clone(),
        );
        mirror.tree.record_stats();
        mirror.tree.log.caller = by.clone();
        let cut = match mirror.start(&operation) {
            _ if mirror.tree.faults.is_killed => {
                self.kill_all();
                return Ok(());
            }
            Start::Pass => return self.resume(thread, 0),
            Start::Answer(result) => return self.answer(thread, result),
            Start::Run(cut) => cut,
        };
        let (mut registers, mut word) = (None, None);
        if let Some(cut) = cut {
            let before = Registers::of(thread)?;
            before
                .with_argument(cut.argument.0, cut.argument.1)
                .set(thread)?;
            registers = Some(Box::new(before));
            if let Some((address, new, old)) = cut.word {
                caller.set_words(address, &[new])?;
                word = Some((address, old));
            }
        }
        if !matches!(&operation, Operation::Write(write) if write.may_wait()) {
            self.in_operation = Some(thread);
        }
        let (operation, dir) = (Box::new(operation), *dir);
        self.thread(thread).call = Some(Running::Operation {
            operation,
            by,
            dir,
            registers,
            word,
        });
        self.resume(thread, 0)
    }

    fn has_tmpdir(&self) -> bool {
        let current = lock(&self.shared.current);
        let tree = current.as_ref().map(|(_, mirror)| &mirror.tree);
        tree.is_some_and(|tree| tree.lookup(ROOT, tmpdir::NAME.as_ref()).is_ok())
    }

    fn answer(&mut self, thread: Pid, result: i64) -> io::Result<()> {
        // No address, descriptor or process. To `kill`, -1 would mean all processes.
        const INVALID: u64 = !(1 << 31);
        let registers = Registers::of(thread)?;
        let invalid = (0..4).fold(registers, |all, index| all.with_argument(index, INVALID));
        invalid.set(thread)?;
        self.thread(thread).call = Some(Running::Answered(Box::new(registers), result));
        self.resume(thread, 0)
    }

    /// A thread's system call has its result.
    fn leave(&mut self, thread: Pid, result: i64) -> io::Result<()> {
        self.in_operation.take_if(|of| *of == thread);
        match self.thread(thread).call.take() {
            None => (),
            Some(Running::Answered(registers, result)) => {
                registers.with_result(result).set(thread)?;
            }
            Some(Running::Listing(buffer)) => {
                if let Ok(len) = usize::try_from(result) {
                    let len = hide_tmpdir(&Caller::new(thread.as_raw_pid() as u32), buffer, len)?;
                    Registers::of(thread)?.with_result(len as i64).set(thread)?;
                }
            }
            Some(Running::Operation {
                operation,
                by,
                dir,
                registers,
                word,
            }) => {
                let caller = Caller::new(by.thread);
                let shared = self.shared.clone();
                let mut seen = result;
                if let Some((current, mirror)) = &mut *lock(&shared.current)
                    && *current == dir
                    && result >= 0
                {
                    mirror.tree.record_stats();
                    mirror.tree.log.caller = by;
                    seen = mirror.complete(*operation, &caller, result as u64);
                    if mirror.tree.faults.is_killed {
                        self.kill_all();
                    }
                }
                if let Some((address, word)) = word {
                    caller.set_words(address, &[word])?;
                }
                if registers.is_some() || seen != result {
                    let registers =
                        registers.map_or_else(|| Registers::of(thread), |of| Ok(*of))?;
                    registers.with_result(seen).set(thread)?;
                }
            }
        }
        self.resume(thread, 0)
    }

    /// Also kills the threads that appear from now on.
    fn kill_all(&mut self) {
        self.is_killing = true;
        self.held.clear();
        for thread in self.threads.keys().copied().filter_map(Pid::from_raw) {
            kill(thread);
            // A thread that has stopped on its way out ignores the signal.
            let _ = ptrace::resume(thread, 0, /* stops_at_call */ false);
        }
    }
}

fn kill(thread: Pid) {
    // The thread may have ended.
    let _ = kill_process(thread, Signal::KILL);
}
