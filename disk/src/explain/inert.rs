//! Remembers, during a walk, the unsynced writes whose loss changes nothing: a later write has
//! replaced them, or the filesystem persists them before it. A log that is never synced has
//! hundreds, and `Strategy::Likely` would enumerate each of them again at each crash point.
//!
//! Further writes leave such a write inert. Any other event starts afresh: a link, say, may give
//! its file a name. `Strategy::Level` does not use this, so no claim of completeness rests on it.

use std::collections::{BTreeMap, BTreeSet};

use super::events::Events;
use super::states::{LIKELY_MAX, Pending, without};
use super::timeline::Predictor;
use crate::disk::Class;
use crate::recording::Op;

#[derive(Default)]
pub(super) struct InertWrites {
    pub events: BTreeSet<usize>,
    /// At how many crash points each of the other writes was pending.
    ages: BTreeMap<usize, u32>,
    at: usize,
}

impl InertWrites {
    /// Moves on to moment `at`.
    pub fn follow(&mut self, events: &Events<'_>, at: usize, predictor: &mut Predictor) {
        let is_write = |event: usize| matches!(events.op(event), Op::Write { .. });
        let new = std::mem::replace(&mut self.at, at)..at;
        if !new.clone().all(is_write) {
            self.events.clear();
            self.ages.clear();
            return;
        }
        let pending = Pending::of(events, predictor);
        let all_kept = pending.losing(|_| false);
        let latest = Vec::from_iter(pending.latest_events().take(LIKELY_MAX));
        let kill = predictor.disk.hash(&all_kept);
        for (event, indexes) in latest {
            if event >= new.start || !is_write(event) || self.events.contains(&event) {
                continue;
            }
            // A write that stays harmful is looked at ever more rarely.
            let age = self.ages.entry(event).or_default();
            *age += 1;
            let mut is_inert = |classes: &[Class]| {
                let is_lost = |it: &&usize| classes.contains(&predictor.effects[**it].part.class());
                let kept = without(&all_kept, indexes.iter().filter(is_lost));
                predictor.disk.hash(&kept) == kill
            };
            if age.is_power_of_two()
                && is_inert(&[Class::Data])
                && is_inert(&[Class::Size])
                && is_inert(&[Class::Data, Class::Size])
            {
                self.events.insert(event);
            }
        }
    }
}
