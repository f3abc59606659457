//! Prints a failure at once, makes it simpler within a limit, and builds its report.

use super::replay::{Replay, Stage};
use super::series::Series;
use super::under_test::StoreUnderTest;
use super::{Failure, explanation, on_ext4};
use crate::explore::point::CrashKind;

const SECTORS_OF_A_PAGE: usize = 8;

impl StoreUnderTest<'_> {
    pub fn announce(&self, found: &Series) {
        if !self.effort.has_failed() {
            self.announce_replay(&Replay::of(self, found));
        }
    }

    /// The first failure is the one that the report will be about.
    pub fn announce_replay(&self, replay: &Replay) {
        if let Some(message) = &replay.violation {
            self.filter.choose(message);
        }
        self.effort.announce(replay);
    }

    /// Builds the report. Its message, trace and key all come from one replay, which is returned too.
    pub fn failure(&self, found: Series) -> (Failure, Series, Vec<Stage>) {
        self.announce(&found);
        let chosen = self.for_chosen_failure();
        let shrunk = chosen.shrink(chosen.simpler(&found).unwrap_or(found));
        let (series, mut explanation) = explanation::explain(&chosen, shrunk);
        if let Some(remark) = on_ext4::remark(&chosen, &series).filter(|_| !explanation.is_empty())
        {
            explanation += &format!("\n{}", explanation::paragraph(&remark));
        }
        let mut replay = Replay::of(self, &series);
        let stages = std::mem::take(&mut replay.stages);
        (
            Failure {
                explanation,
                ..report_of(replay)
            },
            series,
            stages,
        )
    }

    /// A failure that needs no faults, or fewer crashes. The search stops at its first failures,
    /// and they may be deep ones.
    fn simpler(&self, found: &Series) -> Option<Series> {
        let (mut explore, crashes) = (self.explore, found.crashes.len() as u32);
        let mut searches = Vec::new();
        if found.has_faults() {
            searches.extend((1..=explore.bounds.depth).map(|depth| (false, depth)));
        }
        searches.extend((1..crashes).map(|depth| (found.has_faults(), depth)));
        searches
            .into_iter()
            .take_while(|_| !self.effort.has_searched_enough())
            .find_map(|bounds| {
                (explore.io_faults, explore.bounds.depth) = bounds;
                self.anew(explore).search().simplest
            })
    }

    /// Drops each fault, and each unsynced change that survived, if the series fails without it.
    fn shrink(&self, mut series: Series) -> Series {
        let limit = self.effort.limit_stage();
        let try_without = |series: &mut Series, drop: &dyn Fn(&mut Series)| {
            let mut smaller = series.clone();
            drop(&mut smaller);
            if smaller != *series
                && !limit.is_reached()
                && Replay::of(self, &smaller).fails_only_at_the_end()
            {
                *series = smaller;
            }
        };
        for index in 0..series.crashes.len() {
            try_without(&mut series, &|series| series.crashes[index].faults.clear());
            let CrashKind::Cut(keep) = series.crashes[index].kind.clone() else {
                continue;
            };
            // A random state keeps many sectors, and whole operations go faster.
            let units = Vec::from_iter(keep.units());
            let operations = units
                .chunk_by(|a, b| a.op == b.op)
                .filter(|it| it.len() >= SECTORS_OF_A_PAGE);
            for group in operations.chain(units.chunks(1)) {
                try_without(&mut series, &|series| {
                    if let CrashKind::Cut(keep) = &mut series.crashes[index].kind {
                        for unit in group {
                            keep.remove(*unit);
                        }
                    }
                });
            }
        }
        series
    }
}

/// The report on a series that should have failed, without an explanation.
pub(super) fn report_of(replay: Replay) -> Failure {
    Failure {
        what: replay.violation.unwrap_or_else(|| {
            "the workload does not do the same each time: these crashes pass when repeated"
                .to_owned()
        }),
        explanation: String::new(),
        crashes: replay.key,
        trace: replay.trace,
    }
}
