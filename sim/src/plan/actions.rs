//! The text form of steps: for each action its name, its fields with their bounds, and its defaults.

use afterimage_engine::{Index, NodeId, Term};

use super::fields::{Line, Visit};
use super::problem::Problem;
use super::words::{DATA_BYTES_MAX, HOUR_MS, NTH_MAX, POSITION_MAX, SPACE_BYTES_MAX, Word};
use super::{Action, Ask, Cluster, MessageKind, Milestone, Side, StoreEntry, StoreOp, Target};
use crate::disk::{
    CrashPoint, CrashTrigger, Damage, DamageKind, FailTrigger, FaultKind, OpKind, Pattern,
};

impl Action {
    /// The step's name in text. Some names stand for two actions, and the plan's scenario decides
    /// which.
    pub fn name(&self) -> &'static str {
        match self {
            Action::Partition { .. } => "partition",
            Action::Crash { .. } => "crash",
            Action::Kill { .. } => "kill",
            Action::Fail { .. } => "fail",
            Action::Full { .. } => "full",
            Action::Evict { .. } => "evict",
            Action::Slow { .. } => "slow",
            Action::Lose { .. } => "lose",
            Action::Mend { .. } => "mend",
            Action::Await { .. } => "await",
            Action::Heal => "heal",
            Action::Damage { damage, .. } => damage_name(damage),
            Action::Ask { ask, .. } => match ask {
                Ask::AddLearner => "add_learner",
                Ask::Promote => "promote",
                Ask::Remove => "remove",
                Ask::Transfer => "transfer",
            },
            Action::LoseDisk { .. } => "lose_disk",
            Action::Pause { .. } => "pause",
            Action::Jump { .. } => "jump",
            Action::Store(op) => match op {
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
            },
        }
    }

    /// The target of the step, if it aims at one node.
    pub fn target(&self) -> Option<Target> {
        self.clone().target_mut().copied()
    }

    /// Like [`Action::target`], but mutable.
    pub fn target_mut(&mut self) -> Option<&mut Target> {
        match self {
            Action::Crash { target, .. }
            | Action::Kill { target, .. }
            | Action::Fail { target, .. }
            | Action::Full { target, .. }
            | Action::Evict { target }
            | Action::Damage { target, .. }
            | Action::Slow { target, .. }
            | Action::Pause { target, .. }
            | Action::Jump { target, .. }
            | Action::Ask { target, .. }
            | Action::Await { target, .. }
            | Action::LoseDisk { target } => Some(target),
            Action::Partition { .. }
            | Action::Lose { .. }
            | Action::Mend { .. }
            | Action::Heal
            | Action::Store(_) => None,
        }
    }

    /// Checks what the bounds of single fields can't express, for example that a target exists in
    /// this cluster.
    pub(super) fn check(&self, cluster: &Cluster) -> Result<(), Problem> {
        let machines = u64::from(cluster.nodes + cluster.spares);
        let must_exist = |what: &str, text: String, ids: &[NodeId]| {
            if ids.iter().all(|id| id.0 <= machines) {
                return Ok(());
            }
            let allowed = format!("members n1 to n{machines}, as many as `cluster` says");
            Err(Problem::invalid(what, &text, allowed))
        };
        match self {
            Action::Partition { side, .. } => must_exist("side", side.print(), side.named()),
            Action::Lose { from, to, .. } => std::iter::once(from).chain(to).try_for_each(|side| {
                if matches!(side, Side::Ring | Side::Bridge(_)) {
                    return Err(Problem::invalid("side", &side.print(), "a set of members"));
                }
                must_exist("side", side.print(), side.named())
            }),
            Action::Store(StoreOp::Append { entries, .. }) => check_entries(entries),
            _ => match self.target() {
                Some(Target::Node(id)) => must_exist("target", id.print(), &[id]),
                _ => Ok(()),
            },
        }
    }
}

/// The entries of an append must follow one another, and must not be too large together.
fn check_entries(entries: &[StoreEntry]) -> Result<(), Problem> {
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

/// Each action of a cluster's plan, with the defaults of its keys.
pub(super) fn cluster_actions() -> Vec<Action> {
    let target = Target::Leader;
    vec![
        Action::Partition {
            side: Side::Leader,
            one_way: false,
            for_ms: 1000,
            flap_ms: 0,
        },
        Action::Crash {
            target,
            pattern: Pattern::any(),
            nth: 0,
            point: CrashPoint::Before,
            during: None,
            down_ms: 500,
            keep: None,
        },
        Action::Kill {
            target,
            down_ms: 200,
        },
        Action::Fail {
            target,
            trigger: fail_trigger(),
        },
        Action::Full {
            target,
            bytes: 0,
            for_ms: 1000,
        },
        Action::Evict { target },
        Action::Slow {
            target,
            factor: 10,
            for_ms: 1000,
        },
        Action::Damage {
            target,
            damage: damage(DamageKind::Rot),
        },
        Action::Damage {
            target,
            damage: damage(DamageKind::Unreadable),
        },
        Action::Lose {
            from: Side::Leader,
            to: None,
            kind: MessageKind::APPEND,
            for_ms: HOUR_MS,
        },
        Action::Mend { step: 0 },
        Action::Await {
            target,
            until: Milestone::Leads,
            nth: 1,
            within_ms: 5000,
        },
        Action::Heal,
        Action::Pause {
            target,
            for_ms: 500,
        },
        Action::Jump {
            target,
            by_ms: 1000,
            back: false,
        },
        ask(Ask::AddLearner),
        ask(Ask::Promote),
        ask(Ask::Remove),
        ask(Ask::Transfer),
        Action::LoseDisk { target },
    ]
}

fn ask(ask: Ask) -> Action {
    Action::Ask {
        ask,
        target: Target::Leader,
        stop: false,
        for_ms: 3000,
    }
}

/// Each action of a plan for one store, with the defaults of its keys.
pub(super) fn store_actions() -> Vec<Action> {
    let start = Index(0);
    [
        StoreOp::Append {
            entries: Vec::new(),
            unsynced: false,
        },
        StoreOp::Sync,
        StoreOp::Truncate { from: start },
        StoreOp::HardState {
            term: Term(0),
            vote: None,
        },
        StoreOp::Save {
            upto: start,
            bytes: 0,
            background: false,
        },
        StoreOp::Install {
            last: start,
            term: Term(0),
            bytes: 0,
            background: false,
        },
        StoreOp::Commit { upto: start },
        StoreOp::Read {
            from: start,
            background: false,
        },
        StoreOp::Clean { background: false },
        StoreOp::Prepare { background: false },
        StoreOp::Wait,
        StoreOp::Crash {
            trigger: CrashTrigger {
                pattern: Pattern::any(),
                nth: 1,
                point: CrashPoint::Before,
            },
            keep: None,
        },
        StoreOp::Cut { keep: None },
        StoreOp::Kill,
        StoreOp::KillAt {
            pattern: Pattern::any(),
            nth: 1,
        },
        StoreOp::Restart,
        StoreOp::Fail(fail_trigger()),
        StoreOp::Full { bytes: 0 },
        StoreOp::Space,
        StoreOp::Heal,
        StoreOp::Evict,
        StoreOp::Damage(damage(DamageKind::Rot)),
        StoreOp::Damage(damage(DamageKind::Unreadable)),
        StoreOp::Check,
    ]
    .map(Action::Store)
    .into()
}

/// Damage at any place of any file.
fn damage(kind: DamageKind) -> Damage {
    Damage {
        kind,
        file: "*".to_string(),
        sector: None,
        bit: None,
    }
}

fn damage_name(damage: &Damage) -> &'static str {
    match damage.kind {
        DamageKind::Rot => "rot",
        DamageKind::Unreadable => "unreadable",
    }
}

fn fail_trigger() -> FailTrigger {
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

impl Line for Damage {
    fn visit(&mut self, v: &mut impl Visit) {
        v.key("file", &mut self.file);
        v.option("sector", &mut self.sector);
        if self.kind == DamageKind::Rot {
            v.option("bit", &mut self.bit);
        }
    }
}

impl Line for Action {
    fn visit(&mut self, v: &mut impl Visit) {
        if let Some(target) = self.target_mut() {
            v.word("target", target);
        }
        match self {
            Action::Partition {
                side,
                one_way,
                for_ms,
                flap_ms,
            } => {
                v.word("side", side);
                v.flag("one_way", one_way);
                v.number("for", for_ms, 0..=HOUR_MS);
                // Written only if it is not 0.
                if *flap_ms > 0 || v.has_key("flap") {
                    v.number("flap", flap_ms, 0..=HOUR_MS);
                }
            }
            Action::Crash {
                pattern,
                nth,
                point,
                during,
                down_ms,
                keep,
                ..
            } => {
                v.option("during", during);
                if v.has_key("op") {
                    // If an operation is named, the default is its first occurrence, not "at once".
                    *nth = 1;
                }
                v.key("op", pattern);
                v.number("nth", nth, 0..=NTH_MAX);
                v.key("point", point);
                v.number("down", down_ms, 0..=HOUR_MS);
                v.option("keep", keep);
            }
            Action::Kill { down_ms, .. } => v.number("down", down_ms, 0..=HOUR_MS),
            Action::Fail { trigger, .. } => trigger.visit(v),
            Action::Full { bytes, for_ms, .. } => {
                v.number("bytes", bytes, 0..=SPACE_BYTES_MAX);
                v.number("for", for_ms, 0..=HOUR_MS);
            }
            Action::Damage { damage, .. } => damage.visit(v),
            Action::Slow { factor, for_ms, .. } => {
                v.number("factor", factor, 1..=1_000_000);
                v.number("for", for_ms, 0..=HOUR_MS);
            }
            Action::Lose {
                from,
                to,
                kind,
                for_ms,
            } => {
                v.word("side", from);
                v.option("to", to);
                v.require("kind");
                v.key("kind", kind);
                v.number("for", for_ms, 0..=HOUR_MS);
            }
            Action::Mend { step } => v.word("step", step),
            Action::Await {
                until,
                nth,
                within_ms,
                ..
            } => {
                v.require("until");
                v.key("until", until);
                v.number("nth", nth, 1..=NTH_MAX);
                v.number("within", within_ms, 1..=HOUR_MS);
            }
            Action::Ask {
                ask, stop, for_ms, ..
            } => {
                if *ask == Ask::Remove {
                    v.flag("stop", stop);
                }
                v.number("for", for_ms, 0..=HOUR_MS);
            }
            Action::Pause { for_ms, .. } => v.number("for", for_ms, 0..=HOUR_MS),
            Action::Jump { by_ms, back, .. } => {
                v.flag("back", back);
                v.number("by", by_ms, 0..=HOUR_MS);
            }
            Action::Evict { .. } | Action::LoseDisk { .. } | Action::Heal => {}
            Action::Store(op) => op.visit(v),
        }
    }
}

impl Line for StoreOp {
    fn visit(&mut self, v: &mut impl Visit) {
        let position = 1..=POSITION_MAX;
        match self {
            StoreOp::Append { entries, unsynced } => {
                v.flag("unsynced", unsynced);
                v.words("entry", entries);
            }
            StoreOp::Truncate { from } => {
                v.require("from");
                v.number("from", &mut from.0, position);
            }
            StoreOp::HardState { term, vote } => {
                v.require("term");
                v.number("term", &mut term.0, position);
                v.option("vote", vote);
            }
            StoreOp::Save {
                upto,
                bytes,
                background,
            } => {
                v.flag("background", background);
                v.require("upto");
                v.number("upto", &mut upto.0, position);
                v.number("bytes", bytes, 0..=DATA_BYTES_MAX);
            }
            StoreOp::Install {
                last,
                term,
                bytes,
                background,
            } => {
                v.flag("background", background);
                v.require("last");
                v.number("last", &mut last.0, position.clone());
                v.require("term");
                v.number("term", &mut term.0, position);
                v.number("bytes", bytes, 0..=DATA_BYTES_MAX);
            }
            StoreOp::Read { from, background } => {
                v.flag("background", background);
                v.require("from");
                v.number("from", &mut from.0, position);
            }
            StoreOp::Commit { upto } => {
                v.require("upto");
                v.number("upto", &mut upto.0, position);
            }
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
