//! Generates the random faults in the plan of a cluster. For each kind that `kind.rs` has enabled,
//! it draws a series of times, and one fault at each.
//!
//! Each kind of fault draws from a random stream of its own, so that a change of one kind leaves
//! the others as they are.

use super::aims::{RARE, WORK};
use super::generator::{FaultGenerator, Focus};
use super::kind::Kind;
use super::ratio;
use crate::model::plan::{Cluster, Heal};
use crate::model::{Action, Step};
use crate::rng::{Ratio, SimRng};

/// The faults come in waves. Between two waves no fault begins, so that the cluster can fill logs
/// and save snapshots: the next wave then has data to lose.
const WAVE_MS: u64 = 4000;
const CALM_MS: u64 = 1200;
/// No series begins earlier.
const FIRST_FAULT_MS: u64 = 300;

/// The fault steps of `seed`, sorted by time. `gap` scales the usual time between two faults of a
/// kind. `focus` says which members most faults hit.
pub fn draw(seed: u64, cluster: &Cluster, kinds: &[Kind], gap: Ratio, focus: Focus) -> Vec<Step> {
    let mut planned = Vec::new();
    // A spare is a machine that joins the cluster later. The highest id in use is passed from kind
    // to kind, so that each adds different spares.
    let mut last_spare = u64::from(cluster.nodes);
    for &kind in kinds {
        let rng = SimRng::new(seed, &format!("plan/faults/{}", kind.name()));
        let mut generator = FaultGenerator::new(rng, cluster, focus);
        generator.last_spare = last_spare;
        generator.plan_series(kind, gap, cluster);
        last_spare = generator.last_spare;
        planned.extend(generator.planned);
    }
    numbered(planned, cluster.duration_ms)
}

/// The steps for these actions, sorted by time.
pub fn numbered(mut planned: Vec<(u64, Action)>, duration_ms: u64) -> Vec<Step> {
    // Some faults have several steps, and the later ones may come after the end of the faults.
    planned.retain(|(at_ms, _)| *at_ms < duration_ms);
    planned.sort_by_key(|(at_ms, _)| *at_ms);
    (1..)
        .zip(planned)
        .map(|(id, (at_ms, action))| Step { id, at_ms, action })
        .collect()
}

impl FaultGenerator {
    fn plan_series(&mut self, kind: Kind, gap: Ratio, cluster: &Cluster) {
        let (low, high) = kind.gap_ms();
        let usual_gap_ms = self.rng.between(low, high);
        let gap_ms = usual_gap_ms * u64::from(gap.numerator) / u64::from(gap.denominator);
        if kind == Kind::RecoveryCrash && self.rng.chance(ratio(1, 3)) {
            self.crash_first_open();
        }
        if kind == Kind::Decay {
            // Only a minority's disks may decay, unless the cluster need not recover at the end.
            self.choose_victims(/* unbounded */ cluster.heal == Heal::Nobody);
        }
        // This time does not include the pauses between waves.
        let mut active_ms = self.rng.between(FIRST_FAULT_MS, gap_ms);
        loop {
            let at_ms = active_ms + active_ms / WAVE_MS * CALM_MS;
            if at_ms >= cluster.duration_ms {
                return;
            }
            self.plan_fault(kind, at_ms);
            active_ms += self.rng.between(gap_ms / 2, gap_ms * 3 / 2);
        }
    }

    /// Most of these methods are in `crashes.rs`, `disks.rs`, `members.rs` and `partitions.rs`.
    /// `WORK` and `RARE` list the file operations at which a power cut may come.
    pub fn plan_fault(&mut self, kind: Kind, at_ms: u64) {
        match kind {
            Kind::Partition => self.partition(at_ms),
            Kind::Crash => self.single_crash(at_ms, WORK),
            Kind::RecoveryCrash => self.recovery_crash(at_ms),
            Kind::PowerLoss => self.power_loss(at_ms),
            Kind::Kill => self.kill(at_ms),
            Kind::KillThenCut => self.kill_then_cut(at_ms),
            Kind::Absence => self.absence(at_ms),
            Kind::FailedSync => self.failed_sync(at_ms),
            Kind::RareCrash => self.single_crash(at_ms, RARE),
            Kind::Deposed => self.depose_leader(at_ms),
            Kind::Churn => self.churn(at_ms),
            Kind::FailedOp => self.failed_op(at_ms),
            Kind::Full => self.full(at_ms),
            Kind::ReadOnly => self.read_only(at_ms),
            Kind::Decay => self.decay(at_ms),
            Kind::Membership => self.membership(at_ms),
            Kind::Handover => self.handover(at_ms),
            Kind::LostDisk => self.lost_disk(at_ms),
            Kind::RingOrBridge => self.ring_or_bridge(at_ms),
            Kind::Flap => self.flap(at_ms),
            Kind::Pause => self.pause(at_ms),
            Kind::Jump => self.jump(at_ms),
            Kind::Slow => self.slow(at_ms),
        }
    }

    /// The pause is shorter than an election timeout, about as long, or much longer.
    fn pause(&mut self, at_ms: u64) {
        let target = self.target();
        let for_ms = match self.rng.below(3) {
            0 => self.rng.between(10, 150),
            1 => self.rng.between(150, 800),
            _ => self.rng.between(800, 4000),
        };
        self.push(at_ms, Action::Pause { target, for_ms });
    }

    fn jump(&mut self, at_ms: u64) {
        let action = Action::Jump {
            target: self.target(),
            by_ms: *self.rng.pick(&[1, 50, 1000, 60_000, 3_600_000]),
            back: self.rng.chance(ratio(1, 2)),
        };
        self.push(at_ms, action);
    }
}
