//! A check that gives its own verdict: the user's command, server or closure, or a restart.

use afterimage_disk::disk::SimFs;
use afterimage_disk::explain::Finding;

use super::executor::{Cache, Executor};
use super::oracle::{Attempt, Caveats, Halt, Oracle};
use super::probe::{ignored_lines, ignores_contents};
use super::{Check, Trouble, Verdict};
use crate::omission::Omission;
use crate::recording::Recording;

pub(super) struct WrittenCheck<'a> {
    pub check: &'a Check,
    pub executor: Executor<'a>,
}

impl<'a> Oracle<'a> for WrittenCheck<'a> {
    fn check(&self, disk: &SimFs, acknowledged: usize, cache: Cache) -> Result<Verdict, Halt> {
        Ok(self.executor.observe(disk, acknowledged, cache)?.verdict)
    }

    fn interval(&self, acknowledged: usize, _events: usize) -> usize {
        acknowledged
    }

    fn executor(&self) -> Option<&Executor<'a>> {
        Some(&self.executor)
    }

    fn begin(&self, _files: &SimFs, verdict: Attempt<'_>) -> Result<(), Trouble> {
        match (self.executor.trial(verdict)?, self.check) {
            (None, _) => Ok(()),
            (Some(message), Check::Restart(_)) => Err(Trouble::NoRestart(message)),
            (Some(message), _) => Err(Trouble::Refused(message)),
        }
    }

    fn probe(&self, recording: &Recording) -> Result<Option<Omission>, Trouble> {
        if matches!(self.check, Check::Restart(_)) {
            return Ok(None);
        }
        if let Some(gap) = ignored_lines(&self.executor, recording)? {
            return Ok(Some(gap));
        }
        let accepts = |_: &SimFs, spoiled: &SimFs, lines| self.executor.accepts(spoiled, lines);
        Ok(ignores_contents(recording, accepts)?.then_some(Omission::IgnoresContents))
    }

    fn caveats(&self, _findings: &[Finding]) -> Result<Caveats, Trouble> {
        let mut caveats = self.executor.caveats();
        let advice = match self.check {
            Check::Restart(_) => {
                caveats.left_out.push(Omission::NoCheck);
                return Ok(caveats);
            }
            Check::Command(_) => {
                "It has to read DIR, its first argument. DIR and ACKS are appended to the command, \
                 so in `A && B` only B gets them; write `A \"$1\" \"$2\" && B`"
            }
            Check::Server(_) | Check::Function(_) => {
                "It has to read the directory that it is given"
            }
        };
        if self.executor.ignores_files()? {
            caveats.left_out.push(Omission::OpensNothing { advice });
        }
        Ok(caveats)
    }

    fn may_reject_initial_files(&self) -> bool {
        true
    }
}
