//! What a member has really promised and lost, and who was told. This follows from Raft's messages
//! and from the disks, and never from the member's stamps or its memory of its peers.
//!
//! Valid files that lack a promise can be noticed only by a *witness*: a member that was told of that
//! promise. The fault model assumes that one is in reach from the start on.

use super::bounds::Bounds;
use super::damage::Damage;
use super::disk::{Digest, Files};
use super::exchange::Cluster;
use super::member::{Input, Member};
use super::step::{Fault, FaultKind, Step};
use super::table::Table;
use super::{Group, MEMBERS_MAX, place};
use crate::ids::{NodeId, Term};
use crate::repair::Position;

/// A term in which a member has voted or acknowledged, and the last entry for which it counted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct Promise {
    pub term: Term,
    pub entry: Position,
}

impl Promise {
    pub fn raise_to(&mut self, other: Promise) {
        (self.term, self.entry) = (self.term.max(other.term), self.entry.max(other.entry));
    }

    pub fn includes(self, other: Promise) -> bool {
        self.term >= other.term && self.entry >= other.entry
    }

    /// Whether these files contradict it. In a newer term, a leader may have replaced the entry.
    fn is_broken(self, files: &Files) -> bool {
        let term = files.hard_state.term;
        term < self.term || (term <= self.entry.term && !files.log.has(self.entry))
    }
}

/// The promises of each member that one member was told of.
pub(super) type Told = [Promise; MEMBERS_MAX];

#[derive(Clone, Default, Hash)]
pub(super) struct Truth {
    /// See `Bounds::is_remembered`.
    pub is_remembered: bool,
    /// See `Bounds::names_members`.
    pub names_members: bool,
    /// Of this incarnation, in its newest term. Any message tells its receiver of it.
    pub promise: Promise,
    /// Of all incarnations.
    ever: Promise,
    pub told: Told,
    /// The entries, with their indexes, that it had before a damage which is not repaired yet.
    pub had: Vec<(usize, Digest)>,
    /// It has joined on an empty directory, and is not repaired yet. That is no damage: it must never
    /// keep the cluster from recovering.
    pub is_new: bool,
    /// The damage that it has suffered since its last repair.
    pub is_damaged: bool,
    pub lacks_bound: bool,
    /// A peer that it has yet to meet may remember an incarnation that it has lost.
    pub has_silent_loss: bool,
}

impl Truth {
    pub fn new(id: NodeId, bounds: &Bounds) -> Self {
        Truth {
            is_remembered: bounds.is_remembered(id),
            names_members: bounds.names_members,
            ..Truth::default()
        }
    }

    pub fn promises(&mut self, term: Term, entry: Position) {
        if !self.is_remembered {
            return;
        }
        if term > self.promise.term {
            self.promise = Promise::default();
        }
        let entry = Some(entry).filter(|entry| entry.term == term);
        let entry = entry.unwrap_or_default();
        self.promise.raise_to(Promise { term, entry });
        self.ever.raise_to(self.promise);
    }

    pub fn suffers(&mut self, damage: Damage, before: &Files) {
        self.is_damaged = true;
        self.lacks_bound |= !damage.leaves_bound();
        self.has_silent_loss |= damage.leaves_valid_files();
        self.had.extend((1..).zip(before.log.digests.clone()));
        self.had.sort_unstable();
        self.had.dedup();
    }

    pub fn explains_doubt(&self) -> bool {
        self.is_new || self.is_damaged || self.has_silent_loss
    }

    pub fn is_repaired(&mut self) {
        self.is_new = false;
        (self.is_damaged, self.lacks_bound) = (false, false);
        self.had.clear();
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct Witnesses {
    /// For each member whose files have silently lost a promise, until it has met one of them.
    awaited: [Option<Group>; MEMBERS_MAX],
    /// Time has passed for such a member without a witness in reach.
    pub is_outside_model: bool,
}

impl Witnesses {
    pub fn awaits(&self, id: NodeId) -> bool {
        self.awaited[place(id)].is_some()
    }

    pub fn restarted(&mut self, cluster: &Cluster, after: &Member, input: Input, table: &Table) {
        let (id, before) = (after.id(), cluster.member(after.id(), table));
        for (at, witnesses) in self.awaited.iter_mut().enumerate() {
            if let Some(witnesses) = witnesses
                && after.truth.told[at] != before.truth.told[at]
            {
                witnesses.set(id, false);
            }
        }
        let is_silent = match input {
            // The file `member` may show it.
            Input::Damage(Damage::LastWrite) => after.doubt() <= before.doubt(),
            Input::Damage(damage) => damage.is_silent(),
            _ => false,
        };
        if matches!(
            input,
            Input::Rejoin | Input::Damage(Damage::Wipe | Damage::Restore(_))
        ) {
            // The new directory's doubt stands for each earlier loss too.
            self.awaited[place(id)] = None;
        }
        let is_broken = |promise: Promise| promise.is_broken(after.files());
        // If it is of an earlier term, the loss of an entry has no witness.
        let (ever, log) = (before.truth.ever, &after.files().log);
        let lacks_entry = before.files().log.has(ever.entry) && !log.has(ever.entry);
        if is_silent && (is_broken(ever) || lacks_entry) {
            // A member that has removed this one, and is not behind it, no longer talks to it.
            let has_parted = |other: &Member| {
                other.counts_in(other.id())
                    && !other.counts_in(id)
                    && other.truth.told[place(id)].entry <= other.files().log.end()
            };
            let told = cluster.members(table).filter(|other| !has_parted(other));
            let told = told.filter(|other| is_broken(other.truth.told[place(id)]));
            self.awaited[place(id)] = Some(told.map(Member::id).collect());
        }
    }

    pub fn time_passes(&mut self, step: &Step, table: &Table) {
        let is_alone = |id| self.awaits(id) && !self.is_in_reach(id, step, table);
        self.is_outside_model |= step.reach.ids().any(is_alone);
    }

    /// At the end of a step: the members that have met a witness in it. One that can't save its
    /// doubt still needs the witness after a restart.
    pub fn meet(&mut self, step: &Step, stalled_saves: Group, table: &Table) -> Group {
        let met = step.reach.ids();
        let met = Group::from_iter(met.filter(|id| self.is_in_reach(*id, step, table)));
        for id in met.ids().filter(|id| !stalled_saves.has(*id)) {
            self.awaited[place(id)] = None;
        }
        met
    }

    fn is_in_reach(&self, id: NodeId, step: &Step, table: &Table) -> bool {
        self.in_reach(id, step, table) != Group::default()
    }

    /// The witnesses with which the member can exchange messages throughout the step.
    pub fn in_reach(&self, id: NodeId, step: &Step, table: &Table) -> Group {
        let is_disturbed = |witness: NodeId| match step.fault {
            Some(Fault {
                kind: FaultKind::Lose | FaultKind::Hold,
                event: (to, Input::Receive(packet)),
                ..
            }) => {
                let link = (table.packets[packet].envelope.sender(), to);
                link == (id, witness) || link == (witness, id)
            }
            fault => fault.is_some_and(|fault| fault.kind == FaultKind::Cut),
        };
        let witnesses = self.awaited[place(id)].unwrap_or_default().ids();
        witnesses
            .filter(|it| step.reach.has(*it) && !is_disturbed(*it))
            .collect()
    }
}
