//! Each open log reader *pins* the lowest index that it still needs. Purging stops at the pins.

use std::collections::BTreeMap;

use crate::ids::Index;

/// The pins of all open readers, by reader ID.
#[derive(Debug, Default)]
pub(crate) struct Pins {
    by_reader: BTreeMap<u64, Index>,
    next_id: u64,
}

impl Pins {
    /// Adds a reader that begins at `from`, and returns its ID.
    pub fn add(&mut self, from: Index) -> u64 {
        let id = self.next_id;
        self.next_id += 1;
        self.by_reader.insert(id, from);
        id
    }

    /// The reader no longer needs anything below `index`.
    pub fn advance(&mut self, reader: u64, index: Index) {
        if let Some(lowest) = self.by_reader.get_mut(&reader) {
            *lowest = index;
        }
    }

    pub fn remove(&mut self, reader: u64) {
        self.by_reader.remove(&reader);
    }

    /// Drops the pins below `first`. Called by a snapshot install, which does not wait for readers.
    pub fn release_below(&mut self, first: Index) {
        self.by_reader.retain(|_, lowest| *lowest >= first);
    }

    /// The lowest index that any reader needs.
    pub fn lowest(&self) -> Option<Index> {
        self.by_reader.values().copied().min()
    }

    pub fn len(&self) -> usize {
        self.by_reader.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_slowest_reader_decides_what_is_kept() {
        let mut pins = Pins::default();
        assert_eq!(pins.lowest(), None);
        let (slow, fast) = (pins.add(Index(3)), pins.add(Index(3)));
        pins.advance(fast, Index(9));
        assert_eq!(pins.lowest(), Some(Index(3)));
        pins.remove(slow);
        assert_eq!(pins.lowest(), Some(Index(9)));
        // A removed reader can no longer be moved.
        pins.advance(slow, Index(1));
        assert_eq!(pins.lowest(), Some(Index(9)));
        pins.release_below(Index(9));
        assert_eq!(pins.lowest(), Some(Index(9)));
        pins.release_below(Index(10));
        assert_eq!(pins.lowest(), None);
    }
}
