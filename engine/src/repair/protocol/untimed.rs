//! The protocol without a clock that counts on, for the model checker: see `raft/untimed.rs`.

use super::Protocol;
use super::gather::SNAPSHOT_TIMEOUTS;

/// In election timeouts: more than any age that the protocol tells apart.
const LONG_AGO_TIMEOUTS: u64 = 8;

impl Protocol {
    /// Once the start is over, sets the clock to a fixed election timeout. Each timer keeps its
    /// distance from the present, except that a snapshot may be fetched at once.
    pub fn forget_time(&mut self) {
        let (old, timeout) = (self.ticks, self.timeout_ticks);
        if old < timeout {
            return;
        }
        let now = LONG_AGO_TIMEOUTS * timeout + old % timeout;
        let shift = |tick: &mut u64| *tick = now + *tick - old;
        (self.ticks, self.is_starting) = (now, false);
        for session in self.sessions.values_mut() {
            session.greet_tick = now + session.greet_tick.saturating_sub(old);
        }
        let gather = &mut self.gather;
        let asked = gather.asked.iter_mut().map(|(_, tick)| tick);
        gather.heard_ticks.values_mut().chain(asked).for_each(shift);
        gather.advanced_tick = now - SNAPSHOT_TIMEOUTS * timeout;
        // It chooses among at most three holders.
        gather.attempts %= 6;
    }
}
