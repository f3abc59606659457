//! Carries out the steps of a plan for one store; `mod.rs` calls `operate` with one step at a time.
//! A step that does not apply in the current state, such as an append after a gap, is skipped.
//!
//! `self.up` is the open store, if its process is running. The *reserve* is the disk space that the
//! store holds back, so that it can still save a snapshot when the disk is full. `self.reserved` is
//! its size, if the store held all of it when the disk became full. Only then must the store go on.

use std::io::Cursor;

use afterimage_engine::raft::LogView;
use afterimage_engine::store::{Batch, Install, SnapshotSource, Store};
use afterimage_engine::{Error, HardState, Index, Term};
use afterimage_sim::check::Fact;
use afterimage_sim::disk::Damage;
use afterimage_sim::plan::{Action, StoreEntry, StoreOp};
use afterimage_sim::trace::TraceEvent;

use super::data::{UnevenSource, entry, meta, push_pieces, snapshot, varied_entry};
use super::expectations::Expected;
use super::open_store::OpenStore;
use super::{NODE, Single};
use crate::check::one_store::probes;
use crate::contents;
use crate::driver::{READ_BYTES, Task};

/// The error is the reason why the step is skipped.
type StepResult = Result<(), &'static str>;

impl Single {
    pub(super) fn operate(&mut self, step_index: usize, op: StoreOp) -> StepResult {
        match op {
            StoreOp::Append { entries, unsynced } => self.append(&entries, unsynced)?,
            // An empty batch syncs all earlier ones. `submit` returns its number, the *ticket*.
            StoreOp::Sync => self.submit(|store| {
                Ok(Expected {
                    persisted: store.submit(Batch::default())?,
                    durable: Some(store.last_index()),
                    ..Expected::default()
                })
            })?,
            StoreOp::Truncate { from } => self.truncate(from)?,
            StoreOp::HardState { term, vote } => self.hard_state(HardState { term, vote })?,
            StoreOp::Save {
                upto,
                bytes,
                background,
            } => {
                self.start_save(upto, bytes)?;
                self.run_snapshot(Task::Save, bytes, background);
            }
            StoreOp::Install {
                last,
                term,
                bytes,
                background,
            } => self.install(last, term, bytes, background)?,
            StoreOp::Commit { upto } => self.commit(upto)?,
            StoreOp::Read { from, background } => {
                self.start_read(from)?;
                self.run_task(Task::Reader, background);
            }
            StoreOp::Clean { background } => {
                self.require_up()?;
                self.run_task(Task::Cleaner, background);
                if !background {
                    self.expect_clean();
                }
            }
            StoreOp::Prepare { background } => {
                self.require_up()?;
                self.run_task(Task::Preallocator, background);
            }
            StoreOp::Wait => {
                let has_cleaned = self.require_up()?.background.contains(&Task::Cleaner);
                self.finish_background();
                self.remember();
                if has_cleaned {
                    self.expect_clean();
                }
            }
            StoreOp::Crash { .. } | StoreOp::KillAt { .. } => {
                unreachable!("handled by the caller")
            }
            StoreOp::Cut { .. } => self.cut_power(step_index),
            StoreOp::Kill => {
                self.require_up()?;
                self.kill();
            }
            StoreOp::Restart => {
                if self.up.is_some() {
                    self.kill();
                }
                self.open();
            }
            StoreOp::Fail(trigger) => {
                self.armed_enospc.arm(&trigger);
                self.disk.arm_fail(trigger);
            }
            StoreOp::Full { bytes } => {
                self.disk.limit_space(Some(bytes));
                self.is_space_limited = true;
                self.attempt_may_fail = true;
                self.note_reserve();
            }
            StoreOp::Heal => {
                self.disk.disarm_fails();
                self.armed_enospc.disarm();
                self.give_space();
                if self.plan.node.host.supervises && self.up.is_none() {
                    self.open();
                }
            }
            StoreOp::Space => {
                self.give_space();
                self.run_to_end(Task::Writer); // Writes the batches that waited for space.
            }
            StoreOp::Evict => {
                if self.disk.evict() {
                    self.recorder.credit_step(self.step_id);
                }
            }
            StoreOp::Damage(damage) => self.damage(step_index, &damage)?,
            StoreOp::Check => self.check()?,
        }
        Ok(())
    }

    fn append(&mut self, entries: &[StoreEntry], unsynced: bool) -> StepResult {
        let from = entries.first().map_or(Index(0), |e| e.index);
        let last = entries.last().map(|e| e.index);
        let sizes = entries.iter().map(|it| (it.index, it.bytes));
        let entry = if self.plan.node.host.varies {
            varied_entry
        } else {
            entry
        };
        let entries: Vec<_> = entries.iter().map(entry).collect();
        self.require_replaceable(from)?;
        let hard_state = entries.last().and_then(|e| self.term_to_enter(e.term));
        if unsynced && let Some(hard_state) = hard_state {
            self.hard_state(hard_state)?;
        }
        self.submit(|store| {
            if unsynced {
                return Ok(Expected {
                    first: Some(from),
                    sizes: sizes.collect(),
                    written: store.submit_unsynced(entries)?,
                    ..Expected::default()
                });
            }
            Ok(Expected {
                first: Some(from),
                sizes: sizes.collect(),
                persisted: store.submit(Batch {
                    hard_state,
                    entries,
                })?,
                durable: last,
                ..Expected::default()
            })
        })
    }

    fn truncate(&mut self, from: Index) -> StepResult {
        self.require_replaceable(from)?;
        self.submit(|store| {
            Ok(Expected {
                persisted: store.truncate_suffix(from)?,
                ends_before: Some(from),
                ..Expected::default()
            })
        })
    }

    fn give_space(&mut self) {
        self.disk.limit_space(None);
        self.is_space_limited = false;
        self.reserved = None;
    }

    /// Damages durable data, and writes the exact place back into the plan, for replays.
    fn damage(&mut self, step_index: usize, damage: &Damage) -> StepResult {
        let id = self.step_id;
        let draw = self.plan.draw_for(step_index);
        let before = self.ledger.is_some().then(|| self.disk.fork());
        let damage = self.disk.damage(damage, draw).ok_or("nothing to damage")?;
        if let (Some(ledger), Some(before)) = (&mut self.ledger, before) {
            let acked = &self.recorder.model().node(NODE).store;
            ledger.damage(&damage.file, acked, &before, &self.disk);
        }
        self.recorder
            .fact(NODE, Fact::FileIsDamaged(&damage.file, damage.sector));
        let kind = damage.kind.observed();
        self.record(TraceEvent::Fault { kind });
        let note = damage.to_string();
        self.record(TraceEvent::Step { id, note });
        self.plan.steps[step_index].action = Action::Store(StoreOp::Damage(damage));
        Ok(())
    }

    fn require_up(&mut self) -> Result<&mut OpenStore, &'static str> {
        self.up.as_mut().ok_or("the store is not open")
    }

    fn require_no_install(&mut self) -> Result<&mut OpenStore, &'static str> {
        let up = self.require_up()?;
        if up.driver.install.is_some() {
            return Err("an install is under way");
        }
        Ok(up)
    }

    /// Only entries that are not applied may be replaced.
    fn require_replaceable(&mut self, from: Index) -> StepResult {
        let up = self.require_no_install()?;
        if from <= up.applied {
            return Err("it was applied");
        }
        let replaces = from <= up.store().last_index();
        if let Some(ledger) = self.ledger.as_mut().filter(|_| replaces) {
            ledger.replace_from(from);
        }
        Ok(())
    }

    /// Calls `submit`, runs the writer, and checks the store against the returned `Expected`.
    fn submit(&mut self, submit: impl FnOnce(&Store) -> Result<Expected, Error>) -> StepResult {
        let stuck_at = self.way_out_of_full_disk();
        let up = self.require_up()?;
        // A save that is under way may take space from the reserve.
        let is_saving = up.driver.save.is_some();
        let submitted = submit(up.store());
        self.take_records();
        match submitted {
            Ok(mut expected) => {
                let pipelines = self.plan.node.host.pipelines;
                let up = self.require_up()?;
                if pipelines {
                    // The batch may be written together with those that are still on their way.
                    let first_waiting = up.store().durable_index().next();
                    expected.first = expected.first.map(|first| first.min(first_waiting));
                }
                if let Some(from) = expected.ends_before {
                    up.mirror.truncate(from);
                }
                up.mirror.submit(expected.persisted.max(expected.written));
                up.entry_bytes.extend(expected.sizes.iter().copied());
                up.last_synced = up.last_synced.max(expected.persisted);
                if pipelines && expected.changes_the_store() && self.rng.below(2) == 0 {
                    for _ in 0..self.rng.below(5) {
                        self.step(Task::Writer);
                    }
                    self.run_task(Task::Writer, /* background */ true);
                    return Ok(());
                }
                let strikes = self.armed_enospc.strikes;
                let failed_ops = self.failed_ops;
                self.run_to_end(Task::Writer);
                if strikes == self.armed_enospc.strikes
                    && self
                        .up
                        .as_ref()
                        .is_some_and(|up| Some(up.store().written()) == stuck_at)
                {
                    self.expectation_failed(
                        "the log still waits, although a snapshot has made room".to_owned(),
                    );
                }
                self.expect_written(&expected);
                if !is_saving {
                    self.expect_reserve(&expected, self.failed_ops > failed_ops);
                }
            }
            Err(Error::Misuse(why)) => return Err(why),
            // The store could not read a term that it needs.
            Err(e) => self.died(&e),
        }
        Ok(())
    }

    fn hard_state(&mut self, next: HardState) -> StepResult {
        let up = self.require_no_install()?;
        let now = up.store().hard_state();
        let changes_vote = next.term == now.term && now.vote.is_some() && next.vote != now.vote;
        if next.term < now.term || changes_vote {
            return Err("the hard state would go back");
        }
        self.submit(|store| {
            Ok(Expected {
                persisted: store.submit(Batch::from(next))?,
                hard_state: Some(next),
                ..Expected::default()
            })
        })
    }

    fn start_save(&mut self, upto: Index, bytes: u64) -> StepResult {
        let (reserved, host) = (self.reserved, self.plan.node.host);
        let up = self.require_up()?;
        if up.driver.save.is_some() {
            return Err("a save is under way");
        }
        // The save counts `upto` as applied, and the installed snapshot might contradict that.
        let is_not_newer = |install: &Install| install.meta().last_index <= upto;
        if up.driver.install.as_ref().is_some_and(is_not_newer) {
            return Err("it would overtake an install");
        }
        if upto > up.store().durable_index() || upto < up.store().first_index() {
            return Err("not in the durable log");
        }
        let last_term = match up.readers.term(up.store(), upto) {
            Ok(term) => term.ok_or("its term could not be read")?,
            Err(e) => {
                self.take_records();
                self.died(&e);
                return Ok(());
            }
        };
        up.applied = up.applied.max(upto);
        up.save_upto = Some(upto);
        // While the store holds its whole reserve, it promises space for a snapshot of half of it.
        let held = up.store().status().reserved_bytes;
        up.save_fits_reserve = reserved == Some(held) && bytes <= held / 2;
        let (data, trace_event) = snapshot(upto, last_term, bytes, host);
        let (data, fails) = (Cursor::new(data), host.abandons && bytes % 4 == 3);
        let source: Box<dyn SnapshotSource> = if host.varies {
            Box::new(UnevenSource { data, fails })
        } else {
            Box::new(data)
        };
        up.driver.save = Some(
            up.store()
                .save_snapshot(meta(upto, last_term, host), source),
        );
        self.record(trace_event);
        Ok(())
    }

    fn start_read(&mut self, from: Index) -> StepResult {
        let up = self.require_up()?;
        if up.driver.reader.is_some() {
            return Err("a reader is at work");
        }
        let reader = up.store().reader(from).map_err(|_| "not in the log")?;
        up.driver.reader = Some(reader);
        up.next_read = from;
        Ok(())
    }

    /// Entries that are not durable here can be committed, because other members may have them.
    fn commit(&mut self, upto: Index) -> StepResult {
        let up = self.require_no_install()?;
        if upto > up.store().last_index() {
            return Err("not in the log");
        }
        up.store().hint_commit(upto);
        up.hinted = up.hinted.max(upto);
        up.applied = up.applied.max(upto);
        self.committed = self.committed.max(upto);
        self.remember();
        self.run_to_end(Task::CommitHintWriter);
        Ok(())
    }

    fn install(&mut self, last: Index, term: Term, bytes: u64, background: bool) -> StepResult {
        // A new transfer replaces one that has stalled.
        self.require_no_install()?.stalled_install = None;
        if background && self.abandons(bytes) {
            self.start_stalled_install(last, term, bytes);
        } else {
            self.start_install(last, term, bytes)?;
            self.run_snapshot(Task::Install, bytes, background);
        }
        Ok(())
    }

    fn start_install(&mut self, last: Index, term: Term, bytes: u64) -> StepResult {
        if let Some(hard_state) = self.term_to_enter(term) {
            self.hard_state(hard_state)?;
        }
        let host = self.plan.node.host;
        let up = self.require_no_install()?;
        if up.store().status().is_stalled {
            return Err("batches wait for space");
        }
        // A leader has all committed entries, so its snapshot can't contradict an applied one.
        if last <= up.applied && up.store().term(last).is_ok_and(|own_term| own_term != term) {
            return Err("it contradicts what was applied");
        }
        let mut install = up.store().install(meta(last, term, host));
        let (data, trace_event) = snapshot(last, term, bytes, host);
        let takes_only_the_next = push_pieces(&mut install, &data, host.varies);
        up.driver.install = Some(install);
        let acked = &self.recorder.model().node(NODE).store;
        let discards_log = acked.term(last) != Some(term);
        if let Some(ledger) = self.ledger.as_mut().filter(|_| discards_log) {
            ledger.discard_log(last, acked, &self.disk);
        }
        self.record(trace_event);
        self.report_problem(
            (!takes_only_the_next).then(|| "an install takes a piece out of turn".to_owned()),
        );
        Ok(())
    }

    /// Reads everything back, and lets the checkers judge it.
    fn check(&mut self) -> StepResult {
        self.require_up()?;
        self.scrub();
        self.audit_lock();
        let Some(up) = &self.up else { return Ok(()) };
        let store = up.store();
        let contents = contents::read(store).and_then(|mut contents| {
            contents::compare_in_pieces(&mut contents, store, READ_BYTES)?;
            Ok(contents)
        });
        let (first, last) = (store.first_index(), store.last_index());
        // The read has met a lost unsynced record. The process ends, and the next open is checked.
        if store.is_poisoned()
            && let Some(audited) = probes::read_up_to_a_loss(&contents, &up.mirror)
        {
            self.check_read(audited);
            self.died(&Error::Poisoned);
            return Ok(());
        }
        if self.record_contents(contents, TraceEvent::Read) && self.recorder.violation().is_none() {
            // The checkers ran when the contents were recorded. These lines are only for the trace.
            let durable = self.recorder.model().node(NODE).store.durable_index();
            self.trace_result("ok", &format!("acked-durable       acked up to {durable}"));
            self.trace_result("ok", "no-resurrection");
            let extent = if first <= last {
                format!("{first}..{last}")
            } else {
                "none".to_owned()
            };
            self.trace_result("ok", &format!("log-contiguous      {extent}"));
            self.trace_result("ok", "snapshot-covers-log");
            self.trace_result("ok", "recovery-idempotent");
        }
        Ok(())
    }
}
