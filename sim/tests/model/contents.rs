//! Converts between the real store's contents and the test's model of them (`expect.rs`). The model
//! keeps only indexes, terms and sizes; the bytes of entries and snapshots are derived from those.

use afterimage_engine::raft::LogView;
use afterimage_engine::store::Store;
use afterimage_engine::{Entry, EntryKind, Error, Index, SnapshotMeta, Term};
use afterimage_sim::rng::hash;
use afterimage_testing::{StoreExt, meta};

use crate::model::expect::{Contents, Item, List, Snapshot, Vote};

/// The model's number for a hard state without a vote.
pub const NO_VOTE: u64 = 0;

/// Reads the whole store into the model's types. Panics if any data differs from the derived bytes.
pub fn read(store: &Store) -> Result<Contents, Error> {
    let mut items = Vec::new();
    for e in store.read_log(/* bytes at a time */ 1000)? {
        let item = Item {
            term: e.term.0,
            size: e.data.len(),
        };
        assert_eq!(e, entry(e.index.0, item), "a wrong byte");
        items.push(item);
    }
    let mut snapshot = None;
    if let Some((meta, data)) = store.read_snapshot()? {
        let found = Snapshot {
            last: meta.last_index.0,
            term: meta.last_term.0,
            bytes: data.len(),
        };
        assert!(data == found.data(), "a wrong byte");
        assert_eq!(meta, found.meta());
        snapshot = Some(found);
    }
    let hard_state = store.hard_state();
    Ok(Contents {
        log: List {
            base: store.first_index().0 - 1,
            items,
        },
        vote: Vote {
            term: hard_state.term.0,
            vote: hard_state.vote.map_or(NO_VOTE, |id| id.0),
        },
        snapshot,
    })
}

/// The entry that a model's item stands for.
pub fn entry(index: u64, item: Item) -> Entry {
    let word = hash(&[index, item.term, item.size as u64]).to_le_bytes();
    Entry {
        index: Index(index),
        term: Term(item.term),
        kind: EntryKind::Command,
        timestamp_ms: 7,
        data: word.into_iter().cycle().take(item.size).collect(),
    }
}

impl Snapshot {
    pub fn meta(&self) -> SnapshotMeta {
        meta(self.term, self.last)
    }

    pub fn data(&self) -> Vec<u8> {
        let word = hash(&[self.last, self.term]).to_le_bytes();
        word.into_iter().cycle().take(self.bytes).collect()
    }
}
