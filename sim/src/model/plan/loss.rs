//! The steps that stop a member and take data from its disk: `wipe`, `roll_back`, `delete` and
//! `rot_entries`.

use super::fields::{Line, Visit};
use super::words::HOUR_MS;
use crate::disk::DamageKind;
use crate::model::member::interned;
use crate::model::{Action, Target};

// The kinds of faults that report a loss.
pub const DISK_WIPED: &str = "disk-wiped";
pub const DISK_ROLLED_BACK: &str = "disk-rolled-back";
pub const FILE_DELETED: &str = "file-deleted";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loss {
    /// The member starts on an empty disk.
    Wipe,
    /// It starts on a copy of its disk from this long ago.
    RollBack { by_ms: u64 },
    /// One of the files whose name matches is gone.
    Delete { file: &'static str },
    /// A bit flips in some of the log's last 64 entries. Bit 0 of the mask is the last one.
    /// `headers`: it may flip in a record's header too, from which a member can correct it.
    RotEntries { mask: u64, headers: bool },
}

impl Loss {
    /// With the defaults of their keys.
    pub const ALL: [Loss; 4] = [
        Loss::Wipe,
        Loss::RollBack { by_ms: 1000 },
        Loss::Delete { file: "*" },
        Loss::RotEntries {
            mask: 1,
            headers: false,
        },
    ];

    pub fn name(self) -> &'static str {
        match self {
            Loss::Wipe => "wipe",
            Loss::RollBack { .. } => "roll_back",
            Loss::Delete { .. } => "delete",
            Loss::RotEntries { .. } => "rot_entries",
        }
    }

    /// The kind of fault under which a run records its effect.
    pub fn observed(self) -> &'static str {
        match self {
            Loss::Wipe => DISK_WIPED,
            Loss::RollBack { .. } => DISK_ROLLED_BACK,
            Loss::Delete { .. } => FILE_DELETED,
            Loss::RotEntries { .. } => DamageKind::Rot.observed(),
        }
    }

    /// The step in which `target` loses this, and starts again after `down_ms`.
    pub fn action(self, target: Target, down_ms: u64) -> Action {
        Action::LoseData {
            target,
            loss: self,
            down_ms,
        }
    }
}

impl Line for Loss {
    fn visit(&mut self, v: &mut impl Visit) {
        match self {
            Loss::Wipe => {}
            Loss::RollBack { by_ms } => v.number("by", by_ms, 0..=HOUR_MS),
            Loss::Delete { file } => {
                let mut text = (*file).to_owned();
                v.key("file", &mut text);
                *file = interned(&text);
            }
            Loss::RotEntries { mask, headers } => {
                v.bits("mask", mask);
                v.flag("headers", headers);
            }
        }
    }
}
