//! Runs the plan of the scenario `store` or `member-store`: one store on a simulated disk, without
//! a cluster and without time.
//!
//! Each step of such a plan is an operation of the store (append, save a snapshot, ...) or a fault.
//! The store works only during steps, so that the plan decides the order of its file operations.

mod armed_enospc;
mod audit;
mod checkpoint;
mod data;
mod expectations;
mod follow_up;
mod host;
mod lifecycle;
mod linux_fs;
mod member;
mod misuse;
mod open_store;
mod operate;
mod resources;
mod tamper;
mod tasks;
#[cfg(test)]
mod tests;
mod trial;
#[cfg(test)]
mod verify_tests;

use std::collections::BTreeSet;
use std::sync::Arc;

use afterimage_disk::panics;
use afterimage_disk::recording::Tape;
use afterimage_engine::fs::Fs;
use afterimage_engine::store::Options;
use afterimage_engine::{Event, Index, Phase};
use afterimage_sim::disk::{CrashTrigger, SimFs};
use afterimage_sim::execute::Recorder;
use afterimage_sim::execute::env::SimEnv;
use afterimage_sim::mutants::MutantInfo;
use afterimage_sim::plan::{Action, MEMBER_STORE, NODE, Plan, StoreOp};
use afterimage_sim::report::RunReport;
use afterimage_sim::rng::SimRng;
use afterimage_sim::run::RunOptions;
use afterimage_sim::trace::{Record, Style, TraceEvent};
use afterimage_sim::walkthrough::StepNote;
use armed_enospc::ArmedEnospc;

use crate::check::on_disk::stored;
use crate::check::one_store::Ledger;
use crate::check::{EngineCheckers, EngineFact, check_snapshot, tell};
use crate::coverage;
use crate::insight::INSIGHT;
use crate::limits::{KnobsGuard, set_knobs};
use crate::node::{self, DIR};
pub(crate) use checkpoint::{Checkpoint, checkpoints, recorded_checkpoints};
pub(crate) use data::entry;
use lifecycle::ArmedKill;
pub(crate) use member::{open_store, term_to_enter};
use open_store::OpenStore;

/// A task that still has work after this many steps is in an endless loop.
pub(crate) const STEPS_MAX: u32 = 100_000;

/// The kind of fault under which a run counts a wait for room that is reported after space has returned.
const WAIT_REPORTED_LATE: &str = "wait-reported-late";

/// Carries out a plan for one store.
pub fn run_store(plan: &Plan, options: &RunOptions) -> RunReport {
    let run = |checks_causes| {
        let mut single = Single::new(plan, options);
        single.checks_causes = checks_causes;
        if checks_causes && single.ledger.is_some() {
            single
                .recorder
                .checkers_mut()
                .further_mut::<EngineCheckers>()
                .check_damage_causes();
        }
        // A panic is a failure like any other: the trace must show what led to it.
        if let Err(panic) = panics::caught(|| single.run_plan()) {
            single.take_records();
            single.fail(format!("the run panicked: {panic}"));
        }
        single.report()
    };
    run(true).or_harm(|| run(false))
}

pub(crate) fn store_options(plan: &Plan) -> Options {
    Options {
        // The store opens although a slot of its hard state is bad, and reports it. The checkers
        // decide whether that was right.
        accept_bad_slot: !plan.node.host.strict_slots,
        ..node::store_options(&plan.cluster, &plan.node.limits)
    }
}

/// Whether the plan opens the store itself: its first step that is not a fault is a `restart`.
/// That lets a plan aim faults at the very first open.
fn begins_with_restart(plan: &Plan) -> bool {
    use StoreOp::{Crash, Fail, Full, KillAt, Restart};
    let is_fault =
        |op: &StoreOp| matches!(op, Crash { .. } | KillAt { .. } | Fail(_) | Full { .. });
    plan.store_ops().find(|op| !is_fault(op)) == Some(&Restart)
}

struct Single {
    /// The plan. Choices that it leaves open are made during the run, and stored here for replays.
    plan: Plan,
    options: RunOptions,
    disk: SimFs,
    env: Arc<SimEnv>,
    /// Counts the opens.
    incarnation: u64,
    /// `None` while the process is down.
    up: Option<OpenStore>,
    /// `None`: the store is a plain one, and no member's.
    ledger: Option<Ledger>,
    /// The highest committed index that the store was told. Its commit hint must not be higher.
    committed: Index,
    /// The disk has no pending writes: it is new, or the power was cut since the last open. Only
    /// then can an open that a power cut interrupts be compared with the real one.
    settled: bool,
    /// An operation found the disk full since the last open.
    found_disk_full: bool,
    /// Like `found_disk_full`, but for any injected fault. Only then may any task stall.
    had_io_error: bool,
    /// A step `full` is in force.
    is_space_limited: bool,
    /// The writer's present attempt may have met a full disk or a failure. Only then may it stall.
    attempt_may_fail: bool,
    /// The operations that an injected error has failed so far.
    failed_ops: u64,
    armed_enospc: ArmedEnospc,
    checks_causes: bool,
    /// The host's choices within the current step. They do not depend on the other steps.
    rng: SimRng,
    /// The space that the store held back when its disk became full. With it, the store must be
    /// able to save a snapshot and go on.
    reserved: Option<u64>,
    /// The disk had space at the last open, so the reserve has the size of its option.
    opened_with_space: bool,
    /// An I/O error has hit the reserve's file, and the store has not had its whole reserve since.
    has_reserve_failed: bool,
    step_id: u32,
    /// The place of the current step in the plan, counted from 1; 0 before the first.
    step_number: usize,
    /// A `crash` step by its index, and the operation in the next step at which it cuts the power.
    armed_crash: Option<(usize, CrashTrigger)>,
    /// The kill at an operation of the next step.
    armed_kill: Option<ArmedKill>,
    recorder: Recorder,
    /// The number of file operations so far. It is used as the time.
    ops: u64,
    /// The number of the latest operation within its incarnation, as traces show it.
    last_op: u64,
    /// The crash points so far, if `explore` asked for them.
    checkpoints: Option<Vec<Checkpoint>>,
    /// Records the file operations, if a failure is to be explained.
    tape: TapeState,
    /// What the store acknowledged since the last crash point. Collected only while `tape` is on.
    promises: Vec<String>,
    /// Keeps a planted bug (a broken rule of the engine) active until it is dropped.
    _mutant_guard: Option<Box<dyn std::any::Any>>,
    _limits: KnobsGuard,
}

/// A tape is a filesystem that writes down its operations and passes them on to the disk.
enum TapeState {
    Off,
    /// A recording is wanted (`checkpoint.rs`). The first `boot` creates the tape.
    BeginsWithOpen,
    On(Tape),
}

impl Single {
    fn new(plan: &Plan, options: &RunOptions) -> Self {
        coverage::reset();
        Single {
            plan: plan.clone(),
            options: *options,
            disk: plan.new_disk(NODE),
            env: Arc::new(SimEnv::new(plan.seed, "env")),
            incarnation: 0,
            up: None,
            ledger: (plan.scenario == MEMBER_STORE).then(Ledger::default),
            committed: Index(0),
            settled: true,
            found_disk_full: false,
            had_io_error: false,
            is_space_limited: false,
            attempt_may_fail: false,
            failed_ops: 0,
            armed_enospc: ArmedEnospc::default(),
            checks_causes: false,
            rng: SimRng::new(plan.seed, "host"),
            _limits: set_knobs(&plan.node.limits),
            reserved: None,
            opened_with_space: false,
            has_reserve_failed: false,
            step_id: 0,
            step_number: 0,
            armed_crash: None,
            armed_kill: None,
            recorder: Recorder::new(
                options,
                Style::SINGLE,
                EngineCheckers::of_a_store(),
                INSIGHT,
            ),
            checkpoints: None,
            tape: TapeState::Off,
            promises: Vec::new(),
            _mutant_guard: options.mutant.and_then(MutantInfo::switch_on),
            ops: 0,
            last_op: 0,
        }
    }

    /// The disk as the next process sees it.
    pub(super) fn boot(&mut self) -> Arc<dyn Fs> {
        let tape = match &self.tape {
            TapeState::Off => return self.disk.boot(),
            TapeState::BeginsWithOpen => Tape::marking(&self.disk),
            TapeState::On(tape) => tape.next(self.disk.boot()),
        };
        self.tape = TapeState::On(tape.clone());
        Arc::new(tape)
    }

    pub(super) fn record(&mut self, event: TraceEvent) {
        if let (TapeState::On(_), TraceEvent::Engine(event)) = (&self.tape, &event) {
            self.promises.extend(checkpoint::promise(event));
        }
        let record = Record {
            time_us: self.ops,
            node: Some(NODE),
            event,
        };
        self.recorder.record(&record);
        if let Some(effects) = self.recorder.step_effects() {
            effects.record(&record, &BTreeSet::new());
        }
    }

    /// Records what the store and its disk did since the last call. Events come before file
    /// operations, because each step of a task ends with its file operation.
    fn take_records(&mut self) {
        for event in self.env.take_events() {
            if self.checks_causes {
                check_snapshot(
                    &mut self.recorder,
                    NODE,
                    &event,
                    &self.disk,
                    /* sessions_max */ 0,
                );
                self.expect_next_slot(&event);
            }
            if let Some(up) = &mut self.up {
                up.mirror.apply(&event);
                up.begins_append |= event == Event::Begin(Phase::Append);
                up.begins_append &= event != Event::Stalled;
            }
            self.record(TraceEvent::Engine(event));
        }
        // Crash points copy the checkers, which must have seen the acknowledgements above.
        self.take_checkpoints();
        for op in self.disk.take_ops() {
            self.ops += 1;
            self.last_op = op.n;
            if let Some(armed_kill) = &mut self.armed_kill {
                armed_kill.count(&op);
            }
            self.note_failure(&op);
            if let Some(up) = &mut self.up {
                up.step_may_precede_wait = expectations::may_precede_wait(&op);
            }
            self.expect_roll(&op);
            if let Some(ledger) = &mut self.ledger {
                ledger.follow(&op);
            }
            if self.checks_causes && stored::writes_hint(&op) {
                let hint = stored::hint(&self.disk);
                tell(&mut self.recorder, NODE, EngineFact::WritesHint(hint));
            }
            self.record(TraceEvent::Disk(op));
        }
    }

    fn run_plan(&mut self) {
        if !begins_with_restart(&self.plan) {
            self.open_new();
        }
        for step_index in 0..self.plan.steps.len() {
            if self.recorder.violation().is_some() {
                break;
            }
            self.run_plan_step(step_index);
        }
    }

    fn run_plan_step(&mut self, step_index: usize) {
        let step = self.plan.steps[step_index].clone();
        self.step_number = step_index + 1;
        afterimage_sim::execute::report_progress(self.step_number as u64);
        self.step_id = step.id;
        self.rng = SimRng::new(self.plan.draw_for(step_index), "host");
        self.recorder.step(&step, self.ops, NODE);
        let Action::Store(op) = step.action else {
            self.skip(step.id, "for a cluster");
            return;
        };
        match op {
            StoreOp::Crash { trigger, .. } => {
                self.skip_unfired();
                self.armed_crash = Some((step_index, trigger));
            }
            StoreOp::KillAt { pattern, nth } => {
                self.skip_unfired();
                self.armed_kill = Some(ArmedKill {
                    step_index,
                    pattern,
                    left: nth,
                });
            }
            op => {
                let removes_data = matches!(
                    op,
                    StoreOp::Clean { .. }
                        | StoreOp::Truncate { .. }
                        | StoreOp::Save { .. }
                        | StoreOp::Install { .. }
                );
                let replaced = self.first_replaced_by(&op);
                if let Some(index) = replaced {
                    self.audit_with(|it| it.leave_reader_after(index));
                } else if removes_data {
                    self.audit_with(|it| it.begin_readers());
                } else if matches!(op, StoreOp::Cut { .. }) {
                    self.try_losing_all();
                }
                if let Some((_, trigger)) = &self.armed_crash {
                    self.disk.arm_crash(trigger.clone());
                }
                if let Err(why) = self.operate(step_index, op) {
                    self.skip(step.id, why);
                }
                self.take_records();
                self.disk.disarm_crash();
                if removes_data || replaced.is_some() {
                    self.audit_with(|it| it.continue_readers());
                }
                self.audit();
                self.sometimes_try(if self.had_io_error { 3 } else { 6 });
                self.skip_unfired();
            }
        }
    }

    /// Disarms crashes and kills whose operation did not come, and records them as skipped.
    fn skip_unfired(&mut self) {
        let crash = self.armed_crash.take().map(|(step_index, _)| step_index);
        let kill = self.armed_kill.take().map(|kill| kill.step_index);
        for step_index in [crash, kill].into_iter().flatten() {
            let id = self.plan.steps[step_index].id;
            self.skip(id, "no such operation in the next step");
        }
    }

    /// Fails the run because of a panic or an endless loop.
    fn fail(&mut self, detail: String) {
        self.recorder.fail(Some(NODE), detail);
    }

    fn skip(&mut self, id: u32, why: &str) {
        let note = StepNote::Skipped(why.to_owned());
        self.record(note.event(id));
        self.recorder.keep_note(id, note);
    }

    /// Adds a line with a result of the checkers to the trace.
    fn trace_result(&mut self, result: &str, detail: &str) {
        self.recorder.add_line(&format!("  {result:<16}{detail}"));
    }

    fn report(mut self) -> RunReport {
        self.skip_unfired();
        let unfired = self.disk.disarm_fails();
        if unfired > 0 {
            self.trace_result("unmet", &format!("{unfired} armed failures"));
        }
        match self.recorder.violation().cloned() {
            Some(v) => {
                let detail = v.detail.strip_prefix("n1: ").unwrap_or(&v.detail);
                self.trace_result(
                    "FAIL",
                    &format!("{:<19} {detail}", v.rule.invariant().name()),
                );
                self.recorder.add_line("FAIL");
            }
            None => self.recorder.add_line("PASS"),
        }
        let simulated_us = 0;
        coverage::add_to(self.recorder.into_report(self.plan, self.ops, simulated_us))
    }
}
