//! Makes the entries and snapshots for the simulation of a single store. A plan gives only their
//! terms, indexes and lengths (`1/2:8` is term 1, index 2, 8 bytes); the data is derived from them.

use std::io::{self, Cursor};

use afterimage_engine::store::{Install, SnapshotSource};
use afterimage_engine::{Entry, EntryKind, Index, Membership, NodeId, SnapshotMeta, Term};
use afterimage_sim::plan::{HostSetup, StoreEntry};
use afterimage_sim::rng::hash;
use afterimage_sim::trace::TraceEvent;
use afterimage_sim::trace::blame::AfterFault;

use super::NODE;

pub(crate) fn entry(e: &StoreEntry) -> Entry {
    let data = repeated(hash(&[e.term.0, e.index.0]), e.bytes);
    Entry::command(e.index, e.term, data)
}

/// The entry of a host that `varies`.
pub(super) fn varied_entry(e: &StoreEntry) -> Entry {
    let draw = |nth| hash(&[e.term.0, e.index.0, nth]);
    let mut data = repeated(draw(0), e.bytes);
    let zeros_from = [0, draw(1) % (e.bytes + 1), e.bytes][draw(2) as usize % 3];
    data[zeros_from as usize..].fill(0);
    Entry {
        kind: [EntryKind::Command, EntryKind::Blank, EntryKind::Membership][draw(3) as usize % 3],
        timestamp_ms: draw(4) as i64,
        ..Entry::command(e.index, e.term, data)
    }
}

pub(super) fn meta(last_index: Index, last_term: Term, host: HostSetup) -> SnapshotMeta {
    // With 62 learners the membership fills its sector.
    let learners = if host.varies {
        [0, 1, 62, 70][last_index.0 as usize % 4]
    } else {
        0
    };
    let (voters, learners) = (vec![NODE], (2..2 + learners).map(NodeId).collect());
    SnapshotMeta {
        last_index,
        last_term,
        membership: Membership { voters, learners },
    }
}

/// Gives less than it is asked for, or more, as `SnapshotSource` permits.
pub(super) struct UnevenSource {
    pub data: Cursor<Vec<u8>>,
    /// It fails in place of its last piece.
    pub fails: bool,
}

impl SnapshotSource for UnevenSource {
    fn read(&mut self, out: &mut Vec<u8>, max: usize) -> bool {
        let draw = hash(&[self.data.position(), self.data.get_ref().len() as u64]);
        self.data.read(out, 1 + draw as usize % (5 * max + 1))
    }

    fn try_read(&mut self, out: &mut Vec<u8>, max: usize) -> io::Result<bool> {
        let before = out.len();
        match self.read(out, max) {
            false if self.fails => {
                out.truncate(before);
                Err(io::Error::other(AfterFault(
                    "the state machine fails".to_owned(),
                )))
            }
            has_more => Ok(has_more),
        }
    }
}

/// The data of a snapshot, and the event that tells the checkers that the store was given it.
pub(super) fn snapshot(
    last_index: Index,
    last_term: Term,
    bytes: u64,
    host: HostSetup,
) -> (Vec<u8>, TraceEvent) {
    let mut data = repeated(hash(&[last_index.0, last_term.0, bytes]), bytes);
    if host.varies {
        // Otherwise all chunks are equal, and one in the wrong place goes unnoticed.
        data.iter_mut()
            .step_by(61)
            .zip(0u32..)
            .for_each(|(byte, nth)| *byte = nth as u8);
    }
    let given = TraceEvent::SnapshotGiven {
        last_index,
        last_term,
        crc: crc32fast::hash(&data),
    };
    (data, given)
}

fn repeated(word: u64, bytes: u64) -> Vec<u8> {
    let mut data = word.to_le_bytes().repeat(bytes.div_ceil(8) as usize);
    data.truncate(bytes as usize);
    data
}

/// Gives an install all of its data. Returns whether it has refused each piece that came out of turn.
pub(super) fn push_pieces(install: &mut Install, data: &[u8], varies: bool) -> bool {
    let (mut rest, mut is_right) = (data, true);
    loop {
        let len = if varies {
            1 + hash(&[rest.len() as u64]) as usize % (data.len() + 1)
        } else {
            rest.len()
        };
        let (offset, piece) = (
            install.wanted(),
            rest.split_off(..len.min(rest.len())).unwrap_or_default(),
        );
        is_right &= !install.push(offset + 1, piece.to_vec(), false)
            && install.push(offset, piece.to_vec(), rest.is_empty())
            && !install.push(offset, piece.to_vec(), false);
        if rest.is_empty() {
            return is_right;
        }
    }
}

#[cfg(test)]
mod tests {
    use afterimage_sim::run::RunOptions;

    #[test]
    fn a_snapshot_has_the_same_data_with_chunks_of_any_size() {
        let plan = "plan 1\nscenario store\ncluster chunk_bytes=100\n\
                    s1 append 1/1:8\ns2 save upto=1 bytes=300\ns3 restart\ns4 check";
        let report = crate::single::run_store(&plan.parse().unwrap(), &RunOptions::default());
        assert_eq!(report.violation, None);
    }
}
