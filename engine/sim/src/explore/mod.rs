//! Cuts the power of the engine's store at every file operation of a workload, and checks what the
//! store recovers. A workload is a plan for one store.
//!
//! The search itself is that of [`afterimage_disk::explore`], which can explore any program.

mod explained;
mod recovery_run;
mod replay;

use std::sync::Arc;

use afterimage_engine::store::Options;
use afterimage_sim::disk::SimFs;
use afterimage_sim::mutants::MutantInfo;
use afterimage_sim::plan::{Plan, StoreEntry};
use afterimage_sim::report::Finding;
use afterimage_sim::run::RunOptions;
use afterimage_sim::verdict::Verdict;

use crate::single;
pub use afterimage_disk::explore::{Bounds, Counts, CrashKind, Level, Place, PointOp};
use afterimage_disk::explore::{FailedRecovery, Point, RecoveryRun, SystemUnderTest, search};
pub use explained::explain_workload;
use recovery_run::{FoundViolation, Promised};

/// The result of an exploration.
#[derive(Debug)]
pub struct Explored {
    pub counts: Counts,
    pub violations: Vec<Counterexample>,
    /// False if the exploration ended early: it was stopped, or found too many violations.
    pub complete: bool,
}

/// A broken rule, and the plan that shows it.
#[derive(Debug)]
pub struct Counterexample {
    pub violation: Finding,
    /// Where each crash came and whether it was a power cut or a kill, in order.
    pub crashes: Vec<(Place, CrashKind)>,
    pub plan: Plan,
    /// The verdict of a replay of `plan`. It should name the same invariant as `violation`.
    pub replayed: Verdict,
    /// The plan without its last crash, for [`explain_workload`]. `None` if the power was also cut
    /// before that crash, or the disk is damaged: a recording does not contain what those leave.
    pub plan_before_crash: Option<Plan>,
}

impl Counterexample {
    /// The crashes for human readers: `step 3: cut before sync log-…, then kill …`.
    pub fn crash_point(&self) -> String {
        let mut parts = Vec::new();
        for (n, (place, crash_kind)) in self.crashes.iter().enumerate() {
            let how = match crash_kind {
                CrashKind::Cut(_) => "cut",
                CrashKind::Kill => "kill",
            };
            let part = match n {
                0 => format!("step {}: {how} {place}", place.step),
                _ => format!("then {how} {place}"),
            };
            parts.push(part);
        }
        if parts.is_empty() {
            "the workload itself".to_owned()
        } else {
            parts.join(", ")
        }
    }
}

struct StoreUnderTest {
    options: Options,
    mutant: Option<&'static MutantInfo>,
}

impl SystemUnderTest for StoreUnderTest {
    type Promised = Promised;
    type Violation = FoundViolation;

    /// Opens the store after a crash, appends an entry, and checks the contents. `with_points`:
    /// also collect the crash points of this run, so that the search can crash it too.
    fn recover(
        &self,
        disk: &SimFs,
        promised: &Promised,
        crash_kind: &CrashKind,
        with_points: bool,
    ) -> RecoveryRun<Promised, FoundViolation> {
        recovery_run::recover(self, disk, promised, crash_kind, with_points)
    }
}

/// Tries every crash point of a workload with every state that a crash may leave. `watch` is called
/// with the progress, and returns whether to go on.
///
/// # Panics
///
/// If `workload` is not a plan for one store.
pub fn explore(
    workload: &Plan,
    mutant: Option<&'static MutantInfo>,
    bounds: Bounds,
    watch: &mut dyn FnMut(&Counts) -> bool,
) -> Explored {
    assert!(workload.is_for_a_store(), "not for one store");
    let options = RunOptions::with_mutant(mutant);
    let (checkpoints, report) = single::checkpoints(workload, &options);
    if let Some(violation) = &report.violation {
        // The workload broke the rule by itself, without an added crash.
        let found = counterexample(workload, &options, violation, Vec::new(), &[]);
        return Explored {
            counts: Counts::default(),
            violations: vec![found],
            complete: false,
        };
    }
    let store = StoreUnderTest {
        options: single::store_options(workload),
        mutant,
    };
    let searched = search(&store, crash_points(checkpoints), bounds, watch);
    let replay = |found: FailedRecovery<FoundViolation>| {
        let crashes = found.trail.crashes();
        let FoundViolation {
            violation,
            appended,
        } = found.violation;
        counterexample(workload, &options, &violation, crashes, &appended)
    };
    Explored {
        counts: searched.counts,
        violations: searched.found.into_iter().map(replay).collect(),
        complete: searched.complete,
    }
}

/// A `Checkpoint` is the disk before a file operation, with the store's promises up to then.
fn crash_points(checkpoints: Vec<single::Checkpoint>) -> Vec<Point<Promised>> {
    let mut last_step = 0;
    // Counts the operations within a step.
    let mut nth = 0;
    let mut points: Vec<Point<Promised>> = Vec::new();
    for checkpoint in checkpoints {
        if checkpoint.step != last_step {
            nth = 0;
            last_step = checkpoint.step;
        }
        nth += 1;
        // `capture` is the operation that comes next. Only the last checkpoint has none: its crash
        // is numbered as a step after the last, so that a replay runs all steps before it.
        let place = match &checkpoint.capture {
            Some(capture) => Place::of(checkpoint.step, nth, capture),
            None => Place::end(checkpoint.step + 1),
        };
        // The checkers have seen every acknowledgement so far, so their state is the promises. The
        // empty list says that no recovery has appended an entry yet.
        let promised = Promised::new(checkpoint.checkers, checkpoint.ledger, Arc::default());
        points.push(promised.into_point(place, checkpoint.disk));
    }
    points
}

/// Replays the crashes as a plan. `appended` has, for each crash, the entry that the recovery after
/// it appended or was about to append; `None` if it did not get that far.
fn counterexample(
    workload: &Plan,
    options: &RunOptions,
    violation: &Finding,
    crashes: Vec<(Place, CrashKind)>,
    appended: &[Option<StoreEntry>],
) -> Counterexample {
    let plan = replay::plan_of(workload, &crashes, appended);
    let report = single::run_store(&plan, options);
    let mut plan_before_crash = None;
    if let Some((_, before)) = crashes.split_last()
        && before
            .iter()
            .all(|(_, crash_kind)| *crash_kind == CrashKind::Kill)
        && !workload.damages_its_store()
    {
        plan_before_crash = Some(replay::plan_of(workload, before, &appended[..before.len()]));
    }
    Counterexample {
        violation: violation.clone(),
        crashes,
        replayed: report.verdict,
        plan: report.resolved,
        plan_before_crash,
    }
}
