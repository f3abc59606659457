//! Lists the crash states to try at one crash point. Each *choice* is a subset of the pending
//! (unsynced) changes, which the power cut keeps. A higher [`Level`] has more choices.
//!
//! A [`Unit`] is one pending change, for example the data of one sector. A *group* has all units of
//! one kind that one operation left: its change of names, its data, or its length. Groups are in
//! the order of the operations. *Garbage* is a new block that persists without its data.
//!
//! - Level 1: the prefixes of the groups. Earlier ones persist, later ones do not.
//! - Level 2 adds each prefix with up to two groups flipped between kept and lost. From here on,
//!   each choice that loses the data of new blocks is also tried with garbage.
//! - Level 3 adds each write torn at every sector: its first or last sectors, all but one, only
//!   one. Each is tried with the earlier groups, with those and its length, and with all other
//!   groups. It also adds the lengths that a file had in the middle of a long write.
//! - Level 4 adds every subset of the units, if there are at most [`EXHAUSTIVE_MAX`]; otherwise
//!   every subset of the groups, if there are at most that many.
//!
//! In the code, the levels are `Prefixes`, `TwoFlips`, `Torn` and `All`. A choice need not be
//! possible on the filesystem: the disk keeps further units until its profile permits the result.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use super::level::Level;
use super::replaced::Replaced;
use crate::disk::{Part, Unit};

/// With more units than this, level 4 does not try all subsets: 2^16 of them take a tenth of a
/// second at each crash point.
pub(crate) const EXHAUSTIVE_MAX: usize = 16;

/// Above level 1, a set of groups is a `u128` with a bit for each. So there are at most this many.
pub(crate) const GROUPS_MAX: usize = 120;

/// A set of units, with a bit for each unit of [`SimFs::pending`](crate::disk::SimFs::pending).
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) struct Subset(Vec<u64>);

impl Subset {
    fn none(units: usize) -> Self {
        Subset(vec![0; units.div_ceil(64)])
    }

    fn with(mut self, units: impl IntoIterator<Item = usize>) -> Self {
        for unit in units {
            self.insert(unit);
        }
        self
    }

    fn insert(&mut self, unit: usize) {
        self.0[unit / 64] |= 1 << (unit % 64);
    }

    fn insert_all(&mut self, other: &Subset) {
        for (word, other) in self.0.iter_mut().zip(&other.0) {
            *word |= other;
        }
    }

    pub fn contains(&self, unit: usize) -> bool {
        self.0[unit / 64] & 1 << (unit % 64) != 0
    }

    /// Writes for each unit whether it is in the subset.
    pub fn write(&self, kept: &mut [bool]) {
        for (unit, kept) in kept.iter_mut().enumerate() {
            *kept = self.contains(unit);
        }
    }
}

/// Caps on the choices at one crash point.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    /// With more groups than this, the oldest are merged into one.
    pub groups: usize,
    pub choices: usize,
}

impl Limits {
    /// The widest that every level supports.
    pub const WIDEST: Limits = Limits {
        groups: GROUPS_MAX,
        choices: usize::MAX,
    };
}

/// The choices at one crash point, and what they lack of the level.
pub(crate) struct Enumeration {
    /// Each once, in the order in which they should be tried: the simple ones first.
    pub subsets: Vec<Subset>,
    /// [`Limits::groups`] was exceeded.
    pub has_merged_groups: bool,
    /// [`Limits::choices`] was reached.
    pub is_truncated: bool,
    /// The level is 4, and there are too many units for all their subsets.
    pub lacks_subsets: bool,
}

/// The number of groups that these units form.
pub(crate) fn group_count(units: &[Unit]) -> usize {
    let plain = units.iter().filter_map(|unit| match unit.part {
        Part::Name | Part::Size => Some(*unit),
        Part::Sector(_) => Some(Unit {
            part: Part::Sector(0),
            ..*unit
        }),
        Part::PartialSize(_) | Part::Garbage(_) => None,
    });
    let mut groups: Vec<Unit> = plain.collect();
    groups.dedup();
    groups.len()
}

/// The choices of a level among `units`. With their `places`, many that repeat the state of an
/// earlier one are left out: see `replaced.rs`.
pub(crate) fn choices(
    units: &[Unit],
    places: Option<&[u32]>,
    level: Level,
    limits: Limits,
) -> Enumeration {
    assert!(level == Level::Prefixes || limits.groups <= GROUPS_MAX);
    let pending = Pending::of(units, limits.groups);
    let mut chosen = Choices::at_most(limits.choices);
    pending.add_prefixes(&mut chosen);
    if level >= Level::TwoFlips {
        pending.add_flips(places, &mut chosen);
    }
    if level >= Level::Torn {
        pending.add_torn_writes(&mut chosen);
        pending.add_middle_lengths(&mut chosen);
    }
    if level >= Level::All {
        pending.add_all_subsets(&mut chosen);
    }
    Enumeration {
        has_merged_groups: group_count(units) > limits.groups,
        is_truncated: chosen.is_full(),
        lacks_subsets: level == Level::All && pending.plain.len() > EXHAUSTIVE_MAX,
        subsets: chosen.list,
    }
}

/// Keeping nothing, and keeping everything. Each level has these two choices.
pub(crate) fn extreme_choices(units: &[Unit]) -> Vec<Subset> {
    let as_one_group = Limits {
        groups: 1,
        ..Limits::WIDEST
    };
    choices(units, None, Level::Prefixes, as_one_group).subsets
}

/// The choices of a level that find most bugs, a few for each group: the prefixes, each group lost
/// alone, and each write torn in the middle.
pub(crate) fn likely_choices(units: &[Unit], level: Level) -> Vec<Subset> {
    let pending = Pending::of(units, GROUPS_MAX);
    let mut chosen = Choices::at_most(usize::MAX);
    pending.add_prefixes(&mut chosen);
    for (n, group) in pending.groups.iter().enumerate() {
        let others = pending.subset(prefix(pending.groups.len()) & !(1 << n));
        if level >= Level::TwoFlips {
            pending.add_with_garbage(others.clone(), &mut chosen);
        }
        if level >= Level::Torn && group.sectors.len() >= 2 {
            let (head, tail) = group.sectors.split_at(group.sectors.len() / 2);
            for half in [head, tail] {
                let kept = half.iter().map(|sector| sector.data);
                pending.add_with_garbage(others.clone().with(kept), &mut chosen);
            }
        }
    }
    chosen.list
}

/// The choices that were added so far: at most `max`, and each once.
struct Choices {
    list: Vec<Subset>,
    seen: BTreeSet<Subset>,
    max: usize,
}

impl Choices {
    fn at_most(max: usize) -> Self {
        Choices {
            list: Vec::new(),
            seen: BTreeSet::new(),
            max,
        }
    }

    fn add(&mut self, subset: Subset) {
        if !self.is_full() && self.seen.insert(subset.clone()) {
            self.list.push(subset);
        }
    }

    /// The order in which prefixes of these lengths are tried: shortest first. If `max` may cut the
    /// list short, longest first, so that it has the choices in which most changes persist.
    fn order_of(&self, prefixes: RangeInclusive<usize>) -> Vec<usize> {
        match self.max {
            usize::MAX => prefixes.collect(),
            _ => prefixes.rev().collect(),
        }
    }

    fn is_full(&self) -> bool {
        self.list.len() >= self.max
    }
}

struct Group {
    units: Subset,
    /// For a write, its sectors in order.
    sectors: Vec<SectorUnits>,
}

/// The indexes of the units of one written sector.
struct SectorUnits {
    data: usize,
    garbage: Option<usize>,
}

/// Everything that is pending. A unit is known by its index.
struct Pending {
    unit_count: usize,
    groups: Vec<Group>,
    /// The file lengths reached in the middle of writes. Each is the index of its unit, and the
    /// number of groups up to the end of its operation.
    middle_lengths: Vec<(usize, usize)>,
    /// The units without garbage and without `middle_lengths`.
    plain: Vec<usize>,
}

impl Pending {
    fn of(units: &[Unit], max_groups: usize) -> Self {
        let mut pending = Pending {
            unit_count: units.len(),
            groups: Vec::new(),
            middle_lengths: Vec::new(),
            plain: Vec::new(),
        };
        let mut start = 0;
        for of_op in units.chunk_by(|a, b| a.op == b.op) {
            pending.add_operation(start, of_op);
            start += of_op.len();
        }
        pending.merge_oldest(max_groups);
        pending
    }

    /// Adds the units of one operation, which begin at index `start`.
    fn add_operation(&mut self, start: usize, of_op: &[Unit]) {
        let mut names = Vec::new();
        let mut sizes = Vec::new();
        let mut sectors = Vec::new();
        let mut middle_lengths = Vec::new();
        let garbage_of = |sector: u32| {
            let is_its_garbage = |unit: &Unit| unit.part == Part::Garbage(sector);
            of_op.iter().position(is_its_garbage).map(|at| start + at)
        };
        for (index, unit) in (start..).zip(of_op) {
            match unit.part {
                Part::Name => names.push(index),
                Part::Size => sizes.push(index),
                Part::Sector(sector) => sectors.push(SectorUnits {
                    data: index,
                    garbage: garbage_of(sector),
                }),
                Part::PartialSize(_) => middle_lengths.push(index),
                Part::Garbage(_) => {}
            }
        }
        let data: Vec<usize> = sectors.iter().map(|sector| sector.data).collect();
        self.add_group(&names, Vec::new());
        self.add_group(&data, sectors);
        self.add_group(&sizes, Vec::new());
        let groups = self.groups.len();
        self.middle_lengths
            .extend(middle_lengths.into_iter().map(|index| (index, groups)));
    }

    fn add_group(&mut self, indexes: &[usize], sectors: Vec<SectorUnits>) {
        if indexes.is_empty() {
            return;
        }
        self.plain.extend(indexes);
        let units = Subset::none(self.unit_count).with(indexes.iter().copied());
        self.groups.push(Group { units, sectors });
    }

    fn merge_oldest(&mut self, max: usize) {
        let excess = self.groups.len().saturating_sub(max);
        let oldest = Vec::from_iter(self.groups.drain(..excess));
        for group in oldest.into_iter().rev() {
            self.groups[0].units.insert_all(&group.units);
            self.groups[0].sectors.extend(group.sectors);
        }
        for (_, groups) in &mut self.middle_lengths {
            *groups = groups.saturating_sub(excess);
        }
    }

    /// The units of these groups.
    fn subset(&self, groups: u128) -> Subset {
        let mut subset = Subset::none(self.unit_count);
        for (n, group) in self.groups.iter().enumerate() {
            if groups & 1 << n != 0 {
                subset.insert_all(&group.units);
            }
        }
        subset
    }

    fn add_prefixes(&self, chosen: &mut Choices) {
        let mut subset = Subset::none(self.unit_count);
        chosen.add(subset.clone());
        for group in &self.groups {
            subset.insert_all(&group.units);
            chosen.add(subset.clone());
        }
    }

    fn add_flips(&self, places: Option<&[u32]>, chosen: &mut Choices) {
        let count = self.groups.len();
        let places_of = |group: &Group| {
            let places = places?;
            let units = (0..self.unit_count).filter(|unit| group.units.contains(*unit));
            Some(units.map(|unit| places[unit]).collect())
        };
        let replaced = Replaced::of(&Vec::from_iter(self.groups.iter().map_while(places_of)));
        let mut tried = BTreeSet::new();
        for len in chosen.order_of(0..=count) {
            if chosen.is_full() {
                break;
            }
            for one in 0..count {
                for other in one..count {
                    let flipped: u128 = (1 << one) | (1 << other); // one group if they are equal
                    let groups = prefix(len) ^ flipped;
                    if tried.insert(replaced.without(groups)) {
                        self.add_with_garbage(self.subset(groups), chosen);
                    }
                }
            }
            self.add_with_garbage(self.subset(prefix(len)), chosen);
        }
    }

    /// Adds the subset, and its variant in which the new blocks of lost data show garbage.
    fn add_with_garbage(&self, subset: Subset, chosen: &mut Choices) {
        let mut with_garbage = subset.clone();
        for sector in self.groups.iter().flat_map(|group| &group.sectors) {
            if let Some(garbage) = sector.garbage
                && !subset.contains(sector.data)
            {
                with_garbage.insert(garbage);
            }
        }
        let differs = with_garbage != subset;
        chosen.add(subset);
        if differs {
            chosen.add(with_garbage);
        }
    }

    fn add_torn_writes(&self, chosen: &mut Choices) {
        let all = prefix(self.groups.len());
        for (n, group) in self.groups.iter().enumerate() {
            let count = group.sectors.len();
            if count < 2 {
                continue;
            }
            // If the write made the file longer, the next group is the new length. Without it, the
            // sectors might not be part of the file.
            let next_group_if_any = all & (1 << (n + 1));
            let before_and_length = prefix(n) | next_group_if_any;
            for other_groups in [before_and_length, prefix(n), all & !(1 << n)] {
                let others = self.subset(other_groups);
                for cut in 0..count {
                    // The first sectors, the last ones, all but one, only one.
                    let patterns: [&dyn Fn(usize) -> bool; 4] =
                        [&|k| k < cut, &|k| k >= cut, &|k| k != cut, &|k| k == cut];
                    for is_kept in patterns {
                        let kept = (0..count).filter(|k| is_kept(*k));
                        let units = kept.map(|k| group.sectors[k].data);
                        self.add_with_garbage(others.clone().with(units), chosen);
                    }
                }
            }
        }
    }

    fn add_middle_lengths(&self, chosen: &mut Choices) {
        for &(middle_length, groups) in &self.middle_lengths {
            // The last two groups are the data and the length of the operation. If they were merged
            // into a later group, there may be none.
            let without_length = prefix(groups.saturating_sub(1));
            let without_data = prefix(groups.saturating_sub(2));
            for others in [without_length, without_data] {
                self.add_with_garbage(self.subset(others).with([middle_length]), chosen);
            }
        }
    }

    fn add_all_subsets(&self, chosen: &mut Choices) {
        if self.plain.len() <= EXHAUSTIVE_MAX {
            for bits in 0..1u32 << self.plain.len() {
                let kept = (0..self.plain.len()).filter(|n| bits & 1 << n != 0);
                let units = kept.map(|n| self.plain[n]);
                self.add_with_garbage(Subset::none(self.unit_count).with(units), chosen);
            }
        } else if self.groups.len() <= EXHAUSTIVE_MAX {
            for groups in 0..1u128 << self.groups.len() {
                self.add_with_garbage(self.subset(groups), chosen);
            }
        }
    }
}

/// The set of the first `len` groups.
fn prefix(len: usize) -> u128 {
    (1 << len) - 1
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::OpId;

    fn unit(n: u32, part: Part) -> Unit {
        Unit {
            op: OpId { boot: 0, n },
            part,
        }
    }

    /// A create, a write of three new sectors with its length, and a rename.
    fn pending() -> Vec<Unit> {
        let mut units = vec![unit(1, Part::Name)];
        units.extend((0..3).map(|index| unit(2, Part::Sector(index))));
        units.push(unit(2, Part::Size));
        units.extend((0..3).map(|index| unit(2, Part::Garbage(index))));
        units.push(unit(3, Part::Name));
        units
    }

    /// The choices in the text form of `Keep`: `2[0-1]#` is two sectors and the length of write 2.
    fn shown(level: Level) -> Vec<String> {
        let units = pending();
        let mut kept = vec![false; units.len()];
        let choices = choices(&units, None, level, Limits::WIDEST).subsets;
        let choices = choices.into_iter().map(|choice| {
            choice.write(&mut kept);
            let units = units.iter().zip(&kept).filter(|(_, kept)| **kept);
            let keep: crate::disk::Keep = units.map(|(unit, _)| *unit).collect();
            keep.to_string()
        });
        choices.collect()
    }

    #[test]
    fn level_1_is_the_prefixes() {
        let expected = ["none", "1", "1,2[0-2]", "1,2[0-2]#", "1,2[0-2]#,3"];
        assert_eq!(shown(Level::Prefixes), expected);
    }

    #[test]
    fn level_2_has_two_flips_and_garbage() {
        let shown = shown(Level::TwoFlips);
        for expected in ["3", "1,2#,3", "2[0-2]#,3", "1,2#g[0-2],3", "2#", "1,3"] {
            assert!(shown.iter().any(|s| s == expected), "{expected}: {shown:?}");
        }
        // It does not tear writes.
        assert!(!shown.iter().any(|s| s.contains("[0]")), "{shown:?}");
    }

    #[test]
    fn level_3_tears_at_every_sector() {
        let shown = shown(Level::Torn);
        let torn = ["1,2[0]#", "1,2[0-1]#", "1,2[1-2]#", "1,2[0,2]#", "1,2[1]#"];
        for expected in torn {
            assert!(shown.iter().any(|s| s == expected), "{expected}: {shown:?}");
        }
        let with_the_rest = "1,2[0]#,3";
        assert!(shown.iter().any(|s| s == with_the_rest), "{shown:?}");
        let garbage = "1,2[0]#g[1-2]";
        assert!(shown.iter().any(|s| s == garbage), "{shown:?}");
    }

    #[test]
    fn level_4_is_every_subset() {
        let shown = shown(Level::All);
        let without_garbage = shown.iter().filter(|s| !s.contains('g')).count();
        assert_eq!(without_garbage, 1 << 6);
    }

    #[test]
    fn each_level_holds_the_one_below_and_nothing_twice() {
        let levels = [Level::Prefixes, Level::TwoFlips, Level::Torn, Level::All];
        for pair in levels.windows(2) {
            let (less, more) = (shown(pair[0]), shown(pair[1]));
            assert_eq!(less[..], more[..less.len()]);
        }
        let all = shown(Level::All);
        let distinct: BTreeSet<&String> = all.iter().collect();
        assert_eq!(distinct.len(), all.len());
    }

    #[test]
    fn the_extreme_and_the_likely_choices_are_among_those_of_the_level() {
        let units = pending();
        assert_eq!(extreme_choices(&units).len(), 2);
        for level in [Level::Prefixes, Level::TwoFlips, Level::Torn] {
            let all = choices(&units, None, level, Limits::WIDEST).subsets;
            for choice in [extreme_choices(&units), likely_choices(&units, level)].concat() {
                assert!(all.contains(&choice), "level {level}: {choice:?}");
            }
        }
    }

    #[test]
    fn with_nothing_pending_there_is_one_choice() {
        for level in [Level::Prefixes, Level::All] {
            assert_eq!(choices(&[], None, level, Limits::WIDEST).subsets.len(), 1);
        }
    }

    #[test]
    fn hundreds_of_groups_are_a_bounded_number_of_choices() {
        let units: Vec<Unit> = (1..=300).map(|n| unit(n, Part::Name)).collect();
        let merged = choices(&units, None, Level::Prefixes, Limits::WIDEST);
        assert_eq!(merged.subsets.len(), GROUPS_MAX + 1);
        assert!(merged.has_merged_groups);
        let limits = Limits {
            groups: 300,
            ..Limits::WIDEST
        };
        let all = choices(&units, None, Level::Prefixes, limits);
        assert_eq!(all.subsets.len(), 301);
        assert!(!all.has_merged_groups);
    }

    #[test]
    fn a_long_write_may_be_among_the_merged_groups() {
        let write = [Part::Sector(0), Part::PartialSize(0), Part::Size];
        let mut units = write.map(|part| unit(1, part)).to_vec();
        units.extend((2..=5).map(|n| unit(n, Part::Name)));
        let limits = Limits {
            groups: 3,
            ..Limits::WIDEST
        };
        let choices = choices(&units, None, Level::Torn, limits).subsets;
        assert!(choices.iter().any(|kept| kept.contains(1)));
    }
}
