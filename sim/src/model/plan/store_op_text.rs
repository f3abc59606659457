//! The text form of a plan's steps for one store, such as `save upto=1 bytes=300`. A step has a
//! `name`, defaults in `store_actions`, and a list of fields in `visit`, which serves both parsing
//! and printing (see `fields.rs`).

use afterimage_host::{Index, Term};

use super::disk_fault_text::{damage_in, damage_name, next_sync_fails};
use super::fields::{Line, Visit};
use super::problem::Problem;
use super::words::{DATA_BYTES_MAX, NTH_MAX, POSITION_MAX, SPACE_BYTES_MAX, Word};
use super::{StoreEntry, StoreOp};
use crate::disk::{CrashPoint, DamageKind, Pattern};
use crate::model::Action;

impl StoreOp {
    pub fn name(&self) -> &'static str {
        match self {
            StoreOp::Append { .. } => "append",
            StoreOp::Sync => "sync",
            StoreOp::Truncate { .. } => "truncate",
            StoreOp::HardState { .. } => "hard_state",
            StoreOp::Save { .. } => "save",
            StoreOp::Install { .. } => "install",
            StoreOp::Commit { .. } => "commit",
            StoreOp::Read { .. } => "read",
            StoreOp::Clean { .. } => "clean",
            StoreOp::Prepare { .. } => "prepare",
            StoreOp::Wait => "wait",
            StoreOp::Crash { .. } => "crash",
            StoreOp::Cut { .. } => "cut",
            StoreOp::Kill => "kill",
            StoreOp::KillAt { .. } => "kill_at",
            StoreOp::Restart => "restart",
            StoreOp::Fail(_) => "fail",
            StoreOp::Full { .. } => "full",
            StoreOp::Space => "space",
            StoreOp::Heal => "heal",
            StoreOp::Evict => "evict",
            StoreOp::Damage(damage) => damage_name(damage),
            StoreOp::Check => "check",
        }
    }
}

/// One value of each kind of step, with the defaults for fields that a line leaves out.
pub fn store_actions() -> Vec<Action> {
    let unset = Index(0);
    [
        StoreOp::Append {
            entries: Vec::new(),
            unsynced: false,
        },
        StoreOp::Sync,
        StoreOp::Truncate { from: unset },
        StoreOp::HardState {
            term: Term(0),
            vote: None,
        },
        StoreOp::Save {
            upto: unset,
            bytes: 0,
            background: false,
        },
        StoreOp::Install {
            last: unset,
            term: Term(0),
            bytes: 0,
            background: false,
        },
        StoreOp::Commit { upto: unset },
        StoreOp::Read {
            from: unset,
            background: false,
        },
        StoreOp::Clean { background: false },
        StoreOp::Prepare { background: false },
        StoreOp::Wait,
        StoreOp::crash(Pattern::any(), 1, CrashPoint::Before, None),
        StoreOp::Cut { keep: None },
        StoreOp::Kill,
        StoreOp::KillAt {
            pattern: Pattern::any(),
            nth: 1,
        },
        StoreOp::Restart,
        StoreOp::Fail(next_sync_fails()),
        StoreOp::Full { bytes: 0 },
        StoreOp::Space,
        StoreOp::Heal,
        StoreOp::Evict,
        StoreOp::Damage(damage_in("*", DamageKind::Rot)),
        StoreOp::Damage(damage_in("*", DamageKind::Unreadable)),
        StoreOp::Check,
    ]
    .map(Action::Store)
    .into()
}

impl Line for StoreOp {
    fn visit(&mut self, v: &mut impl Visit) {
        let position = 1..=POSITION_MAX;
        match self {
            StoreOp::Append { entries, unsynced } => {
                v.flag("unsynced", unsynced);
                v.words("entry", entries);
            }
            StoreOp::Truncate { from } => v.required_number("from", &mut from.0, position),
            StoreOp::HardState { term, vote } => {
                v.required_number("term", &mut term.0, position);
                v.option("vote", vote);
            }
            StoreOp::Save {
                upto,
                bytes,
                background,
            } => {
                v.flag("background", background);
                v.required_number("upto", &mut upto.0, position);
                v.number("bytes", bytes, 0..=DATA_BYTES_MAX);
            }
            StoreOp::Install {
                last,
                term,
                bytes,
                background,
            } => {
                v.flag("background", background);
                v.required_number("last", &mut last.0, position.clone());
                v.required_number("term", &mut term.0, position);
                v.number("bytes", bytes, 0..=DATA_BYTES_MAX);
            }
            StoreOp::Read { from, background } => {
                v.flag("background", background);
                v.required_number("from", &mut from.0, position);
            }
            StoreOp::Commit { upto } => v.required_number("upto", &mut upto.0, position),
            StoreOp::Crash { trigger, keep } => {
                v.key("op", &mut trigger.pattern);
                v.number("nth", &mut trigger.nth, 1..=NTH_MAX);
                v.key("point", &mut trigger.point);
                v.option("keep", keep);
            }
            StoreOp::KillAt { pattern, nth } => {
                v.key("op", pattern);
                v.number("nth", nth, 1..=NTH_MAX);
            }
            StoreOp::Cut { keep } => v.option("keep", keep),
            StoreOp::Fail(trigger) => trigger.visit(v),
            StoreOp::Damage(damage) => damage.visit(v),
            StoreOp::Full { bytes } => v.number("bytes", bytes, 0..=SPACE_BYTES_MAX),
            StoreOp::Clean { background } | StoreOp::Prepare { background } => {
                v.flag("background", background);
            }
            StoreOp::Sync
            | StoreOp::Wait
            | StoreOp::Kill
            | StoreOp::Restart
            | StoreOp::Space
            | StoreOp::Heal
            | StoreOp::Evict
            | StoreOp::Check => {}
        }
    }
}

/// The entries of an append must follow one another, and must not be too large together.
pub(super) fn check_entries(entries: &[StoreEntry]) -> Result<(), Problem> {
    if let Some([before, entry]) = entries.windows(2).find(|pair| !pair[1].follows(&pair[0])) {
        let (index, term, before) = (before.index.next(), before.term, before.print());
        let allowed = format!("index {index} in term {term} or later, after {before}");
        return Err(Problem::invalid("entry", &entry.print(), allowed));
    }
    let bytes: u64 = entries.iter().map(|entry| entry.bytes).sum();
    if bytes > DATA_BYTES_MAX {
        let found = format!("{bytes} bytes");
        let allowed = format!("up to {DATA_BYTES_MAX} bytes in one step");
        return Err(Problem::invalid("entries", &found, allowed));
    }
    Ok(())
}
