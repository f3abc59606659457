//! Runs the tested program itself on a state, and then the observer on what the program has left.

use std::ffi::OsString;
use std::sync::PoisonError;
use std::time::Duration;

use afterimage_disk::disk::SimFs;

use super::{Cache, Executor};
use crate::check::oracle::unless_halted;
use crate::check::runner::ProgramRun;
use crate::check::{Trouble, View};
use crate::recording::Recording;

impl Executor<'_> {
    /// What the observer shows of a state. `None` if the time is up.
    pub fn view(&self, disk: &SimFs) -> Result<Option<View>, Trouble> {
        let seen = unless_halted(self.observe_in_time(disk, Cache::Use))?;
        Ok(seen.map(View::Observed))
    }

    /// The program runs alone, because it may need a fixed port. If `retries` says so of its first
    /// run, it runs once more within the same `limit`. `None` if the search was cancelled.
    pub fn rerun(
        &self,
        disk: &SimFs,
        program: &[OsString],
        recording: &Recording,
        limit: Duration,
        retries: impl FnOnce(&ProgramRun) -> bool,
    ) -> Result<Option<(ProgramRun, View)>, Trouble> {
        let _alone = self.running.write().unwrap_or_else(PoisonError::into_inner);
        let (run, seen) = self.with_slot(|slot| {
            let entries = crate::tmpdir::visible_entries(disk);
            let dir = self.files.write(slot, disk, &entries)?;
            let mut run = slot.runner.program(program, recording, &dir, limit)?;
            if retries(&run) && !self.budget.is_cancelled() {
                let left = limit.saturating_sub(run.duration);
                let retry = slot.runner.program(program, recording, &dir, left)?;
                run = ProgramRun {
                    duration: run.duration + retry.duration,
                    first_ending: Some(run.ending),
                    ..retry
                };
            }
            let check_limit = self.explore.check_limit;
            let seen = self.files.run_in(&dir, &mut slot.runner, 0, check_limit)?;
            slot.files.forget_files();
            Ok((run, seen))
        })?;
        // The signal that cancels the search may have killed the program or the observer.
        Ok((!self.budget.is_cancelled()).then_some((run, View::Observed(seen))))
    }
}
