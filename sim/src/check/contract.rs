//! Checks what a member promises its clients besides the answers `Done`: each request gets an answer,
//! and one that is refused has no effect.
//!
//! A client repeats a request under one sequence number, so a reply does not say which *attempt* it
//! answers. Attempts and replies are therefore counted.

use std::collections::BTreeMap;

use afterimage_host::{Index, NodeId, Reply, Term};

use super::{Checked, Checker, ClusterModel, Fact, Observation};
use crate::model::kv::{Operation, answered_value};
use crate::model::trace::{Record, TraceEvent};
use crate::model::{Finding, RuleId};

/// The client and the sequence number.
type RequestId = (u64, u64);

#[derive(Default, Clone)]
pub(super) struct Contract {
    /// The attempts that the running processes have not answered yet.
    unanswered: BTreeMap<(NodeId, RequestId), u32>,
    puts: BTreeMap<RequestId, Put>,
    by_value: BTreeMap<u64, RequestId>,
    leaders: BTreeMap<Term, NodeId>,
}

#[derive(Default, Clone)]
struct Put {
    /// For each member that it has reached, the attempts that were not refused.
    open: BTreeMap<NodeId, u32>,
    /// An answer has shown its effect.
    is_effective: bool,
    /// The leader that appended the entry which had that effect, if it is known.
    author: Option<NodeId>,
}

impl Checker for Contract {
    #[inline(always)]
    fn observe(&mut self, seen: Observation, model: &ClusterModel) -> Checked {
        match seen {
            Observation::Record(Record {
                node: Some(id),
                event,
                ..
            }) => {
                if let TraceEvent::Boot { .. } = event {
                    self.unanswered.retain(|(node, _), _| node != id);
                }
                if let Some(term) = event.leads() {
                    self.leaders.insert(term, *id);
                }
                Ok(())
            }
            Observation::Fact(id, fact, _) => self.fact(id, fact, model),
            _ => Ok(()),
        }
    }
}

impl Contract {
    #[inline]
    fn fact(&mut self, id: NodeId, fact: Fact, model: &ClusterModel) -> Checked {
        match fact {
            Fact::TakesSnapshot(..) | Fact::OpensOn(_) | Fact::FileIsDamaged(..) => Ok(()),
            Fact::Request(request) => {
                let request_id = (request.client, request.sequence);
                *self.unanswered.entry((id, request_id)).or_default() += 1;
                if let Some(Operation::Put { value, .. }) = Operation::of(request) {
                    self.by_value.insert(value, request_id);
                    let put = self.puts.entry(request_id).or_default();
                    *put.open.entry(id).or_default() += 1;
                }
                Ok(())
            }
            Fact::Replies(request_id, reply) => {
                if let Some(left @ 2..) = self.unanswered.remove(&(id, request_id)) {
                    self.unanswered.insert((id, request_id), left - 1);
                }
                self.check_reply(id, request_id, reply, model)
            }
        }
    }

    fn check_reply(
        &mut self,
        id: NodeId,
        request_id: RequestId,
        reply: &Reply,
        model: &ClusterModel,
    ) -> Checked {
        let (version, value) = answered_value(reply);
        let read = value.and_then(|value| self.by_value.get(&value));
        let request_id = *read.unwrap_or(&request_id);
        let Some(put) = self.puts.get_mut(&request_id) else {
            return Ok(());
        };
        match reply {
            Reply::Unknown => {}
            Reply::NotLeader { .. } => {
                if let Some(open) = put.open.get_mut(&id) {
                    *open = open.saturating_sub(1);
                }
            }
            Reply::Done(_) => {
                let entry = version.and_then(|index| model.committed.get(Index(index)));
                let author = entry.and_then(|it| self.leaders.get(&it.entry.term));
                (put.is_effective, put.author) = (true, author.copied());
            }
        }
        // A leader that no attempt has reached got the put from another member.
        let author = put.author.filter(|author| put.open.contains_key(author));
        let mut sources = put
            .open
            .iter()
            .filter(|(id, _)| author.is_none_or(|it| it == **id));
        if put.is_effective && sources.all(|(_, open)| *open == 0) {
            let by = author.map_or("each time".to_owned(), |id| {
                format!("by n{id}, which appended it")
            });
            let (client, sequence) = request_id;
            let detail = format!(
                "the put c{client}#{sequence} has taken effect, although it was refused {by}"
            );
            return Err(Box::new(Finding::new(RuleId::RefusalHasNoEffect, detail)));
        }
        Ok(())
    }

    pub fn has_answered(&self, id: NodeId) -> Result<(), String> {
        match self.unanswered.keys().find(|(node, _)| *node == id) {
            Some((_, (client, sequence))) => Err(format!(
                "n{id} has taken and never answered c{client}#{sequence}"
            )),
            None => Ok(()),
        }
    }
}
