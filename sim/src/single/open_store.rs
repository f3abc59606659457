//! The open store of a run without a cluster, and its tasks. There are no threads: `Single` calls
//! `step` to advance a task by one file operation, and drops this value when the process ends.

use std::collections::BTreeSet;

use afterimage_engine::store::{Install, LogReader, Store, Tasks};
use afterimage_engine::{Entry, Index, Job, Result, Step};

use super::READ_BYTES;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Task {
    Writer,
    Cleaner,
    Preallocator,
    Save,
    Install,
    CommitHintWriter,
    Reader,
}

pub(super) struct OpenStore {
    pub store: Store,
    tasks: Tasks,
    pub save: Option<Job<Result<bool>>>,
    /// The last index of the snapshot that is being saved.
    pub save_upto: Option<Index>,
    /// Whether the save fits into the space reserved for a full disk, so that it must succeed.
    pub save_fits_reserve: bool,
    pub install: Option<Install>,
    pub reader: Option<LogReader>,
    /// Entries that the reader has returned and that are not checked yet.
    pub read_entries: Vec<Entry>,
    /// The index that the reader must return next.
    pub next_read: Index,
    /// Tasks that each take one step after every step of the task in the foreground.
    pub background: BTreeSet<Task>,
    /// Entries up to here are committed, and never replaced.
    pub applied: Index,
}

impl OpenStore {
    /// `commit_hint`: the committed index, as far as the store has saved it.
    pub fn new(store: Store, commit_hint: Index) -> Self {
        let snapshot_index = store.snapshot().map_or(Index(0), |s| s.last_index);
        OpenStore {
            tasks: store.tasks(),
            save: None,
            save_upto: None,
            save_fits_reserve: false,
            install: None,
            reader: None,
            read_entries: Vec::new(),
            next_read: Index(0),
            background: BTreeSet::new(),
            applied: snapshot_index.max(commit_hint),
            store,
        }
    }

    /// Whether the writer has work left. After it was run to the end, that means a full disk.
    pub fn is_stalled(&self) -> bool {
        self.tasks.writer.has_work()
    }

    /// Does at most one file operation of a task. Returns `Idle` if the task has nothing to do.
    pub fn step(&mut self, task: Task) -> Result<Step> {
        let step = match task {
            Task::Writer => self.tasks.writer.step(),
            Task::Cleaner => self.tasks.cleaner.step(),
            Task::Preallocator => self.tasks.preallocator.step(),
            Task::CommitHintWriter => self.tasks.hint_writer.step(),
            Task::Reader => self.step_reader(),
            Task::Save => self.step_save(),
            Task::Install => self.step_install(),
        };
        // Other tasks, such as the cleaner, stay in the background and wait for more work.
        let has_ended = match task {
            Task::Save => self.save.is_none(),
            Task::Install => self.install.is_none(),
            Task::Reader => self.reader.is_none(),
            _ => false,
        };
        if has_ended {
            self.background.remove(&task);
        }
        step
    }

    fn step_reader(&mut self) -> Result<Step> {
        let Some(mut reader) = self.reader.take() else {
            return Ok(Step::Idle);
        };
        let entries = reader.read(READ_BYTES)?;
        if entries.is_empty() {
            return Ok(Step::Idle);
        }
        self.read_entries.extend(entries);
        self.reader = Some(reader);
        Ok(Step::Ran)
    }

    fn step_save(&mut self) -> Result<Step> {
        let Some(save) = &mut self.save else {
            return Ok(Step::Idle);
        };
        let Some(result) = save.step() else {
            return Ok(Step::Ran);
        };
        self.save = None;
        result.map(|_| Step::Idle)
    }

    fn step_install(&mut self) -> Result<Step> {
        let Some(install) = &mut self.install else {
            return Ok(Step::Idle);
        };
        if !install.has_work() {
            // The install waits for the log to be synced, so run the writer instead.
            return self.tasks.writer.step();
        }
        let result = install.step();
        if result.is_ok() && install.outcome().is_none() {
            return Ok(Step::Ran);
        }
        self.install = None;
        result.map(|_| Step::Idle)
    }
}
