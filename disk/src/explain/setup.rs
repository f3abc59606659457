//! Decides which failures count if the check rejects the files from before the program started.
//!
//! Such a check can't tell a crash that damaged the files from one that came before they were set
//! up. The *setup* lasts until the check first accepts the program's files, or until the first
//! acknowledgement. Its last event is the *commit*. While nothing is acknowledged, a failure is
//! suppressed if the crash comes during the setup or loses a part of it. The exception is a commit
//! that publishes a file by a rename or a link: once that persists, the file must be whole.
//!
//! A suppressed failure decides nothing if it may hide damage: the file that the check waits for is half
//! made, or one of the initial files has changed, as in a migration. The same holds if the check
//! complains of something else than in the initial files.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::crash::{CrashSpec, FailedState};
use super::events::Events;
use super::timeline::ReplayedDisk;
use crate::disk::{Kind, SimFs};
use crate::recording::Op;

pub(super) struct Setup {
    /// The number of its events.
    end: usize,
    initial_image: u64,
    initial_files: Files,
    initial_message: String,
    /// `None` if an acknowledgement ended the setup.
    commit: Option<Commit>,
}

type Files = BTreeMap<String, Kind>;

struct Commit {
    path: Arc<str>,
    publishes: bool,
}

/// Why a failure does not count.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Suppression {
    /// The initial files, and the file that the check waits for, are as they were at the start, and so is the message.
    Unchanged,
    /// One of them is half made, changed or gone. That may be a bug, so the search is incomplete.
    Undecided,
}

impl Setup {
    /// The first `end` events. `is_committed`: the check accepts the files after them.
    pub fn new(
        events: &Events<'_>,
        initial: &SimFs,
        initial_message: String,
        end: usize,
        is_committed: bool,
    ) -> Self {
        let commit = is_committed.then(|| {
            let (op, path) = (events.op(end - 1), events.step(end - 1).path.clone());
            Commit {
                publishes: matches!(
                    op,
                    Op::Rename { .. } | Op::Exchange { .. } | Op::Link { .. }
                ),
                path,
            }
        });
        Setup {
            end,
            initial_image: initial.image_hash(),
            initial_files: files_of(initial),
            initial_message,
            commit,
        }
    }

    /// Whether the crash comes during the setup, or may undo a part of it.
    pub fn is_touched_by(&self, crash: &CrashSpec) -> bool {
        crash.lost.first().map_or(crash.at, |effect| effect.event) < self.end
    }

    /// `None` if the failure counts.
    pub fn suppression(&self, moment: &ReplayedDisk, failure: &FailedState) -> Option<Suppression> {
        let FailedState { crash, state, .. } = failure;
        if !self.is_touched_by(crash) {
            return None;
        }
        let is_after = crash.at >= self.end;
        let with_setup = crash.keeping(|effect| effect.event < self.end);
        if is_after && moment.predictor().image(&with_setup) == state.image {
            return None;
        }
        if state.image == self.initial_image {
            return Some(Suppression::Unchanged);
        }
        let Some(commit) = &self.commit else {
            return Some(Suppression::Undecided);
        };
        let files = files_of(&moment.crashed(crash));
        let is_as_at_start = |path: &str| files.get(path) == self.initial_files.get(path);
        if !is_as_at_start(&commit.path) {
            (!is_after || !commit.publishes).then_some(Suppression::Undecided)
        } else if self.initial_files.keys().all(|path| is_as_at_start(path))
            && without_digits(&failure.message) == without_digits(&self.initial_message)
        {
            Some(Suppression::Unchanged)
        } else {
            Some(Suppression::Undecided)
        }
    }
}

/// A message may have a time or a process ID.
fn without_digits(message: &str) -> String {
    message.replace(char::is_numeric, "")
}

fn files_of(disk: &SimFs) -> Files {
    let entries = disk.entries().into_iter();
    entries.map(|entry| (entry.path, entry.kind)).collect()
}
