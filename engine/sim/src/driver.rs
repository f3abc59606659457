//! Drives an open store without threads. Plans, the explorer and tests all use this driver: the
//! caller decides which task does its next file operation.

use afterimage_engine::store::{Install, Installed, LogReader, Store, Tasks};
use afterimage_engine::{Entry, Job, Result, Step};

/// The number of bytes that are read at once: so few that most reads return part of the log.
pub(crate) const READ_BYTES: usize = 700;

/// The work that a store can have in progress at the same time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Task {
    Writer,
    Cleaner,
    Preallocator,
    Save,
    Install,
    CommitHintWriter,
    Reader,
}

/// A store and its tasks. Dropping it ends them in the middle of their work, as a kill does.
///
/// To begin a save, an install or a read, set its field. The driver clears the field when the work
/// ends or fails, and leaves the result in `saved`, `installed` or `read`.
pub struct Driver {
    pub store: Store,
    tasks: Tasks,
    pub save: Option<Job<Result<bool>>>,
    /// `false`: the store already had a snapshot that is at least as new.
    pub saved: Option<bool>,
    /// An install must have been given all of its data.
    pub install: Option<Install>,
    pub installed: Option<Installed>,
    pub reader: Option<LogReader>,
    pub read: Vec<Entry>,
}

impl Driver {
    pub fn new(store: Store) -> Self {
        Driver {
            tasks: store.tasks(),
            store,
            save: None,
            saved: None,
            install: None,
            installed: None,
            reader: None,
            read: Vec::new(),
        }
    }

    /// Whether the task has work that it has not finished.
    pub fn has_work(&self, task: Task) -> bool {
        match task {
            Task::Writer => self.tasks.writer.has_work(),
            Task::Cleaner => self.tasks.cleaner.has_work(),
            Task::Preallocator => self.tasks.preallocator.has_work(),
            Task::Save => self.save.is_some(),
            Task::Install => self.install.is_some(),
            Task::CommitHintWriter => self.tasks.hint_writer.has_work(),
            Task::Reader => self.reader.is_some(),
        }
    }

    /// Does at most one file operation of a task. Returns `Idle` if the task has nothing to do,
    /// which includes the step that ends a save, an install or a read.
    pub fn step(&mut self, task: Task) -> Result<Step> {
        match task {
            Task::Writer => self.tasks.writer.step(),
            Task::Cleaner => self.tasks.cleaner.step(),
            Task::Preallocator => self.tasks.preallocator.step(),
            Task::Save => self.step_save(),
            Task::Install => self.step_install(),
            Task::CommitHintWriter => self.tasks.hint_writer.step(),
            Task::Reader => self.step_reader(),
        }
    }

    /// Steps a task until it is `Idle` or `Stalled`, and returns which.
    pub fn run(&mut self, task: Task) -> Result<Step> {
        loop {
            let step = self.step(task)?;
            if step != Step::Ran {
                return Ok(step);
            }
        }
    }

    fn step_save(&mut self) -> Result<Step> {
        let Some(save) = &mut self.save else {
            return Ok(Step::Idle);
        };
        let Some(result) = save.step() else {
            return Ok(Step::Ran);
        };
        self.save = None;
        self.saved = Some(result?);
        Ok(Step::Idle)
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
        self.installed = install.outcome();
        if result.is_ok() && self.installed.is_none() {
            return Ok(Step::Ran);
        }
        self.install = None;
        result.map(|_| Step::Idle)
    }

    fn step_reader(&mut self) -> Result<Step> {
        let Some(mut reader) = self.reader.take() else {
            return Ok(Step::Idle);
        };
        let entries = reader.read(READ_BYTES)?;
        if entries.is_empty() {
            return Ok(Step::Idle);
        }
        self.read.extend(entries);
        self.reader = Some(reader);
        Ok(Step::Ran)
    }
}
