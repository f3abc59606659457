//! The logs of other projects (*peers*) that the engine is compared with, each behind [`Log`].

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use commitlog::message::{MessageBuf, MessageSet};
use commitlog::{CommitLog, LogOptions, ReadLimit};
use raft_engine::{Config, Engine, LogBatch, ReadableSize};

use crate::log::{Log, Payload, Result, lock};
use crate::raft_entry::{RaftEntry, RaftEntryExt};

/// raft-engine keeps one log per Raft group. Writer `n` appends to group `n + 1`. The last two
/// groups take the writes of `past_the_first_file` and `sync`, to keep them out of measured logs.
const GROUPS: u64 = 64;

/// TiKV's raft-engine, configured to prefill its files with zeros.
pub struct RaftEngine {
    engine: Engine,
    /// The index of each writer's next entry.
    next: Vec<AtomicU64>,
}

impl RaftEngine {
    pub fn open(dir: &Path) -> Result<Self> {
        let dir = dir.to_str().ok_or("the path is not UTF-8")?;
        let engine = Engine::open(Config {
            dir: dir.into(),
            prefill_for_recycle: true,
            prefill_limit: Some(ReadableSize::mb(128)),
            target_file_size: ReadableSize::mb(32),
            ..Config::default()
        })?;
        let next = |group| AtomicU64::new(engine.last_index(group).map_or(1, |last| last + 1));
        Ok(RaftEngine {
            next: (1..=GROUPS).map(next).collect(),
            engine,
        })
    }

    pub fn engine(&self) -> &Engine {
        &self.engine
    }

    /// Fills the first file, which is never prefilled, so that measurements use a prefilled one.
    pub fn past_the_first_file(self) -> Result<Self> {
        let entries: Vec<Payload> = vec![vec![7; 1 << 10].into(); 64];
        // 550 batches of 64 KiB exceed the file size of 32 MiB.
        for _ in 0..550 {
            self.write(GROUPS as usize - 2, &entries, false)?;
        }
        Ok(self)
    }

    fn write(&self, writer: usize, entries: &[Payload], sync: bool) -> Result<()> {
        let first = self.next[writer].fetch_add(entries.len() as u64, Ordering::Relaxed);
        let entries: Vec<RaftEntry> = (first..)
            .zip(entries)
            .map(|(index, data)| RaftEntry::with_data(index, data.clone()))
            .collect();
        let mut batch = LogBatch::with_capacity(4);
        batch.add_entries::<RaftEntryExt>(writer as u64 + 1, &entries)?;
        self.engine.write(&mut batch, sync)?;
        Ok(())
    }
}

impl Log for RaftEngine {
    fn append_durable(&self, writer: usize, entries: &[Payload]) -> Result<()> {
        self.write(writer, entries, true)
    }

    fn append(&self, entries: &[Payload]) -> Result<()> {
        self.write(0, entries, false)
    }

    fn sync(&self) -> Result<()> {
        // `Engine::sync` writes an empty batch, which 0.4.2 skips. So write a dummy key instead.
        let mut batch = LogBatch::default();
        batch.put(GROUPS, b"sync".to_vec(), b"x".to_vec())?;
        self.engine.write(&mut batch, true)?;
        Ok(())
    }

    fn replace_last(&self, count: usize, entry: &Payload) -> Result<()> {
        self.next[0].fetch_sub(count as u64, Ordering::Relaxed);
        self.write(0, std::slice::from_ref(entry), true)
    }

    fn read(&self, number: u64, visit: &mut dyn FnMut(&[u8])) -> Result<()> {
        let entry = self.engine.get_entry::<RaftEntryExt>(1, number)?;
        visit(&entry.ok_or("the entry is not there")?.data);
        Ok(())
    }

    fn scan(&self, last: u64, visit: &mut dyn FnMut(&[u8])) -> Result<()> {
        let mut entries = Vec::new();
        for from in (1..=last).step_by(1024) {
            let to = (from + 1024).min(last + 1);
            entries.clear();
            self.engine
                .fetch_entries_to::<RaftEntryExt>(1, from, to, None, &mut entries)?;
            entries.iter().for_each(|entry| visit(&entry.data));
        }
        Ok(())
    }
}

/// okaywal, with checkpoints turned off so that it keeps its entries.
pub struct OkayWal {
    log: okaywal::WriteAheadLog,
}

/// Collects the data of the entries that okaywal recovers.
#[derive(Debug, Clone, Default)]
pub struct Recovered(pub Arc<Mutex<Vec<Vec<u8>>>>);

impl okaywal::LogManager for Recovered {
    fn recover(&mut self, entry: &mut okaywal::Entry<'_>) -> std::io::Result<()> {
        while let okaywal::ReadChunkResult::Chunk(mut chunk) = entry.read_chunk()? {
            lock(&self.0).push(chunk.read_all()?);
            if !chunk.check_crc()? {
                return Err(std::io::ErrorKind::InvalidData.into());
            }
        }
        Ok(())
    }

    fn checkpoint_to(
        &mut self,
        _last: okaywal::EntryId,
        _entries: &mut okaywal::SegmentReader,
        _log: &okaywal::WriteAheadLog,
    ) -> std::io::Result<()> {
        Ok(())
    }
}

impl OkayWal {
    pub fn open(dir: &Path) -> Result<Self> {
        let log = okaywal::Configuration::default_for(dir)
            .checkpoint_after_bytes(u64::MAX)
            .preallocate_bytes(64 << 20)
            .open(Recovered::default())?;
        Ok(OkayWal { log })
    }
}

impl Log for OkayWal {
    fn append_durable(&self, _writer: usize, entries: &[Payload]) -> Result<()> {
        let mut writing = self.log.begin_entry()?;
        for entry in entries {
            writing.write_chunk(entry)?;
        }
        writing.commit()?;
        Ok(())
    }
}

/// The crate commitlog. It can't sync, so it takes part only in workloads without syncs.
pub struct Commitlog(Mutex<CommitLog>);

impl Commitlog {
    pub fn open(dir: &Path) -> Result<Self> {
        let log = CommitLog::new(LogOptions::new(dir))?;
        Ok(Commitlog(Mutex::new(log)))
    }
}

impl Log for Commitlog {
    fn append_durable(&self, _writer: usize, _entries: &[Payload]) -> Result<()> {
        Err(crate::log::unsupported())
    }

    fn append(&self, entries: &[Payload]) -> Result<()> {
        let mut messages = MessageBuf::default();
        for entry in entries {
            messages.push(entry).map_err(|e| format!("{e:?}"))?;
        }
        lock(&self.0).append(&mut messages)?;
        Ok(())
    }

    fn sync(&self) -> Result<()> {
        // This only flushes to the operating system: nothing becomes durable.
        Ok(lock(&self.0).flush()?)
    }

    fn read(&self, number: u64, visit: &mut dyn FnMut(&[u8])) -> Result<()> {
        let log = lock(&self.0);
        // commitlog counts from 0. The limit has room for just one entry of 1 KiB.
        let messages = log.read(number - 1, ReadLimit::max_bytes(1100))?;
        let message = messages.iter().next().ok_or("the entry is not there")?;
        if !message.verify_hash() {
            return Err("a bad CRC".into());
        }
        visit(message.payload());
        Ok(())
    }

    fn scan(&self, last: u64, visit: &mut dyn FnMut(&[u8])) -> Result<()> {
        let log = lock(&self.0);
        let mut next = 0;
        while next < last {
            let messages = log.read(next, ReadLimit::max_bytes(1 << 20))?;
            let before = next;
            for message in messages.iter().take((last - next) as usize) {
                if !message.verify_hash() {
                    return Err("a bad CRC".into());
                }
                visit(message.payload());
                next += 1;
            }
            if next == before {
                return Err("the log ends early".into());
            }
        }
        Ok(())
    }
}
