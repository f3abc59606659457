//! The state of an open store: what was submitted, and how much of it is written and durable.
//! `Store` and its tasks (writer, cleaner and so on) share it under one lock.
//!
//! The log's files are *segments*. Each new one gets a higher *generation*. The writer takes the
//! batches that wait, and writes them together as a *group*.

use std::collections::VecDeque;
use std::task::Waker;

use super::MemberState;
use super::cache::Cache;
use super::garbage::Garbage;
use super::pins::Pins;
use super::reserve::Reserve;
use super::space::Space;
use super::unsynced::Unsynced;
use crate::dir::Handle;
use crate::entry::{Entry, HardState};
use crate::error::{Error, Result};
use crate::hard_state::HardStateFile;
use crate::ids::{Index, Term};
use crate::log::open_segment::SharedSegment;
use crate::log::segment::Mark;
use crate::rule::rule;
use crate::snapshot::SnapshotReader;

/// The position of a batch in the order of submission; starts at 1.
pub type Ticket = u64;

/// One submitted batch, on its way to the disk.
#[derive(Debug, Default)]
pub(crate) struct QueuedBatch {
    /// Set by [`State::enqueue`].
    pub ticket: Ticket,
    pub hard_state: Option<HardState>,
    /// The log from this index on is replaced.
    pub truncate_from: Option<Index>,
    pub entries: Vec<Entry>,
    /// A caller asked for a sync.
    pub needs_sync: bool,
}

/// The segment that the writer appends to.
#[derive(Debug, Clone)]
pub(crate) struct Active {
    pub segment: SharedSegment,
    /// Where the next record goes.
    pub end: Mark,
}

/// A file that will become a segment: it holds durable zeros and no header yet.
#[derive(Debug)]
pub(crate) struct Prepared {
    pub name: String,
    pub file: Handle,
    pub bytes: u64,
}

/// Everything that changes in an open store. Readers see what was submitted, whether it is on the
/// disk or not, so after a truncation `last_index` may be below `written_index`.
#[derive(Debug)]
pub(crate) struct State {
    // --- what was submitted
    pub hard_state: HardState,
    pub last_index: Index,
    pub last_term: Term,
    pub cache: Cache,
    pub queue: VecDeque<QueuedBatch>,
    pub next_ticket: Ticket,
    /// How often the log's end, or all of it, was replaced. Open readers notice that by this count.
    pub replacements: u64,
    /// Entries that open readers have yet to read are not purged.
    pub pins: Pins,
    /// See `Store::retain_from`.
    pub retained: Option<Index>,
    /// Scratch space that a reader of a segment borrows, so that it need not zero its own.
    pub read_buffer: Vec<u8>,

    // --- what the disk has
    /// The batches up to here are durable.
    pub persisted: Ticket,
    /// The batches up to here are written, but may not be synced yet.
    pub written: Ticket,
    /// At most `settled_index`, which is at most `written_index`. A truncation lowers it.
    pub durable_index: Index,
    /// The last index in the segments.
    pub written_index: Index,
    /// Like `written_index`, but without entries that a submitted batch is about to replace.
    /// The cache may drop entries up to here, and the next sync makes this the `durable_index`.
    pub settled_index: Index,
    /// The records between `durable_index` and `written_index`.
    pub unsynced: Unsynced,
    /// The log's segments, in order. A truncation begins a new one and leaves the old records in
    /// place, so only those before the next segment's first index (its *base*) count.
    pub live: Vec<SharedSegment>,
    /// `None`: the next append begins a new segment.
    pub active: Option<Active>,
    /// The last write bypassed the page cache. The preallocator then drops the zeros of the next
    /// segment from the cache, because each such write would first have to drop its pages.
    pub writes_through: bool,
    /// The last segment may hide records that differ from its own.
    pub last_segment_replaces: bool,
    pub hard_state_file: HardStateFile,
    pub snapshot: Option<SnapshotReader>,
    pub hint: Hint,
    /// The highest generation used so far.
    pub generation: u64,
    pub prepared: Option<Prepared>,
    /// Disk space that is held back, so that a snapshot can be saved on a full disk.
    pub reserve: Reserve,
    pub space: Space,
    /// Obsolete files, which the cleaner will remove.
    pub garbage: Garbage,
    pub member: Option<Box<MemberState>>,

    // --- what the tasks are doing
    pub publishers: Publishers,
    /// The writer is writing a group.
    pub is_writing: bool,
    /// Set while that group waits because there was no space for it.
    pub stalled: Option<Error>,
    /// A write or sync has failed, so nothing more is acknowledged.
    pub is_poisoned: bool,
}

/// The state that a store begins with. Recovery makes all of it durable before the open ends.
pub(crate) struct Recovered {
    pub hard_state_file: HardStateFile,
    pub snapshot: Option<SnapshotReader>,
    pub generation: u64,
    pub live: Vec<SharedSegment>,
    pub last_index: Index,
    pub last_term: Term,
    pub hint: Hint,
}

/// The commit hint: a lower bound of the commit index, saved for the next open.
#[derive(Debug, Default)]
pub(crate) struct Hint {
    /// The highest index passed to `Store::hint_commit`.
    pub commit: Index,
    /// The value in the file, or 0.
    pub written: Index,
    /// The file, once it was opened or created.
    pub file: Option<Handle>,
}

/// A lock that lets one snapshot save or install at a time make its file the current snapshot.
#[derive(Debug, Default)]
pub(crate) struct Publishers {
    /// The lock is held: from the decision to replace the snapshot until the directory is synced.
    pub is_busy: bool,
    /// The tasks that wait for the lock.
    pub waiting: Vec<Waker>,
}

impl State {
    pub fn new(recovered: Recovered, cache_bytes: usize) -> Self {
        let last_index = recovered.last_index;
        State {
            hard_state: recovered.hard_state_file.current.hard_state,
            last_index,
            last_term: recovered.last_term,
            cache: Cache::new(cache_bytes),
            queue: VecDeque::new(),
            next_ticket: 1,
            replacements: 0,
            pins: Pins::default(),
            retained: None,
            read_buffer: Vec::new(),
            persisted: 0,
            written: 0,
            durable_index: last_index,
            written_index: last_index,
            settled_index: last_index,
            unsynced: Unsynced::default(),
            live: recovered.live,
            active: None,
            writes_through: false,
            last_segment_replaces: false,
            hard_state_file: recovered.hard_state_file,
            snapshot: recovered.snapshot,
            hint: recovered.hint,
            generation: recovered.generation,
            prepared: None,
            reserve: Reserve::default(),
            space: Space::default(),
            garbage: Garbage::default(),
            member: None,
            publishers: Publishers::default(),
            is_writing: false,
            stalled: None,
            is_poisoned: false,
        }
    }

    /// The first index that can be read.
    pub fn first_index(&self) -> Index {
        let next = self.last_index.next();
        let first_in_file = self.live.first().map_or(next, |s| s.header.base);
        first_in_file.min(self.cache.first_index().unwrap_or(next))
    }

    /// The last index that the snapshot covers, or 0.
    pub fn snapshot_index(&self) -> Index {
        let (index, _) = self.snapshot_end();
        index
    }

    /// The index and term at which the snapshot ends; (0, 0) without a snapshot.
    pub fn snapshot_end(&self) -> (Index, Term) {
        self.snapshot.as_ref().map_or_else(Default::default, |s| {
            (s.meta().last_index, s.meta().last_term)
        })
    }

    /// Segments of a lower generation no longer count: a snapshot has replaced the whole log.
    pub fn min_generation(&self) -> u64 {
        self.snapshot.as_ref().map_or(0, |s| s.min_generation())
    }

    pub fn replace_snapshot(&mut self, snapshot: SnapshotReader) {
        let replaced = self.snapshot.replace(snapshot);
        self.garbage.snapshots.extend(replaced);
    }

    /// The log from this index on is going to be replaced.
    pub fn replace_from(&mut self, from: Index) {
        self.replacements += 1;
        self.cache.cut(from);
        self.settled_index = self.settled_index.min(from.prev());
        if rule!(TruncationsLowerTheDurableIndex) {
            self.durable_index = self.durable_index.min(from.prev());
        }
    }

    /// Queues a batch for the writer.
    pub fn enqueue(&mut self, batch: QueuedBatch) -> Ticket {
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        self.queue.push_back(QueuedBatch { ticket, ..batch });
        ticket
    }

    /// Whether everything that was submitted is written and synced.
    pub fn is_drained(&self) -> bool {
        self.queue.is_empty() && !self.is_writing && self.unsynced.is_empty()
    }

    pub fn next_generation(&mut self) -> u64 {
        self.generation += 1;
        self.generation
    }

    pub fn check_not_poisoned(&self) -> Result<()> {
        if self.is_poisoned {
            Err(Error::Poisoned)
        } else {
            Ok(())
        }
    }

    /// The segment that holds `index`, and the last index that counts in it.
    pub fn segment_of(&self, index: Index) -> Option<(SharedSegment, Index)> {
        let after = self.live.partition_point(|s| s.header.base <= index);
        let segment = self.live.get(after.checked_sub(1)?)?;
        let next = self.live.get(after);
        let end = next.map_or(self.written_index, |next| next.header.base.prev());
        (index <= end).then(|| (segment.clone(), end))
    }
}
