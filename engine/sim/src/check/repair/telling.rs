//! A peer can notice a rollback only if it has heard from the member since. Raft's followers do not
//! talk to each other, so without this check the leader would be the only witness, and the loss of
//! any number of entries would be excused while it is away.

use std::collections::{BTreeMap, BTreeSet};

use afterimage_engine::{Index, Membership, NodeId};
use afterimage_sim::verdict::RuleId;

use super::{Judged, breaks};

/// How long a member may keep its acknowledgements from a voter.
const UNTOLD_TIMEOUTS_MAX: u64 = 3;

/// Of one incarnation. Its ticks measure the time, because its clock may be slow.
#[derive(Clone, Default)]
pub(super) struct Telling {
    pub ticks: u64,
    /// The first entry that it has appended since it last acknowledged a new one. Entries that it
    /// had at its start, it may have announced before any leader asked.
    appended: Option<Index>,
    /// Who has got a message since that append, which may have carried the news already.
    told: BTreeSet<NodeId>,
    /// For each voter, the tick of the first acknowledgement after the last message to it.
    untold_since: BTreeMap<NodeId, u64>,
}

impl Telling {
    pub fn appends(&mut self, index: Index) {
        if self.appended.is_none() {
            self.appended = Some(index);
            self.told.clear();
        }
    }

    pub fn changes_role(&mut self) {
        self.appended = None;
    }

    /// A server that its own log has removed owes nobody a message. If it was added again, no commit
    /// can count on it before it has that entry.
    pub fn is_removed(&mut self) {
        self.untold_since.clear();
    }

    pub fn sends_to(&mut self, id: NodeId) {
        self.told.insert(id);
        self.untold_since.remove(&id);
    }

    pub fn accepts(
        &mut self,
        accepted: Index,
        own: NodeId,
        members: &Membership,
        timeout_ticks: u64,
    ) -> Judged {
        if self.appended.take_if(|first| *first <= accepted).is_none() {
            return Ok(());
        }
        let voters = &members.voters;
        self.untold_since.retain(|id, _| voters.contains(id));
        for id in voters
            .iter()
            .filter(|id| **id != own && !self.told.contains(id))
        {
            let since = *self.untold_since.entry(*id).or_insert(self.ticks);
            if self.ticks - since > UNTOLD_TIMEOUTS_MAX * timeout_ticks {
                return breaks(
                    RuleId::PeersTold,
                    format!(
                        "it has not told n{id} of its acknowledgements for {UNTOLD_TIMEOUTS_MAX} \
                     election timeouts, so n{id} would not notice a rollback"
                    ),
                );
            }
        }
        Ok(())
    }
}
