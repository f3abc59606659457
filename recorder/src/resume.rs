//! What a stopped search leaves for the next one.

use std::time::Duration;

use afterimage_disk::explain::Checkpoint;
use serde::{Deserialize, Serialize};

/// The passed checks of a search that was stopped. They hold only for its recording and its check.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Resume {
    pub checkpoint: Checkpoint,
    /// How long that search took. The way back to where it stopped is not counted against the
    /// time limit, unless it takes longer than this.
    pub wall: Duration,
}

impl Resume {
    pub(crate) fn note(&self) -> Option<String> {
        let verdicts = self.checkpoint.verdicts();
        let states = afterimage_disk::numbers::plural(verdicts, "state");
        (verdicts > 0)
            .then(|| format!("resumed with the verdicts of {states} from an earlier search"))
    }
}
