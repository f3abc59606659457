//! Decides which failures count if the check rejects the files from before the program started.
//!
//! Such a check can't tell a crash that damaged the files from one that came before they were set
//! up. The *setup* lasts until the check first accepts the program's files, or until the first
//! acknowledgement. Its last event is the *commit*. While nothing is acknowledged, a failure is
//! suppressed if the crash comes during the setup or loses a part of it. The exception is a commit
//! that publishes a file by a rename or a link: once that persists, the file must be whole.

use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;

use super::checker::Verdict;
use super::crash::Crash;
use super::search::{Failure, Search};
use super::timeline::{ReplayedDisk, Syncs, Timeline};
use crate::disk::{Kind, SimFs};
use crate::recording::Op;

pub(super) struct Setup {
    /// The number of its events.
    end: usize,
    initial_image: u64,
    /// `None` if an acknowledgement ended the setup.
    commit: Option<Commit>,
}

struct Commit {
    path: Arc<str>,
    /// What was at that path before the program started.
    initial: Option<Kind>,
    publishes: bool,
}

/// Why a failure does not count.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Suppression {
    /// The file that the check waits for is as it was at the start.
    Unchanged,
    /// It is half made. That may be a bug, so the search is incomplete.
    Undecided,
}

impl<'a> Search<'a> {
    /// Sets `setup` if the check rejects the initial files. If its end is not found within
    /// `checks_max` checks, it lasts until the first acknowledgement, and a later call goes on.
    pub fn find_setup(&mut self, timeline: &Timeline<'a>, checks_max: u64) -> io::Result<()> {
        let was_known = std::mem::replace(&mut self.is_setup_known, true);
        if was_known || !self.checker.may_reject_initial_files() {
            return Ok(());
        }
        // Only the first call may spend a limited number of checks.
        let is_spent = self.setup.is_some() && checks_max < u64::MAX;
        let checks_end = self
            .progress
            .checks
            .saturating_add(if is_spent { 0 } else { checks_max });
        let no_syncs = Syncs::new();
        let initial = timeline.moment(&no_syncs, 0)?;
        if self.key(&initial, 0).promised > 0 {
            return Ok(());
        }
        let state = self.check_crash(&initial, &Crash::kill(timeline.profile, 0));
        if !matches!(self.results.get(&state), Some(Verdict::Fail(_))) {
            return Ok(());
        }
        let moments = 1..self.recording.events.len() + 1;
        let mut setup = Setup {
            end: moments.end,
            initial_image: state.image,
            commit: None,
        };
        timeline.walk(&no_syncs, moments, |moment| {
            if self.key(moment, 0).promised > 0 || !self.go_on() {
                setup.end = moment.at;
                return ControlFlow::Break(());
            }
            self.is_setup_known &= self.progress.checks < checks_end;
            if !self.is_setup_known || self.is_within_write_back(moment.at) {
                return ControlFlow::Continue(());
            }
            let state = self.check_crash(moment, &Crash::kill(timeline.profile, moment.at));
            if self.results.get(&state) != Some(&Verdict::Pass) {
                return ControlFlow::Continue(());
            }
            let commit = moment.at - 1;
            let path = self.outline.steps[commit].path.clone();
            let op = &self.recording.events[commit].op;
            setup.end = moment.at;
            setup.commit = Some(Commit {
                initial: kind_at(&initial.disk, &path),
                publishes: matches!(
                    op,
                    Op::Rename { .. } | Op::Exchange { .. } | Op::Link { .. }
                ),
                path,
            });
            ControlFlow::Break(())
        })?;
        self.setup = Some(setup);
        Ok(())
    }

    /// Whether the crash comes during the setup, or may undo a part of it.
    pub fn touches_setup(&self, crash: &Crash, promised: usize) -> bool {
        let setup = self.setup.as_ref().filter(|_| promised == 0);
        let first = crash.lost.first().map_or(crash.at, |effect| effect.event);
        setup.is_some_and(|setup| first < setup.end)
    }

    /// `None` if the failure counts.
    pub fn suppression(&self, moment: &ReplayedDisk, failure: &Failure) -> Option<Suppression> {
        let Failure { crash, state, .. } = failure;
        let setup = self.setup.as_ref()?;
        if !self.touches_setup(crash, state.promised) {
            return None;
        }
        let is_after = crash.at >= setup.end;
        let with_setup = crash.keeping(|effect| effect.event < setup.end);
        if is_after && moment.predictor().image(&with_setup) == state.image {
            return None;
        }
        match &setup.commit {
            _ if state.image == setup.initial_image => Some(Suppression::Unchanged),
            Some(commit) if kind_at(&moment.crashed(crash), &commit.path) == commit.initial => {
                Some(Suppression::Unchanged)
            }
            Some(commit) if is_after && commit.publishes => None,
            _ => Some(Suppression::Undecided),
        }
    }
}

fn kind_at(disk: &SimFs, path: &str) -> Option<Kind> {
    let mut entries = disk.entries().into_iter();
    entries
        .find(|entry| entry.path == path)
        .map(|entry| entry.kind)
}
