//! What must never happen. A member checks what it can see alone: see `Member::take`.

use std::fmt;

use super::disk::Digest;
use super::exchange::Cluster;
use super::member::Member;
use super::table::Table;
use super::{Group, place};
use crate::ids::{NodeId, Term};

const TERMS_MAX: usize = 24;
const ENTRIES_MAX: usize = 24;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Violation {
    TwoLeaders(Term),
    IncompleteLeader(NodeId, usize),
    CommitsDiffer(NodeId, usize),
    StaleRead(NodeId),
    CopyDestroyed(usize),
    /// A panic, an error, or a message of a peer that the member would refuse.
    Failure(NodeId, String),
    DoubtWithoutDamage(NodeId),
    PromiseBroken(NodeId),
    Unnoticed(NodeId),
    Untold(NodeId, NodeId),
    WrongMembership(NodeId),
    Spliced(NodeId, NodeId),
    HistoryLost(NodeId),
    ForkIgnored(NodeId),
    FalseFork(NodeId),
    WrongOutlook(NodeId),
    NoOutlook(NodeId),
    EndlessExchange,
    NoRecovery,
}

impl Violation {
    /// Whether it is a bug even after a loss that no witness in reach could show.
    pub fn needs_no_witness(&self) -> bool {
        matches!(
            self,
            Violation::Unnoticed(_)
                | Violation::PromiseBroken(_)
                | Violation::Failure(..)
                | Violation::Spliced(..)
                | Violation::HistoryLost(_)
                | Violation::ForkIgnored(_)
        )
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TwoLeaders(term) => write!(f, "term {term} has two leaders"),
            Self::IncompleteLeader(id, index) => {
                write!(f, "member {id} leads without the committed entry {index}")
            }
            Self::CommitsDiffer(id, index) => {
                write!(f, "member {id} commits another entry {index}")
            }
            Self::StaleRead(id) => write!(f, "member {id} serves a stale read"),
            Self::CopyDestroyed(index) => {
                write!(
                    f,
                    "a member deletes the last copy of the committed entry {index}"
                )
            }
            Self::Failure(id, why) => write!(f, "member {id} fails: {why}"),
            Self::DoubtWithoutDamage(id) => write!(f, "member {id} is in doubt without damage"),
            Self::PromiseBroken(id) => {
                write!(f, "member {id} gives up an entry within that entry's term")
            }
            Self::Unnoticed(id) => {
                write!(
                    f,
                    "member {id} has met a witness of its loss, and has no doubt"
                )
            }
            Self::Untold(id, other) => {
                write!(
                    f,
                    "member {id} keeps a promise from member {other}, which is in reach"
                )
            }
            Self::WrongMembership(id) => {
                write!(f, "member {id} uses a membership that contradicts its log")
            }
            Self::Spliced(id, other) => write!(
                f,
                "members {id} and {other} have the same entry after different ones"
            ),
            Self::HistoryLost(id) => {
                write!(f, "member {id} gives up an entry that it has committed")
            }
            Self::ForkIgnored(id) => write!(f, "member {id} has met another history, and goes on"),
            Self::FalseFork(id) => write!(f, "member {id} reports a fork within the fault model"),
            Self::WrongOutlook(id) => {
                write!(
                    f,
                    "member {id} shows the loss of entries that a survivor has"
                )
            }
            Self::NoOutlook(id) => {
                write!(f, "member {id} hears all members, and shows no outlook")
            }
            Self::EndlessExchange => f.write_str("the members exchange messages without an end"),
            Self::NoRecovery => f.write_str("the cluster does not recover"),
        }
    }
}

/// What has ever been true of the cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct History {
    /// For each term. 0: none.
    leaders: [u8; TERMS_MAX],
    entries: [Digest; ENTRIES_MAX],
    /// The term in which each was committed.
    commit_terms: [u8; ENTRIES_MAX],
    len: u8,
    pub is_loss_accepted: bool,
}

impl History {
    pub fn committed(&self) -> &[Digest] {
        &self.entries[..self.len.into()]
    }

    fn keep_only(&mut self, kept: usize) {
        self.entries[kept..].fill(Digest::default());
        self.commit_terms[kept..].fill(0);
        self.len = kept as u8;
    }

    fn record(&mut self, member: &Member) -> Result<(), Violation> {
        let (id, term) = (member.id(), member.raft.term());
        if member.raft.is_leader() {
            let known = std::mem::replace(&mut self.leaders[term.0 as usize], id.0 as u8);
            if ![0, id.0].contains(&known.into()) {
                return Err(Violation::TwoLeaders(term));
            }
        }
        if let Some(index) = first_difference(member.committed(), self.committed()) {
            return Err(Violation::CommitsDiffer(id, index));
        }
        for digest in member.committed().iter().skip(self.len.into()) {
            let at = usize::from(self.len);
            (self.entries[at], self.commit_terms[at]) = (*digest, term.0 as u8);
            self.len += 1;
        }
        Ok(())
    }

    fn check_leader(&self, leader: &Member) -> Result<(), Violation> {
        let is_lacking = |at: &usize| {
            u64::from(self.commit_terms[*at]) <= leader.raft.term().0
                && leader.log.digests.get(*at) != Some(&self.entries[*at])
        };
        let lacking = (0..self.len.into()).find(is_lacking);
        lacking.map_or(Ok(()), |at| {
            Err(Violation::IncompleteLeader(leader.id(), at + 1))
        })
    }
}

pub(super) fn first_difference(a: &[Digest], b: &[Digest]) -> Option<usize> {
    Some(a.iter().zip(b).position(|(a, b)| a != b)? + 1)
}

impl Cluster {
    /// How many of the committed entries have an intact copy, up to the first that has none.
    pub fn surviving(&self, table: &Table) -> usize {
        let has_copy = |(index, digest): &(usize, &Digest)| {
            (self.members(table)).any(|member| member.files().has_copy(*index, **digest))
        };
        (1..)
            .zip(self.history.committed())
            .take_while(has_copy)
            .count()
    }

    /// An operator gives up the first committed entry without a copy, and those after it. If a dead
    /// tail ends in a later term than the rest, it is the best log, and the entries beside it go too.
    pub fn accept_loss(&mut self, table: &Table) {
        let survivors = &self.history.committed()[..self.surviving(table)];
        let last_term = survivors.last().copied().unwrap_or_default().term();
        let mut kept = survivors.len();
        for files in self.members(table).map(Member::files) {
            let differs = |&(index, digest): &(usize, Digest)| {
                survivors.get(index - 1).is_some_and(|it| *it != digest)
            };
            if files.copies().any(|(_, digest)| digest.term() > last_term) {
                let indexes = files.copies().filter(differs).map(|(index, _)| index - 1);
                kept = indexes.fold(kept, usize::min);
            }
        }
        self.history.keep_only(kept);
        self.history.is_loss_accepted = true;
    }

    /// After a step without a fault: each member in reach has told its peers of its promises.
    pub fn check_told(&self, reach: Group, table: &Table) -> Result<(), Violation> {
        let members =
            || (reach.ids().map(|id| self.member(id, table))).filter(|it| !it.is_diverged());
        for member in members().filter(|it| it.truth.is_remembered && it.counts_in(it.id())) {
            let id = member.id();
            let is_untold = |other: &&Member| {
                other.id() != id
                    && member.counts_in(other.id())
                    && !other.truth.told[place(id)].includes(member.truth.promise)
            };
            if let Some(other) = members().find(is_untold) {
                return Err(Violation::Untold(id, other.id()));
            }
        }
        Ok(())
    }

    /// After a change of this member's standing.
    pub fn check(&mut self, id: NodeId, table: &Table) -> Result<(), Violation> {
        let member = self.member(id, table);
        if self.witnesses.is_outside_model {
            return Ok(());
        }
        self.history.record(member)?;
        let mut leaders = self.members(table).filter(|it| it.raft.is_leader());
        leaders.try_for_each(|leader| self.history.check_leader(leader))
    }
}
