//! Stops the programs at the end of a run, which may be a time that the user has chosen.

use std::path::Path;

use afterimage_engine::NodeId;
use afterimage_guest::__private::Core;

use super::ProgramRun;
use super::guests::GuestState;
use crate::model::{CoreFile, Halt, NodeFiles, millis};

impl ProgramRun {
    pub(super) fn prepare_halt(&mut self, halt: Halt) {
        let core_dir = halt.core_dir.clone();
        self.halt = halt;
        let Some(dir) = core_dir else { return };
        for node in self.world.ids() {
            let guest = self.guest(node);
            guest.machine.keep_cores(dir.join(guest.role.to_string()));
        }
    }

    /// Call this while the programs still run.
    pub(super) fn write_cores(&mut self) -> Vec<CoreFile> {
        let guests = self.guests.iter();
        let cores_of = |guest: &GuestState| {
            let role = guest.role;
            let cores = guest.machine.cores().into_iter();
            cores.map(
                move |Core {
                          path,
                          program,
                          root,
                          end,
                      }| CoreFile {
                    role,
                    path,
                    program,
                    root,
                    end,
                },
            )
        };
        guests.flat_map(cores_of).collect()
    }

    /// Stops the run if the next event, and the machine that wakes first, come after the chosen time or start.
    pub(super) fn halts_before(&mut self, wake_us: Option<u64>) -> bool {
        let halt = &self.halt;
        let Some(at_us) = halt.at_us else {
            return false;
        };
        let mut starts = self.guests.iter().filter_map(|it| it.last.start);
        let has_started = starts.any(|it| Some(it) == halt.at_start);
        let mut times = wake_us.into_iter().chain(self.world.queue.next_time_us());
        let is_due = has_started || times.all(|us| us > at_us);
        if is_due {
            self.world.now_us = at_us;
            self.is_halted = true;
        }
        is_due
    }

    /// Kills all programs. Returns the nodes' files if they are wanted, and if the simulation is sound.
    pub(super) fn stop_guests(&mut self) -> Vec<NodeFiles> {
        let mut nodes = Vec::new();
        if self.halt.keeps_files {
            for node in self.world.ids() {
                // The kill brings the stores into maps to the disk, and no waiting fault may hit them.
                let disk = &self.world.machine(node).disk;
                disk.disarm_crash();
                disk.disarm_fails();
                disk.limit_space(None);
                nodes.push((node, self.guest(node).started_us.is_some()));
            }
        }
        // A kill also compares the node's real files with its simulated disk.
        for id in self.guest_ids(|_| true) {
            self.kill_guest(id);
            for (stream, line) in self.guest(id).machine.take_last_assertions() {
                self.take_assertion(id, stream, &line);
            }
        }
        if self.is_halted {
            let time = millis(self.world.now_us);
            let why = format!("the run was stopped at {time}, and its history was not checked");
            self.give_up(why, &[]);
        }
        if !self.is_trustworthy {
            return Vec::new();
        }
        let files_of = |(node, is_running)| self.files_of(node, is_running);
        nodes.into_iter().map(files_of).collect()
    }

    fn files_of(&mut self, node: NodeId, is_running: bool) -> NodeFiles {
        let disk = self.world.machine(node).disk.fork();
        let guest = self.guest(node);
        let root = disk.process().id(Path::new("."));
        let entries = disk.entries().into_iter();
        let modes = entries.map(|entry| (entry.path.into(), guest.machine.file_mode(entry.id)));
        NodeFiles {
            role: guest.role,
            data_dir: guest.machine.data_dir().to_owned(),
            root_mode: (guest.machine).file_mode(root.expect("a copy of a disk has no faults")),
            modes: modes.collect(),
            disk,
            is_running,
            last: guest.last,
        }
    }
}
