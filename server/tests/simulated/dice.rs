//! The random stream of the nemesis. madsim's own also orders the tasks, so any change to the server
//! changes all that it draws. With this one, a regression seed keeps its faults.

use std::cell::Cell;
use std::ops::Range;
use std::time::Duration;

thread_local! {
    /// Each run has a thread of its own.
    static STATE: Cell<u64> = const { Cell::new(0) };
}

/// Call this first in a run.
pub fn seed() {
    STATE.set(crate::world::draw(0..u64::MAX));
}

/// SplitMix64.
pub fn draw(range: Range<u64>) -> u64 {
    let mut bits = STATE.get().wrapping_add(0x9e37_79b9_7f4a_7c15);
    STATE.set(bits);
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    range.start + (bits ^ (bits >> 31)) % (range.end - range.start)
}

pub fn pick<T: Clone>(choices: &[T]) -> T {
    choices[draw(0..choices.len() as u64) as usize].clone()
}

pub async fn sleep_ms(range: Range<u64>) {
    madsim::time::sleep(Duration::from_millis(draw(range))).await;
}
