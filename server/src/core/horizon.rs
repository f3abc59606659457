//! Keeps a leader from running away from its followers' state machines. Its successor must apply
//! all that it has proposed before serving anyone, so that backlog is the length of a failover.
//!
//! Each member tells its peers how far it has applied, and for how many more entries it has *room*:
//! those that take it half an election timeout. A leader proposes commands up to the *horizon*, as
//! far as a majority of the voters has room. So a slow minority holds nobody up, and neither does a
//! pause of followers whose commands are quick. Nothing here matters to safety.
//!
//! A majority may be far behind all the same, after a restart or once a quick member has died. The
//! commands then go on at half the speed of that majority, until it has caught up.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use afterimage_engine::rule::Rule;

use super::Core;
use super::admin::Pending;
use super::speed::Speed;
use crate::config::ELECTION_TICKS;
use crate::net::Headway;
use crate::{Index, NodeId};

/// However slow the entries are, the leader has one to apply and one to commit meanwhile.
const ROOM_MIN: u64 = 2;
/// The writes slow down for a successor that is at most so many election timeouts behind.
const SUCCESSOR_TIMEOUTS_MAX: u64 = 5;

#[derive(Default)]
pub(super) struct Horizon {
    /// Of this server's own state machine.
    speed: Speed,
    /// What each peer had applied at the ticks of the last election timeout, oldest first.
    applied: BTreeMap<NodeId, VecDeque<Index>>,
    /// `None` until the first tick.
    index: Option<Index>,
    /// How many commands may be proposed regardless of `index`.
    credit: f64,
}

/// What one member allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Allowance {
    horizon: Index,
    /// The entries that it has applied in the last election timeout.
    advance: u64,
}

impl Allowance {
    const UNLIMITED: Allowance = Allowance {
        horizon: Index(u64::MAX),
        advance: u64::MAX,
    };

    fn of_majority(voters: &mut [Allowance]) -> Allowance {
        if voters.is_empty() {
            return Allowance::UNLIMITED;
        }
        // A majority has at least the value at this place.
        let place = (voters.len() - 1) / 2;
        voters.sort_by_key(|voter| voter.horizon);
        let horizon = voters[place].horizon;
        voters.sort_by_key(|voter| voter.advance);
        let advance = voters[place].advance;
        Allowance { horizon, advance }
    }
}

impl Horizon {
    pub fn count_applied(&mut self, entries: u64, time: Duration) {
        self.speed.add(entries, time);
    }

    /// How many commands may follow this entry now.
    pub fn room_after(&self, last_index: Index) -> usize {
        match self.index {
            Some(horizon) if Rule::ProposalsFollowAMajority.is_kept() => {
                let room = horizon.0.saturating_sub(last_index.0);
                usize::try_from(room.max(self.credit as u64)).unwrap_or(usize::MAX)
            }
            _ => usize::MAX,
        }
    }

    pub fn count_proposed(&mut self, commands: usize) {
        self.credit = (self.credit - commands as f64).max(self.credit.fract());
    }

    fn own_room(&self, time: Duration) -> u64 {
        match self.speed.lately().cost() {
            Duration::ZERO => u64::MAX,
            cost => ROOM_MIN + time.div_duration_f64(cost).ceil() as u64,
        }
    }

    /// Call it once per tick for each peer.
    fn follow(&mut self, peer: NodeId, Headway { applied, room }: Headway) -> Allowance {
        let earlier = self.applied.entry(peer).or_default();
        earlier.push_back(applied);
        if earlier.len() > 1 + ELECTION_TICKS as usize {
            earlier.pop_front();
        }
        Allowance {
            horizon: Index(applied.0.saturating_add(room)),
            advance: applied.0.saturating_sub(earlier[0].0),
        }
    }

    fn allow(&mut self, Allowance { horizon, advance }: Allowance) {
        self.index = Some(horizon);
        let per_tick = advance as f64 / f64::from(2 * ELECTION_TICKS);
        self.credit = self.credit.min(1.0) + per_tick;
    }
}

impl Core {
    /// Call it at each tick.
    pub(super) fn review_horizon(&mut self) {
        self.horizon.speed.tick_unless_idle();
        let room = (self.horizon).own_room(self.shared.config.election_timeout / 2);
        // No pause of the writes would shorten a restore.
        let is_restoring = self.node.is_restoring();
        (self.shared.headways).set_room(if is_restoring { u64::MAX } else { room });

        let voters = self.node.membership().voters.clone();
        self.shared.headways.retain(&voters);
        self.horizon.applied.retain(|id, _| voters.contains(id));
        let (mut allowances, mut for_successor) = (Vec::new(), None);
        for id in voters {
            // `commands/mod.rs` paces this server, and a new process of a peer has told nothing yet.
            let Some(headway) = self.shared.headways.of_peer(id) else {
                allowances.push(Allowance::UNLIMITED);
                continue;
            };
            let allowance = self.horizon.follow(id, headway);
            allowances.push(allowance);
            let behind = (self.node.commit_index().0).saturating_sub(headway.applied.0);
            let is_close = behind < allowance.advance.saturating_mul(SUCCESSOR_TIMEOUTS_MAX);
            if is_close && self.awaits_successor(id) {
                // It may be no faster than the majority, and would then never catch up.
                for_successor = Some(Allowance {
                    horizon: headway.applied,
                    ..allowance
                });
            }
        }
        let mut allowed = Allowance::of_majority(&mut allowances);
        if let Some(successor) = for_successor {
            allowed.horizon = allowed.horizon.min(successor.horizon);
            allowed.advance = allowed.advance.min(successor.advance);
        }
        self.horizon.allow(allowed);
    }

    fn awaits_successor(&self, id: NodeId) -> bool {
        let mut pending = self.pending.iter();
        pending.any(|(pending, _)| matches!(pending, Pending::Successor { to, .. } if *to == id))
    }
}

#[test]
fn the_horizon_is_that_of_the_slowest_member_of_the_quickest_majority() {
    for (horizons, expected) in [
        (&[7][..], 7),
        (&[9, 1], 1),
        (&[9, 1, 5], 5),
        (&[9, 1, 5, 3], 3),
        (&[9, 1, 5, 3, 7], 5),
    ] {
        let mut voters = Vec::from_iter(horizons.iter().map(|&horizon| Allowance {
            horizon: Index(horizon),
            advance: 10 * horizon,
        }));
        let allowed = Allowance::of_majority(&mut voters);
        assert_eq!(
            (allowed.horizon.0, allowed.advance),
            (expected, 10 * expected)
        );
    }
}

#[test]
fn beyond_the_horizon_the_commands_get_half_the_speed_of_the_majority() {
    for (advance, expected) in [(0, 0), (10, 20), (60, 120), (1000, 2000)] {
        let (mut horizon, mut proposed) = (Horizon::default(), 0);
        for _ in 0..4 * ELECTION_TICKS {
            horizon.allow(Allowance {
                horizon: Index(5),
                advance,
            });
            let room = horizon.room_after(Index(9));
            horizon.count_proposed(room);
            proposed += room;
        }
        assert_eq!(proposed, expected);
    }
}
