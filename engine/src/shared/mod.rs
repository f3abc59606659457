//! What the tasks and readers of an open store share: its directory, options and state. No job
//! holds the state's lock during a file operation, so readers never wait for another task's I/O.

mod cache;
mod entries;
mod garbage;
mod pins;
pub(crate) mod reserve;
pub(crate) mod space;
mod state;
pub(crate) mod terms;
mod unsynced;
mod upkeep;

use std::sync::Weak;

pub(crate) use entries::Location;
pub use state::Ticket;
pub(crate) use state::{Active, Hint, Prepared, QueuedBatch, Recovered, State};
pub(crate) use unsynced::Unsynced;
pub(crate) use upkeep::MemberState;

use crate::dir::{Dir, Pool};
use crate::error::{Error, Result};
use crate::event::Event;
use crate::fs::Lock;
use crate::host::Host;
use crate::job::Step;
use crate::options::Options;
use crate::sync::{Mutex, MutexGuard, lock};

#[derive(Debug)]
pub(crate) struct Shared {
    pub host: Host,
    pub dir: Dir,
    /// The segments' files.
    pub files: Pool,
    pub options: Options,
    pub log_id: u64,
    /// It belongs to a node that repairs itself, and has a `State::member`.
    pub is_member: bool,
    /// The store appends so that a torn record can be told from a damaged one: see `log/torn.rs`.
    pub tears_visibly: bool,
    pub state: Mutex<State>,
    /// Notified when the store is poisoned, no matter which task failed.
    pub watcher: Mutex<Option<Weak<dyn Watcher>>>,
    /// The directory's lock, held until this struct is dropped.
    pub _lock: Box<dyn Lock>,
}

impl Shared {
    pub fn new(
        host: Host,
        files: Pool,
        options: Options,
        state: State,
        lock: Box<dyn Lock>,
    ) -> Self {
        Shared {
            host,
            dir: files.dir().clone(),
            files,
            options,
            log_id: state.hard_state_file.current.log_id,
            is_member: state.member.is_some(),
            tears_visibly: state.member.is_some(),
            state: Mutex::new(state),
            watcher: Mutex::new(None),
            _lock: lock,
        }
    }

    /// Locks the state. A panic elsewhere cannot have left it half changed, because no user code
    /// runs in the middle of a change.
    #[inline]
    pub fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    pub fn with_member<T>(&self, act: impl FnOnce(&mut MemberState) -> T) -> T {
        act(self
            .state()
            .member
            .as_mut()
            .expect("it is a member's store"))
    }

    /// The size at which a segment is closed, in bytes.
    pub fn segment_bytes(&self) -> u64 {
        self.state().space.segment_bytes(self.options.segment_bytes)
    }

    pub fn observe(&self, event: Event) {
        self.host.env.observe(event);
    }

    /// A random name for a temporary file.
    pub fn tmp_name(&self, kind: &str) -> String {
        format!("{kind}-{:016x}.tmp", self.host.env.random())
    }

    /// Poisons the store: from here on nothing is acknowledged, and it has to be reopened.
    pub fn poison(&self, cause: &Error) {
        if !std::mem::replace(&mut self.state().is_poisoned, true) {
            self.observe(Event::Poisoned);
            self.notify_watcher(cause);
        }
    }

    /// Passes on the result of work that an acknowledgement depends on: an error poisons the store.
    pub fn or_poison<T>(&self, result: Result<T>) -> Result<T> {
        result.inspect_err(|e| self.poison(e))
    }

    /// Like [`Shared::poison`], for a job that is dropped. It notifies the watcher, but emits no
    /// event: a caller that drops a job is usually shutting down.
    pub fn poison_unobserved(&self) {
        if !std::mem::replace(&mut self.state().is_poisoned, true) {
            self.notify_watcher(&Error::Poisoned);
        }
    }

    fn notify_watcher(&self, cause: &Error) {
        let watcher = lock(&self.watcher).clone();
        if let Some(watcher) = watcher.and_then(|watcher| watcher.upgrade()) {
            watcher.poisoned(cause);
        }
    }

    /// Handles the result of work that no acknowledgement depends on. An error becomes
    /// `Step::Stalled`, which means "retry later". It is returned only if the store is poisoned.
    pub fn or_stall(&self, result: Result<()>) -> Result<Step> {
        match result {
            Ok(()) => Ok(Step::Ran),
            Err(error) if self.state().is_poisoned => Err(error),
            Err(error) => {
                let why = error.to_string();
                self.observe(Event::PutOff { why });
                Ok(Step::Stalled)
            }
        }
    }
}

/// Implemented in `threads`, to fail the callers that wait for the disk when the store is poisoned.
pub(crate) trait Watcher: Send + Sync {
    /// Nothing more becomes durable. Called without any lock of the store held.
    fn poisoned(&self, cause: &Error);
}
