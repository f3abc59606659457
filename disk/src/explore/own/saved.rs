//! The result of an exploration, on its way to another process of the same test.

use serde::{Deserialize, Serialize};

use super::{ExcusedRuns, Explored, ExploredSchedules, Failure};
use crate::explore::search::Counts;

#[derive(Clone, Serialize, Deserialize)]
pub struct SavedResult {
    counts: [u64; 4],
    not_covered: Vec<String>,
    excused: ExcusedRuns,
    failure: Option<[String; 4]>,
    schedules: [u64; 2],
    threads: u32,
    digest: u64,
    has_random_addresses: bool,
    notes: Vec<String>,
}

impl From<&ExploredSchedules> for SavedResult {
    fn from(it: &ExploredSchedules) -> Self {
        let Explored {
            counts,
            not_covered,
            excused,
            failure,
        } = &it.explored;
        let texts =
            |it: &Failure| [&it.what, &it.explanation, &it.crashes, &it.trace].map(String::clone);
        SavedResult {
            counts: [
                counts.crash_points,
                counts.states,
                counts.distinct_images,
                counts.recoveries,
            ],
            not_covered: not_covered.iter().map(|text| (*text).to_owned()).collect(),
            excused: excused.clone(),
            failure: failure.as_ref().map(texts),
            schedules: [it.schedules, it.distinct_schedules],
            threads: it.threads,
            digest: it.digest,
            notes: it.notes.clone(),
            has_random_addresses: it.has_random_addresses,
        }
    }
}

impl From<SavedResult> for ExploredSchedules {
    fn from(it: SavedResult) -> Self {
        let [crash_points, states, distinct_images, recoveries] = it.counts;
        let explored = Explored {
            counts: Counts {
                crash_points,
                states,
                distinct_images,
                recoveries,
            },
            not_covered: it.not_covered.into_iter().map(|it| &*it.leak()).collect(),
            excused: it.excused,
            failure: it
                .failure
                .map(|[what, explanation, crashes, trace]| Failure {
                    what,
                    explanation,
                    crashes,
                    trace,
                }),
        };
        ExploredSchedules {
            explored,
            schedules: it.schedules[0],
            distinct_schedules: it.schedules[1],
            threads: it.threads,
            digest: it.digest,
            notes: it.notes.clone(),
            has_random_addresses: it.has_random_addresses,
        }
    }
}
