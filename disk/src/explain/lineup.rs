//! The states that wait for their verdict. They are examined strictly in order, and nothing is
//! counted before then. So it makes no difference how far ahead the states were enumerated, or how
//! many jobs check them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::ControlFlow;
use std::sync::Arc;

use super::checker::Verdict;
use super::checks::StateKey;
use super::crash::{Crash, Effect};
use super::search::{Failure, Search};
use super::setup::Suppression;
use super::states::{Cap, Choices};
use super::timeline::{Predictor, ReplayedDisk};
use super::workers::Task;
use crate::disk::{Profile, Unit};

/// How many checks are lined up for each job, so that a slow one does not leave the others idle.
const AHEAD_PER_JOB: usize = 8;

pub(super) struct Lineup {
    profile: Profile,
    /// It ends when the whole search has made this many checks.
    checks_max: u64,
    items: VecDeque<Item>,
    /// How many of the items had no verdict when they were added.
    unchecked: usize,
    /// All states that were ever added, each with the number of printed lines, whether it is a
    /// power cut, and whether it touches the setup.
    seen: BTreeSet<(StateKey, usize, bool, bool)>,
    pub result: LineupResult,
}

#[derive(Default)]
pub(super) struct LineupResult {
    pub failure: Option<Failure>,
    /// How many crash points were examined, including the one that failed.
    pub points: usize,
    /// The moments at which not all states of the level were tried.
    pub caps: BTreeMap<usize, Cap>,
    /// Whether it ended early, for example at a time limit.
    pub is_stopped: bool,
    /// If so, the first moment with a state that has no verdict.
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

struct Candidate {
    key: StateKey,
    point: Arc<CrashPoint>,
    kept: Arc<[bool]>,
    /// See [`Coverage::power_cut_states`](super::Coverage::power_cut_states).
    is_power_cut: bool,
    is_unchecked: bool,
}

/// The disk before a power cut, and what is pending on it.
struct CrashPoint {
    moment: ReplayedDisk,
    units: Vec<Unit>,
    effects: Vec<Effect>,
}

impl Lineup {
    pub fn new(profile: Profile, checks_max: u64) -> Self {
        Lineup {
            profile,
            checks_max,
            items: VecDeque::new(),
            unchecked: 0,
            seen: BTreeSet::new(),
            result: LineupResult::default(),
        }
    }
}

impl Candidate {
    fn crash(&self, profile: Profile) -> Crash {
        Crash::of_choice(
            profile,
            self.point.moment.at,
            &self.point.effects,
            &self.kept,
        )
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

impl Search<'_> {
    /// Adds the states of a crash point that the lineup has not had yet. `has_every_loss`: if none
    /// of the choices differs from a kill, no power cut does.
    pub fn line_up(
        &self,
        lineup: &mut Lineup,
        moment: &ReplayedDisk,
        predictor: Predictor,
        Choices { choices, cap }: Choices,
        has_every_loss: bool,
    ) {
        // The predictor hashes the image of a choice without building it.
        let Predictor { mut disk, effects } = predictor;
        let (at, states) = (moment.at, choices.len() as u64);
        lineup.items.push_back(Item::Point { at, states, cap });
        let images: Vec<u64> = choices.iter().map(|kept| disk.hash(kept)).collect();
        let all_kept: Vec<bool> = effects.iter().map(|one| !one.part.is_garbage()).collect();
        let kill = self.key(moment, disk.hash(&all_kept));
        let can_lose_nothing =
            effects.is_empty() || has_every_loss && images.iter().all(|image| *image == kill.image);
        let mut shared = None;
        for (kept, image) in choices.into_iter().zip(images) {
            let key = StateKey { image, ..kill };
            let is_power_cut = can_lose_nothing || key != kill;
            let touches_setup = self.setup.is_some()
                && key.promised == 0
                && self.touches_setup(&Crash::of_choice(lineup.profile, at, &effects, &kept), 0);
            if !(lineup.seen).insert((key, moment.promised, is_power_cut, touches_setup)) {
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
                is_unchecked: !self.results.contains_key(&key)
                    && self.earlier.verdict(&key).is_none(),
            };
            if candidate.is_unchecked {
                lineup.unchecked += 1;
                self.workers.expect(key, || candidate.task());
            }
            lineup.items.push_back(Item::State(candidate));
        }
    }

    /// Examines states until the jobs need more of them. Breaks at a failure, or if the search is
    /// to stop. That is asked even if no check is due: thousands of crash points may have no new
    /// state.
    pub fn advance(&mut self, lineup: &mut Lineup) -> ControlFlow<()> {
        let ahead = self.options.jobs.saturating_mul(AHEAD_PER_JOB);
        while let Some(next) = lineup.items.front() {
            if let Item::State(candidate) = next
                && lineup.unchecked < ahead
                && self.workers.is_busy_with(&candidate.key)
            {
                break;
            }
            self.examine_next(lineup)?;
        }
        if self.go_on() {
            return ControlFlow::Continue(());
        }
        lineup.result.is_stopped = true;
        ControlFlow::Break(())
    }

    /// Examines the rest, up to the first failure. If the search was stopped, these are the checks
    /// that had begun: one of them may have failed.
    pub fn conclude(&mut self, mut lineup: Lineup) -> LineupResult {
        while lineup.result.failure.is_none() && !lineup.items.is_empty() {
            let _ = self.examine_next(&mut lineup); // The outcome is in `result`.
        }
        self.workers.forget_waiting();
        lineup.result
    }

    fn examine_next(&mut self, lineup: &mut Lineup) -> ControlFlow<()> {
        let result = &mut lineup.result;
        match lineup.items.pop_front() {
            Some(Item::Point { at, states, cap }) => {
                self.progress.events = at;
                self.progress.crash_points += 1;
                self.progress.states += states;
                result.points += 1;
                result.caps.extend(cap.map(|cap| (at, cap)));
            }
            Some(Item::State(candidate)) => {
                lineup.unchecked -= usize::from(candidate.is_unchecked);
                let is_known = self.results.contains_key(&candidate.key);
                if !is_known && self.progress.checks >= lineup.checks_max {
                    lineup.items.clear();
                } else {
                    self.check_lined_up(candidate.key, || candidate.task());
                }
                if !self.results.contains_key(&candidate.key) {
                    result.is_stopped = true;
                    result.unfinished.get_or_insert(candidate.point.moment.at);
                    return ControlFlow::Break(());
                }
                result.failure = self.examine(lineup.profile, &candidate);
                if result.failure.is_some() {
                    return ControlFlow::Break(());
                }
            }
            None => (),
        }
        ControlFlow::Continue(())
    }

    /// Counts a state that has its verdict. Returns its failure, unless that is excused.
    fn examine(&mut self, profile: Profile, candidate: &Candidate) -> Option<Failure> {
        let (key, moment) = (candidate.key, &candidate.point.moment);
        let mut new = None;
        if let Verdict::Fail(message) = &self.results[&key] {
            let failure = Failure {
                crash: candidate.crash(profile),
                state: key,
                message: message.clone(),
            };
            if let Some(why) = self.suppression(moment, &failure) {
                if profile == self.options.profile {
                    self.tally.suppressed.insert(key);
                    self.tally.has_undecided |= why == Suppression::Undecided;
                }
                return None;
            }
            new = (!self.is_repeat(moment, &failure)).then_some(failure);
        }
        if profile != self.options.profile {
            return new;
        }
        let tally = &mut self.tally;
        if candidate.is_power_cut {
            tally.power_cuts.insert(key);
            let latest = moment.promised.checked_sub(1);
            tally.acknowledgements.extend(latest);
        }
        let is_wanted = self.options.sound_max > 0 && self.results[&key] == Verdict::Pass;
        if is_wanted && tally.sound.insert(key) && self.sound.len() < self.options.sound_max {
            self.sound.push((candidate.crash(profile), key.promised));
        }
        new
    }
}
