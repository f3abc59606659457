//! The settings with which one member of a Raft cluster starts.

use crate::error::{Error, Result};
use crate::ids::NodeId;
use crate::membership::Membership;

/// The settings of one member. Times are in ticks: calls of `Raft::tick`.
#[derive(Debug, Clone)]
#[cfg_attr(test, derive(Hash))]
pub struct Config {
    pub id: NodeId,
    /// The initial members, unless the snapshot or the log has a membership. Empty for a server
    /// that joins later: it learns the members from a leader. The order does not matter, but a
    /// voter must not be listed twice, or as a learner too. Pass the same value at each start: it counts
    /// again if a leader replaces the only change in the log.
    pub membership: Membership,
    /// An election starts after `election_ticks .. 2 * election_ticks` without a leader.
    pub election_ticks: u32,
    pub heartbeat_ticks: u32,
    /// The most data in one `Append`, in bytes (but at least one entry).
    pub append_bytes_max: usize,
    /// The most unanswered `Append` messages to one follower.
    pub inflight_max: usize,
}

/// A cluster of one member, as a starting point.
impl Default for Config {
    fn default() -> Self {
        Config {
            id: NodeId(1),
            membership: Membership::of([NodeId(1)]),
            election_ticks: 10,
            heartbeat_ticks: 2,
            append_bytes_max: 1 << 20,
            inflight_max: 16,
        }
    }
}

impl Config {
    pub(super) fn validate(&self) -> Result<()> {
        let misuse = if self.heartbeat_ticks == 0 {
            "heartbeat_ticks must not be 0"
        } else if self.election_ticks <= self.heartbeat_ticks {
            "election_ticks must be above heartbeat_ticks"
        } else if self.inflight_max == 0 {
            "inflight_max must not be 0"
        } else {
            return Ok(());
        };
        Err(Error::Misuse(misuse))
    }

    /// Refuses a membership in which someone would have a vote that it should not have.
    pub(super) fn validate_membership(&self) -> Result<()> {
        let Membership { voters, learners } = &self.membership;
        let is_repeated = |(index, id)| voters[..index].contains(id);
        let misuse = if voters.iter().enumerate().any(is_repeated) {
            "the configured membership lists a voter twice"
        } else if voters.iter().any(|id| learners.contains(id)) {
            "the configured membership lists a member as a voter and as a learner"
        } else {
            return Ok(());
        };
        Err(Error::Misuse(misuse))
    }
}
