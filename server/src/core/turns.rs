//! Shares the state machine's time equally among the kinds of work that wait for it, by start-time
//! fair queueing. A kind that was idle has saved up nothing.

use std::time::Duration;

use afterimage_engine::rule::Rule;

/// What the state machine does for one loan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Turn {
    /// The node's work: entries, snapshots, and the reads that wait for an entry.
    Log,
    Reads,
    StaleReads,
}

#[derive(Default)]
pub struct Turns {
    /// By `Turn`.
    used: [Duration; 3],
}

impl Turns {
    /// The kind that has had the least time, among those that have work.
    pub fn choose(&mut self, has_work: impl Fn(Turn) -> bool) -> Option<Turn> {
        let all = [Turn::Log, Turn::Reads, Turn::StaleReads];
        let mut due = all.into_iter().filter(|turn| has_work(*turn));
        if !Rule::CallsShareTheMachine.is_kept() {
            return due.next_back();
        }
        let turn = due.min_by_key(|turn| self.used[*turn as usize])?;
        let start = self.used[turn as usize];
        self.used = self.used.map(|used| used.max(start));
        Some(turn)
    }

    pub fn charge(&mut self, turn: Turn, time: Duration) {
        // A coarse clock may show no time at all.
        self.used[turn as usize] += time.max(Duration::from_micros(1));
    }
}

#[test]
fn a_slow_call_is_made_up_for_and_idle_time_is_not() {
    let mut turns = Turns::default();
    let mut take = |due: &[Turn]| {
        let turn = turns.choose(|turn| due.contains(&turn)).unwrap();
        let ms = if turn == Turn::Log { 1 } else { 10 };
        turns.charge(turn, Duration::from_millis(ms));
        turn
    };
    for _ in 0..100 {
        take(&[Turn::StaleReads]);
    }
    let both = [Turn::Log, Turn::StaleReads];
    let before_read = |_| (0..).position(|_| take(&both) != Turn::Log);
    assert_eq!([(); 3].map(before_read), [11, 10, 10].map(Some));
}
