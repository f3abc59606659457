//! Decides for how long a leader keeps its log for a member that gets a snapshot. If the entries
//! after the snapshot were purged meanwhile, the member would need the next one, without an end.
//! But a member that gets nowhere must not make the log grow without an end either.

use crate::defensive::defensive;
use crate::ids::Index;

/// The election timeouts after which a member must have got further.
const PATIENCE_TIMEOUTS: u64 = 10;

/// From the start of a snapshot's transfer until the member keeps up.
#[derive(Debug)]
#[cfg_attr(test, derive(Clone, Hash))]
pub(super) struct CatchUp {
    began_tick: u64,
    advanced_tick: u64,
    /// The furthest offset that it has asked for. A member whose disk is full starts again and again.
    offset: u64,
    /// How many entries it was behind at `advanced_tick`, once it has the snapshot.
    lag: Option<u64>,
}

impl CatchUp {
    pub(super) fn new(tick: u64) -> Self {
        CatchUp {
            began_tick: tick,
            advanced_tick: tick,
            offset: 0,
            lag: None,
        }
    }

    /// Returns whether that is further than ever.
    pub(super) fn wants(&mut self, offset: u64, tick: u64) -> bool {
        let is_further = offset > self.offset;
        if is_further {
            (self.offset, self.advanced_tick) = (offset, tick);
        }
        is_further
    }

    /// The member has the snapshot, and now gets entries.
    pub(super) fn replicates(&mut self, match_index: Index, last_index: Index, tick: u64) {
        let lag = last_index - match_index;
        defensive!(
            "catch-up-falls-behind",
            self.lag.is_some_and(|least| lag > least)
        );
        if self.lag.is_none_or(|least| lag < least) {
            (self.lag, self.advanced_tick) = (Some(lag), tick);
        }
    }

    /// A large snapshot takes long to sync and to load, so the patience grows with the time that
    /// the member has been advancing.
    pub(super) fn is_hopeless(&self, tick: u64, election_ticks: u32) -> bool {
        let advancing_ticks = self.advanced_tick - self.began_tick;
        tick - self.advanced_tick > PATIENCE_TIMEOUTS * u64::from(election_ticks) + advancing_ticks
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_offset_or_a_smaller_lag_is_progress() {
        let mut catch_up = CatchUp::new(0);
        catch_up.wants(500, 20);
        catch_up.wants(100, 90);
        catch_up.wants(500, 100);
        assert!(!catch_up.is_hopeless(140, 10) && catch_up.is_hopeless(141, 10));
        catch_up.replicates(Index(10), Index(50), 130);
        catch_up.replicates(Index(40), Index(90), 300);
        assert!(!catch_up.is_hopeless(360, 10) && catch_up.is_hopeless(361, 10));
    }
}
