//! The released action. One that it has no variant for is an [`Action::Damage`] with the step's text
//! in place of a file's name, such as `wipe down=200`, as released programs have seen it. No file
//! name in a plan has a space.

use super::target::{Side, Target};
use crate::disk::{CrashPoint, Damage, DamageKind, FailTrigger, Keep, Pattern};
use crate::model;
use crate::model::plan::{Ask, CountFrom, MessageKind, Milestone, StoreOp};

/// A fault, a request of an operator, or a wait. `for_ms` is how long it lasts, and `down_ms` the
/// time until the target starts again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Cuts the links between `side` and the other members, or only those from `side` to them.
    /// Messages in flight are lost too.
    Partition {
        side: Side,
        one_way: bool,
        for_ms: u64,
        /// The links are restored after this time, then cut again, and so on; 0: they stay cut.
        flap_ms: u64,
    },
    /// Cuts the power at the `nth` file operation that matches `pattern`, or at once if `nth` is 0.
    /// Counting begins now, or at the moment `during`. In a pattern such as `sync:?`, the `?` is
    /// one kind of file that the members have used so far, drawn by hash(seed, step id).
    ///
    /// Crashes with `CountFrom::Recovery` queue up, and each boot of the node takes the oldest. Of
    /// the others, a node holds one that still waits for its moment and one that is counting. A new
    /// crash replaces the one in its place.
    Crash {
        target: Target,
        pattern: Pattern,
        nth: u64,
        point: CrashPoint,
        during: Option<CountFrom>,
        down_ms: u64,
        /// The unsynced changes that survive; `None`: they are chosen by hash(seed, step id).
        keep: Option<Keep>,
    },
    /// Kills the process. The disk's cache survives.
    Kill { target: Target, down_ms: u64 },
    /// A file operation of the target fails.
    Fail {
        target: Target,
        trigger: FailTrigger,
    },
    /// The disk of the target has only `bytes` bytes left, for a while.
    Full {
        target: Target,
        bytes: u64,
        for_ms: u64,
    },
    /// Drops the target's cached pages that count as clean but differ from its disk.
    Evict { target: Target },
    /// A durable sector of the target goes bad. Details that the plan leaves open are chosen by
    /// hash(seed, step id), and recorded in the plan for replays.
    ///
    /// It also stands for `wipe`, `roll_back`, `delete` and `rot_entries`: see [`Action::name`].
    Damage { target: Target, damage: Damage },
    /// Disk operations of the target take `factor` times as long, for a while.
    Slow {
        target: Target,
        factor: u64,
        for_ms: u64,
    },
    /// Messages of one kind from `from` (to `to`, or to any member) are lost. Messages in flight
    /// still arrive.
    ///
    /// It also stands for `hold`: see [`Action::name`].
    Lose {
        from: Side,
        to: Option<Side>,
        kind: MessageKind,
        for_ms: u64,
    },
    /// Ends the partition, message loss or disk fault that the step with this ID began.
    Mend { step: u32 },
    /// The steps after this one wait until the target has done `until`, `nth` times from now on,
    /// but no longer than `within_ms`. The times of those steps do not include the wait.
    Await {
        target: Target,
        until: Milestone,
        nth: u64,
        within_ms: u64,
    },
    /// The faults end now, not after `duration_ms`.
    Heal,
    /// The target's machine is paused. After that, it handles the events that came meanwhile.
    Pause { target: Target, for_ms: u64 },
    /// The wall clock of the target jumps, and is not corrected. Its timers are not affected.
    Jump {
        target: Target,
        by_ms: u64,
        back: bool,
    },
    /// A simulated operator sends a request about `target` to the current leader, and retries until
    /// it is done or `for_ms` is over. Other requests may go on at the same time.
    Ask {
        ask: Ask,
        target: Target,
        /// Once the target is removed, it is stopped for good.
        stop: bool,
        for_ms: u64,
    },
    /// The target's disk is lost, and the target with it: only a new member can take its place. Not
    /// done if too few healthy voters would be left.
    LoseDisk { target: Target },
    /// An action of the scenario `store`, which has one store and no cluster.
    Store(StoreOp),
}

impl Action {
    /// The action's name in text. Some names, such as `kill`, also exist for a single store. The
    /// plan's scenario decides which is meant.
    pub fn name(&self) -> &'static str {
        model::Action::from(self.clone()).name()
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
}

macro_rules! convert_variants {
    ($($variant:ident { $($field:ident),* } $(and $optional:ident)?,)*) => {
        impl From<model::Action> for Action {
            fn from(action: model::Action) -> Self {
                match action {
                    $(model::Action::$variant { $($field,)* $($optional)? } => Action::$variant {
                        $($field: $field.into(),)* $($optional: $optional.map(Into::into))?
                    },)*
                    model::Action::Store(op) => Action::Store(op),
                    later => encode(&later),
                }
            }
        }

        impl From<Action> for model::Action {
            fn from(action: Action) -> Self {
                decode(&action).unwrap_or(match action {
                    $(Action::$variant { $($field,)* $($optional)? } => model::Action::$variant {
                        $($field: $field.into(),)* $($optional: $optional.map(Into::into))?
                    },)*
                    Action::Store(op) => model::Action::Store(op),
                })
            }
        }
    };
}

convert_variants! {
    Partition { side, one_way, for_ms, flap_ms },
    Crash { target, pattern, nth, point, during, down_ms, keep },
    Kill { target, down_ms },
    Fail { target, trigger },
    Full { target, bytes, for_ms },
    Evict { target },
    Damage { target, damage },
    Slow { target, factor, for_ms },
    Lose { from, kind, for_ms } and to,
    Mend { step },
    Await { target, until, nth, within_ms },
    Pause { target, for_ms },
    Jump { target, by_ms, back },
    Ask { ask, target, stop, for_ms },
    LoseDisk { target },
    Heal {},
}

fn encode(action: &model::Action) -> Action {
    let target = action.target();
    let words = action.words()[usize::from(target.is_some())..].join(" ");
    Action::Damage {
        target: target.map_or(Target::Leader, Into::into),
        damage: Damage {
            kind: DamageKind::Rot,
            file: format!("{} {words}", action.name()),
            sector: None,
            bit: None,
        },
    }
}

fn decode(action: &Action) -> Option<model::Action> {
    let Action::Damage { target, damage } = action else {
        return None;
    };
    let (name, words) = damage.file.split_once(' ')?;
    // The text lacks the action's target, if it has one.
    let words = Vec::from_iter(["leader"].into_iter().chain(words.split_whitespace()));
    let read = |words| model::Action::from_words(name, words);
    let mut later = read(&words).or_else(|| read(&words[1..]))?;
    if let Some(placeholder) = later.target_mut() {
        *placeholder = (*target).into();
    }
    Some(later)
}
