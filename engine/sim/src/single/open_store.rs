//! The open store of a run without a cluster, and what the run must remember to check its tasks.
//! `Single` drops this value when the process ends.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use afterimage_engine::fs::Fs;
use afterimage_engine::store::{Install, Store, Ticket};
use afterimage_engine::{Index, Result, Step};

use super::audit::Readers;
use super::linux_fs::Descriptors;
use crate::check::one_store::Mirror;
use crate::driver::{Driver, Task};

pub(super) struct OpenStore {
    pub driver: Driver,
    pub fs: Arc<dyn Fs>,
    pub descriptors: Arc<Descriptors>,
    pub mirror: Mirror,
    pub readers: Readers,
    /// The size of the entry that this process has appended last at each index.
    pub entry_bytes: BTreeMap<Index, u64>,
    /// The highest commit index that this process has told the store.
    pub hinted: Index,
    /// The sequence number of the hard state that this process has written last.
    pub slot_sequence: u64,
    /// The writer is about to add a group to its segment.
    pub begins_append: bool,
    /// The latest step has ended with an operation that the writer may do after deciding to wait.
    pub step_may_precede_wait: bool,
    /// The writer was short of room at such a step, and has taken only such steps since.
    pub may_report_wait: bool,
    /// An injected error has failed a file operation of this process.
    pub has_failed_operation: bool,
    /// The last batch that asked for a sync. It may still wait for space.
    pub last_synced: Ticket,
    /// The last index of the snapshot that is being saved.
    pub save_upto: Option<Index>,
    /// Whether the save fits into the space reserved for a full disk, so that it must succeed.
    pub save_fits_reserve: bool,
    /// An install that waits for a piece that never comes.
    pub stalled_install: Option<StalledInstall>,
    /// The index that the reader must return next.
    pub next_read: Index,
    /// Tasks that the plan left running. Each takes a step after every step of a later task.
    pub background: BTreeSet<Task>,
    /// Entries up to here are committed, and never replaced.
    pub applied: Index,
}

/// An install whose last piece never comes.
pub(super) struct StalledInstall {
    pub _install: Install,
    /// One of its file operations has failed, so it may have borrowed from the reserve.
    pub may_have_borrowed: bool,
}

impl OpenStore {
    /// `commit_hint`: the committed index, as far as the store has saved it.
    pub fn new(store: Store, commit_hint: Index, fs: Arc<dyn Fs>) -> Self {
        let snapshot_index = store.snapshot().map_or(Index(0), |s| s.last_index);
        OpenStore {
            driver: Driver::new(store),
            fs,
            descriptors: Arc::default(),
            has_failed_operation: false,
            mirror: Mirror::default(),
            readers: Readers::default(),
            slot_sequence: 0,
            begins_append: false,
            step_may_precede_wait: false,
            may_report_wait: false,
            entry_bytes: BTreeMap::new(),
            hinted: Index(0),
            last_synced: 0,
            save_upto: None,
            save_fits_reserve: false,
            stalled_install: None,
            next_read: Index(0),
            background: BTreeSet::new(),
            applied: snapshot_index.max(commit_hint),
        }
    }

    pub fn store(&self) -> &Store {
        &self.driver.store
    }

    /// Whether the writer has work left. After it was run to the end, that means a full disk.
    pub fn is_stalled(&self) -> bool {
        self.driver.has_work(Task::Writer)
    }

    /// The saves and installs that have begun and not ended. Each has a temporary file.
    pub fn unfinished_snapshots(&self) -> usize {
        usize::from(self.driver.install.is_some())
            + usize::from(self.stalled_install.is_some())
            + usize::from(self.driver.save.is_some())
    }

    /// Whether a save or an install may hold space of the reserve, so that the writer has to wait.
    pub fn may_have_lent_reserve(&self) -> bool {
        let stalled = self.stalled_install.as_ref();
        self.driver.save.is_some()
            || self.driver.install.is_some()
            || stalled.is_some_and(|install| install.may_have_borrowed)
    }

    /// A node gives up an overdue transfer when its log waits for space. Returns whether there was one.
    /// An install that has borrowed nothing stays, because the log must not wait for it.
    pub fn give_up_borrowing_install(&mut self) -> bool {
        let stalled = &mut self.stalled_install;
        stalled
            .take_if(|install| install.may_have_borrowed)
            .is_some()
    }

    /// Does at most one file operation of a task.
    pub fn step(&mut self, task: Task) -> Result<Step> {
        self.step_may_precede_wait = false;
        let step = self.driver.step(task);
        // Other tasks, such as the cleaner, stay in the background and wait for more work.
        let can_end = matches!(task, Task::Save | Task::Install | Task::Reader);
        if can_end && !self.driver.has_work(task) {
            self.background.remove(&task);
        }
        step
    }
}
