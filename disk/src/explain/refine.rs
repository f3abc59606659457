//! Makes the missing syncs precise, once `run.rs` has found them: drops those that are not needed,
//! and finds out how late the others may come.

use std::collections::BTreeSet;
use std::io;

use super::Strategy;
use super::cause::{Cause, needs_on};
use super::events::Events;
use super::places::{Need, syncs_for};
use super::shrink::smallest;
use super::timeline::Syncs;
use super::walker::{Subject, Walk, Walker};
use crate::disk::Profile;
use crate::recording::SyncScope;

/// How often the deadlines of a cause are moved at most.
const MOVES_MAX: usize = 8;
/// How many needs of a cause are tried with their sync right before the deadline.
const TRIED_NEEDS_MAX: usize = 8;
/// How many events past a deadline are searched for a failure.
const HARM_EVENTS_MAX: usize = 32;
/// With more needs than this, it is not checked whether each one does harm.
const NEEDS_MAX: usize = 64;

pub(super) struct Refiner<'r, 'a> {
    subject: Subject<'a>,
    profile: Profile,
    walker: &'r mut Walker<'a>,
    causes: &'r mut [Cause],
}

impl<'r, 'a> Refiner<'r, 'a> {
    pub fn new(walker: &'r mut Walker<'a>, causes: &'r mut [Cause]) -> Self {
        Refiner {
            subject: walker.subject(),
            profile: walker.timeline().profile,
            walker,
            causes,
        }
    }

    /// Whether it is shown that these syncs prevent all that syncs can prevent.
    fn are_enough(&mut self, syncs: &Syncs, strategies: &[Strategy]) -> io::Result<bool> {
        let moments = self.subject.options.safe_events..self.subject.events.len() + 1;
        for strategy in strategies {
            let walk = Walk {
                shard: self.subject.options.shard,
                ..Walk::of(moments.clone(), *strategy)
            };
            if self.find_preventable(syncs, walk)?.is_some() {
                return Ok(false);
            }
        }
        Ok(!self.subject.verdicts.is_stopped())
    }

    /// Drops the needs of a cause if the syncs for the other causes are enough. That includes a
    /// sync within an update that has since turned out to fail with it, too.
    pub fn drop_superfluous(&mut self, strategies: &[Strategy]) -> io::Result<()> {
        let is_any_unpreventable = !self.causes.iter().all(Cause::is_missing_sync);
        for index in 0..self.causes.len() {
            let cause = &self.causes[index];
            let crash = &cause.smallest.crash;
            let other_syncs = self.syncs_of_others(index);
            // `are_enough` passes over losses within one step, such as a write-back of mapped
            // pages. Only a sync among those pages prevents one.
            let is_among_pages = self.subject.events.is_within_last_step(crash);
            if crash.profile == self.profile
                && !is_among_pages
                && !cause.is_masked
                && !cause.needs.is_empty()
                && (is_any_unpreventable || !other_syncs.is_empty())
                && self.are_enough(&other_syncs, strategies)?
            {
                self.causes[index].needs.clear();
            }
        }
        Ok(())
    }

    /// Offers another sync in place of a cause's own, if the whole search passes with that one.
    pub fn prove_alternatives(&mut self, strategies: &[Strategy]) -> io::Result<()> {
        for index in 0..self.causes.len() {
            let cause = &self.causes[index];
            if cause.needs.is_empty() || !cause.shows_on(self.profile) {
                continue;
            }
            // A report says "each time" only if the cause's own sync is missing several times.
            let needs_max = if cause.needs.len() == 1 {
                1
            } else {
                usize::MAX
            };
            for other in cause.alternatives.clone() {
                let mut syncs = self.syncs_of_others(index);
                // As late as the report allows.
                syncs.extend(other.needs.iter().take(needs_max).map(Need::at_deadline));
                if self.are_enough(&syncs, strategies)? {
                    self.causes[index].syncs.push((other.scope, other.event));
                }
            }
        }
        Ok(())
    }

    fn syncs_of_others(&self, index: usize) -> Syncs {
        let earlier = needs_on(&self.causes[..index], self.profile);
        syncs_for(earlier.chain(needs_on(&self.causes[index + 1..], self.profile)))
    }

    /// Only the explained need of a cause is known to matter. At a similar place, another thread
    /// may have acknowledged something else, or a file may only have a similar name. Drops such a
    /// need if nothing fails without it. If its deadline is an acknowledgement, moves that to the
    /// failure.
    pub fn drop_harmless(&mut self) -> io::Result<()> {
        if needs_on(self.causes, self.profile).count() > NEEDS_MAX {
            return Ok(());
        }
        // Other files first. With a shared journal, their syncs can stand in for those of the file
        // that is known to matter.
        self.drop_harmless_where(/* of_others */ true)?;
        self.drop_harmless_where(/* of_others */ false)
    }

    fn drop_harmless_where(&mut self, of_others: bool) -> io::Result<()> {
        let first = self.subject.options.safe_events;
        let events = self.subject.events;
        for index in 0..self.causes.len() {
            let cause = &self.causes[index];
            let is_visible = cause.shows_on(self.profile) && !cause.is_masked;
            let Some((_, lost)) = cause.syncs.first().filter(|_| is_visible) else {
                continue;
            };
            // `fatal` made the loss harmful in the explained failure: it is that need's deadline.
            let (fatal, syncs) = (cause.fatal, cause.syncs.clone());
            let is_acknowledgement = fatal.is_some_and(|event| events.op(event).is_print());
            let path = self.subject.events.step(*lost).path.clone();
            let mut next = 0;
            while let Some(mut need) = self.causes[index].needs.get(next).cloned() {
                let is_explained = fatal.is_none_or(|fatal| need.before <= fatal)
                    && syncs.iter().any(|(scope, _)| *scope == need.scope);
                let is_other_file = matches!(need.scope, SyncScope::File(_))
                    && self.subject.events.step(need.after).path != path;
                if is_explained || is_other_file != of_others || !is_acknowledgement && !of_others {
                    next += 1;
                    continue;
                }
                // Search without this need. It is put back below unless it is harmless.
                self.causes[index].needs.remove(next);
                let other_syncs = syncs_for(needs_on(self.causes, self.profile));
                let moments = (need.after + 1).max(first)..need.before + HARM_EVENTS_MAX;
                let walk = Walk::of(moments, Strategy::Likely);
                match self.find_preventable(&other_syncs, walk)? {
                    Some(Cause { smallest, .. }) => {
                        if is_acknowledgement && smallest.crash.at > need.after + 1 {
                            need.set_deadline(events, smallest.crash.at - 1);
                        }
                    }
                    // An unfinished search proves nothing.
                    None if self.subject.verdicts.is_stopped() => {}
                    None => continue,
                }
                self.causes[index].needs.insert(next, need);
                next += 1;
            }
        }
        Ok(())
    }

    /// Moves each deadline to the first event at which the sync would be too late. A report says
    /// that the sync may come anywhere before it. The failure that was found often comes later. For
    /// example, the first rename of a loop replaces nothing, so only the print after it does harm.
    /// The second rename can already destroy the old content, so the renames are the deadlines.
    pub fn move_deadlines(&mut self) -> io::Result<()> {
        for index in 0..self.causes.len() {
            let needs = &self.causes[index].needs;
            let is_page = |need: &Need| matches!(need.scope, SyncScope::Pages { .. });
            if needs.iter().any(is_page) {
                continue;
            }
            // If a shape is the deadline of one need, it is a deadline for the others, too.
            let events = self.subject.events;
            for shape in BTreeSet::from_iter(needs.iter().map(|it| events.step(it.before).shape)) {
                bring_forward(&mut self.causes[index].needs, events, shape);
            }
            for _ in 0..MOVES_MAX {
                if !self.move_deadline(index)? {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Adds the syncs of a cause just before their deadlines. If a crash still fails, moves the
    /// deadlines earlier. Returns whether one was moved.
    fn move_deadline(&mut self, index: usize) -> io::Result<bool> {
        let cause = &self.causes[index];
        let (tried, untried) = cause.needs.split_at(cause.needs.len().min(TRIED_NEEDS_MAX));
        let (Some(first), Some(last)) = (tried.first(), tried.last()) else {
            return Ok(false);
        };
        let start = (first.after + 1).max(self.subject.options.safe_events);
        let end = (last.before + HARM_EVENTS_MAX).min(self.subject.events.len()) + 1;
        let mut added = self.syncs_of_others(index);
        // `syncs_for` adds a sync as soon as its data is written. These must come at the deadline.
        added.extend(tried.iter().map(Need::at_deadline));
        added.extend(syncs_for(untried));
        for strategy in [Strategy::Likely, Strategy::Pairs] {
            let walk = Walk::of(start..end, strategy);
            let Some(shrunk) = self.find_preventable(&added, walk)? else {
                continue;
            };
            let Some(fatal) = self.earlier_deadline(&shrunk, &self.causes[index]) else {
                return Ok(false);
            };
            let events = self.subject.events;
            let shape = events.step(fatal).shape;
            return Ok(bring_forward(&mut self.causes[index].needs, events, shape));
        }
        Ok(false)
    }

    /// The first failure of this walk that a sync may prevent. It passes over the others, but does
    /// not excuse them for good, because they may not have been reported.
    fn find_preventable(&mut self, syncs: &Syncs, mut walk: Walk) -> io::Result<Option<Cause>> {
        let excused = self.walker.excused().clone();
        let preventable = loop {
            let Some(found) = self.walker.find_failure(syncs, &walk)?.failure else {
                break None;
            };
            let shrunk = smallest(self.walker, &found, syncs)?;
            if self.subject.verdicts.is_stopped() {
                break None;
            }
            let (crash, excused) = (&shrunk.smallest.crash, self.walker.excused());
            if !self.subject.events.is_within_last_step(crash)
                && !excused.is_part_of_known(crash, &shrunk.blamed)
            {
                break Some(shrunk);
            }
            walk.range.start = found.crash.at;
            excused.excuse(&found, &shrunk.smallest);
        };
        *self.walker.excused() = excused;
        Ok(preventable)
    }

    /// Whether the failure shows that a sync of this cause comes too late. If so, returns the event
    /// before which it must come.
    fn earlier_deadline(&self, shrunk: &Cause, cause: &Cause) -> Option<usize> {
        let fatal = shrunk.fatal?;
        // A sync before `fatal` can't save what `fatal` itself did.
        let earlier = shrunk.blamed.iter().filter(|effect| effect.event != fatal);
        let lost = BTreeSet::from_iter(
            earlier.flat_map(|it| self.subject.events.scopes(it.event, it.part)),
        );
        let is_late =
            |need: &Need| need.after < fatal && fatal < need.before && lost.contains(&need.scope);
        cause.needs.iter().any(is_late).then_some(fatal)
    }
}

/// Moves each deadline earlier, to the first event of this shape after `need.after`, if there is
/// one. Returns whether any was moved.
fn bring_forward(needs: &mut [Need], events: &Events<'_>, shape: u32) -> bool {
    let mut is_moved = false;
    for need in needs {
        let mut earlier = need.after + 1..need.before;
        if let Some(event) = earlier.find(|event| events.step(*event).shape == shape) {
            need.set_deadline(events, event);
            is_moved = true;
        }
    }
    is_moved
}
