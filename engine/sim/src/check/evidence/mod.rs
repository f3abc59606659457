//! Checks that each step of the engine's Raft rests on what its member has been told by then. A step
//! that does not is mostly right by luck, so the other checkers would wait long for its harm.
//!
//! The evidence is the messages that the member's process has taken, and its log as the checkers
//! know it. Nothing is read from the member's own bookkeeping. `docs/rules.md` lists the rules.

mod commands;
mod elections;
mod reads;
mod replication;
#[cfg(test)]
mod tests;
mod transfers;

use std::collections::{BTreeMap, BTreeSet};

use afterimage_engine::raft::Body;
use afterimage_engine::repair::{Doubt, Envelope};
use afterimage_engine::{Event, NodeId, Role, Term};
use afterimage_sim::check::{
    Checked, Checker, ClusterModel, Exemption, Fact, NodeModel, Observation,
};
use afterimage_sim::report::Finding;
use afterimage_sim::trace::{Record, TraceEvent};
use afterimage_sim::verdict::RuleId;

use self::commands::Commands;
use self::elections::Elections;
use self::reads::Reads;
use self::replication::Replication;
use self::transfers::Transfers;
use super::repair::RepairFact;
use crate::check::EngineFact;

/// The error is the rule at stake, and what the member does.
type Judged = Result<(), (RuleId, String)>;

#[derive(Default, Clone)]
pub(super) struct Evidence {
    processes: BTreeMap<NodeId, Process>,
    /// The members that doubt their votes. Such a member may have voted in a later term, so its messages
    /// confirm no leader until a later one shows that the doubt is over.
    doubting: BTreeSet<NodeId>,
    /// The numbers of those messages.
    doubtful: BTreeSet<u64>,
    /// The members whose present doubt an operator has given up.
    forgiven: BTreeSet<NodeId>,
}

/// What one process knows.
#[derive(Default, Clone)]
struct Process {
    term: Term,
    elections: Elections,
    replication: Replication,
    transfers: Transfers,
    reads: Reads,
    commands: Commands,
}

/// A member, as it is before the step that is judged.
#[derive(Clone, Copy)]
struct Context<'a> {
    id: NodeId,
    term: Term,
    node: &'a NodeModel,
    model: &'a ClusterModel,
}

impl Context<'_> {
    /// Whether the member and those for which `agrees` holds are a majority of its voters.
    fn has_majority(&self, agrees: impl Fn(NodeId) -> bool) -> bool {
        let membership = self.node.membership.as_ref();
        membership.is_none_or(|(_, it)| {
            afterimage_sim::check::model::is_majority(it, |id| id == self.id || agrees(id))
        })
    }
}

impl Checker for Evidence {
    #[inline(always)]
    fn observe(&mut self, seen: Observation, model: &ClusterModel) -> Checked {
        match seen {
            Observation::Record(Record {
                node: Some(id),
                event: event @ (TraceEvent::Engine(_) | TraceEvent::Boot { .. } | TraceEvent::Up(_)),
                ..
            }) => self.event(*id, event, model),
            Observation::Fact(id, fact, messages) => self.fact(id, fact, messages, model),
            Observation::Exemption(Exemption::LossAccepted { .. }) => {
                self.forgiven.extend(model.nodes.keys());
                Ok(())
            }

            _ => Ok(()),
        }
    }
}

impl Evidence {
    fn event(&mut self, id: NodeId, event: &TraceEvent, model: &ClusterModel) -> Checked {
        self.judge(id, model, |process, cx| {
            match event {
                TraceEvent::Boot { .. } => *process = Process::default(),
                TraceEvent::Up(contents) => {
                    process.term = process.term.max(contents.hard_state.term);
                    process.reads.starts_from(contents.snapshot_index());
                }
                TraceEvent::Engine(event) => {
                    if let Event::RoleChanged { term, role, .. } = event
                        && *role != Role::PreCandidate
                    {
                        process.term = *term;
                    }
                    process.elections.event(event, cx)?;
                    process.replication.event(event, cx)?;
                    process.transfers.event(event);
                    process.reads.event(event, cx);
                    process.commands.event(event);
                }
                _ => {}
            }
            Ok(())
        })
    }

    /// `messages`: how many were sent so far.
    fn fact(&mut self, id: NodeId, fact: Fact, messages: u64, model: &ClusterModel) -> Checked {
        self.judge(id, model, |process, cx| {
            match fact {
                Fact::TakesSnapshot(..) | Fact::OpensOn(_) | Fact::FileIsDamaged(..) => {}
                Fact::Request(request) => {
                    process.reads.takes(request, messages, cx);
                    process.commands.takes(request);
                }
                Fact::Replies(request_id, reply) => {
                    process.reads.replies(request_id, reply, cx)?;
                    process.commands.replies(request_id, reply)?;
                }
            }
            Ok(())
        })
    }

    /// `messages`: how many were sent so far.
    pub fn learn(
        &mut self,
        id: NodeId,
        fact: EngineFact,
        messages: u64,
        model: &ClusterModel,
    ) -> Checked {
        match fact {
            EngineFact::Sends(envelope) => self.sends(id, envelope, messages, model),
            EngineFact::Takes(envelope, number) => self.takes(id, envelope, number, model),
            EngineFact::StartsInDoubt => {
                self.processes
                    .entry(id)
                    .or_default()
                    .replication
                    .is_in_repair = true;
                Ok(())
            }
            EngineFact::Repair(RepairFact::Opens(doubt, _) | RepairFact::Doubts(doubt)) => {
                if doubt.is_none() {
                    self.forgiven.remove(&id);
                }
                if *doubt == Some(Doubt::Votes) && !self.forgiven.contains(&id) {
                    self.doubting.insert(id);
                } else {
                    self.doubting.remove(&id);
                }
                Ok(())
            }
            EngineFact::Repair(_) | EngineFact::HasSnapshot { .. } | EngineFact::WritesHint(_) => {
                Ok(())
            }
        }
    }

    fn sends(
        &mut self,
        id: NodeId,
        envelope: &Envelope,
        number: u64,
        model: &ClusterModel,
    ) -> Checked {
        if self.doubting.contains(&id) {
            self.doubtful.insert(number);
        }
        self.judge(id, model, |process, cx| {
            if let Some(message) = envelope.message() {
                process.elections.sends(message)?;
                process.replication.sends(message, cx)?;
                process.transfers.sends(message)?;
            }
            Ok(())
        })
    }

    fn takes(
        &mut self,
        id: NodeId,
        envelope: &Envelope,
        number: u64,
        model: &ClusterModel,
    ) -> Checked {
        // The doubt is reported until its end is durable, but a leader's clearance ends it at once.
        if envelope.message().is_none() && envelope.name() == "clearance" {
            self.doubting.remove(&id);
        }
        let is_doubtful = self.doubtful.contains(&number);
        self.judge(id, model, |process, cx| {
            process.replication.takes(envelope, cx);
            if !is_doubtful {
                process.reads.trusts(envelope.sender(), number);
            }
            if let Some(message) = envelope.message() {
                process.elections.takes(message);
                if message.term == cx.term {
                    process.transfers.takes(message);
                }
                if !matches!(message.body, Body::PreVote { .. }) {
                    process.reads.hears(message, number);
                }
            }
            Ok(())
        })
    }

    fn judge(
        &mut self,
        id: NodeId,
        model: &ClusterModel,
        judge: impl FnOnce(&mut Process, Context) -> Judged,
    ) -> Checked {
        let process = self.processes.entry(id).or_default();
        let (term, node) = (process.term, model.node(id));
        let cx = Context {
            id,
            term,
            node,
            model,
        };
        judge(process, cx).map_err(|(rule, does)| {
            Box::new(Finding::new(
                rule,
                format!("n{id} acts without evidence: it {does}"),
            ))
        })
    }
}
