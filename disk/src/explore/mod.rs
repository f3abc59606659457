//! Tests a store against every crash: at each of its file operations, with every state of the disk
//! that a crash there may leave.
//!
//! A workload runs. Before each of its mutating file operations, a copy of the disk is kept.
//! The power of this copy is cut once for each choice of which pending effects persist (see
//! [`Level`]). The store is then opened on what is left, checked, and used further. These are file
//! operations, too, so the power is cut again in the middle of them, up to a given number of
//! crashes in a row. At each point the process is also killed, which keeps the cache. What the next
//! process recovers from the cache may be lost if the power is cut later.
//!
//! A point between two operations also covers the middle of the first one: everything that this
//! operation did is pending, so the choices include those of its middle. The middle of a sync is
//! covered by the point before it.
//!
//! Many choices leave the same files. What was checked once is not checked again, unless the store
//! had promised something else.

mod level;
mod own;
mod point;
mod search;
mod subset;

pub use level::Level;
pub use own::{Acks, Explore, Explored, Failure, Outcome};
pub use point::{End, Op, Place, Point, RecoveryRun, Trail};
pub use search::{Bounds, Counts, Found, Searched, SystemUnderTest, search};
pub(crate) use subset::choices_of;
