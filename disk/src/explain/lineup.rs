//! The states that wait for their verdict. They are examined strictly in order, and nothing is
//! counted before then. So it makes no difference how far ahead the states were enumerated, or how
//! many jobs check them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::ControlFlow;
use std::sync::Arc;

use super::checker::Verdict;
use super::crash::{CrashSpec, EventEffect, FailedState, StateKey};
use super::states::{Cap, Choices};
use super::timeline::{Predictor, ReplayedDisk};
use super::verdicts::Verdicts;
use super::workers::Task;
use crate::disk::Unit;

pub(super) struct Lineup<'a> {
    verdicts: &'a Verdicts<'a>,
    /// It ends when the whole search has made this many checks.
    checks_max: u64,
    items: VecDeque<Item>,
    /// How many of the items had no verdict when they were added.
    unchecked: usize,
    /// All states that were ever added, each with the number of printed lines, whether it is a
    /// power cut, and whether it touches the setup.
    seen: BTreeSet<(StateKey, usize, bool, bool)>,
    result: LineupResult,
}

#[derive(Default)]
pub(super) struct LineupResult {
    pub failure: Option<FailedState>,
    /// How many crash points were examined, including the one that failed.
    pub points: usize,
    /// The moments at which not all states of the level were tried.
    pub caps: BTreeMap<usize, Cap>,
    /// If it ended early, for example at a time limit: the first moment that is not done.
    pub unfinished: Option<usize>,
}

enum Item {
    /// Precedes the states of a crash point.
    Point {
        at: usize,
        states: u64,
        cap: Option<Cap>,
    },
    State(Candidate),
}

pub(super) struct Candidate {
    pub key: StateKey,
    point: Arc<CrashPoint>,
    kept: Arc<[bool]>,
    /// See [`Coverage::power_cut_states`](super::Coverage::power_cut_states).
    pub is_power_cut: bool,
    is_unchecked: bool,
}

/// The disk before a power cut, and what is pending on it.
struct CrashPoint {
    moment: ReplayedDisk,
    units: Vec<Unit>,
    effects: Vec<EventEffect>,
}

impl Candidate {
    pub fn moment(&self) -> &ReplayedDisk {
        &self.point.moment
    }

    pub fn crash(&self) -> CrashSpec {
        self.moment().crash_of(&self.point.effects, &self.kept)
    }

    fn task(&self) -> Task {
        let (point, kept) = (self.point.clone(), self.kept.clone());
        Task {
            key: self.key,
            at: point.moment.at,
            crash: Box::new(move || {
                let chosen = point.units.iter().zip(&*kept).filter(|(_, kept)| **kept);
                point
                    .moment
                    .crashed_keeping(chosen.map(|(unit, _)| *unit).collect())
            }),
            is_repeat: false,
        }
    }
}

/// Gets each state with its verdict, and returns a failure that ends the lineup.
type Examine<'e> = &'e mut dyn FnMut(&Candidate, Verdict) -> Option<FailedState>;

impl<'a> Lineup<'a> {
    pub fn new(verdicts: &'a Verdicts<'a>, checks_max: u64) -> Self {
        Lineup {
            verdicts,
            checks_max,
            items: VecDeque::new(),
            unchecked: 0,
            seen: BTreeSet::new(),
            result: LineupResult::default(),
        }
    }

    /// Adds the states of a crash point that the lineup has not had yet. `has_every_loss`: if none
    /// of the choices differs from a kill, no power cut does.
    pub fn add(
        &mut self,
        moment: &ReplayedDisk,
        mut predictor: Predictor,
        Choices { choices, cap }: Choices,
        has_every_loss: bool,
    ) {
        // The predictor hashes the image of a choice without building it.
        let kill = self.verdicts.key(moment, predictor.image(&moment.kill()));
        let Predictor { mut disk, effects } = predictor;
        let (at, states) = (moment.at, choices.len() as u64);
        self.items.push_back(Item::Point { at, states, cap });
        let images: Vec<u64> = choices.iter().map(|kept| disk.hash(kept)).collect();
        let can_lose_nothing =
            effects.is_empty() || has_every_loss && images.iter().all(|image| *image == kill.image);
        let (setup, mut shared) = (self.verdicts.setup_of(kill), None);
        for (kept, image) in choices.into_iter().zip(images) {
            let key = StateKey { image, ..kill };
            let is_power_cut = can_lose_nothing || key != kill;
            let crash = || moment.crash_of(&effects, &kept);
            let touches_setup = setup.as_ref().is_some_and(|it| it.is_touched_by(&crash()));
            if !self
                .seen
                .insert((key, moment.promised, is_power_cut, touches_setup))
            {
                continue;
            }
            let point = shared.get_or_insert_with(|| {
                Arc::new(CrashPoint {
                    moment: moment.fork(),
                    units: disk.units().to_vec(),
                    effects: effects.clone(),
                })
            });
            let candidate = Candidate {
                key,
                point: point.clone(),
                kept: kept.into(),
                is_power_cut,
                is_unchecked: self.verdicts.needs_check(&key),
            };
            if candidate.is_unchecked {
                self.unchecked += 1;
                self.verdicts.workers().expect(key, || candidate.task());
            }
            self.items.push_back(Item::State(candidate));
        }
    }

    /// Examines states up to moment `at`, until the jobs need more. Breaks at a failure, or if the
    /// search is to stop. That is asked even if no check is due: thousands of crash points may have
    /// no new state.
    pub fn advance(&mut self, at: usize, examine: Examine<'_>) -> ControlFlow<()> {
        let workers = self.verdicts.workers();
        while let Some(next) = self.items.front() {
            if let Item::State(candidate) = next
                && workers.wants_more_than(self.unchecked, &candidate.key)
            {
                break;
            }
            self.examine_next(examine)?;
        }
        if self.verdicts.go_on() {
            return ControlFlow::Continue(());
        }
        self.result.unfinished = Some(at + 1);
        ControlFlow::Break(())
    }

    /// Examines the rest, up to the first failure. If the search was stopped, these are the checks
    /// that had begun: one of them may have failed.
    pub fn conclude(mut self, examine: Examine<'_>) -> LineupResult {
        while self.result.failure.is_none() && !self.items.is_empty() {
            let _ = self.examine_next(examine); // The outcome is in `result`.
        }
        self.verdicts.workers().forget_waiting();
        self.result
    }

    fn examine_next(&mut self, examine: Examine<'_>) -> ControlFlow<()> {
        let result = &mut self.result;
        match self.items.pop_front() {
            Some(Item::Point { at, states, cap }) => {
                self.verdicts.count(|progress| {
                    progress.events = at;
                    progress.crash_points += 1;
                    progress.states += states;
                });
                result.points += 1;
                result.caps.extend(cap.map(|cap| (at, cap)));
            }
            Some(Item::State(candidate)) => {
                self.unchecked -= usize::from(candidate.is_unchecked);
                let verdict = if !self.verdicts.has(&candidate.key)
                    && self.verdicts.progress().checks >= self.checks_max
                {
                    self.items.clear();
                    None
                } else {
                    self.verdicts.ask(candidate.key, || candidate.task())
                };
                let Some(verdict) = verdict else {
                    let at = candidate.moment().at;
                    result.unfinished = Some(result.unfinished.map_or(at, |first| first.min(at)));
                    return ControlFlow::Break(());
                };
                result.failure = examine(&candidate, verdict);
                if result.failure.is_some() {
                    return ControlFlow::Break(());
                }
            }
            None => (),
        }
        ControlFlow::Continue(())
    }
}
