//! A wipe, a rollback or a lost write can be noticed only by a peer that remembers more. This tracks
//! the least that each member must remember of the others.

use std::collections::{BTreeMap, BTreeSet};

use afterimage_engine::repair::{Doubt, Position};
use afterimage_engine::{Index, NodeId};

use super::Judged;
use crate::member::Claim;

/// One save may be running and one queued, each with an older memory.
pub(super) const SAVES_UNTIL_DURABLE: u32 = 3;

/// What a member's disk lacks, although the member does not know.
#[derive(Debug, Clone, Copy)]
pub(super) struct Gap {
    /// The last incarnation before the loss that the disk knows, and the first one after it.
    known: u64,
    resumed: u64,
    /// The most that it can have promised, by its disk.
    promised: Position,
}

impl Gap {
    pub fn widened(
        earlier: Option<Gap>,
        known: u64,
        resumed: u64,
        mut promised: Position,
        doubt: Option<Doubt>,
    ) -> Option<Gap> {
        match doubt {
            Some(Doubt::Entries(bound)) => promised.index = promised.index.max(bound.index),
            Some(_) => return None,
            None => {}
        }
        let gap = Gap {
            known,
            resumed,
            promised,
        };
        // The disk knows the incarnations between two gaps, so only one can be described.
        Some(
            earlier
                .filter(|it| it.resumed <= known)
                .map_or(gap, |it| Gap { promised, ..it }),
        )
    }
}

/// A peer's incarnation, and the highest term and index that it has promised.
type Memory = BTreeMap<NodeId, (u64, Position)>;

#[derive(Default)]
pub(super) struct Witnesses {
    /// The present memory, and the one at each of the last saves. The last is durable.
    memories: BTreeMap<NodeId, [Memory; 1 + SAVES_UNTIL_DURABLE as usize]>,
    loses_writes: BTreeSet<NodeId>,
}

impl Witnesses {
    pub fn loses_writes(&self, id: NodeId) -> bool {
        self.loses_writes.contains(&id)
    }

    pub fn damaged(&mut self, id: NodeId, loses_writes: bool) {
        self.memories.remove(&id);
        self.loses_writes.extend(loses_writes.then_some(id));
    }

    pub fn saves(&mut self, id: NodeId) {
        let memories = self.memories.entry(id).or_default();
        memories.rotate_right(1);
        memories[0] = memories[1].clone();
    }

    pub fn boots(&mut self, id: NodeId) {
        let [newer @ .., durable] = self.memories.entry(id).or_default();
        newer.fill(durable.clone());
    }

    pub fn hears(
        &mut self,
        to: NodeId,
        from: NodeId,
        incarnation: u64,
        gap: Option<Gap>,
        claim: Claim,
    ) -> Judged {
        let memory = &mut self.memories.entry(to).or_default()[0];
        let (then, promised) = memory.entry(from).or_default();
        if *then != incarnation {
            if let Some(gap) = gap.filter(|gap| gap.resumed == incarnation)
                && (*then > gap.known || *promised > gap.promised)
            {
                return Err(format!(
                    "it remembers more of n{from} than that member's disk has, and takes its word"
                ));
            }
            (*then, *promised) = (incarnation, Position::default());
        }
        match claim {
            Claim::Accepts(term, index) => *promised = Position::new(term, index).max(*promised),
            Claim::Votes(term, _) => *promised = Position::new(term, Index(0)).max(*promised),
            _ => {}
        }
        Ok(())
    }
}
