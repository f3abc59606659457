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

use super::checker::{StateChecker, Verdict};
use super::checkpoint::Checkpoint;
use super::checks::StateKey;
use super::coverage::Coverage;
use super::crash::{Crash, Effect};
use super::disks::EventDisks;
use super::excused::Excused;
use super::inert::InertWrites;
use super::lineup::Lineup;
use super::outcome::SearchError;
use super::places::parent;
use super::setup::Setup;
use super::states::{Cap, Choices, Pending, SinceLast};
use super::timeline::{ReplayedDisk, Syncs, Timeline};
use super::workers::Workers;
use super::{Options, Progress, Strategy};
use crate::recording::{Event, Op, Outline, Recording};
use crate::shard::Shard;

/// The state shared by all stages of explaining a recording. Sibling files add methods to it.
pub(super) struct Search<'a> {
    pub recording: &'a Recording,
    pub outline: Outline,
    pub disks: EventDisks,
    pub checker: &'a dyn StateChecker,
    pub workers: &'a Workers<'a>,
    pub earlier: &'a Checkpoint,
    pub options: Options,
    pub results: BTreeMap<StateKey, Verdict>,
    pub progress: Progress,
    pub excused: Excused,
    /// The states that failed and then passed. They prove neither a failure nor its cure.
    pub intermittent: BTreeSet<StateKey>,
    pub setup: Option<Setup>,
    /// Until then, `setup` may be missing or last too long.
    pub is_setup_known: bool,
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
    pub power_cuts: BTreeSet<StateKey>,
    /// The acknowledgements that were followed by one of these, counted from 0.
    pub acknowledgements: BTreeSet<usize>,
    /// The states that passed, if the caller wants them.
    pub sound: BTreeSet<StateKey>,
    pub suppressed: BTreeSet<StateKey>,
    pub has_undecided: bool,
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

/// The last crash point of a walk.
#[derive(Default, Clone, Copy)]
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
    pub fn new(
        recording: &'a Recording,
        options: Options,
        checker: &'a dyn StateChecker,
        workers: &'a Workers<'a>,
        earlier: &'a Checkpoint,
    ) -> Self {
        Search {
            recording,
            outline: Outline::of(recording),
            disks: EventDisks::of(recording),
            checker,
            workers,
            earlier,
            options,
            results: BTreeMap::new(),
            progress: Progress::default(),
            excused: Excused::default(),
            intermittent: BTreeSet::new(),
            setup: None,
            is_setup_known: false,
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
        if !self.intermittent.is_empty() {
            coverage.leave_out("smaller losses after which the check failed only sometimes");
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
        let mut events = walk.range.start;
        let mut lineup = Lineup::new(timeline.profile, walk.checks_max);
        lineup.result.is_stopped = !self.go_on();
        let range = if self.is_stopped {
            0..0
        } else {
            walk.range.clone()
        };
        let (mut previous, mut inert) = (Previous::default(), InertWrites::default());
        let mut is_after_kill_window = false;
        timeline.walk(syncs, range, |moment| {
            if self.is_within_write_back(moment.at) && !moment.is_before_page_sync {
                return ControlFlow::Continue(());
            }
            events = moment.at;
            if self.excused.is_in_kill_window(moment.at) {
                // `previous` stays behind, so the skipped events count as new after the window.
                is_after_kill_window = true;
                return ControlFlow::Continue(());
            }
            let before = previous;
            let mut since_last = self.since(&mut previous, moment, walk.strategy);
            if moment.is_before_page_sync {
                // The pages are played out of order, so all of them are still new at their end.
                previous = before;
            }
            since_last.has_sync |= is_after_kill_window;
            // Search the first moment after a kill window even if it belongs to another shard,
            // which may not know of the window.
            if !std::mem::take(&mut is_after_kill_window) && !walk.shard.has(moment.at) {
                return ControlFlow::Continue(());
            }
            if walk.strategy == Strategy::Promised && !since_last.has_promise {
                return ControlFlow::Continue(());
            }
            self.enqueue(moment, walk.strategy, since_last, &mut inert, &mut lineup);
            self.advance(&mut lineup)
        })?;
        let result = self.conclude(lineup);
        if result.failure.is_none() {
            self.progress.events = events;
        }
        Ok(WalkResult {
            failure: result.failure,
            events: result.unfinished.map_or(events, |at| at.saturating_sub(1)),
            caps: result.caps,
            is_stopped: result.is_stopped,
        })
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
            // A sync of the new directory persists half of a move, which then is still pending.
            let is_move = |effect: &Effect| {
                matches!(
                    &self.recording.events[effect.event].op,
                    Op::Rename { from, to } | Op::Exchange { a: from, b: to }
                        if parent(from) != parent(to)
                )
            };
            let changes_pending = |event: &Event| match event.op {
                Op::SyncFailed { .. } => true,
                Op::SyncDir { .. } => pending.iter().any(is_move),
                _ => false,
            };
            has_sync = old.count() != std::mem::replace(&mut previous.pending, pending.len())
                || events.any(changes_pending);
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

    /// Whether moment `at` lies between two write-backs of memory-mapped pages. Such pages have no
    /// order, so the power is cut only after the last one, where any of them may be lost.
    pub fn is_within_write_back(&self, at: usize) -> bool {
        let is_page = |event: &Event| event.op.page().is_some();
        let events = &self.recording.events;
        events.get(at).is_some_and(is_page)
            && at.checked_sub(1).is_some_and(|last| is_page(&events[last]))
    }

    /// Lines up the strategy's states at this moment, unless nothing has changed.
    fn enqueue(
        &self,
        moment: &ReplayedDisk,
        strategy: Strategy,
        since_last: SinceLast,
        inert: &mut InertWrites,
        lineup: &mut Lineup,
    ) {
        let mut predictor = moment.predictor();
        let is_new = |effect: &Effect| effect.event >= since_last.first_event;
        if !since_last.has_promise && !since_last.has_sync && !predictor.effects.iter().any(is_new)
        {
            return;
        }
        if strategy == Strategy::Likely {
            inert.follow(self.recording, moment.at, &mut predictor);
        }
        // Whether a failure during the setup counts depends on what is lost, not on the state alone.
        let is_in_setup = self.setup.is_some() && self.key(moment, 0).promised == 0;
        let places = (!is_in_setup).then(|| predictor.disk.places());
        let pending = Pending {
            places: places.as_deref(),
            ..Pending::of(self.recording, &predictor)
        };
        let choices = self.disks.choices(&pending, since_last, |pending, since| {
            Choices::of(pending, strategy, since, self.is_wide, &inert.events)
        });
        self.line_up(
            lineup,
            moment,
            predictor,
            choices,
            strategy != Strategy::Whole,
        );
    }
}
