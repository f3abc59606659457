//! Pruning for the linearizability search (`search.rs`), by looking at the remaining operations.
//! For example, 1 must not be overwritten if a later read returns 1 and nothing writes it again.
//!
//! Terms from `problem.rs` and `config.rs`: in each *round* one operation returns; until then it is
//! *open*. An *unknown* operation never returns. A *state* is a numbered value, and `OTHER` any
//! value that no later operation distinguishes. A `Config` says which open operations (by *slot*)
//! are *placed* in the order, and which of those are *fixed* because others saw their effect. A
//! placed read is done. A placed write that is not fixed can still move, and take effect later.
//!
//! Unknown operations with the same action form a *group*. Its `since` has one item for each, and
//! `spent` counts those that took effect. `live[round]`: the groups that have begun and matter.
//!
//! There are two modes. Without appends (`Needs::Values`), each state has a `Need`: the rounds of
//! the operations that must see it (`seen`), produce it (`made`) or must not see it (`avoided`).
//! With appends (`Needs::Prefixes`), a value only grows until a *put* (`Action::Write`) resets it.

use super::config::Config;
use super::problem::{Action, Need, Needs, Prefixes, Problem, Required};
use super::space::{OTHER, State};

impl Problem {
    /// Whether it could make a difference to another operation if this action took effect now.
    pub fn may_matter(&self, action: &Action, config: &Config, round: usize) -> bool {
        if let Needs::Prefixes(_) = self.needs {
            // `as_of` gives `OTHER` once no remaining read begins with this value.
            return match action {
                Action::Write(to) => self.space.as_of(*to, round) != OTHER,
                _ => true,
            };
        }
        let wanted = |state: State| {
            self.need(state)
                .is_some_and(|need| need.wanted_until > round)
        };
        action.produces().is_some_and(wanted) || self.may_have_to_change(config, round)
    }

    /// Whether a failed compare-and-set may need the state to change. To fail, it must not find its
    /// expected value, which is the current state or one that could arise in this round.
    fn may_have_to_change(&self, config: &Config, round: usize) -> bool {
        let avoided = |state: State| {
            self.need(state)
                .is_some_and(|need| count_from(&need.avoided, round) > 0)
        };
        let open = self.open_in(round).map(|operation| &operation.action);
        let groups = &self.live[round];
        let unknown = groups.iter().map(|group| &self.unknown[*group].action);
        let mut reachable = open.chain(unknown).filter_map(Action::produces);
        avoided(config.state) || reachable.any(avoided)
    }

    /// Whether only open reads still have to see `value`. Then a write of it and those reads can go
    /// directly before any other write, where no other operation notices them.
    pub fn only_open_reads_need(&self, value: State, config: &Config, round: usize) -> bool {
        let Some(need) = self.need(value) else {
            return false;
        };
        // Before `source_until`, an unknown compare-and-set can turn `value` into a wanted state.
        // And a failed one may need any value but the one that it expected.
        if need.source_until > round || self.last_failed_cas.is_some_and(|last| last >= round) {
            return false;
        }
        let waiting = self.count_open(round, |action, slot| {
            *action == Action::Read(value) && !config.placed.has(slot)
        });
        waiting > 0 && waiting == self.left_to_see(value, need, config, round)
    }

    /// Whether an operation still has to see `state`, although no operation can produce it again.
    pub fn is_lost(&self, state: State, config: &Config, round: usize) -> bool {
        let Some(need) = self.need(state) else {
            return false;
        };
        state != config.state
            && self.left_to_see(state, need, config, round) > 0
            && !self.can_be_produced(state, need, config, round)
    }

    /// How many operations still have to see `state`.
    fn left_to_see(&self, state: State, need: &Need, config: &Config, round: usize) -> usize {
        let placed = self.count_open(round, |action, slot| {
            action.sees() == Some(state) && config.placed.has(slot)
        });
        count_from(&need.seen, round) - placed
    }

    /// Whether an operation is left that can produce `state`.
    fn can_be_produced(&self, state: State, need: &Need, config: &Config, round: usize) -> bool {
        let used = self.count_open(round, |action, slot| {
            action.produces() == Some(state) && config.fixed.has(slot)
        });
        count_from(&need.made, round) > used
            || need
                .unknown
                .iter()
                .any(|group| self.unknown[*group].since.len() > config.spent(*group))
    }

    /// Counts the open operations for whose action and slot `which` holds.
    fn count_open(&self, round: usize, mut which: impl FnMut(&Action, usize) -> bool) -> usize {
        self.open_in(round)
            .filter(|operation| which(&operation.action, operation.slot))
            .count()
    }

    /// For histories with appends: whether a remaining read has become impossible. For example, the
    /// value is "a", a read must see "bc", and no put is left that could replace "a".
    pub fn is_dead_end(&self, config: &Config, round: usize) -> bool {
        let Needs::Prefixes(prefixes) = &self.needs else {
            return false;
        };
        if self.can_put(prefixes, config, round) {
            return false;
        }
        // A state's range covers the values that begin with it, numbered depth-first in a trie.
        // With "a" = 1, "ab" = 2 and "b" = 3, the range of "a" is `1..3`. `OTHER` has no range.
        let extensions = prefixes.ranges.get(config.state as usize);
        let continues_value = |start: u32| extensions.is_some_and(|range| range.contains(&start));
        // The lowest and highest number that later reads see: if both are in range, all are.
        let later = prefixes.later[round];
        if later.is_some_and(|(first, last)| !continues_value(first) || !continues_value(last)) {
            return true;
        }
        let mismatched_reads = self.count_open(round, |action, slot| match action {
            Action::Read(state) => {
                !config.placed.has(slot) && !continues_value(prefixes.ranges[*state as usize].start)
            }
            _ => false,
        });
        mismatched_reads > 0
    }

    /// Whether a put is left: an open one, one that begins later, or an unknown one that matters.
    fn can_put(&self, prefixes: &Prefixes, config: &Config, round: usize) -> bool {
        let open = self.count_open(round, |action, slot| {
            action.is_write() && !config.fixed.has(slot)
        });
        open > 0
            || prefixes.last_put.is_some_and(|begins| begins > round)
            || self.unknown.iter().enumerate().any(|(group, unknown)| {
                let live = match unknown.action {
                    Action::Write(to) => self.space.as_of(to, round) != OTHER,
                    _ => false,
                };
                live && unknown.since.len() > config.spent(group)
            })
    }

    /// Whether a compare-and-set or an append could come next, and make use of the current value.
    pub fn can_be_built_on(&self, config: &Config, round: usize) -> bool {
        let builds_on_it = |action: &Action| {
            let to = self.apply(action, config.state, round);
            match action {
                Action::Cas(..) => to.is_some_and(|to| to != config.state),
                // An append that no operation will see needs nothing before it.
                Action::Append(_) => to.is_some_and(|to| to != config.state && to != OTHER),
                Action::Read(_) | Action::FailedCas(_) | Action::Write(_) => false,
            }
        };
        let is_next = |open: &Required| !config.fixed.has(open.slot) && builds_on_it(&open.action);
        self.open_in(round).any(is_next)
            || self.live[round].iter().any(|group| {
                builds_on_it(&self.unknown[*group].action) && self.available(*group, config, round)
            })
    }

    /// Whether an unknown operation of this group has begun and has not taken effect yet.
    pub fn available(&self, group: usize, config: &Config, round: usize) -> bool {
        self.unknown[group].begun(round) > config.spent(group)
    }

    /// What the state is still needed for. `None` for [`OTHER`], and in a history with appends.
    fn need(&self, state: State) -> Option<&Need> {
        match &self.needs {
            Needs::Values(needs) => needs.get(state as usize),
            Needs::Prefixes(_) => None,
        }
    }
}

/// How many of these sorted rounds are not before `round`.
fn count_from(rounds: &[usize], round: usize) -> usize {
    rounds.len() - rounds.partition_point(|r| *r < round)
}
