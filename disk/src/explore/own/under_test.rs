//! Connects a user's store (a workload and a check) to the crash search. `mod.rs` first calls
//! `run_workload` for the crash points. The search calls `recover` on each crash state. If that
//! fails, `failure` shrinks the crashes and `explain` looks for the missing sync.
//!
//! A crash is a `(Place, CrashKind)`: where it happens, and whether it is a kill or a power cut.

use std::mem;
use std::sync::{Arc, Mutex, PoisonError};

use super::store::{Acked, Recorders, Store};
use super::story::{self, Story};
use super::{Explore, Explored, Failure, REPLAY};
use crate::disk::{Fates, SimFs};
use crate::explain::{CrashChecker, Options, Report, explain};
use crate::explore::point::{CrashKind, Place, Point, RecoveryRun};
use crate::explore::search::{Counts, SystemUnderTest};
use crate::recording::{Recording, Tape};
use crate::rng::SimRng;

/// At most this many causes are put into one message.
const FINDINGS_MAX: usize = 10;
/// The step of every `Place`: only the engine's workloads are divided into steps.
const ONLY_STEP: usize = 0;

pub(super) struct StoreUnderTest<'a> {
    explore: Explore,
    store: &'a dyn Store,
    /// All that the workload acknowledged.
    acked: Acked,
}

impl<'a> StoreUnderTest<'a> {
    pub fn new(explore: Explore, store: &'a dyn Store) -> Self {
        StoreUnderTest {
            explore,
            store,
            acked: Acked::default(),
        }
    }

    fn new_disk(&self) -> SimFs {
        SimFs::with_profile(1, self.explore.profile)
    }

    /// Runs the workload, and returns its crash points. Each point's `promised` is the number of
    /// acknowledgements that the workload had given by then.
    pub fn run_workload(&mut self) -> Result<Vec<Point<usize>>, Failure> {
        let disk = self.new_disk();
        // The disk now *captures* a copy of itself before each mutating operation. Each copy has
        // the current *mark*, which `Recorders` sets to the number of acknowledgements.
        disk.capture(true);
        let (acked, result) = self.store.work(disk.boot(), Recorders::only_mark(&disk));
        self.acked = acked;
        if let Err(what) = result {
            let mut failure = self.failure(/* crashes */ Vec::new());
            failure.what = format!("the workload failed before any crash: {what}");
            return Err(failure);
        }
        let mut points = captured_points(&disk, |mark| mark as usize);
        points.push(Point {
            place: Place::end(ONLY_STEP),
            disk: disk.fork(),
            promised: acked.count,
            key: acked.count as u64,
        });
        Ok(points)
    }

    /// Tries a random series of crashes for each seed, until the check fails. If it never does, the
    /// result names the common operations, such as a rename, that the workload does not make.
    pub fn try_seeds(&self, points: &[Point<usize>], seeds: u64) -> Explored {
        let mut counts = Counts::default();
        match (0..seeds).find_map(|seed| self.try_random_crashes(points, seed, &mut counts)) {
            Some(crashes) => Explored::failed(counts, self.failure(crashes)),
            None => Explored {
                counts,
                not_covered: self.record_workload().never_happened(),
                failure: None,
            },
        }
    }

    /// Crashes at a random point of the workload, then of each check, up to `depth` crashes in all.
    /// Returns the crashes if a check failed.
    fn try_random_crashes(
        &self,
        of_workload: &[Point<usize>],
        seed: u64,
        counts: &mut Counts,
    ) -> Option<Vec<(Place, CrashKind)>> {
        let mut rng = SimRng::new(seed, "explore");
        let mut crashes = Vec::new();
        let mut of_check: Option<Vec<Point<usize>>> = None;
        for _ in 0..self.explore.bounds.depth {
            let points = of_check.as_deref().unwrap_or(of_workload);
            if points.is_empty() {
                break;
            }
            let point = rng.pick(points);
            let disk = point.disk.fork();
            // One crash in eight is a kill.
            let crash_kind = if rng.below(8) == 0 {
                disk.kill();
                CrashKind::Kill
            } else {
                CrashKind::Cut(disk.power_cut(&Fates::Random(rng.next_u64())).keep)
            };
            counts.crash_points += 1;
            counts.states += 1;
            counts.recoveries += 1;
            let run = self.recover(
                &disk,
                &point.promised,
                &crash_kind,
                /* with_points */ true,
            );
            crashes.push((point.place.clone(), crash_kind));
            if run.violation.is_some() {
                return Some(crashes);
            }
            of_check = Some(run.points);
        }
        None
    }

    /// Builds the report of a failure. First it shrinks the power cuts: each surviving unsynced
    /// change is dropped if the check still fails without it.
    pub fn failure(&self, mut crashes: Vec<(Place, CrashKind)>) -> Failure {
        for n in 0..crashes.len() {
            let (place, CrashKind::Cut(mut keep)) = crashes[n].clone() else {
                continue;
            };
            for unit in keep.clone().units() {
                keep.remove(unit);
                crashes[n] = (place.clone(), CrashKind::Cut(keep.clone()));
                if self.run_crashes(&crashes).failure.is_none() {
                    keep.insert(unit);
                }
            }
            crashes[n] = (place, CrashKind::Cut(keep));
        }
        let last_run = self.run_crashes(&crashes);
        Failure {
            what: last_run.failure.unwrap_or_else(|| {
                "the workload does not do the same each time: these crashes pass when repeated"
                    .to_owned()
            }),
            explanation: String::new(),
            crashes: story::format_crashes(&crashes),
            trace: last_run.trace,
        }
    }

    /// Runs the workload again, and records everything that it does to the disk.
    pub fn record_workload(&self) -> Recording {
        let disk = self.new_disk();
        let tape = Tape::new(disk.boot());
        let recorders = Recorders {
            tape: Some(tape.clone()),
            ..Recorders::only_mark(&disk)
        };
        // The result is ignored: the workload already succeeded in `run_workload`.
        let _ = self.store.work(Arc::new(tape.clone()), recorders);
        tape.take()
    }

    /// Which syncs are missing in the recording, as text.
    pub fn explain(&self, recording: &Recording) -> String {
        let options = Options {
            profile: self.explore.profile,
            level: self.explore.bounds.level,
            jobs: self.explore.bounds.jobs,
            findings_max: FINDINGS_MAX,
            ..Options::default()
        };
        match explain(recording, options, self) {
            Ok(explained) => Report {
                recording,
                findings: &explained.findings,
            }
            .to_string(),
            Err(error) => format!("no explanation: {error}"),
        }
    }

    /// Replays the crashes in the environment variable named by `REPLAY`. `None` if it is not set.
    pub fn replay(&self) -> Option<Explored> {
        let text = std::env::var(REPLAY).ok()?;
        let crashes = match story::parse_crashes(&text) {
            Ok(crashes) => crashes,
            Err(what) => panic!("{REPLAY}={text}: {what}"),
        };
        let run = self.run_crashes(&crashes);
        // The user asked for a replay in order to read it, so it is printed even if nothing fails.
        print!("{}", run.trace);
        let failure = run.failure.map(|what| Failure {
            what,
            explanation: String::new(),
            crashes: text,
            trace: run.trace,
        });
        Some(Explored {
            counts: Counts::default(),
            not_covered: Vec::new(),
            failure,
        })
    }

    /// Runs the workload with these crashes, and the check after each of them.
    fn run_crashes(&self, crashes: &[(Place, CrashKind)]) -> CrashedRun {
        let disk = self.new_disk();
        disk.record_ops(true);
        let story = Arc::new(Mutex::new(Story::default()));
        let recorders = Recorders {
            story: Some(story.clone()),
            ..Recorders::only_mark(&disk)
        };
        let mut crashes = crashes.iter();
        // `story::boot` makes all file operations fail from the place of the crash on, and
        // `story.crash` then carries the crash out. So only the result of the last process counts.
        let mut crash = crashes.next();
        let fs = story::boot(&disk, crash);
        let (acked, mut result) = self.store.work(fs, recorders);
        let mut story = story.lock().unwrap_or_else(PoisonError::into_inner);
        while let Some((_, crash_kind)) = crash {
            story.crash(&disk, crash_kind);
            crash = crashes.next();
            story.add_line("check", "");
            let fs = story::boot(&disk, crash);
            result = self.store.check(fs, acked);
        }
        story.add_operations(&disk);
        if let Err(what) = &result {
            story.add_line("FAIL", what);
        }
        CrashedRun {
            failure: result.err(),
            trace: mem::take(&mut story.text),
        }
    }
}

impl CrashChecker for StoreUnderTest<'_> {
    fn check(&self, disk: &SimFs, promised: usize) -> Result<(), String> {
        self.store.check(disk.boot(), self.acked.first(promised))
    }
}

struct CrashedRun {
    /// What the last check said, if it failed.
    failure: Option<String>,
    trace: String,
}

impl SystemUnderTest for StoreUnderTest<'_> {
    /// The number of acknowledgements.
    type Promised = usize;
    type Violation = String;

    fn recover(
        &self,
        disk: &SimFs,
        promised: &usize,
        _: &CrashKind,
        with_points: bool,
    ) -> RecoveryRun<usize, String> {
        disk.capture(with_points);
        let result = self.check(disk, *promised);
        RecoveryRun {
            // A check acknowledges nothing, so all its crash points have the same promises.
            points: captured_points(disk, |_| *promised),
            violation: result.err(),
        }
    }
}

/// The crash points that the disk has captured. `promised` maps the mark that the disk had at a
/// capture to the number of acknowledgements. That number is also the point's `key`: the search
/// skips a disk state that it has already checked with the same key.
fn captured_points(disk: &SimFs, promised: impl Fn(u64) -> usize) -> Vec<Point<usize>> {
    let captures = disk.take_captures();
    let points = (1..).zip(captures).map(|(nth, capture)| {
        let promised = promised(capture.mark);
        Point {
            place: Place::of(ONLY_STEP, nth, &capture),
            disk: capture.disk,
            promised,
            key: promised as u64,
        }
    });
    points.collect()
}
