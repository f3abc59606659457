//! Explains why the engine's store lost data in a crash: which sync is missing.
//!
//! The search is the one for recorded programs, in `crate::explain`. There, a line that the program
//! prints is a promise. Here, the promises of the engine take the place of printed lines.

use std::io;
use std::sync::Arc;

use super::recovery_run::{Broken, Promised};
use super::{StoreUnderTest, recovery_run};
use crate::disk::{Keep, SimFs};
use crate::explain::{CrashChecker, Explained, Options, explain};
use crate::explore::{End, Level};
use crate::mutants::MutantInfo;
use crate::plan::Plan;
use crate::recording::{Event, Op, Recording};
use crate::run::RunOptions;
use crate::single;

/// The search stops after this many causes.
const FINDINGS_MAX: usize = 12;

/// Explains what fails after one crash of a workload. Also returns a recording of the workload.
///
/// # Errors
///
/// If the recorded file operations can't be repeated.
pub fn explained(
    workload: &Plan,
    mutant: Option<&'static MutantInfo>,
    level: Level,
    jobs: usize,
) -> io::Result<(Recording, Explained)> {
    let options = RunOptions::with_mutant(mutant);
    let (moments, recording) = single::recorded_moments(workload, &options);
    let store = StoreUnderTest {
        options: single::store_options(workload),
        mutant,
    };
    let (recording, checker) = Promises::insert(&store, recording, moments);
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
    /// Each item includes the promises before it.
    promised: Vec<Promised>,
    /// The index in `promised` of what holds after the first `n` events, for each `n`.
    after: Vec<usize>,
}

impl<'a> Promises<'a> {
    /// Inserts the store's promises into the recording, after the file operations that had been
    /// done by then.
    fn insert(
        store: &'a StoreUnderTest,
        recording: Recording,
        moments: Vec<single::Moment>,
    ) -> (Recording, Self) {
        let mut operations = recording.events.into_iter();
        let mut taken = 0;
        let mut events: Vec<Event> = Vec::new();
        let (mut promised, mut after) = (Vec::<Promised>::new(), Vec::new());
        for moment in moments {
            // The last moment has no capture: it comes after all operations.
            let by_then = moment
                .capture
                .map_or(usize::MAX, |capture| capture.mark as usize);
            events.extend(operations.by_ref().take(by_then.saturating_sub(taken)));
            taken = taken.max(by_then);
            events.extend(moment.promises.into_iter().map(|line| Event {
                op: Op::Print { line },
                stack: None,
                process: None,
                continues: false,
            }));
            // The promises of this moment count only after the last of their lines.
            after.resize(events.len(), promised.len().saturating_sub(1));
            let now = Promised::new(moment.checkers, Arc::default());
            let last_fingerprint = promised.last().map(|last| last.fingerprint);
            if last_fingerprint != Some(now.fingerprint) {
                promised.push(now);
            }
            after.push(promised.len() - 1);
        }
        let recording = Recording {
            events,
            ..recording
        };
        let promises = Promises {
            store,
            promised,
            after,
        };
        (recording, promises)
    }
}

impl CrashChecker for Promises<'_> {
    fn check(&self, disk: &SimFs, promised: usize) -> Result<(), String> {
        let promised = &self.promised[promised];
        let (end, points_wanted) = (End::Cut(Keep::default()), false);
        let run = recovery_run::recover(self.store, disk, promised, &end, points_wanted);
        match run.fault {
            None => Ok(()),
            Some(Broken { violation, .. }) => {
                let name = violation.invariant.name();
                Err(format!("{name}: {}", violation.detail))
            }
        }
    }

    fn promise(&self, events: usize, _: usize) -> usize {
        let last = self.after.len() - 1;
        self.after[events.min(last)]
    }
}
