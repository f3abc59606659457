//! Measures recoveries a second on one core: `cargo bench -p afterimage-engine-sim`. A recovery builds an
//! *image* (the disk that a crash left), opens the engine on it, reads it back and checks it.
//!
//! The images are those of a log of ten entries in two segments with a snapshot, well below 64 KiB.
//! Each row adds one step, so that the differences show where the time goes. A figure is the best
//! of many short rounds, because other processes disturb the rest.

#![allow(clippy::disallowed_methods)] // A benchmark reads the clock.

use std::hint::black_box;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use afterimage_engine::store::{Options, Store};
use afterimage_engine::{Entry, Event, Index, NodeId, Term};
use afterimage_engine_sim::contents;
use afterimage_sim::check::Checkers;
use afterimage_sim::disk::{Capture, CrashReport, Fates, Keep, SimFs};
use afterimage_sim::trace::{Contents, Record, TraceEvent};
use afterimage_testing::{StoreExt, meta, open_seeded};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const DIR: &str = "/raft";
const NODE: NodeId = NodeId(1);
const ENTRIES: u64 = 10;
const ROUNDS: usize = 60;
/// The number of images drawn at each crash point.
const IMAGES_PER_POINT: u64 = 30;

/// Gives each open its own 1000 random numbers, so that its temporary files have new names.
static OPENS: AtomicU64 = AtomicU64::new(1);

fn open(disk: &SimFs) -> Store {
    let seed = 1000 * OPENS.fetch_add(1, Ordering::Relaxed);
    let options = Options {
        segment_bytes: 2048,
        ..Options::default()
    };
    let opened = open_seeded(disk.boot(), seed, DIR, options);
    opened.expect("no fault is injected").0
}

/// The disk at a crash point, and the unsynced changes that survive the crash.
struct Image<'a> {
    capture: &'a Capture,
    keep: Keep,
}

impl Image<'_> {
    fn build(&self) -> SimFs {
        let disk = self.capture.disk.fork();
        disk.power_cut_unreported(&Fates::Explicit(self.keep.clone()));
        disk
    }
}

fn entry(index: u64) -> Entry {
    Entry::command(Index(index), Term(1), vec![index as u8; 300])
}

/// Writes the log and the snapshot. Returns a copy of the disk for each crash point.
fn workload() -> Vec<Capture> {
    let disk = SimFs::new(1);
    disk.capture(true);
    let store = open(&disk);
    for index in 1..=ENTRIES {
        store.write(vec![entry(index)]);
    }
    store.save(meta(1, 8), vec![9; 3 * 4096]);
    store.clean();
    disk.take_captures()
}

/// Checkers that have seen the workload, as far as these images need it.
fn checkers() -> Checkers {
    let mut checkers = Checkers::of_a_store();
    let appended = Event::Appended {
        entries: (1..=ENTRIES).map(|index| entry(index).id()).collect(),
    };
    let empty = Contents {
        first_index: Index(1),
        ..Contents::default()
    };
    let before = [
        TraceEvent::Boot { incarnation: 1 },
        TraceEvent::Up(empty),
        TraceEvent::Engine(appended),
    ];
    assert!(accept_all(&mut checkers, before));
    checkers
}

fn passes_checks(checkers: &Checkers, contents: Contents) -> bool {
    let after = [
        TraceEvent::PowerCut(CrashReport::default()),
        TraceEvent::Boot { incarnation: 2 },
        TraceEvent::Up(contents),
    ];
    accept_all(&mut checkers.clone(), after)
}

fn accept_all(checkers: &mut Checkers, records: impl IntoIterator<Item = TraceEvent>) -> bool {
    records.into_iter().all(|what| {
        let record = Record {
            time_us: 0,
            node: Some(NODE),
            event: what,
        };
        checkers.record(&record).is_none()
    })
}

/// Microseconds for one image, in the best round.
fn best(images: &[Image<'_>], work: impl Fn(&Image<'_>)) -> f64 {
    let round = || {
        let start = Instant::now();
        images.iter().for_each(&work);
        start.elapsed().as_secs_f64() * 1e6 / images.len() as f64
    };
    (0..ROUNDS).map(|_| round()).fold(f64::INFINITY, f64::min)
}

fn main() {
    let captures = workload();
    let mut images = Vec::new();
    for capture in &captures {
        for seed in 0..IMAGES_PER_POINT {
            let keep = capture.disk.fork().power_cut(&Fates::Random(seed)).keep;
            images.push(Image { capture, keep });
        }
    }
    println!("{} images at {} crash points", images.len(), captures.len());
    let row = |what: &str, work: &dyn Fn(&Image<'_>)| {
        let us = best(&images, work);
        println!("{what:<28}{us:>8.2} us{:>10.0} /s", 1e6 / us);
    };
    row("fork", &|i| drop(black_box(i.capture.disk.fork())));
    row("build the image", &|i| drop(black_box(i.build())));
    row("and open", &|i| drop(black_box(open(&i.build()))));
    let read = |i: &Image<'_>| contents::read(&open(&i.build())).expect("no fault is injected");
    row("and read back", &|i| drop(black_box(read(i))));
    let checkers = checkers();
    row("and judge", &|i| assert!(passes_checks(&checkers, read(i))));
}
