//! Searches a recording for the next disk state on which the user's check fails. `run.rs` calls
//! `Search::find_failure`, explains the [`Failure`] that it returns, and then searches on.
//!
//! *Moment* `at` is the time after the first `at` events. At each moment, the power is cut once for
//! each *choice* of which unsynced effects persist. A *state* is the resulting disk image plus what
//! was acknowledged. It is checked once. Repeats of failures that were already explained are
//! *excused*: the search skips them. A *kill* is a crash in which all effects persist.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::{ControlFlow, Range};
use std::rc::Rc;

use super::checker::{StateChecker, Verdict};
use super::checks::StateKey;
use super::coverage::Coverage;
use super::crash::{Crash, Effect};
use super::disks::EventDisks;
use super::excused::Excused;
use super::outcome::SearchError;
use super::setup::{Setup, Suppression};
use super::states::{Cap, Choices, Pending, SinceLast};
use super::timeline::{Predictor, ReplayedDisk, Syncs, Timeline};
use super::{Options, Progress, Strategy};
use crate::disk::{Keep, Profile};
use crate::recording::{Event, Op, Outline, Recording};
use crate::shard::Shard;

/// The number of states that are checked in parallel before their results are examined. It is
/// fixed, so that the outcome does not depend on the number of jobs.
const BATCH: usize = 16;

/// The state shared by all stages of explaining a recording. Sibling files add methods to it.
pub(super) struct Search<'a> {
    pub recording: &'a Recording,
    pub outline: Outline,
    pub disks: EventDisks,
    pub checker: &'a dyn StateChecker,
    pub options: Options,
    pub results: BTreeMap<StateKey, Verdict>,
    pub progress: Progress,
    pub excused: Excused,
    pub setup: Option<Setup>,
    pub tally: Tally,
    /// Whether the checker's message varies for the same state. Then all messages read alike.
    pub messages_vary: bool,
    /// Whether `Strategy::Level` has its wide limits: see `states.rs`.
    pub is_wide: bool,
    /// No check starts any more: the checker has said so, or there is an `error`.
    pub is_stopped: bool,
    pub error: Option<SearchError>,
    /// Up to `options.sound_max` crashes that passed, each with what was acknowledged. The caller
    /// may cut the power a second time in the recovery from these.
    pub sound: Vec<(Crash, usize)>,
}

/// What the walks on the chosen profile have checked.
#[derive(Default)]
pub(super) struct Tally {
    power_cuts: BTreeSet<StateKey>,
    /// The acknowledgements that were followed by one of these, counted from 0.
    acknowledgements: BTreeSet<usize>,
    /// The states that passed, if the caller wants them.
    sound: BTreeSet<StateKey>,
    pub suppressed: BTreeSet<StateKey>,
    has_undecided: bool,
}

/// Which states a walk through the recording tries.
pub(super) struct Walk {
    pub range: Range<usize>,
    pub strategy: Strategy,
    pub shard: Shard,
    /// The walk ends when the whole search has made this many checks.
    pub checks_max: u64,
}

impl Walk {
    pub fn of(range: Range<usize>, strategy: Strategy) -> Self {
        Walk {
            range,
            strategy,
            shard: Shard::ALL,
            checks_max: u64::MAX,
        }
    }
}

#[derive(Debug, Clone)]
pub(super) struct Failure {
    pub crash: Crash,
    pub state: StateKey,
    pub message: String,
}

/// A state that is queued for the checker.
struct Candidate {
    key: StateKey,
    crash: Crash,
    /// The disk before the power cut. `keep` is `crash` in the form that the disk takes.
    moment: Rc<ReplayedDisk>,
    keep: Keep,
    /// See [`Coverage::power_cut_states`].
    is_power_cut: bool,
}

/// The states of one walk that wait for the checker.
#[derive(Default)]
struct Queue {
    waiting: Vec<Candidate>,
    /// All that were ever queued, each with whether it is a power cut and touches the setup.
    seen: BTreeSet<(StateKey, bool, bool)>,
}

/// The last crash point of a walk.
#[derive(Default)]
struct Previous {
    at: usize,
    /// The key of its states, without an image.
    key: Option<StateKey>,
    pending: usize,
}

pub(super) struct WalkResult {
    pub failure: Option<Failure>,
    /// The number of events that were searched.
    pub events: usize,
    /// The moments at which not all states of the level were tried.
    pub caps: BTreeMap<usize, Cap>,
    /// Whether the walk ended early, for example at a time limit.
    pub is_stopped: bool,
}

impl<'a> Search<'a> {
    pub fn new(recording: &'a Recording, options: Options, checker: &'a dyn StateChecker) -> Self {
        Search {
            recording,
            outline: Outline::of(recording),
            disks: EventDisks::of(recording),
            checker,
            options,
            results: BTreeMap::new(),
            progress: Progress::default(),
            excused: Excused::default(),
            setup: None,
            tally: Tally::default(),
            messages_vary: false,
            is_wide: false,
            is_stopped: false,
            error: None,
            sound: Vec::new(),
        }
    }

    /// What the walks have checked. `run.rs` adds what its passes have left out.
    pub fn coverage(&self) -> Coverage {
        let tested = self.tally.acknowledgements.iter().copied();
        let mut coverage = Coverage::new(self.recording.printed().count(), tested);
        coverage.power_cut_states = self.tally.power_cuts.len() as u64;
        if self.tally.has_undecided {
            coverage.leave_out(
                "crashes while the files are first written: the check fails on them, but also on \
                 the files from before the start; make it accept those",
            );
        }
        if self.tally.sound.len() > self.sound.len() {
            let max = self.options.sound_max;
            coverage.leave_out(format!("second crashes after all but {max} states"));
        }
        coverage
    }

    /// Walks through the recording, with `syncs` added, up to the first state that fails and is not
    /// excused.
    pub fn find_failure(
        &mut self,
        timeline: &Timeline<'a>,
        syncs: &Syncs,
        walk: &Walk,
    ) -> io::Result<WalkResult> {
        let mut result = WalkResult {
            failure: None,
            events: walk.range.start,
            caps: BTreeMap::new(),
            is_stopped: !self.go_on(),
        };
        if result.is_stopped {
            return Ok(result);
        }
        let (mut queue, mut previous) = (Queue::default(), Previous::default());
        let mut is_after_kill_window = false;
        timeline.walk(syncs, walk.range.clone(), |moment| {
            if self.is_within_write_back(moment.at) {
                return ControlFlow::Continue(());
            }
            result.events = moment.at;
            self.progress.events = moment.at;
            if self.excused.is_in_kill_window(moment.at) {
                // `previous` stays behind, so the skipped events count as new after the window.
                is_after_kill_window = true;
                return ControlFlow::Continue(());
            }
            let mut since_last = self.since(&mut previous, moment, walk.strategy);
            since_last.has_sync |= is_after_kill_window;
            // Search the first moment after a kill window even if it belongs to another shard,
            // which may not know of the window.
            if !std::mem::take(&mut is_after_kill_window) && !walk.shard.has(moment.at) {
                return ControlFlow::Continue(());
            }
            if walk.strategy == Strategy::Promised && !since_last.has_promise {
                return ControlFlow::Continue(());
            }
            let cap = self.enqueue(
                timeline.profile,
                moment,
                walk.strategy,
                since_last,
                &mut queue,
            );
            result.caps.extend(cap.map(|cap| (moment.at, cap)));
            self.check_batches(&mut queue.waiting, BATCH, walk, &mut result)
        })?;
        if result.failure.is_none() && !result.is_stopped && !queue.waiting.is_empty() {
            // Check the last, partial batch. The outcome is in `result`.
            let _ = self.check_batches(&mut queue.waiting, 1, walk, &mut result);
        }
        Ok(result)
    }

    /// What has happened since the previous crash point, which this moment then becomes.
    fn since(&self, previous: &mut Previous, moment: &ReplayedDisk, how: Strategy) -> SinceLast {
        let key = self.key(moment, 0);
        let first_event = std::mem::replace(&mut previous.at, moment.at);
        let mut has_sync = false;
        if matches!(how, Strategy::Level(_)) {
            let pending = moment.pending();
            let old = pending.iter().filter(|effect| effect.event < first_event);
            let mut events = self.recording.events[first_event..moment.at].iter();
            has_sync = old.count() != std::mem::replace(&mut previous.pending, pending.len())
                || events.any(|event| matches!(event.op, Op::SyncFailed { .. }));
        }
        // A change of permissions is durable at once, so it changes every state.
        let mut events = self.recording.events[first_event..moment.at].iter();
        let has_mode = events.any(|event| matches!(event.op, Op::Mode { .. }));
        SinceLast {
            has_promise: previous.key.replace(key) != Some(key) || has_mode,
            first_event,
            has_sync,
        }
    }

    /// Checks queued states in batches until fewer than `min` are left. Breaks at a failure, or if
    /// the search is to stop. That is asked even if no batch is due: thousands of crash points may
    /// have no new state.
    fn check_batches(
        &mut self,
        queue: &mut Vec<Candidate>,
        min: usize,
        walk: &Walk,
        result: &mut WalkResult,
    ) -> ControlFlow<()> {
        let mut left = &queue[..];
        if left.len() < min {
            result.is_stopped = !self.go_on();
        }
        while left.len() >= min && !result.is_stopped {
            result.is_stopped = self.progress.checks >= walk.checks_max;
            if !result.is_stopped {
                let (batch, rest) = left.split_at(left.len().min(BATCH));
                result.failure = self.check_batch(batch);
                if result.failure.is_some() {
                    return ControlFlow::Break(());
                }
                result.is_stopped = self.is_stopped;
                if !result.is_stopped {
                    left = rest;
                }
            }
        }
        if result.is_stopped {
            let unfinished = left.first().map(|first| first.crash.at.saturating_sub(1));
            result.events = unfinished.unwrap_or(result.events);
            return ControlFlow::Break(());
        }
        queue.drain(..queue.len() - left.len());
        ControlFlow::Continue(())
    }

    /// Whether moment `at` lies between two write-backs of memory-mapped pages. Such pages have no
    /// order, so the power is cut only after the last one, where any of them may be lost.
    pub fn is_within_write_back(&self, at: usize) -> bool {
        let is_page = |event: &Event| event.op.page().is_some();
        let events = &self.recording.events;
        events.get(at).is_some_and(is_page)
            && at.checked_sub(1).is_some_and(|last| is_page(&events[last]))
    }

    /// Queues the moment's states that are not known to pass, and were not `seen` in this walk.
    fn enqueue(
        &mut self,
        profile: Profile,
        moment: &ReplayedDisk,
        strategy: Strategy,
        since_last: SinceLast,
        queue: &mut Queue,
    ) -> Option<Cap> {
        // The predictor hashes the image of a choice without building it.
        let Predictor {
            disk: mut predictor,
            effects,
        } = moment.predictor();
        let is_new = |effect: &Effect| effect.event >= since_last.first_event;
        if !since_last.has_promise && !since_last.has_sync && !effects.iter().any(is_new) {
            return None;
        }
        let pending = Pending {
            recording: self.recording,
            units: predictor.units(),
            effects: &effects,
        };
        let Choices { choices, cap } =
            self.disks.choices(&pending, since_last, |pending, since| {
                Choices::of(pending, strategy, since, self.is_wide)
            });
        self.progress.crash_points += 1;
        self.progress.states += choices.len() as u64;
        let images: Vec<u64> = choices.iter().map(|kept| predictor.hash(kept)).collect();
        let all_kept: Vec<bool> = effects.iter().map(|one| !one.part.is_garbage()).collect();
        let kill = self.key(moment, predictor.hash(&all_kept));
        let can_lose_nothing = effects.is_empty()
            || strategy != Strategy::Whole && images.iter().all(|image| *image == kill.image);
        let mut shared = None;
        for (kept, image) in choices.iter().zip(images) {
            let key = StateKey { image, ..kill };
            let is_power_cut = can_lose_nothing || key != kill;
            let crash = || {
                let mut crash = Crash::kill(profile, moment.at);
                // Garbage, a new sector that shows the old bytes of its block, goes wrong if kept.
                let wrong = (0..kept.len()).filter(|index| kept[*index] != all_kept[*index]);
                wrong.for_each(|index| crash.add(effects[index]));
                crash
            };
            if matches!(
                self.results.get(&key),
                Some(Verdict::Pass | Verdict::Suppressed)
            ) {
                self.count(profile, moment, key, is_power_cut, crash);
                continue;
            }
            let touches_setup = self.setup.is_some() && self.touches_setup(&crash(), key.promised);
            if queue.seen.insert((key, is_power_cut, touches_setup)) {
                queue.waiting.push(Candidate {
                    key,
                    crash: crash(),
                    moment: shared.get_or_insert_with(|| Rc::new(moment.fork())).clone(),
                    keep: predictor.keep(kept),
                    is_power_cut,
                });
            }
        }
        cap
    }

    /// Adds a state whose verdict counts to the tally.
    fn count(
        &mut self,
        profile: Profile,
        moment: &ReplayedDisk,
        key: StateKey,
        is_power_cut: bool,
        crash: impl FnOnce() -> Crash,
    ) {
        if profile != self.options.profile {
            return;
        }
        if is_power_cut {
            self.tally.power_cuts.insert(key);
            self.tally
                .acknowledgements
                .extend(moment.promised.checked_sub(1));
        }
        let is_wanted = self.options.sound_max > 0 && self.results[&key] == Verdict::Pass;
        if is_wanted && self.tally.sound.insert(key) && self.sound.len() < self.options.sound_max {
            self.sound.push((crash(), key.promised));
        }
    }

    /// Checks the states that have no verdict yet. Returns the first failure that is not excused.
    fn check_batch(&mut self, batch: &[Candidate]) -> Option<Failure> {
        let states = batch
            .iter()
            .map(|one| (one.key, &*one.moment, one.keep.clone()));
        self.check_all(states.collect());
        let mut first = None;
        for candidate in batch {
            let Candidate {
                key, crash, moment, ..
            } = candidate;
            let Some(verdict) = self.results.get(key) else {
                continue;
            };
            if let Verdict::Fail(message) = verdict {
                let failure = Failure {
                    crash: crash.clone(),
                    state: *key,
                    message: message.clone(),
                };
                if let Some(why) = self.suppression(moment, &failure) {
                    if crash.profile == self.options.profile {
                        self.tally.suppressed.insert(*key);
                        self.tally.has_undecided |= why == Suppression::Undecided;
                    }
                    continue;
                }
                if first.is_none() && !self.is_repeat(moment, &failure) {
                    first = Some(failure);
                }
            }
            self.count(crash.profile, moment, *key, candidate.is_power_cut, || {
                crash.clone()
            });
        }
        first
    }
}
