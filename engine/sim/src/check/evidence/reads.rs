//! What a leader needs to answer a read (Raft thesis, 6.4).

use std::collections::BTreeMap;

use afterimage_engine::node::{Reply, Request, RequestKind};
use afterimage_engine::raft::Message;
use afterimage_engine::{Event, Index, Membership, NodeId, Term};
use afterimage_sim::check::model::is_majority;
use afterimage_sim::verdict::RuleId::ReadEvidence;

use super::{Context, Judged};

#[derive(Default, Clone)]
pub(super) struct Reads {
    /// By client and sequence number: the number of unanswered attempts, and all attempts since the
    /// first of them. A reply does not say which one it answers.
    waiting: BTreeMap<(u64, u64), (usize, Vec<Attempt>)>,
    /// The number of the newest message that it has taken from each member, in each term.
    heard: BTreeMap<(Term, NodeId), u64>,
    /// The same for any message that its sender has sent without doubting its votes.
    trusted: BTreeMap<NodeId, u64>,
    /// The last term in which it has committed as a leader.
    committed_in: Option<Term>,
    applied: Index,
}

/// How things stood when a read arrived.
#[derive(Clone)]
struct Attempt {
    leader_term: Option<Term>,
    /// The number of messages that had been sent.
    messages: u64,
    committed: Index,
    /// Each that the member has used since.
    memberships: Vec<Membership>,
}

impl Reads {
    pub fn starts_from(&mut self, snapshot: Index) {
        self.applied = self.applied.max(snapshot);
    }

    pub fn hears(&mut self, message: &Message, number: u64) {
        let newest = self.heard.entry((message.term, message.from)).or_default();
        *newest = number.max(*newest);
    }

    pub fn trusts(&mut self, from: NodeId, number: u64) {
        let newest = self.trusted.entry(from).or_default();
        *newest = number.max(*newest);
    }

    pub fn event(&mut self, event: &Event, cx: Context) {
        match event {
            Event::Applied { entry } => self.applied = entry.index,
            Event::Restored { last_index, .. } => self.applied = *last_index,
            Event::Committed { .. } => {
                self.committed_in = self.committed_in.max(cx.node.leader_term);
            }
            Event::MembershipChanged { membership, .. } => {
                for attempt in self.waiting.values_mut().flat_map(|(_, attempts)| attempts) {
                    attempt.memberships.push(membership.clone());
                }
            }
            _ => {}
        }
    }

    pub fn takes(&mut self, request: &Request, messages: u64, cx: Context) {
        if request.kind == RequestKind::Query {
            let id = (request.client, request.sequence);
            let (unanswered, attempts) = self.waiting.entry(id).or_default();
            *unanswered += 1;
            attempts.push(Attempt {
                leader_term: cx.node.leader_term,
                messages,
                committed: cx.model.committed.last(),
                memberships: Vec::from_iter(cx.node.membership.iter().map(|(_, it)| it.clone())),
            });
        }
    }

    pub fn replies(&mut self, id: (u64, u64), reply: &Reply, cx: Context) -> Judged {
        let Some((unanswered, attempts)) = self.waiting.remove(&id) else {
            return Ok(());
        };
        let judged = attempts.iter().map(|attempt| self.may_answer(attempt, cx));
        if let (Reply::Done(_), Some(Err(why))) = (reply, judged.reduce(Result::or)) {
            let (client, sequence) = id;
            return Err((
                ReadEvidence,
                format!("answers the read c{client}#{sequence}, {why}"),
            ));
        }
        if unanswered > 1 {
            self.waiting.insert(id, (unanswered - 1, attempts));
        }
        Ok(())
    }

    fn may_answer(&self, attempt: &Attempt, cx: Context) -> Result<(), &'static str> {
        let Some(term) = attempt.leader_term else {
            return Err("which it did not get as a leader");
        };
        let confirms = |id| {
            id == cx.id
                || self.heard.get(&(term, id)).min(self.trusted.get(&id)) > Some(&attempt.messages)
        };
        if !attempt
            .memberships
            .iter()
            .any(|it| is_majority(it, confirms))
        {
            Err("and no majority has confirmed its term since that read arrived")
        } else if self.committed_in < Some(term) {
            Err("and has committed no entry of its term")
        } else if self.applied < attempt.committed {
            Err("and has not applied all that was committed when that read arrived")
        } else {
            Ok(())
        }
    }
}
