//! Decides which processes leave a core file.

use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::{fs, io};

use libc::*;

use super::{Kernel, System};
use crate::core_file::Image;
use crate::interface::Core;
use crate::tracee::Tracee;

/// Those whose default action is a core dump.
const FATAL_SIGNALS: [c_int; 10] = [
    SIGQUIT, SIGILL, SIGTRAP, SIGABRT, SIGBUS, SIGFPE, SIGSEGV, SIGXCPU, SIGXFSZ, SIGSYS,
];
/// A server may replace its crashed workers without end.
const CRASHES_MAX: usize = 8;

pub struct Cores {
    /// A file's path is this one, with the ID of its process and `.core`.
    pub prefix: PathBuf,
    /// Since the machine's latest start.
    pub crashes: Vec<Core>,
}

impl Cores {
    pub fn forget_crashes(&mut self) {
        // A file that can't be removed stays in the list, so that the user learns what it is.
        let stays = |error: io::Error| error.kind() != io::ErrorKind::NotFound;
        (self.crashes).retain(|core| fs::remove_file(&core.path).is_err_and(stays));
    }
}

impl System {
    pub fn write_cores(&self, cores: &Cores) -> Vec<Core> {
        let write = |first| self.write_core(cores, first, None);
        self.process_ids().into_iter().map(write).collect()
    }

    /// A debugger will begin in `shown`.
    fn write_core(&self, cores: &Cores, shown: Tracee, end: Option<ExitStatus>) -> Core {
        let find = |tracee| {
            let found = self.threads.iter().find(|it| it.tracee == tracee);
            found.expect("it has not been reaped")
        };
        let process = find(shown).process;
        let mut threads = Vec::from_iter(self.threads.iter().filter(|it| it.process == process));
        threads.sort_by_key(|it| it.tracee != shown);
        let image = Image {
            reader: shown,
            id: find(process).id,
            threads: threads.iter().map(|it| (it.id, it.registers)).collect(),
            signal: end.and_then(|status| status.signal()).unwrap_or(0),
            auxv: &self.processes[&process].auxv,
        };
        let mut path = cores.prefix.clone();
        path.as_mut_os_string().push(format!("-{}.core", image.id));
        let container = self.sandbox.container.as_ref();
        let on_host = |inner: PathBuf| container.map_or(inner.clone(), |it| it.on_host(&inner));
        Core {
            program: (image.write(&path).map(on_host)).map_err(|error| error.to_string()),
            root: container.map(|it| it.root.clone()),
            path,
            end,
        }
    }
}

impl Kernel<'_> {
    /// The current thread has stopped on its way out, with this wait status. Only the first process
    /// counts as crashed without a signal, because the commands of a script fail routinely.
    pub(super) fn keep_core(&mut self, status: c_int) -> io::Result<()> {
        let end = ExitStatus::from_raw(status);
        let is_first = self.process().parent.is_none() && self.process().job.is_none();
        let is_killed = end.signal().is_some_and(|it| FATAL_SIGNALS.contains(&it));
        let Some(cores) = &mut self.hardware.cores else {
            return Ok(());
        };
        if (is_first && !end.success()) || (is_killed && cores.crashes.len() < CRASHES_MAX) {
            // Its siblings are dying too, but have not run since their last stops.
            let thread = &mut self.system.threads[self.system.current];
            thread.registers = thread.tracee.registers()?;
            let shown = thread.tracee;
            let core = self.system.write_core(cores, shown, Some(end));
            cores.crashes.push(core);
        }
        Ok(())
    }
}
