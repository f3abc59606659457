//! Implements OpenRaft's `RaftLogStorage` (log and vote) on a store of the engine. A write goes to
//! the `LogDriver`, which returns a sequence number, the *ticket*. `Completions` reports when a
//! ticket is durable; its `wait_for_room` waits while too much data is not. OpenRaft's indexes
//! start at 0, the engine's at 1: the `prev` of an `Index` is OpenRaft's number for that entry.
//!
//! **Where the log begins.** OpenRaft purges up to a log id, and later asks for that id. The
//! engine's log begins after its snapshot. So a purge saves an empty snapshot with that index and
//! term. If that entry is missing, different or not durable yet, the snapshot is installed instead,
//! which can discard the log with one rename. The engine's cleaner removes segments afterwards.
//!
//! The state machine's snapshots are in another directory. They are durable before OpenRaft purges
//! what they cover. A crash between the two leaves entries that are not needed, and OpenRaft purges
//! them when it starts.

use std::fmt;
use std::io;
use std::path::Path;
use std::sync::Arc;

use afterimage_engine::raft::LogView;
use afterimage_engine::store::{Batch, Options, Store, Ticket};
use afterimage_engine::threads::Threads;
use afterimage_engine::{Entry, Env, Error, Host, Index, Membership, SnapshotMeta, Step, Term};
use openraft::alias::VoteOf;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use openraft::{LogState, OptionalSend};

use crate::completions::Completions;
use crate::config::{Config, LogId, position, to_index, to_log_id};
use crate::error::{invalid_input, to_io};
use crate::log_driver::{LogDriver, Stepped};
use crate::log_reader::LogReader;
use crate::{payload, vote};

/// The log and the vote. Dropping the last of this and its readers waits until all submitted writes
/// are durable or have failed (as on a full disk), and unlocks the directory.
pub struct LogStore<C: Config> {
    /// Declared first so that it is dropped first: its thread, if any, waits for the driver's.
    completions: Arc<Completions<C>>,
    driver: Arc<LogDriver>,
    env: Arc<dyn Env>,
    /// The ticket of the last `append`; 0 before the first.
    appended: Ticket,
    /// The committed log id that was found when the store was opened.
    committed: Option<LogId>,
}

impl<C: Config> LogStore<C> {
    /// Opens the log in `dir`, or creates it; the parent directory must exist. Blocks for as long
    /// as reading the newest segment takes.
    pub fn open(host: Host, dir: &Path, options: Options) -> io::Result<Self> {
        let env = host.env.clone();
        let (store, committed) = open(host, dir, options)?;
        let driver = Arc::new(LogDriver::Threads(Threads::start(store)?));
        Ok(LogStore {
            appended: 0,
            committed,
            completions: Arc::new(Completions::start(driver.clone())?),
            driver,
            env,
        })
    }

    /// Like [`LogStore::open`], but without threads. Data becomes durable, and callbacks are
    /// called, only in the steps of the returned `Stepper`. This is for a simulation, which must
    /// know when everything happens.
    pub fn open_stepped(
        host: Host,
        dir: &Path,
        options: Options,
    ) -> io::Result<(Self, Stepper<C>)> {
        let env = host.env.clone();
        let (store, committed) = open(host, dir, options)?;
        let driver = Arc::new(LogDriver::without_threads(store));
        let completions = Arc::new(Completions::without_threads());
        let stepper = Stepper {
            completions: completions.clone(),
            driver: driver.clone(),
        };
        let log = LogStore {
            appended: 0,
            committed,
            completions,
            driver,
            env,
        };
        Ok((log, stepper))
    }

    fn store(&self) -> &Store {
        self.driver.store()
    }

    /// The position of the last entry, or of the last purged one if the log is empty.
    fn last(&self) -> io::Result<(Index, Term)> {
        let index = self.store().last_index();
        // The last term is in memory.
        let term = self.store().term(index).map_err(to_io)?;
        Ok((index, term))
    }

    /// Makes the log begin after this position.
    async fn begin_after(&self, (last_index, last_term): (Index, Term)) -> io::Result<()> {
        let driver = self.driver.clone();
        let begun = C::spawn_blocking(move || {
            let meta = SnapshotMeta {
                last_index,
                last_term,
                membership: Membership::default(),
            };
            let store = driver.store();
            let is_durable = last_index <= store.durable_index();
            if is_durable && store.term(last_index).is_ok_and(|term| term == last_term) {
                return driver.save(meta).map(drop);
            }
            // `save` needs that entry durable in the log. An install first waits for all submitted
            // writes, and discards the log if the entry is then missing or has another term.
            driver.install(store.install(meta)).map(drop)
        });
        begun.await?.map_err(to_io)
    }
}

/// Opens the store. Also returns the log id of its commit hint, which `save_committed` wrote.
fn open(host: Host, dir: &Path, options: Options) -> io::Result<(Store, Option<LogId>)> {
    // OpenRaft would let a member vote that has lost an acknowledged entry.
    let (store, report) = Store::open_strict(host, dir, options)
        .run()
        .map_err(to_io)?;
    let committed = match store.term(report.commit_hint) {
        Ok(term) => to_log_id((report.commit_hint, term)),
        // The hint is older than the last purge: the state machine has these entries.
        Err(Error::Purged { .. }) => None,
        Err(error) => return Err(to_io(error)),
    };
    Ok((store, committed))
}

/// Does the work of a [`LogStore`] that has no threads.
pub struct Stepper<C: Config> {
    completions: Arc<Completions<C>>,
    driver: Arc<LogDriver>,
}

impl<C: Config> Stepper<C> {
    /// The underlying store, for inspection.
    pub fn store(&self) -> &Store {
        self.driver.store()
    }

    /// Whether a step would find something to do.
    pub fn has_work(&self) -> bool {
        // A purge writes queued appends, but leaves their callbacks to the next step.
        self.stepped().has_work() || self.completions.has_due(&self.stepped().persisted())
    }

    /// Does at most one file operation, then calls the callbacks of the writes that became durable.
    /// `Stalled`: the disk is full; try again later. An error is also passed to the callbacks, and
    /// the log must then be reopened.
    pub fn step(&self) -> io::Result<Step> {
        let step = self.stepped().step();
        self.completions.complete_up_to(&self.stepped().persisted());
        step.map_err(to_io)
    }

    fn stepped(&self) -> &Stepped {
        match &*self.driver {
            LogDriver::Stepped(stepped) => stepped,
            LogDriver::Threads(_) => unreachable!("made with a log that has no threads"),
        }
    }
}

impl<C: Config> fmt::Debug for Stepper<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Stepper")
    }
}

impl<C: Config> RaftLogStorage<C> for LogStore<C> {
    type LogReader = LogReader<C>;

    async fn get_log_state(&mut self) -> Result<LogState<C>, io::Error> {
        Ok(LogState {
            last_purged_log_id: purged(self.store()),
            last_log_id: to_log_id(self.last()?),
        })
    }

    async fn get_log_reader(&mut self) -> LogReader<C> {
        LogReader::new(self.completions.clone(), self.driver.clone())
    }

    async fn save_vote(&mut self, vote: &VoteOf<C>) -> Result<(), io::Error> {
        let batch = Batch::from(vote::to_hard_state(vote)?);
        // When the engine writes several batches together, it writes the vote before the entries.
        // So wait for earlier appends. Otherwise a crash could leave a node with a vote but without
        // its first entry, which holds the members. OpenRaft never starts such a node.
        if self.appended > self.store().persisted() {
            self.completions.wait(self.appended).await?;
        }
        self.completions.wait_for_room().await;
        let ticket = self.driver.append(batch).map_err(to_io)?;
        self.completions.wait(ticket).await
    }

    /// Saves a hint, in the background: see the crate's documentation. The hint never names an
    /// entry that this log does not have.
    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        if let Some((index, term)) = committed.as_ref().map(position) {
            // Skip the hint if the entry is not cached: it is not worth a disk read.
            // A limit of 0 bytes still returns one entry.
            let cached = self.store().cached_entries(index, index.next(), 0);
            if cached.and_then(|entries| Some(entries.first()?.term)) == Some(term) {
                self.driver.hint_commit(index);
            }
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<C>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = C::Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let now_ms = self.env.now_ms();
        let entries: Vec<_> = entries
            .into_iter()
            .map(|entry| payload::to_entry::<C>(&entry, now_ms))
            .collect::<io::Result<_>>()?;
        let bytes = Entry::bytes_of(&entries);
        self.completions.wait_for_room().await;
        if let Some(first) = entries.first() {
            let (last, _) = self.last()?;
            if first.index > last.next() && last == Index(0) {
                // The very first entry has a later index: treat those before it as purged.
                self.begin_after((first.index.prev(), first.term)).await?;
            } else if first.index != last.next() {
                return Err(invalid_input(format!(
                    "log index {} can't follow {last} entries",
                    first.index.prev()
                )));
            }
        }
        let batch = Batch::from(entries);
        // This does not block: no entry is replaced, and the queue has room.
        let ticket = self.driver.append(batch).map_err(to_io)?;
        self.appended = ticket;
        self.completions.push(ticket, bytes, callback);
        Ok(())
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        let kept = last_log_id.map_or(Index(0), |id| to_index(id.index));
        let last_purged = self.store().snapshot().map_or(Index(0), |s| s.last_index);
        // The cut can't lie beyond the end of the log, or in its purged part.
        let from = kept.min(self.store().last_index()).max(last_purged).next();
        self.completions.wait_for_room().await;
        let driver = self.driver.clone();
        // This may have to read the term of the entry before.
        let ticket = C::spawn_blocking(move || driver.truncate_suffix(from));
        let ticket = ticket.await?.map_err(to_io)?;
        self.completions.wait(ticket).await
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        match purged(self.store()) {
            Some(already) if already.index >= log_id.index => Ok(()),
            _ => self.begin_after(position(&log_id)).await,
        }
    }
}

/// The last log id that was purged.
pub(crate) fn purged(store: &Store) -> Option<LogId> {
    let begin = store.snapshot()?;
    to_log_id((begin.last_index, begin.last_term))
}

impl<C: Config> fmt::Debug for LogStore<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LogStore")
            .field("dir", &self.store().dir())
            .finish_non_exhaustive()
    }
}
