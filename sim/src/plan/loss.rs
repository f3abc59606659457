//! The steps that stop a member and take data from its disk: `wipe`, `roll_back`, `delete` and
//! `rot_entries`.
//!
//! [`Action`] is released and can get no variant. So each is an [`Action::Damage`] that has the
//! step's text, such as `wipe down=200`, in place of a file's name. No name in a plan has a space.
//! Only this file knows that: others use [`Loss::action`] and [`Action::loss`].

use super::disk_fault_text::damage_in;
use super::fields::{self, Line, Visit};
use super::words::HOUR_MS;
use super::{Action, Target};
use crate::check::{DISK_ROLLED_BACK, DISK_WIPED, FILE_DELETED};
use crate::disk::DamageKind;
use crate::member::interned;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Loss {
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

    pub(super) fn name(self) -> &'static str {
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
        let fields = fields::print(&(self, down_ms)).join(" ");
        let damage = damage_in(&format!("{} {fields}", self.name()), DamageKind::Rot);
        Action::Damage { target, damage }
    }
}

impl Action {
    /// The arguments of [`Loss::action`], if the step is such a one.
    pub(crate) fn loss(&self) -> Option<(Loss, u64)> {
        let Action::Damage { damage, .. } = self else {
            return None;
        };
        let (name, fields) = damage.file.split_once(' ')?;
        let mut line = (Loss::ALL.into_iter().find(|it| it.name() == name)?, 0);
        fields::read(&mut line, &Vec::from_iter(fields.split(' '))).ok()?;
        Some(line)
    }
}

/// With the time for which the member is down.
impl Line for (Loss, u64) {
    fn visit(&mut self, v: &mut impl Visit) {
        v.number("down", &mut self.1, 0..=HOUR_MS);
        match &mut self.0 {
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
