//! A plan describes a run completely: the configuration, the workload and the faults. It is plain
//! data, with one text form for found failures and plans written by hand.
//!
//! `text.rs` has the grammar. `generate.rs` draws a plan from a seed.

pub mod generate;
pub mod seed_file;
pub mod text;

mod actions;
mod edit;
mod fields;
mod kinds;
mod milestone;
mod problem;
mod sections;
mod words;

#[cfg(test)]
mod tests;

pub use generate::{UnknownScenario, generate};
pub use milestone::{MessageKind, Milestone};
pub use problem::{PlanError, Problem};
pub use seed_file::SeedFile;

use afterimage_engine::{Index, NodeId, Phase, Term};

use crate::disk::{CrashPoint, CrashTrigger, Damage, FailTrigger, Keep, Pattern, Profile};
use crate::rng::Ratio;

/// The version of the text form that is written, and the newest that is read.
const VERSION: u32 = 1;

/// The scenario whose steps drive one store directly: all of them are
/// [`Action::Store`], and no other scenario has such steps.
pub const STORE: &str = "store";

/// A run, fully described: replaying it draws no fault from a random stream.
/// Latencies and the faults of single messages follow from `seed` by hashing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    pub scenario: String,
    pub seed: u64,
    pub cluster: Cluster,
    pub net: Net,
    pub disk: Disk,
    pub workload: Workload,
    /// Carried out in the order of their times. Steps with the same time keep this order.
    pub steps: Vec<Step>,
}

/// The members and their settings. Fields without a comment are options of the engine's store or of
/// its Raft.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cluster {
    /// Members at the beginning, named n1, n2, ...
    pub nodes: u32,
    /// The number of additional machines that are ready to join. Their names follow those of the
    /// members. Each starts when it is added for the first time.
    pub spares: u32,
    /// The time between two ticks. Raft counts its timeouts in ticks.
    pub tick_ms: u32,
    pub election_ticks: u32,
    pub heartbeat_ticks: u32,
    pub segment_bytes: u64,
    pub chunk_bytes: u64,
    pub cache_bytes: u64,
    /// How many entries before the snapshot's end a purge leaves.
    pub trailing_entries: u64,
    /// Entries between two commit hints; 0: none.
    pub commit_hint_every: u64,
    /// Data that one store may leave unsynced, in bytes. Replicas sync all they write.
    pub unsynced_bytes: u64,
    /// The space held back to recover from a full disk, in bytes; 0: none.
    pub reserve_bytes: u64,
    pub append_bytes_max: u64,
    pub inflight_max: u32,
    /// Entries applied between two snapshots.
    pub snapshot_every: u64,
    /// The simulated time until the faults end.
    pub duration_ms: u64,
    /// How long the cluster may take to converge after the faults have ended.
    pub converge_ms: u64,
    pub heal: Heal,
    /// The clock of each member, and with it all its timeouts, runs faster or slower than simulated
    /// time by up to this share.
    pub drift: Ratio,
}

/// The members that are healed when the faults end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Heal {
    #[default]
    All,
    /// A quorum of voters that can't spare any of them, and the links among them. The other members
    /// stay as they are: down, cut off, paused, full, or with a crash to come.
    Core,
    /// No member is healed, and the cluster need not converge. This is for faults that may leave
    /// too few members to go on.
    Nobody,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Net {
    pub latency_us_min: u64,
    pub latency_us_max: u64,
    pub loss: Ratio,
    pub duplicate: Ratio,
    /// The share of messages that take up to `reorder_us_max` longer.
    pub reorder: Ratio,
    pub reorder_us_max: u64,
    /// The share of messages that arrive with a wrong checksum, and are dropped.
    pub corrupt: Ratio,
    /// Each link is slower than `latency_us` by a factor of its own, up to this one. The two
    /// directions have different factors.
    pub uneven: u64,
    /// The bandwidth of a link, in bytes per millisecond; 0: no limit.
    pub bandwidth: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Disk {
    pub op_us_min: u64,
    pub op_us_max: u64,
    pub sync_us_min: u64,
    pub sync_us_max: u64,
    /// The share of reads and writes that stop short.
    pub short: Ratio,
    /// The share of file operations that take up to `stall_us_max` longer.
    pub stall: Ratio,
    pub stall_us_max: u64,
    /// How the filesystem may behave at a power cut.
    pub profile: Profile,
    /// Files can be written through, bypassing the cache.
    pub direct: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Workload {
    pub clients: u32,
    /// The number of additional clients that only read.
    pub readers: u32,
    pub keys: u32,
    /// The maximum number of padding bytes in a put.
    pub value_bytes_max: u32,
    /// The share of gets.
    pub reads: Ratio,
    /// The maximum time between an answer and the next request.
    pub think_ms_max: u64,
    /// A client repeats its request after this time without an answer.
    pub timeout_ms: u64,
}

/// One step. The id is stable: deleting other steps does not change it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    pub id: u32,
    /// When it begins, without the waits of earlier `await` steps. If there are none, 0 is before
    /// the first boot. Always 0 in a plan for one store, whose steps follow one another.
    pub at_ms: u64,
    pub action: Action,
}

/// The node that a fault aims at. When the step is carried out, `Node` replaces the other variants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    Node(NodeId),
    Leader,
    /// The n-th (from 0) of the nodes that should run and are not the leader, in order of their ids
    /// (modulo their number).
    Follower(u32),
}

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
    /// Cuts the power at a file operation: the `nth` that matches from now on, or at once if `nth`
    /// is 0. The name `?` stands for one kind of file that the members have used so far, drawn by
    /// hash(seed, step id). With `during`, the crash waits for that moment.
    ///
    /// Crashes that wait for a recovery form a queue at their node, and each boot takes the oldest.
    /// So two of them also cut the power in the recovery from the first. Of all others, a node has
    /// at most one that waits for a moment and one that counts operations: a newer one replaces it.
    Crash {
        target: Target,
        pattern: Pattern,
        nth: u64,
        point: CrashPoint,
        during: Option<Moment>,
        down_ms: u64,
        /// The fates as carried out; `None`: they are chosen by hash(seed, step id).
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
    /// hash(seed, step id), and written back.
    Damage { target: Target, damage: Damage },
    /// Disk operations of the target take `factor` times as long, for a while.
    Slow {
        target: Target,
        factor: u64,
        for_ms: u64,
    },
    /// Messages of one kind from `from` (to `to`, or to any member) are lost. Messages in flight
    /// still arrive.
    Lose {
        from: Side,
        to: Option<Side>,
        kind: MessageKind,
        for_ms: u64,
    },
    /// Ends the partition, the loss or the fault of a disk that a step began.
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
    /// An operator asks any member that leads, again and again, until the request is done or
    /// `for_ms` is over. Other requests may go on at the same time.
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
    /// An action of a plan for one store.
    Store(StoreOp),
}

/// The moment from which [`Action::Crash`] counts operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Moment {
    /// From the next boot on. If the recovery has fewer operations, the crash comes after it.
    Recovery,
    /// The target's term rises, for example when a leader that was cut off hears of its successor.
    NewTerm,
    /// From the second operation of this phase of the engine on. If the phase ends before the
    /// crash, counting starts again in the next such phase.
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

/// An operation on one store that has no other users. Like every step, it can be given in any
/// state: an operation that does not apply (an append after a gap, a kill of a process that is
/// down) is skipped. The store is opened first, unless the plan begins with a `restart`. Faults may
/// come before that `restart`, and then hit the first open.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoreOp {
    /// Submits one batch, and waits for it. If its first index is at or below the last one, the
    /// batch replaces the suffix. `unsynced`: the batch need only be written, not synced.
    Append {
        entries: Vec<StoreEntry>,
        unsynced: bool,
    },
    /// Makes durable what was appended without a sync.
    Sync,
    /// Drops the suffix from `from` on.
    Truncate {
        from: Index,
    },
    HardState {
        term: Term,
        vote: Option<NodeId>,
    },
    /// Reads the log from `from` to its end. In the `background`, each step of later work reads one
    /// piece, and entries that are still to be read are not purged.
    Read {
        from: Index,
        background: bool,
    },
    /// Saves a snapshot of `bytes` bytes of state at `upto`. In the `background`, the save takes
    /// one step with each step of later work.
    Save {
        upto: Index,
        bytes: u64,
        background: bool,
    },
    /// Installs a leader's snapshot of `bytes` bytes. Nothing is appended while an install goes on
    /// in the background.
    Install {
        last: Index,
        term: Term,
        bytes: u64,
        background: bool,
    },
    /// The log is committed up to here, so a replica may apply it. These entries are never replaced
    /// after that.
    Commit {
        upto: Index,
    },
    /// Runs the cleaner until it is idle, or in the background until the store is closed.
    Clean {
        background: bool,
    },
    /// Runs the preallocator in the same way.
    Prepare {
        background: bool,
    },
    /// Runs all background work until it is done.
    Wait,
    /// Cuts the power within the next step, at its `nth` matching operation. If the step has fewer,
    /// nothing happens and the trigger is dropped.
    Crash {
        trigger: CrashTrigger,
        /// The fates as carried out; `None`: they are chosen by hash(seed, step id).
        keep: Option<Keep>,
    },
    /// Cuts the power now.
    Cut {
        keep: Option<Keep>,
    },
    /// Kills the process. The disk's cache survives.
    Kill,
    /// Kills the process within the next step, after its `nth` matching operation. If the step has
    /// fewer, nothing happens.
    KillAt {
        pattern: Pattern,
        nth: u64,
    },
    /// Opens the store, after a cut or a kill. If the store is open, it is closed first, which has
    /// the same effect as a kill.
    Restart,
    /// A file operation fails, whenever it comes from now on.
    Fail(FailTrigger),
    /// The disk has only `bytes` bytes left.
    Full {
        bytes: u64,
    },
    /// The disk has space again.
    Space,
    /// Removes all armed failures and gives the disk space.
    Heal,
    /// Drops the cached pages that count as clean but differ from the disk.
    Evict,
    /// A durable sector goes bad. Details that the plan leaves open are chosen by hash(seed, step
    /// id), and written back.
    Damage(Damage),
    /// Reads everything back, and lets the checkers judge it.
    Check,
}

/// An entry to append: `term/index:bytes` in text. Its data follows from these three numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoreEntry {
    pub term: Term,
    pub index: Index,
    /// Length of its data.
    pub bytes: u64,
}

impl StoreEntry {
    /// Whether this entry can come right after that one in a log.
    pub(crate) fn follows(&self, before: &StoreEntry) -> bool {
        self.index == before.index.next() && self.term >= before.term
    }
}

/// One side of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Side {
    Nodes(Vec<NodeId>),
    /// The leader alone.
    Leader,
    /// The leader and as many followers as keep it in a minority.
    LeaderMinority,
    /// No set of members: each member hears only its two neighbours.
    Ring,
    /// No set of members: two halves can't hear each other, but this member hears all and is heard
    /// by all.
    Bridge(NodeId),
}

impl Side {
    /// The members that it names by their ids.
    pub(crate) fn named(&self) -> &[NodeId] {
        match self {
            Side::Nodes(ids) => ids,
            Side::Bridge(id) => std::slice::from_ref(id),
            Side::Leader | Side::LeaderMinority | Side::Ring => &[],
        }
    }
}
