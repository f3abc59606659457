//! Remembers the failures that no sync prevents, so that the search can pass over their repeats.
//!
//! Such a failure needs no loss, or only one within its last *step*: the last event, or the mapped
//! pages that were written back with it. That loss stays possible until the next sync, in
//! combination with any other. And a program repeats its steps. So the failure is explained a few
//! times, and then *excused*. Repeats are recognized by the crash, never by the check's message.

use std::collections::{BTreeMap, BTreeSet};

use super::checker::Verdict;
use super::crash::{CrashSpec, EventEffect, FailedState, StateKey};
use super::events::Events;
use super::timeline::ReplayedDisk;
use super::verdicts::Verdicts;
use crate::disk::Class;

/// After this many failures of one [`Likeness`], further ones are not explained.
const REPEATS_MAX: usize = 3;
/// The parts of an event that a filesystem may persist in order.
const PARTS: [Class; 2] = [Class::Name, Class::Size];

#[derive(Clone)]
pub(super) struct Excused<'a> {
    events: &'a Events<'a>,
    verdicts: &'a Verdicts<'a>,
    /// These exact states are skipped.
    states: BTreeSet<StateKey>,
    /// The *kill windows*: the moments at which even a kill of the process fails, each with the
    /// check's message. A power cut there would show nothing new.
    kills: BTreeMap<usize, String>,
    /// The losses that fail by themselves, by their first event. Each has what was acknowledged.
    harmful: BTreeMap<usize, Vec<(CrashSpec, usize)>>,
    counts: BTreeMap<Likeness, usize>,
}

/// Failures after the same kind of operation on the same kind of file.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Likeness {
    shape: Option<u32>,
    is_kill: bool,
    /// Failures before the first acknowledgement do not excuse those that may break one.
    is_acknowledged: bool,
}

impl<'a> Excused<'a> {
    pub fn new(events: &'a Events<'a>, verdicts: &'a Verdicts<'a>) -> Self {
        Excused {
            events,
            verdicts,
            states: BTreeSet::new(),
            kills: BTreeMap::new(),
            harmful: BTreeMap::new(),
            counts: BTreeMap::new(),
        }
    }

    pub fn kills(&self) -> &BTreeMap<usize, String> {
        &self.kills
    }

    pub fn is_in_kill_window(&self, moment: usize) -> bool {
        self.kills.contains_key(&moment)
    }

    /// Whether this very loss is known to fail by itself.
    fn has_loss(&self, crash: &CrashSpec) -> bool {
        let first = crash.damaged_events().pop_first();
        let known = first.and_then(|first| self.harmful.get(&first));
        known.is_some_and(|known| known.iter().any(|(loss, _)| loss == crash))
    }

    /// Whether a crash during this event or right after it is known to fail.
    fn has_event(&self, event: usize) -> bool {
        self.harmful.contains_key(&event) || self.is_in_kill_window(event + 1)
    }

    fn likeness_of(&self, failure: &FailedState) -> Likeness {
        let last = failure.crash.at.checked_sub(1);
        Likeness {
            shape: last.map(|event| self.events.step(event).shape),
            is_kill: failure.crash.is_kill(),
            is_acknowledged: failure.state.promised > 0,
        }
    }

    /// Whether no sync can prevent the failure, and enough like it were explained.
    pub fn is_routine(&self, failure: &FailedState) -> bool {
        let count = self.counts.get(&self.likeness_of(failure));
        count.is_some_and(|count| *count >= REPEATS_MAX)
            && self.events.is_within_last_step(&failure.crash)
    }

    /// Makes the search skip a failure for which no sync is added. `found` was shrunk to `smallest`.
    pub fn excuse(&mut self, found: &FailedState, smallest: &FailedState) {
        // If `smallest` is new, `found` may have a second cause, which shrinking finds next time.
        if !self.remember(smallest) {
            self.states.insert(found.state);
        } else if self.events.is_within_last_step(&smallest.crash) {
            *self.counts.entry(self.likeness_of(smallest)).or_default() += 1;
        }
    }

    /// Returns whether the failure is new.
    pub fn remember(&mut self, failure: &FailedState) -> bool {
        let FailedState { crash, state, .. } = failure;
        self.states.insert(*state);
        let Some(first) = crash.damaged_events().pop_first() else {
            return self
                .kills
                .insert(crash.at, failure.message.clone())
                .is_none();
        };
        let is_new = !self.has_loss(crash);
        if is_new {
            self.harmful
                .entry(first)
                .or_default()
                .push((crash.clone(), state.promised));
        }
        is_new
    }

    /// Whether a failure that a walk has found needs no explanation of its own.
    pub fn is_repeat(&mut self, moment: &ReplayedDisk, failure: &FailedState) -> bool {
        let crash = &failure.crash;
        if self.is_in_kill_window(crash.at) {
            return true;
        }
        let continues_window =
            crash.is_kill() && crash.at > 0 && self.is_in_kill_window(crash.at - 1);
        if continues_window || self.is_routine(failure) {
            self.remember(failure);
            return true;
        }
        if self.states.contains(&failure.state)
            || self.verdicts.intermittent().contains(&failure.state)
        {
            // The same state at a later moment: a kill is a new kill window there.
            if crash.is_kill() {
                self.remember(failure);
            }
            return true;
        }
        self.has_harmful_loss(moment, failure)
    }

    /// The failure after this crash, unless it has a loss that is already known to fail by itself.
    pub fn new_failure_of(&self, moment: &ReplayedDisk, crash: &CrashSpec) -> Option<FailedState> {
        let failure = self.verdicts.failure_of(moment, crash)?;
        (!self.has_harmful_loss(moment, &failure)).then_some(failure)
    }

    /// Whether the failure belongs to a known one that no sync prevents. A sync might prevent this
    /// state, but a crash in the same update would still fail.
    pub fn is_part_of_known(&self, crash: &CrashSpec, blamed: &[EventEffect]) -> bool {
        if self.is_in_kill_window(crash.at) || self.has_loss(crash) {
            return true;
        }
        let Some(first) = blamed
            .first()
            .filter(|_| !self.events.is_within_last_step(crash))
        else {
            return false;
        };
        let (update, fatal) = (first.event..crash.at, crash.at - 1);
        let op = |event: usize| self.events.op(event);
        let is_in_window =
            |at: usize| self.is_in_kill_window(at) || self.events.is_within_write_back(at);
        if (update.start + 1..update.end).all(is_in_window) {
            return true;
        }
        let is_torn = |event| op(event).file() == op(fatal).file() && self.has_event(event);
        self.is_torn_end(blamed, fatal)
            && update.clone().any(is_torn)
            && !update.clone().any(|event| op(event).is_print())
    }

    /// Whether a record was appended in several writes, and only a later one persisted: say its
    /// body, without its header.
    fn is_torn_end(&self, lost: &[EventEffect], fatal: usize) -> bool {
        let is_of_record = |effect: &EventEffect| {
            let [lost, last] = [effect.event, fatal].map(|event| self.events.written(event));
            lost.zip(last).is_some_and(|((file, lost), (same, last))| {
                file == same && lost.start <= last.start
            })
        };
        !self.events.step(fatal).in_place && lost.iter().all(is_of_record)
    }

    /// Whether the state shows a loss that is known to fail by itself.
    fn has_harmful_loss(&self, moment: &ReplayedDisk, failure: &FailedState) -> bool {
        let FailedState { crash, state, .. } = failure;
        let events = crash.damaged_events();
        let mut known = events
            .iter()
            .filter_map(|event| self.harmful.get(event))
            .flatten()
            .peekable();
        if known.peek().is_none() {
            return false;
        }
        let mut predictor = moment.predictor();
        let shown = known.find(|(loss, _)| {
            let of_loss = loss.damaged_events();
            let without = crash.keeping(|effect| of_loss.contains(&effect.event));
            let mut with = without.clone();
            with.lost.extend(&loss.lost);
            with.garbage.extend(&loss.garbage);
            let image_without = predictor.image(&without);
            if loss.at > crash.at
                || predictor.image(&with) != state.image
                || image_without == state.image
                // With a part of it overwritten, it is another loss than the one that failed.
                || loss.lost.iter().any(|lost| self.events.is_overwritten(*lost, &with))
            {
                return false;
            }
            // No other loss forces garbage to show.
            if !loss.garbage.is_empty() {
                return true;
            }
            // An earlier loss may force this one, and leave quite other files than it does alone.
            let earlier = events.iter().filter(|event| Some(*event) < of_loss.first());
            let mut parts = earlier.flat_map(|event| PARTS.map(|class| (*event, class)));
            !parts.any(|(event, class)| {
                let is_part = |lost: EventEffect| lost.event == event && lost.part.class() == class;
                let less = crash.keeping(is_part);
                less != *crash
                    && predictor.image(&less) != state.image
                    && predictor.image(&without.keeping(is_part)) == image_without
                    // It is forced to persist then, and not just out of sight.
                    && !moment.resolved(&without).lost.into_iter().any(is_part)
            })
        });
        let Some(&(_, promised)) = shown else {
            return false;
        };
        // If the state fails only because more was acknowledged since, a sync is missing too.
        let earlier = StateKey { promised, ..*state };
        let verdict = self.verdicts.check(earlier, moment, predictor.keep(crash));
        matches!(verdict, Some(Verdict::Fail(_)))
    }
}
