//! The crashes that are still to be checked. They are those of `explore::search`, in an order that can be
//! cut off anywhere: each crash point gets a few random states before any gets more.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::BATCH;
use super::frontier::Trial;
use super::scheduled::ScheduledStore;
use crate::choices::{Level, Limits, Subset, choices};
use crate::disk::{Part, Unit};
use crate::explore::own::coverage;
use crate::explore::own::downtime::Downtimes;
use crate::explore::own::faults::Fault;
use crate::explore::own::process::ProcessRun;
use crate::explore::own::schedule::Schedule;
use crate::explore::own::series::{Crash, Series};
use crate::explore::own::store::{Acked, Role};
use crate::explore::own::under_test::StoreUnderTest;
use crate::explore::point::{CrashKind, Point};
use crate::explore::search::{Bounds, Counts, Known};
use crate::parallel;
use crate::rng::{SimRng, hash};

/// One visit of a crash point takes at most this many of its states.
const STATES_PER_VISIT_MAX: usize = 64;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Lane {
    /// The crashes of the plain schedule without faults, and the plain restarts that follow its end.
    Plain,
    /// Those of the other runs of the workload.
    Other,
    /// The faults and crashes of recoveries.
    Deep,
    /// Recoveries from a single crash that have passed, after the other downtimes.
    Downtimes,
    /// Recoveries from a single crash that have passed, with other schedules. It is never exhausted.
    Repeats,
}

/// All that leads to one process, and the faults that it meets.
#[derive(Clone)]
pub(super) struct Lineage {
    pub schedule: Schedule,
    pub salt: u32,
    pub downtime_ns: u64,
    pub series: Series,
}

impl Lineage {
    /// The store whose recoveries are as in this lineage.
    pub fn applied_to<'a>(&self, store: &ScheduledStore<'a>) -> ScheduledStore<'a> {
        store
            .salted(Some(self.salt))
            .with_downtime(self.downtime_ns)
    }
}

enum Item {
    Point {
        of: Arc<Lineage>,
        point: Arc<Point<Acked>>,
        visits: usize,
    },
    /// A recovery, and the faults that it has yet to meet.
    Faults(Recovery, Vec<Vec<Fault>>),
    /// A recovery, and the downtimes that it has yet to get.
    Downtimes(Recovery, Vec<u64>),
    Repeat(Recovery),
}

#[derive(Clone)]
struct Recovery {
    lineage: Lineage,
    /// Where its last crash comes.
    point: Arc<Point<Acked>>,
    /// The key of the state that it starts on.
    state: u64,
    /// Each process before it has run to its end, and was killed or lost all that was unsynced.
    is_plain_restart: bool,
    /// It has passed on the same state, with another schedule or downtime.
    is_repeat: bool,
}

pub(super) struct CrashQueue<'a> {
    bounds: Bounds,
    downtimes: &'a Downtimes,
    seed: u64,
    rng: SimRng,
    /// By the round in which an item is due, and a random number.
    lanes: [BTreeMap<(u32, u64), Item>; 5],
    /// For each point that was queued, a hash of all that its process had done to the disk.
    histories: BTreeSet<u64>,
    known: Known,
    images: BTreeSet<u64>,
    pub is_capped: bool,
    pub repeats: u64,
}

impl<'a> CrashQueue<'a> {
    pub fn new(bounds: Bounds, downtimes: &'a Downtimes, seed: u64) -> Self {
        CrashQueue {
            bounds,
            downtimes,
            seed,
            rng: SimRng::new(seed, "crashes"),
            lanes: Default::default(),
            histories: BTreeSet::new(),
            known: Known::new(),
            images: BTreeSet::new(),
            is_capped: false,
            repeats: 0,
        }
    }

    pub fn has(&self, lane: Lane) -> bool {
        !self.lanes[lane as usize].is_empty()
    }

    pub fn untried(&self) -> impl Iterator<Item = &'static str> {
        let texts = [
            (Lane::Plain, coverage::SOME_PLAIN_CRASHES),
            (Lane::Other, coverage::SOME_OTHER_CRASHES),
            (Lane::Deep, coverage::SOME_DEEP_CRASHES),
        ];
        texts
            .into_iter()
            .filter_map(|(lane, text)| self.has(lane).then_some(text))
    }

    fn push(&mut self, lane: Lane, round: u32, item: Item) {
        self.lanes[lane as usize].insert((round, self.rng.next_u64()), item);
    }

    pub fn add_workload(&mut self, trial: Trial, run: ProcessRun) {
        let lane = if self.histories.is_empty() {
            Lane::Plain
        } else {
            Lane::Other
        };
        let series = Series {
            crashes: Vec::new(),
            last_faults: trial.faults,
        };
        self.add_points(
            [lane; 2],
            Lineage {
                schedule: trial.schedule,
                salt: 0,
                downtime_ns: self.downtimes.usual(),
                series,
            },
            0,
            run.points,
        );
    }

    /// The lanes are that of the last point, and that of the others.
    fn add_points(
        &mut self,
        [end_lane, lane]: [Lane; 2],
        of: Lineage,
        start: u64,
        points: Vec<Point<Acked>>,
    ) {
        let (mut history, of) = (hash(&[start, of.series.crashes.len() as u64]), Arc::new(of));
        let mut promises = points.first().map(|it| it.key);
        for point in points {
            let state = point.key_after_kill(&point.disk.pending());
            history = hash(&[history, state, point.disk.is_read_only().into()]);
            // What a race or a fault loses is mostly missing right after its acknowledgement, or for good.
            let follows_ack = promises.replace(point.key) != Some(point.key);
            let (lane, round) = if point.place.is_end() {
                (end_lane, 0)
            } else {
                (lane, 2 - u32::from(follows_ack))
            };
            if self.histories.insert(history) {
                let (of, point) = (of.clone(), Arc::new(point));
                self.push(
                    lane,
                    round,
                    Item::Point {
                        of,
                        point,
                        visits: 0,
                    },
                );
            }
        }
    }

    /// Runs the next recoveries of a lane. The error is the first one that fails.
    pub fn check(
        &mut self,
        lane: Lane,
        store: &ScheduledStore<'_>,
        under_test: &StoreUnderTest<'_>,
        counts: &mut Counts,
    ) -> Result<(), Lineage> {
        let batch = self.next_batch(lane, under_test, counts);
        counts.recoveries += batch.len() as u64;
        counts.distinct_images = self.images.len() as u64;
        let results = parallel::map(self.bounds.jobs, batch, |recovery| {
            let store = recovery.lineage.applied_to(store);
            let under_test = under_test.on(&store);
            let (series, acked) = (&recovery.lineage.series, recovery.point.promised);
            let disk = recovery
                .point
                .crashed(&series.crashes[series.crashes.len() - 1].kind);
            if series.crashes.len() == self.bounds.depth as usize {
                return (under_test.check_last(&disk, acked), None, recovery);
            }
            let run = under_test.run_process(&disk, Role::Recovery(acked), &series.last_faults);
            (run.violation().is_some(), Some(run), recovery)
        });
        for (fails, run, recovery) in results {
            if fails {
                return Err(recovery.lineage);
            }
            let is_repeat = recovery.is_repeat;
            if !is_repeat && lane != Lane::Deep && recovery.lineage.series.crashes.len() == 1 {
                self.add_repeats(&recovery, store.recovery_reads_date());
            }
            let Some(mut run) = run else { continue };
            if !is_repeat
                && recovery.lineage.series.last_faults.is_empty()
                && let faults = under_test.faults_for(&run)
                && !faults.is_empty()
            {
                self.push(Lane::Deep, 1, Item::Faults(recovery.clone(), faults));
            }
            if run.has_new_points() {
                if is_repeat && lane != Lane::Repeats {
                    // A store that writes the time would otherwise have all its second crashes again.
                    run.points.retain(|point| point.place.is_end());
                }
                let end_lane = if recovery.is_plain_restart {
                    Lane::Plain
                } else {
                    Lane::Deep
                };
                self.add_points(
                    [end_lane, Lane::Deep],
                    recovery.lineage,
                    recovery.state,
                    run.points,
                );
            }
        }
        Ok(())
    }

    /// Queues the other schedules and downtimes of a recovery from a single crash.
    fn add_repeats(&mut self, recovery: &Recovery, reads_date: bool) {
        let mut repeat = Recovery {
            is_repeat: true,
            ..recovery.clone()
        };
        let mut others = self.downtimes.all().to_vec();
        others.retain(|ns| *ns != recovery.lineage.downtime_ns);
        if !others.is_empty() {
            let lane = if recovery.is_plain_restart && reads_date {
                Lane::Plain
            } else {
                Lane::Downtimes
            };
            self.push(lane, 0, Item::Downtimes(repeat.clone(), others));
        }
        repeat.is_plain_restart = false;
        self.push(Lane::Repeats, 0, Item::Repeat(repeat));
    }

    fn next_batch(
        &mut self,
        lane: Lane,
        under_test: &StoreUnderTest<'_>,
        counts: &mut Counts,
    ) -> Vec<Recovery> {
        let mut batch = Vec::new();
        // Many points have no new state, and the budget must be able to end a long row of those.
        for _ in 0..4 * BATCH {
            let Some(((round, _), mut item)) = self.lanes[lane as usize].pop_first() else {
                break;
            };
            let mut next_lane = lane;
            let has_more = match &mut item {
                Item::Downtimes(recovery, left) => {
                    batch.extend(left.drain(..).map(|downtime_ns| {
                        let mut recovery = recovery.clone();
                        recovery.lineage.downtime_ns = downtime_ns;
                        recovery
                    }));
                    false
                }
                Item::Repeat(recovery) => {
                    recovery.lineage.salt = self.rng.below(1 << 20) as u32;
                    batch.push(recovery.clone());
                    self.repeats += 1;
                    true
                }
                Item::Faults(recovery, left) => {
                    let mut recovery = recovery.clone();
                    recovery.is_plain_restart = false;
                    recovery.lineage.series.last_faults =
                        left.swap_remove(self.rng.below(left.len() as u64) as usize);
                    batch.push(recovery);
                    !left.is_empty()
                }
                Item::Point { of, point, visits } => {
                    let (mut recoveries, has_more) = self.visit(of, point, *visits, under_test);
                    for recovery in &mut recoveries {
                        recovery.is_plain_restart =
                            lane == Lane::Plain && point.place.is_end() && *visits == 0;
                    }
                    if !of.series.crashes.is_empty() {
                        next_lane = Lane::Deep;
                    }
                    counts.crash_points += u64::from(*visits == 0);
                    counts.states += recoveries.len() as u64;
                    batch.extend(recoveries);
                    *visits += 1;
                    has_more
                }
            };
            if has_more {
                self.push(next_lane, round + 2, item);
            }
            if batch.len() >= BATCH {
                break;
            }
        }
        batch
    }

    /// Takes new states of a point, and returns whether it may have more. The first visit takes the two
    /// extremes: a power cut that keeps nothing, and a kill.
    fn visit(
        &mut self,
        of: &Lineage,
        point: &Arc<Point<Acked>>,
        visits: usize,
        under_test: &StoreUnderTest<'_>,
    ) -> (Vec<Recovery>, bool) {
        let mut predictor = point.disk.predictor();
        let (level, wanted) = match visits {
            0 => (Level::Prefixes, 1),
            _ => (
                self.bounds.level,
                (2 * visits * visits).min(STATES_PER_VISIT_MAX),
            ),
        };
        let mut all = choices(predictor.units(), None, level, Limits::WIDEST);
        self.is_capped |= all.has_merged_groups;
        let mut kept = vec![false; predictor.units().len()];
        let mut cost_us = 50 + 4 * (all.subsets.len() + kept.len());
        match visits {
            0 => all.subsets.truncate(1),
            _ => self.rng.shuffle(&mut all.subsets),
        }
        prefer_lost_metadata(&mut all.subsets, predictor.units(), wanted / 2);
        let crashes_left = self.bounds.depth - 1 - of.series.crashes.len() as u32;
        let mut is_new = |state: u64| {
            let is_new = self.known.get(&state).is_none_or(|it| *it < crashes_left);
            self.known.extend(is_new.then_some((state, crashes_left)));
            is_new
        };
        let mut states = Vec::new();
        while states.len() < wanted
            && let Some(subset) = all.subsets.pop()
        {
            subset.write(&mut kept);
            cost_us += 10 + 2 * kept.len();
            let image = predictor.hash(&kept);
            if is_new(point.key_after_cut(image)) {
                self.images.insert(image);
                states.push((
                    point.key_after_cut(image),
                    CrashKind::Cut(predictor.keep(&kept)),
                ));
            }
        }
        if visits == 0 && point.has_kill(predictor.units()) {
            let state = point.key_after_kill(predictor.units());
            states.extend(is_new(state).then_some((state, CrashKind::Kill)));
        }
        under_test.effort.charge(cost_us as u64);
        let recoveries = states.into_iter().map(|(state, kind)| {
            let mut lineage = of.clone();
            if lineage.series.crashes.is_empty() {
                lineage.downtime_ns = self.downtimes.draw(hash(&[self.seed, state]));
            }
            let faults = std::mem::take(&mut lineage.series.last_faults);
            lineage.series.crashes.push(Crash {
                faults,
                nth: point.place.nth,
                acks_max: None,
                kind,
            });
            Recovery {
                lineage,
                point: point.clone(),
                state,
                is_plain_restart: false,
                is_repeat: false,
            }
        });
        (
            recoveries.collect(),
            !all.subsets.is_empty() || visits == 0 && !kept.is_empty(),
        )
    }
}

/// Moves up to `count` states to the end in which the newest change has overtaken a file's length or a
/// directory entry. Those show a missing sync, and are rare among the many torn writes.
fn prefer_lost_metadata(subsets: &mut [Subset], units: &[Unit], count: usize) {
    let with =
        |is_meant: fn(Part) -> bool| (0..units.len()).filter(move |at| is_meant(units[*at].part));
    let metadata = Vec::from_iter(with(|it| matches!(it, Part::Name | Part::Size)));
    let Some(newest) =
        with(|it| matches!(it, Part::Name | Part::Size | Part::Sector(_))).next_back()
    else {
        return;
    };
    let is_preferred =
        |it: &Subset| it.contains(newest) && metadata.iter().any(|unit| !it.contains(*unit));
    for end in (0..subsets.len()).rev().take(count) {
        match subsets[..=end].iter().rposition(is_preferred) {
            Some(at) => subsets.swap(at, end),
            None => break,
        }
    }
}
