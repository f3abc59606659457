//! Random streams for the nemesis and the workload. madsim's own also orders the tasks, so any change
//! to a run changes all that it draws. With these, a seed keeps its faults and its commands.

use std::cell::RefCell;
use std::ops::Range;
use std::time::Duration;

/// The random numbers for one command or query. They depend only on the seed and on
/// [`Dice::number`], so a command stays the same while shrinking leaves out others.
#[derive(Debug)]
pub struct Dice {
    state: u64,
    number: u64,
}

impl Dice {
    pub(super) fn new(stream: Stream, number: u64) -> Self {
        let mut dice = Dice {
            state: madsim::runtime::Handle::current().seed(),
            number,
        };
        for part in [stream as u64, number] {
            dice.state = dice.draw(0..u64::MAX) ^ part;
        }
        dice
    }

    /// How many commands, or queries, the run has drawn before. It makes values unique.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// A number in the range, which must not be empty.
    #[track_caller]
    pub fn draw(&mut self, range: Range<u64>) -> u64 {
        assert!(!range.is_empty(), "there is nothing to draw from");
        // SplitMix64.
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut bits = self.state;
        bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        range.start + (bits ^ (bits >> 31)) % (range.end - range.start)
    }

    /// One of the choices, which must not be empty.
    #[track_caller]
    pub fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.draw(0..choices.len() as u64) as usize].clone()
    }
}

#[derive(Clone, Copy)]
pub enum Stream {
    Commands,
    Queries,
    Pieces,
    Episodes,
}

thread_local! {
    /// Each run has a thread of its own. A scripted run does not call `seed`, and draws from this.
    static NEMESIS: RefCell<Dice> = RefCell::new(Dice::new(Stream::Episodes, 0));
}

/// Call this first in a run.
pub fn seed() {
    let state = super::world::draw(0..u64::MAX);
    NEMESIS.set(Dice { state, number: 0 });
}

/// What follows no longer depends on how much was drawn before.
pub fn begin_episode(number: u64) {
    NEMESIS.set(Dice::new(Stream::Episodes, number));
}

pub fn draw(range: Range<u64>) -> u64 {
    NEMESIS.with_borrow_mut(|dice| dice.draw(range))
}

pub fn pick<T: Clone>(choices: &[T]) -> T {
    NEMESIS.with_borrow_mut(|dice| dice.pick(choices))
}

pub async fn sleep_ms(range: Range<u64>) {
    madsim::time::sleep(Duration::from_millis(draw(range))).await;
}
