//! Starts templates, and serves the processes that they fork.

use std::cell::Cell;
use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read, Seek};
use std::net::Shutdown;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, ExitStatus};
use std::sync::{Arc, Condvar, Mutex, OnceLock, PoisonError};
use std::{env, thread};

use afterimage_disk::explore::launcher::{
    Launch, LaunchReport, Launched, Launcher, Schedule, StopKind, Tracing,
};
use afterimage_disk::fs::Fs;
use afterimage_disk::lines::safe_for_logs;
use afterimage_disk::real_io::{CopyGuard, Entrance};

use super::atomics::{Module, PATCHES};
use super::blocked::Waits;
use super::channel::{Channel, Message, Order, Received, Stack};
use super::holders::LockWord;
use super::kernel::thread_cpu_time_ms;
use super::remote::Server;
use super::scheduler::Id;
use super::template::{History, MARK};
use super::transcript::{Transcript, in_sequence};
use crate::linux::lock;
use crate::linux::maps::memory_file;

/// For how long a thread may run or block without a call, and the same once one has done so.
const PATIENCE_MS: u64 = 4000;
const SHORT_PATIENCE_MS: u64 = 300;
/// With rseq, glibc learns the real CPU without a call. With fewer arenas, a thread of the store could
/// share one with the scheduler.
const TUNABLES: &str = "glibc.pthread.rseq=0:glibc.malloc.arena_max=1024";

const REMEDY: &str = "Exempt a file with `Mount::allow_real`, or all with `Explore::allow_real_io`";

thread_local! {
    /// The test's own thread simulates the disk. Each run is charged with its CPU time since this reading.
    static COUNTED_CPU_MS: Cell<u64> = const { Cell::new(0) };
}

pub(super) struct Templates {
    test: String,
    history: History,
    has_random_addresses: bool,
    patched: Vec<Module>,
    idle: Mutex<VecDeque<Template>>,
    returned: Condvar,
    /// The first report of a hang stands for all: each names another place in the same loop.
    hang: OnceLock<String>,
    /// Ends at which threads waited for one lock, with its holder, which was idle. Each run of a store
    /// with such a pool ends so, and repeating all of them would be slow.
    idle_pools: Mutex<Vec<(Waits, Id)>>,
}

struct Template {
    child: Child,
    socket: UnixStream,
    output: File,
    guard: Option<CopyGuard>,
}

impl Templates {
    pub fn new(history: History) -> Self {
        let Some(test) = thread::current().name().map(str::to_owned) else {
            panic!("call `schedule_threads` on the thread of a test, which has that test's name");
        };
        COUNTED_CPU_MS.set(thread_cpu_time_ms());
        let (first, has_random_addresses, patched) = Template::start(&test, &history);
        // Two take turns, so that a run is compared with one in another process of the test.
        let second = (!has_random_addresses).then(|| Template::start(&test, &history).0);
        Templates {
            idle: Mutex::new([first].into_iter().chain(second).collect()),
            test,
            history,
            has_random_addresses,
            patched,
            returned: Condvar::new(),
            hang: OnceLock::new(),
            idle_pools: Mutex::default(),
        }
    }

    fn take(&self) -> Template {
        // With ASLR, each template has other addresses, so the jobs must share one.
        let must_wait = |idle: &mut VecDeque<_>| idle.is_empty() && self.has_random_addresses;
        let idle = self.returned.wait_while(lock(&self.idle), must_wait);
        let taken = idle.unwrap_or_else(PoisonError::into_inner).pop_front();
        taken.unwrap_or_else(|| Template::start(&self.test, &self.history).0)
    }

    /// Also returns the status of a process that has not ended in order.
    fn serve(
        &self,
        channel: Channel,
        launch: &Launch,
        fs: Arc<dyn Fs>,
        report: &mut dyn FnMut(LaunchReport),
    ) -> io::Result<(Launched, Option<ExitStatus>)> {
        self.start(channel, launch, Vec::new())?;
        let (mut server, mut transcript) =
            (Server::new(fs, channel), Transcript::new(launch, report));
        loop {
            match channel.receive()? {
                Received::Frame(frame) => transcript.take(frame, &mut server)?,
                Received::Exit(status) => {
                    let status = transcript
                        .end()
                        .is_none()
                        .then(|| ExitStatus::from_raw(status));
                    self.find_holders(channel, launch, &server.answers, &mut transcript)?;
                    return Ok((transcript.finish(&self.hang), status));
                }
            }
        }
    }

    fn start(&self, channel: Channel, launch: &Launch, watched: Vec<LockWord>) -> io::Result<()> {
        let patience_ms = self.hang.get().map_or(PATIENCE_MS, |_| SHORT_PATIENCE_MS);
        channel.write_all(&[0])?;
        let order = Order {
            launch,
            patience_ms,
            watched,
        };
        channel.send(&order, &Stack::EMPTY, &[])
    }

    /// Repeats a run whose threads still wait for locks, to learn who holds those.
    fn find_holders(
        &self,
        channel: Channel,
        launch: &Launch,
        answers: &[Vec<u8>],
        transcript: &mut Transcript,
    ) -> io::Result<()> {
        let words = transcript.blocked.words();
        if words.is_empty() {
            return Ok(());
        }
        let Some(switches) = transcript.end().and_then(|end| end.switches.clone()) else {
            return Ok(());
        };
        let waits = transcript.blocked.waits().clone();
        if let Some((_, holder)) = lock(&self.idle_pools).iter().find(|pool| pool.0 == waits) {
            transcript.blocked.set_holders(words[0], &[*holder]);
            return Ok(());
        }
        let again = Launch {
            // A random schedule would take another course with more traps.
            schedule: Schedule::Switches(switches),
            tracing: Tracing::Nothing,
            wants_stacks: false,
            ..launch.clone()
        };
        self.start(channel, &again, words.clone())?;
        let (mut answers, mut repeated, mut holders) = (answers.iter(), Vec::new(), Vec::new());
        while let Received::Frame(frame) = channel.receive()? {
            match frame.message {
                Message::File(..) => match answers.next() {
                    Some(answer) => channel.write_all(answer)?,
                    // It has taken another course, and ends at this frame.
                    None => channel.send_exit(0)?,
                },
                Message::Blocked(_, wait) => repeated.push(wait),
                Message::Holders(found) => holders = found,
                _ => {}
            }
        }
        if !repeated.iter().eq(waits.iter().map(|(wait, _)| wait)) {
            return Ok(());
        }
        for (word, holders) in words.iter().zip(&holders) {
            if let Some(holders) = holders {
                transcript.blocked.set_holders(*word, holders);
            }
        }
        if let [Some(holders)] = &holders[..]
            && let [holder] = holders[..]
            && transcript.blocked.is_idle(holder)
        {
            lock(&self.idle_pools).push((waits, holder));
        }
        Ok(())
    }
}

impl Launcher for Templates {
    fn run(
        &self,
        launch: &Launch,
        fs: Arc<dyn Fs>,
        report: &mut dyn FnMut(LaunchReport),
    ) -> Launched {
        let mut template = self.take();
        let served = self.serve(template.channel(), launch, fs, report);
        let output = template.take_output();
        let refusal = template.guard.as_ref().and_then(CopyGuard::take_refusal);
        lock(&self.idle).push_back(template);
        self.returned.notify_one();
        if launch.wants_output {
            eprint!("{output}");
        }
        let (mut launched, status) =
            served.unwrap_or_else(|error| panic!("a template broke: {error}\n{output}"));
        let cpu_ms = thread_cpu_time_ms();
        launched.cpu_ms += cpu_ms - COUNTED_CPU_MS.replace(cpu_ms);
        if let Some(status) = status {
            let last = output.lines().rfind(|line| !line.trim().is_empty());
            let last = last.map_or(String::new(), |line| format!(", after {line:?}"));
            let status = status.to_string().replace(" (core dumped)", "");
            launched.error = in_sequence(
                launched.error,
                Some(format!("the process ended with {status}{last}")),
            );
        }
        // Whatever the store does after a refused call says nothing about its data.
        if let Some(refusal) = refusal {
            launched.error = Some(format!("not simulated: {refusal}. {REMEDY}"));
            launched.error_kind = StopKind::Failure;
        }
        launched
    }

    fn has_random_addresses(&self) -> bool {
        self.has_random_addresses
    }

    fn switch_points(&self) -> String {
        let has = |module| self.patched.contains(&module);
        let pthread = if has(Module::Pthread) {
            ", pthread locks"
        } else {
            ""
        };
        let atomics = if !has(Module::Executable) {
            ", but NO atomics and no free Rust locks, which need a position-independent executable"
        } else if PATCHES.iter().any(|(patch, _)| patch.has_loads()) {
            " and the executable's atomics (loads and plain stores only in unoptimized Rust)"
        } else {
            " and the executable's atomics (no loads or plain stores in this build)"
        };
        format!("calls{pthread}{atomics}")
    }
}

impl Template {
    /// Also returns whether it has random addresses, and in which modules it counts atomics.
    fn start(test: &str, history: &History) -> (Template, bool, Vec<Module>) {
        let spawned = Template::spawn(test, history.is_guarded);
        let mut template = spawned.unwrap_or_else(|it| panic!("the test can't start itself: {it}"));
        let channel = template.channel();
        let sent = channel.send(history, &Stack::EMPTY, &[]).and_then(|()| {
            for (patch, code) in &*PATCHES {
                channel.send(&Some(patch), &Stack::EMPTY, code)?;
            }
            channel.send(&None::<()>, &Stack::EMPTY, &[])
        });
        let answer = sent.and_then(|()| channel.receive_frame());
        if let Some(refusal) = template.guard.as_ref().and_then(CopyGuard::begin_forks) {
            panic!(
                "`schedule_threads` runs the earlier lines of the test {test:?} again, and there {refusal}. \
                 They may create temporary files. {REMEDY}"
            );
        }
        match answer.map(|frame| frame.message) {
            Ok(Message::Ready {
                has_random_addresses,
                patched,
            }) => (template, has_random_addresses, patched),
            _ => panic!(
                "`schedule_threads` runs the test {test:?} again in a process of its own, but that \
                 did not begin this exploration. It printed:\n{}",
                template.take_output()
            ),
        }
    }

    fn spawn(test: &str, is_guarded: bool) -> io::Result<Template> {
        let ((socket, theirs), output) = (UnixStream::pair()?, memory_file(c"afterimage-output")?);
        let mut command = Command::new(env::current_exe()?);
        match test {
            "main" => command.args(env::args_os().skip(1)),
            _ => command.args([
                test,
                "--exact",
                "--nocapture",
                "--test-threads=1",
                "--include-ignored",
            ]),
        };
        // Its length is fixed, because the environment is on the stack.
        command.env(MARK, format!("{:010}", std::process::id()));
        command.envs([("GLIBC_TUNABLES", TUNABLES), ("RUST_BACKTRACE", "0")]);
        command.env_remove("AFTERIMAGE_REPLAY");
        command.env_remove("AFTERIMAGE_SEED");
        command.env_remove("RUST_LIB_BACKTRACE");
        command.stdin(OwnedFd::from(theirs));
        command
            .stdout(output.try_clone()?)
            .stderr(output.try_clone()?);
        let guarded = if is_guarded {
            CopyGuard::for_command(&mut command)
        } else {
            Ok(None)
        };
        let remedy = "If the store keeps no data in real files, set `Explore::allow_real_io`";
        let guarded = guarded.map_err(|why| io::Error::other(format!("{why}. {remedy}")))?;
        let (guard, entrance) = guarded.unzip();
        // SAFETY: these are plain system calls. The template reports whether `personality` had an effect.
        unsafe {
            command.pre_exec(move || {
                let present = libc::personality(0xFFFF_FFFF);
                libc::personality((present | libc::ADDR_NO_RANDOMIZE) as libc::c_ulong);
                entrance.as_ref().map_or(Ok(()), Entrance::enter)
            });
        }
        Ok(Template {
            child: command.spawn()?,
            socket,
            output,
            guard,
        })
    }

    fn channel(&self) -> Channel {
        Channel(self.socket.as_raw_fd())
    }

    /// What its processes have printed since the last call.
    fn take_output(&mut self) -> String {
        let (file, mut bytes) = (&mut self.output, Vec::new());
        let taken = (file.rewind().and_then(|()| file.read_to_end(&mut bytes)))
            .and_then(|_| file.set_len(0))
            .and_then(|()| file.rewind());
        taken.expect("a file in memory can be read");
        let lines = String::from_utf8_lossy(&bytes);
        lines
            .lines()
            .map(|line| safe_for_logs(line) + "\n")
            .collect()
    }
}

impl Drop for Template {
    fn drop(&mut self) {
        // It ends when its socket does. Either call fails only if it has ended already.
        drop((self.socket.shutdown(Shutdown::Both), self.child.wait()));
    }
}
