//! A member that stops for damage still has its promises in memory. If it can save them, a lost write
//! is no longer silent.

use afterimage_engine::repair::{Doubt, Position};
use afterimage_sim::disk::{FaultKind, OpKind, OpOutcome, OpRecord};

/// So many failed operations may prevent the save.
const REFUSALS_MAX: u32 = 2;

/// A damaged file gets a second name, which the record may have.
pub(super) fn is_on_member_file(op: &OpRecord) -> bool {
    op.path.trim_end_matches(".tmp").ends_with("member")
}

#[derive(Clone, Default)]
pub(super) struct LastSave {
    /// A fault of this incarnation may have prevented or undone every save.
    is_hindered: bool,
    /// The failed operations on the file `member` since its last sync. A lost write counts fully.
    refusals: u32,
    /// The last entry that the next open must have, or doubt.
    promised: Option<Position>,
}

impl LastSave {
    pub fn boot(&mut self) {
        (self.is_hindered, self.refusals) = (false, 0);
    }

    pub fn hinder(&mut self) {
        (self.is_hindered, self.promised) = (true, None);
    }

    /// Damage may destroy a save that was made, but a later save overwrites it.
    pub fn undo(&mut self) {
        self.promised = None;
    }

    #[inline]
    pub fn observe(&mut self, op: &OpRecord) {
        use FaultKind::{Erofs, Lost, Misdirected, Short};
        let is_member = || is_on_member_file(op);
        match op.outcome {
            OpOutcome::Injected(Erofs | Misdirected) => self.hinder(),
            OpOutcome::Injected(Lost) if is_member() => self.refusals = REFUSALS_MAX,
            OpOutcome::Injected(Short) => {}
            OpOutcome::Injected(_) => self.refusals += u32::from(is_member()),
            OpOutcome::Ok if op.kind == OpKind::Sync && is_member() => self.refusals = 0,
            _ => {}
        }
    }

    pub fn is_made(&mut self, promised: Position) {
        self.promised = (!self.is_hindered && self.refusals < REFUSALS_MAX).then_some(promised);
    }

    /// The promised entry, if an open with this end of the log and this doubt has forgotten it.
    pub fn opens(&mut self, end: Position, doubt: Option<Doubt>) -> Option<Position> {
        let is_forgotten = |it: &Position| end < *it && doubt < Some(Doubt::Entries(*it));
        self.promised.take().filter(is_forgotten)
    }
}
