//! What a step of a plan does to a cluster. `world/nemesis.rs` carries it out, and `action_text.rs`
//! has its text form.

use afterimage_host::{NodeId, Phase};

use super::Handling;
use super::loss::Loss;
use super::milestone::{MessageKind, Milestone};
use super::store_op::StoreOp;
use crate::disk::{CrashPoint, Damage, FailTrigger, FaultKind, Keep, Pattern};
use crate::model::plan::action_name::ActionName;

/// The kind of fault under which a run counts the messages that are held.
pub(crate) const NET_HOLD: &str = "net-hold";

/// A fault, a request of an operator, or a wait. `for_ms` is how long it lasts, and `down_ms` the
/// time until the target starts again.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(test, derive(strum::EnumCount))]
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
    /// Breaks the target's connections. Only real programs take this step.
    Reset { target: Target },
    /// Kills a real program as soon as one of its changes of the disk has matched `pattern`.
    KillAfter {
        target: Target,
        pattern: Pattern,
        down_ms: u64,
    },
    /// Cuts the power of all real programs at the first write that is acknowledged before a majority can have
    /// synced it. The nodes that may have it stay down for `down_ms`.
    CrashOnAck { down_ms: u64 },
    /// Holds up one thread of a real program, while its other threads and processes go on. `thread`
    /// chooses among those that have run lately.
    Stall {
        target: Target,
        thread: u64,
        for_ms: u64,
    },
    /// Holds up a thread of a real program next to an atomic instruction, which `place` chooses. With
    /// `after`, only the work that such a packet causes has places.
    Preempt {
        target: Target,
        after: Option<MessageKind>,
        place: u64,
        for_ms: u64,
    },
    /// The adapter of a real program sends it `count` writes at once.
    Flood { target: Target, count: u64 },
    /// The operator of real programs carries out this action of their cluster file, after the earlier
    /// ones. Only then is the target resolved.
    Act { target: Target, name: ActionName },
    /// Restarts a real program with its second command.
    Upgrade { target: Target, down_ms: u64 },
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
    Damage { target: Target, damage: Damage },
    /// The target is stopped, loses data from its disk, and starts again.
    LoseData {
        target: Target,
        loss: Loss,
        down_ms: u64,
    },
    /// Disk operations of the target take `factor` times as long, for a while.
    Slow {
        target: Target,
        factor: u64,
        for_ms: u64,
    },
    /// Messages of one kind from `from` (to `to`, or to any member) are lost or held: the steps `lose`
    /// and `hold`. No message in flight is lost.
    Filter {
        from: Side,
        to: Option<Side>,
        kind: MessageKind,
        handling: Handling,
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
    /// An action of the scenario `store`, which has one store and no cluster: see `single`.
    Store(StoreOp),
}

impl Action {
    /// What survives this step's power cut, if it has one and the plan says so.
    pub fn keep(&self) -> Option<&Keep> {
        match self {
            Action::Crash { keep, .. }
            | Action::Store(StoreOp::Crash { keep, .. } | StoreOp::Cut { keep }) => keep.as_ref(),
            _ => None,
        }
    }

    /// Whether only a plan of version 5 can have this step.
    pub(super) fn needs_version_5(&self) -> bool {
        matches!(self, Action::Preempt { .. } | Action::Flood { .. })
    }

    /// Sets [`Action::keep`]. A step that cuts no power stays as it is.
    pub fn set_keep(&mut self, new: Option<Keep>) {
        if let Action::Crash { keep, .. }
        | Action::Store(StoreOp::Crash { keep, .. } | StoreOp::Cut { keep }) = self
        {
            *keep = new;
        }
    }

    /// The names under which a report may count this step's effect. There are none if an effect
    /// can't be observed, or if the step is not a fault.
    pub(super) fn effect_names(&self) -> Vec<&'static str> {
        let name = match self {
            Action::Fail { .. } => return FaultKind::ALL.map(FaultKind::observed).into(),
            // An eviction has an effect only if the cache differs from the disk.
            Action::Evict { .. }
            | Action::Mend { .. }
            | Action::Await { .. }
            | Action::Heal
            | Action::Store(_) => return Vec::new(),
            Action::Filter { handling, .. } if handling.holds() => NET_HOLD,
            // Counted together with the messages that the network loses at random.
            Action::Filter { .. } => "net-loss",
            Action::Crash { .. } | Action::CrashOnAck { .. } => "power-cut",
            Action::KillAfter { .. } => "kill",
            Action::Full { .. } => "disk-full",
            Action::Slow { .. } => "disk-slow",
            Action::Jump { .. } => "clock-jump",
            Action::LoseDisk { .. } => "disk-lost",
            Action::Damage { damage, .. } => damage.kind.observed(),
            Action::LoseData { loss, .. } => loss.observed(),
            Action::Ask { ask, .. } => ask.observed(),
            Action::Act { name, .. } => name.observed(),
            Action::Partition { .. }
            | Action::Kill { .. }
            | Action::Reset { .. }
            | Action::Stall { .. }
            | Action::Preempt { .. }
            | Action::Flood { .. }
            | Action::Upgrade { .. }
            | Action::Pause { .. } => self.name(),
        };
        vec![name]
    }

    fn sides_mut(&mut self) -> impl Iterator<Item = &mut Side> {
        let sides = match self {
            Action::Partition { side, .. } => [Some(side), None],
            Action::Filter { from, to, .. } => [Some(from), to.as_mut()],
            _ => [None, None],
        };
        sides.into_iter().flatten()
    }

    /// Puts `member` in the place of `any`.
    pub(crate) fn replace_any(&mut self, member: NodeId) {
        if let Some(target @ Target::Any) = self.target_mut() {
            *target = Target::Node(member);
        }
        for side in self.sides_mut() {
            match side {
                Side::AnyAnd(ids) => *side = Side::Nodes([&ids[..], &[member]].concat()),
                Side::AnyBridge => *side = Side::Bridge(member),
                _ => {}
            }
        }
        // Sorts the sides.
        self.rename(|id| id);
    }

    /// Replaces each member that the step names by its ID.
    pub fn rename(&mut self, mut new: impl FnMut(NodeId) -> NodeId) {
        if let Some(Target::Node(id)) = self.target_mut() {
            *id = new(*id);
        }
        for side in self.sides_mut() {
            match side {
                Side::Nodes(ids) | Side::AnyAnd(ids) => {
                    *ids = ids.iter().map(|id| new(*id)).collect();
                    ids.sort_unstable();
                    ids.dedup();
                }
                Side::Bridge(id) => *id = new(*id),
                Side::Leader | Side::LeaderMinority | Side::Ring | Side::AnyBridge => {}
            }
        }
    }

    /// The target of the step, if it aims at one node.
    pub fn target(&self) -> Option<Target> {
        self.clone().target_mut().copied()
    }

    /// Like [`Action::target`], but mutable.
    pub(crate) fn target_mut(&mut self) -> Option<&mut Target> {
        match self {
            Action::Crash { target, .. }
            | Action::Kill { target, .. }
            | Action::Fail { target, .. }
            | Action::Full { target, .. }
            | Action::Evict { target }
            | Action::KillAfter { target, .. }
            | Action::Reset { target }
            | Action::Stall { target, .. }
            | Action::Preempt { target, .. }
            | Action::Flood { target, .. }
            | Action::Act { target, .. }
            | Action::Upgrade { target, .. }
            | Action::Damage { target, .. }
            | Action::LoseData { target, .. }
            | Action::Slow { target, .. }
            | Action::Pause { target, .. }
            | Action::Jump { target, .. }
            | Action::Ask { target, .. }
            | Action::Await { target, .. }
            | Action::LoseDisk { target } => Some(target),
            Action::Partition { .. }
            | Action::CrashOnAck { .. }
            | Action::Filter { .. }
            | Action::Mend { .. }
            | Action::Heal
            | Action::Store(_) => None,
        }
    }
}

/// The node that a fault aims at. When the step is carried out, `Node` replaces the other variants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    Node(NodeId),
    /// In an `await` step, whichever member gets there first. In any other step, the member that
    /// ended the last wait, or a random member if none did.
    Any,
    Leader,
    /// The n-th (from 0) of the nodes that should run and are not the leader, in order of their ids
    /// (modulo their number).
    Follower(u32),
}

/// One side of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Side {
    Nodes(Vec<NodeId>),
    /// The member of [`Target::Any`], and these.
    AnyAnd(Vec<NodeId>),
    /// The leader alone.
    Leader,
    /// The leader and as many followers as keep it in a minority.
    LeaderMinority,
    /// A topology rather than a side: each member hears only its two neighbours.
    Ring,
    /// Another topology: two halves can't hear each other, but both are connected to this member.
    Bridge(NodeId),
    /// The bridge is the member of [`Target::Any`].
    AnyBridge,
}

impl Side {
    /// The members that it names by their ids.
    pub fn named(&self) -> &[NodeId] {
        match self {
            Side::Nodes(ids) | Side::AnyAnd(ids) => ids,
            Side::Bridge(id) => std::slice::from_ref(id),
            Side::Leader | Side::LeaderMinority | Side::Ring | Side::AnyBridge => &[],
        }
    }
}

/// The moment from which a `crash` step counts operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CountFrom {
    /// From the next boot on. If the recovery has fewer operations, the crash comes after it.
    Recovery,
    /// The target's term rises, for example when a leader that was cut off hears of its successor.
    NewTerm,
    /// From the second operation of this phase of the engine on: its beginning is seen only after
    /// the first. If the phase ends before the crash, counting starts again in the next such phase.
    Phase(Phase),
}

/// What an operator asks of a leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ask {
    AddLearner,
    /// A learner becomes a voter, once it has caught up.
    Promote,
    /// Not done if too few healthy voters would be left.
    Remove,
    /// The target takes over the leadership.
    Transfer,
}

impl Ask {
    /// The name under which this operator request is counted when a leader accepts it.
    pub fn observed(self) -> &'static str {
        match self {
            Ask::AddLearner => "member-add",
            Ask::Promote => "member-promote",
            Ask::Remove => "member-remove",
            Ask::Transfer => "leader-transfer",
        }
    }
}
