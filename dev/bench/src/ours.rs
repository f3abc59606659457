//! Adapts this project's engine to the benchmarks' trait [`Log`]. It runs on [`Threads`], as in
//! production. `open`, `buffered`, `waking` and `unsynced` make the variants that are measured.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use afterimage_engine::fs::{Fs, OsBuffered, OsFs};
use afterimage_engine::store::{Batch, Options, Report, SnapshotSource, Store};
use afterimage_engine::threads::{SystemEnv, Threads};
use afterimage_engine::{Entry, Host, Index, Membership, SnapshotMeta, Term};

use crate::log::{Log, Payload, Result, lock};

pub struct Ours {
    threads: Threads,
    /// The index of the next entry. The engine leaves the numbering to its caller.
    next: Mutex<Index>,
    /// Whether `append_durable` wakes the engine's log thread. If not, a waiting caller writes.
    wakes: bool,
    /// Whether `Log::append` leaves its entries unsynced.
    unsynced: bool,
    /// The ticket (the batch's sequence number) of the last `Log::append`.
    last_ticket: AtomicU64,
}

impl Ours {
    pub fn open(dir: &Path) -> Result<Self> {
        Ours::on(Arc::new(OsFs), dir, Options::default())
    }

    /// Without direct I/O: all writes go through the page cache.
    pub fn buffered(dir: &Path) -> Result<Self> {
        Ours::on(Arc::new(OsBuffered), dir, Options::default())
    }

    fn on(fs: Arc<dyn Fs>, dir: &Path, options: Options) -> Result<Self> {
        let (store, report) = Ours::recover_on(fs, dir, options)?;
        Ok(Ours {
            threads: Threads::start(store)?,
            next: Mutex::new(report.last_index.next()),
            wakes: false,
            unsynced: false,
            last_ticket: AtomicU64::new(0),
        })
    }

    /// Only recovers the store, and starts no threads.
    pub fn recover(dir: &Path) -> Result<(Store, Report)> {
        Ours::recover_on(Arc::new(OsFs), dir, Options::default())
    }

    fn recover_on(fs: Arc<dyn Fs>, dir: &Path, options: Options) -> Result<(Store, Report)> {
        let host = Host {
            fs,
            env: Arc::new(SystemEnv::unobserved()?),
        };
        Ok(Store::open(host, dir, options).run()?)
    }

    pub fn waking(dir: &Path) -> Result<Self> {
        Ok(Ours {
            wakes: true,
            ..Ours::open(dir)?
        })
    }

    /// `Log::append` asks for no sync, and the limit on unsynced bytes is lifted.
    pub fn unsynced(dir: &Path) -> Result<Self> {
        let options = Options {
            unsynced_bytes: u64::MAX,
            ..Options::default()
        };
        Ok(Ours {
            unsynced: true,
            ..Ours::on(Arc::new(OsFs), dir, options)?
        })
    }

    /// Saves a snapshot that covers all durable entries.
    pub fn save_snapshot(&self, source: Box<dyn SnapshotSource>) -> Result<()> {
        let store = self.threads.store();
        self.save(store.durable_index(), source)
    }

    fn save(&self, last_index: Index, source: Box<dyn SnapshotSource>) -> Result<()> {
        let meta = SnapshotMeta {
            last_index,
            last_term: Term(1),
            membership: Membership::default(),
        };
        if self.threads.save_snapshot(meta, source)? {
            Ok(())
        } else {
            Err("not newer than the last one".into())
        }
    }

    /// Waits until the next segment is filled with zeros, so that this background work is not
    /// measured as part of a purge.
    pub fn wait_until_prepared(&self) {
        while !self.threads.store().status().is_prepared {
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    /// Saves an empty snapshot up to `last`. Then waits until the segments that it covers are
    /// deleted and closed, which frees their space.
    pub fn purge(&self, last: u64) -> Result<()> {
        self.save(Index(last), Box::new(std::io::empty()))?;
        // One stays: the segment that has `last` may also have later entries.
        while self.segments_starting_up_to(last)? > 1 || holds_deleted_segment()? {
            std::thread::sleep(Duration::from_millis(1));
        }
        Ok(())
    }

    fn segments_starting_up_to(&self, last: u64) -> Result<usize> {
        let mut count = 0;
        for entry in std::fs::read_dir(self.threads.store().dir())? {
            let name = entry?.file_name();
            // A segment's name has its first index, in 20 digits.
            let base = name
                .to_str()
                .and_then(|name| name.strip_prefix("log-")?.get(..20)?.parse().ok());
            count += usize::from(base.is_some_and(|base: u64| base <= last));
        }
        Ok(count)
    }

    pub fn close(self) -> Result<()> {
        Ok(self.threads.close()?)
    }

    /// Numbers the entries and submits them as one batch. Returns the ticket to wait for.
    fn submit(&self, entries: &[Payload], wakes: bool, unsynced: bool) -> Result<u64> {
        let mut next = lock(&self.next);
        let entry = |data: &Payload| {
            let index = *next;
            *next = index.next();
            Entry::command(index, Term(1), data.clone())
        };
        let entries: Vec<_> = entries.iter().map(entry).collect();
        if unsynced {
            return Ok(self.threads.append_unsynced(entries)?);
        }
        let batch = Batch::from(entries);
        Ok(if wakes {
            self.threads.append(batch)?
        } else {
            self.threads.queue(batch)?
        })
    }
}

/// Whether this process still has a deleted segment file open.
fn holds_deleted_segment() -> Result<bool> {
    for entry in std::fs::read_dir("/proc/self/fd")? {
        // It may be closed meanwhile.
        let Ok(path) = std::fs::read_link(entry?.path()) else {
            continue;
        };
        if path.to_string_lossy().ends_with(".seg (deleted)") {
            return Ok(true);
        }
    }
    Ok(false)
}

impl Log for Ours {
    fn append_durable(&self, _writer: usize, entries: &[Payload]) -> Result<()> {
        let unsynced = false;
        let ticket = self.submit(entries, self.wakes, unsynced)?;
        Ok(self.threads.wait(ticket)?)
    }

    fn append(&self, entries: &[Payload]) -> Result<()> {
        let wakes = true;
        let ticket = self.submit(entries, wakes, self.unsynced)?;
        self.last_ticket.store(ticket, Relaxed);
        Ok(())
    }

    fn write_out(&self) -> Result<()> {
        while self.threads.store().written() < self.last_ticket.load(Relaxed) {
            std::thread::sleep(Duration::from_micros(100));
        }
        Ok(())
    }

    fn sync(&self) -> Result<()> {
        Ok(self.threads.sync()?)
    }

    fn replace_last(&self, count: usize, entry: &Payload) -> Result<()> {
        {
            let mut next = lock(&self.next);
            // An append at an index that the log already has truncates the log from there.
            *next = *next - count as u64;
        }
        self.append_durable(0, std::slice::from_ref(entry))
    }

    fn read(&self, number: u64, visit: &mut dyn FnMut(&[u8])) -> Result<()> {
        let store = self.threads.store();
        Ok(store.visit(Index(number), |entry| visit(entry.data))?)
    }

    fn scan(&self, last: u64, visit: &mut dyn FnMut(&[u8])) -> Result<()> {
        let mut reader = self.threads.store().scan(Index(1));
        for _ in 0..last {
            visit(reader.read_next()?.ok_or("the log ends early")?.data);
        }
        Ok(())
    }
}
