//! The settings of one node's disk.

use std::ops::RangeInclusive;
use std::time::Duration;

use afterimage_disk::disk::Profile;

use super::faults::Rates;

/// How a node goes down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Crash {
    /// The power is cut. Each change that was not synced is kept, lost or torn.
    PowerCut,
    /// Only the process dies. The page cache survives, until a later power cut.
    Process,
}

/// The behaviour of a disk. Pass it to [`Test::disks`](super::Test::disks) for all nodes, or to
/// [`NodeDisk::configure`](super::NodeDisk::configure) for one.
///
/// The methods that take a probability panic unless it is in `0.0..=1.0`. Those that take a range
/// panic if it is empty or starts at zero.
#[derive(Debug, Clone)]
#[must_use]
pub struct DiskConfig {
    /// `None`: drawn from the seed.
    pub(super) profile: Option<Profile>,
    pub(super) on_kill: Crash,
    pub(super) latency: RangeInclusive<Duration>,
    pub(super) sync_latency: RangeInclusive<Duration>,
    pub(super) outage: RangeInclusive<Duration>,
    pub(super) rates: Rates,
}

impl Default for DiskConfig {
    fn default() -> Self {
        DiskConfig {
            profile: Some(Profile::default()),
            on_kill: Crash::PowerCut,
            latency: Duration::from_micros(50)..=Duration::from_micros(500),
            sync_latency: Duration::from_millis(1)..=Duration::from_millis(10),
            outage: Duration::from_millis(10)..=Duration::from_millis(200),
            rates: Rates::default(),
        }
    }
}

impl DiskConfig {
    /// A disk without faults, whose power is cut when its node is killed.
    pub fn new() -> Self {
        DiskConfig::default()
    }

    /// A disk with every kind of random fault. The profile stays the default, which permits all
    /// that the others do.
    pub fn faulty() -> Self {
        DiskConfig::new()
            .power_cuts(0.02)
            .process_crashes(0.005)
            .sync_errors(0.05)
            .io_errors(0.01)
            .full_disk(0.01)
    }

    /// Which filesystem's rules decide what a power cut leaves. Default: all that POSIX permits.
    pub fn profile(mut self, profile: Profile) -> Self {
        self.profile = Some(profile);
        self
    }

    /// Draws each node's profile from the seed.
    pub fn random_profile(mut self) -> Self {
        self.profile = None;
        self
    }

    /// What madsim's `kill` and an armed crash point do. Default: [`Crash::PowerCut`]. A node that
    /// exits, or panics with `restart_on_panic`, keeps its page cache.
    pub fn on_kill(mut self, crash: Crash) -> Self {
        self.on_kill = crash;
        self
    }

    /// How long an operation other than a sync takes. Default: 50 to 500 µs.
    #[track_caller]
    pub fn latency(mut self, range: RangeInclusive<Duration>) -> Self {
        self.latency = checked_range(range);
        self
    }

    /// How long a sync of a file or a directory takes. Default: 1 to 10 ms.
    #[track_caller]
    pub fn sync_latency(mut self, range: RangeInclusive<Duration>) -> Self {
        self.sync_latency = checked_range(range);
        self
    }

    /// How long a node stays down after a random crash, and how long a disk stays full. Default:
    /// 10 to 200 ms.
    #[track_caller]
    pub fn outage(mut self, range: RangeInclusive<Duration>) -> Self {
        self.outage = checked_range(range);
        self
    }

    /// The probability that the power fails before, during or after an operation that changes or
    /// syncs something. The node is killed, and restarted after the [outage](Self::outage).
    #[track_caller]
    pub fn power_cuts(mut self, probability: f64) -> Self {
        self.rates.power_cuts = checked_probability(probability);
        self
    }

    /// Like [`DiskConfig::power_cuts`], but only the process dies, before or after the operation.
    #[track_caller]
    pub fn process_crashes(mut self, probability: f64) -> Self {
        self.rates.process_crashes = checked_probability(probability);
        self
    }

    /// The probability that a sync fails. As on Linux, a file's unwritten pages are then marked
    /// clean: they can still be read, but no later sync writes them.
    #[track_caller]
    pub fn sync_errors(mut self, probability: f64) -> Self {
        self.rates.sync_errors = checked_probability(probability);
        self
    }

    /// The probability that any other operation fails with an I/O error. It may have taken effect.
    #[track_caller]
    pub fn io_errors(mut self, probability: f64) -> Self {
        self.rates.io_errors = checked_probability(probability);
        self
    }

    /// The probability that the disk fills up at a write, for the length of an
    /// [outage](Self::outage).
    #[track_caller]
    pub fn full_disk(mut self, probability: f64) -> Self {
        self.rates.full_disk = checked_probability(probability);
        self
    }
}

#[track_caller]
fn checked_probability(probability: f64) -> f64 {
    assert!(
        (0.0..=1.0).contains(&probability),
        "a probability must be in 0.0..=1.0, not {probability}"
    );
    probability
}

#[track_caller]
fn checked_range(range: RangeInclusive<Duration>) -> RangeInclusive<Duration> {
    assert!(
        !range.is_empty() && !range.start().is_zero(),
        "a range of durations must start above zero and not be empty: {range:?}"
    );
    range
}
