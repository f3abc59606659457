//! Measures the engine's overhead: durable appends of 256 bytes on the real filesystem, compared
//! with a bare loop that writes and syncs as many bytes.
//!
//! ```text
//! cargo bench -p afterimage-engine [-- DIR]
//! ```
//!
//! A disk's speed changes from second to second, so the contestants take turns
//! in short rounds, and what counts is the ratio within a round; its median is
//! shown. `DIR` should be on the disk to measure: a tmpfs syncs nothing. The
//! machine should be idle: with every core busy each sync waits for a turn of
//! the scheduler, and the ratios say nothing.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use afterimage_engine::fs::OsFs;
use afterimage_engine::raft::LogView;
use afterimage_engine::store::{Batch, Options, Store, Tasks};
use afterimage_engine::threads::Threads;
use afterimage_engine::{Entry, Step, Term};
use afterimage_testing::open_on;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// Data of one entry.
const BYTES: usize = 256;
/// The size of one entry on disk: header, data, CRC, padding.
const FRAME: usize = (40 + BYTES + 4).next_multiple_of(8);
/// Measured rounds. Warm-up rounds come first, because a new store has no preallocated segment.
const ROUNDS: usize = 21;
const ROUNDS_UNMEASURED: usize = 3;
/// Small enough that the measurement includes switching to new segments.
const SEGMENT_BYTES: u64 = 8 << 20;

/// Pairs of (entries per sync, syncs per round).
const WORKLOADS: [(usize, usize); 2] = [(1, 500), (64, 100)];

fn main() -> Result<()> {
    // Cargo itself passes `--bench`.
    let dir = std::env::args().skip(1).find(|arg| !arg.starts_with('-'));
    let dir = dir.as_deref().unwrap_or(env!("CARGO_TARGET_TMPDIR"));
    println!("entries of {BYTES} B in {dir}, medians of {ROUNDS} interleaved rounds");
    for (batch, syncs) in WORKLOADS {
        let here = tempfile::tempdir_in(dir)?;
        compare(here.path(), batch, syncs)?;
    }
    Ok(())
}

fn compare(dir: &Path, batch: usize, syncs: usize) -> Result<()> {
    let mut raw = Raw::new(&dir.join("raw"), batch, syncs)?;
    let mut stepped = Stepped::new(&dir.join("stepped"))?;
    let mut threads = Threads::start(open(&dir.join("threads"))?)?;
    let names = [
        "write + fdatasync into zeros",
        "store, stepped by the caller",
        "store on its own threads",
    ];
    let contestants: [&mut dyn Contestant; 3] = [&mut raw, &mut stepped, &mut threads];
    let mut took = [(); 3].map(|()| Vec::new());
    for round in 0..ROUNDS_UNMEASURED + ROUNDS {
        for turn in 0..contestants.len() {
            // Rotate the order, so that the same contestant is not always first.
            let who = (round + turn) % contestants.len();
            let time = contestants[who].round(batch, syncs)?;
            if round >= ROUNDS_UNMEASURED {
                took[who].push(time);
            }
        }
    }
    threads.close()?;

    println!("\n{batch} a sync:{:>34} {:>7}", "entries/s", "ratio");
    for (who, name) in names.into_iter().enumerate() {
        let entries = (batch * syncs) as f64;
        let rates = took[who].iter().map(|time| entries / time.as_secs_f64());
        let ratios = took[who]
            .iter()
            .zip(&took[0])
            .map(|(mine, raw)| raw.as_secs_f64() / mine.as_secs_f64());
        println!(
            "  {name:<30} {:>10.0} {:>7.2}",
            median(rates),
            median(ratios)
        );
    }
    Ok(())
}

fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

trait Contestant {
    /// Appends and syncs `batch` entries, `syncs` times in a row. Returns the time taken.
    fn round(&mut self, batch: usize, syncs: usize) -> Result<Duration>;
}

#[allow(clippy::disallowed_methods, reason = "a benchmark measures real time")]
fn timed(work: impl FnOnce() -> Result<()>) -> Result<Duration> {
    let start = Instant::now();
    work()?;
    Ok(start.elapsed())
}

/// A bare loop over a file that was filled with zeros and synced before, which
/// is the cheapest place to sync to.
struct Raw {
    file: File,
    at: u64,
}

impl Raw {
    #[allow(clippy::disallowed_methods, reason = "the baseline is the bare file")]
    fn new(path: &Path, batch: usize, syncs: usize) -> Result<Self> {
        let file = File::create(path)?;
        let round = vec![0; batch * syncs * FRAME];
        for n in 0..ROUNDS_UNMEASURED + ROUNDS {
            file.write_all_at(&round, (n * round.len()) as u64)?;
        }
        file.sync_all()?;
        Ok(Raw { file, at: 0 })
    }
}

impl Contestant for Raw {
    fn round(&mut self, batch: usize, syncs: usize) -> Result<Duration> {
        let bytes = vec![7; batch * FRAME];
        timed(|| {
            for _ in 0..syncs {
                self.file.write_all_at(&bytes, self.at)?;
                self.file.sync_data()?;
                self.at += bytes.len() as u64;
            }
            Ok(())
        })
    }
}

fn open(dir: &Path) -> Result<Store> {
    let options = Options {
        segment_bytes: SEGMENT_BYTES,
        ..Options::default()
    };
    Ok(open_on(OsFs, dir, options)?.0)
}

fn next_batch(store: &Store, entries: usize) -> Batch {
    let data: Arc<[u8]> = [7; BYTES].into();
    let mut index = store.last_index();
    let entry = |_| {
        index = index.next();
        Entry::command(index, Term(1), data.clone())
    };
    Batch::from((0..entries).map(entry).collect::<Vec<_>>())
}

/// Runs the store's tasks on the caller's thread, to measure the cost of the format and the
/// bookkeeping without that of threads.
struct Stepped {
    store: Store,
    tasks: Tasks,
}

impl Stepped {
    fn new(dir: &Path) -> Result<Self> {
        let store = open(dir)?;
        Ok(Stepped {
            tasks: store.tasks(),
            store,
        })
    }
}

impl Contestant for Stepped {
    fn round(&mut self, batch: usize, syncs: usize) -> Result<Duration> {
        // In production the background thread does this, so it is not timed.
        while self.tasks.preallocator.step()? == Step::Ran {}
        while self.tasks.cleaner.step()? == Step::Ran {}
        timed(|| {
            for _ in 0..syncs {
                let ticket = self.store.submit(next_batch(&self.store, batch))?;
                while self.store.persisted() < ticket {
                    assert_eq!(self.tasks.writer.step()?, Step::Ran, "there is space");
                }
            }
            Ok(())
        })
    }
}

/// The store as in production, with one caller that waits for each batch.
impl Contestant for Threads {
    fn round(&mut self, batch: usize, syncs: usize) -> Result<Duration> {
        timed(|| {
            for _ in 0..syncs {
                let batch = next_batch(self.store(), batch);
                self.wait(self.append(batch)?)?;
            }
            Ok(())
        })
    }
}
