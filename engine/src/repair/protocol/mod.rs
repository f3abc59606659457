//! The repair protocol of one member, without I/O: envelopes and ticks in, decisions out. It sits
//! between the network and [`Raft`], and its host (`node/repair.rs`) carries out its [`Outputs`].
//!
//! | part | decides |
//! |---|---|
//! | `handshake` | whose messages count, and whether this disk has gone back in time |
//! | `forks` | whether a peer has another history, and whether this member must stop |
//! | `clearance` | when a doubt ends under a leader |
//! | `gather` | what to fetch while there is no leader |
//! | `awaited` | whom a member must hear before it shows or accepts a loss |
//! | `loss` | what the cluster would lose, and when a doubt ends that an operator has given up |
//! | `invariants` | nothing: it asserts what holds after each step |

mod awaited;
mod clearance;
mod forks;
mod gather;
mod handshake;
mod invariants;
mod loss;
#[cfg(test)]
mod untimed;

use std::collections::{BTreeMap, BTreeSet};

use self::gather::Gather;
use self::handshake::Session;
use super::envelope::{Note, Recall};
use super::file::PEERS_MAX;
use super::memory::{Extent, Memory};
use super::{Doubt, Envelope, Position, RepairEvent, RepairStatus, Span};
use crate::entry::Entry;
use crate::error::Result;
use crate::ids::{NodeId, Term};
use crate::knob::{Knob, Limit};
use crate::raft::history::TermStart;
use crate::raft::{Config, LogView, Raft, SnapshotRead};
use crate::rule::rule;

const FETCH_BYTES_MAX: Limit<usize> = Limit(256 << 10, Knob::FetchBytes);

/// What the protocol reads of a member's disk, besides its log.
pub(crate) trait Disk {
    fn snapshot_end(&self) -> Position;
    fn snapshot_terms(&self) -> Vec<TermStart>;
    /// What the file `member` durably says.
    fn saved_doubt(&self) -> Option<Doubt>;
    /// That, or the doubt of a save that is under way.
    fn possible_doubt(&self) -> Option<Doubt> {
        self.saved_doubt()
    }
    /// The entries in the files that were set aside.
    fn spans_aside(&self) -> Vec<Span>;
    /// The terms whose first entry is intact among those.
    fn terms_aside(&self) -> Vec<TermStart>;
    /// Some of the entries, of one term, from `first` on.
    fn entries_aside(&self, first: Position) -> Result<Vec<Entry>>;
    /// Whether the host reads this later, and then calls [`Protocol::pass_on_entries`].
    fn defers_fetch(&self, _to: NodeId, _first: Position, _bytes_max: usize) -> bool {
        false
    }
}

/// The rest of the member. The host must handle the core's `Ready` after each call with this.
pub(crate) struct Context<'a> {
    pub raft: &'a mut Raft,
    pub log: &'a dyn LogView,
    pub disk: &'a dyn Disk,
    pub random: &'a dyn Fn() -> u64,
}

impl Context<'_> {
    fn log_end(&self) -> Result<Position> {
        let last = self.log.last_index();
        Ok(Position::new(self.log.term(last)?, last))
    }
}

#[derive(Debug, Clone, Default)]
#[cfg_attr(test, derive(Hash))]
pub(crate) struct Outputs {
    pub envelopes: Vec<Envelope>,
    pub events: Vec<RepairEvent>,
    /// To be read as for a leader, and passed to [`Protocol::send_piece`].
    pub snapshot_reads: Vec<SnapshotRead>,
}

#[derive(Debug, Clone)]
#[cfg_attr(test, derive(Hash))]
pub(crate) struct Protocol {
    pub outputs: Outputs,
    memory: Memory,
    /// The disk that the open found.
    at_open: Extent,
    recall: Recall,
    /// A leader has set the bound of the doubt.
    has_clearance: bool,
    /// The memory has changed in a way that should not wait for the next periodic save.
    is_save_due: bool,
    /// A doubt was reported, and its end was not.
    is_repairing: bool,
    /// Nothing but an empty directory has caused that doubt. This changes only what is reported.
    seems_new: bool,
    /// It still waits for peers that may know of a rollback.
    is_starting: bool,
    /// A peer remembers an incarnation or a promise that this disk lacks.
    has_met_witness: bool,
    sessions: BTreeMap<NodeId, Session>,
    /// The terms of the entries in the files that were set aside.
    terms_aside: Vec<TermStart>,
    gather: Gather,
    /// The newest term for which this incarnation has offered its snapshot.
    offered_term: Term,
    ticks: u64,
    timeout_ticks: u64,
    fetch_bytes_max: usize,
}

impl Protocol {
    /// `memory` has begun this incarnation, durably.
    pub fn start(config: &Config, memory: Memory, cx: &mut Context<'_>) -> Result<Self> {
        let last = cx.log_end()?;
        let has_votes = memory.doubt != Some(Doubt::Votes);
        let mut protocol = Protocol {
            outputs: Outputs::default(),
            at_open: Extent::new(cx.raft.term(), last, memory.doubt),
            recall: if has_votes {
                Recall::Kept
            } else {
                Recall::Lost
            },
            has_clearance: false,
            is_save_due: false,
            is_repairing: memory.doubt.is_some(),
            seems_new: false,
            is_starting: true,
            has_met_witness: false,
            sessions: BTreeMap::new(),
            terms_aside: Vec::new(),
            gather: Gather::default(),
            offered_term: Term(0),
            ticks: 0,
            timeout_ticks: config.election_ticks.into(),
            fetch_bytes_max: config.append_bytes_max.min(FETCH_BYTES_MAX.get()),
            memory,
        };
        protocol.recall_terms(cx);
        let doubt = protocol.memory.doubt;
        cx.raft.begin_incarnation(last, doubt);
        protocol.seems_new = protocol.has_only_begun_empty(cx);
        let noticed_by = None;
        let event = if protocol.seems_new {
            Some(RepairEvent::BeganEmpty)
        } else {
            doubt.map(|doubt| RepairEvent::InDoubt { doubt, noticed_by })
        };
        protocol.outputs.events.extend(event);
        cx.raft.link_terms(if rule!(NoncesChangeWithEachOpen) {
            protocol.memory.incarnation().nonce
        } else {
            protocol.memory.lineage.max(1)
        });
        protocol.tick_sessions(cx);
        protocol.assert_invariants(cx);
        Ok(protocol)
    }

    pub fn memory(&self) -> &Memory {
        &self.memory
    }

    pub fn is_repairing(&self) -> bool {
        self.is_repairing
    }

    pub fn ticks(&self) -> u64 {
        self.ticks
    }

    /// Call this after the core's tick.
    pub fn tick(&mut self, cx: &mut Context<'_>) -> Result<()> {
        self.ticks += 1;
        if self.memory.is_diverged {
            return Ok(());
        }
        if self.is_repairing && cx.raft.doubt().max(cx.disk.possible_doubt()).is_none() {
            self.is_repairing = false;
            self.outputs
                .events
                .push(if std::mem::take(&mut self.seems_new) {
                    RepairEvent::CaughtUp
                } else {
                    RepairEvent::Repaired
                });
        }
        if self.ticks.is_multiple_of(self.timeout_ticks) {
            self.is_save_due = true;
            self.review_terms_aside(cx);
        }
        self.tick_gather(cx)?;
        self.tick_sessions(cx);
        self.assert_invariants(cx);
        Ok(())
    }

    /// The log has a new last segment, whose loss the member is to notice.
    pub fn set_generation(&mut self, generation: u64) {
        self.is_save_due |= generation > self.memory.generation;
        self.memory.generation = generation;
    }

    /// Call this whenever the core has nothing more to do. Returns the memory if it is to be saved.
    #[inline]
    pub fn review(&mut self, cx: &mut Context<'_>) -> Result<Option<&Memory>> {
        cx.raft.review_doubt(cx.log)?;
        self.review_recall(cx);
        self.ask_for_next_piece(cx);
        self.assert_invariants(cx);
        // A member that stops because of a fork has lost nothing by that.
        let doubt = if self.memory.is_diverged {
            self.memory.doubt
        } else {
            cx.raft.doubt()
        };
        self.is_save_due |= self.has_unsaved_term(cx.raft);
        if !std::mem::take(&mut self.is_save_due) && self.memory.doubt == doubt {
            return Ok(None);
        }
        self.remember_history(cx.raft);
        let may_wait = self.may_wait();
        let memory = &mut self.memory;
        memory.doubt = doubt;
        if doubt.is_none() {
            (memory.outlook, memory.agreed_index) = (None, None);
        }
        memory.promised = cx.raft.promised().unwrap_or(memory.promised);
        if memory.peers.len() > PEERS_MAX {
            let members = cx.raft.membership();
            let is_member =
                |id: &NodeId| members.voters.contains(id) || members.learners.contains(id);
            let leader = cx.raft.leader();
            memory
                .peers
                .retain(|id, _| is_member(id) || leader == Some(*id));
            // A witness that a peer has only named has nothing but its session.
            let is_awaited = |session: &Session| may_wait && !session.is_confirmed;
            (self.sessions).retain(|id, it| memory.peers.contains_key(id) || is_awaited(it));
        }
        Ok(Some(&self.memory))
    }

    /// `doubt`: the greater of the core's and the saved one.
    pub fn status(&self, raft: &Raft, doubt: Option<Doubt>) -> RepairStatus {
        // Only a leader is sure to hear when a peer's doubt ends.
        let is_in_doubt = |(id, session): (&NodeId, &Session)| {
            (session.needs_clearance && session.fork.is_none() && raft.is_leader()).then_some(*id)
        };
        let holdings = self.gather.holdings.clone();
        RepairStatus {
            doubt,
            peers_in_doubt: self.sessions.iter().filter_map(is_in_doubt).collect(),
            missing: super::holdings::missing(&holdings),
            holdings,
            unheard: self.unheard(raft),
            forked: self.forked(raft),
        }
    }

    /// The other voters and learners.
    fn members(&self, raft: &Raft) -> BTreeSet<NodeId> {
        let members = raft.membership();
        let all = members.voters.iter().chain(&members.learners).copied();
        all.filter(|id| *id != self.memory.id).collect()
    }

    /// The other members. One that has lost its snapshot, or whose log does not yet reach the entry
    /// that added it, may know them only from its memory. A removed server may have been added again.
    fn peers(&self, raft: &Raft) -> BTreeSet<NodeId> {
        let mut ids = self.members(raft);
        if self.is_repairing || (!raft.is_member() && rule!(NonMembersGreetTheirPeers)) {
            ids.extend(self.memory.peers.keys());
        }
        ids
    }

    fn take_note(&mut self, from: NodeId, note: Note, cx: &mut Context<'_>) -> Result<()> {
        match note {
            Note::Hello(_) => {}
            Note::Clearance {
                last,
                restores_vote,
            } => self.take_clearance(from, last, restores_vote, cx),
            Note::Holdings(holdings) => self.take_holdings(from, holdings, cx)?,
            Note::Fetch(first) => self.serve_fetch(from, first, cx)?,
            Note::Entries(entries) => self.take_entries(from, entries, cx)?,
            Note::FetchPiece { last_index, offset } => {
                self.read_piece(from, last_index, offset, cx);
            }
            Note::Piece(piece) => self.take_piece(from, piece, cx)?,
        }
        Ok(())
    }
}
