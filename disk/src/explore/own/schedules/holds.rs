//! Ranks the places at which to hold back a thread while all others go on.
//!
//! That shows what a thread takes for granted between two of its steps, such as that a version which it
//! is about to read still exists. A large store has too many such places to try each.

use std::collections::BTreeMap;

use crate::explore::own::launcher::{Access, SwitchPoint};

/// The number of values of a `penalty`.
pub(super) const PENALTIES: u64 = 8;
/// Up to this many of a thread's points, two compare-and-swaps of one word count as a lock and its release.
const SHORT_SPAN: usize = 32;

/// One for each point, and 0 for the likeliest places of a bug.
pub(super) fn penalties(points: &[SwitchPoint]) -> Vec<u64> {
    let mut visits = BTreeMap::<(u32, u64), u32>::new();
    for point in points {
        *visits.entry((point.thread, point.context)).or_default() += 1;
    }
    let penalty = |(point, holds_lock): (&SwitchPoint, bool)| {
        // Behind a lock that the thread holds, the others would not get far.
        let blocks_others = u64::from(holds_lock);
        // What a thread does only once is mostly its start or its end.
        let is_rare = u64::from(visits[&(point.thread, point.context)] == 1);
        // Its other atomics are mostly counters, and lead up to a lock or a call.
        let is_minor = u64::from(!point.is_call() && point.access != Access::Locks);
        4 * blocks_others + 2 * is_minor + is_rare
    };
    points
        .iter()
        .zip(lock_holding(points))
        .map(penalty)
        .collect()
}

/// Whether the thread seems to hold a lock at each point: it is between a compare-and-swap and its own
/// next change of that word. Counters and lists use that instruction too, so a very long span is no lock.
fn lock_holding(points: &[SwitchPoint]) -> Vec<bool> {
    let mut totals = BTreeMap::<u32, usize>::new();
    let own_numbers = Vec::from_iter(points.iter().map(|point| {
        let total = totals.entry(point.thread).or_default();
        std::mem::replace(total, *total + 1)
    }));
    let mut taken = BTreeMap::<(u32, u64), usize>::new();
    let mut changes = vec![0_i32; points.len()];
    for (at, point) in points.iter().enumerate() {
        let span_max = match point.access {
            Access::Locks => SHORT_SPAN,
            Access::Writes => SHORT_SPAN.max(totals[&point.thread] / 2),
            _ => continue,
        };
        let start = taken.remove(&(point.thread, point.address));
        if let Some(start) = start.filter(|start| own_numbers[at] - own_numbers[*start] <= span_max)
        {
            (changes[start], changes[at]) = (1, -1);
        } else if point.access == Access::Locks {
            taken.insert((point.thread, point.address), at);
        }
    }
    let mut held = BTreeMap::<u32, i32>::new();
    let holds_lock = |(point, change): (&SwitchPoint, i32)| {
        let count = held.entry(point.thread).or_default();
        std::mem::replace(count, *count + change) > 0
    };
    points.iter().zip(changes).map(holds_lock).collect()
}

#[test]
fn a_lock_is_held_up_to_its_release_and_a_lone_swap_is_none() {
    use Access::*;
    let run = [
        (1, Locks, 9, false),
        (1, Locks, 1, false),
        (2, Calls, 0, false),
        (1, Calls, 0, true),
        (1, Writes, 1, true),
        (1, Calls, 0, false),
    ];
    let points = run.map(|(thread, access, address, _)| SwitchPoint {
        thread,
        access,
        address,
        ..Default::default()
    });
    assert_eq!(lock_holding(&points), run.map(|point| point.3));
}
