//! Remembers the failures that no sync prevents, so that the search can pass over their repeats.
//!
//! Such a failure needs no loss, or only one within its last *step*: the last event, or the mapped
//! pages that were written back with it. That loss stays possible until the next sync, in
//! combination with any other. And a program repeats its steps. So the failure is explained a few
//! times, and then *excused*. Repeats are recognized by the crash, never by the check's message.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::checker::Verdict;
use super::checks::{StateKey, task};
use super::crash::{Crash, Effect};
use super::search::{Failure, Search};
use super::timeline::ReplayedDisk;
use crate::disk;

/// After this many failures of one [`Class`], further ones are not explained.
const REPEATS_MAX: usize = 3;
/// The parts of an event that a filesystem may persist in order.
const PARTS: [disk::Class; 2] = [disk::Class::Name, disk::Class::Size];

#[derive(Default, Clone)]
pub(super) struct Excused {
    /// These exact states are skipped.
    pub states: BTreeSet<StateKey>,
    /// The *kill windows*: the moments at which even a kill of the process fails, each with the
    /// check's message. A power cut there would show nothing new.
    pub kills: BTreeMap<usize, String>,
    /// The losses that fail by themselves, by their first event. Each has what was acknowledged.
    harmful: BTreeMap<usize, Vec<(Crash, usize)>>,
    counts: BTreeMap<Class, usize>,
}

/// Failures after the same kind of operation on the same kind of file.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Class {
    shape: Option<u32>,
    is_kill: bool,
    /// Failures before the first acknowledgement do not excuse those that may break one.
    is_acknowledged: bool,
}

impl Excused {
    pub fn is_in_kill_window(&self, moment: usize) -> bool {
        self.kills.contains_key(&moment)
    }

    /// Whether this very loss is known to fail by itself.
    pub fn has_loss(&self, crash: &Crash) -> bool {
        let known = crash
            .damaged_events()
            .first()
            .and_then(|first| self.harmful.get(first));
        known.is_some_and(|known| known.iter().any(|(loss, _)| loss == crash))
    }

    /// Whether a crash during this event or right after it is known to fail.
    pub fn has_event(&self, event: usize) -> bool {
        self.harmful.contains_key(&event) || self.is_in_kill_window(event + 1)
    }
}

impl Search<'_> {
    /// The events of the last step before a crash. No sync can come in the middle of them.
    pub fn last_step(&self, crash: &Crash) -> Range<usize> {
        let Some(last) = crash.at.checked_sub(1) else {
            return 0..0;
        };
        self.recording.written_back_with(last).start..crash.at
    }

    /// Whether the crash keeps everything before its last step.
    pub fn is_within_last_step(&self, crash: &Crash) -> bool {
        let start = self.last_step(crash).start;
        crash
            .damaged_events()
            .first()
            .is_none_or(|first| *first >= start)
    }

    fn class_of(&self, failure: &Failure) -> Class {
        let last = failure.crash.at.checked_sub(1);
        Class {
            shape: last.map(|event| self.outline.steps[event].shape),
            is_kill: failure.crash.is_kill(),
            is_acknowledged: failure.state.promised > 0,
        }
    }

    /// Whether no sync can prevent the failure, and enough like it were explained.
    pub fn is_routine(&self, failure: &Failure) -> bool {
        let count = self.excused.counts.get(&self.class_of(failure));
        count.is_some_and(|count| *count >= REPEATS_MAX) && self.is_within_last_step(&failure.crash)
    }

    /// Makes the search skip a failure for which no sync is added. `found` was shrunk to `smallest`.
    pub fn excuse(&mut self, found: &Failure, smallest: &Failure) {
        // If `smallest` is new, `found` may have a second cause, which shrinking finds next time.
        if !self.remember(smallest) {
            self.excused.states.insert(found.state);
        } else if self.is_within_last_step(&smallest.crash) {
            *self
                .excused
                .counts
                .entry(self.class_of(smallest))
                .or_default() += 1;
        }
    }

    /// Returns whether the failure is new.
    fn remember(&mut self, failure: &Failure) -> bool {
        let Failure { crash, state, .. } = failure;
        let excused = &mut self.excused;
        excused.states.insert(*state);
        let Some(first) = crash.damaged_events().pop_first() else {
            return excused
                .kills
                .insert(crash.at, failure.message.clone())
                .is_none();
        };
        let is_new = !excused.has_loss(crash);
        if is_new {
            excused
                .harmful
                .entry(first)
                .or_default()
                .push((crash.clone(), state.promised));
        }
        is_new
    }

    /// Whether a failure that a walk has found needs no explanation of its own.
    pub fn is_repeat(&mut self, moment: &ReplayedDisk, failure: &Failure) -> bool {
        let crash = &failure.crash;
        if self.excused.is_in_kill_window(crash.at) {
            return true;
        }
        let continues_window =
            crash.is_kill() && crash.at > 0 && self.excused.is_in_kill_window(crash.at - 1);
        if continues_window || self.is_routine(failure) {
            self.remember(failure);
            return true;
        }
        if self.excused.states.contains(&failure.state) {
            // The same state at a later moment: a kill is a new kill window there.
            if crash.is_kill() {
                self.remember(failure);
            }
            return true;
        }
        self.has_harmful_loss(moment, failure)
    }

    /// Whether the state shows a loss that is known to fail by itself.
    pub fn has_harmful_loss(&mut self, moment: &ReplayedDisk, failure: &Failure) -> bool {
        let Failure { crash, state, .. } = failure;
        let events = crash.damaged_events();
        let mut known = events
            .iter()
            .filter_map(|event| self.excused.harmful.get(event))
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
                || loss.lost.iter().any(|lost| self.is_overwritten(*lost, &with))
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
                let is_part = |lost: Effect| lost.event == event && lost.part.class() == class;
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
        self.check(earlier, || task(earlier, moment, predictor.keep(crash)));
        matches!(self.results.get(&earlier), Some(Verdict::Fail(_)))
    }
}
