//! The states of a crash point if a recording has several disks: the power fails on all at once,
//! and on each alone. The others then keep everything, as after a kill.
//!
//! The states of one disk are possible when all fail, too. But a level would not reach most of
//! them: keeping another disk's later changes counts as one exception for each.

use std::collections::BTreeSet;

use super::states::{Choices, Pending, SinceLast};

/// What `choose` gives for all that is pending, and then for each disk's part of it.
pub(super) fn on_each_disk(
    pending: &Pending<'_>,
    since_last: SinceLast,
    choose: impl Fn(&Pending<'_>, SinceLast) -> Choices,
) -> Choices {
    let mut all = choose(pending, since_last);
    let Pending { units, effects, .. } = *pending;
    let disk_of = |index: usize| pending.events.disk_of(effects[index].event);
    let disks: BTreeSet<_> = (0..units.len()).map(disk_of).collect();
    if disks.len() < 2 {
        return all;
    }
    let all_kept = pending.losing(|_| false);
    for disk in disks {
        let (own, others): (Vec<usize>, Vec<usize>) =
            (0..units.len()).partition(|index| disk_of(*index) == disk);
        let places = pending.places_of(&own);
        let alone = Pending {
            places: places.as_deref(),
            units: &Vec::from_iter(own.iter().map(|index| units[*index])),
            effects: &Vec::from_iter(own.iter().map(|index| effects[*index])),
            ..*pending
        };
        // A change that another disk keeps makes each state of this one new, as a sync does.
        let is_new = |index: &usize| effects[*index].event >= since_last.first_event;
        let mut since_last = since_last;
        since_last.has_sync |= others.iter().any(is_new);
        let Choices { choices, cap } = choose(&alone, since_last);
        all.cap = all.cap.max(cap);
        all.choices.extend(choices.iter().map(|choice| {
            let mut kept = all_kept.clone();
            for (index, is_kept) in own.iter().zip(choice) {
                kept[*index] = *is_kept;
            }
            kept
        }));
    }
    all
}
