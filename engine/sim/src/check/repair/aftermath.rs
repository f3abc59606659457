//! What must hold after a run has left the fault model, or an operator has accepted a loss.

use std::collections::BTreeMap;

use afterimage_engine::{Error, NodeId};
use afterimage_sim::fault_model::UnnoticedLoss;
use afterimage_sim::report::Finding;
use afterimage_sim::verdict::RuleId;

use super::{Act, RepairCheck};

/// What a running member says of forks at the end of a run, and whom it can meet.
pub(crate) struct ForkView {
    pub id: NodeId,
    pub voters: usize,
    /// The peers that it names as being of another history.
    pub named: Vec<NodeId>,
    /// The peers that it reaches both ways, where one of the two lists the other.
    pub met: BTreeMap<NodeId, MetPeer>,
}

pub(crate) struct MetPeer {
    pub incarnation: u64,
    /// It is meant to run.
    pub is_active: bool,
}

impl RepairCheck {
    /// A member must name exactly the peers of another history, and must stop if those outnumber it.
    /// Returns what the member does instead.
    pub fn ignored_fork(&self, own: &ForkView) -> Option<String> {
        let active = own.met.iter().filter(|(_, peer)| peer.is_active);
        let mut others = Vec::from_iter(active.map(|(id, _)| *id));
        // A member that was just replaced may have taken the entries of the fork a moment ago.
        others.retain(|peer| self.is_well_known(own.id) && self.is_well_known(*peer));
        others.retain(|peer| self.forks.have_forked(own.id, *peer));
        if let Some(peer) = others.iter().find(|peer| !own.named.contains(peer)) {
            return Some(format!("has not noticed that n{peer} has another history"));
        }
        let is_friend = |id: &&NodeId| {
            own.met.get(id).is_some_and(|peer| {
                self.is_well_known(**id) && !self.is_opponent(own.id, **id, peer.incarnation)
            })
        };
        if let Some(peer) = own.named.iter().find(is_friend) {
            return Some(format!(
                "still ignores n{peer}, which has no other history now"
            ));
        }
        (2 * others.len() > own.voters)
            .then(|| format!("still runs, although {others:?} have another history"))
    }
}

impl Act {
    /// The violation of a member that `does` something to join the histories which this act has forked.
    pub fn offence(&self, id: NodeId, does: &str) -> Finding {
        let (rule, since) = if (id, self.cause) == (self.member, UnnoticedLoss::FounderAlone) {
            (
                RuleId::LoneFounderStops,
                "has led alone after its disk went back, and ",
            )
        } else {
            (RuleId::ForksStayApart, "")
        };
        Finding::of_node(id, rule, format!("n{id} {since}{does}; {}", self.what))
    }
}

/// Each member of a cluster that waits must take the operator's consent.
pub(crate) fn check_consent<T>(id: NodeId, accepted: Result<T, Error>) -> Option<Finding> {
    let detail = format!("n{id} does not accept the loss: {}", accepted.err()?);
    Some(Finding::new(RuleId::LossAccepted, detail))
}
