//! Lists the few crashes that are tried before all others. A check that restarts a server takes a
//! second, so a search may get no further than these.
//!
//! A *probe* is a moment with one or two ways to lose data there. The first probes lose everything,
//! or all writes, after an acknowledgement. The others follow the first and the last occurrence of
//! whatever is new: a call stack, a kind of operation, a file. The program's start-up, which is all
//! that comes before the first acknowledgement, is left to the passes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::rc::Rc;

use super::Options;
use super::checker::StateChecker;
use super::crash::EventEffect;
use super::disks::on_each_disk;
use super::events::{Events, SECTOR};
use super::states::{Choices, Pending, SinceLast, sectors, without};
use super::timeline::Predictor;
use crate::recording::Op;

/// So many acknowledgements are probed before anything else, and so many in all.
const FIRST_ACKNOWLEDGEMENTS: usize = 6;
const ACKNOWLEDGEMENTS_MAX: usize = 32;
/// The most events that are probed because their file is new. A program may have thousands.
const FILES_MAX: usize = 32;
/// The most kinds of events that are probed. Each probe holds a copy of the disk.
const KINDS_MAX: usize = 64;
/// The most places in a write that are considered for its tear.
const TEARS_MAX: usize = 32;

/// What a probe loses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Damage {
    /// All that is unsynced.
    Everything,
    /// All unsynced writes, while the directory entries persist. A journal commits long before data
    /// is written back, so this is the commonest result of a real power cut.
    Writes,
    /// The beginning or the end of the latest write.
    TornAppend,
    TornInPlace,
    /// All that is unsynced, except for the latest event.
    Earlier,
    /// Nothing, as in a kill.
    Nothing,
}

#[derive(Clone)]
pub(super) struct Probe {
    pub damage: Damage,
    /// The moments that follow the same kind of event, in order.
    pub series: Rc<[usize]>,
    pub index: usize,
}

impl Probe {
    pub fn at(&self) -> usize {
        self.series[self.index]
    }

    /// The states of a probe at the predictor's moment.
    pub fn choices(&self, events: &Events<'_>, predictor: &mut Predictor) -> Choices {
        let pending = Pending::of(events, predictor);
        let (latest, indexes) = pending.latest_events().next().unwrap_or_default();
        let lost_before = match self.damage {
            Damage::Nothing => 0,
            Damage::Earlier => latest,
            Damage::Everything | Damage::Writes => usize::MAX,
            Damage::TornAppend | Damage::TornInPlace => {
                let (all_kept, sectors) =
                    (pending.losing(|_| false), sectors(pending.units, &indexes));
                let choices = tears(predictor, &all_kept, &sectors);
                return Choices { choices, cap: None };
            }
        };
        let is_lost = |EventEffect { event, .. }: EventEffect| {
            let is_write = matches!(events.op(event), Op::Write { .. });
            event < lost_before && (is_write || self.damage != Damage::Writes)
        };
        on_each_disk(&pending, SinceLast::default(), |pending, _| Choices {
            choices: vec![pending.losing(|index| is_lost(pending.effects[index]))],
            cap: None,
        })
    }
}

/// An event with all that are like it.
type Occurrence = (Rc<[usize]>, usize);

/// The moments right after an acknowledgement.
pub(super) fn acknowledged_moments(events: &Events<'_>, checker: &dyn StateChecker) -> Vec<usize> {
    let (mut printed, mut before) = (0, checker.acknowledged(0, 0));
    let mut moments = Vec::new();
    for (at, event) in (1..).zip(&events.recording().events) {
        printed += usize::from(event.op.is_print());
        let acknowledged = checker.acknowledged(at, printed);
        if std::mem::replace(&mut before, acknowledged) != acknowledged {
            moments.extend((at..=events.len()).find(|at| !events.is_within_write_back(*at)));
        }
    }
    moments.dedup();
    moments
}

/// The probes from the first of the `acknowledged` moments on, the most promising first.
pub(super) fn probes(
    events: &Events<'_>,
    mut acknowledged: Vec<usize>,
    options: &Options,
) -> Vec<Probe> {
    let start = options.safe_events.max(*acknowledged.first().unwrap_or(&0));
    acknowledged.retain(|at| *at >= start);
    let end = events.len();
    if acknowledged.is_empty() && start <= end {
        acknowledged.push(end);
    }
    let series: Rc<[usize]> = acknowledged.into();
    let acknowledged: Vec<Occurrence> = spread(series.len())
        .take(ACKNOWLEDGEMENTS_MAX)
        .map(|index| (series.clone(), index))
        .collect();
    let (first, more) = acknowledged.split_at(acknowledged.len().min(FIRST_ACKNOWLEDGEMENTS));
    let [firsts, files, lasts] = new_events(events, start);
    // A kill or a torn write that fails changes what a lost write means, so they come first.
    let others = [Damage::Nothing, Damage::TornAppend, Damage::Earlier];
    let order: [(&[Occurrence], &[Damage]); _] = [
        (first, &[Damage::Everything]),
        (first, &[Damage::Writes]),
        (&firsts, &[Damage::TornInPlace]),
        (&files, &[Damage::TornInPlace]),
        (&firsts, &others),
        (more, &[Damage::Everything]),
        (&lasts, &[Damage::TornInPlace]),
        (&lasts, &others),
        (&files, &others),
    ];
    let mut probes = Vec::new();
    for (occurrences, damages) in order {
        for (series, index) in occurrences {
            let at = series[*index];
            let applies = |damage: &&Damage| match damage {
                _ if !options.shard.has(at) => false,
                Damage::TornAppend => can_tear(events.op(at - 1)) && !events.step(at - 1).in_place,
                Damage::TornInPlace => can_tear(events.op(at - 1)) && events.step(at - 1).in_place,
                _ => true,
            };
            probes.extend(damages.iter().filter(applies).map(|&damage| Probe {
                damage,
                series: series.clone(),
                index: *index,
            }));
        }
    }
    probes
}

fn can_tear(op: &Op) -> bool {
    match op {
        Op::Write { offset, data, .. } => offset % SECTOR + data.len() as u64 > SECTOR,
        _ => false,
    }
}

/// Of the changes that lead to the moments from `start` on: the first of each kind, the first
/// of a kind on each further file, and the last of each kind.
fn new_events(events: &Events<'_>, start: usize) -> [Vec<Occurrence>; 3] {
    let mut kinds: BTreeMap<_, Vec<usize>> = BTreeMap::new();
    for at in start.max(1)..=events.len() {
        let (event, step) = (&events.recording().events[at - 1], events.step(at - 1));
        let changes_nothing = matches!(
            event.op,
            Op::Print { .. }
                | Op::Sync { .. }
                | Op::SyncDir { .. }
                | Op::SyncRange { .. }
                | Op::SyncAll
        );
        if !changes_nothing && !events.is_within_write_back(at) {
            let kind = (step.shape, event.stack, step.in_place, can_tear(&event.op));
            kinds.entry(kind).or_default().push(at);
        }
    }
    // One call stack of each kind of operation comes before a second one of any.
    let mut kinds: Vec<_> = kinds.into_iter().collect();
    kinds.sort_by_key(|(_, moments)| moments[0]);
    let mut stacks: BTreeMap<_, usize> = BTreeMap::new();
    let mut ranked = Vec::new();
    for ((shape, _, in_place, can_tear), moments) in kinds {
        let count = stacks.entry((shape, in_place, can_tear)).or_default();
        *count += 1;
        ranked.push((*count, Rc::<[usize]>::from(moments)));
    }
    ranked.sort_by_key(|(count, _)| *count);
    let (mut firsts, mut files, mut lasts) = (Vec::new(), Vec::new(), Vec::new());
    for (_, series) in ranked.into_iter().take(KINDS_MAX) {
        let mut paths = BTreeSet::new();
        let indexes = 0..series.len();
        let new = indexes.filter(|index| paths.insert(&events.step(series[*index] - 1).path));
        let further = new.enumerate().skip(1).take(FILES_MAX);
        files.extend(further.map(|(rank, index)| (rank, (series.clone(), index))));
        lasts.extend((series.len() > 1).then(|| (series.clone(), series.len() - 1)));
        firsts.push((series, 0));
    }
    files.sort_by_key(|(rank, _)| *rank);
    let files = files.into_iter().take(FILES_MAX).map(|(_, file)| file);
    [firsts, files.collect(), lasts]
}

/// One choice that loses the end of these sectors, and one that loses their beginning. A page that
/// is written again changes in few places, and only a tear between them leaves a new state.
fn tears(predictor: &mut Predictor, all_kept: &[bool], sectors: &[usize]) -> Vec<Vec<bool>> {
    let losing = |lost: &[usize]| without(all_kept, lost);
    let whole = [all_kept, &losing(sectors)].map(|kept| predictor.disk.hash(kept));
    let places = (1..sectors.len()).step_by(sectors.len().div_ceil(TEARS_MAX).max(1));
    let (ends, beginnings) = places
        .map(|place| (losing(&sectors[place..]), losing(&sectors[..place])))
        .unzip();
    let middle = |mut torn: Vec<Vec<bool>>| {
        torn.retain(|kept| !whole.contains(&predictor.disk.hash(kept)));
        let middle = torn.len() / 2;
        torn.into_iter().nth(middle)
    };
    [ends, beginnings].into_iter().filter_map(middle).collect()
}

/// All indexes below `count`: the last, the first, and then the middle of each gap.
fn spread(count: usize) -> impl Iterator<Item = usize> {
    let last = count.checked_sub(1);
    let ends = last.into_iter().chain((count > 1).then_some(0));
    let mut gaps: VecDeque<Range<usize>> = last.map(|last| 1..last).into_iter().collect();
    ends.chain(std::iter::from_fn(move || {
        let gap = std::iter::from_fn(|| gaps.pop_front()).find(|gap| !gap.is_empty())?;
        let middle = usize::midpoint(gap.start, gap.end - 1);
        gaps.extend([gap.start..middle, middle + 1..gap.end]);
        Some(middle)
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spread_bisects_and_leaves_nothing_out() {
        assert_eq!(Vec::from_iter(spread(9)), [8, 0, 4, 2, 6, 1, 3, 5, 7]);
        for count in 0..40 {
            let mut all = Vec::from_iter(spread(count));
            all.sort_unstable();
            assert_eq!(all, Vec::from_iter(0..count));
        }
    }
}
