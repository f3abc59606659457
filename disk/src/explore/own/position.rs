//! A test may have several explorations, and a replay key belongs to one of them. If earlier ones have
//! passed, the key therefore ends with a word such as `after-passes=1`.
//!
//! Earlier failures are not counted. Only a test that expects them goes on, and it may compare their keys.

use std::cell::Cell;

use super::REPLAY;

const WORD: &str = "after-passes=";

thread_local! {
    /// The test harness gives each test a thread of its own.
    static PASSES: Cell<u32> = const { Cell::new(0) };
}

/// The number of explorations that the test has passed before this one.
#[derive(Clone, Copy)]
pub(super) struct Position(u32);

impl Position {
    pub fn current() -> Self {
        Position(PASSES.get())
    }

    pub fn count_pass(self) {
        PASSES.set(self.0 + 1);
    }

    pub fn add_to(self, key: String) -> String {
        match self.0 {
            0 => key,
            passes => format!("{key} {WORD}{passes}").trim_start().to_owned(),
        }
    }

    /// The key that this exploration must replay, without its position. Earlier explorations run as they
    /// would without a key, since the test may need their results to get any further.
    pub fn requested_key(self) -> Option<String> {
        let key = std::env::var(REPLAY).ok()?;
        let Some((rest, passes)) = key.split_once(WORD) else {
            return Some(key);
        };
        let Ok(passes) = passes.trim().parse::<u32>() else {
            panic!("{REPLAY}={key}: {passes:?} is not a number of explorations");
        };
        (passes == self.0).then(|| rest.trim().to_owned())
    }
}
