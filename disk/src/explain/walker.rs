//! Walks through a recording on one profile, up to the next state that fails and is not excused.

use std::io;
use std::ops::{ControlFlow, Range};

use super::checker::Verdict;
use super::crash::{EventEffect, FailedState, StateKey};
use super::disks::on_each_disk;
use super::events::Events;
use super::excused::Excused;
use super::inert::InertWrites;
use super::kept_moments::KeptMoments;
use super::lineup::{Candidate, Lineup, LineupResult};
use super::probes::{Damage, Probe};
use super::states::{Choices, Pending, SinceLast};
use super::tally::Tally;
use super::timeline::{ReplayedDisk, Syncs, Timeline};
use super::verdicts::Verdicts;
use super::{Options, Strategy};
use crate::recording::Op;
use crate::shard::Shard;

/// What all parts of a search work on, whatever the profile.
#[derive(Clone, Copy)]
pub(super) struct Subject<'a> {
    pub events: &'a Events<'a>,
    pub verdicts: &'a Verdicts<'a>,
    pub options: &'a Options,
    pub unordered: &'a Timeline<'a>,
}

pub(super) struct Walker<'a> {
    subject: Subject<'a>,
    timeline: &'a Timeline<'a>,
    /// What is excused on one profile must not hide a failure on another.
    excused: Excused<'a>,
    tally: Tally,
    kept: KeptMoments,
    /// Whether `Strategy::Level` has its wide limits: see `states.rs`.
    is_wide: bool,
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

/// The last crash point of a walk.
#[derive(Default, Clone, Copy)]
struct Previous {
    at: usize,
    /// The key of its states, without an image.
    key: Option<StateKey>,
    pending: usize,
}

impl<'a> Walker<'a> {
    pub fn new(subject: Subject<'a>, timeline: &'a Timeline<'a>) -> Self {
        Walker {
            subject,
            timeline,
            excused: Excused::new(subject.events, subject.verdicts),
            tally: Tally::default(),
            kept: KeptMoments::new(subject.verdicts.workers().checker(), subject.events.len()),
            is_wide: false,
        }
    }

    /// A walker on the unordered disk, which begins with what this one has excused.
    pub fn on_unordered(&self) -> Self {
        Walker {
            excused: self.excused.clone(),
            ..Walker::new(self.subject, self.subject.unordered)
        }
    }

    pub fn subject(&self) -> Subject<'a> {
        self.subject
    }

    pub fn timeline(&self) -> &'a Timeline<'a> {
        self.timeline
    }

    pub fn excused(&mut self) -> &mut Excused<'a> {
        &mut self.excused
    }

    pub fn widen(&mut self) {
        self.is_wide = true;
    }

    pub fn tally(&mut self) -> &mut Tally {
        &mut self.tally
    }

    pub fn into_tally(self) -> Tally {
        self.tally
    }

    /// Tries the states of a walk, with `syncs` added to the recording.
    pub fn find_failure(&mut self, syncs: &Syncs, walk: &Walk) -> io::Result<LineupResult> {
        let (events, verdicts) = (self.subject.events, self.subject.verdicts);
        let mut reached = walk.range.start;
        if !verdicts.go_on() {
            return Ok(LineupResult {
                unfinished: Some(reached + 1),
                ..LineupResult::default()
            });
        }
        let mut lineup = Lineup::new(verdicts, walk.checks_max);
        let (mut previous, mut inert) = (Previous::default(), InertWrites::default());
        let mut is_after_kill_window = false;
        let (timeline, checker) = (self.timeline, verdicts.workers().checker());
        let mut kept = std::mem::take(&mut self.kept);
        // At a skipped crash point, `previous` stays behind, as it does in a kill window.
        let walked = kept.walk(timeline, checker, syncs, walk.range.clone(), |moment| {
            if events.is_within_write_back(moment.at) && !moment.is_before_page_sync {
                return ControlFlow::Continue(());
            }
            reached = moment.at;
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
            lineup.advance(reached, &mut |it, verdict| self.examine(it, verdict))
        });
        self.kept = kept;
        walked?;
        let result = lineup.conclude(&mut |state, verdict| self.examine(state, verdict));
        if result.failure.is_none() {
            verdicts.count(|progress| progress.events = reached);
        }
        Ok(result)
    }

    /// What has happened since the previous crash point, which this moment then becomes.
    fn since(&self, previous: &mut Previous, moment: &ReplayedDisk, how: Strategy) -> SinceLast {
        let key = self.subject.verdicts.key(moment, 0);
        let first_event = std::mem::replace(&mut previous.at, moment.at);
        let op = |event| self.subject.events.op(event);
        let mut new_ops = (first_event..moment.at).map(op);
        let mut has_sync = false;
        if matches!(how, Strategy::Level(_)) {
            let pending = moment.pending();
            let old = pending.iter().filter(|effect| effect.event < first_event);
            // A sync of the new directory persists half of a move, which then is still pending.
            let is_move =
                |it: &EventEffect| self.subject.events.scopes(it.event, it.part).len() > 1;
            let changes_pending = |op: &Op| match op {
                Op::SyncFailed { .. } => true,
                Op::SyncDir { .. } => pending.iter().any(is_move),
                _ => false,
            };
            has_sync = old.count() != std::mem::replace(&mut previous.pending, pending.len())
                || new_ops.clone().any(changes_pending);
        }
        // A change of permissions is durable at once, so it changes every state.
        let has_mode = new_ops.any(|op| matches!(op, Op::Mode { .. }));
        SinceLast {
            has_promise: previous.key.replace(key) != Some(key) || has_mode,
            first_event,
            has_sync,
        }
    }

    /// Lines up the strategy's states at this moment, unless nothing has changed.
    fn enqueue(
        &self,
        moment: &ReplayedDisk,
        strategy: Strategy,
        since_last: SinceLast,
        inert: &mut InertWrites,
        lineup: &mut Lineup<'_>,
    ) {
        let mut predictor = moment.predictor();
        let is_new = |effect: &EventEffect| effect.event >= since_last.first_event;
        if !since_last.has_promise && !since_last.has_sync && !predictor.effects.iter().any(is_new)
        {
            return;
        }
        if strategy == Strategy::Likely {
            inert.follow(self.subject.events, moment.at, &mut predictor);
        }
        // Whether a failure during the setup counts depends on what is lost, not on the state alone.
        let verdicts = self.subject.verdicts;
        let is_in_setup = verdicts.setup_of(verdicts.key(moment, 0)).is_some();
        let places = (!is_in_setup).then(|| predictor.disk.places());
        let pending = Pending {
            places: places.as_deref(),
            ..Pending::of(self.subject.events, &predictor)
        };
        let choices = on_each_disk(&pending, since_last, |pending, since| {
            Choices::of(pending, strategy, since, self.is_wide, &inert.events)
        });
        lineup.add(moment, predictor, choices, strategy != Strategy::Whole);
    }

    pub fn try_probes(&mut self, syncs: &Syncs, probes: &[Probe]) -> io::Result<LineupResult> {
        let mut lineup = Lineup::new(self.subject.verdicts, u64::MAX);
        let moments = self.timeline.moments(syncs, probes.iter().map(Probe::at))?;
        for probe in probes {
            let moment = &moments[moments.partition_point(|moment| moment.at < probe.at())];
            let mut predictor = moment.predictor();
            let mut choices = probe.choices(self.subject.events, &mut predictor);
            if self.excused.is_in_kill_window(moment.at) {
                choices.choices.clear();
            }
            let loses_all = probe.damage == Damage::Everything;
            lineup.add(moment, predictor, choices, loses_all);
            let examine = &mut |state: &_, verdict| self.examine(state, verdict);
            if lineup.advance(moment.at, examine).is_break() {
                break;
            }
        }
        Ok(lineup.conclude(&mut |state, verdict| self.examine(state, verdict)))
    }

    /// Counts a state. Returns its failure, unless that is suppressed or excused.
    fn examine(&mut self, state: &Candidate, verdict: Verdict) -> Option<FailedState> {
        let (has_passed, mut new) = (verdict == Verdict::Pass, None);
        if let Verdict::Fail(message) = verdict {
            let failure = FailedState {
                crash: state.crash(),
                state: state.key,
                message,
            };
            if let Some(why) = self.subject.verdicts.suppression(state.moment(), &failure) {
                self.tally.suppress(state.key, why);
                return None;
            }
            new = (!self.excused.is_repeat(state.moment(), &failure)).then_some(failure);
        }
        self.tally
            .count(state, has_passed, self.subject.options.sound_max);
        new
    }
}
