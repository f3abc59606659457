//! The text form of the actions in a cluster's plan, such as `kill n1 down=300`: their names,
//! defaults, keys and bounds. `Line::visit` lists the fields for both parsing and printing.

use afterimage_host::NodeId;

use super::disk_fault_text::{damage_in, damage_name, next_sync_fails};
use super::fields::{self, Line, Visit};
use super::problem::Problem;
use super::store_op_text::check_entries;
use super::words::{HOUR_MS, NTH_MAX, SPACE_BYTES_MAX, Word};
use super::{Ask, Cluster, Handling, Loss, MessageKind, Milestone, StoreOp};
use crate::disk::{CrashPoint, DamageKind, Pattern};
use crate::model::{Action, Side, Target};

/// Each place that a `preempt` passes costs a stop of a thread.
const PLACE_MAX: u64 = 100_000;
/// Each write of a `flood` takes a thread and a connection.
pub const FLOOD_MAX: u64 = 512;

impl Action {
    /// The action's name in text. Some names, such as `kill`, also exist for a single store. The
    /// plan's scenario decides which is meant.
    pub fn name(&self) -> &'static str {
        match self {
            Action::Partition { .. } => "partition",
            Action::Crash { .. } => "crash",
            Action::Kill { .. } => "kill",
            Action::Reset { .. } => "reset",
            Action::KillAfter { .. } => "kill_after",
            Action::CrashOnAck { .. } => "crash_on_ack",
            Action::Stall { .. } => "stall",
            Action::Preempt { .. } => "preempt",
            Action::Flood { .. } => "flood",
            Action::Act { .. } => "act",
            Action::Upgrade { .. } => "upgrade",
            Action::Fail { .. } => "fail",
            Action::Full { .. } => "full",
            Action::Evict { .. } => "evict",
            Action::Slow { .. } => "slow",
            Action::Filter { handling, .. } if handling.holds() => "hold",
            Action::Filter { .. } => "lose",
            Action::Mend { .. } => "mend",
            Action::Await { .. } => "await",
            Action::Heal => "heal",
            Action::Damage { damage, .. } => damage_name(damage),
            Action::LoseData { loss, .. } => loss.name(),
            Action::Ask { ask, .. } => match ask {
                Ask::AddLearner => "add_learner",
                Ask::Promote => "promote",
                Ask::Remove => "remove",
                Ask::Transfer => "transfer",
            },
            Action::LoseDisk { .. } => "lose_disk",
            Action::Pause { .. } => "pause",
            Action::Jump { .. } => "jump",
            Action::Store(op) => op.name(),
        }
    }

    /// The words of its text after the name.
    pub fn words(&self) -> Vec<String> {
        fields::print(self)
    }

    /// Checks what the bounds of single fields can't express, for example that a target exists in
    /// this cluster.
    pub fn check(&self, cluster: &Cluster) -> Result<(), Problem> {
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
            Action::Filter { from, to, .. } => {
                std::iter::once(from).chain(to).try_for_each(|side| {
                    if matches!(side, Side::Ring | Side::Bridge(_) | Side::AnyBridge) {
                        return Err(Problem::invalid("side", &side.print(), "a set of members"));
                    }
                    must_exist("side", side.print(), side.named())
                })
            }
            Action::Store(StoreOp::Append { entries, .. }) => check_entries(entries),
            _ => match self.target() {
                Some(Target::Node(id)) => must_exist("target", id.print(), &[id]),
                _ => Ok(()),
            },
        }
    }
}

/// Each action of a cluster's plan, with the defaults of its keys.
pub fn cluster_actions() -> Vec<Action> {
    let target = Target::Leader;
    let damage = |kind| Action::Damage {
        target,
        damage: damage_in("*", kind),
    };
    let ask = |ask| Action::Ask {
        ask,
        target,
        stop: false,
        for_ms: 3000,
    };
    let mut actions = vec![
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
            trigger: next_sync_fails(),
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
        damage(DamageKind::Rot),
        damage(DamageKind::Unreadable),
        Action::Filter {
            from: Side::Leader,
            to: None,
            kind: MessageKind::APPEND,
            handling: Handling::Lose,
            for_ms: HOUR_MS,
        },
        Action::Filter {
            from: Side::Leader,
            to: None,
            kind: MessageKind::ANY,
            handling: Handling::Hold,
            for_ms: 1000,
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
        Action::Reset { target },
        Action::KillAfter {
            target,
            pattern: Pattern::any(),
            down_ms: 200,
        },
    ];
    actions.extend(external_actions(target));
    actions
}

/// Those that only real programs have.
fn external_actions(target: Target) -> [Action; 6] {
    [
        Action::Stall {
            target,
            thread: 0,
            for_ms: 500,
        },
        Action::Act {
            target,
            name: "unnamed".parse().expect("a literal"),
        },
        Action::Upgrade {
            target,
            down_ms: 200,
        },
        Action::CrashOnAck { down_ms: 10_000 },
        Action::Preempt {
            target,
            after: None,
            place: 0,
            for_ms: 500,
        },
        Action::Flood { target, count: 64 },
    ]
}

/// Those that only a cluster of the engine has.
pub(super) fn loss_actions() -> [Action; 4] {
    Loss::ALL.map(|loss| loss.action(Target::Leader, /* down_ms */ 200))
}

/// The file operation at which a power cut comes.
fn visit_operation(v: &mut impl Visit, pattern: &mut Pattern, nth: &mut u64) {
    if v.has_key("op") {
        // With `op=`, `nth` defaults to the first match. Otherwise it is 0: at once.
        *nth = 1;
    }
    v.key("op", pattern);
    v.number("nth", nth, 0..=NTH_MAX);
}

/// Printing leaves out `flap=0`, the usual case. `has_key` is for parsing.
fn visit_flap(v: &mut impl Visit, flap_ms: &mut u64) {
    if *flap_ms > 0 || v.has_key("flap") {
        v.number("flap", flap_ms, 0..=HOUR_MS);
    }
}

fn visit_jump(v: &mut impl Visit, by_ms: &mut u64, back: &mut bool) {
    v.flag("back", back);
    v.number("by", by_ms, 0..=HOUR_MS);
}

/// The keys of a step that only real programs take.
fn visit_external(v: &mut impl Visit, action: &mut Action) {
    match action {
        Action::Act { name, .. } => {
            v.require("name");
            v.key("name", name);
        }
        Action::KillAfter {
            pattern, down_ms, ..
        } => {
            v.key("op", pattern);
            v.number("down", down_ms, 0..=HOUR_MS);
        }
        Action::Stall { thread, for_ms, .. } => {
            v.number("thread", thread, 0..=NTH_MAX);
            v.number("for", for_ms, 0..=HOUR_MS);
        }
        Action::Preempt {
            after,
            place,
            for_ms,
            ..
        } => {
            v.option("after", after);
            v.number("place", place, 0..=PLACE_MAX);
            v.number("for", for_ms, 0..=HOUR_MS);
        }
        Action::Flood { count, .. } => v.number("count", count, 1..=FLOOD_MAX),
        _ => unreachable!("the caller lists these steps"),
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
                visit_flap(v, flap_ms);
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
                visit_operation(v, pattern, nth);
                v.key("point", point);
                v.number("down", down_ms, 0..=HOUR_MS);
                v.option("keep", keep);
            }
            Action::Kill { down_ms, .. }
            | Action::Upgrade { down_ms, .. }
            | Action::CrashOnAck { down_ms } => v.number("down", down_ms, 0..=HOUR_MS),
            Action::Act { .. }
            | Action::KillAfter { .. }
            | Action::Stall { .. }
            | Action::Preempt { .. }
            | Action::Flood { .. } => visit_external(v, self),
            Action::Fail { trigger, .. } => trigger.visit(v),
            Action::Full { bytes, for_ms, .. } => {
                v.number("bytes", bytes, 0..=SPACE_BYTES_MAX);
                v.number("for", for_ms, 0..=HOUR_MS);
            }
            Action::Damage { damage, .. } => damage.visit(v),
            Action::LoseData { loss, down_ms, .. } => {
                v.number("down", down_ms, 0..=HOUR_MS);
                loss.visit(v);
            }
            Action::Slow { factor, for_ms, .. } => {
                v.number("factor", factor, 1..=1_000_000);
                v.number("for", for_ms, 0..=HOUR_MS);
            }
            Action::Filter {
                from,
                to,
                kind,
                handling,
                for_ms,
            } => {
                v.word("side", from);
                v.option("to", to);
                visit_handling(v, handling);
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
            Action::Jump { by_ms, back, .. } => visit_jump(v, by_ms, back),
            Action::Evict { .. }
            | Action::LoseDisk { .. }
            | Action::Reset { .. }
            | Action::Heal => {}
            Action::Store(op) => op.visit(v),
        }
    }
}

/// Only `hold` has the flag `copies`, and `lose` must name its kind.
fn visit_handling(v: &mut impl Visit, handling: &mut Handling) {
    if handling.holds() {
        let mut copies = *handling == Handling::HoldCopies;
        v.flag("copies", &mut copies);
        *handling = if copies {
            Handling::HoldCopies
        } else {
            Handling::Hold
        };
    } else {
        v.require("kind");
    }
}
