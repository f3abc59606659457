//! A *configuration* is a node of the linearizability search (`search.rs`), not a setting: the
//! operations *placed* in the linear order so far, and the key's value after them.
//!
//! In each *round* of the search, one operation returns. An *open* operation has begun but not
//! returned, and has a small number, its *slot*. An *unknown* one never returns, and may take
//! effect at any later time, or not at all. Unknown ones that do the same form a *group*.

use std::collections::{BTreeMap, BTreeSet};

use super::space::State;

/// A prefix of a linearization. All operations that have returned by the current round are placed,
/// so only the open ones need to be listed.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Config {
    pub state: State,
    /// The open operations that are placed.
    pub placed: Bits,
    /// The subset of `placed` that can't move, because other operations saw their effect. The rest
    /// were placed where they made no difference, and may still move to a later position.
    pub fixed: Bits,
    /// For each group of unknown operations, how many took effect.
    pub spent: BTreeMap<usize, usize>,
    /// How many *spare* writes took effect: unknown writes of values that nothing can tell apart.
    pub spare: usize,
}

impl Config {
    pub fn spent(&self, group: usize) -> usize {
        self.spent.get(&group).copied().unwrap_or(0)
    }

    /// Whether every continuation of `other` is also possible from `self`. That is so if `self` has
    /// used up no more unknown operations, has no more left to place, and can still move as many.
    fn covers(&self, other: &Config) -> bool {
        let spent_no_more = |(&group, &count)| count <= other.spent(group);
        self.state == other.state
            && self.spare <= other.spare
            && other.placed.is_subset(&self.placed)
            && self.fixed.is_subset(&other.fixed)
            && self.spent.iter().all(spent_no_more)
    }
}

/// A set of slots, with a bit for each.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Bits(Vec<u64>);

impl Bits {
    pub fn new(slots: usize) -> Self {
        Bits(vec![0; slots.div_ceil(64)])
    }
    pub fn has(&self, slot: usize) -> bool {
        self.0[slot / 64] >> (slot % 64) & 1 == 1
    }
    pub fn set(&mut self, slot: usize) {
        self.0[slot / 64] |= 1 << (slot % 64);
    }
    pub fn clear(&mut self, slot: usize) {
        self.0[slot / 64] &= !(1 << (slot % 64));
    }
    fn is_subset(&self, other: &Bits) -> bool {
        self.0.iter().zip(&other.0).all(|(a, b)| a & !b == 0)
    }
}

/// A configuration is compared with at most this many others that may cover it: more comparisons
/// cost more than they save. An equal one is always found.
const COMPARED_MAX: usize = 64;

/// The configurations that the search has visited.
#[derive(Debug, Default)]
pub(super) struct Visited(BTreeMap<Point, VisitedAtPoint>);

/// `(round, is_new_round, is_unseen, state)` of a `Node` in `search.rs`. The two flags limit what
/// the search tries next from it. So only configurations at the same point are compared.
pub(super) type Point = (usize, bool, bool, State);

#[derive(Debug, Default)]
struct VisitedAtPoint {
    /// The first [`COMPARED_MAX`] configurations. The `others` are only tested for equality.
    first: Vec<Config>,
    others: BTreeSet<Config>,
}

impl Visited {
    /// Adds a configuration. Returns false if it, or one that covers it, was already visited.
    pub fn add(&mut self, point: Point, config: &Config) -> bool {
        let here = self.0.entry(point).or_default();
        if here.first.iter().any(|first| first.covers(config)) || here.others.contains(config) {
            return false;
        }
        if here.first.len() < COMPARED_MAX {
            // Most points have one configuration, and a long history has millions of points.
            here.first.reserve_exact(usize::from(here.first.is_empty()));
            here.first.push(config.clone());
        } else {
            here.others.insert(config.clone());
        }
        true
    }
}
