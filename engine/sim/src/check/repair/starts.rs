//! Any peer may know of a rollback, so a member that starts must hear each, or give it time.

use std::collections::BTreeSet;

use afterimage_engine::repair::Doubt;
use afterimage_engine::{Index, Membership, NodeId};
use afterimage_sim::check::ClusterModel;
use afterimage_sim::verdict::RuleId;

use super::{Judged, RepairCheck, breaks};

/// A set of servers that each message can carry cheaply.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Servers(u64);

impl Servers {
    pub fn of(members: &Membership) -> Self {
        let ids = members.voters.iter().chain(&members.learners);
        Servers(ids.fold(0, |bits, id| bits | 1 << id.0))
    }

    pub fn keep_only(&mut self, members: &Membership) {
        self.0 &= Servers::of(members).0;
    }

    fn ids(self) -> impl Iterator<Item = NodeId> {
        (0..u64::BITS.into())
            .filter(move |id| self.0 >> id & 1 == 1)
            .map(NodeId)
    }
}

/// What has reached an incarnation that has taken at most hellos.
#[derive(Clone, Default)]
pub(super) struct Start {
    pub greeted_by: BTreeSet<NodeId>,
    /// The members by the logs of those peers.
    named: Servers,
}

impl Start {
    pub fn is_told_of(&mut self, members: Servers) {
        self.named.0 |= members.0;
    }
}

impl RepairCheck {
    /// `joins`: it was a founder, and is no longer told the first members.
    pub(super) fn has_waited(
        &mut self,
        id: NodeId,
        from: NodeId,
        joins: bool,
        model: &ClusterModel,
    ) -> Judged {
        let member = self.members.entry(id).or_default();
        let is_early = member.telling.ticks < self.timeout_ticks;
        let needs_witness = is_early && member.doubt != Some(Doubt::Votes);
        let Some(start) = member.start.as_ref().filter(|_| needs_witness) else {
            return Ok(());
        };
        let known = known_members(id, joins, model);
        let own = known.map(Servers::of).unwrap_or_default();
        let is_unheard = |it: &NodeId| *it != id && *it != from && !start.greeted_by.contains(it);
        let knows_its_place =
            known.is_some_and(|it| it.voters.contains(&id)) && own.ids().any(|it| it != id);
        let too_early = match own.ids().chain(start.named.ids()).find(is_unheard) {
            Some(peer) => format!("before it has heard n{peer}, or waited for an election timeout"),
            None if knows_its_place => return Ok(()),
            None => {
                "in its first election timeout, and can't know whom it has yet to hear".to_owned()
            }
        };
        breaks(
            RuleId::StartAwaitsPeers,
            format!("it takes the word of n{from} {too_early}"),
        )
    }
}

/// The members by the server's own log. One that `joins` is not told the first members.
pub(crate) fn known_members(id: NodeId, joins: bool, model: &ClusterModel) -> Option<&Membership> {
    let (at, members) = model.node(id).membership.as_ref()?;
    (!joins || *at > Index(0)).then_some(members)
}
