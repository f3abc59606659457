//! Makes the entries and snapshots for the simulation of a single store. A plan gives only their
//! terms, indexes and lengths (`1/2:8` is term 1, index 2, 8 bytes); the data is derived from them.

use afterimage_engine::{Entry, Index, Membership, SnapshotMeta, Term};

use super::NODE;
use crate::plan::StoreEntry;
use crate::rng::hash;
use crate::trace::TraceEvent;

pub(crate) fn entry(e: &StoreEntry) -> Entry {
    let data = repeated(hash(&[e.term.0, e.index.0]), e.bytes);
    Entry::command(e.index, e.term, data)
}

pub(super) fn meta(last_index: Index, last_term: Term) -> SnapshotMeta {
    SnapshotMeta {
        last_index,
        last_term,
        membership: Membership::of([NODE]),
    }
}

/// The data of a snapshot, and the event that tells the checkers that the store was given it.
pub(super) fn snapshot(last_index: Index, last_term: Term, bytes: u64) -> (Vec<u8>, TraceEvent) {
    let data = repeated(hash(&[last_index.0, last_term.0, bytes]), bytes);
    let given = TraceEvent::SnapshotGiven {
        last_index,
        last_term,
        crc: crc32fast::hash(&data),
    };
    (data, given)
}

fn repeated(word: u64, bytes: u64) -> Vec<u8> {
    let endless = word.to_le_bytes().into_iter().cycle();
    endless.take(bytes as usize).collect()
}

#[cfg(test)]
mod tests {
    use crate::run::RunOptions;

    #[test]
    fn a_snapshot_has_the_same_data_with_chunks_of_any_size() {
        let plan = "plan 1\nscenario store\ncluster chunk_bytes=100\n\
                    s1 append 1/1:8\ns2 save upto=1 bytes=300\ns3 restart\ns4 check";
        let report = crate::single::run_store(&plan.parse().unwrap(), &RunOptions::default());
        assert_eq!(report.violation, None);
    }
}
