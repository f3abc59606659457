//! A test may have several explorations, and a replay key belongs to one of them. From the second one
//! on, a key therefore ends with a word such as `exploration=2`.

use std::cell::Cell;

use super::REPLAY;

const WORD: &str = "exploration=";

thread_local! {
    /// The test harness gives each test a thread of its own.
    static BEGUN: Cell<u32> = const { Cell::new(0) };
}

/// The number of an exploration among those of its test, from 1.
#[derive(Clone, Copy)]
pub(super) struct Position(u32);

impl Position {
    pub fn next() -> Self {
        BEGUN.set(BEGUN.get() + 1);
        Position(BEGUN.get())
    }

    pub fn add_to(self, key: String) -> String {
        match self.0 {
            1 => key,
            nth => format!("{key} {WORD}{nth}").trim_start().to_owned(),
        }
    }

    /// The key that this exploration must replay, without its position. The other explorations of the
    /// test run as they would without a key, since the test may need their results to get any further.
    pub fn requested_key(self) -> Option<String> {
        let key = std::env::var(REPLAY).ok()?;
        let Some((rest, nth)) = key.split_once(WORD) else {
            return Some(key);
        };
        match nth.trim().parse::<u32>() {
            Ok(nth @ 1..) => (nth == self.0).then(|| rest.trim().to_owned()),
            _ => panic!("{REPLAY}={key}: {nth:?} is not the number of an exploration"),
        }
    }
}
