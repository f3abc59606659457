//! Finds the switch points of a run at which another thread could get in the way.

use std::collections::{BTreeMap, BTreeSet};

use crate::explore::own::launcher::{Access, SwitchPoint};

/// The likeliest place of a bug comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Conflict {
    /// The thread takes a lock while it holds another, and a second thread takes both in reverse.
    LockOrder,
    /// A real thread is off its CPU for longest during a sync.
    Sync,
    Call,
    /// Another thread uses the word later.
    Ahead,
    /// The other threads have used the word before, or the thread only releases it as a lock.
    Behind,
    /// No other thread uses the word, or none writes it.
    None,
}

impl Conflict {
    /// Whether a switch here can change what another thread finds.
    pub fn is_likely(self) -> bool {
        !matches!(self, Conflict::Behind | Conflict::None)
    }
}

/// A compare-and-swap that is not a lock is never released, so only the latest ones count as held.
const HELD_MAX: usize = 8;

/// The threads that use a word, and those that write it, with a bit for each.
#[derive(Clone, Copy, Default)]
struct Users {
    all: u64,
    writers: u64,
}

impl Users {
    fn collide_with(self, point: &SwitchPoint) -> bool {
        let rivals = if point.access == Access::Reads {
            self.writers
        } else {
            self.all
        };
        rivals & !point.thread_bit() != 0
    }
}

pub(super) fn of(points: &[SwitchPoint]) -> Vec<Conflict> {
    let mut conflicts = Vec::from_iter(points.iter().map(|it| match it.access {
        Access::Syncs => Conflict::Sync,
        Access::Calls => Conflict::Call,
        _ => Conflict::Ahead,
    }));
    let mut words = BTreeMap::<u64, Users>::new();
    let atomics = || points.iter().enumerate().filter(|(_, it)| !it.is_call());
    for (at, point) in atomics().rev() {
        let later = words.entry(point.address).or_default();
        if !later.collide_with(point) {
            conflicts[at] = Conflict::Behind;
        }
        later.all |= point.thread_bit();
        if point.access != Access::Reads {
            later.writers |= point.thread_bit();
        }
    }
    let (mut held, mut nested) = (BTreeMap::<u32, Vec<u64>>::new(), Vec::new());
    for (at, point) in atomics() {
        if !words[&point.address].collide_with(point) {
            conflicts[at] = Conflict::None;
        } else if point.access != Access::Reads {
            let held = held.entry(point.thread).or_default();
            if held.contains(&point.address) {
                held.retain(|it| *it != point.address);
                conflicts[at] = Conflict::Behind;
            } else if point.access == Access::Locks {
                nested.extend(
                    held.iter()
                        .map(|outer| (at, (*outer, point.address, point.thread))),
                );
                held.truncate(HELD_MAX - 1);
                held.insert(0, point.address);
            }
        }
    }
    let orders = BTreeSet::from_iter(nested.iter().map(|(_, order)| *order));
    for (at, (outer, inner, thread)) in nested {
        if (orders.range((inner, outer, 0)..=(inner, outer, u32::MAX))).any(|it| it.2 != thread) {
            conflicts[at] = Conflict::LockOrder;
        }
    }
    conflicts
}

#[test]
fn only_shared_words_conflict_and_reversed_locks_stand_out() {
    use {Access::*, Conflict::*};
    let run = [
        (1, Reads, 7, None),
        (1, Writes, 8, None),
        (1, Locks, 1, Ahead),
        (1, Locks, 2, LockOrder),
        (1, Writes, 2, Behind),
        (1, Writes, 1, Behind),
        (1, Locks, 2, Ahead),
        (1, Writes, 2, Behind),
        (1, Calls, 0, Call),
        (2, Reads, 7, None),
        (2, Locks, 2, Behind),
        (2, Locks, 1, LockOrder),
    ];
    let points = run.map(|(thread, access, address, _)| SwitchPoint {
        thread,
        access,
        address,
        ..Default::default()
    });
    assert_eq!(of(&points), run.map(|it| it.3));
}
