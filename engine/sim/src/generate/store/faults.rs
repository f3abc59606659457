//! Generates the fault steps of a plan for one store; nothing is run here. Most faults take several
//! steps: one arms the fault, the next is the work that it interrupts, then the store reopens.
//!
//! An `Aim` is a pattern of file operations that a fault can hit. After interrupted work,
//! `apply_uncertain` keeps later steps valid whether or not the work took effect.

use afterimage_engine::Index;
use afterimage_sim::disk::{CrashPoint, DamageKind, FailTrigger, FaultKind, OpKind, Pattern};
use afterimage_sim::generate::aims::{
    ANY_OP, Aim, CREATION, INCIDENTAL, RECOVERY, STORE_FAULTS, aim, aims_in,
};
use afterimage_sim::generate::ratio;
use afterimage_sim::plan::StoreOp;
use afterimage_sim::plan::disk_fault_text::damage_in;

use super::work::{Effect, StoreGenerator};

/// The kinds of faults that a seed's plan may have. Each seed has about half of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// The power is cut at an operation of some work.
    Crash,
    /// The power is cut between two steps.
    Cut,
    /// The process dies at an operation; then the power may be cut.
    Kill,
    /// A sync fails.
    FailedSync,
    /// Another operation fails, or is only partly done.
    FailedOp,
    /// The disk fills up, and later has space again.
    Full,
    /// Any operation fails once, and the process goes on if it can.
    Transient,
    /// The host gives up a save or an install.
    Abandon,
    /// An append finds the disk full halfway, and is truncated while it waits.
    StalledWrite,
}

pub(super) const FAULTS: [Fault; 6] = [
    Fault::Crash,
    Fault::Cut,
    Fault::Kill,
    Fault::FailedSync,
    Fault::FailedOp,
    Fault::Full,
];

impl StoreGenerator {
    pub(super) fn fault(&mut self, fault: Fault) {
        match fault {
            Fault::Crash => self.crash_during_work(),
            Fault::Cut => {
                if self.unsynced_rng.is_some() {
                    // With unsynced appends enabled, give the power cut several segments to lose.
                    self.appends(2, 5);
                }
                self.cut_and_reopen();
            }
            Fault::Kill => self.kill_during_work(),
            Fault::FailedSync => self.failed_sync(),
            Fault::FailedOp => self.failed_op(),
            Fault::Full => self.full(),
            Fault::Transient => self.transient(),
            Fault::Abandon => self.abandon(),
            Fault::StalledWrite => self.stalled_write(),
        }
    }

    fn transient(&mut self) {
        let (op, effect) = match self.rng.below(8) {
            0 if self.can_save() => self.save_and_clean(),
            1 => (StoreOp::Restart, Effect::Nothing),
            2 => (StoreOp::Prepare { background: false }, Effect::Nothing),
            _ => self.draw_work(),
        };
        let aims = if self.rng.chance(ratio(1, 3)) {
            INCIDENTAL
        } else {
            aims_in(&op)
        };
        let (pattern, nth) = self.draw_aim(aims);
        let fault = *self
            .rng
            .pick(&[FaultKind::Eio, FaultKind::EioDone, FaultKind::Enospc]);
        self.push(StoreOp::Fail(FailTrigger {
            pattern,
            nth,
            fault,
        }));
        self.push(op.clone());
        self.go_on_after(op, effect);
    }

    /// Begins an install whose last piece never comes. The steps after it run beside that install.
    fn stall_install(&mut self) {
        // Without the plan's section `host`, this install ends. It then changes nothing that a later step relies on.
        let Some((last, term)) = self.last_applied() else {
            return;
        };
        let bytes = *self.rng.pick(&[1, 2501, 2501, 6001]);
        self.push(StoreOp::Install {
            last,
            term,
            bytes,
            background: true,
        });
        self.push(StoreOp::Wait);
    }

    fn abandon(&mut self) {
        if self.rng.chance(ratio(1, 3)) {
            return self.stall_install();
        }
        let (op, effect) = if self.can_save() && self.rng.chance(ratio(1, 2)) {
            self.save()
        } else {
            self.install()
        };
        let mut abandoned = op.clone();
        if let StoreOp::Save {
            bytes, background, ..
        }
        | StoreOp::Install {
            bytes, background, ..
        } = &mut abandoned
        {
            (*bytes, *background) = (bytes.saturating_sub(1) | 1, false);
        }
        self.push(abandoned);
        self.go_on_after(op, effect);
    }

    /// What a store acknowledges after a failure that it has survived must be durable too.
    fn go_on_after(&mut self, op: StoreOp, effect: Effect) {
        self.push(if self.host.supervises {
            StoreOp::Heal
        } else {
            StoreOp::Restart
        });
        self.forget_unsynced();
        if matches!(effect, Effect::Installed { .. }) && self.rng.chance(ratio(1, 2)) {
            // These appends continue the log that the install may have discarded.
            let from = self.last + 1;
            self.new_term();
            self.appends(1, 2);
            self.sometimes_cut();
            self.forget_from(from);
        }
        self.apply_uncertain(op, effect);
        if self.rng.chance(ratio(1, 3)) {
            (0..self.rng.below(3)).for_each(|_| self.work());
            self.cut_and_reopen();
        }
    }

    fn crash_during_work(&mut self) {
        let (op, effect) = match self.rng.below(6) {
            0 if self.can_save() => self.save_and_clean(),
            _ => self.draw_work(),
        };
        self.arm_crash(aims_in(&op));
        self.push(op.clone());
        self.reopen();
        self.apply_uncertain(op, effect);
    }

    fn kill_during_work(&mut self) {
        let (op, effect) = self.draw_work();
        self.arm_kill(aims_in(&op));
        self.push(op.clone());
        self.reopen();
        self.sometimes_cut();
        self.apply_uncertain(op, effect);
    }

    fn failed_sync(&mut self) {
        let (op, effect) = self.draw_work();
        let is_sync = |aim: &&Aim| matches!(aim.kind, Some(OpKind::Sync | OpKind::SyncDir));
        let syncs: Vec<&Aim> = aims_in(&op).iter().filter(is_sync).collect();
        let sync = if syncs.is_empty() {
            &ANY_OP
        } else {
            *self.rng.pick(&syncs)
        };
        let fault = match self.rng.below(4) {
            0 => FaultKind::Enospc,
            1 => FaultKind::Erofs,
            _ => FaultKind::Eio,
        };
        self.fail(op, effect, sync.failure(1, fault));
    }

    fn failed_op(&mut self) {
        let (op, effect) = self.draw_work();
        let mut failing = self.rng.pick(aims_in(&op));
        let nth = failing.nth(&mut self.rng);
        // `aims_in` names no reads, so sometimes aim at a read instead.
        let read = aim(OpKind::Read, "*", nth);
        if self.rng.chance(ratio(1, 6)) {
            failing = &read;
        }
        let fault = *self.rng.pick(STORE_FAULTS);
        self.fail(op, effect, failing.failure(nth, fault));
    }

    /// A file operation of this step fails, or a later one if the step has no such operation. The
    /// store is then opened again, if possible without a power cut, so that the cache survives.
    fn fail(&mut self, op: StoreOp, effect: Effect, trigger: FailTrigger) {
        let fault = trigger.fault;
        self.push(StoreOp::Fail(trigger));
        self.push(op.clone());
        // The step's entries are in doubt, so the next ones must not reuse their term.
        self.new_term();
        // These appends run only if the store survived, so later steps must not rely on them.
        if self.rng.chance(ratio(1, 3)) {
            let from = self.last + 1;
            self.appends(1, 3);
            self.forget_from(from);
        }
        if self.rng.chance(ratio(1, 2)) {
            self.push(StoreOp::Evict);
        }
        if fault == FaultKind::Erofs {
            // Only the reboot after a power cut makes the filesystem writable again.
            self.push(StoreOp::Cut { keep: None });
        }
        self.reopen();
        // If the fault had not fired yet, it may have made that open fail. So open once more.
        self.push(StoreOp::Restart);
        self.sometimes_cut();
        self.apply_uncertain(op, effect);
    }

    /// Adds silent corruption of durable data, and then steps that read it back from the disk.
    pub(super) fn decay(&mut self) {
        // Lengthens the log: damage in its middle must be reported, but at its end looks torn.
        self.appends(0, 4);
        let op = if self.rng.chance(ratio(1, 4)) {
            self.bad_sync()
        } else {
            self.damage()
        };
        self.push(op);
        // The store does not notice the damage yet, because the cache has the data.
        (0..self.rng.below(4)).for_each(|_| self.work());
        match self.rng.below(3) {
            0 => self.push(StoreOp::Evict),
            1 => {
                self.push(StoreOp::Evict);
                self.reopen();
            }
            _ => self.cut_and_reopen(),
        }
        self.push(StoreOp::Check);
    }

    /// Aims at a segment that ended before its sync. Only the records of the next one prove it
    /// durable, and only until another begins.
    pub(super) fn decay_before_a_roll(&mut self) {
        self.cut_and_reopen();
        self.appends(2, 6);
        self.push(StoreOp::Sync);
        self.appends(1, 1);
        self.push(StoreOp::Damage(damage_in("log-*", DamageKind::Rot)));
        self.cut_and_reopen();
    }

    /// One of the next two syncs of a kind of file reports success, but does not write the data.
    fn bad_sync(&mut self) -> StoreOp {
        let names = ["log-*", "segment-*", "hardstate", "snapshot-*"];
        let name = *self.rng.pick(&names);
        let sync = aim(OpKind::Sync, name, 2);
        let nth = sync.nth(&mut self.rng);
        let fault = *self.rng.pick(&[FaultKind::Lost, FaultKind::Misdirected]);
        StoreOp::Fail(sync.failure(nth, fault))
    }

    fn damage(&mut self) -> StoreOp {
        let kinds = [DamageKind::Rot, DamageKind::Rot, DamageKind::Unreadable];
        let files = ["log-*", "log-*", "log-*", "hardstate", "snapshot", "*"];
        let (kind, file) = (*self.rng.pick(&kinds), *self.rng.pick(&files));
        StoreOp::Damage(damage_in(file, kind))
    }

    fn cut_and_reopen(&mut self) {
        self.push(StoreOp::Cut { keep: None });
        self.reopen();
    }

    fn sometimes_cut(&mut self) {
        if self.rng.chance(ratio(1, 2)) {
            self.cut_and_reopen();
        }
    }

    fn full(&mut self) {
        let has_install = self.host.abandons && self.rng.chance(ratio(3, 4));
        if has_install {
            self.stall_install();
        }
        let bytes = *self.rng.pick(&[0, 512, 1024, 4096, 16_384]);
        self.push(StoreOp::Full { bytes });
        for _ in 0..self.rng.between(1, 4) {
            let (op, effect) = self.draw_work();
            self.push(op.clone());
            // An install is repeated, which needs space.
            if matches!(op, StoreOp::Install { .. }) {
                self.push(StoreOp::Space);
            }
            self.apply_uncertain(op, effect);
        }
        if has_install || self.rng.chance(ratio(1, 2)) {
            // The way out of a full disk: a snapshot, a purge, and then further entries.
            if let Some(upto) = self.apply_synced() {
                self.push(StoreOp::Save {
                    upto,
                    bytes: 3000,
                    background: false,
                });
            }
            self.push(StoreOp::Clean { background: false });
            self.push(StoreOp::Sync);
        }
        let crash = self.rng.chance(ratio(1, 3));
        if crash {
            // The disk is still full, so this open may fail.
            self.push(StoreOp::Cut { keep: None });
            self.push(StoreOp::Restart);
        }
        self.push(StoreOp::Space);
        if crash {
            self.reopen();
        }
    }

    /// The first records of the append are in the segment, although the store counts none as written.
    fn stalled_write(&mut self) {
        let from = self.last + 1;
        if self.rng.chance(ratio(1, 3)) {
            let bytes = *self.rng.pick(&[512, 1024, 4096]);
            self.push(StoreOp::Full { bytes });
        } else {
            // A copy-on-write filesystem can run out of space inside an allocated range too.
            let write = aim(OpKind::Write, "log-*", 1);
            self.push(StoreOp::Fail(write.failure(1, FaultKind::Short)));
            let nth = self.rng.between(2, 3);
            self.push(StoreOp::Fail(write.failure(nth, FaultKind::Enospc)));
        }
        let append = self.long_append();
        self.push(append);
        let kept = *self.rng.pick(&[0, 0, 0, 1]);
        self.push(StoreOp::Truncate {
            from: Index(from + kept),
        });
        self.push(StoreOp::Heal);
        self.push(StoreOp::Space);
        self.push(StoreOp::Sync);
        self.new_term();
        // A further append would begin a new segment, which hides the records anyway.
        if self.rng.chance(ratio(1, 2)) {
            self.cut_and_reopen();
        } else {
            self.reopen();
        }
    }

    /// An operation on the reserve fails once: in an open, or while a snapshot borrows from it or
    /// returns the loan. The store must still get out of its full disk, each time.
    pub(super) fn fail_the_reserve(&mut self) {
        self.cut_and_reopen();
        self.push(StoreOp::Heal);
        let kinds = [
            OpKind::Create,
            OpKind::Allocate,
            OpKind::Allocate,
            OpKind::SetLen,
        ];
        let kind = *self.rng.pick(&kinds);
        let fault = *self.rng.pick(&[FaultKind::Eio, FaultKind::EioDone]);
        let fails = StoreOp::Fail(aim(kind, "reserve.tmp", 1).failure(1, fault));
        let is_in_the_open = kind == OpKind::Create || self.rng.chance(ratio(1, 3));
        if is_in_the_open {
            self.push(fails.clone());
        }
        self.push(StoreOp::Restart);
        self.appends(2, 4);
        self.push(StoreOp::Sync);
        let mut durable = self.apply_synced();
        self.push(StoreOp::Full { bytes: 0 });
        if !is_in_the_open {
            self.push(fails);
        }
        for round in 0..3 {
            self.appends(1, 3);
            // The second round repeats the first snapshot, which may have failed.
            if round == 2 {
                durable = self.apply_synced();
            }
            if let Some(upto) = durable {
                self.push(StoreOp::Save {
                    upto,
                    bytes: 3000,
                    background: false,
                });
            }
            self.push(StoreOp::Clean { background: false });
            self.push(StoreOp::Sync);
        }
        self.push(StoreOp::Heal);
        self.appends(1, 2);
    }

    /// Picks one of `aims`. Returns its pattern, and at which matching operation the fault fires.
    fn draw_aim(&mut self, aims: &[Aim]) -> (Pattern, u64) {
        let aim = self.rng.pick(aims);
        (aim.pattern(), aim.nth(&mut self.rng))
    }

    /// Cuts the power within the next step, at one of `aims`.
    pub(super) fn arm_crash(&mut self, aims: &[Aim]) {
        let (pattern, nth) = self.draw_aim(aims);
        let point = *self.rng.pick(&CrashPoint::ALL);
        self.push(StoreOp::crash(pattern, nth, point, None));
    }

    /// Arms a power cut, a kill or an error for the first open.
    pub(super) fn arm_any_fault(&mut self) {
        match self.rng.below(3) {
            0 => self.arm_crash(CREATION),
            1 => self.arm_kill(CREATION),
            _ => {
                let ((pattern, nth), fault) =
                    (self.draw_aim(CREATION), *self.rng.pick(STORE_FAULTS));
                self.push(StoreOp::Fail(FailTrigger {
                    pattern,
                    nth,
                    fault,
                }));
            }
        }
    }

    /// Kills the process within the next step, after one of `aims`.
    fn arm_kill(&mut self, aims: &[Aim]) {
        let (pattern, nth) = self.draw_aim(aims);
        self.push(StoreOp::KillAt { pattern, nth });
    }

    /// Opens the store, sometimes after opens that a kill or a power cut interrupts.
    pub(super) fn reopen(&mut self) {
        self.forget_unsynced();
        while self.rng.chance(ratio(1, 4)) {
            match self.rng.below(4) {
                0 => self.arm_kill(RECOVERY),
                _ => self.arm_crash(RECOVERY),
            }
            self.push(StoreOp::Restart);
        }
        self.push(StoreOp::Restart);
    }
}
