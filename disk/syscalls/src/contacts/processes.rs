//! Tells the processes of a run from all others.
//!
//! A run consists of the descendants of its supervisor, which adopts orphans. A closure has no
//! supervisor, so its run is this process with its descendants. A daemon that the closure starts is
//! no descendant any more, and is known by the calls of it that the sandbox has seen.

use std::collections::BTreeMap;
use std::ffi::CStr;
use std::fs;
use std::sync::{Mutex, OnceLock};

use crate::lock;

/// The name of a supervisor's processes, by which the sandbox finds where a run ends.
pub const SUPERVISOR_NAME: &CStr = c"check-parent";

/// A process, or one of its threads. All IDs are those that this process sees.
#[derive(Clone)]
pub struct Process {
    pub id: u32,
    pub group: u32,
    parent: u32,
    /// The ID in each PID namespace, from ours to its own.
    pub ids: Vec<u32>,
    is_supervisor: bool,
}

#[derive(Default)]
pub struct Processes {
    /// Known from the first call, because a sandbox serves either commands or a closure.
    has_supervisor: OnceLock<bool>,
    /// The threads of a run without a supervisor. The start time tells a reused ID from the old one.
    start_times: Mutex<BTreeMap<u32, u64>>,
}

/// The run of one caller.
pub struct Run<'a> {
    pub supervisor: Option<Process>,
    processes: &'a Processes,
}

impl Process {
    /// `None` if it has ended.
    pub fn find(thread: u32) -> Option<Process> {
        let status = fs::read(format!("/proc/{thread}/status")).ok()?;
        let status = String::from_utf8_lossy(&status);
        let field = |name| status.lines().find_map(|line| line.strip_prefix(name));
        let numbers = |name| Some(field(name)?.split_whitespace().flat_map(str::parse::<u32>));
        let ids = Vec::from_iter(numbers("NStgid:")?);
        Some(Process {
            id: *ids.first()?,
            group: numbers("NSpgid:")?.next()?,
            parent: numbers("PPid:")?.next()?,
            ids,
            is_supervisor: field("Name:")?.trim().as_bytes() == SUPERVISOR_NAME.to_bytes(),
        })
    }

    /// The process and its ancestors, up to this process or to the first one of the system.
    fn lineage(&self) -> impl Iterator<Item = Process> {
        std::iter::successors(Some(self.clone()), |child| {
            let mut parent = (child.id != std::process::id()).then_some(child.parent)?;
            loop {
                if let Some(found) = Process::find(parent) {
                    return Some(found);
                }
                // The parent may have just ended, and then another process has adopted the child.
                let adopter = Process::find(child.id)?.parent;
                parent = (adopter != parent).then_some(adopter)?;
            }
        })
    }
}

impl Processes {
    /// To be called for each held call.
    pub fn note(&self, thread: u32) {
        let has_supervisor = self.has_supervisor.get().copied().or_else(|| {
            let has_supervisor = self.run_of(&Process::find(thread)?).supervisor.is_some();
            Some(*self.has_supervisor.get_or_init(|| has_supervisor))
        });
        if has_supervisor == Some(false)
            && !self.has_seen(thread)
            && let Some(process) = Process::find(thread)
        {
            let started = [thread, process.id].map(|id| Some((id, start_time(id)?)));
            lock(&self.start_times).extend(started.into_iter().flatten());
        }
    }

    fn has_seen(&self, thread: u32) -> bool {
        let seen = lock(&self.start_times).get(&thread).copied();
        seen.is_some() && seen == start_time(thread)
    }

    pub fn is_in_this_process(&self) -> bool {
        self.has_supervisor.get() == Some(&false)
    }

    pub fn run_of(&self, caller: &Process) -> Run<'_> {
        Run {
            supervisor: caller.lineage().find(|process| process.is_supervisor),
            processes: self,
        }
    }

    /// The run of a closure.
    pub fn run_in_this_process(&self) -> Run<'_> {
        Run {
            supervisor: None,
            processes: self,
        }
    }
}

impl Run<'_> {
    pub fn has(&self, process: &Process) -> bool {
        process.lineage().any(|above| match &self.supervisor {
            Some(supervisor) => above.parent == supervisor.id,
            None => above.id == std::process::id() || self.processes.has_seen(above.id),
        })
    }
}

/// The IDs of all processes of the system.
pub fn all_ids() -> impl Iterator<Item = u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

fn start_time(thread: u32) -> Option<u64> {
    // It is field 22 of `stat`. The second field is the name, in brackets.
    const AFTER_NAME: usize = 22 - 3;
    let stat = fs::read(format!("/proc/{thread}/stat")).ok()?;
    let stat = String::from_utf8_lossy(&stat);
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace();
    fields.nth(AFTER_NAME)?.parse().ok()
}
