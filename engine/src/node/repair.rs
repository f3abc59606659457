//! The part of a node that repairs itself which is not about messages: its state, what it does at
//! each tick, and how it stops when it has met damage. `handshake.rs` and `gather.rs` have the rest.

use std::collections::{BTreeMap, BTreeSet};

use crate::error::{Error, Result};
use crate::ids::{Index, NodeId, Term};
use crate::job::Job;
use crate::raft::{Body, InvalidMessage, Message};
use crate::repair::aside::Aside;
use crate::repair::envelope::{Note, Recall};
use crate::repair::file::PEERS_MAX;
use crate::repair::holdings::SPANS_MAX;
use crate::repair::memory::{Memory, Promised};
use crate::repair::{Doubt, Envelope, RepairEvent, RepairOptions, RepairStatus};
use crate::rule::rule;

use super::gather::Gather;
use super::handshake::Session;
use super::{Loan, Node, StateMachine};

const SCRUB_PAUSE_TIMEOUTS: u64 = 10;

#[derive(Debug)]
pub(super) struct Repairer {
    options: RepairOptions,
    pub memory: Memory,
    /// The most that earlier incarnations can have promised, by the disk that the open found.
    pub at_open: Promised,
    pub recall: Recall,
    /// A leader has set the bound of the doubt.
    pub has_clearance: bool,
    /// The memory has changed in a way that should not wait for the next periodic save.
    pub is_save_due: bool,
    pub sessions: BTreeMap<NodeId, Session>,
    pub envelopes: Vec<Envelope>,
    pub gather: Gather,
    /// A doubt was reported, and its end was not.
    is_repairing: bool,
    pub ticks: u64,
    scrub_passes: u64,
    scrub_from_tick: u64,
}

impl Repairer {
    pub fn new(options: RepairOptions, memory: Memory, at_open: Promised, aside: Aside) -> Self {
        let has_votes = memory.doubt != Some(Doubt::Votes);
        Repairer {
            options,
            at_open,
            recall: if has_votes {
                Recall::Kept
            } else {
                Recall::Lost
            },
            has_clearance: false,
            is_save_due: false,
            sessions: BTreeMap::new(),
            envelopes: Vec::new(),
            gather: Gather::new(aside),
            is_repairing: memory.doubt.is_some(),
            ticks: 0,
            scrub_passes: 0,
            scrub_from_tick: 0,
            memory,
        }
    }

    pub fn lose_votes(&mut self) {
        (self.recall, self.has_clearance) = (Recall::Lost, false);
        self.is_repairing = true;
    }
}

impl<S: StateMachine> Node<S> {
    /// The messages to peers since the last call. A node that repairs itself sends all of them this
    /// way, and none as an [`Output`](super::Output).
    pub fn drain_envelopes(&mut self) -> impl Iterator<Item = Envelope> {
        let repairer = self.repairer.iter_mut();
        repairer.flat_map(|repairer| repairer.envelopes.drain(..))
    }

    /// Like [`Node::check_message`].
    pub fn check_envelope(&self, envelope: &Envelope) -> Result<Result<(), InvalidMessage>> {
        let invalid = |why| Ok(Err(InvalidMessage(why)));
        let is_index = |index: Index| index.0 <= crate::ids::NUMBER_MAX;
        match (envelope.message(), envelope.note()) {
            // A message to an earlier incarnation may well contradict this one's log.
            (Some(message), _) if self.knows_sender(envelope) => self.check_message(message),
            (_, Some(Note::Holdings(held))) => {
                let is_valid = held.spans.len() <= SPANS_MAX
                    && is_index(held.last_index)
                    && held
                        .spans
                        .iter()
                        .all(|s| s.first <= s.last && is_index(s.last));
                if is_valid {
                    Ok(Ok(()))
                } else {
                    invalid("its spans are impossible")
                }
            }
            (_, Some(Note::Entries(entries))) => match (entries.first(), entries.last()) {
                (Some(first), Some(last)) if first.term == last.term && first.index > Index(0) => {
                    let prev_index = first.index.prev();
                    let body = Body::Append {
                        prev_index,
                        prev_term: if prev_index == Index(0) {
                            Term(0)
                        } else {
                            first.term
                        },
                        commit: Index(0),
                        entries: entries.clone(),
                    };
                    let (from, to, term) = (envelope.from, envelope.to, first.term);
                    Ok(super::check_form(&Message {
                        from,
                        to,
                        term,
                        body,
                    }))
                }
                _ => invalid("the entries are not those of one term"),
            },
            _ => Ok(Ok(())),
        }
    }

    /// What this member may have forgotten, now or after a restart.
    pub fn doubt(&self) -> Option<Doubt> {
        self.raft.doubt().max(self.store.saved_doubt())
    }

    /// What this member knows of the repairs in its cluster.
    pub fn repair_status(&self) -> RepairStatus {
        let Some(repairer) = &self.repairer else {
            return RepairStatus::default();
        };
        // Only a leader keeps hearing from all peers.
        let is_in_doubt = |(id, session): (&NodeId, &Session)| {
            (session.needs_clearance && self.is_leader()).then_some(*id)
        };
        let holdings = repairer.gather.holdings();
        RepairStatus {
            doubt: self.doubt(),
            peers_in_doubt: repairer.sessions.iter().filter_map(is_in_doubt).collect(),
            missing: crate::repair::holdings::missing(&holdings),
            holdings,
        }
    }

    /// Call this after any error that [is damage](Error::is_damage), once no other thread uses the
    /// node or its tasks. `loan`: the state machine, if it was lent.
    ///
    /// A leader hands over: send the [envelopes](Node::drain_envelopes). Then run the job, drop the
    /// node and open it again, even if the job has failed. The job saves the vote and the applied
    /// state, which are intact in memory, and has the next open read everything.
    pub fn prepare_repair(&mut self, cause: &Error, loan: Option<Loan<S>>) -> Job<Result<()>> {
        let memory = self.repairer.as_ref().map(|repairer| Memory {
            doubt: self.doubt(),
            promised: self.raft.promised().unwrap_or(repairer.memory.promised),
            generation: self.store.last_generation(),
            ..repairer.memory.clone()
        });
        self.raft.abdicate(None);
        for event in self.raft.take_events() {
            self.host.env.observe(event);
        }
        for message in self.raft.take_messages() {
            self.send(message);
        }
        if let Some(loan) = loan {
            self.replica.take_back(loan);
        }
        let is_applied = self.applied_index() >= self.store.status().snapshot_index.max(Index(1));
        let may_save = self.receiving.may_apply() && is_applied && self.replica.is_at_home();
        // Jobs that are under way would hold the lock for publishing a snapshot.
        self.receiving = super::Receiving::Nothing;
        self.save = super::Saving::AtHost;
        let state = (may_save && rule!(AppliedStatesAreSavedFirst))
            .then(|| (self.applied_meta(), self.replica.get().snapshot()));
        self.store.prepare_repair(cause.clone(), memory, state)
    }

    /// Closes the node. `None` if the state machine is lent.
    pub fn into_machine(self) -> Option<S> {
        Some(self.replica.into_replica()?.into_machine())
    }

    pub(super) fn begin_repairing(&mut self) {
        let Some(repairer) = &self.repairer else {
            return;
        };
        self.raft.raise_doubt(repairer.memory.doubt);
        self.raft.withhold_vote();
        if let Some(doubt) = repairer.memory.doubt {
            let noticed_by = None;
            (self.host.env).observe_repair(RepairEvent::InDoubt { doubt, noticed_by });
        }
        self.finish_upgrade();
        self.tick_sessions(true);
    }

    /// The other members. One that has lost its snapshot may know them only from its memory.
    pub(super) fn peers(&self) -> Vec<NodeId> {
        let members = self.raft.membership();
        let mut ids = BTreeSet::from_iter(members.voters.iter().chain(&members.learners).copied());
        if let Some(repairer) = self.repairer.as_ref().filter(|it| it.is_repairing) {
            ids.extend(repairer.memory.peers.keys());
        }
        ids.remove(&self.settings.config.raft.id);
        ids.into_iter().collect()
    }

    pub(super) fn is_doubt_durable(&self) -> bool {
        self.raft.doubt() <= self.store.saved_doubt()
    }

    pub(super) fn tick_repair(&mut self) -> Result<()> {
        let timeout = u64::from(self.settings.config.raft.election_ticks);
        let applied = self.applied_index();
        let Some(repairer) = &mut self.repairer else {
            return Ok(());
        };
        repairer.ticks += 1;
        let (ticks, options) = (repairer.ticks, repairer.options);
        let passes = self.store.scrub_passes();
        if std::mem::replace(&mut repairer.scrub_passes, passes) != passes {
            repairer.scrub_from_tick = ticks + SCRUB_PAUSE_TIMEOUTS * timeout;
        }
        // Without peers, only the applied state can replace what the scrub finds damaged.
        let has_other_copy = !repairer.memory.peers.is_empty() || applied >= repairer.at_open.index;
        if ticks >= repairer.scrub_from_tick && has_other_copy && rule!(MembersScrub) {
            self.store.allow_scrub(options.scrub_bytes_per_tick);
        }
        let generation = self.store.last_generation();
        let is_periodic = ticks.is_multiple_of(timeout);
        repairer.is_save_due |= is_periodic || generation > repairer.memory.generation;
        repairer.memory.generation = generation;
        if repairer.is_repairing && self.raft.doubt().max(self.store.saved_doubt()).is_none() {
            repairer.is_repairing = false;
            repairer.gather.forget_aside();
            self.host.env.observe_repair(RepairEvent::Repaired);
        }
        if is_periodic {
            // During a repair they may be the only copies, unless a leader has the entries.
            let needs_room = self.store.is_short_of_space();
            if !repairer.is_repairing || (needs_room && self.raft.is_in_lease()) {
                repairer.gather.forget_aside();
                self.store.trim_aside(if needs_room {
                    0
                } else {
                    options.aside_bytes_max
                });
            }
            self.finish_upgrade();
            self.tell_promises();
        }
        self.tick_sessions(ticks.is_multiple_of(timeout.div_ceil(2)));
        self.tick_gather()
    }

    /// Uses the new format once every member has it, and so none will go back to an older version.
    fn finish_upgrade(&mut self) {
        let peers = self.peers();
        let Some(Repairer { memory, .. }) = self.repairer.as_deref_mut() else {
            return;
        };
        let is_member = !self.raft.membership().voters.is_empty();
        memory.is_upgrading &= !(is_member && peers.iter().all(|id| memory.peers.contains_key(id)));
        if !memory.is_upgrading {
            self.raft.link_terms();
            self.store.mask_records();
        }
    }

    /// Called whenever the core has been called: ends a doubt, and has the memory saved.
    #[inline]
    pub(super) fn review_repair(&mut self) -> Result<()> {
        let Some(repairer) = &mut self.repairer else {
            return Ok(());
        };
        self.raft.review_doubt(&self.store)?;
        let memory = &mut repairer.memory;
        if !std::mem::take(&mut repairer.is_save_due) && memory.doubt == self.raft.doubt() {
            return Ok(());
        }
        memory.doubt = self.raft.doubt();
        memory.promised = self.raft.promised().unwrap_or(memory.promised);
        if memory.peers.len() > PEERS_MAX {
            let members = self.raft.membership();
            let is_member =
                |id: &NodeId| members.voters.contains(id) || members.learners.contains(id);
            let leader = self.raft.leader();
            memory
                .peers
                .retain(|id, _| is_member(id) || leader == Some(*id));
            repairer
                .sessions
                .retain(|id, _| memory.peers.contains_key(id));
        }
        self.store.save_memory(memory);
        Ok(())
    }

    pub(super) fn offer_clearance(&mut self, to: NodeId) -> Result<()> {
        let session = self.repairer.as_ref().and_then(|it| it.sessions.get(&to));
        let Some(session) = session.filter(|session| session.needs_clearance) else {
            return Ok(());
        };
        let restores_vote = session.recall == Recall::Lost;
        if let Some(last) = self.raft.clearance(to, restores_vote, &self.store)? {
            self.send_note(
                to,
                Note::Clearance {
                    last,
                    restores_vote,
                },
            );
        }
        Ok(())
    }

    pub(super) fn take_note(&mut self, from: NodeId, note: Note) -> Result<()> {
        match note {
            Note::Hello(_) => {}
            Note::Clearance {
                last,
                restores_vote,
            } => {
                if let Some(repairer) = &mut self.repairer
                    && self.raft.take_clearance(from, last, restores_vote)
                {
                    repairer.has_clearance = true;
                    if restores_vote {
                        repairer.recall = Recall::Regained;
                        repairer.memory.forgive(last, self.host.env.random());
                        // The next hellos tell the peers of the new lineage.
                        repairer
                            .sessions
                            .values_mut()
                            .for_each(|s| s.is_confirmed = false);
                        self.tick_sessions(true);
                    }
                }
            }
            Note::Holdings(holdings) => self.take_holdings(from, holdings)?,
            Note::Fetch(first) => {
                let entries = self.entries_for_repair(first)?;
                if !entries.is_empty() {
                    self.send_note(from, Note::Entries(entries));
                }
            }
            Note::Entries(entries) => self.take_fetched(from, entries)?,
        }
        Ok(())
    }

    /// The commit index to save as a hint. A hint may count on a segment only once the member would
    /// notice its loss: the entries that it has replaced would come back, and be taken as committed.
    pub(super) fn commit_to_hint(&self) -> Index {
        match self.repairer {
            Some(_) if self.settings.config.store.commit_hint_every > 0 => {
                self.store.saved_commit()
            }
            _ => self.raft.commit_index(),
        }
    }
}
