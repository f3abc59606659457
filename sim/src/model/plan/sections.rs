//! The settings of a plan, which describes one simulated run. Each of the four sections is a line
//! of the plan's text, such as `net loss=1/100`. Its `Line::visit` lists the keys and their bounds,
//! for both parsing and printing.
//!
//! Never change a default: a key at its default is not written, so existing plans would change. A
//! new default needs a new version of the format.

use super::fields::{Line, Visit};
use super::words::{DATA_BYTES_MAX, HOUR_MS, NODES_MAX, SPARES_MAX, Word, one_of};
use crate::disk::Profile;
use crate::rng::Ratio;

const MINUTE_US: u64 = 60_000_000;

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
    /// Bytes that may be left unsynced. Only for the scenario `store`: replicas sync every write.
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

impl Default for Cluster {
    fn default() -> Self {
        Cluster {
            nodes: 3,
            spares: 0,
            tick_ms: 10,
            election_ticks: 15,
            heartbeat_ticks: 3,
            segment_bytes: 4096,
            chunk_bytes: 1024,
            cache_bytes: 65_536,
            trailing_entries: 0,
            commit_hint_every: 0,
            unsynced_bytes: 65_536,
            reserve_bytes: 0,
            append_bytes_max: 4096,
            inflight_max: 8,
            snapshot_every: 100,
            duration_ms: 20_000,
            converge_ms: 10_000,
            heal: Heal::All,
            drift: Ratio::NEVER,
        }
    }
}

impl Line for Cluster {
    fn visit(&mut self, v: &mut impl Visit) {
        v.number("nodes", &mut self.nodes, 1..=NODES_MAX);
        v.number("spares", &mut self.spares, 0..=SPARES_MAX);
        v.number("tick_ms", &mut self.tick_ms, 1..=1000);
        v.number("election_ticks", &mut self.election_ticks, 2..=1000);
        v.number("heartbeat_ticks", &mut self.heartbeat_ticks, 1..=999);
        v.number("segment_bytes", &mut self.segment_bytes, 1024..=64 << 20);
        v.number("chunk_bytes", &mut self.chunk_bytes, 16..=DATA_BYTES_MAX);
        v.number("cache_bytes", &mut self.cache_bytes, 0..=64 << 20);
        let append_bytes_max = &mut self.append_bytes_max;
        v.number("append_bytes_max", append_bytes_max, 1..=16 << 20);
        v.number("inflight_max", &mut self.inflight_max, 1..=1024);
        v.number("snapshot_every", &mut self.snapshot_every, 1..=1_000_000);
        v.number("duration_ms", &mut self.duration_ms, 0..=HOUR_MS);
        v.number("converge_ms", &mut self.converge_ms, 1..=HOUR_MS);
        v.number("trail_entries", &mut self.trailing_entries, 0..=1_000_000);
        let commit_hint_every = &mut self.commit_hint_every;
        v.number("commit_hint_every", commit_hint_every, 0..=1_000_000);
        v.number("unsynced_bytes", &mut self.unsynced_bytes, 0..=64 << 20);
        v.number("reserve_bytes", &mut self.reserve_bytes, 0..=64 << 20);
        v.key("heal", &mut self.heal);
        v.key("drift", &mut self.drift);
    }
}

/// The members that are healed when the faults end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Heal {
    #[default]
    All,
    /// A minimal quorum of voters, and the links among them. The other members keep their faults:
    /// they stay down, partitioned or paused, with a full disk, or with a crash armed.
    Core,
    /// No member is healed, and the cluster need not converge. This is for faults that may leave
    /// too few members to go on.
    Nobody,
}

impl Word for Heal {
    fn print(&self) -> String {
        format!("{self:?}").to_lowercase()
    }
    fn read(text: &str) -> Result<Self, String> {
        one_of(&[Heal::All, Heal::Core, Heal::Nobody], text)
    }
}

/// The network between the members.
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

impl Default for Net {
    fn default() -> Self {
        Net {
            latency_us_min: 500,
            latency_us_max: 2000,
            loss: Ratio::NEVER,
            duplicate: Ratio::NEVER,
            reorder: Ratio::NEVER,
            reorder_us_max: 10_000,
            corrupt: Ratio::NEVER,
            uneven: 1,
            bandwidth: 0,
        }
    }
}

impl Line for Net {
    fn visit(&mut self, v: &mut impl Visit) {
        let (min, max) = (&mut self.latency_us_min, &mut self.latency_us_max);
        v.span("latency_us", min, max, 0..=MINUTE_US);
        v.key("loss", &mut self.loss);
        v.key("duplicate", &mut self.duplicate);
        v.key("reorder", &mut self.reorder);
        v.number("reorder_us_max", &mut self.reorder_us_max, 0..=MINUTE_US);
        v.key("corrupt", &mut self.corrupt);
        v.number("uneven", &mut self.uneven, 1..=100);
        v.number("bandwidth", &mut self.bandwidth, 0..=1 << 30);
    }
}

/// The disk of each member. `op_us` is the duration of any file operation but a sync.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Disk {
    pub op_us_min: u64,
    pub op_us_max: u64,
    pub sync_us_min: u64,
    pub sync_us_max: u64,
    /// The share of reads and writes that transfer fewer bytes than requested.
    pub short: Ratio,
    /// The share of file operations that take up to `stall_us_max` longer.
    pub stall: Ratio,
    pub stall_us_max: u64,
    /// How the filesystem may behave at a power cut.
    pub profile: Profile,
    /// Whether the disk supports direct I/O, which bypasses the cache.
    pub direct: bool,
}

impl Default for Disk {
    fn default() -> Self {
        Disk {
            op_us_min: 20,
            op_us_max: 100,
            sync_us_min: 200,
            sync_us_max: 2000,
            short: Ratio::NEVER,
            stall: Ratio::NEVER,
            stall_us_max: 300_000,
            profile: Profile::POSIX_WORST,
            direct: false,
        }
    }
}

impl Line for Disk {
    fn visit(&mut self, v: &mut impl Visit) {
        let (min, max) = (&mut self.op_us_min, &mut self.op_us_max);
        v.span("op_us", min, max, 0..=MINUTE_US);
        let (min, max) = (&mut self.sync_us_min, &mut self.sync_us_max);
        v.span("sync_us", min, max, 0..=MINUTE_US);
        v.key("short", &mut self.short);
        v.key("stall", &mut self.stall);
        v.number("stall_us_max", &mut self.stall_us_max, 0..=MINUTE_US);
        v.key("profile", &mut self.profile);
        v.flag("direct", &mut self.direct);
    }
}

/// What the clients do: gets and puts of a key-value store.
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

impl Default for Workload {
    fn default() -> Self {
        Workload {
            clients: 3,
            readers: 0,
            keys: 4,
            value_bytes_max: 200,
            reads: Ratio {
                numerator: 1,
                denominator: 3,
            },
            think_ms_max: 20,
            timeout_ms: 1000,
        }
    }
}

impl Line for Workload {
    fn visit(&mut self, v: &mut impl Visit) {
        v.number("clients", &mut self.clients, 0..=64);
        v.number("readers", &mut self.readers, 0..=64);
        v.number("keys", &mut self.keys, 1..=65_536);
        v.number("value_bytes_max", &mut self.value_bytes_max, 0..=65_536);
        v.key("reads", &mut self.reads);
        v.number("think_ms_max", &mut self.think_ms_max, 0..=HOUR_MS);
        v.number("timeout_ms", &mut self.timeout_ms, 1..=HOUR_MS);
    }
}
