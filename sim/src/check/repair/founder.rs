//! A founder whose disk went back to when it was the only voter leads alone if no peer is in reach.
//! That is outside the fault model, but one promise remains: once its peers are back, it neither
//! follows them nor answers with the state that it has built alone.

use afterimage_engine::NodeId;
use afterimage_engine::node::Reply;

use super::{RepairCheck, RepairFact};
use crate::check::{ClusterModel, Fact, Observation};
use crate::member::Claim;
use crate::trace::TraceEvent;

#[derive(Debug, Clone, Copy)]
pub(crate) struct LoneFounder {
    pub id: NodeId,
    /// The founder has finished a handshake with a peer that remembers more.
    has_met_peer: bool,
    /// The first thing that it has done instead of stopping.
    pub offence: Option<&'static str>,
}

impl LoneFounder {
    pub(super) fn new(id: NodeId) -> Self {
        LoneFounder {
            id,
            has_met_peer: false,
            offence: None,
        }
    }
}

impl RepairCheck {
    pub(super) fn watch_founder(&mut self, seen: Observation, model: &ClusterModel) {
        let Some(mut founder) = self.lone_founder.filter(|it| it.offence.is_none()) else {
            return;
        };
        match seen {
            Observation::Record(record) => {
                if let TraceEvent::Sent(sent) = &record.event
                    && sent.from == founder.id
                    && matches!(sent.claim, Claim::Accepts(..))
                {
                    founder.offence = Some("follows its peers");
                }
            }
            // A server that has left before the copy was made has nothing to tell the founder.
            Observation::Repair(to, &RepairFact::Takes { from, word, .. })
                if from == founder.id && self.is_current(from, word) =>
            {
                founder.has_met_peer |= model.is_member(to) || self.is_witness(to, from);
            }
            Observation::Fact(id, Fact::Replies(_, Reply::Done(_)), _)
                if id == founder.id && founder.has_met_peer =>
            {
                founder.offence = Some("answers a client after it has met its peers");
            }
            _ => {}
        }
        self.lone_founder = Some(founder);
    }
}
