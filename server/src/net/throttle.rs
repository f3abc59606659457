//! Limits the warnings that others can cause by connecting, so that they can't flood the log.

use std::collections::BTreeMap;

/// In each period, at most this many warnings have the same reason, and this many any reason.
const SAME_MAX: u32 = 3;
const TOTAL_MAX: u32 = 30;

#[derive(Debug, Default)]
pub struct Throttle {
    logged: BTreeMap<String, u32>,
    suppressed: u64,
}

impl Throttle {
    /// Whether to log a warning for this reason.
    pub fn allows(&mut self, reason: &str) -> bool {
        let same = self.logged.get(reason).copied().unwrap_or(0);
        let is_allowed = same < SAME_MAX && self.logged.values().sum::<u32>() < TOTAL_MAX;
        if is_allowed {
            self.logged.insert(reason.to_owned(), same + 1);
        } else {
            self.suppressed += 1;
        }
        is_allowed
    }

    /// Begins a new period. Returns how many warnings the last one has suppressed.
    pub fn end_period(&mut self) -> u64 {
        std::mem::take(self).suppressed
    }
}
