//! Follows the state machine's progress from tick to tick.

use std::collections::VecDeque;

use crate::Index;
use crate::config::ELECTION_TICKS;

/// Beyond this many rises, the newest ones are merged.
const RISES_MAX: usize = 1 << 14;

#[derive(Default)]
pub(super) struct Pace {
    ticks: u64,
    /// Each rise of the commit index that is not applied yet, with its tick.
    rises: VecDeque<(Index, u64)>,
    /// The applied index at each tick of the last election timeout.
    applied: VecDeque<Index>,
}

impl Pace {
    pub fn tick(&mut self, committed: Index, applied: Index) {
        self.ticks += 1;
        if self.rises.back().is_none_or(|last| last.0 < committed) {
            self.rises.truncate(RISES_MAX);
            self.rises.push_back((committed, self.ticks));
        }
        self.rises
            .drain(..self.rises.partition_point(|rise| rise.0 <= applied));
        self.applied.push_front(applied);
        self.applied.truncate(ELECTION_TICKS as usize);
    }

    /// For how long the next entry has been committed.
    pub fn lag_ticks(&self) -> u32 {
        let ticks = self.rises.front().map_or(0, |rise| self.ticks - rise.1);
        ticks.try_into().unwrap_or(u32::MAX)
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
        pace.tick(Index(committed), Index(applied));
        pace.lag_ticks()
    });
    assert_eq!(lags, [0, 0, 1, 2, 2, 0]);
}
