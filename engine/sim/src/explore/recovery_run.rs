//! What the crash explorer runs on each disk state: the store opens, appends one more entry, and is
//! read back. The checkers compare its contents with what it had acknowledged (*promised*).
//!
//! The run also collects its own crash points, so that the search can crash the recovery too.

use std::hash::Hash;
use std::sync::Arc;

use afterimage_disk::panics;
use afterimage_engine::fs::Fs;
use afterimage_engine::store::{Batch, Options, Store};
use afterimage_engine::{Host, Index, Step, Term};
use afterimage_sim::check::{Checkers, Exemption, Observation};
use afterimage_sim::disk::{CrashReport, SimFs};
use afterimage_sim::execute::env::SimEnv;
use afterimage_sim::mutants::{MutantInfo, wrap};
use afterimage_sim::plan::{NODE, StoreEntry};
use afterimage_sim::report::Finding;
use afterimage_sim::rng::hash;
use afterimage_sim::trace::blame::{self, Blame};
use afterimage_sim::trace::{Contents, Record, TraceEvent};
use afterimage_sim::verdict::Invariant;
use xxhash_rust::xxh3::Xxh3;

use super::StoreUnderTest;
use crate::check::one_store::{Ledger, probes};
use crate::contents;
use crate::driver::{Driver, Task};
use crate::explore::{CrashKind, Place, Point, RecoveryRun};
use crate::single::{STEPS_MAX, entry, open_store, term_to_enter};

/// The size of the entry that is appended after a recovery. It is shorter than most entries of a
/// workload: if a store writes it over a discarded entry, the rest of that one still follows it.
const ENTRY_BYTES: u64 = 8;

/// The two parts of the run, as `Place::step` numbers them. The run's end is step `APPEND + 1`.
pub(super) const OPEN: usize = 0;
pub(super) const APPEND: usize = 1;

/// What the store had promised at some moment, as the checkers know it.
#[derive(Clone)]
pub(super) struct Promised {
    pub checkers: Arc<Checkers>,
    /// That of a member's store.
    pub ledger: Option<Ledger>,
    /// A hash of the promises.
    pub fingerprint: u64,
    pub appended: Appended,
}

/// For each recovery in a series of crashes, the entry that it appended or was about to append.
/// `None`: it crashed before that.
pub(super) type Appended = Arc<Vec<Option<StoreEntry>>>;

impl Promised {
    pub fn new(checkers: Checkers, ledger: Option<Ledger>, appended: Appended) -> Self {
        let mut fingerprint = checkers.fingerprint();
        if let Some(ledger) = &ledger {
            let mut hasher = Xxh3::new();
            (fingerprint, ledger).hash(&mut hasher);
            fingerprint = hasher.digest();
        }
        Promised {
            fingerprint,
            ledger,
            checkers: Arc::new(checkers),
            appended,
        }
    }

    /// A place at which a crash could come, with these promises and this state of the disk.
    pub fn into_point(self, place: Place, disk: SimFs) -> Point<Promised> {
        Point {
            place,
            disk,
            key: self.fingerprint,
            promised: self,
        }
    }
}

/// A violation, with the entries that the recoveries up to then appended.
pub(super) struct FoundViolation {
    pub violation: Finding,
    pub appended: Vec<Option<StoreEntry>>,
}

/// Runs the store once after a crash. `crash_kind` is how the run before it ended. `with_points`:
/// the search will go on from the crash points of this run.
pub(super) fn recover(
    under_test: &StoreUnderTest,
    disk: &SimFs,
    promised: &Promised,
    crash_kind: &CrashKind,
    with_points: bool,
) -> RecoveryRun<Promised, FoundViolation> {
    let _mutant_guard = under_test.mutant.and_then(MutantInfo::switch_on);
    // Successive runs must draw different file names.
    let draw = hash(&[promised.fingerprint, promised.appended.len() as u64]);
    let mut appended = promised.appended.to_vec();
    appended.push(None);
    let mut run = Run {
        disk,
        env: Arc::new(SimEnv::new(draw, /* rng_stream */ "life")),
        checkers: (*promised.checkers).clone(),
        ledger: promised.ledger.clone(),
        points: Vec::new(),
        part: OPEN,
        nth: 0,
        appended: Arc::new(appended),
        with_points,
    };
    let checked = panics::caught(|| run.open_append_and_read(under_test, crash_kind));
    let panicked = |detail: String| Err(Finding::new(Invariant::NoPanic, detail));
    let violation = checked.unwrap_or_else(panicked).err();
    RecoveryRun {
        points: run.points,
        violation: violation.map(|violation| FoundViolation {
            violation,
            appended: run.appended.to_vec(),
        }),
    }
}

struct Run<'a> {
    disk: &'a SimFs,
    env: Arc<SimEnv>,
    checkers: Checkers,
    ledger: Option<Ledger>,
    points: Vec<Point<Promised>>,
    /// `OPEN` or `APPEND`.
    part: usize,
    /// The number of mutating operations in this part so far.
    nth: u64,
    /// The last element belongs to this run.
    appended: Appended,
    with_points: bool,
}

type Checked<T = ()> = Result<T, Finding>;

impl Run<'_> {
    fn open_append_and_read(
        &mut self,
        under_test: &StoreUnderTest,
        crash_kind: &CrashKind,
    ) -> Checked {
        self.record(match crash_kind {
            CrashKind::Cut(_) => TraceEvent::PowerCut(CrashReport::default()),
            CrashKind::Kill => TraceEvent::Killed,
        })?;
        self.record(TraceEvent::Boot { incarnation: 1 })?;
        // If on, the disk copies itself before each mutating operation, for `take_points`.
        self.disk.capture(self.with_points);
        let fs = wrap(self.disk.boot(), under_test.mutant);
        let (store, contents) = self.open(fs, under_test.options.clone(), crash_kind)?;
        self.append(&store, &contents)?;
        let contents =
            contents::read(&store).map_err(|e| probes::failed_without_fault("reading back", &e))?;
        self.record(TraceEvent::Read(contents))?;
        if let Some(promised) = self.promised() {
            let place = Place::end(APPEND + 1);
            self.points
                .push(promised.into_point(place, self.disk.fork()));
        }
        Ok(())
    }

    fn record(&mut self, event: TraceEvent) -> Checked {
        match self.checkers.record(&record_of(event)) {
            Some(violation) => Err(violation.clone()),
            None => Ok(()),
        }
    }

    fn open(
        &mut self,
        fs: Arc<dyn Fs>,
        options: Options,
        crash_kind: &CrashKind,
    ) -> Checked<(Store, Contents)> {
        let env = self.env.clone();
        let mut job = open_store(Host { fs, env }, options, self.ledger.as_ref());
        let opened = (0..STEPS_MAX).find_map(|_| job.step());
        let store = match opened.ok_or_else(|| hang("the open never ends"))? {
            Ok((store, _)) => store,
            Err(e) => {
                self.record(blame::open_failed(&e, Blame::of(&e)))?;
                return Err(probes::failed_without_fault("the open", &e));
            }
        };
        let contents =
            contents::read(&store).map_err(|e| probes::failed_without_fault("reading back", &e))?;
        // The open's events are dropped: the checkers judge it by `Up`, the contents that it found.
        self.env.take_events();
        // A crash during the open comes before `Up`, so its points need the checkers from before.
        let before_open = (self.with_points).then(|| (self.checkers.clone(), self.ledger.clone()));
        if let Some(ledger) = &mut self.ledger {
            let acked = &self.checkers.model().node(NODE).store;
            if ledger.opened(&store, &contents, acked, self.disk)? {
                let restart = Exemption::StoreRestarts(NODE, &contents);
                self.checkers.observe(Observation::Exemption(restart));
            }
        }
        self.record(TraceEvent::Up(contents.clone()))?;
        if let Some((mut checkers, ledger)) = before_open {
            // `Reopened`: if the power is cut during this open, the next must find these contents.
            // Not after a kill: this open saw unsynced data, which such a cut may still lose.
            if matches!(crash_kind, CrashKind::Cut(_)) {
                let contents = Ok(contents.clone());
                checkers.record(&record_of(TraceEvent::Reopened { contents }));
            }
            self.take_points(&Promised::new(checkers, ledger, self.appended.clone()));
        }
        Ok((store, contents))
    }

    /// Appends one more entry, of the highest term that the store knows.
    fn append(&mut self, store: &Store, contents: &Contents) -> Checked {
        self.part = APPEND;
        self.nth = 0;
        let last_term = contents.entries.last().map_or(Term(1), |e| e.term);
        let snapshot_term = contents.snapshot.map_or(Term(1), |(_, term, _)| term);
        let next = StoreEntry {
            term: last_term.max(snapshot_term).max(contents.hard_state.term),
            index: Index(contents.last_index.0 + 1),
            bytes: ENTRY_BYTES,
        };
        if let Some(own) = Arc::make_mut(&mut self.appended).last_mut() {
            *own = Some(next);
        }
        let mut promised = self.promised();
        let batch = Batch {
            hard_state: (self.ledger.as_ref()).and_then(|_| term_to_enter(store, next.term)),
            entries: vec![entry(&next)],
        };
        let ticket = store
            .submit(batch)
            .map_err(|e| probes::failed_without_fault("appending to it", &e))?;
        let mut driver = Driver::new(store.clone());
        for _ in 0..STEPS_MAX {
            let step = driver
                .step(Task::Writer)
                .map_err(|e| probes::failed_without_fault("appending to it", &e))?;
            // A step's events precede its file operation, so they are promised at its crash point.
            let events = self.env.take_events();
            let has_events = !events.is_empty();
            for event in events {
                self.record(TraceEvent::Engine(event))?;
            }
            if has_events {
                promised = self.promised();
            }
            if let Some(promised) = &promised {
                self.take_points(promised);
            }
            match step {
                Step::Ran => {}
                Step::Idle => return probes::check_acknowledged(store, ticket, next.index),
                Step::Stalled => {
                    return Err(hang("the writer waits for space on an empty disk"));
                }
            }
        }
        Err(hang("the append never ends"))
    }

    /// What is promised by now, if crash points are wanted.
    fn promised(&self) -> Option<Promised> {
        self.with_points.then(|| {
            Promised::new(
                self.checkers.clone(),
                self.ledger.clone(),
                self.appended.clone(),
            )
        })
    }

    /// Adds a crash point for each file operation since the last call.
    fn take_points(&mut self, promised: &Promised) {
        for capture in self.disk.take_captures() {
            self.nth += 1;
            let place = Place::of(self.part, self.nth, &capture);
            let point = promised.clone().into_point(place, capture.disk);
            self.points.push(point);
        }
    }
}

fn record_of(event: TraceEvent) -> Record {
    Record {
        time_us: 0,
        node: Some(NODE),
        event,
    }
}

/// A hang counts as a violation of the same invariant as a panic.
fn hang(what: &str) -> Finding {
    Finding::new(Invariant::NoPanic, what)
}
