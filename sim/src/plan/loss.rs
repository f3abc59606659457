//! The steps that take data from a member that is down. [`Action`] is released and can't grow, so
//! the base of a plan has each as a `kill`, and [`Losses`] says what else happens.

use super::fields::{Line, Visit};
use super::words::HOUR_MS;
use super::{Action, Step};
use crate::member::interned;

/// A plan can have this many such steps, because `Runner` is released as `Copy`.
pub(crate) const LOSSES_MAX: usize = 16;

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
    pub(super) const ALL: [Loss; 4] = [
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
}

impl Line for (Action, Loss) {
    fn visit(&mut self, v: &mut impl Visit) {
        self.0.visit(v);
        match &mut self.1 {
            Loss::Wipe => {}
            Loss::RollBack { by_ms } => v.number("by", by_ms, 0..=HOUR_MS),
            Loss::Delete { file } => {
                let mut text = (*file).to_owned();
                v.key("file", &mut text);
                *file = interned(&text);
            }
            Loss::RotEntries { mask, headers } => {
                v.number("mask", mask, 0..=u64::MAX);
                v.flag("headers", headers);
            }
        }
    }
}

/// By the IDs of their steps, which shrinking keeps.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Losses([Option<(u32, Loss)>; LOSSES_MAX]);

impl Losses {
    pub fn of(&self, step: &Step) -> Option<Loss> {
        let (_, loss) = self.0.iter().flatten().find(|(id, _)| *id == step.id)?;
        matches!(step.action, Action::Kill { .. }).then_some(*loss)
    }

    /// Returns false if there is no room.
    pub fn add(&mut self, step_id: u32, loss: Loss) -> bool {
        let free = self.0.iter_mut().find(|place| place.is_none());
        free.map(|place| *place = Some((step_id, loss))).is_some()
    }
}
