//! What one search may do. A search with everything would never end, so each has a subject.

use super::damage::Damage;
use super::step::{Budget, Cost};
use crate::ids::NodeId;
use crate::membership::Membership;

#[derive(Clone, Copy)]
pub(super) struct Bounds {
    /// The first ones are voters, the next ones learners, and the rest wait to be added.
    pub members: u64,
    pub voters: u64,
    pub learners: u64,
    /// The steps before the search, as a counterexample prints them.
    pub opening: &'static [&'static str],
    /// The most steps after those.
    pub steps: usize,
    pub limits: &'static [(Cost, u8)],
    /// A large search has these too.
    pub more: &'static [(Cost, u8)],
    pub more_steps: usize,
    pub is_large: bool,
    /// Whose disks suffer what.
    pub victims: &'static [u64],
    pub damages: fn(Damage) -> bool,
    /// The search goes on outside the fault model, with the properties that hold there too.
    pub has_late_witnesses: bool,
    /// A stated limit: `member` may have the last copy of the nonce of entries that were set aside.
    pub spares_last_nonce: bool,
    /// Envelopes name their sender's members. Without that, a search tests the wait for unknown peers alone.
    pub names_members: bool,
    /// A founder that keeps all committed entries. The outlooks of the others are checked against it.
    pub survivor: Option<u64>,
}

/// Three voters, of which the first has been elected.
pub(super) const THREE: Bounds = Bounds {
    members: 3,
    voters: 3,
    learners: 0,
    opening: &["1 campaigns [1 2 3]"],
    steps: 2,
    limits: &[],
    more: &[],
    more_steps: 1,
    is_large: false,
    victims: &[],
    damages: |_| true,
    has_late_witnesses: false,
    spares_last_nonce: false,
    names_members: true,
    survivor: None,
};

impl Bounds {
    pub fn steps_max(&self) -> usize {
        self.steps + if self.is_large { self.more_steps } else { 0 }
    }

    pub fn budget(&self) -> Budget {
        let more = if self.is_large { self.more } else { &[] };
        Budget::default().plus(self.limits).plus(more)
    }

    /// Whether the member's stamps carry its promises. Peers need those of an intact member only if
    /// they have lost their term or accept a loss. Otherwise they would multiply the states. Those of
    /// a victim also tell a deposed leader that a later term has repaired the victim.
    pub fn is_remembered(&self, id: NodeId) -> bool {
        let may_lose_term = [Damage::Vote, Damage::MemberFile].map(self.damages);
        self.victims.contains(&id.0)
            || self.budget().allows(Some(Cost::Consents))
            || (may_lose_term.contains(&true) && !self.victims.is_empty())
    }

    pub fn first_membership(&self, id: NodeId) -> Membership {
        let last = self.voters + self.learners;
        if id.0 > last {
            return Membership::default();
        }
        Membership {
            voters: (1..=self.voters).map(NodeId).collect(),
            learners: (self.voters + 1..=last).map(NodeId).collect(),
        }
    }
}
