//! Searches a recording for the next disk state on which the user's check fails. `run.rs` calls
//! `Search::find_failure`, explains the [`Failure`] that it returns, and then searches on.
//!
//! *Moment* `at` is the time after the first `at` events. At each moment, the power is cut once for
//! each *choice* of which unsynced effects persist. A *state* is the resulting disk image plus the
//! number of *promises* (lines printed so far, unless `CrashChecker::promise` counts otherwise). It
//! is checked once, and is *sound* if it passes. Failures that were already explained are
//! *excused*: the search skips them. A *kill* is a crash in which all effects persist.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use super::crash::{Crash, Effect};
use super::excused::{Excused, KillWindow, StateKey, kind_of};
use super::states::{Choices, Pending, SinceLast};
use super::timeline::{ReplayedDisk, Syncs, Timeline};
use super::{CrashChecker, Options, Progress, Strategy};
use crate::disk::{Fates, Keep, SimFs};
use crate::parallel;
use crate::recording::{Event, Outline, Recording};
use crate::shard::Shard;

/// The number of states that are checked in parallel before their results are examined. It is
/// fixed, so that the outcome does not depend on the number of jobs.
const BATCH: usize = 16;

/// The state shared by all stages of explaining a recording. Sibling files add methods to it.
pub(super) struct Search<'a> {
    pub recording: &'a Recording,
    pub outline: Outline,
    pub checker: &'a dyn CrashChecker,
    pub options: Options,
    /// The results so far: `None` for a sound state, otherwise the checker's message.
    results: BTreeMap<StateKey, Option<String>>,
    pub progress: Progress,
    pub excused: Excused,
    /// Whether the checker's message varies for the same state. Then all messages count as alike.
    pub messages_vary: bool,
    /// Up to `options.sound_max` crashes that passed, each with its number of promises. The caller
    /// may cut the power a second time in the recovery from these.
    pub sound: Vec<(Crash, usize)>,
}

/// The moments at which a walk cuts the power.
pub(super) struct Moments {
    pub range: Range<usize>,
    pub shard: Shard,
}

impl From<Range<usize>> for Moments {
    fn from(range: Range<usize>) -> Self {
        Moments {
            range,
            shard: Shard::ALL,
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
    disk: SimFs,
    keep: Keep,
}

/// The states of one walk that wait for the checker.
#[derive(Default)]
struct Queue {
    waiting: Vec<Candidate>,
    /// All that were ever queued.
    seen: BTreeSet<StateKey>,
}

pub(super) struct WalkResult {
    pub failure: Option<Failure>,
    /// The number of events that were searched.
    pub events: usize,
    /// Whether all choices were tried at every crash point.
    pub is_complete: bool,
    /// Whether the checker's `go_on` ended the walk early, for example at a time limit.
    pub is_stopped: bool,
}

impl<'a> Search<'a> {
    pub fn new(recording: &'a Recording, options: Options, checker: &'a dyn CrashChecker) -> Self {
        Search {
            recording,
            outline: Outline::of(recording),
            checker,
            options,
            results: BTreeMap::new(),
            progress: Progress::default(),
            excused: Excused::default(),
            messages_vary: false,
            sound: Vec::new(),
        }
    }

    /// Walks through these moments, with `syncs` added, up to the first state that fails and is not
    /// excused. If `like` is given, only failures with that kind of message count.
    pub fn find_failure(
        &mut self,
        timeline: &Timeline<'a>,
        syncs: &Syncs,
        moments: impl Into<Moments>,
        strategy: Strategy,
        like: Option<&str>,
    ) -> io::Result<WalkResult> {
        let Moments { range, shard } = moments.into();
        let mut result = WalkResult {
            failure: None,
            events: range.start,
            is_complete: true,
            is_stopped: false,
        };
        let mut queue = Queue::default();
        let (mut last_promised, mut last_at) = (None, 0);
        let mut is_after_kill_window = false;
        timeline.walk(syncs, range, |moment| {
            if self.is_within_write_back(moment.at) {
                return ControlFlow::Continue(());
            }
            result.events = moment.at;
            self.progress.events = moment.at;
            if self.excused.is_in_kill_window(moment.at) {
                // Even a kill is known to fail here, so a power cut would show nothing new.
                // `last_at` stays behind, so the skipped events count as new after the window.
                is_after_kill_window = true;
                return ControlFlow::Continue(());
            }
            let promised = self.checker.promise(moment.at, moment.promised);
            let since_last = SinceLast {
                has_promise: last_promised.replace(promised) != Some(promised),
                first_event: std::mem::replace(&mut last_at, moment.at),
            };
            // Search the first moment after a kill window even if it belongs to another shard,
            // which may not know of the window.
            if !std::mem::take(&mut is_after_kill_window) && !shard.has(moment.at) {
                return ControlFlow::Continue(());
            }
            if strategy == Strategy::Promised && !since_last.has_promise {
                return ControlFlow::Continue(());
            }
            result.is_complete &= self.enqueue(timeline, moment, strategy, since_last, &mut queue);
            self.check_batches(&mut queue.waiting, BATCH, like, &mut result)
        })?;
        if result.failure.is_none() && !result.is_stopped && !queue.waiting.is_empty() {
            // Check the last, partial batch. The outcome is in `result`.
            let _ = self.check_batches(&mut queue.waiting, 1, like, &mut result);
        }
        Ok(result)
    }

    /// Checks queued states in batches until fewer than `min` are left. Breaks at a failure, or if
    /// `go_on` says to stop. That is asked before each batch, and even if no batch is due: one
    /// crash point may have thousands of states, and thousands of crash points may have none.
    fn check_batches(
        &mut self,
        queue: &mut Vec<Candidate>,
        min: usize,
        like: Option<&str>,
        result: &mut WalkResult,
    ) -> ControlFlow<()> {
        let mut left = std::mem::take(queue).into_iter();
        loop {
            if !self.checker.go_on(&self.progress) {
                result.is_stopped = true;
                if let Some(first_unchecked) = left.next() {
                    result.events = first_unchecked.crash.at.saturating_sub(1);
                }
                return ControlFlow::Break(());
            }
            if left.len() < min {
                break;
            }
            let batch = left.by_ref().take(BATCH).collect();
            result.failure = self.check_batch(batch, like);
            if result.failure.is_some() {
                return ControlFlow::Break(());
            }
            if left.as_slice().is_empty() {
                break;
            }
        }
        queue.extend(left);
        ControlFlow::Continue(())
    }

    /// The first moment of a range at which a crash may come.
    pub fn next_moment(&self, mut range: Range<usize>) -> Option<usize> {
        range.find(|at| !self.is_within_write_back(*at))
    }

    /// Whether moment `at` lies between two write-backs of memory-mapped pages. Such pages have no
    /// order, so the power is cut only after the last one, where any of them may be lost.
    fn is_within_write_back(&self, at: usize) -> bool {
        let is_page = |event: &Event| event.op.page().is_some();
        let events = &self.recording.events;
        events.get(at).is_some_and(is_page)
            && at.checked_sub(1).is_some_and(|last| is_page(&events[last]))
    }

    /// For each effect, whether it is a memory-mapped page that was written back again later.
    /// `Strategy::Level` always loses these, which leaves fewer choices. An example is SQLite's
    /// shared memory: it is written back before each operation, and means nothing after a crash.
    fn superseded(&self, effects: &[Effect]) -> Vec<bool> {
        let page = |effect: &Effect| self.recording.events[effect.event].op.page();
        let latest: BTreeMap<_, usize> = effects
            .iter()
            .filter_map(|effect| Some((page(effect)?, effect.event)))
            .collect();
        let is_superseded = |effect| page(effect).is_some_and(|page| latest[&page] != effect.event);
        effects.iter().map(is_superseded).collect()
    }

    /// Queues the moment's states that are not known to be sound, and were not `seen` in this walk.
    /// Returns false if the moment has too many choices to try them all.
    fn enqueue(
        &mut self,
        timeline: &Timeline<'_>,
        moment: &ReplayedDisk,
        strategy: Strategy,
        since_last: SinceLast,
        queue: &mut Queue,
    ) -> bool {
        // The predictor hashes the image of a choice without building it. `units[i]` and
        // `effects[i]` are the same unsynced change, as the disk and as the recording name it.
        let mut predictor = moment.disk.predictor();
        let units = predictor.units().to_vec();
        let effects = moment.effects(&units);
        // After an event without effects, such as a sync, there are no new choices.
        let is_new = |effect: &Effect| effect.event >= since_last.first_event;
        if !since_last.has_promise && !effects.iter().any(is_new) {
            return true;
        }
        let file = |effect: &Effect| self.recording.events[effect.event].op.file();
        let pending = Pending {
            files: effects.iter().map(file).collect(),
            superseded: self.superseded(&effects),
            units,
            effects,
        };
        let Choices {
            choices,
            is_complete,
        } = Choices::of(&pending, strategy, since_last);
        self.progress.crash_points += 1;
        self.progress.states += choices.len() as u64;
        let promised = self.checker.promise(moment.at, moment.promised);
        for kept in choices {
            let image = predictor.hash(&kept);
            let key = StateKey { image, promised };
            let is_sound = matches!(self.results.get(&key), Some(None));
            if is_sound || !queue.seen.insert(key) {
                continue;
            }
            let mut crash = Crash::kill(timeline.profile, moment.at);
            for (effect, is_kept) in pending.effects.iter().zip(&kept) {
                // *Garbage* is a new sector that shows the old bytes of its block.
                let is_garbage = effect.part.is_garbage();
                let goes_wrong = if is_garbage { *is_kept } else { !*is_kept };
                if goes_wrong {
                    crash.add(*effect);
                }
            }
            queue.waiting.push(Candidate {
                key,
                crash,
                disk: moment.disk.fork(),
                keep: predictor.keep(&kept),
            });
        }
        is_complete
    }

    /// Checks the states that have no cached result. Returns the first failure that is not excused.
    fn check_batch(&mut self, batch: Vec<Candidate>, like: Option<&str>) -> Option<Failure> {
        let (checker, results) = (self.checker, &self.results);
        let checked = parallel::map(self.options.jobs, batch, |candidate| {
            let Candidate { key, disk, .. } = candidate;
            let message = if let Some(message) = results.get(&key) {
                message.clone()
            } else {
                disk.power_cut_unreported(&Fates::Explicit(candidate.keep));
                checker.check(&disk, key.promised).err()
            };
            (key, candidate.crash, message)
        });
        let mut first = None;
        for (key, crash, message) in checked {
            if self.results.insert(key, message.clone()).is_none() {
                self.progress.checks += 1;
                if message.is_none() && self.sound.len() < self.options.sound_max {
                    self.sound.push((crash.clone(), key.promised));
                }
            }
            if first.is_none()
                && let Some(message) = message
                && !self.excused.has(key, &message, &self.path_of(&crash))
                && like.is_none_or(|like| self.are_alike(like, &message))
            {
                first = Some(Failure {
                    crash,
                    state: key,
                    message,
                });
            }
        }
        first
    }

    /// The *kill window*: the moments from a failure on at which a mere kill fails in the same way.
    pub fn kill_window(
        &mut self,
        timeline: &Timeline<'a>,
        syncs: &Syncs,
        failure: &Failure,
    ) -> io::Result<KillWindow> {
        let first = failure.crash.at;
        let mut end = first + 1;
        timeline.walk(syncs, end..self.recording.events.len() + 1, |moment| {
            let kill = Crash::kill(timeline.profile, moment.at);
            let goes_on = self.checker.go_on(&self.progress);
            let is_same = self.fails_like(moment, &kill, failure).is_some();
            if !goes_on || !is_same {
                return ControlFlow::Break(());
            }
            end = moment.at + 1;
            ControlFlow::Continue(())
        })?;
        Ok(KillWindow {
            message: failure.message.clone(),
            moments: first..end,
        })
    }

    /// The failure after this crash, if it is of the same kind as a known one.
    pub fn fails_like(
        &mut self,
        moment: &ReplayedDisk,
        crash: &Crash,
        like: &Failure,
    ) -> Option<Failure> {
        let (keep, image) = moment.predict(crash);
        let promised = self.checker.promise(moment.at, moment.promised);
        let state = StateKey { image, promised };
        let result = self.results.entry(state).or_insert_with(|| {
            self.progress.checks += 1;
            let disk = moment.disk.fork();
            disk.power_cut_unreported(&Fates::Explicit(keep));
            self.checker.check(&disk, promised).err()
        });
        let message = result.clone()?;
        self.are_alike(&message, &like.message).then(|| Failure {
            crash: crash.clone(),
            state,
            message,
        })
    }

    /// The checker's message if this crash fails. Bypasses the cached results.
    pub fn check_crash_again(&mut self, moment: &ReplayedDisk, crash: &Crash) -> Option<String> {
        self.progress.checks += 1;
        let promised = self.checker.promise(moment.at, moment.promised);
        let disk = moment.crashed(crash);
        self.checker.check_again(&disk, promised).err()
    }

    /// The file to attribute a crash to: that of the last event or, if that event is a print, that
    /// of the last lost effect.
    pub fn path_of(&self, crash: &Crash) -> Arc<str> {
        let is_file_op = |event: &usize| !self.recording.events[*event].op.is_print();
        let last_lost = crash.lost.last().map(|effect| effect.event);
        let event = crash.at.checked_sub(1).filter(is_file_op).or(last_lost);
        event.map_or("".into(), |event| self.outline.steps[event].path.clone())
    }

    /// Whether two messages are of the same kind: they begin alike, apart from their digits.
    pub fn are_alike(&self, one: &str, other: &str) -> bool {
        self.messages_vary || kind_of(one) == kind_of(other)
    }
}
