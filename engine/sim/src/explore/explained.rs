//! Explains why the engine's store lost data in a crash: which sync is missing.
//!
//! This reuses the search for recorded programs, `afterimage_disk::explain`, which takes each printed line as
//! a promise that data is durable. So the store's acknowledgements are inserted into its recording
//! as printed lines, and each crash state is checked by running the store's recovery on it.

use std::io;
use std::sync::Arc;

use afterimage_disk::explain::{CrashChecker, Explained, Options, explain};
use afterimage_disk::recording::{Detail, Event, Op, Recording};
use afterimage_sim::disk::{Keep, SimFs};
use afterimage_sim::mutants::MutantInfo;
use afterimage_sim::plan::Plan;
use afterimage_sim::run::RunOptions;

use super::StoreUnderTest;
use super::recovery_run::{self, FoundViolation, Promised};
use crate::explore::{CrashKind, Level};
use crate::single;

/// The search stops after this many causes.
const FINDINGS_MAX: usize = 12;

/// Records the workload, and explains the failures that a single crash in it can cause. `mutant`: a
/// bug to plant. `jobs`: the number of threads.
///
/// # Errors
///
/// If the recorded file operations can't be repeated.
pub fn explain_workload(
    workload: &Plan,
    mutant: Option<&'static MutantInfo>,
    level: Level,
    jobs: usize,
) -> io::Result<(Recording, Explained)> {
    let run_options = RunOptions::with_mutant(mutant);
    let (checkpoints, recording) = single::recorded_checkpoints(workload, &run_options);
    let store = StoreUnderTest {
        options: single::store_options(workload),
        mutant,
    };
    let (recording, checker) = Promises::insert_into_recording(&store, recording, checkpoints);
    let options = Options {
        profile: workload.disk.profile,
        level,
        jobs,
        findings_max: FINDINGS_MAX,
        ..Options::default()
    };
    let explained = explain(&recording, options, &checker)?;
    Ok((recording, explained))
}

/// What the store had promised after each event of the recording.
struct Promises<'a> {
    store: &'a StoreUnderTest,
    /// Successive copies of the checkers. Each knows all that the store had acknowledged by then.
    promised: Vec<Promised>,
    /// `promised_after[n]` is the index in `promised` that applies after the first `n` events.
    promised_after: Vec<usize>,
}

impl<'a> Promises<'a> {
    /// Inserts the store's promises between the file operations of the recording. There is a
    /// `Checkpoint` before each mutating operation, with the promises made since the previous one.
    fn insert_into_recording(
        store: &'a StoreUnderTest,
        mut recording: Recording,
        checkpoints: Vec<single::Checkpoint>,
    ) -> (Recording, Self) {
        let mut operations = recording.events.into_iter();
        let mut copied = 0;
        let mut events: Vec<Event> = Vec::new();
        let (mut promised, mut promised_after) = (Vec::<Promised>::new(), Vec::new());
        for checkpoint in checkpoints {
            // `mark` is the number of operations so far. The last checkpoint has no capture: it
            // comes after all of them.
            let ops_done = checkpoint
                .capture
                .map_or(usize::MAX, |capture| capture.mark as usize);
            events.extend(operations.by_ref().take(ops_done.saturating_sub(copied)));
            copied = copied.max(ops_done);
            events.extend(checkpoint.promises.into_iter().map(|line| Event {
                op: Op::Print { line },
                stack: None,
                process: None,
                continues: false,
            }));
            let previous = promised.len().saturating_sub(1);
            let now = Promised::new(
                checkpoint.checkers,
                checkpoint.ledger,
                /* appended */ Arc::default(),
            );
            // Equal promises share an index, so that the search checks each disk state only once.
            let last_fingerprint = promised.last().map(|last| last.fingerprint);
            if last_fingerprint != Some(now.fingerprint) {
                promised.push(now);
            }
            // Sets `promised_after[events.len()]` to the new promises, and fills the gap before it
            // with the previous ones: a promise counts only once all its lines are printed.
            promised_after.resize(events.len(), previous);
            promised_after.push(promised.len() - 1);
        }
        let is_operation = |at: &usize| !matches!(events[at - 1].op, Op::Print { .. });
        let places = Vec::from_iter((1..=events.len()).filter(is_operation));
        for detail in &mut recording.details {
            let Detail::Ranges { at, .. } = detail else {
                unreachable!("a tape records only the ranges of syncs");
            };
            *at = places[*at - 1];
        }
        let recording = Recording {
            events,
            ..recording
        };
        let promises = Promises {
            store,
            promised,
            promised_after,
        };
        (recording, promises)
    }
}

impl CrashChecker for Promises<'_> {
    fn check(&self, disk: &SimFs, promise_index: usize) -> Result<(), String> {
        let promised = &self.promised[promise_index];
        // `disk` has already crashed: `crash_kind` only tells the checkers so, and its `Keep` is
        // not used. No crash points are collected, because the recovery is not crashed again.
        let (crash_kind, with_points) = (CrashKind::Cut(Keep::default()), false);
        let run = recovery_run::recover(self.store, disk, promised, &crash_kind, with_points);
        match run.violation {
            None => Ok(()),
            Some(FoundViolation { violation, .. }) => {
                let name = violation.rule.invariant().name();
                Err(format!("{name}: {}", violation.detail))
            }
        }
    }

    /// The search passes the result to `check`, as its `promise_index`.
    fn promise(&self, events: usize, _: usize) -> usize {
        let last = self.promised_after.len() - 1;
        self.promised_after[events.min(last)]
    }
}
