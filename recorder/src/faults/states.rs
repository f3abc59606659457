//! The few states of the disk that are checked after each fault. They can't be those of a whole
//! search, because there are hundreds of faults.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use afterimage_disk::disk::{Fates, Part, Profile, SimFs};
use afterimage_disk::explain::{CrashSpec, EventEffect};
use afterimage_disk::recording::{Player, prepare};

use crate::recording::{FileId, Op, Recording};
use crate::run::Backend;

const SECTOR: u64 = 512;
const PAGE: u64 = 4096;
/// All subsets of this many pages of a failed sync are lost.
const ALL_SUBSETS_MAX: usize = 4;
/// Of more pages, this many are each lost alone and kept alone.
const SINGLE_PAGES_MAX: usize = 6;

/// What a state lacks of what the program sees.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Loss {
    /// It is the page cache: no power cut is needed.
    Nothing,
    /// Pages that the failed sync did not write. All else has been written back.
    FailedPages,
    /// All that is not durable.
    Unsynced,
}

/// The disk after `at` events.
pub(crate) struct Moment {
    pub at: usize,
    pub acknowledged: usize,
    pub disk: SimFs,
    profile: Profile,
    /// One for each of the disk's pending units.
    pub pending: Vec<EventEffect>,
}

/// Plays a recording up to each of these moments, which must be in order.
pub(crate) fn moments<'a>(
    recording: &'a Recording,
    profile: Profile,
    wanted: impl IntoIterator<Item = usize> + 'a,
) -> io::Result<impl Iterator<Item = io::Result<Moment>> + 'a> {
    let disk = prepare(recording, profile)?.fork();
    let mut player = Player::new(recording, &disk)?;
    disk.record_ops(true);
    // The disk numbers its mutating operations from 1.
    let mut event_of_op = Vec::new();
    let (mut played, mut acknowledged) = (0, 0);
    Ok(wanted.into_iter().map(move |at| {
        let from = std::mem::replace(&mut played, at);
        for (event, recorded) in (from..).zip(&recording.events[from..at]) {
            player.play_event(event)?;
            acknowledged += usize::from(recorded.op.is_print());
            let ops = disk.take_ops().into_iter();
            event_of_op.extend(ops.filter(|op| op.kind.mutates()).map(|_| event));
        }
        // A fork has no open files, so it lacks the effects of deleted ones.
        let disk = disk.fork();
        let predictor = disk.predictor();
        let pending = predictor.units().iter().map(|unit| EventEffect {
            event: event_of_op[unit.op.n as usize - 1],
            part: unit.part,
        });
        Ok(Moment {
            at,
            acknowledged,
            disk,
            profile,
            pending: pending.collect(),
        })
    }))
}

pub(crate) fn moment(recording: &Recording, profile: Profile, at: usize) -> io::Result<Moment> {
    let mut moments = moments(recording, profile, [at])?;
    moments.next().expect("one is wanted")
}

impl Moment {
    /// What this crash leaves at this moment. The profile's rules may keep more than it asks for.
    pub fn after(&self, crash: &CrashSpec) -> SimFs {
        let kept: Vec<bool> = self.pending.iter().map(|one| crash.keeps(*one)).collect();
        let disk = self.disk.fork();
        disk.power_cut_unreported(&Fates::Explicit(self.disk.predictor().keep(&kept)));
        disk
    }

    /// `saved`: events that no crash loses.
    pub(super) fn crashes(
        &self,
        recording: &Recording,
        loss: Loss,
        saved: &BTreeSet<usize>,
    ) -> Vec<CrashSpec> {
        let mut pending = self.pending.clone();
        pending.retain(|effect| !saved.contains(&effect.event));
        let mut crash = CrashSpec::kill(self.profile, self.at);
        match loss {
            Loss::Nothing => (),
            Loss::FailedPages => return self.losing_failed_pages(recording, &pending),
            Loss::Unsynced => crash.lost_events = pending.iter().map(|one| one.event).collect(),
        }
        vec![crash]
    }

    fn losing_failed_pages(
        &self,
        recording: &Recording,
        pending: &[EventEffect],
    ) -> Vec<CrashSpec> {
        let Some((sync, file)) = failed_sync(recording).filter(|(sync, _)| *sync < self.at) else {
            return Vec::new();
        };
        let mut pages: BTreeMap<u64, Vec<EventEffect>> = BTreeMap::new();
        let mut lengths = Vec::new();
        for effect in pending.iter().filter(|effect| effect.event < sync) {
            let op = &recording.events[effect.event].op;
            match (op, effect.part) {
                _ if op.file() != Some(file) => (),
                (Op::Write { offset, .. }, Part::Sector(index)) => {
                    let page = (offset / SECTOR + u64::from(index)) * SECTOR / PAGE;
                    pages.entry(page).or_default().push(*effect);
                }
                (Op::Write { .. }, Part::Size | Part::PartialSize(_)) => lengths.push(*effect),
                _ => (),
            }
        }
        let pages: Vec<Vec<EventEffect>> = pages.into_values().collect();
        let losing = |subset: Vec<usize>| CrashSpec {
            lost: subset
                .into_iter()
                .flat_map(|page| pages[page].clone())
                .collect(),
            ..CrashSpec::kill(self.profile, self.at)
        };
        let mut crashes: Vec<CrashSpec> = subsets(pages.len()).into_iter().map(losing).collect();
        // On xfs and btrfs, appended pages can be lost only together with the length.
        if let Some(mut all) = crashes.first().cloned() {
            all.lost.extend(lengths);
            crashes.insert(1, all);
        }
        crashes
    }
}

/// Subsets of `0..count` that are not empty, the whole first.
fn subsets(count: usize) -> Vec<Vec<usize>> {
    let those = |has: &dyn Fn(usize) -> bool| (0..count).filter(|item| has(*item)).collect();
    if count <= ALL_SUBSETS_MAX {
        let masks = (1..1usize << count).rev();
        return masks
            .map(|mask| those(&|item| mask >> item & 1 == 1))
            .collect();
    }
    let singles = count.min(SINGLE_PAGES_MAX);
    let singles = (0..singles).map(|nth| nth * (count - 1) / (singles - 1));
    let alone = singles.flat_map(|one| [vec![one], those(&|item| item != one)]);
    std::iter::once(those(&|_| true)).chain(alone).collect()
}

/// The event of the first failed sync, and its file.
pub(super) fn failed_sync(recording: &Recording) -> Option<(usize, FileId)> {
    let mut events = recording.events.iter().enumerate();
    events.find_map(|(index, event)| match event.op {
        Op::SyncFailed { file } => Some((index, file)),
        _ => None,
    })
}

/// The stores to a memory map that a failed sync has left out, if a later sync among the first `at`
/// events has succeeded. The program may have stored the same bytes again, which makes the page
/// dirty. LMDB does that when it repeats a transaction. FUSE records such a store, but ptrace only
/// compares the bytes.
pub(super) fn maybe_stored_again(recording: &Recording, at: usize) -> BTreeSet<usize> {
    let failed = failed_sync(recording).filter(|_| Backend::of(recording) == Backend::Ptrace);
    let Some((sync, file)) = failed else {
        return BTreeSet::new();
    };
    let op = |event: usize| &recording.events[event].op;
    let is_sync = |event| match op(event) {
        Op::Sync { file: synced, .. } => *synced == file,
        other => *other == Op::SyncAll,
    };
    let is_store = |event: &usize| op(*event).page().is_some_and(|(of, _)| of == file);
    let end = if (sync..at).any(is_sync) { sync } else { 0 };
    (0..end).filter(is_store).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_pages_are_lost_in_all_subsets_and_many_one_by_one() {
        assert!(subsets(0).is_empty());
        assert_eq!(subsets(2), [vec![0, 1], vec![1], vec![0]]);
        assert_eq!(BTreeSet::from_iter(subsets(4)).len(), 15);
        let many = subsets(100);
        assert_eq!((many.len(), many[0].len()), (13, 100));
        assert!(many.contains(&vec![0]) && many.contains(&vec![99]));
    }
}
