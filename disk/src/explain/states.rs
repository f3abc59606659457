//! Chooses which crash states `search.rs` tries at one crash point of a recording.
//!
//! A *unit* is the smallest thing that a power cut keeps or loses: a name, a length, or one sector.
//! It is *pending* until it is synced. A *choice* has one `bool` for each pending unit, `true` if
//! it persists. There are too many choices to try all, so each kind of [`Strategy`] selects some.
//! A *garbage* unit does harm if it is kept: a new sector then shows the old bytes of its block.

use std::collections::{BTreeMap, BTreeSet};

use super::Strategy;
use super::crash::Effect;
use crate::disk::{Class, Part, Unit};
use crate::explore::{Level, choices_of};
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
    /// Whether it is an older version of a memory-mapped page that was written back again later.
    /// `Strategy::Level` always loses those, to have fewer choices.
    pub superseded: Vec<bool>,
}

/// What is new since the previous crash point, so that states that were tried there can be skipped.
#[derive(Debug, Clone, Copy)]
pub(super) struct SinceLast {
    /// The program printed a line, which is a promise: a state that passed before may fail now.
    pub has_promise: bool,
    /// The events from this index on are new.
    pub first_event: usize,
}

pub(super) struct Choices {
    pub choices: Vec<Vec<bool>>,
    /// False if the list was cut off at `CHOICES_MAX`.
    pub is_complete: bool,
}

impl Choices {
    pub fn of(pending: &Pending, strategy: Strategy, since_last: SinceLast) -> Self {
        let choices = match strategy {
            Strategy::Whole => vec![pending.losing(|_| false)],
            // These differ in their crash points: `Promised` has only those right after a promise.
            Strategy::Promised | Strategy::Likely => likely(pending, since_last),
            Strategy::Pairs => pairs(pending, since_last),
            Strategy::Level(level) => return Self::of_level(pending, level, since_last),
        };
        Choices {
            choices,
            is_complete: true,
        }
    }

    fn of_level(pending: &Pending, level: Level, since_last: SinceLast) -> Self {
        let count = pending.units.len();
        let current: Vec<usize> = (0..count).filter(|i| !pending.superseded[*i]).collect();
        let units: Vec<Unit> = current.iter().map(|index| pending.units[*index]).collect();
        let among_current = choices_of(&units, level, GROUPS_MAX, CHOICES_MAX);
        let is_complete = among_current.len() < CHOICES_MAX;
        let mut choices = Vec::new();
        for choice in among_current {
            let mut kept = vec![false; count];
            for (index, is_kept) in current.iter().zip(choice) {
                kept[*index] = is_kept;
            }
            // A choice that keeps nothing new leaves a state of an earlier crash point.
            let keeps_new =
                |i: usize| kept[i] && pending.effects[i].event >= since_last.first_event;
            if since_last.has_promise || (0..count).any(keeps_new) {
                choices.push(kept);
            }
        }
        Choices {
            choices,
            is_complete,
        }
    }
}

impl Pending {
    /// The choice that loses each unit whose index `is_lost` accepts. It keeps no garbage unit.
    fn losing(&self, is_lost: impl Fn(usize) -> bool) -> Vec<bool> {
        let is_kept = |index: usize| !self.units[index].part.is_garbage() && !is_lost(index);
        (0..self.units.len()).map(is_kept).collect()
    }

    /// Each event with the indexes of the units that it can lose, the latest event first.
    fn latest_events(&self) -> impl Iterator<Item = (usize, Vec<usize>)> {
        let mut events: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
        for (index, effect) in self.effects.iter().enumerate() {
            if !effect.part.is_garbage() {
                events.entry(effect.event).or_default().push(index);
            }
        }
        events.into_iter().rev()
    }
}

/// Each of the latest events torn or partly lost, and any two such losses.
fn pairs(pending: &Pending, since_last: SinceLast) -> Vec<Vec<bool>> {
    let latest: Vec<_> = pending
        .latest_events()
        .take(PAIRS_MAX)
        .map(|(event, indexes)| (event, losses(&pending.units, &indexes)))
        .collect();
    // Pairing a loss with this empty one tries it alone.
    let no_loss = Vec::new();
    let mut choices = BTreeSet::new();
    for (number, (event, losses)) in latest.iter().enumerate() {
        // In a pair, the later event is the one that must be new.
        if !since_last.has_promise && *event < since_last.first_event {
            break;
        }
        let of_earlier_events = latest[number + 1..].iter().flat_map(|(_, losses)| losses);
        for earlier in of_earlier_events.chain([&no_loss]) {
            for later in losses.iter().chain([&no_loss]) {
                let mut kept = pending.losing(|_| false);
                for index in earlier.iter().chain(later) {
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
        let has_class = |index: &usize| units[*index].part.class() == class;
        indexes.iter().copied().filter(has_class).collect()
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
    let (mut choices, mut seen) = (Vec::new(), BTreeSet::new());
    let mut lose = |is_lost: &dyn Fn(usize) -> bool| {
        let kept = pending.losing(is_lost);
        if seen.insert(kept.clone()) {
            choices.push(kept);
        }
    };
    lose(&|_| false);
    let mut latest_files: Vec<FileId> = Vec::new();
    for file in pending.files.iter().rev().flatten() {
        if latest_files.len() < FILES_MAX && !latest_files.contains(file) {
            latest_files.push(*file);
        }
    }
    let is_class = |index: usize, class| units[index].part.class() == class;
    for (event, indexes) in pending.latest_events().take(LIKELY_MAX) {
        lose(&|index| effects[index].event == event);
        for class in [Class::Name, Class::Data, Class::Size] {
            lose(&|index| effects[index].event == event && is_class(index, class));
        }
        if since_last.has_promise {
            lose(&|index| effects[index].event >= event);
        }
        if event < since_last.first_event {
            continue;
        }
        let sectors = sectors(units, &indexes);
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
                    && effects[index].event < event
                    && !is_class(index, Class::Name)
            };
            for is_torn in &torn {
                lose(&|index| is_torn(index) || is_earlier_content(index));
            }
        }
    }
    choices
}
