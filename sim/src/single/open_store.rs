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
    /// Tasks that are interleaved with other work: each takes one step for each of its steps.
    pub background: BTreeSet<Task>,
    /// Entries up to here are committed, and never replaced.
    pub applied: Index,
}

impl OpenStore {
    /// `commit_hint`: the committed index, as far as the store has saved it.
    pub fn new(store: Store, commit_hint: Index) -> Self {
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
            applied: (store.snapshot()).map_or(commit_hint, |s| s.last_index.max(commit_hint)),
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
            Task::Reader => match self.reader.as_mut().map(|reader| reader.read(READ_BYTES)) {
                Some(Ok(entries)) if !entries.is_empty() => {
                    self.read_entries.extend(entries);
                    Ok(Step::Ran)
                }
                ended => {
                    self.reader = None;
                    ended.unwrap_or(Ok(Vec::new())).map(|_| Step::Idle)
                }
            },
            Task::Save => match self.save.as_mut().map(Job::step) {
                Some(None) => Ok(Step::Ran),
                Some(Some(result)) => {
                    self.save = None;
                    result.map(|_| Step::Idle)
                }
                None => Ok(Step::Idle),
            },
            Task::Install => match self.install.as_mut() {
                // The install waits for the log to be synced, so run the writer instead.
                Some(install) if !install.has_work() => self.tasks.writer.step(),
                Some(install) => match install.step() {
                    Ok(_) if install.outcome().is_none() => Ok(Step::Ran),
                    ended => {
                        self.install = None;
                        ended.map(|_| Step::Idle)
                    }
                },
                None => Ok(Step::Idle),
            },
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
}
