//! The types with which an exploration describes crashes: where one comes (`Point`, `Place`), its
//! kind (`CrashKind`), and the sequence of crashes that led to a state (`Trail`).
//!
//! A *run* is one process of the system under test, from its start to its crash. After the
//! crash, the next run starts on what the disk kept.

use std::fmt;
use std::sync::Arc;

use crate::disk::{Capture, Fates, Keep, OpKind, SimFs, Unit};
use crate::rng::hash;

/// A crash point: a moment at which the power may go, or the process may die.
#[derive(Debug)]
pub struct Point<P> {
    pub place: Place,
    /// A copy of the disk at that moment, with its unsynced changes.
    pub disk: SimFs,
    /// What the system had acknowledged by then, and so must still have after the crash.
    pub promised: P,
    /// A hash of `promised`. A state that was checked with the same promises is skipped.
    pub key: u64,
}

impl<P> Point<P> {
    pub(crate) fn fork(&self) -> Self
    where
        P: Copy,
    {
        Point {
            place: self.place.clone(),
            disk: self.disk.fork(),
            ..*self
        }
    }

    /// The disk on which the next run starts.
    pub(crate) fn crashed(&self, kind: &CrashKind) -> SimFs {
        let disk = self.disk.fork();
        match kind {
            CrashKind::Cut(keep) => disk.power_cut_unreported(&Fates::Explicit(keep.clone())),
            CrashKind::Kill => disk.kill(),
        }
        disk
    }

    /// If nothing is pending, a kill of the process leaves the same as a power cut. A
    /// read-only filesystem has to be mounted again before anything can recover on it.
    pub(crate) fn has_kill(&self, pending: &[Unit]) -> bool {
        !pending.is_empty() && !self.disk.is_read_only()
    }

    /// The key of the state that a power cut leaves, from the hash of its image.
    pub(crate) fn key_after_cut(&self, image: u64) -> u64 {
        hash(&[image, self.key])
    }

    pub(crate) fn key_after_kill(&self, pending: &[Unit]) -> u64 {
        // What is pending can still be lost later, so the IDs of its operations are in the key.
        let mut parts = vec![self.disk.image_hash(), self.key];
        let op_hash = |unit: &Unit| hash(&[unit.op.boot.into(), unit.op.n.into()]);
        parts.extend(pending.iter().map(op_hash));
        // After a failed sync the same changes are pending, but no later sync writes them.
        parts.extend(self.disk.failed_syncs_hash());
        hash(&parts)
    }
}

/// Where in a run the crash comes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Place {
    /// For the engine, the first run has the steps of its workload. In later runs, step 0 opens the
    /// store and step 1 uses it. For a user's store, it stands for the run's faults: 0 is none.
    pub step: usize,
    /// The crash comes right before this mutating operation of the step, counted from 1.
    /// 0: after the last one.
    pub nth: u64,
    /// That operation, if it is known.
    pub op: Option<PointOp>,
}

/// A mutating operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PointOp {
    pub kind: OpKind,
    pub path: Arc<str>,
    pub to: Option<Arc<str>>,
}

impl Place {
    pub fn of(step: usize, nth: u64, capture: &Capture) -> Self {
        let op = PointOp {
            kind: capture.kind,
            path: capture.path.clone(),
            to: capture.to.clone(),
        };
        Place {
            step,
            nth,
            op: Some(op),
        }
    }

    /// Before the `nth` operation of a run that has no steps.
    pub fn before(nth: u64) -> Self {
        Place {
            step: 0,
            nth,
            op: None,
        }
    }

    /// After all operations. `step`: one more than the last step, or 0 if the run has no steps.
    pub fn end(step: usize) -> Self {
        Place {
            step,
            nth: 0,
            op: None,
        }
    }

    pub fn is_end(&self) -> bool {
        self.nth == 0
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.op {
            Some(op) => {
                write!(f, "before {} {}", op.kind.as_str(), op.path)?;
                op.to.iter().try_for_each(|to| write!(f, " -> {to}"))
            }
            None if self.is_end() => f.write_str("at the end"),
            None => write!(f, "before operation {}", self.nth),
        }
    }
}

/// How a run ends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CrashKind {
    /// The power is cut. These of the unsynced changes survive.
    Cut(Keep),
    /// The process dies; the cache survives.
    Kill,
}

impl fmt::Display for CrashKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CrashKind::Cut(keep) => write!(f, "power cut, keep={keep}"),
            CrashKind::Kill => f.write_str("kill"),
        }
    }
}

/// The latest crash, and those before it.
#[derive(Debug)]
pub struct Trail {
    pub place: Place,
    pub crash_kind: CrashKind,
    pub before: Option<Arc<Trail>>,
}

impl Trail {
    /// All crashes, in the order in which they came.
    pub fn crashes(&self) -> Vec<(Place, CrashKind)> {
        let mut crashes = match &self.before {
            Some(before) => before.crashes(),
            None => Vec::new(),
        };
        crashes.push((self.place.clone(), self.crash_kind.clone()));
        crashes
    }
}

/// The result of a run that began after a crash.
pub struct RecoveryRun<P, V> {
    /// The crash points of the run, in order.
    pub points: Vec<Point<P>>,
    /// The failure that the check found, if any. This is not an injected fault.
    pub violation: Option<V>,
}
