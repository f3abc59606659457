//! The findings of real programs that an exemption has excused, counted by kind.

use std::collections::BTreeMap;

use afterimage_cluster::{ProgramOutcome, kind_of};
use afterimage_disk::numbers::plural;
use serde::{Deserialize, Serialize};

use super::SeedRun;
use crate::json::Number;

#[derive(Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Excused(BTreeMap<String, Kind>);

#[derive(Serialize, Deserialize)]
pub struct Kind {
    runs: u64,
    pub warns: bool,
    /// The lowest of the seeds, so that merged shards have the example of the whole campaign.
    seed: Number,
    example: String,
}

impl Excused {
    pub fn of_run(run: &SeedRun) -> Self {
        let mut kinds = BTreeMap::new();
        for finding in &run.report.programs().findings {
            if let Some(exemption) = finding.exemption {
                kinds.entry(kind_of(finding)).or_insert_with(|| Kind {
                    runs: 1,
                    warns: exemption.warns,
                    seed: Number(run.seed),
                    example: finding.describe(),
                });
            }
        }
        Excused(kinds)
    }

    pub fn add(&mut self, other: Self) {
        for (name, mut kind) in other.0 {
            if let Some(earlier) = self.0.remove(&name) {
                let runs = earlier.runs + kind.runs;
                kind = std::cmp::min_by_key(earlier, kind, |it| it.seed.0);
                kind.runs = runs;
            }
            self.0.insert(name, kind);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn kinds(&self) -> impl Iterator<Item = (&String, &Kind)> {
        self.0.iter()
    }
}

impl Kind {
    /// The example, and the count.
    pub fn describe(&self) -> String {
        let runs = plural(self.runs, "run");
        format!("{} ({runs}, such as {:#x})", self.example, self.seed.0)
    }
}

/// The name of the row of an excused finding.
pub fn row_name(warns: bool) -> &'static str {
    if warns { "note" } else { "excused" }
}
