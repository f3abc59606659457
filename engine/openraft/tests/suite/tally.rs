//! The state machine of this test suite. It only remembers which log indexes were applied.

use afterimage_engine::store::SnapshotSource;
use afterimage_openraft::{LogId, Machine};

use crate::Types;

/// The applied indexes, as 8 little-endian bytes each. A snapshot is a copy of these bytes.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct Tally {
    pub applied: Vec<u8>,
}

impl Machine<Types> for Tally {
    fn apply(&mut self, log_id: LogId, _: Option<String>) -> u64 {
        self.applied.extend(log_id.index.to_le_bytes());
        log_id.index
    }

    fn snapshot(&self) -> Box<dyn SnapshotSource> {
        Box::new(std::io::Cursor::new(self.applied.clone()))
    }

    fn reset(&mut self) {
        self.applied.clear();
    }

    fn restore(&mut self, piece: &[u8]) {
        self.applied.extend(piece);
    }

    fn restored(&mut self) -> Result<(), String> {
        match self.applied.len() % 8 {
            0 => Ok(()),
            more => Err(format!("{more} bytes too many")),
        }
    }
}
