//! The beginning and the end of threads, processes and programs.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::ExitStatus;

use afterimage_disk::disk::SimFs;

use super::faults::FAULTS;
use super::{Kernel, Process, Stall, State, System, Thread, Wait, calls};
use crate::boot::CONTAINER_PROGRAM_ID;
use crate::data_dir::DataDir;
use crate::identity::Identity;
use crate::interface::{Event, GuestError, Program, Stream};
use crate::machine::Hardware;
use crate::objects::{Progress, Table};
use crate::sandbox::Sandbox;
use crate::tracee::{Registers, Tracee, call_of};
use crate::vdso::SharedClock;
use crate::{cpu, vdso};

/// The code segment of a 64-bit program.
const CODE_64: u64 = 0x33;
/// `SIGQUIT` leaves a core too, but supervisors send it to stop their workers.
const CRASHES: [i32; 6] = [
    libc::SIGABRT,
    libc::SIGBUS,
    libc::SIGFPE,
    libc::SIGILL,
    libc::SIGSEGV,
    libc::SIGTRAP,
];

pub fn killed_from_outside() -> GuestError {
    io::Error::other("a process was killed from outside, perhaps for lack of memory").into()
}

impl System {
    pub fn start(
        hardware: &mut Hardware,
        program: &Program,
        disk: &SimFs,
    ) -> Result<System, GuestError> {
        let id = match program.container {
            Some(_) => CONTAINER_PROGRAM_ID,
            None => hardware.boot.draw_program_id(&mut hardware.rng),
        };
        let filter = calls::filter(program.container.is_some());
        let sandbox = Sandbox::new(&hardware.setup, program, &mut hardware.changes, id, &filter)?;
        if let Some(sites) = &mut hardware.sites {
            sites.look_in(program.container.as_deref());
        }
        let clock = File::options()
            .read(true)
            .write(true)
            .open(sandbox.on_host(Path::new(vdso::PATH)))?;
        let mut system = System {
            threads: Vec::new(),
            processes: BTreeMap::new(),
            current: 0,
            exit: None,
            input: None,
            has_used_disk: false,
            devices: Vec::new(),
            inodes: BTreeMap::new(),
            data: DataDir::new(
                disk,
                sandbox.on_host(&sandbox.data_dir),
                &hardware.attributes,
            )?,
            aio: calls::Aio::default(),
            listing_salt: hardware.rng.next_u64(),
            preemption: None,
            may_have_assertion_files: false,
            clock: SharedClock::new(&clock)?,
            sandbox,
        };
        let first = system.sandbox.launch(None)?;
        system.adopt_first(first, None, hardware)?;
        hardware.changes.start(&system.sandbox)?;
        Ok(system)
    }

    /// Starts the job at `index` of the setup, under this number.
    pub fn start_job(
        &mut self,
        hardware: &mut Hardware,
        index: usize,
        number: u64,
    ) -> Result<(), GuestError> {
        let first = self.sandbox.launch(Some(index))?;
        self.adopt_first(first, Some(number), hardware)
    }

    /// Takes in the first process of the machine's program or of a job.
    fn adopt_first(
        &mut self,
        first: Tracee,
        job: Option<u64>,
        hardware: &mut Hardware,
    ) -> Result<(), GuestError> {
        let id = self.add_thread(first, first, 0, hardware)?;
        let input = match job {
            Some(_) => hardware.objects.open_empty_input(),
            None => *self.input.insert(hardware.objects.open_input()),
        };
        let stream = |standard| job.map_or(standard, Stream::Job);
        let objects = Table::from([
            (0, input),
            (1, hardware.objects.open_output(stream(Stream::Stdout))),
            (2, hardware.objects.open_output(stream(Stream::Stderr))),
        ]);
        let process = Process {
            id,
            objects,
            auxv: prepare_program(hardware, first)?,
            job,
            identity: Identity::of(self.sandbox.container.as_deref()),
            ..Process::default()
        };
        self.processes.insert(first, process);
        Ok(())
    }

    /// Kills all processes that the job has started.
    pub fn kill_job(&mut self, hardware: &mut Hardware, number: u64) {
        for id in self.process_ids().into_iter().rev() {
            if self.processes[&id].job == Some(number) {
                self.remove_process(id, hardware);
            }
        }
        self.wake_waiters(Wait::FileLock);
    }

    pub fn stop(mut self, hardware: &mut Hardware) -> Result<(), GuestError> {
        while let Some(thread) = self.threads.last() {
            self.remove_process(thread.process, hardware);
        }
        hardware.objects.discard_all_passed();
        self.aio.finish_writes(&self.data)?;
        hardware.changes.stop(&self.sandbox)?;
        let files = &mut hardware.assertion_files;
        files.read(
            &self.sandbox,
            /* has_stopped */ true,
            &mut hardware.events,
        )?;
        self.data.close(&mut hardware.attributes)
    }

    /// Returns the ID that the machine's programs see.
    fn add_thread(
        &mut self,
        tracee: Tracee,
        process: Tracee,
        exit_futex: u64,
        hardware: &mut Hardware,
    ) -> io::Result<u32> {
        let looked = || -> io::Result<_> { Ok((tracee.inner_ids()?.thread, tracee.registers()?)) };
        // A tracee that nobody reaps would keep the namespace from ending.
        let (id, registers) = looked().inspect_err(|_| {
            process.signal_process(libc::SIGKILL);
            tracee.reap();
        })?;
        hardware.boot.note_id(id);
        self.threads.push(Thread {
            tracee,
            id,
            process,
            registers: Registers {
                orig_rax: u64::MAX,
                ..registers
            },
            state: State::Continues,
            due_ns: 0,
            sync_end_ns: None,
            progress: Progress::default(),
            deadline_ns: None,
            synced_write: None,
            is_signalled: false,
            yields: 0,
            exit_futex,
            awaited_date_ns: None,
            started_ns: hardware.now_ns,
            stall: Stall::default(),
            ran_ns: 0,
            spins_since_ns: None,
            undelivered: 0,
            fault: None,
        });
        Ok(id as u32)
    }

    fn kill_threads(&mut self, process: Tracee) {
        process.signal_process(libc::SIGKILL);
        for thread in self.threads.iter().rev().filter(|it| it.process == process) {
            thread.tracee.reap();
        }
        self.threads.retain(|thread| thread.process != process);
    }

    fn remove_process(&mut self, id: Tracee, hardware: &mut Hardware) -> Process {
        self.data.forget_process(id);
        self.aio.forget_process(id);
        self.kill_threads(id);
        let process = self.processes.remove(&id).unwrap_or_default();
        for object in process.objects.values() {
            hardware.objects.release(*object, hardware.now_ns);
        }
        process
    }

    /// The processes, in the order of their creation.
    pub(super) fn process_ids(&self) -> Vec<Tracee> {
        self.threads
            .iter()
            .filter(|it| it.tracee == it.process)
            .map(|it| it.process)
            .collect()
    }

    /// The nearest subreaper among this process and its ancestors.
    fn subreaper_from(&self, first: Option<Tracee>) -> Option<Tracee> {
        let line = std::iter::successors(first, |id| self.processes.get(id)?.parent);
        // The host may have given the ID of an ended parent to a descendant.
        line.take(self.processes.len())
            .find(|id| self.processes.get(id).is_some_and(|it| it.is_subreaper))
    }

    /// Lets the threads that wait for a child, or those that wait for a lock, ask the real kernel again.
    pub(super) fn wake_waiters(&mut self, wait: Wait) {
        for thread in self
            .threads
            .iter_mut()
            .filter(|it| it.state == State::Waits(wait))
        {
            thread.wake(State::Repeats);
        }
    }

    fn end_vfork(&mut self, child: Tracee) {
        for thread in self
            .threads
            .iter_mut()
            .filter(|it| it.state == State::Lends(child))
        {
            thread.wake(State::Continues);
        }
    }
}

impl Drop for System {
    fn drop(&mut self) {
        while let Some(thread) = self.threads.last() {
            self.kill_threads(thread.process);
        }
    }
}

impl Kernel<'_> {
    pub(super) fn has_siblings(&mut self) -> bool {
        let (tracee, process) = (self.tracee(), self.thread().process);
        self.system
            .threads
            .iter()
            .any(|it| it.process == process && it.tracee != tracee)
    }

    /// The current thread has made a thread or a process.
    pub(super) fn adopt_child(&mut self) -> io::Result<Tracee> {
        let child = Tracee(self.tracee().event_message()?);
        child.wait()?;
        let (call, parent) = (call_of(&self.thread().registers), self.thread().process);
        let has = |flag: i32| call.number == libc::SYS_clone && call.args[0] as i32 & flag != 0;
        let exit_futex = if has(libc::CLONE_CHILD_CLEARTID) {
            call.args[3]
        } else {
            0
        };
        if has(libc::CLONE_THREAD) {
            self.system
                .add_thread(child, parent, exit_futex, self.hardware)?;
            self.note_hand_off(self.system.threads.len() - 1);
            return Ok(child);
        }
        let id = self
            .system
            .add_thread(child, child, exit_futex, self.hardware)?;
        let process = Process {
            id,
            is_subreaper: false,
            parent: Some(parent),
            parent_death_signal: 0,
            alarm_ns: None,
            borrows_memory: call.number == libc::SYS_vfork || has(libc::CLONE_VM),
            ..self.process().clone()
        };
        for object in process.objects.values() {
            self.hardware.objects.retain(*object);
        }
        if self.system.data.watch.can_watch(parent) && !process.borrows_memory {
            self.system.data.watch.prepare(child, child);
        }
        self.system.processes.insert(child, process);
        self.watch_unsaved_pages()?;
        Ok(child)
    }

    /// The current thread's `exec` has succeeded. It has become the first thread of its process.
    pub(super) fn replace_program(&mut self) -> Result<Tracee, GuestError> {
        self.report_caught_fault(/* is_failure */ false)?;
        let first = self.thread().process;
        let threads = &mut self.system.threads;
        threads.retain(|thread| thread.process != first || thread.tracee == first);
        self.system.current = threads
            .iter()
            .position(|it| it.tracee == first)
            .expect("it is retained");
        let thread = self.thread();
        (thread.exit_futex, thread.progress, thread.deadline_ns) = (0, Progress::default(), None);
        thread.synced_write = None;
        // These may belong to the former first thread, which has ended.
        thread.stall = Stall::default();
        thread.undelivered = 0;
        thread.fault = None;
        thread.awaited_date_ns = None;
        let [handler, ..] = &mut self.process().fault_action;
        if *handler != libc::SIG_IGN as u64 {
            *handler = libc::SIG_DFL as u64;
        }
        self.process().identity.follow_exec();
        self.process().borrows_memory = false;
        self.process().auxv = prepare_program(self.hardware, first)?;
        self.forget_closed_descriptors();
        self.system.aio.forget_process(first);
        self.system.data.watch.forget(first);
        self.system.end_vfork(first);
        Ok(first)
    }

    /// The current thread has stopped on its way out, and takes its process with it.
    pub(super) fn process_exits(&mut self) -> Result<(), GuestError> {
        let (status, process) = (self.tracee().event_message()?, self.thread().process);
        // A `SIGKILL` from within the machine does not come this way.
        if status == libc::SIGKILL {
            return Err(killed_from_outside());
        }
        self.keep_core(status)?;
        let end = ExitStatus::from_raw(status);
        // The status of a job tells of its crashes.
        let is_worker = self.process().parent.is_some() && self.process().job.is_none();
        let has_died_of_fault = end.signal().is_some_and(|signal| FAULTS.contains(&signal));
        let is_reported = !has_died_of_fault && self.report_caught_fault(!end.success())?;
        if is_worker && !is_reported && end.signal().is_some_and(|it| CRASHES.contains(&it)) {
            let name = process.name()?;
            self.hardware.events.push(Event::Crashed(name, end));
        }
        self.end_process(process, status);
        Ok(())
    }

    /// There is no current thread afterwards.
    pub(super) fn end_process(&mut self, id: Tracee, status: i32) {
        let Process { parent, job, .. } = self.system.remove_process(id, self.hardware);
        let end = ExitStatus::from_raw(status);
        match (parent, job) {
            (None, None) => return self.system.exit = Some(end),
            (None, Some(number)) => {
                // Its last words come first.
                let lines = self.hardware.objects.take_events();
                self.hardware.events.extend(lines);
                self.hardware.events.push(Event::JobEnded(number, end));
            }
            (Some(_), _) => {}
        }
        self.system.end_vfork(id);
        self.system.wake_waiters(Wait::Child);
        self.system.wake_waiters(Wait::FileLock);
        // The subreaper gets a `SIGCHLD` for each zombie that it adopts.
        let subreaper = self.system.subreaper_from(parent);
        self.note_signal(|thread| [parent, subreaper].contains(&Some(thread.process)));
        let mut death_signals = Vec::new();
        for child in self.system.process_ids() {
            let process = self.system.processes.get_mut(&child);
            if let Some(orphan) = process.filter(|it| it.parent == Some(id)) {
                orphan.parent = subreaper.or(orphan.parent);
                death_signals.push((child, orphan.parent_death_signal));
            }
        }
        for (child, signal) in death_signals {
            if signal > 0 && self.system.processes.contains_key(&child) {
                self.signal_process(child, signal);
            }
        }
    }
}

/// Replaces the inputs that a new program has without a system call, and returns its auxiliary
/// vector. This comes before the first instruction, so it works for a static binary too.
fn prepare_program(hardware: &mut Hardware, tracee: Tracee) -> Result<Vec<[u64; 2]>, GuestError> {
    tracee.run_to_call_boundary()?;
    let (registers, memory) = (tracee.registers()?, tracee.memory());
    if registers.cs != CODE_64 {
        return Err(GuestError::Unsupported(
            "only 64-bit programs can be simulated".to_owned(),
        ));
    }
    let vdso = vdso::map_into(tracee, registers.rsp)?;
    cpu::trap_cpuid(tracee)?;
    // The stack has the count of the arguments, then these and the environment, each up to a null.
    let mut at = registers.rsp + 8 * (memory.get::<u64>(registers.rsp)? + 2);
    while memory.get::<u64>(at)? != 0 {
        at += 8;
    }
    let mut auxv = Vec::new();
    for at in (at + 8..).step_by(16) {
        match memory.get::<[u64; 2]>(at)? {
            [libc::AT_NULL, _] => break,
            [libc::AT_RANDOM, bytes] => {
                memory.put(bytes, [hardware.rng.next_u64(), hardware.rng.next_u64()])?;
            }
            [libc::AT_SYSINFO_EHDR, _] => memory.put(at + 8, vdso)?,
            _ => {}
        }
        auxv.push(memory.get(at)?);
    }
    auxv.push([0; 2]);
    Ok(auxv)
}
