//! The faults of one disk: those that the test armed, and those drawn from the seed. Both become
//! triggers of the `SimFs`; a drawn one is armed right before the operation that it is to hit.

use std::ops::RangeInclusive;
use std::time::Duration;

use afterimage_disk::disk::{
    CrashPoint, CrashTrigger, FailTrigger, FaultKind, OpKind, OpRecord, Pattern, SimFs,
};
use afterimage_disk::rng::{SimRng, hash};

use super::log::Log;
use super::{Crash, DiskConfig, Stats};

// The names under which a campaign reports a kind of fault that never fired.
const POWER_CUTS: &str = "random power cuts";
const PROCESS_CRASHES: &str = "random process crashes";
const SYNC_ERRORS: &str = "random sync errors";
const IO_ERRORS: &str = "random I/O errors";
const FULL_DISK: &str = "a full disk";

/// The probabilities of the random faults, per operation that they can hit.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct Rates {
    pub power_cuts: f64,
    pub process_crashes: f64,
    pub sync_errors: f64,
    pub io_errors: f64,
    pub full_disk: f64,
}

impl Rates {
    /// Notes which kinds must fire for the campaign to pass.
    pub fn expect(&self, log: &mut Log) {
        for (rate, name) in [
            (self.power_cuts, POWER_CUTS),
            (self.process_crashes, PROCESS_CRASHES),
            (self.sync_errors, SYNC_ERRORS),
            (self.io_errors, IO_ERRORS),
            (self.full_disk, FULL_DISK),
        ] {
            if rate > 0.0 {
                log.expect(name);
            }
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Faults {
    /// The name of the test's crash point, until it fires.
    armed_crash: Option<String>,
    armed_failures: Vec<FailTrigger>,
    /// What was drawn for the current operation.
    drawn: Option<Drawn>,
    space: Space,
    /// No operation returns.
    pub is_hung: bool,
    pub are_reads_hung: bool,
}

#[derive(Debug, Clone, Copy)]
enum Drawn {
    Crash(Crash),
    Failure(FaultKind, &'static str),
}

#[derive(Debug, Default, PartialEq)]
enum Space {
    #[default]
    Unlimited,
    LimitedByTest,
    FullUntil(Duration),
}

impl Faults {
    pub fn arm_crash(&mut self, fs: &SimFs, trigger: CrashTrigger, log: &mut Log) {
        let name = format!("the crash point `{} {}`", trigger.point, trigger.pattern);
        log.expect(&name);
        fs.arm_crash(trigger);
        self.armed_crash = Some(name);
    }

    pub fn armed_crash(&self) -> Option<&str> {
        self.armed_crash.as_deref()
    }

    pub fn arm_failure(&mut self, fs: &SimFs, trigger: FailTrigger, log: &mut Log) {
        log.expect(&failure_name(&trigger));
        fs.arm_fail(trigger.clone());
        self.armed_failures.push(trigger);
    }

    pub fn limit_space(&mut self, fs: &SimFs, bytes: Option<u64>, log: &mut Log) {
        fs.limit_space(bytes);
        self.space = Space::Unlimited;
        if bytes.is_some() {
            log.expect(FULL_DISK);
            self.space = Space::LimitedByTest;
        }
    }

    pub fn clear(&mut self, fs: &SimFs) {
        fs.disarm_crash();
        fs.disarm_fails();
        fs.limit_space(None);
        *self = Faults::default();
    }

    /// Gives the space back if a random outage is over.
    pub fn expire(&mut self, fs: &SimFs, now: Duration) {
        if matches!(self.space, Space::FullUntil(end) if end <= now) {
            fs.limit_space(None);
            self.space = Space::Unlimited;
        }
    }

    /// Draws at most one fault for the operation that comes next, from that operation's own `seed`.
    /// It is armed if `is_allowed` agrees.
    pub fn draw(
        &mut self,
        fs: &SimFs,
        kind: OpKind,
        config: &DiskConfig,
        seed: u64,
        now: Duration,
        mut is_allowed: impl FnMut() -> bool,
    ) {
        let rates = &config.rates;
        let mut hits = |index, rate| chance(hash(&[seed, index]), rate) && is_allowed();
        let rng = || SimRng::new(seed, "fault");
        // A `SimFs` holds one crash point, and the test's has priority.
        let may_crash = kind.mutates() && self.armed_crash.is_none();
        let needs_space = matches!(kind, OpKind::Write | OpKind::Allocate);
        let may_fill = needs_space && self.space == Space::Unlimited;
        if may_crash && hits(0, rates.power_cuts) {
            self.crash_next(fs, Crash::PowerCut, *rng().pick(&CrashPoint::ALL));
        } else if may_crash && hits(1, rates.process_crashes) {
            // Not `Mid`: that writes any subset of the sectors, which a dying process does not.
            let point = *rng().pick(&[CrashPoint::Before, CrashPoint::After]);
            self.crash_next(fs, Crash::Process, point);
        } else if is_sync(kind) && hits(2, rates.sync_errors) {
            let fault = *rng().pick(&[FaultKind::Eio, FaultKind::Enospc]);
            self.fail_next(fs, fault, SYNC_ERRORS);
        } else if !is_sync(kind) && hits(3, rates.io_errors) {
            let fault = *rng().pick(&[FaultKind::Eio, FaultKind::EioDone]);
            self.fail_next(fs, fault, IO_ERRORS);
        } else if may_fill && hits(4, rates.full_disk) {
            fs.limit_space(Some(*rng().pick(&[0, 0, 512, 4096])));
            self.space = Space::FullUntil(now.saturating_add(outage(seed, config)));
        }
    }

    /// Whether a fault of the current operation would be one of the seed's.
    pub fn is_drawn(&self) -> bool {
        self.drawn.is_some() || matches!(self.space, Space::FullUntil(_))
    }

    fn crash_next(&mut self, fs: &SimFs, crash: Crash, point: CrashPoint) {
        let (pattern, nth) = (Pattern::any(), 1);
        fs.arm_crash(CrashTrigger {
            pattern,
            nth,
            point,
        });
        self.drawn = Some(Drawn::Crash(crash));
    }

    fn fail_next(&mut self, fs: &SimFs, fault: FaultKind, name: &'static str) {
        let (pattern, nth) = (Pattern::any(), 1);
        fs.arm_fail(FailTrigger {
            pattern,
            nth,
            fault,
        });
        self.drawn = Some(Drawn::Failure(fault, name));
    }

    /// Counts a fault that hit this operation.
    pub fn injected(&mut self, op: &OpRecord, fault: FaultKind, stats: &mut Stats, log: &mut Log) {
        if fault == FaultKind::Short || fault.is_latent() {
            stats.silent_faults += 1;
        } else if is_sync(op.kind) {
            stats.sync_errors += 1;
        } else if fault == FaultKind::Enospc {
            stats.full_disk_errors += 1;
            log.fired(FULL_DISK);
        } else {
            stats.io_errors += 1;
        }
        if let Some(Drawn::Failure(drawn, name)) = self.drawn
            && drawn == fault
        {
            log.fired(name);
            return;
        }
        let path = op.to.as_ref().unwrap_or(&op.path);
        let is_cause =
            |armed: &FailTrigger| armed.fault == fault && armed.pattern.matches(op.kind, path);
        // Of several that match, the one with the shortest count fires first.
        let causes = self.armed_failures.iter().enumerate();
        let cause = causes
            .filter(|(_, armed)| is_cause(armed))
            .min_by_key(|(_, armed)| armed.nth);
        if let Some((index, _)) = cause {
            log.fired(&failure_name(&self.armed_failures.remove(index)));
        }
    }

    /// Ends an operation. If a crash point fired in it, returns who had set it.
    pub fn finish(&mut self, fs: &SimFs, log: &mut Log) -> Option<Fired> {
        match (self.drawn.take(), fs.crash_fired()) {
            (Some(Drawn::Crash(crash)), true) => {
                log.fired(match crash {
                    Crash::PowerCut => POWER_CUTS,
                    Crash::Process => PROCESS_CRASHES,
                });
                Some(Fired::Drawn(crash))
            }
            // The call was refused before it reached the disk, for example for an invalid path.
            (Some(Drawn::Crash(_)), false) => {
                fs.disarm_crash();
                None
            }
            (_, true) => {
                log.fired(&self.armed_crash.take().expect("only these two arm one"));
                Some(Fired::Armed)
            }
            (_, false) => None,
        }
    }
}

/// The origin of a crash point that fired.
#[derive(Debug, Clone, Copy)]
pub(super) enum Fired {
    Armed,
    Drawn(Crash),
}

fn failure_name(trigger: &FailTrigger) -> String {
    format!("the failure `{} {}`", trigger.fault, trigger.pattern)
}

pub(super) fn is_sync(kind: OpKind) -> bool {
    matches!(kind, OpKind::Sync | OpKind::SyncDir)
}

fn chance(draw: u64, probability: f64) -> bool {
    const STEPS: u64 = 1 << 53;
    ((draw % STEPS) as f64) < probability * STEPS as f64
}

/// How long the fault lasts that was drawn from this seed.
pub(super) fn outage(seed: u64, config: &DiskConfig) -> Duration {
    duration(&mut SimRng::new(seed, "outage"), &config.outage)
}

pub(super) fn duration(rng: &mut SimRng, range: &RangeInclusive<Duration>) -> Duration {
    let nanos = |duration: &Duration| u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
    Duration::from_nanos(rng.between(nanos(range.start()), nanos(range.end())))
}
