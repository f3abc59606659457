//! What each thread that may hang is doing, and for how long. The core counts the ticks.

use std::fmt;
use std::sync::Mutex;

use crate::{Index, lock};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Doing {
    Apply(Index),
    Query,
    /// Any other method of the state machine.
    Call(&'static str),
    /// Reading entries or the snapshot for the state machine.
    Loading,
    /// Reading them for a peer.
    Sending,
    Upkeep,
    /// Reading a frozen state, or writing it.
    Saving,
}

impl fmt::Display for Doing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Doing::Apply(index) => write!(f, "the state machine's `apply` of entry {index}"),
            Doing::Query => f.write_str("the state machine's `query`"),
            Doing::Call(name) => write!(f, "the state machine's `{name}`"),
            Doing::Loading | Doing::Sending => f.write_str("a read of the log or the snapshot"),
            Doing::Upkeep => f.write_str("the scrub, or a write of the file `member`,"),
            Doing::Saving => f.write_str("a step of saving a snapshot"),
        }
    }
}

#[derive(Debug, Default)]
pub struct Activity(Mutex<Option<(Doing, u32)>>);

impl Activity {
    pub fn begin(&self, doing: Doing) {
        *lock(&self.0) = Some((doing, 0));
    }

    /// Says more exactly what was begun, if anything was.
    pub fn specify(&self, doing: Doing) {
        if let Some((known, _)) = &mut *lock(&self.0) {
            *known = doing;
        }
    }

    pub fn end(&self) -> Option<Doing> {
        lock(&self.0).take().map(|(doing, _)| doing)
    }

    pub async fn during<T>(&self, doing: Doing, work: impl Future<Output = T>) -> T {
        self.begin(doing);
        let value = work.await;
        self.end();
        value
    }

    pub fn tick(&self) {
        if let Some((_, ticks)) = &mut *lock(&self.0) {
            *ticks = ticks.saturating_add(1);
        }
    }

    /// What it is doing, if that has taken at least so many ticks.
    pub fn lasting(&self, ticks_min: u32) -> Option<Doing> {
        let (doing, ticks) = (*lock(&self.0))?;
        (ticks >= ticks_min).then_some(doing)
    }
}

#[derive(Debug, Default)]
pub struct Activities {
    pub machine: Activity,
    pub reads: Activity,
    pub upkeep: Activity,
    pub digest: Activity,
    pub save: Activity,
}
