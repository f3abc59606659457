//! Tests a store against a crash at each of its file operations. Start with [`Explore`].
//!
//! A workload runs, and the disk is copied before each mutating file operation: a *crash point*. On
//! each copy the power is cut once for each choice of which unsynced changes persist (see
//! [`Level`]). The store is then reopened, checked, and used further. That has crash points too, up
//! to a given number of crashes in a row. At each point a kill of the process is also tried. It
//! keeps the page cache, so the next process may recover data that a later power cut loses.
//!
//! A crash in the middle of an operation needs no point of its own. At the next point all its
//! changes are still unsynced, so they may persist in part. A crash in the middle of a sync is
//! covered by the point before it.
//!
//! Many choices leave the same files. Such a state is checked again only if the store had
//! acknowledged different data by then.

mod own;
mod point;
mod search;

pub use crate::choices::Level;
pub use own::{
    Acks, ExcusedRuns, Explore, Explored, ExploredSchedules, Failure, Inconsistent, Outcome,
    launcher,
};
pub use point::{CrashKind, Place, Point, PointOp, RecoveryRun, Trail};
pub use search::Counts;
pub use search::{Bounds, FailedRecovery, SearchResult, SystemUnderTest, search};
