//! Chooses which crash states `search.rs` tries at one crash point of a recording.
//!
//! A *unit* is the smallest thing that a power cut keeps or loses: a name, a length, or one sector.
//! It is *pending* until it is synced. A *choice* has one `bool` for each pending unit, `true` if
//! it persists. There are too many choices to try all, so each kind of [`Strategy`] selects some.

use std::collections::{BTreeMap, BTreeSet};

use super::Strategy;
use super::crash::Effect;
use crate::disk::{Class, Part, Unit};
use crate::explore::choices_of;
use crate::recording::FileId;

/// If more events are pending than this, only the latest are tried as likely losses.
const LIKELY_MAX: usize = 200;
/// A group is the name, the data or the length that one event has changed. If more groups than this
/// are pending, `Strategy::Level` keeps or loses the oldest ones together: some programs leave
/// hundreds of writes unsynced, and trying all pairs of them would take too long.
const GROUPS_MAX: usize = 24;
/// The most choices of `Strategy::Level` at one crash point. A long write can tear in many places.
const CHOICES_MAX: usize = 20_000;
/// Two losses at once are tried among at most this many events, the latest ones.
const PAIRS_MAX: usize = 8;
/// At most this many files, those written last, are each lost together with a torn write.
const FILES_MAX: usize = 8;

/// What is pending at a crash point. Each list has one item for each unit, in the same order.
pub(super) struct Pending {
    pub units: Vec<Unit>,
    /// The index of the event that the unit comes from, and which part of the event it is.
    pub effects: Vec<Effect>,
    /// The file whose content the unit belongs to.
    pub files: Vec<Option<FileId>>,
    /// Whether a later unit replaces this one. If so, `Strategy::Level` never keeps it.
    pub superseded: Vec<bool>,
}

/// What is new since the previous crash point, so that states that were tried there can be skipped.
#[derive(Debug, Clone, Copy)]
pub(super) struct SinceLast {
    /// The program printed a line, which is a promise: a state that passed before may fail now.
    pub has_promise: bool,
    /// The first new event.
    pub event: usize,
}

/// Returns `(choices, is_complete)`. The list is incomplete if it was cut off at `CHOICES_MAX`.
pub(super) fn choices(
    pending: &Pending,
    states: Strategy,
    since_last: SinceLast,
) -> (Vec<Vec<bool>>, bool) {
    match states {
        Strategy::Whole => (vec![all_kept(&pending.units)], true),
        Strategy::Promised | Strategy::Likely => (likely(pending, since_last), true),
        Strategy::Pairs => (pairs(pending, since_last), true),
        Strategy::Level(level) => {
            let superseded = &pending.superseded;
            let current = pending.units.iter().zip(superseded);
            let current = current.filter(|(_, superseded)| !**superseded);
            let current: Vec<Unit> = current.map(|(unit, _)| *unit).collect();
            let all = choices_of(&current, level, GROUPS_MAX, CHOICES_MAX);
            let is_complete = all.len() < CHOICES_MAX;
            let all = all.into_iter().map(|kept| {
                let mut kept = kept.into_iter();
                let each = superseded.iter();
                let each = each.map(|superseded| !superseded && kept.next() == Some(true));
                each.collect()
            });
            let is_new = |kept: &Vec<bool>| {
                let mut kept = kept.iter().zip(&pending.effects);
                since_last.has_promise
                    || kept.any(|(kept, effect)| *kept && effect.0 >= since_last.event)
            };
            (all.filter(is_new).collect(), is_complete)
        }
    }
}

/// Keeps every unit. No sector shows stale bytes.
fn all_kept(units: &[Unit]) -> Vec<bool> {
    units.iter().map(|unit| !unit.part.is_garbage()).collect()
}

/// Each of the latest events torn or partly lost, and any two such losses.
fn pairs(pending: &Pending, since_last: SinceLast) -> Vec<Vec<bool>> {
    let Pending { units, effects, .. } = pending;
    let all_kept = all_kept(units);
    let mut events: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
    for (index, (event, _)) in effects.iter().enumerate() {
        if all_kept[index] {
            events.entry(*event).or_default().push(index);
        }
    }
    let latest = events.iter().rev().take(PAIRS_MAX);
    let latest: Vec<_> = latest
        .map(|(event, indexes)| (*event, losses(units, indexes)))
        .collect();
    let mut choices = BTreeSet::new();
    for (number, (event, losses)) in latest.iter().enumerate() {
        // The latest event comes first: in a pair, it is the one that must be new.
        if !since_last.has_promise && *event < since_last.event {
            break;
        }
        // Pairing a loss with this empty one tries it alone.
        let none: &[usize] = &[];
        let earlier = latest[number + 1..].iter().flat_map(|(_, losses)| losses);
        let earlier: Vec<&[usize]> = earlier.map(Vec::as_slice).chain([none]).collect();
        for loss in losses.iter().map(Vec::as_slice).chain([none]) {
            for second in &earlier {
                let mut kept = all_kept.clone();
                for index in loss.iter().chain(*second) {
                    kept[*index] = false;
                }
                choices.insert(kept);
            }
        }
    }
    choices.into_iter().collect()
}

/// What may be lost of one event: all, its name, its data, or one half of its data. `indexes`: the
/// units of the event.
fn losses(units: &[Unit], indexes: &[usize]) -> Vec<Vec<usize>> {
    let of_class = |class| {
        let indexes = indexes.iter().copied();
        let indexes = indexes.filter(|index| units[*index].part.class() == class);
        indexes.collect::<Vec<_>>()
    };
    let sectors = sectors(units, indexes);
    let (head, tail) = sectors.split_at(sectors.len() / 2);
    let mut losses = vec![
        indexes.to_vec(),
        of_class(Class::Name),
        of_class(Class::Data),
        head.to_vec(),
        tail.to_vec(),
    ];
    losses.retain(|loss| !loss.is_empty());
    losses.sort();
    losses.dedup();
    losses
}

/// Those of the units that are sectors.
fn sectors(units: &[Unit], indexes: &[usize]) -> Vec<usize> {
    let is_sector = |index: &usize| matches!(units[*index].part, Part::Sector(_));
    indexes.iter().copied().filter(is_sector).collect()
}

/// The likely losses. Each event loses all that it did, or only its name, its data or its length.
/// After a promise, each suffix of the events is lost. The latest write is torn, by itself and
/// together with the loss of all unsynced changes to another file: that file may be the copy that
/// was to replace the torn one.
fn likely(pending: &Pending, since_last: SinceLast) -> Vec<Vec<bool>> {
    let Pending { units, effects, .. } = pending;
    let all_kept = all_kept(units);
    let mut choices = vec![all_kept.clone()];
    let mut seen = BTreeSet::from([all_kept.clone()]);
    let mut lose = |is_lost: &dyn Fn(usize) -> bool| {
        let kept = all_kept.iter().enumerate();
        let kept = kept.map(|(index, kept)| *kept && !is_lost(index));
        let kept: Vec<bool> = kept.collect();
        if seen.insert(kept.clone()) {
            choices.push(kept);
        }
    };
    let mut events: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
    for (index, (event, _)) in effects.iter().enumerate() {
        events.entry(*event).or_default().push(index);
    }
    let mut latest_files: Vec<FileId> = Vec::new();
    for file in pending.files.iter().rev().flatten() {
        if latest_files.len() < FILES_MAX && !latest_files.contains(file) {
            latest_files.push(*file);
        }
    }
    let is_class = |index: usize, class| units[index].part.class() == class;
    for (event, indexes) in events.iter().rev().take(LIKELY_MAX) {
        lose(&|index| effects[index].0 == *event);
        for class in [Class::Name, Class::Data, Class::Size] {
            lose(&|index| effects[index].0 == *event && is_class(index, class));
        }
        if since_last.has_promise {
            lose(&|index| effects[index].0 >= *event);
        }
        if *event < since_last.event {
            continue;
        }
        let sectors = sectors(units, indexes);
        let [first, .., last] = sectors[..] else {
            // One sector can't be torn.
            continue;
        };
        let middle = sectors[sectors.len() / 2];
        lose(&|index| index == first);
        lose(&|index| sectors.contains(&index) && index != first);
        lose(&|index| sectors.contains(&index) && index != last);
        let torn: [&dyn Fn(usize) -> bool; 3] = [
            &|index| index == last,
            &|index| sectors.contains(&index) && index < middle,
            &|index| sectors.contains(&index) && index >= middle,
        ];
        for is_torn in &torn {
            lose(is_torn);
        }
        for file in &latest_files {
            let is_earlier_content = |index: usize| {
                pending.files[index] == Some(*file)
                    && effects[index].0 < *event
                    && !is_class(index, Class::Name)
            };
            for is_torn in &torn {
                lose(&|index| is_torn(index) || is_earlier_content(index));
            }
        }
    }
    choices
}
