//! The kinds of random faults in a cluster's plan. Each seed enables only some of them (`kinds`),
//! and `faults.rs` then generates the faults of each.

use super::ratio;
use crate::rng::SimRng;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A group of members is cut off.
    Partition,
    /// One node's power is cut, at a chosen operation.
    Crash,
    /// The power is cut again while the node recovers.
    RecoveryCrash,
    /// The power of all nodes is cut at about the same time.
    PowerLoss,
    /// A process dies.
    Kill,
    /// A process dies, and the power is cut shortly after its restart. The restarted process has
    /// found data in the cache, and must have made it durable before it relied on it.
    KillThenCut,
    /// A member is away until it needs a snapshot. Often its power is cut soon after its return.
    Absence,
    /// A sync fails. The store is opened again without a reboot, so the cache may have data that
    /// the disk does not have.
    FailedSync,
    /// The power is cut at the next operation of one kind, which may be a rare one.
    RareCrash,
    /// A leader is cut off with entries that no other member has. Often its power is cut when its
    /// successor makes it truncate them.
    Deposed,
    /// One leader after another dies soon after its election.
    Churn,
    /// A file operation fails, or is only partly done.
    FailedOp,
    /// A disk is full for a while.
    Full,
    /// A disk is slow for a while.
    Slow,
    /// A sync fails and leaves the filesystem read-only until the machine is restarted.
    ReadOnly,
    /// Sectors of some members go bad.
    Decay,
    /// Members join and leave.
    Membership,
    /// The leadership is handed over.
    Handover,
    /// A disk is lost, and a new member takes the place of the old one.
    LostDisk,
    /// A partition in which members hear only their neighbours, or one member joins two halves.
    RingOrBridge,
    /// A partition that comes and goes.
    Flap,
    /// A machine is paused for a while.
    Pause,
    /// A wall clock jumps.
    Jump,
}

impl Kind {
    /// Each of these is enabled in half of the seeds.
    pub const COMMON: [Kind; 14] = [
        Kind::Partition,
        Kind::Crash,
        Kind::RecoveryCrash,
        Kind::PowerLoss,
        Kind::Kill,
        Kind::KillThenCut,
        Kind::Absence,
        Kind::FailedSync,
        Kind::RareCrash,
        Kind::Deposed,
        Kind::Churn,
        Kind::FailedOp,
        Kind::Full,
        Kind::Slow,
    ];
    /// Each of these is enabled in one seed out of the given number.
    pub const RARE: [(Kind, u32); 2] = [(Kind::ReadOnly, 4), (Kind::Decay, 8)];
    /// Kinds that only the scenarios `swarm` and `storm-5` have.
    pub const EXTRA: [Kind; 4] = [Kind::RingOrBridge, Kind::Flap, Kind::Pause, Kind::Jump];
    /// For scenarios with spare machines that can join. Each is enabled in three seeds of four.
    pub const MEMBERSHIP: [Kind; 3] = [Kind::Membership, Kind::Handover, Kind::LostDisk];
    /// Kinds that have an effect whatever the workload does. Every seed has one of them, so that
    /// its run tests something.
    const EFFECTIVE: [Kind; 4] = [Kind::Partition, Kind::Crash, Kind::PowerLoss, Kind::Kill];

    /// The name of the kind's random stream.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Partition => "partition",
            Kind::Crash => "crash",
            Kind::RecoveryCrash => "recovery-crash",
            Kind::PowerLoss => "power-loss",
            Kind::Kill => "kill",
            Kind::KillThenCut => "kill-then-cut",
            Kind::Absence => "absence",
            Kind::FailedSync => "failed-sync",
            Kind::RareCrash => "rare-crash",
            Kind::Deposed => "deposed",
            Kind::Churn => "churn",
            Kind::FailedOp => "failed-op",
            Kind::Full => "full",
            Kind::Slow => "slow",
            Kind::ReadOnly => "read-only",
            Kind::Decay => "decay",
            Kind::Membership => "membership",
            Kind::Handover => "handover",
            Kind::LostDisk => "lost-disk",
            Kind::RingOrBridge => "shape",
            Kind::Flap => "flap",
            Kind::Pause => "pause",
            Kind::Jump => "jump",
        }
    }

    /// The random stream from which the kind draws whether it is on.
    pub fn own_stream(self, seed: u64) -> SimRng {
        SimRng::new(seed, &format!("plan/kinds/{}", self.name()))
    }

    /// Whether the kind makes sense with this number of members.
    pub fn fits(self, members: u32) -> bool {
        let needs_two = [
            Kind::Partition,
            Kind::Deposed,
            Kind::RingOrBridge,
            Kind::Flap,
            Kind::Handover,
            Kind::Membership,
            Kind::LostDisk,
        ];
        members > 1 || !needs_two.contains(&self)
    }

    /// The range from which each seed draws the mean time between two faults of the kind.
    pub fn gap_ms(self) -> (u64, u64) {
        match self {
            Kind::Crash | Kind::Handover => (1500, 6000),
            Kind::Partition | Kind::Kill => (2000, 8000),
            Kind::RecoveryCrash | Kind::KillThenCut | Kind::RareCrash => (3000, 9000),
            Kind::FailedSync | Kind::FailedOp | Kind::Deposed | Kind::Jump => (3000, 9000),
            Kind::PowerLoss | Kind::Absence | Kind::Churn => (5000, 12_000),
            Kind::Full | Kind::Slow | Kind::ReadOnly => (4000, 10_000),
            Kind::Decay => (8000, 20_000),
            Kind::Membership => (800, 4000),
            Kind::LostDisk => (6000, 15_000),
            Kind::RingOrBridge | Kind::Flap | Kind::Pause => (2000, 9000),
        }
    }
}

/// The kinds that a seed has with this number of members. Those in `more` are possible in addition
/// to the common ones.
pub fn kinds(seed: u64, members: u32, more: &[Kind]) -> Vec<Kind> {
    let mut kinds = common_kinds(&mut SimRng::new(seed, "plan/kinds"), members);
    for (kind, one_in) in Kind::RARE {
        if kind.own_stream(seed).chance(ratio(1, one_in)) {
            kinds.push(kind);
        }
    }
    for kind in more {
        if kind.own_stream(seed).chance(ratio(3, 4)) {
            kinds.push(*kind);
        }
    }
    kinds
}

fn common_kinds(rng: &mut SimRng, members: u32) -> Vec<Kind> {
    let mut kinds = Kind::COMMON.to_vec();
    kinds.retain(|kind| rng.chance(ratio(1, 2)) && kind.fits(members));
    if !kinds.iter().any(|kind| Kind::EFFECTIVE.contains(kind)) {
        let mut effective = Kind::EFFECTIVE.to_vec();
        effective.retain(|kind| kind.fits(members));
        kinds.push(*rng.pick(&effective));
    }
    kinds
}
