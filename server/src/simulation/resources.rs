//! What is finite or slow in a run. Unlike a fault, none of it excuses a member from serving.

use std::time::Duration;

use super::monitor::Seen;
use super::overload::Crowd;
use super::relay::Link;
use super::world::{ELECTION_TIMEOUT, draw, pick};
use crate::{Config, NodeId};

/// How long one slow call of the state machine takes.
pub const SLOW_CALL: Duration = ELECTION_TIMEOUT.saturating_mul(5);
/// So many commands come at once in a backlog, and together take as long as one slow call.
pub const CROWD: u32 = 50;
const CHUNK_BYTES: usize = 512;
/// What a thin link carries in an election timeout.
const THIN_BYTES: usize = 32 << 10;

/// Where the state machine takes longer than any election timeout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Slow {
    Backlog,
    Apply,
    Query,
    Snapshot,
    Restore,
}

/// The default is what a scripted test wants: plenty of everything.
#[derive(Debug, Clone, Default)]
pub struct Resources {
    pub slow: Option<Slow>,
    /// The size of each disk. Only snapshots that follow the free space keep the log within it.
    pub disk_bytes: Option<u64>,
    /// A server behind a long or thin link.
    pub distant: Option<(NodeId, Link)>,
    /// What the state machine adds to each snapshot, so that it takes many round trips.
    pub ballast_bytes: usize,
    /// Clients that write without a pause.
    pub writers: u64,
    /// The sizes of their commands.
    pub command_bytes: &'static [usize],
    /// Each of these alone overloads a state machine.
    pub crowds: &'static [Crowd],
    /// The faults are those of `repair`.
    pub has_damage: bool,
    /// The servers compare their states.
    pub compares: bool,
    /// Their `machine_timeout` is longer than a slow call.
    pub is_patient: bool,
}

impl Resources {
    /// Each seed lacks only some things, so that no shortage hides the bugs of another.
    pub fn draw(founders: u64) -> Self {
        use Slow::*;
        let one_in = |n| draw(0..n) == 0;
        let spare = founders + 1;
        if Resources::has_damage() {
            return Resources {
                has_damage: true,
                compares: !one_in(4),
                ballast_bytes: CHUNK_BYTES * pick(&[0, 4]),
                ..Resources::default()
            };
        }
        if madsim::runtime::Handle::current().seed() % 16 == 3 {
            return Resources::with_overload();
        }
        if one_in(12) {
            return Resources::with_thin_link(NodeId(draw(1..spare + 1)));
        }
        let distant = one_in(4).then(|| {
            let id = NodeId(pick(&[spare, spare, draw(1..spare)]));
            let delay = Duration::from_millis(draw(30..70));
            let per_byte = Duration::ZERO;
            (id, Link { delay, per_byte })
        });
        let disk_bytes = one_in(8).then(|| draw(256..384) << 10);
        let is_loaded = disk_bytes.is_some() || (distant.is_some() && !one_in(3)) || one_in(10);
        Resources {
            slow: one_in(4).then(|| pick(&[Backlog, Apply, Query, Snapshot, Restore])),
            disk_bytes,
            distant,
            ballast_bytes: CHUNK_BYTES * pick(&[0, if distant.is_some() { 40 } else { 0 }, 0, 20]),
            writers: if is_loaded { 2 } else { 0 },
            command_bytes: match disk_bytes {
                Some(_) => &[2000],
                None => pick(&[&[0][..], &[0], &[0, 0, 0, 0, 0, 0, 0, 0, 3000, 40_000]]),
            },
            crowds: &[],
            has_damage: false,
            compares: one_in(3),
            is_patient: one_in(2),
        }
    }

    /// Whether this run's seed is one that damages disks.
    pub fn has_damage() -> bool {
        madsim::runtime::Handle::current().seed() % 8 == 5
    }

    fn with_overload() -> Self {
        use Crowd::*;
        Resources {
            crowds: pick(&[
                &[Reads][..],
                &[StaleReads],
                &[Commands, ReadsAnywhere],
                &[Commands, Reads, StaleReads],
            ]),
            writers: pick(&[0, 1]),
            command_bytes: &[0, 0, 0, 40_000],
            compares: draw(0..3) == 0,
            ..Resources::default()
        }
    }

    /// One chunk of a snapshot takes this link two election timeouts.
    fn with_thin_link(id: NodeId) -> Self {
        let link = Link {
            delay: Duration::from_millis(draw(0..30)),
            per_byte: ELECTION_TIMEOUT / THIN_BYTES as u32,
        };
        Resources {
            distant: Some((id, link)),
            ballast_bytes: 4 * THIN_BYTES,
            command_bytes: &[0],
            ..Resources::default()
        }
    }

    pub fn is_thin(&self) -> bool {
        (self.distant).is_some_and(|(_, link)| !link.per_byte.is_zero())
    }

    /// Whether a run with these resources can meet that at all.
    pub fn allow(&self, seen: Seen) -> bool {
        match seen {
            Seen::DistantLearnerPromotedUnderLoad => self.distant.is_some() && self.writers > 0,
            Seen::LargeCommand => self.writers > 0 && self.command_bytes.len() > 1,
            Seen::InstallOverAThinLink => self.is_thin(),
            Seen::DiskWrittenOver => self.disk_bytes.is_some(),
            Seen::CrowdServed => !self.crowds.is_empty(),
            Seen::Backlog => self.slow == Some(Slow::Backlog),
            Seen::SlowApply => self.slow == Some(Slow::Apply),
            Seen::SlowQuery => self.slow == Some(Slow::Query),
            Seen::SlowSnapshot => self.slow == Some(Slow::Snapshot),
            Seen::SlowRestore => self.slow == Some(Slow::Restore),
            _ => self.has_damage == (seen >= Seen::Rot),
        }
    }

    pub fn adjust(&self, config: &mut Config) {
        config.compare_every = self.compares.then_some(3 * ELECTION_TIMEOUT);
        if self.slow.is_some() && self.is_patient {
            config.machine_timeout = Some(SLOW_CALL + 2 * ELECTION_TIMEOUT);
        }
        if self.is_thin() {
            config.store.chunk_bytes = 2 * THIN_BYTES;
        } else if self.ballast_bytes > 0 {
            config.store.chunk_bytes = CHUNK_BYTES;
        }
        // A member can catch up only if the settings leave it more bandwidth than the load takes:
        // its disk must not spend all its time on new segments, nor its link on round trips.
        if self.writers > 0 {
            let largest = self.command_bytes.iter().max().copied().unwrap_or(0);
            config.store.segment_bytes = config.store.segment_bytes.max(4 * largest as u64);
            if self.distant.is_some() {
                config.append_bytes_max = config.append_bytes_max.max(4 * largest).max(1000);
            }
        }
        if self.slow == Some(Slow::Backlog) {
            // A restart then replays the backlog.
            config.snapshot_every = pick(&[config.snapshot_every, 1000]);
        }
        if self.disk_bytes.is_some() {
            // The default counts of entries, and about the default proportions of the sizes.
            config.snapshot_every = 100_000;
            config.store.trailing_entries = 5000;
            config.store.segment_bytes = 16 << 10;
            config.store.reserve_bytes = 64 << 10;
        }
    }

    /// How long the state machine may keep a call waiting.
    pub fn machine_time(&self) -> Duration {
        self.slow.map_or(Duration::ZERO, |_| SLOW_CALL)
    }

    /// Enough to receive a snapshot twice, and the log after it: at one chunk per round trip, or
    /// with a third of a thin link.
    pub fn catch_up_time(&self) -> Duration {
        let link = self.distant.map(|(_, link)| link).unwrap_or_default();
        let chunks = match self.ballast_bytes {
            _ if self.is_thin() => 16,
            0 => 64,
            bytes => 8 + (bytes / CHUNK_BYTES) as u32,
        };
        let round_trips = chunks * (Duration::from_millis(25) + link.delay);
        2 * (round_trips + 3 * self.ballast_bytes as u32 * link.per_byte + self.machine_time())
    }
}
