//! A store: the log, the snapshot and the hard state of one Raft member, in one directory.
//!
//! A [`Store`] is a cheap handle. Writing is asynchronous: readers see a batch as soon as it was
//! passed to [`Store::submit`], and the steps of the [`Writer`] write it to the disk.
//! [`Store::persisted`] reports which batches are durable. A store starts no threads: its *host*
//! (`Threads`, or your own loop) must step the writer and the other [`Tasks`].

mod lone_member;
mod member;
mod read;
mod reader;
mod scan;
mod status;

use std::path::Path;
use std::sync::{Arc, Weak};

pub use crate::options::Options;
pub use crate::shared::Ticket;
pub use crate::snapshot::SnapshotReader;
pub use crate::tasks::{
    Cleaner, CommitHintWriter, Install, Installed, Preallocator, SnapshotSource, Tasks, Upkeep,
    Writer,
};
pub use afterimage_host::store::Report;
pub use lone_member::MemberStore;
pub use reader::LogReader;
pub use scan::LogScan;
pub use status::Status;

use crate::entry::{Entry, HardState, SnapshotMeta};
use crate::error::{Error, Result};
use crate::event::Event;
use crate::host::Host;
use crate::ids::{Index, Term};
use crate::job::Job;
use crate::raft::LogView;
use crate::rule::rule;
use crate::shared::reserve::Overdraft;
use crate::shared::space::{self, Usage};
use crate::shared::{QueuedBatch, Shared, State, Watcher};
use crate::sync::lock;

/// The most data that an entry can have, in bytes. Its record on the disk is at most 1 GiB long.
pub const ENTRY_BYTES_MAX: usize = (1 << 30) - 64;

/// Changes to make durable together: first the hard state, then the entries. If the first entry's
/// index is at or below the last index of the log, the log is truncated from there on first.
#[derive(Debug, Clone, Default)]
pub struct Batch {
    pub hard_state: Option<HardState>,
    pub entries: Vec<Entry>,
}

impl From<Vec<Entry>> for Batch {
    fn from(entries: Vec<Entry>) -> Self {
        Batch {
            hard_state: None,
            entries,
        }
    }
}

impl From<HardState> for Batch {
    fn from(hard_state: HardState) -> Self {
        Batch {
            hard_state: Some(hard_state),
            entries: Vec::new(),
        }
    }
}

/// An open store. Clones share it. The directory stays locked until all clones, and all jobs and
/// tasks made from them, are dropped.
#[derive(Debug, Clone)]
pub struct Store {
    shared: Arc<Shared>,
}

impl Store {
    /// Opens the store in `dir`, or creates it. Everything that the report states is durable when
    /// the job is done.
    ///
    /// Fails without having changed anything on [`Error::Corrupt`],
    /// [`Error::Version`] and [`Error::Locked`].
    /// After [`Error::Io`], a retry may succeed. For example, the page cache may drop the data of a
    /// failed sync between two reads. Then this open fails, and the next one finds a torn tail.
    pub fn open(host: Host, dir: &Path, options: Options) -> Job<Result<(Store, Report)>> {
        let dir = dir.to_owned();
        Job::new(async move { Store::open_as(host, &dir, options, None).await })
    }

    /// Like [`Store::open`], for a caller that can't act on [`Report::ambiguous_tail`]. It fails with
    /// [`Error::Corrupt`] if the last record is damaged rather than torn. In the last synced batch, damage
    /// still looks like a tear if it zeroes or removes bytes. A short write that lacks exactly one bit looks
    /// like damage. A record that [`Store::open`] has written is cut in either case.
    pub fn open_strict(host: Host, dir: &Path, options: Options) -> Job<Result<(Store, Report)>> {
        let dir = dir.to_owned();
        Job::new(async move {
            let opened =
                crate::recovery::open(host, &dir, options, None, /* is_strict */ true);
            let (shared, report) = opened.await?;
            Ok((
                Store {
                    shared: Arc::new(shared),
                },
                report,
            ))
        })
    }

    /// Submits a batch. It is visible to readers at once, and durable once [`Store::persisted`]
    /// reaches the ticket.
    ///
    /// # Errors
    ///
    /// [`Error::Poisoned`] after a failed write or sync. [`Error::Misuse`] if the
    /// entries leave a gap, go back in term, or would replace what the snapshot
    /// covers. [`Error::Io`] or [`Error::Corrupt`] if the entry before the batch
    /// can't be read from its file, to compare the terms.
    pub fn submit(&self, batch: Batch) -> Result<Ticket> {
        self.enqueue(batch, /* needs_sync */ true)
    }

    /// Like [`Store::submit`], for entries that no caller waits for. The writer writes them, but
    /// does not sync them. The next sync covers them: that of a batch passed to [`Store::submit`]
    /// (an empty one will do), of entries that replace others, or the one that
    /// [`Options::unsynced_bytes`] requires. Only then does [`Store::persisted`] reach the
    /// ticket. [`Store::written`] reaches it earlier, when the entries are in the file.
    ///
    /// After a power cut the log ends somewhere between the last durable entry and the last
    /// written one.
    ///
    /// # Errors
    ///
    /// As for [`Store::submit`].
    pub fn submit_unsynced(&self, entries: Vec<Entry>) -> Result<Ticket> {
        self.enqueue(Batch::from(entries), /* needs_sync */ false)
    }

    fn enqueue(&self, batch: Batch, needs_sync: bool) -> Result<Ticket> {
        // Look up the preceding term before taking the lock, because that may read a file.
        let mut term_before = None;
        if let Some(first) = batch.entries.first() {
            term_before = match self.term(first.index.prev()) {
                Ok(term) => Some(term),
                // `check_entries` refuses such a batch.
                Err(Error::Unavailable { .. } | Error::Purged { .. }) => None,
                Err(e) => return Err(e),
            };
        }
        let reports_appends = self.shared.host.env.wants_entries();
        let mut state = self.shared.state();
        state.check_not_poisoned()?;
        let mut truncate_from = None;
        if let Some(first) = batch.entries.first() {
            self.check_entries(&state, &batch.entries)?;
            if term_before.is_some_and(|before| first.term < before) {
                return Err(Error::Misuse(
                    "the term of an entry is below that of the one before",
                ));
            }
            if first.index <= state.last_index {
                truncate_from = Some(first.index);
            }
        }
        let ids: Vec<_> = if reports_appends {
            batch.entries.iter().map(Entry::id).collect()
        } else {
            Vec::new()
        };
        if let Some(from) = truncate_from {
            state.replace_from(from);
        }
        if !needs_sync {
            // The writer does not trim the cache for unsynced batches, because that would slow it
            // down. Entries up to `settled` are in the files, so the cache may drop them.
            let settled = state.settled_index;
            state.cache.trim(settled);
        }
        if let Some(last) = batch.entries.last() {
            state.last_index = last.index;
            state.last_term = last.term;
            state.cache.extend(&batch.entries);
        }
        if let Some(hard_state) = batch.hard_state {
            state.hard_state = hard_state;
        }
        let ticket = state.enqueue(QueuedBatch {
            hard_state: batch.hard_state,
            truncate_from,
            entries: batch.entries,
            needs_sync,
            ..QueuedBatch::default()
        });
        drop(state);
        if let Some(hard_state) = batch.hard_state {
            self.shared
                .observe(Event::HardStateSubmitted { hard_state });
        }
        if !ids.is_empty() {
            self.shared.observe(Event::Appended { entries: ids });
        }
        Ok(ticket)
    }

    /// Drops the suffix from `from` on, without adding entries. Once [`Store::persisted`] reaches
    /// the ticket, the dropped entries can't come back.
    ///
    /// # Errors
    ///
    /// [`Error::Poisoned`], or [`Error::Misuse`] if the snapshot covers `from`.
    pub fn truncate_suffix(&self, from: Index) -> Result<Ticket> {
        if from == Index(0) {
            return Err(Error::Misuse("there is no entry 0"));
        }
        // Checked before the term is looked up, because below the snapshot there may be no term.
        if from <= self.shared.state().snapshot_index() {
            return Err(Error::Misuse("the snapshot covers what would be truncated"));
        }
        let last_term = match self.term(from.prev()) {
            Ok(term) => term,
            Err(Error::Unavailable { .. }) => Term(0), // nothing to drop
            Err(e) => return Err(e),
        };
        let mut state = self.shared.state();
        state.check_not_poisoned()?;
        // Again, because a snapshot may have been added while the lock was not held.
        if from <= state.snapshot_index() {
            return Err(Error::Misuse("the snapshot covers what would be truncated"));
        }
        let truncates = from <= state.last_index;
        if truncates {
            state.replace_from(from);
            state.last_index = from.prev();
            state.last_term = last_term;
        }
        // Always `None`, unless a test has planted the bug that a truncation lowers the term.
        let older_state = (truncates && !rule!(TermsNeverGoBack)).then_some(HardState {
            term: last_term,
            vote: None,
        });
        let ticket = state.enqueue(QueuedBatch {
            hard_state: older_state,
            truncate_from: truncates.then_some(from),
            needs_sync: true,
            ..QueuedBatch::default()
        });
        drop(state);
        if truncates {
            self.shared.observe(Event::TruncateRequested { from });
        }
        Ok(ticket)
    }

    fn check_entries(&self, state: &State, entries: &[Entry]) -> Result<()> {
        let first = &entries[0];
        if first.index > state.last_index.next() {
            return Err(Error::Misuse("the entries leave a gap after the log"));
        }
        if first.index <= state.snapshot_index() {
            return Err(Error::Misuse("the snapshot covers what would be replaced"));
        }
        for pair in entries.windows(2) {
            if pair[1].index != pair[0].index.next() {
                return Err(Error::Misuse("the indexes of a batch have a gap"));
            }
            if pair[1].term < pair[0].term {
                return Err(Error::Misuse("the terms of a batch decrease"));
            }
        }
        if entries.iter().any(|e| e.data.len() > ENTRY_BYTES_MAX) {
            return Err(Error::Misuse("an entry is larger than ENTRY_BYTES_MAX"));
        }
        Ok(())
    }

    /// The highest ticket that is durable. All tickets before it are durable too.
    #[inline]
    pub fn persisted(&self) -> Ticket {
        self.shared.state().persisted
    }

    /// The highest ticket that is written. All tickets before it are written too, but they may
    /// not be synced: see [`Store::submit_unsynced`].
    pub fn written(&self) -> Ticket {
        self.shared.state().written
    }

    /// The error, such as a full disk, that currently keeps the writer waiting.
    pub(crate) fn stalled(&self) -> Option<Error> {
        self.shared.state().stalled.clone()
    }

    /// Sets the one watcher that is told when the store is poisoned. It replaces any earlier one.
    pub(crate) fn watch(&self, watcher: Weak<dyn Watcher>) {
        *lock(&self.shared.watcher) = Some(watcher);
    }

    /// The highest serial number for segments (log files) so far. It rises whenever one is begun.
    pub(crate) fn generation(&self) -> u64 {
        self.shared.state().generation
    }

    /// The highest durable index of the current log.
    pub fn durable_index(&self) -> Index {
        self.shared.state().durable_index
    }

    /// The hard state that was submitted last.
    pub fn hard_state(&self) -> HardState {
        self.shared.state().hard_state
    }

    /// The current snapshot's description.
    pub fn snapshot(&self) -> Option<SnapshotMeta> {
        let state = self.shared.state();
        state.snapshot.as_ref().map(|s| s.meta().clone())
    }

    /// Tells the store that the log is committed up to `index`: these entries are final in the
    /// whole cluster. If [`Options::commit_hint_every`] is set, the [`CommitHintWriter`] notes
    /// this for the next open, as far as the entries are durable here.
    #[inline]
    pub fn hint_commit(&self, index: Index) {
        let mut state = self.shared.state();
        state.hint.commit = state.hint.commit.max(index);
    }

    /// Keeps the entries from `from` on, even if the snapshot covers them and the trail is
    /// shorter, until the next call. Unlike a reader's, they are purged if the disk is short of
    /// space.
    pub(crate) fn retain_from(&self, from: Option<Index>) {
        self.shared.state().retained = from;
    }

    /// See [`space::begin`].
    pub(crate) async fn follow_space(&self, snapshot_bytes: u64) {
        space::begin(&self.shared, snapshot_bytes).await;
    }

    /// See [`space::review`].
    pub(crate) fn review_space(&self, applied: Index, is_saving: bool) -> Option<Usage> {
        space::review(&self.shared, applied, is_saving)
    }

    /// Lets the writer's next group use a part of the reserve, or with `None` withdraws that.
    pub(crate) fn allow_overdraft(&self, overdraft: Option<Overdraft>) {
        self.shared.state().reserve.overdraft = overdraft;
    }

    /// Reads the log from `from` on, in order. Entries that the reader has not read yet are not
    /// purged while it exists; see [`LogReader`].
    ///
    /// # Errors
    ///
    /// [`Error::Purged`] if the log begins after `from`, [`Error::Unavailable`] if `from` is more
    /// than one past the last index.
    pub fn reader(&self, from: Index) -> Result<LogReader> {
        LogReader::new(self.shared.clone(), from)
    }

    /// The current snapshot. The reader keeps the file open. When a newer snapshot replaces it,
    /// the file's name is gone, but its data stays readable (and keeps its space on the disk)
    /// until the last clone of the reader is dropped.
    pub fn open_snapshot(&self) -> Result<Option<SnapshotReader>> {
        Ok(self.shared.state().snapshot.clone())
    }

    /// All tasks of the store, for a host that steps them itself. Such a host must not use the
    /// separate tasks below.
    pub fn tasks(&self) -> Tasks {
        Tasks::new(&self.shared)
    }

    /// Writes submitted batches to the disk. One per store.
    pub fn writer(&self) -> Writer {
        Writer::new(self.shared.clone())
    }

    /// Removes segments that the snapshot covers, and other obsolete files. One per store.
    pub fn cleaner(&self) -> Cleaner {
        Cleaner::new(self.shared.clone())
    }

    /// Writes the commit hint. One per store.
    pub fn hint_writer(&self) -> CommitHintWriter {
        CommitHintWriter::new(self.shared.clone())
    }

    /// Keeps a zero-filled file ready to become the next segment. One per store.
    pub fn preallocator(&self) -> Preallocator {
        Preallocator::new(self.shared.clone())
    }

    /// Saves a snapshot of the state at `meta.last_index`, which must be applied and durable. The
    /// snapshot is durable when the job is done. The result is `false` if the current snapshot is
    /// as new or newer.
    ///
    /// # Errors
    ///
    /// [`Error::Misuse`] if its last entry is not durable, or not in the log yet: for a snapshot
    /// that the log does not reach, use [`Store::install`]. On a full disk nothing has changed; try
    /// again later. After other errors the old snapshot is intact too. But a failed rename or
    /// directory sync poisons the store, whatever the reason, and so does dropping the job between
    /// the two.
    pub fn save_snapshot(
        &self,
        meta: SnapshotMeta,
        data: Box<dyn SnapshotSource>,
    ) -> Job<Result<bool>> {
        self.save_with_terms(meta, Vec::new(), data)
    }

    /// Begins to receive the leader's snapshot.
    ///
    /// On a full disk the install uses the store's reserved space, and appends wait until it is
    /// done or dropped. So drop it if the leader that sends the snapshot is replaced.
    pub fn install(&self, meta: SnapshotMeta) -> Install {
        Install::new(self.shared.clone(), meta)
    }

    /// The state of the store at this moment.
    pub fn status(&self) -> Status {
        Status::new(&self.shared.state())
    }

    /// Whether a write or sync failed. Then the store has to be reopened.
    pub fn is_poisoned(&self) -> bool {
        self.shared.state().is_poisoned
    }

    /// The directory.
    pub fn dir(&self) -> &Path {
        self.shared.dir.path()
    }
}
