//! Runs *jobs*: the health checks and test commands that share a machine with its program.

use std::collections::{BTreeMap, VecDeque};

use afterimage_guest::GuestError;
use afterimage_host::NodeId;

use super::guest::GuestState;

const LAST_LINES: usize = 12;

pub(super) struct RunningJob {
    pub machine: NodeId,
    pub name: String,
    pub started_us: u64,
    pub last_lines: VecDeque<String>,
}

/// Each job has a number of its own.
#[derive(Default)]
pub(super) struct Jobs {
    running: BTreeMap<u64, RunningJob>,
    started: u64,
}

impl Jobs {
    /// `index` is that among the machine's jobs. The job has its number also if the simulation fails.
    pub fn start(
        &mut self,
        guest: &mut GuestState,
        index: usize,
        name: String,
        now_us: u64,
    ) -> (u64, Result<(), GuestError>) {
        self.started += 1;
        let number = self.started;
        let job = RunningJob {
            machine: guest.id,
            name,
            started_us: now_us,
            last_lines: VecDeque::new(),
        };
        self.running.insert(number, job);
        (number, guest.machine.start_job(now_us, index, number))
    }

    /// The job must be running.
    pub fn get(&self, number: u64) -> &RunningJob {
        &self.running[&number]
    }

    pub fn numbers_on(&self, machine: NodeId) -> Vec<u64> {
        let jobs = self
            .running
            .iter()
            .filter(|(_, job)| job.machine == machine);
        jobs.map(|(number, _)| *number).collect()
    }

    /// `None` if the job has ended before.
    pub fn end(&mut self, number: u64) -> Option<RunningJob> {
        self.running.remove(&number)
    }

    /// Returns the line for the machine's log.
    pub fn note_line(&mut self, number: u64, line: String) -> String {
        let Some(job) = self.running.get_mut(&number) else {
            return line;
        };
        if job.last_lines.len() == LAST_LINES {
            job.last_lines.pop_front();
        }
        let named = format!("[{}] {line}", job.name);
        job.last_lines.push_back(line);
        named
    }
}
