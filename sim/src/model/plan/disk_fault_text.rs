//! The text form of a disk's faults, which plans of a cluster and of one store share:
//! `rot file=log-* sector=3` and `fail op=sync nth=1 fault=eio`. Each `visit` lists the fields of a
//! line, for both parsing and printing (see `fields.rs`).

use super::fields::{Line, Visit};
use super::words::NTH_MAX;
use crate::disk::{Damage, DamageKind, FailTrigger, FaultKind, OpKind, Pattern};

/// Damage at any place of a file whose name matches.
pub fn damage_in(file: &str, kind: DamageKind) -> Damage {
    Damage {
        kind,
        file: file.to_string(),
        sector: None,
        bit: None,
    }
}

pub(super) fn damage_name(damage: &Damage) -> &'static str {
    match damage.kind {
        DamageKind::Rot => "rot",
        DamageKind::Unreadable => "unreadable",
    }
}

impl Line for Damage {
    fn visit(&mut self, v: &mut impl Visit) {
        v.key("file", &mut self.file);
        v.option("sector", &mut self.sector);
        if self.kind == DamageKind::Rot {
            v.option("bit", &mut self.bit);
        }
    }
}

/// The value that parsing a `fail` line starts from.
pub(super) fn next_sync_fails() -> FailTrigger {
    FailTrigger {
        pattern: Pattern {
            kind: Some(OpKind::Sync),
            name: "*".to_string(),
        },
        nth: 1,
        fault: FaultKind::Eio,
    }
}

impl Line for FailTrigger {
    fn visit(&mut self, v: &mut impl Visit) {
        v.key("op", &mut self.pattern);
        v.number("nth", &mut self.nth, 1..=NTH_MAX);
        v.key("fault", &mut self.fault);
    }
}
