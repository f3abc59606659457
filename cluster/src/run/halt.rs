//! Stops the programs at the end of a run, which may be a time that the user has chosen.

use std::path::Path;

use afterimage_disk::disk::SimFs;

use super::guest::GuestState;
use super::guests::Guests;
use super::surroundings::ProgramWorld;
use crate::model::{CoreFile, Halt, NodeFiles};

pub(super) struct Halter {
    halt: Halt,
    /// The run has reached the time of `halt`.
    pub is_halted: bool,
}

impl Halter {
    pub fn new(halt: Halt, guests: &mut Guests) -> Self {
        if let Some(dir) = &halt.core_dir {
            for node in guests.iter_mut().filter(|guest| guest.role.is_node()) {
                node.machine.keep_cores(dir.join(node.role.to_string()));
            }
        }
        Halter {
            halt,
            is_halted: false,
        }
    }

    pub fn keeps_files(&self) -> bool {
        self.halt.keeps_files
    }

    /// Returns the time at which the run stops, if the next event and the next wake of a machine come
    /// after the chosen time or start.
    pub fn review(&mut self, world: &ProgramWorld, guests: &Guests) -> Option<u64> {
        let at_us = self.halt.at_us?;
        let mut starts = guests.iter().filter_map(|guest| guest.last.start);
        let has_started = starts.any(|start| Some(start) == self.halt.at_start);
        let wake_us = guests.next_wake().map(|(wake_us, _)| wake_us);
        let mut times = wake_us.into_iter().chain(world.queue.next_time_us());
        let is_due = has_started || times.all(|us| us > at_us);
        self.is_halted |= is_due;
        is_due.then_some(at_us)
    }
}

/// Call this while the programs still run.
pub(super) fn write_cores(guests: &Guests) -> Vec<CoreFile> {
    let cores_of = |guest: &GuestState| {
        let role = guest.role;
        guest.machine.cores().into_iter().map(move |core| CoreFile {
            role,
            path: core.path,
            program: core.program,
            root: core.root,
            end: core.end,
        })
    };
    guests.iter().flat_map(cores_of).collect()
}

/// A copy of the `disk` of a node that has been killed. It `is_running` if it ran until then.
pub(super) fn files_of(node: &GuestState, disk: &SimFs, is_running: bool) -> NodeFiles {
    let disk = disk.fork();
    let root = disk.process().id(Path::new("."));
    let entries = disk.entries().into_iter();
    let modes = entries.map(|entry| (entry.path.into(), node.machine.file_mode(entry.id)));
    NodeFiles {
        role: node.role,
        data_dir: node.machine.data_dir().to_owned(),
        root_mode: (node.machine).file_mode(root.expect("a copy of a disk has no faults")),
        modes: modes.collect(),
        disk,
        is_running,
        last: node.last,
    }
}
