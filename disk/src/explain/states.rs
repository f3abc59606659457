//! Chooses which crash states `walker.rs` tries at one crash point of a recording.
//!
//! A *unit* is the smallest thing that a power cut keeps or loses: a name, a length, or one sector.
//! It is *pending* until it is synced. A *choice* has one `bool` for each pending unit, `true` if
//! it persists. There are too many choices to try all, so each kind of [`Strategy`] selects some.
//! A *garbage* unit does harm if it is kept: a new sector then shows the old bytes of its block.

use std::collections::{BTreeMap, BTreeSet};

use super::Strategy;
use super::crash::EventEffect;
use super::events::{Events, SECTOR};
use super::timeline::Predictor;
use crate::choices::{EXHAUSTIVE_MAX, Level, Limits, choices, group_count};
use crate::disk::{Class, Part, Unit};
use crate::numbers::grouped;
use crate::recording::{FileId, Op};

/// If more events are pending than this, only the latest are tried as likely losses.
pub(super) const LIKELY_MAX: usize = 200;
/// A group is the name, the data or the length that one event has changed. If more groups than this
/// are pending, the first passes of `Strategy::Level` keep or lose the oldest ones together: some
/// programs leave hundreds of writes unsynced, and trying all pairs of them takes long.
const NARROW_GROUPS_MAX: usize = 24;
/// The *wide* pass then tries the whole level, up to this many groups. At level 2, they have almost
/// `CHOICES_MAX` choices.
const WIDE_GROUPS_MAX: usize = 48;
/// The same for level 1, which has only one choice for each group.
const WIDE_PREFIXES_MAX: usize = 1_000;
/// The most choices of `Strategy::Level` at one crash point. A long write can tear in many places.
const CHOICES_MAX: usize = 20_000;
/// Two losses at once are tried among at most this many events, the latest ones.
const PAIRS_MAX: usize = 8;
/// At most this many files, those written last, are each lost together with a torn write.
const FILES_MAX: usize = 8;
const SECTORS_PER_BLOCK: u64 = 8;

/// What is pending at a crash point. Each list has one item for each unit, in the same order.
pub(super) struct Pending<'a> {
    pub events: &'a Events<'a>,
    pub units: &'a [Unit],
    /// The index of the event that the unit comes from, and which part of the event it is.
    pub effects: &'a [EventEffect],
    /// With these, a level skips choices that repeat a state: see [`choices`].
    pub places: Option<&'a [u32]>,
}

/// What is new since the previous crash point, so that states that were tried there can be skipped.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct SinceLast {
    /// The program made an acknowledgement: a state that passed before may fail now.
    pub has_promise: bool,
    /// The events from this index on are new.
    pub first_event: usize,
    /// An earlier change is not pending any more. The level then has new choices among the others.
    pub has_sync: bool,
}

/// Why the choices at a crash point are not all those of the level.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cap {
    /// The wide pass has more of them.
    Narrow,
    Groups,
    Choices,
    Subsets,
}

impl Cap {
    /// What is left out, for [`Coverage::left_out`](super::Coverage::left_out).
    pub fn describe(self, level: Level) -> String {
        match self {
            Cap::Narrow => format!(
                "some states of level {level} where more than {NARROW_GROUPS_MAX} changes, or \
                 several versions of a mapped page, were unsynced"
            ),
            Cap::Groups => format!(
                "some states of level {level} where more than {} changes were unsynced: the \
                 oldest were kept or lost together",
                grouped(wide_groups_max(level) as u64)
            ),
            Cap::Choices => format!(
                "the states of level {level} beyond {} at one crash point",
                grouped(CHOICES_MAX as u64)
            ),
            Cap::Subsets => format!(
                "some subsets of level {level} where more than {EXHAUSTIVE_MAX} sectors, lengths \
                 and directory entries were unsynced"
            ),
        }
    }
}

fn wide_groups_max(level: Level) -> usize {
    match level {
        Level::Prefixes => WIDE_PREFIXES_MAX,
        _ => WIDE_GROUPS_MAX,
    }
}

pub(super) struct Choices {
    pub choices: Vec<Vec<bool>>,
    /// Only `Strategy::Level` claims to try a defined set of states, so only it has a cap.
    pub cap: Option<Cap>,
}

impl Choices {
    pub fn of(
        pending: &Pending<'_>,
        strategy: Strategy,
        since_last: SinceLast,
        is_wide: bool,
        inert: &BTreeSet<usize>,
    ) -> Self {
        let choices = match strategy {
            Strategy::Whole => vec![pending.losing(|_| false)],
            // These differ in their crash points: `Promised` has only those right after a promise.
            Strategy::Promised | Strategy::Likely => likely(pending, since_last, inert),
            Strategy::Pairs => pairs(pending, since_last),
            Strategy::Level(level) => return Self::of_level(pending, level, since_last, is_wide),
        };
        Choices { choices, cap: None }
    }

    fn of_level(pending: &Pending<'_>, level: Level, since_last: SinceLast, is_wide: bool) -> Self {
        let count = pending.units.len();
        let fits_wide = group_count(pending.units) <= wide_groups_max(level);
        let (groups, varied) = if is_wide && fits_wide {
            (wide_groups_max(level), (0..count).collect())
        } else {
            (NARROW_GROUPS_MAX, pending.current())
        };
        let units: Vec<Unit> = varied.iter().map(|index| pending.units[*index]).collect();
        let limits = Limits {
            groups,
            choices: CHOICES_MAX,
        };
        let places = pending.places_of(&varied);
        let among_varied = choices(&units, places.as_deref(), level, limits);
        let is_narrowed = among_varied.has_merged_groups || varied.len() < count;
        let cap = match () {
            () if is_narrowed && !fits_wide => Some(Cap::Groups),
            () if among_varied.is_truncated => Some(Cap::Choices),
            () if among_varied.lacks_subsets => Some(Cap::Subsets),
            () => is_narrowed.then_some(Cap::Narrow),
        };
        let is_new = |unit: &usize| pending.effects[varied[*unit]].event >= since_last.first_event;
        let new = Vec::from_iter((0..varied.len()).filter(is_new));
        let mut choices = Vec::new();
        for choice in among_varied.subsets {
            // Otherwise, a choice that keeps nothing new is one of the previous crash point.
            let are_all_new = since_last.has_promise || since_last.has_sync;
            if are_all_new || new.iter().any(|unit| choice.contains(*unit)) {
                let mut kept = vec![false; count];
                for (unit, index) in varied.iter().enumerate() {
                    kept[*index] = choice.contains(unit);
                }
                choices.push(kept);
            }
        }
        Choices { choices, cap }
    }
}

impl<'a> Pending<'a> {
    pub fn of(events: &'a Events<'a>, predictor: &'a Predictor) -> Self {
        Pending {
            events,
            units: predictor.disk.units(),
            effects: &predictor.effects,
            places: None,
        }
    }

    pub fn places_of(&self, indexes: &[usize]) -> Option<Vec<u32>> {
        let places = self.places?;
        Some(indexes.iter().map(|index| places[*index]).collect())
    }

    fn op(&self, index: usize) -> &Op {
        self.events.op(self.effects[index].event)
    }

    /// For a written sector, the number of its block in the file.
    fn block(&self, index: usize) -> Option<u64> {
        match (self.op(index), self.units[index].part) {
            (Op::Write { offset, .. }, Part::Sector(sector)) => {
                Some((offset / SECTOR + u64::from(sector)) / SECTORS_PER_BLOCK)
            }
            _ => None,
        }
    }

    /// The indexes of the units, without mapped pages that were written back again later. A narrow
    /// pass always loses those, which leaves fewer choices. An example is SQLite's shared memory:
    /// it is written back before each operation, and means nothing after a crash.
    fn current(&self) -> Vec<usize> {
        let indexes = 0..self.units.len();
        let version = |index| Some((self.op(index).page()?, self.effects[index].event));
        let latest: BTreeMap<_, usize> = indexes.clone().filter_map(version).collect();
        let is_current =
            |index: &usize| version(*index).is_none_or(|(page, at)| latest[&page] == at);
        indexes.filter(is_current).collect()
    }

    /// The choice that loses each unit whose index `is_lost` accepts. It keeps no garbage unit.
    pub fn losing(&self, is_lost: impl Fn(usize) -> bool) -> Vec<bool> {
        let is_kept = |index: usize| !self.units[index].part.is_garbage() && !is_lost(index);
        (0..self.units.len()).map(is_kept).collect()
    }

    /// Each event with the indexes of the units that it can lose, the latest event first.
    pub fn latest_events(&self) -> impl Iterator<Item = (usize, Vec<usize>)> {
        let mut events: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
        for (index, effect) in self.effects.iter().enumerate() {
            if !effect.part.is_garbage() {
                events.entry(effect.event).or_default().push(index);
            }
        }
        events.into_iter().rev()
    }
}

/// The same choice, except that it loses the units with these indexes.
pub(super) fn without<'i>(kept: &[bool], lost: impl IntoIterator<Item = &'i usize>) -> Vec<bool> {
    let mut kept = kept.to_vec();
    for index in lost {
        kept[*index] = false;
    }
    kept
}

/// Each of the latest events torn or partly lost, and any two such losses.
fn pairs(pending: &Pending<'_>, since_last: SinceLast) -> Vec<Vec<bool>> {
    let latest: Vec<_> = pending
        .latest_events()
        .take(PAIRS_MAX)
        .map(|(event, indexes)| (event, losses(pending.units, &indexes)))
        .collect();
    // Pairing a loss with this empty one tries it alone.
    let (no_loss, all_kept) = (Vec::new(), pending.losing(|_| false));
    let mut choices = BTreeSet::new();
    for (number, (event, losses)) in latest.iter().enumerate() {
        // In a pair, the later event is the one that must be new.
        if !since_last.has_promise && *event < since_last.first_event {
            break;
        }
        let of_earlier_events = latest[number + 1..].iter().flat_map(|(_, losses)| losses);
        for earlier in of_earlier_events.chain([&no_loss]) {
            for later in losses.iter().chain([&no_loss]) {
                choices.insert(without(&all_kept, earlier.iter().chain(later)));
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

pub(super) fn sectors(units: &[Unit], indexes: &[usize]) -> Vec<usize> {
    let is_sector = |index: &usize| matches!(units[*index].part, Part::Sector(_));
    indexes.iter().copied().filter(is_sector).collect()
}

/// The likely losses. Each event loses all that it did, or only its name, its data or its length.
/// After a promise, each suffix of the events is lost. The latest write is torn, by itself and
/// together with the loss of all unsynced changes to another file: that file may be the copy that
/// was to replace the torn one.
fn likely(pending: &Pending<'_>, since_last: SinceLast, inert: &BTreeSet<usize>) -> Vec<Vec<bool>> {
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
    for file in (0..units.len())
        .rev()
        .filter_map(|index| pending.op(index).file())
    {
        if latest_files.len() < FILES_MAX && !latest_files.contains(&file) {
            latest_files.push(file);
        }
    }
    let is_class = |index: usize, class| units[index].part.class() == class;
    for (event, indexes) in pending.latest_events().take(LIKELY_MAX) {
        if !inert.contains(&event) {
            lose(&|index| effects[index].event == event);
            for class in [Class::Name, Class::Data, Class::Size] {
                if indexes.iter().any(|index| is_class(*index, class)) {
                    lose(&|index| effects[index].event == event && is_class(index, class));
                }
            }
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
        // A write that begins within a block changes that one in place, so it can tear there even
        // if the filesystem adds new blocks as a whole.
        let is_in_first_block = |index: &&usize| pending.block(**index) == pending.block(first);
        if let Op::Write { offset, .. } = pending.op(first)
            && !offset.is_multiple_of(SECTOR * SECTORS_PER_BLOCK)
            && let Some(end) = sectors.iter().rfind(is_in_first_block)
        {
            lose(&|index| index == *end);
        }
        // A record with a header and a footer looks whole if only its middle is lost.
        if let Some(blocks) = pending.block(first).zip(pending.block(last))
            && blocks.1 - blocks.0 >= 2
        {
            let middle = u64::midpoint(blocks.0, blocks.1);
            for lost in [middle..middle + 1, blocks.0 + 1..blocks.1] {
                let is_lost = |index| pending.block(index).is_some_and(|it| lost.contains(&it));
                lose(&|index| effects[index].event == event && is_lost(index));
            }
        }
        for file in &latest_files {
            let is_earlier_content = |index: usize| {
                pending.op(index).file() == Some(*file)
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
