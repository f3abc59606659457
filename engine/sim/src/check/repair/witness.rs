//! A rollback or a lost write can be noticed only by a peer that was told more: a *witness*.
//! This tracks the least that each member must remember of the others.

use std::collections::BTreeMap;

use afterimage_engine::repair::Position;
use afterimage_engine::{NodeId, Term};

use super::starts::Servers;

/// One save may be running and one queued, each with an older memory.
pub(super) const SAVES_UNTIL_DURABLE: u32 = 3;

/// What one incarnation has told its peers so far. Each later message could repeat it.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Word {
    pub incarnation: u64,
    /// The highest term in which it has voted or acknowledged.
    pub(super) term: Term,
    /// The highest entry that it has acknowledged, or has counted itself for as a leader.
    pub(super) entry: Position,
    /// The term on its disk, of which a peer may learn although no vote or answer names it.
    pub(super) durable_term: Term,
    /// The oldest incarnation of the message's receiver that the sender may remember.
    pub(super) oldest_recalled: u64,
    /// The sender was wiped before this incarnation of it, and has no memory of the earlier ones.
    pub(super) remembers_from: u64,
    /// The sender has heard the receiver doubt its votes.
    pub(super) has_heard_doubt: bool,
    /// The message admits a loss. It may arrive after its sender has lost the record of that doubt.
    pub(super) doubts_votes: bool,
    /// The members by its log since its last tick. A message may be older than a later change.
    pub(super) members: Servers,
}

impl Word {
    pub(super) fn raise(&mut self, other: Word) {
        self.incarnation = self.incarnation.max(other.incarnation);
        self.term = self.term.max(other.term);
        self.entry = self.entry.max(other.entry);
    }
}

/// For each peer, the word of the last incarnation that was heard.
type Memory = BTreeMap<NodeId, Word>;

#[derive(Clone, Default)]
pub(super) struct Witnesses {
    /// The present memory, and the one at each of the last saves. The last is durable.
    memories: BTreeMap<NodeId, [Memory; 1 + SAVES_UNTIL_DURABLE as usize]>,
    /// By speaker and incarnation: all that any member was told, whether or not it still knows.
    ever_told: BTreeMap<(NodeId, u64), Word>,
}

impl Witnesses {
    pub fn damaged(&mut self, id: NodeId) {
        self.memories.remove(&id);
    }

    pub fn saves(&mut self, id: NodeId) {
        let memories = self.memories.entry(id).or_default();
        memories.rotate_right(1);
        memories[0] = memories[1].clone();
    }

    pub fn stops(&mut self, id: NodeId) {
        let [newer @ .., durable] = self.memories.entry(id).or_default();
        newer.fill(durable.clone());
    }

    /// Returns the earlier word that `to` gives up for it, if this is one of a new incarnation.
    pub fn hears(&mut self, to: NodeId, from: NodeId, word: Word) -> Option<Word> {
        let told = self.ever_told.entry((from, word.incarnation));
        told.or_default().raise(word);
        let memory = &mut self.memories.entry(to).or_default()[0];
        let known = memory.entry(from).or_insert(word);
        if known.incarnation == word.incarnation {
            known.raise(word);
        }
        (known.incarnation < word.incarnation).then(|| std::mem::replace(known, word))
    }

    /// Each member that remembers a word of `id`, and that word.
    pub fn of(&self, id: NodeId) -> impl Iterator<Item = (NodeId, Word)> {
        let memories = self.memories.iter();
        memories.filter_map(move |(witness, memories)| Some((*witness, *memories[0].get(&id)?)))
    }

    pub fn oldest_recalled(&self, witness: NodeId, id: NodeId) -> u64 {
        let word = self.memories.get(&witness).and_then(|it| it[0].get(&id));
        word.map_or(0, |word| word.incarnation)
    }

    pub fn ever_told(&self, id: NodeId) -> impl Iterator<Item = Word> {
        let words = self.ever_told.range((id, 0)..=(id, u64::MAX));
        words.map(|(_, word)| *word)
    }
}
