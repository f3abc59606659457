//! A member that learns of a loss from a witness has its doubt only in memory at first. The doubt is
//! durable at the sync of the first save of the file `member` that begins afterwards.

use afterimage_sim::disk::{CrashPoint, OpKind, OpOutcome, OpRecord};

use super::last_save::is_on_member_file;

#[derive(Clone, Default)]
pub(super) struct NoticeSave {
    /// A save has written, and has not synced. It lacks whatever the member learns now.
    is_saving: bool,
    syncs_left: u32,
}

impl NoticeSave {
    pub fn set_pending(&mut self, is_pending: bool) {
        self.syncs_left = if is_pending {
            1 + u32::from(self.is_saving)
        } else {
            0
        };
    }

    /// Whether a crash may still lose the doubt.
    pub fn is_pending(&self) -> bool {
        self.syncs_left > 0
    }

    #[inline]
    pub fn observe(&mut self, op: &OpRecord) {
        match (op.kind, op.outcome) {
            (OpKind::Write, _) if is_on_member_file(op) => self.is_saving = true,
            (OpKind::Sync, OpOutcome::Ok | OpOutcome::Crash(CrashPoint::After))
                if is_on_member_file(op) =>
            {
                self.is_saving = false;
                self.syncs_left = self.syncs_left.saturating_sub(1);
            }
            _ => {}
        }
    }
}
