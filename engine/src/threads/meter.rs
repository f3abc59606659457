//! Metrics of a store: how long its disk operations take, and its state.

use std::ffi::OsString;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use super::histogram::{Histogram, Latencies};
use crate::event::{Event, Phase};
use crate::fs::{Advice, File, Fs, Lock, SyncMode};
use crate::host::{Env, Host};
use crate::store::{Status, Store};
use crate::sync::{Mutex, lock};

/// Counts and times the calls from a store to its host. Open the store on the host that
/// [`Meter::host`] returns, and read the metrics with [`Meter::stats`].
///
/// A meter can be reused when the store is reopened. Its counts then continue.
///
/// ```
/// # use std::{path::Path, sync::Arc};
/// # use afterimage_engine::{Host, fs::OsFs, store::{Options, Store}};
/// # use afterimage_engine::threads::{Meter, SystemEnv, Threads};
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let dir = tempfile::tempdir()?;
/// let meter = Arc::new(Meter::default());
/// let host = Host { fs: Arc::new(OsFs), env: Arc::new(SystemEnv::unobserved()?) };
/// let (store, _) = Store::open(meter.host(host), dir.path(), Options::default()).run()?;
/// let stats = meter.stats(&store);
/// println!("durable: {}, p99 of a sync: {:?} µs", stats.store.durable_index,
///     stats.data_syncs.quantile_us(990));
/// # assert_eq!(stats.recoveries, 1);
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Default)]
pub struct Meter {
    data_syncs: Histogram,
    file_syncs: Histogram,
    dir_syncs: Histogram,
    read_bytes: AtomicU64,
    written_bytes: AtomicU64,
    /// Only the fields that count events, which are rare: an ordinary append takes no lock here.
    events: Mutex<Stats>,
    recovery_began: Mutex<Option<Instant>>,
}

/// The counts of a [`Meter`], and the state of the store. The counts begin when the meter is
/// created.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Stats {
    pub store: Status,
    /// fdatasync: of appends and votes, and of segments (log files) that are being preallocated.
    pub data_syncs: Latencies,
    /// fsync, of files that are new: segments and snapshots.
    pub file_syncs: Latencies,
    pub dir_syncs: Latencies,
    /// Bytes read from files and written to them, including headers, checksums and the zeros that
    /// fill a preallocated segment.
    pub read_bytes: u64,
    pub written_bytes: u64,
    /// Opens that were completed.
    pub recoveries: u64,
    /// How long the last open took.
    pub recovery: Duration,
    /// Opens that found a partly written record at the end of the log.
    pub torn_tails: u64,
    /// Segments started: because the previous one was full, or by a truncation or an open.
    pub segments_begun: u64,
    /// Truncations that are durable.
    pub truncations: u64,
    pub snapshots_saved: u64,
    pub snapshots_installed: u64,
    pub segments_purged: u64,
    /// How often a batch found the disk full. Each attempt counts.
    pub stalls: u64,
    /// Failures of background work that is retried later, such as deleting an old segment.
    pub put_off: u64,
    /// How often a failed write or sync made the store unusable until it is reopened.
    pub poisonings: u64,
}

impl Meter {
    /// Wraps the host, so that this meter sees its calls.
    pub fn host(self: &Arc<Self>, host: Host) -> Host {
        Host {
            fs: Arc::new(MeteredFs {
                inner: host.fs,
                meter: self.clone(),
            }),
            env: Arc::new(MeteredEnv {
                inner: host.env,
                meter: self.clone(),
            }),
        }
    }

    /// The current values. Takes the store's lock for a moment, and does no I/O.
    pub fn stats(&self, store: &Store) -> Stats {
        let get = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let events = lock(&self.events).clone();
        Stats {
            store: store.status(),
            data_syncs: self.data_syncs.read(),
            file_syncs: self.file_syncs.read(),
            dir_syncs: self.dir_syncs.read(),
            read_bytes: get(&self.read_bytes),
            written_bytes: get(&self.written_bytes),
            ..events
        }
    }

    fn count(&self, event: &Event) {
        let events = || lock(&self.events);
        match event {
            Event::Begin(Phase::Recovery) => *lock(&self.recovery_began) = Some(now()),
            Event::Recovered(report) => {
                if let Some(began) = lock(&self.recovery_began).take() {
                    events().recovery = began.elapsed();
                }
                events().torn_tails += u64::from(report.torn_tail.is_some());
                events().recoveries += 1;
            }
            Event::SegmentCreated { .. } => events().segments_begun += 1,
            Event::Truncated { .. } => events().truncations += 1,
            Event::SnapshotSaved { .. } => events().snapshots_saved += 1,
            Event::SnapshotInstalled { .. } => events().snapshots_installed += 1,
            Event::Purged { segments, .. } => events().segments_purged += *segments as u64,
            Event::Stalled => events().stalls += 1,
            Event::PutOff { .. } => events().put_off += 1,
            Event::Poisoned => events().poisonings += 1,
            _ => {}
        }
    }
}

#[allow(clippy::disallowed_methods, reason = "the production host's clock")]
fn now() -> Instant {
    Instant::now()
}

fn timed<T>(histogram: &Histogram, work: impl FnOnce() -> T) -> T {
    let began = now();
    let result = work();
    histogram.add(began.elapsed());
    result
}

struct MeteredEnv {
    inner: Arc<dyn Env>,
    meter: Arc<Meter>,
}

impl Env for MeteredEnv {
    fn now_ms(&self) -> i64 {
        self.inner.now_ms()
    }
    fn random(&self) -> u64 {
        self.inner.random()
    }
    fn observe(&self, event: Event) {
        self.meter.count(&event);
        self.inner.observe(event);
    }
    fn wants_entries(&self) -> bool {
        self.inner.wants_entries()
    }
}

#[derive(Debug)]
struct MeteredFs {
    inner: Arc<dyn Fs>,
    meter: Arc<Meter>,
}

#[derive(Debug)]
struct MeteredFile {
    inner: Box<dyn File>,
    meter: Arc<Meter>,
}

impl MeteredFs {
    fn file(&self, file: io::Result<Box<dyn File>>) -> io::Result<Box<dyn File>> {
        Ok(Box::new(MeteredFile {
            inner: file?,
            meter: self.meter.clone(),
        }))
    }
}

impl Fs for MeteredFs {
    fn open(&self, path: &Path) -> io::Result<Box<dyn File>> {
        self.file(self.inner.open(path))
    }
    fn create_new(&self, path: &Path) -> io::Result<Box<dyn File>> {
        self.file(self.inner.create_new(path))
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.inner.rename(from, to)
    }
    fn unlink(&self, path: &Path) -> io::Result<()> {
        self.inner.unlink(path)
    }
    fn list(&self, dir: &Path) -> io::Result<Vec<OsString>> {
        self.inner.list(dir)
    }
    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        self.inner.create_dir(dir)
    }
    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        self.inner.remove_dir(dir)
    }
    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.inner.link(from, to)
    }
    fn in_dir(&self, dir: &Path) -> io::Result<Option<Arc<dyn Fs>>> {
        let inner = self.inner.in_dir(dir)?;
        let meter = self.meter.clone();
        Ok(inner.map(|inner| Arc::new(MeteredFs { inner, meter }) as Arc<dyn Fs>))
    }
    fn free_space(&self, dir: &Path) -> Option<u64> {
        self.inner.free_space(dir)
    }
    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        timed(&self.meter.dir_syncs, || self.inner.sync_dir(dir))
    }
    fn lock(&self, path: &Path) -> io::Result<Box<dyn Lock>> {
        self.inner.lock(path)
    }
}

impl File for MeteredFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let n = self.inner.read_at(buf, offset)?;
        self.meter.read_bytes.fetch_add(n as u64, Ordering::Relaxed);
        Ok(n)
    }
    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<usize> {
        let n = self.inner.write_at(buf, offset)?;
        let written = &self.meter.written_bytes;
        written.fetch_add(n as u64, Ordering::Relaxed);
        Ok(n)
    }
    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.inner.set_len(len)
    }
    fn allocate(&self, offset: u64, len: u64) -> io::Result<()> {
        self.inner.allocate(offset, len)
    }
    fn sync(&self, mode: SyncMode) -> io::Result<()> {
        let histogram = match mode {
            SyncMode::Data => &self.meter.data_syncs,
            SyncMode::All => &self.meter.file_syncs,
        };
        timed(histogram, || self.inner.sync(mode))
    }
    fn write_through(&self, buf: &[u8], offset: u64) -> Option<io::Result<()>> {
        let began = now();
        let result = self.inner.write_through(buf, offset)?;
        self.meter.data_syncs.add(began.elapsed());
        if result.is_ok() {
            let written = &self.meter.written_bytes;
            written.fetch_add(buf.len() as u64, Ordering::Relaxed);
        }
        Some(result)
    }
    fn advise(&self, advice: Advice, offset: u64, len: u64) {
        self.inner.advise(advice, offset, len);
    }
}
