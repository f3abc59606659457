//! Receives a snapshot from the leader, and makes it the current one (an *install*). The caller
//! gets an `Install` from `Store::install`, calls `push` for each piece, and `step` until there is
//! an `outcome`. If the log lacks the snapshot's last entry, the whole log is discarded.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

use super::publish::{Publishing, is_newer, publish};
use super::snapshot_writer::SnapshotWriter;
use super::step_running;
use crate::entry::SnapshotMeta;
use crate::error::{Error, Result};
use crate::event::{Event, Phase};
use crate::ids::{Index, Term};
use crate::job::{Job, Step, yield_now};
use crate::raft::history::TermStart;
use crate::rule::rule;
use crate::shared::{QueuedBatch, Shared, State};
use crate::sometimes::sometimes;
use crate::sync::{Mutex, lock};

/// The receiving side of a snapshot from the leader.
pub struct Install {
    shared: Arc<Shared>,
    meta: SnapshotMeta,
    /// The offset of the next piece.
    wanted: u64,
    inbox: Arc<Mutex<Inbox>>,
    job: Option<Job<Result<Installed>>>,
    outcome: Option<Installed>,
}

/// Pieces that are not in the file yet, and what the job waits for.
#[derive(Debug, Default)]
struct Inbox {
    pieces: VecDeque<Vec<u8>>,
    terms: Vec<TermStart>,
    /// The last piece was pushed.
    done: bool,
    waits_for_piece: bool,
    waits_for_log_sync: bool,
    /// The job is in a `LentStep`.
    is_lent: bool,
    /// The snapshot is durable. The next step only changes the store's state.
    is_published: bool,
}

/// One step of an install, for a thread that does not hold the install's owner.
#[derive(Debug)]
pub(crate) struct LentStep {
    inbox: Arc<Mutex<Inbox>>,
    job: Option<Job<Result<Installed>>>,
    result: Option<Result<Installed>>,
}

impl LentStep {
    pub(crate) fn run(&mut self) {
        if self.job.is_some() && !lock(&self.inbox).is_published {
            self.result = step_running(&mut self.job);
        }
    }
}

/// How an install ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Installed {
    /// `false`: the current snapshot is as new or newer, and nothing was changed.
    pub taken: bool,
    /// The log after the snapshot was kept.
    pub kept_suffix: bool,
}

impl Install {
    pub(crate) fn new(shared: Arc<Shared>, meta: SnapshotMeta) -> Self {
        let inbox = Arc::new(Mutex::new(Inbox::default()));
        let job = receive(shared.clone(), meta.clone(), inbox.clone());
        Install {
            shared,
            meta,
            wanted: 0,
            inbox,
            job: Some(Job::new(job)),
            outcome: None,
        }
    }

    pub fn meta(&self) -> &SnapshotMeta {
        &self.meta
    }

    /// Takes a piece at `offset`. Returns `false` if that is not the next offset wanted. After
    /// the last piece (`done`), the steps finish the file, decide whether the log is kept,
    /// and make this the current snapshot. From the push of `done` until there is an outcome,
    /// nothing may be submitted to the store.
    pub fn push(&mut self, offset: u64, data: Vec<u8>, done: bool) -> bool {
        let mut inbox = lock(&self.inbox);
        if offset != self.wanted || inbox.done {
            return false;
        }
        self.wanted += data.len() as u64;
        inbox.pieces.push_back(data);
        inbox.done = done;
        true
    }

    /// Call this before the last piece is pushed.
    pub(crate) fn set_terms(&self, terms: Vec<TermStart>) {
        lock(&self.inbox).terms = terms;
    }

    /// The next offset wanted: everything before it was pushed.
    pub fn wanted(&self) -> u64 {
        self.wanted
    }

    /// Whether a step would find work. There is none while the install waits for the next piece, or
    /// for the log's writer to sync the batches that were submitted before.
    pub fn has_work(&self) -> bool {
        let inbox = lock(&self.inbox);
        let needs_sync = inbox.waits_for_log_sync && matches!(is_drained(&self.shared), Ok(false));
        let needs_piece = inbox.waits_for_piece && inbox.pieces.is_empty() && !inbox.done;
        self.job.is_some() && !needs_sync && !needs_piece
    }

    /// Runs at most one file operation.
    ///
    /// # Errors
    ///
    /// On a full disk nothing has changed: drop this and begin again later. After other errors the
    /// old snapshot and log are intact too. But if the rename or the directory sync fails, or this
    /// is dropped between the two, the store is poisoned: it must be reopened.
    pub fn step(&mut self) -> Result<Step> {
        if !self.has_work() {
            return Ok(Step::Idle);
        }
        if let Some(result) = step_running(&mut self.job) {
            self.outcome = Some(result?);
        }
        Ok(Step::Ran)
    }

    /// Hands out the next step. There is no work until it is taken back.
    pub(crate) fn lend(&mut self) -> Option<LentStep> {
        self.has_work().then(|| {
            lock(&self.inbox).is_lent = true;
            LentStep {
                inbox: self.inbox.clone(),
                job: self.job.take(),
                result: None,
            }
        })
    }

    /// Has the result of [`Install::step`]. `None`: the step is that of an earlier install.
    pub(crate) fn take_back(&mut self, step: LentStep) -> Option<Result<Step>> {
        if !Arc::ptr_eq(&self.inbox, &step.inbox) {
            return None;
        }
        self.job = step.job;
        let mut inbox = lock(&self.inbox);
        inbox.is_lent = false;
        let is_published = inbox.is_published;
        drop(inbox);
        Some(match step.result {
            Some(result) => result.map(|installed| {
                self.outcome = Some(installed);
                Step::Ran
            }),
            None if is_published => self.step(),
            None => Ok(Step::Ran),
        })
    }

    /// Whether all that was pushed is in the file.
    pub(crate) fn is_idle(&self) -> bool {
        !self.has_work() && !lock(&self.inbox).is_lent
    }

    /// Returns the rest of the install as one job. All pieces must have been pushed, but without
    /// `done`.
    ///
    /// # Errors
    ///
    /// [`Error::Misuse`] if `done` was pushed already. The job fails as [`Install::step`] does.
    pub fn finish(mut self) -> Result<Job<Result<Installed>>> {
        if self.push(self.wanted, Vec::new(), /* done */ true)
            && let Some(job) = self.job.take()
        {
            Ok(job)
        } else {
            Err(Error::Misuse("the last piece was pushed already"))
        }
    }

    /// The result, once the snapshot is installed and durable.
    pub fn outcome(&self) -> Option<Installed> {
        self.outcome
    }
}

impl fmt::Debug for Install {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Install")
            .field("meta", &self.meta)
            .field("wanted", &self.wanted)
            .field("outcome", &self.outcome)
            .finish_non_exhaustive()
    }
}

/// The job that `step` advances: writes the pieces to a temporary file, then calls `make_current`.
async fn receive(
    shared: Arc<Shared>,
    meta: SnapshotMeta,
    inbox: Arc<Mutex<Inbox>>,
) -> Result<Installed> {
    shared.state().check_not_poisoned()?;
    shared.observe(Event::Begin(Phase::SnapshotInstall));
    let (mut writer, mut tmp) = SnapshotWriter::create(&shared, meta).await?;
    loop {
        let (piece, done) = {
            let mut inbox = lock(&inbox);
            let piece = inbox.pieces.pop_front();
            inbox.waits_for_piece = piece.is_none() && !inbox.done;
            (piece, inbox.done)
        };
        match piece {
            Some(piece) => writer.push(&piece).await?,
            None if done => break,
            None => yield_now().await,
        }
    }
    writer.terms = std::mem::take(&mut lock(&inbox).terms);
    writer.finish_data().await?;
    let installed = make_current(&shared, writer, &inbox).await?;
    if installed.taken {
        tmp.keep();
    }
    shared.observe(Event::End(Phase::SnapshotInstall));
    Ok(installed)
}

/// Decides whether the log is kept, and renames the file into place, unless it is out of date.
async fn make_current(
    shared: &Arc<Shared>,
    writer: SnapshotWriter,
    inbox: &Mutex<Inbox>,
) -> Result<Installed> {
    let last_index = writer.meta.last_index;
    let last_term = writer.meta.last_term;
    // Wait until everything submitted before is in the log and durable. Then the decision below
    // sees the whole log, and no batch still waits for a log that is discarded.
    while !is_drained(shared)? {
        sometimes!(InstallWaited);
        ask_for_sync(shared);
        lock(inbox).waits_for_log_sync = true;
        yield_now().await;
    }
    lock(inbox).waits_for_log_sync = false;
    // A lock, held until the return: no save can replace the snapshot after the check below.
    let _publishing = Publishing::begin(shared).await;
    if !is_newer(shared, last_index) {
        return Ok(Installed {
            taken: false,
            kept_suffix: true,
        });
    }
    // If the log has the same term at the snapshot's last index, it matches the leader's log up
    // to there, and the entries after it may be needed (Raft, figure 13, rule 6).
    let kept_suffix = match shared.term(last_index) {
        Ok(term) => term == last_term && rule!(InstallsKeepALongerLog),
        Err(Error::Unavailable { .. } | Error::Purged { .. }) => false,
        Err(e) => return Err(e),
    };
    let keeps_segments = kept_suffix || !rule!(InstallsKillOldSegments);
    // The snapshot's header stores this. Recovery ignores segments of lower generations, so the one
    // rename can also discard the log.
    let min_generation = if keeps_segments {
        shared.state().min_generation()
    } else {
        shared.state().next_generation()
    };
    let finished = writer.finish(shared, min_generation).await?;
    if !kept_suffix {
        // From the rename on, a crash may discard the entries after the snapshot. So they stop
        // counting as durable now, as in a truncation.
        lower_durable(shared, last_index);
        let from = last_index.next();
        shared.observe(Event::TruncateRequested { from });
    }
    let reader = publish(shared, finished).await?;
    if lock(inbox).is_lent {
        // The owner reads the log meanwhile, so the log must change while it is held.
        lock(inbox).is_published = true;
        yield_now().await;
    }
    let meta = reader.meta().clone();
    {
        let mut state = shared.state();
        state.replace_snapshot(reader);
        if !kept_suffix {
            let last_term = if rule!(InstallsSetTheLastTerm) {
                last_term
            } else {
                state.last_term
            };
            discard_log(&mut state, last_index, last_term);
        }
    }
    shared.observe(Event::SnapshotInstalled { meta, kept_suffix });
    Ok(Installed {
        taken: true,
        kept_suffix,
    })
}

/// Asks an idle log writer to sync the entries that were submitted unsynced.
fn ask_for_sync(shared: &Shared) {
    let mut state = shared.state();
    if state.queue.is_empty() && !state.is_writing {
        state.enqueue(QueuedBatch {
            needs_sync: true,
            ..QueuedBatch::default()
        });
    }
}

/// Whether all that was submitted is durable. Fails if the store is poisoned or out of space.
fn is_drained(shared: &Shared) -> Result<bool> {
    let state = shared.state();
    state.check_not_poisoned()?;
    if let Some(full) = &state.stalled {
        // The disk is full, perhaps because of the received file. Failing frees that file's space,
        // and the caller begins again later.
        return Err(full.clone());
    }
    Ok(state.is_drained())
}

fn lower_durable(shared: &Shared, to: Index) {
    let mut state = shared.state();
    state.durable_index = state.durable_index.min(to);
}

/// Discards the log. It continues, empty, after the snapshot.
fn discard_log(state: &mut State, last_index: Index, last_term: Term) {
    assert!(state.is_drained(), "nothing is submitted meanwhile");
    let live = std::mem::take(&mut state.live);
    let names = live.iter().map(|s| s.header.file_name());
    state.garbage.names.extend(names);
    state.garbage.segments.extend(live);
    // Open readers notice the change by this count. Their positions must not block later purges.
    state.replacements += 1;
    state.pins.release_below(last_index.next());
    state.active = None;
    state.cache.clear();
    state.last_index = last_index;
    state.last_term = last_term;
    state.written_index = last_index;
    state.settled_index = last_index;
    state.durable_index = last_index;
}
