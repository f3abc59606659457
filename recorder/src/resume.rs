//! What a stopped search leaves for the next one.

use std::collections::BTreeMap;
use std::time::Duration;

use afterimage_disk::explain::Checkpoint;
use afterimage_disk::numbers::plural;
use serde::{Deserialize, Serialize};

/// The passed checks of a search that was stopped. They hold only for its recording and its check.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Resume {
    pub checkpoint: Checkpoint,
    /// How long that search took. The way back to where it stopped is not counted against the
    /// time limit, unless it takes longer than this.
    pub wall: Duration,
    /// The crashes after which the next run has passed.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) next_runs: BTreeMap<String, Pass>,
    /// The check has read a file that it seemed to ignore, so the crash points among its writes count.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) skips_nothing: bool,
}

/// How the run after a crash has passed. The names are part of the stored format.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Pass {
    Saved,
    /// Nothing is missing, but the run has saved data that was there already.
    SavedAgain,
    /// There is no save to compare.
    Idle,
    /// Only a second crash can tell the state from one without a crash.
    SameFiles,
}

impl Resume {
    /// Adds the passes of a later search.
    pub(crate) fn with(
        &self,
        checkpoint: Checkpoint,
        wall: Duration,
        mut next_runs: BTreeMap<String, Pass>,
    ) -> Resume {
        next_runs.extend(self.next_runs.clone());
        Resume {
            checkpoint,
            wall,
            next_runs,
            skips_nothing: self.skips_nothing,
        }
    }

    /// `reused_runs`: how many of the `next_runs` the later search has not repeated.
    pub(crate) fn note(&self, reused_runs: u64) -> Option<String> {
        let verdicts = self.checkpoint.verdicts();
        let states = plural(verdicts, "state");
        let and_runs = match reused_runs {
            0 => String::new(),
            runs => format!(" and {} after a crash", plural(runs, "run")),
        };
        (verdicts > 0).then(|| {
            format!("resumed with the verdicts of {states}{and_runs} from an earlier search")
        })
    }
}
