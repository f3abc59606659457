//! Follows the state machine's progress from tick to tick.

use std::collections::VecDeque;

use crate::Index;
use crate::config::ELECTION_TICKS;

/// Beyond this many rises, the newest ones are merged.
const RISES_MAX: usize = 1 << 14;
/// A leader keeps its log short (`commands/mod.rs`), so its lag stays small. Commands that keep waiting
/// this long, before the log and in it, show a state machine that can't keep up.
const SATURATED_TICKS: u32 = 3 * ELECTION_TICKS / 4;

#[derive(Default)]
pub(super) struct Pace {
    ticks: u64,
    /// The ticks at which the state machine was applying entries.
    apply_ticks: u64,
    /// Each rise of the commit index that is not applied yet.
    rises: VecDeque<Rise>,
    /// Whether it was applying entries, at each tick of the last election timeout.
    was_applying: VecDeque<bool>,
    slow_ticks: u32,
    /// The applied index at each tick of the last election timeout.
    applied: VecDeque<Index>,
}

struct Rise {
    committed: Index,
    ticks: u64,
    apply_ticks: u64,
}

fn saturating(ticks: u64) -> u32 {
    ticks.try_into().unwrap_or(u32::MAX)
}

impl Pace {
    /// `held_ticks` is how long the commands wait before they are proposed.
    pub fn tick(&mut self, committed: Index, applied: Index, is_applying: bool, held_ticks: u32) {
        self.ticks += 1;
        self.apply_ticks += u64::from(is_applying);
        if (self.rises.back()).is_none_or(|last| last.committed < committed) {
            self.rises.truncate(RISES_MAX);
            self.rises.push_back(Rise {
                committed,
                ticks: self.ticks,
                apply_ticks: self.apply_ticks,
            });
        }
        self.rises
            .drain(..self.rises.partition_point(|rise| rise.committed <= applied));
        let waited = |rise: &Rise| saturating(self.apply_ticks - rise.apply_ticks);
        let waited = self.rises.front().map_or(0, waited);
        // If queries take a quarter of the time, any follower would seem faster than it is.
        self.was_applying.push_front(is_applying);
        self.was_applying.truncate(ELECTION_TICKS as usize);
        let applying_ticks = self.was_applying.iter().filter(|was| **was).count();
        let is_mostly_applying = 4 * applying_ticks >= 3 * ELECTION_TICKS as usize;
        let is_saturated = waited.saturating_add(held_ticks) >= SATURATED_TICKS;
        self.slow_ticks = if is_saturated && is_mostly_applying {
            waited.max(self.slow_ticks.saturating_add(is_applying.into()))
        } else {
            waited
        };
        self.applied.push_front(applied);
        self.applied.truncate(ELECTION_TICKS as usize);
    }

    /// For how long the next entry has been committed.
    pub fn lag_ticks(&self) -> u32 {
        (self.rises.front()).map_or(0, |rise| saturating(self.ticks - rise.ticks))
    }

    /// How long the next entry has waited for `apply`, or else for how long the state machine has
    /// been saturated with entries.
    pub fn slow_ticks(&self) -> u32 {
        self.slow_ticks
    }

    /// What was applied an election timeout ago.
    pub fn applied_earlier(&self) -> Index {
        self.applied.back().copied().unwrap_or_default()
    }
}

#[test]
fn the_lag_is_the_age_of_the_next_entry() {
    let mut pace = Pace::default();
    let lags = [(1, 1), (2, 1), (3, 1), (3, 1), (4, 2), (4, 4)].map(|(committed, applied)| {
        pace.tick(Index(committed), Index(applied), true, 0);
        pace.lag_ticks()
    });
    assert_eq!(lags, [0, 0, 1, 2, 2, 0]);
}

#[test]
fn a_lasting_lag_is_slow_only_if_applying_takes_the_time() {
    // Each entry waits for one election timeout.
    for (applies_every, slow_ticks) in [(1, 99), (2, 9)] {
        let mut pace = Pace::default();
        for tick in 1..=100_u64 {
            let applied = Index(tick.saturating_sub(20));
            pace.tick(
                Index(tick),
                applied,
                tick % applies_every == applies_every - 1,
                0,
            );
        }
        assert_eq!((pace.lag_ticks(), pace.slow_ticks()), (19, slow_ticks));
    }
}

#[test]
fn a_short_lag_is_slow_if_commands_wait_before_the_log() {
    for (held_ticks, is_slow) in [(0, false), (ELECTION_TICKS, true)] {
        let mut pace = Pace::default();
        for tick in 2..100 {
            pace.tick(Index(tick), Index(tick - 2), true, held_ticks);
        }
        assert_eq!(pace.slow_ticks() > 2 * ELECTION_TICKS, is_slow);
    }
}
