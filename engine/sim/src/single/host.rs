//! What the section `host` of a plan adds between the steps of a store's tasks.

use std::path::Path;
use std::sync::Arc;

use afterimage_engine::host::CountingEnv;
use afterimage_engine::store::{Install, Store};
use afterimage_engine::{Error, Host, Index, Step, Term};
use afterimage_sim::check::DiskDamage;
use afterimage_sim::plan::{ABANDONED, NODE, StoreOp};
use afterimage_sim::trace::TraceEvent;
use afterimage_sim::trace::blame::Blame;

use super::audit::Audit;
use super::data::{meta, snapshot};
use super::open_store::{OpenStore, StalledInstall};
use super::{Single, misuse, store_options};
use crate::check::one_store::probes::{self, Audited};
use crate::driver::Task;
use crate::node::DIR;

/// After a fatal error, each other thread may take this many steps before the process ends.
const LAST_STEPS: u32 = 8;

impl Single {
    /// Called after each step of a task, and of the plan.
    pub(super) fn audit(&mut self) {
        self.audit_with(|it| it.run());
    }

    /// Checks the store against its mirror, and half of the time makes these reads.
    pub(super) fn audit_with(&mut self, read: impl FnOnce(&mut Audit) -> Audited) {
        let Some(up) = &mut self.up else { return };
        let (store, node) = (&up.driver.store, self.recorder.model().node(NODE));
        let found = up.mirror.check(store, &node.store);
        if found.is_some() && self.checks_causes {
            return self.violate(found);
        }
        let mut result = Ok(());
        let (host, rng) = (self.plan.node.host, &mut self.rng);
        if host.audits && rng.below(2) == 0 {
            result = read(&mut Audit {
                store,
                mirror: &up.mirror,
                readers: &mut up.readers,
                host,
                rng,
            });
        }
        self.check_read(result);
    }

    /// The first entry of the log that this step overwrites, if it is such an append.
    pub(super) fn first_replaced_by(&self, op: &StoreOp) -> Option<Index> {
        let StoreOp::Append { entries, .. } = op else {
            return None;
        };
        let (index, up) = (entries.first()?.index, self.up.as_ref()?);
        (up.mirror.snapshot.0 < index && index <= up.mirror.last).then_some(index)
    }

    pub(super) fn check_read(&mut self, result: Audited) {
        let is_damaged = self.recorder.model().node(NODE).disk_damage != DiskDamage::None;
        self.take_records();
        let has_failed_operation = self.up.as_ref().is_some_and(|up| up.has_failed_operation);
        let durable = self.recorder.model().node(NODE).store.durable_index();
        let has_unsynced = self.up.as_ref().is_some_and(|up| durable < up.mirror.last);
        self.violate(probes::check_read(
            result,
            is_damaged,
            has_failed_operation,
            has_unsynced,
        ));
    }

    /// Opens the directory a second time.
    pub(super) fn audit_lock(&mut self) {
        let Some(up) = self.up.as_ref().filter(|_| self.plan.node.host.audits) else {
            return;
        };
        let options = store_options(&self.plan);
        let (fs, env) = (up.fs.clone(), Arc::new(CountingEnv::after(1)));
        match self.run_job(Store::open(Host { fs, env }, Path::new(DIR), options)) {
            None | Some(Err(Error::Locked { .. })) => {}
            Some(Err(error)) if Blame::of(&error) == Blame::Fault => {}
            _ => self
                .expectation_failed("a second open does not find the directory locked".to_owned()),
        }
    }

    /// Lets the other tasks of a poisoned store go on, as the threads of a real host do for a moment.
    /// The checkers hold the store to whatever it still acknowledges.
    pub(super) fn outlive_poison(&mut self) {
        let Some(up) = self.up.as_ref().filter(|_| self.plan.node.host.audits) else {
            return;
        };
        if !misuse::refuses_changes(up.store()) {
            return self.expectation_failed("a poisoned store takes further work".to_owned());
        }
        for task in [Task::Writer, Task::Save, Task::Install, Task::Cleaner] {
            for _ in 0..LAST_STEPS {
                let Some(up) = &mut self.up else { return };
                let step = up.step(task);
                self.take_records();
                if self.crash_if_due() || !matches!(step, Ok(Step::Ran)) {
                    break;
                }
            }
        }
    }

    /// Whether a save or an install of so many bytes never reaches its end.
    pub(super) fn abandons(&self, bytes: u64) -> bool {
        self.plan.node.host.abandons && !bytes.is_multiple_of(2)
    }

    /// Begins an install whose last piece never comes, so that all later steps run beside it.
    pub(super) fn start_stalled_install(&mut self, last: Index, term: Term, bytes: u64) {
        let host = self.plan.node.host;
        let Some(up) = &mut self.up else { return };
        let mut install = up.store().install(meta(last, term, host));
        install.push(
            0,
            snapshot(last, term, bytes, host).0,
            /* done */ false,
        );
        up.driver.install = Some(install);
        let failed_ops = self.failed_ops;
        let has_work = |up: &OpenStore| up.driver.install.as_ref().is_some_and(Install::has_work);
        while self.up.as_ref().is_some_and(has_work) {
            self.step(Task::Install);
        }
        let Some(up) = &mut self.up else { return };
        up.stalled_install = up.driver.install.take().map(|install| StalledInstall {
            _install: install,
            may_have_borrowed: self.failed_ops > failed_ops,
        });
        self.record(TraceEvent::Fault { kind: ABANDONED });
    }

    /// Runs a save or an install of so many bytes, or gives it up on the way.
    pub(super) fn run_snapshot(&mut self, task: Task, bytes: u64, background: bool) {
        if !self.abandons(bytes) {
            self.run_task(task, background);
            if task == Task::Install && !background {
                self.expect_install_to_end();
            }
            return;
        }
        // Besides its chunks, a snapshot takes five operations. The last two make it the current one.
        let all = bytes.div_ceil(self.plan.cluster.chunk_bytes) + 5;
        let fewest = *self.rng.pick(&[1, all - 1]);
        for _ in 0..self.rng.between(fewest, all) {
            self.step(task);
        }
        let Some(up) = self.up.as_mut().filter(|it| it.driver.has_work(task)) else {
            return;
        };
        if task == Task::Save {
            (up.driver.save, up.save_upto) = (None, None);
        } else {
            up.driver.install = None;
        }
        let is_poisoned = up.store().is_poisoned();
        self.record(TraceEvent::Fault { kind: ABANDONED });
        if is_poisoned {
            self.died(&Error::Poisoned);
        }
    }
}
