//! What a member needs to campaign, to vote and to lead (Raft thesis, 3.4, 3.6.1, 3.10 and 9.6).

use std::collections::{BTreeMap, BTreeSet};

use afterimage_engine::raft::{Body, Message};
use afterimage_engine::repair::Position;
use afterimage_engine::{Event, NodeId, Role, Term};
use afterimage_sim::verdict::RuleId::{ElectionEvidence, VoteEvidence};

use super::{Context, Judged};

#[derive(Default, Clone)]
pub(super) struct Elections {
    /// Where each candidate has said that its log ends.
    requests: BTreeMap<(Term, NodeId), Position>,
    pre_votes: BTreeSet<(Term, NodeId)>,
    votes: BTreeSet<(Term, NodeId)>,
    /// The term whose leader has handed over to it.
    handover: Option<Term>,
    /// The oldest log of the candidates that have asked for its pre-vote, and so count it as a voter,
    /// since it last learned of a leader.
    oldest_asker: Option<Position>,
    /// The term in which it last campaigned, and where its log ended then.
    candidacy: Option<(Term, Position)>,
}

fn log_end(cx: Context) -> Option<Position> {
    let store = &cx.node.store;
    let index = store.last_index().max(store.snapshot_index());
    Some(Position::new(store.term(index)?, index))
}

impl Elections {
    pub fn takes(&mut self, message: &Message) {
        let key = (message.term, message.from);
        match message.body {
            Body::Vote {
                last_index,
                last_term,
                ..
            } => {
                self.requests
                    .insert(key, Position::new(last_term, last_index));
            }
            Body::PreVote {
                last_index,
                last_term,
            } => {
                let end = Position::new(last_term, last_index);
                self.oldest_asker = Some(self.oldest_asker.map_or(end, |it| it.min(end)));
            }
            Body::PreVoteReply { granted: true } => _ = self.pre_votes.insert(key),
            Body::VoteReply { granted: true } => _ = self.votes.insert(key),
            Body::TimeoutNow => self.handover = self.handover.max(Some(message.term)),
            _ => {}
        }
    }

    pub fn sends(&self, message: &Message) -> Judged {
        if let Body::Vote {
            last_index,
            last_term,
            ..
        } = message.body
            && let Some((_, end)) = self.candidacy.filter(|(term, _)| *term == message.term)
            && let said = Position::new(last_term, last_index)
            && said > end
        {
            let does = format!("asks for votes with a log up to {said}, and has one up to {end}");
            return Err((VoteEvidence, does));
        }
        Ok(())
    }

    pub fn event(&mut self, event: &Event, cx: Context) -> Judged {
        match *event {
            Event::Voted { term, candidate } if candidate == cx.id => self.campaigns(term, cx),
            Event::Voted { term, candidate } => self.votes_for(term, candidate, cx),
            Event::RoleChanged {
                term,
                role: Role::Leader,
                ..
            } if !cx.has_majority(|voter| self.votes.contains(&(term, voter))) => {
                let does = format!("leads in term {term} before a majority has told it its votes");
                Err((ElectionEvidence, does))
            }
            // A leader that is known only from its handover has already left.
            Event::RoleChanged {
                term,
                leader: Some(_),
                ..
            } if self.handover != Some(term) => {
                self.oldest_asker = None;
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn campaigns(&mut self, term: Term, cx: Context) -> Judged {
        self.candidacy = log_end(cx).map(|end| (term, end));
        let membership = cx.node.membership.as_ref();
        let is_older = |theirs| log_end(cx).is_some_and(|own| theirs < own);
        let is_in_the_way = self.oldest_asker.is_some_and(is_older);
        if !is_in_the_way && membership.is_some_and(|(_, it)| it.learners.contains(&cx.id)) {
            let does =
                format!("campaigns in term {term} as a learner whose log stops no candidate");
            return Err((ElectionEvidence, does));
        }
        let is_asked = self.handover.is_some_and(|asked| asked.next() == term);
        if is_asked || cx.has_majority(|voter| self.pre_votes.contains(&(term, voter))) {
            return Ok(());
        }
        let does =
            format!("campaigns in term {term} without a handover or a majority of pre-votes");
        Err((ElectionEvidence, does))
    }

    fn votes_for(&self, term: Term, candidate: NodeId, cx: Context) -> Judged {
        let does = |rest: String| format!("votes for n{candidate} in term {term}, {rest}");
        match (self.requests.get(&(term, candidate)), log_end(cx)) {
            (None, _) => Err((
                ElectionEvidence,
                does("which has not asked for that".to_owned()),
            )),
            (Some(&theirs), Some(own)) if theirs < own => Err((
                VoteEvidence,
                does(format!(
                    "whose log ends with {theirs}, and its own with {own}"
                )),
            )),
            _ => Ok(()),
        }
    }
}
