//! Workload W7 of `dev/bench/README.md`: replacing the last 1,000 entries, and purging half of the
//! log during appends. "ours" is the engine; "raw" is a baseline of bare file operations.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::large::fill;
use crate::log::{Log, Payload, Payloads, Result, lock, subdir};
use crate::ours::Ours;
use crate::peers::RaftEngine;
use crate::raw::{RawZero, zeros};
use crate::rounds::{interleave, print, quantile, timed};
use crate::settings::Settings;

const REPLACED: usize = 1_000;
/// The wait before each measurement, so that background work (preallocation) can finish.
const PAUSE: Duration = Duration::from_millis(200);
/// How many appends are timed before the purge, as the baseline.
const QUIET_APPENDS: usize = 500;
const SEGMENT: u64 = 64 << 20;

pub fn run(settings: &Settings) -> Result<()> {
    truncate(settings)?;
    purge(settings)
}

fn truncate(settings: &Settings) -> Result<()> {
    let dir = tempfile::tempdir_in(&settings.dir)?;
    let raw: Box<dyn Log> = Box::new(RawFile::new(&subdir(&dir, "raw")?)?);
    let mut logs = vec![
        ("raw, file cut", raw),
        ("ours", Box::new(Ours::open(&subdir(&dir, "ours")?)?)),
    ];
    if settings.wants("raft-engine") {
        // It does not prefill its first file, so the measurement begins in a later one.
        let engine = RaftEngine::open(&subdir(&dir, "raft-engine")?)?.past_the_first_file()?;
        logs.push(("raft-engine, prefilled", Box::new(engine)));
    }
    let names: Vec<_> = logs.iter().map(|(name, _)| *name).collect();
    let payloads = Payloads::new(1 << 10);
    let warm_ups = 2;
    let rows = interleave(&names, warm_ups, settings.rounds, |contestant| {
        let log = &*logs[contestant].1;
        log.append_durable(0, &payloads.batch(1, REPLACED))?;
        std::thread::sleep(PAUSE);
        let entry = payloads.get(2);
        timed(|| log.replace_last(REPLACED, &entry))
    })?;
    let title = format!("W7: the last {REPLACED} entries replaced by another one");
    print(&title, "times/s", /* per round */ 1.0, &rows);
    Ok(())
}

/// The baseline for truncation: one file, shortened with `set_len` and synced.
struct RawFile {
    file: File,
    len: Mutex<u64>,
}

impl RawFile {
    fn new(dir: &Path) -> Result<Self> {
        Ok(RawFile {
            file: File::create_new(dir.join("raw"))?,
            len: Mutex::new(0),
        })
    }

    fn write(&self, from: u64, entries: &[Payload]) -> Result<()> {
        let bytes = entries.concat();
        self.file.write_all_at(&bytes, from)?;
        self.file.sync_data()?;
        *lock(&self.len) = from + bytes.len() as u64;
        Ok(())
    }

    fn len(&self) -> u64 {
        *lock(&self.len)
    }
}

impl Log for RawFile {
    fn append_durable(&self, _writer: usize, entries: &[Payload]) -> Result<()> {
        self.write(self.len(), entries)
    }

    fn replace_last(&self, count: usize, entry: &Payload) -> Result<()> {
        let from = self.len() - (count * entry.len()) as u64;
        self.file.set_len(from)?;
        self.write(from, std::slice::from_ref(entry))
    }
}

/// How long each append took in seconds, without a purge and during one: a list
/// for each round.
#[derive(Default)]
struct Latencies {
    quiet: Vec<Vec<f64>>,
    during: Vec<Vec<f64>>,
}

impl Latencies {
    fn print(&self, name: &str) {
        let line =
            |rounds: &[Vec<f64>]| [0.5, 0.99, 1.0].map(|q| 1e6 * quantile(&rounds.concat(), q));
        let ([a, b, c], [d, e, f]) = (line(&self.quiet), line(&self.during));
        println!("  {name:<22} {a:>8.0}{b:>8.0}{c:>8.0} |      {d:>8.0}{e:>8.0}{f:>8.0}");
    }

    /// Prints how much a purge raises the p99 latency: in microseconds, and as a multiple of the
    /// median append (one sync). The rise is computed per round; its quartiles are printed.
    fn print_rise(&self, name: &str) {
        let (mut us, mut syncs) = (Vec::new(), Vec::new());
        for (quiet, during) in self.quiet.iter().zip(&self.during) {
            let rise = quantile(during, 0.99) - quantile(quiet, 0.99);
            us.push(1e6 * rise);
            syncs.push(rise / quantile(quiet, 0.5));
        }
        let [a, b, c] = [0.25, 0.5, 0.75].map(|q| quantile(&us, q));
        let [d, e, f] = [0.25, 0.5, 0.75].map(|q| quantile(&syncs, q));
        println!("  {name:<22} {b:>8.0} us ({a:.0}..{c:.0}); {e:.1} syncs ({d:.1}..{f:.1})");
    }
}

fn purge(settings: &Settings) -> Result<()> {
    let names = ["raw, files unlinked", "ours"];
    let mut latencies = [Latencies::default(), Latencies::default()];
    let (mib, warm_ups) = (settings.mib, 1);
    let rows = interleave(&names, warm_ups, settings.rounds.min(7), |contestant| {
        let here = tempfile::tempdir_in(&settings.dir)?;
        let dir = here.path();
        let seen = &mut latencies[contestant];
        if contestant == 0 {
            let old: Vec<_> = (0..(mib << 20) / SEGMENT / 2)
                .map(|n| dir.join(n.to_string()))
                .collect();
            for path in &old {
                zeros(path, SEGMENT)?;
            }
            let log = RawZero::new(dir, /* overhead */ 0)?;
            return time_purge(&log, seen, || unlink(dir, &old));
        }
        let log = Ours::open(dir)?;
        fill(&log, mib)?;
        log.sync()?;
        // This append may start a new segment. Keep that cost out of the measurement.
        log.append_durable(0, &Payloads::new(256).batch(1, 1))?;
        log.wait_until_prepared();
        let half = mib * 1024 / 2; // the log has 1,024 entries per MiB
        let took = time_purge(&log, seen, || log.purge(half))?;
        log.close()?;
        Ok(took)
    })?;
    let title = format!("W7: half of {mib} MiB purged while appends go on");
    print(&title, "times/s", /* per round */ 1.0, &rows);
    println!("  each append of 256 B, in us   p50     p99     max | during: p50     p99     max");
    for (name, seen) in names.iter().zip(&latencies) {
        seen.print(name);
    }
    println!("  the p99 rises within a round by: median (quartiles)");
    for (name, seen) in names.iter().zip(&latencies) {
        seen.print_rise(name);
    }
    Ok(())
}

fn unlink(dir: &Path, files: &[PathBuf]) -> Result<()> {
    files.iter().try_for_each(std::fs::remove_file)?;
    Ok(File::open(dir)?.sync_all()?)
}

/// Returns how long `purge` takes. Adds the latencies of appends before and during it to `seen`.
fn time_purge(
    log: &dyn Log,
    seen: &mut Latencies,
    purge: impl FnOnce() -> Result<()> + Send,
) -> Result<Duration> {
    let payloads = Payloads::new(256);
    let append = |into: &mut Vec<f64>| -> Result<()> {
        let batch = payloads.batch(1, 1);
        let start = Instant::now();
        log.append_durable(0, &batch)?;
        into.push(start.elapsed().as_secs_f64());
        Ok(())
    };
    std::thread::sleep(PAUSE);
    let (mut quiet, mut during) = (Vec::new(), Vec::new());
    for _ in 0..QUIET_APPENDS {
        append(&mut quiet)?;
    }
    let is_over = AtomicBool::new(false);
    let took = std::thread::scope(|scope| {
        let purging = scope.spawn(|| {
            let took = timed(purge);
            is_over.store(true, Ordering::Relaxed);
            took
        });
        while !is_over.load(Ordering::Relaxed) {
            append(&mut during)?;
        }
        purging.join().map_err(|_| "the purge panicked")?
    })?;
    seen.quiet.push(quiet);
    seen.during.push(during);
    Ok(took)
}
