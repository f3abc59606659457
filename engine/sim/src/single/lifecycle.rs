//! Opens the store in a run without a cluster (`Single`), and ends its process: by a power cut, a
//! kill or an error. A cut or kill is *armed* while it waits for a later file operation.

use std::sync::Arc;

use afterimage_engine::job::yield_now;
use afterimage_engine::store::MemberStore;
use afterimage_engine::{Error, Host, Job};
use afterimage_sim::check::{DiskDamage, Fact};
use afterimage_sim::disk::{OpRecord, Pattern};
use afterimage_sim::execute::recovery_probe::RecoveryProbe;
use afterimage_sim::plan::NODE;
use afterimage_sim::rng::hash;
use afterimage_sim::run::Detail;
use afterimage_sim::trace::blame::{self, Blame};
use afterimage_sim::trace::{Contents, TraceEvent};

use super::linux_fs::LinuxFs;
use super::open_store::OpenStore;
use super::{STEPS_MAX, Single, open_store, store_options};
use crate::check::on_disk::stored;
use crate::check::one_store::{Mirror, probes};
use crate::contents;

/// A kill that comes after a certain file operation.
pub(super) struct ArmedKill {
    /// The index of the `kill_at` step in the plan.
    pub step_index: usize,
    pub pattern: Pattern,
    /// How many matching operations are still to come before the kill.
    pub left: u64,
}

impl ArmedKill {
    pub(super) fn count(&mut self, op: &OpRecord) {
        let name = op.to.as_ref().unwrap_or(&op.path);
        if self.left > 0 && op.kind.mutates() && self.pattern.matches(op.kind, name) {
            self.left -= 1;
        }
    }
}

impl Single {
    /// The first open, of an empty directory. The trace has only one line for it, because it is
    /// always the same. That line has the numbers of its file operations, such as ".1 to .11".
    pub(super) fn open_new(&mut self) {
        let mark = self.recorder.text_len();
        self.recorder.add_line("open");
        self.open();
        if self.up.is_some() && self.options.trace != Some(Detail::Everything) {
            let line = format!("open                 a new store, .1 to .{}", self.last_op);
            self.recorder.replace_text(mark, &line);
        }
    }

    /// Starts a process, which opens the store and reads it back. A probe then repeats the recovery
    /// on a copy of the disk from before the open, with a power cut: a checker compares the two
    /// results. If the open fails or crashes, `up` stays `None`.
    pub(super) fn open(&mut self) {
        self.incarnation += 1;
        self.found_disk_full = false;
        self.had_io_error = false;
        // If the store had all its reserved space when the disk filled up, it must be able to open.
        let had_reserve = self.reserved.take().is_some();
        self.opened_with_space = !self.is_space_limited;
        self.has_reserve_failed = false;
        let incarnation = self.incarnation;
        let mutant = self.options.mutant;
        let options = store_options(&self.plan);
        // `settled`: the disk has no unsynced writes, which ends with this open. Only then may the
        // probe interrupt its recovery: a cut that loses such writes rightly changes the result.
        let probe = RecoveryProbe {
            disk: self.disk.fork(),
            mutant,
            settled: std::mem::take(&mut self.settled),
            draw: hash(&[self.plan.seed, incarnation, self.ops]),
        };
        let (mut fs, descriptors) = (
            afterimage_sim::mutants::wrap(self.boot(), mutant),
            Arc::default(),
        );
        if self.plan.node.host.linux {
            let (dir, descriptors) = ("/".into(), Arc::clone(&descriptors));
            fs = Arc::new(LinuxFs {
                fs,
                dir,
                descriptors,
            });
        }
        let host = Host {
            fs: fs.clone(),
            env: self.env.clone(),
        };
        self.record(TraceEvent::Boot { incarnation });
        let ledger = self.ledger.clone();
        if ledger.is_none() && self.recorder.model().node(NODE).disk_damage != DiskDamage::None {
            self.recorder
                .fact(NODE, Fact::OpensOn(&stored::intact(&self.disk)));
        }
        let open = |host| open_store(host, options.clone(), ledger.as_ref());
        let Some(opened) = self.run_job(open(host)) else {
            return;
        };
        let (store, report) = match opened {
            Ok(opened) => opened,
            Err(e) => {
                if had_reserve && e.is_no_space() && !self.armed_enospc.caused(&e) {
                    self.expectation_failed(format!(
                        "a store that held space back does not open: {e}"
                    ));
                }
                self.record(blame::open_failed(&e, Blame::of(&e)));
                if ledger.is_none() && Blame::of(&e) == Blame::Corruption {
                    self.expect_unchanged(&probe.disk);
                }
                if ledger.is_some() {
                    self.violate(probes::check_failed_member_open(&e));
                }
                self.disk.kill();
                return;
            }
        };
        let contents = contents::read(&store);
        if let Ok(contents) = &contents {
            self.check_salvage(&store, contents);
        }
        let mirror = contents.as_ref().map(Mirror::new).unwrap_or_default();
        self.up = Some(OpenStore {
            descriptors,
            mirror,
            ..OpenStore::new(store, report.commit_hint, fs)
        });
        if self.record_contents(contents, TraceEvent::Up) {
            let reopened = probe.reopen(&mut self.recorder, async |host| {
                let (store, _) = open(host).await?;
                // The probe can cut the power here, before everything is read.
                yield_now().await;
                Ok(contents::read(&store)?)
            });
            self.record(reopened);
            self.expect_report(&report);
            if self.ledger.is_some()
                && self.recorder.model().node(NODE).disk_damage == DiskDamage::None
            {
                self.audit_with(|it| Ok(MemberStore(it.store).remember_terms()?));
                if let Some(up) = self.up.as_mut().filter(|up| up.has_failed_operation) {
                    up.readers.lost_terms_upto = up.mirror.snapshot.0;
                }
            }
        }
    }

    /// Records the contents that were read from the store, wrapped in `event`. If the read failed
    /// or found corruption, the process ends. Returns whether it is still up.
    pub(super) fn record_contents(
        &mut self,
        read: Result<Contents, Error>,
        event: fn(Contents) -> TraceEvent,
    ) -> bool {
        self.take_records();
        match read {
            Ok(contents) => {
                let died = TraceEvent::died_of(&contents);
                self.record(event(contents));
                if let Some(died) = died {
                    self.end_process(died);
                }
            }
            Err(e) => self.died(&e),
        }
        self.up.is_some()
    }

    /// Runs a job to its end; `None` if the power was cut or the process was killed.
    pub(super) fn run_job<T>(&mut self, mut job: Job<T>) -> Option<T> {
        for _ in 0..STEPS_MAX {
            let result = job.step();
            self.take_records();
            if self.is_crash_due() {
                // The job's files are closed before the process ends, as in `end_process`.
                drop(job);
                self.crash_if_due();
                return None;
            }
            if result.is_some() {
                return result;
            }
        }
        self.fail("an open or a job never ends".to_owned());
        None
    }

    pub(super) fn kill(&mut self) {
        self.end_process(TraceEvent::Killed);
    }

    /// Whether the last file operation triggered an armed power cut or kill.
    fn is_crash_due(&self) -> bool {
        self.disk.crash_fired() || self.armed_kill.as_ref().is_some_and(|kill| kill.left == 0)
    }

    /// Ends the process if an armed power cut or kill is due. Returns whether it did.
    pub(super) fn crash_if_due(&mut self) -> bool {
        if self.disk.crash_fired() {
            let Some((step_index, _)) = self.armed_crash.take() else {
                unreachable!("a crash fires only if it was armed");
            };
            self.cut_power(step_index);
            return true;
        }
        let kill = self.armed_kill.take_if(|kill| kill.left == 0);
        if kill.is_some() {
            self.kill();
        }
        kill.is_some()
    }

    pub(super) fn died(&mut self, error: &Error) {
        if self.prepare_repair(error) {
            self.end_process(blame::died(error));
        }
    }

    fn end_process(&mut self, why: TraceEvent) {
        self.up = None;
        self.disk.kill();
        self.record(why);
    }

    /// Cuts the power for this step, and writes into the step what survived, for the replay.
    pub(super) fn cut_power(&mut self, step_index: usize) {
        self.up = None;
        let report = self.disk.power_cut(&self.plan.fates(step_index));
        let action = &mut self.plan.steps[step_index].action;
        action.set_keep(Some(report.keep.clone()));
        self.settled = true;
        self.record(TraceEvent::PowerCut(report));
    }
}
