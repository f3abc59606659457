//! Remembers, during a walk, the unsynced writes whose loss changes nothing: a later write has
//! replaced them, or the filesystem persists them before it. A log that is never synced has
//! hundreds, and `Strategy::Likely` would enumerate each of them again at each crash point.
//!
//! Further writes leave such a write inert. Any other event starts afresh: a link, say, may give
//! its file a name. `Strategy::Level` does not use this, so no claim of completeness rests on it.

use std::collections::{BTreeMap, BTreeSet};

use super::timeline::Predictor;
use crate::disk::Class;
use crate::recording::{Op, Recording};

#[derive(Default)]
pub(super) struct InertWrites {
    pub events: BTreeSet<usize>,
    /// At how many crash points each of the other writes was pending.
    ages: BTreeMap<usize, u32>,
    at: usize,
}

impl InertWrites {
    /// Moves on to moment `at`.
    pub fn follow(&mut self, recording: &Recording, at: usize, predictor: &mut Predictor) {
        let is_write = |event: usize| matches!(recording.events[event].op, Op::Write { .. });
        let new = std::mem::replace(&mut self.at, at)..at;
        if !new.clone().all(is_write) {
            self.events.clear();
            self.ages.clear();
            return;
        }
        let Predictor { disk, effects } = predictor;
        let all_kept = Vec::from_iter(effects.iter().map(|effect| !effect.part.is_garbage()));
        let kill = disk.hash(&all_kept);
        let pending = BTreeSet::from_iter(effects.iter().map(|effect| effect.event));
        for event in pending.into_iter().rev().take(super::states::LIKELY_MAX) {
            if event >= new.start || !is_write(event) || self.events.contains(&event) {
                continue;
            }
            // A write that stays harmful is looked at ever more rarely.
            let age = self.ages.entry(event).or_default();
            *age += 1;
            let mut is_inert = |classes: &[Class]| {
                let mut kept = all_kept.clone();
                for (kept, effect) in kept.iter_mut().zip(&*effects) {
                    *kept &= effect.event != event || !classes.contains(&effect.part.class());
                }
                disk.hash(&kept) == kill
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
