//! Decides from a damaged disk's bytes whether an open could have noticed the loss of the log's end.

use afterimage_host::Index;
use afterimage_host::repair::Position;

use super::StoreModel;
use crate::disk::{FaultKind, OpOutcome};
use crate::model::trace::{Contents, TraceEvent};

/// What the damage had spared when the latest open began. Further damage empties it.
#[derive(Debug, Clone, Default)]
pub struct Intact {
    /// Each record of the log, with the index that it states to be durable.
    pub records: Vec<(Position, Index)>,
    pub hint: Index,
}

impl Intact {
    /// The acknowledged entries that are intact, and that the open has dropped.
    pub(super) fn dropped<'a>(
        &'a self,
        acked: &'a StoreModel,
        found: &'a Contents,
    ) -> impl Iterator<Item = &'a (Position, Index)> {
        self.records.iter().filter(|(at, _)| {
            (found.last_index.next()..=acked.durable_index()).contains(&at.index)
                && acked.term(at.index) == Some(at.term)
                && !acked.discarded_by(found)
        })
    }

    /// The last of those that no torn write explains: it continues the records that were found, or it
    /// proves that the first missing one was durable.
    pub fn wrongly_dropped(&self, acked: &StoreModel, found: &Contents) -> Option<Position> {
        let missing = found.last_index.next();
        let is_wrong = |(at, floor): &&(Position, Index)| {
            *floor >= missing || (at.index == missing && found.last_index > found.snapshot_index())
        };
        self.dropped(acked, found)
            .filter(is_wrong)
            .map(|(at, _)| *at)
            .max()
    }
}

/// The files in which a fault may have removed data without leaving a bad checksum.
#[derive(Debug, Clone, Copy, Default)]
pub struct SilentLosses {
    pub log: bool,
    pub hard_state: bool,
}

impl SilentLosses {
    /// `fault` must be of the kind `DiskDamage::Silent`.
    pub fn add(&mut self, fault: &TraceEvent) {
        let TraceEvent::Disk(op) = fault else {
            (self.log, self.hard_state) = (true, true);
            return;
        };
        // A misdirected sector of zeros can erase the end of the log.
        let is_misdirected = op.outcome == OpOutcome::Injected(FaultKind::Misdirected);
        let is_of = |name| op.path.contains(name);
        self.log |= is_misdirected || is_of("/log-") || is_of("/segment-");
        self.hard_state |= is_of("/hardstate");
    }
}
