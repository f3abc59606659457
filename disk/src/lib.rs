// The example in the README uses `std_fs` and `Explore`.
#![cfg_attr(all(unix, feature = "explore"), doc = include_str!("../README.md"))]
//!
//! # What is here
//!
//! - [`Explore`] cuts the power at each file operation of a store, and reopens the store on the disk
//!   states that may result. The store uses [`fs::Fs`], or [`std_fs`] in place of `std::fs`.
//! - [`disk::SimFs`] is the simulated disk, for tests that choose their own crashes and faults.
//! - [`explain`] finds out which sync is missing in a [`recording`] of a store or program.
//!
//! The other modules serve the simulators and recorders that are built on this disk. Those that
//! need only the disk can turn off the default feature `explore`, which is half of this crate.
// Without the searches, the parts of the disk that only they call are unused.
#![cfg_attr(not(feature = "explore"), allow(dead_code, unused_imports))]

mod choices;
mod data_file;
pub mod diagnostic;
pub mod disk;
#[cfg(feature = "explore")]
pub mod explain;
#[cfg(feature = "explore")]
pub mod explore;
pub mod health;
pub mod interposer;
pub mod lines;
#[cfg(feature = "explore")]
pub mod litmus;
pub mod numbers;
pub mod panics;
pub mod parallel;
pub mod real_io;
pub mod recording;
pub mod rng;
pub mod shard;
#[cfg(unix)]
pub mod std_fs;

/// What the other crates of this workspace need. It is outside of the promise of compatibility.
#[doc(hidden)]
pub mod __private {
    /// The space that the disk's files take.
    pub fn allocated_bytes(disk: &crate::disk::SimFs) -> u64 {
        disk.allocated_bytes()
    }

    /// The last names of the deleted files that take space because they are still open.
    pub fn deleted_open_files(disk: &crate::disk::SimFs) -> Vec<String> {
        disk.deleted_open_files()
    }

    /// The size of all versions of sectors that the disk keeps until their sync.
    pub fn unsynced_bytes(disk: &crate::disk::SimFs) -> u64 {
        disk.unsynced_bytes()
    }

    pub use crate::diagnostic::{Emphasis, Topic, render_all, safe_line};
    pub use crate::disk::{
        AgeLimits, Callers, Effect, FLUSH_EVERY_US, FateRow, SyncTarget, cached_len,
        date_operations, entries_at, expire_changes, has_failed_operation, lose_errors_on_close,
        next_number, pages_of_failed_syncs, persist_entry, power_cut_with_rows, write_buffered,
    };
    #[cfg(feature = "explore")]
    pub use crate::explain::Fixes;
    pub use crate::health::{Ailment, HealthRecord};
    pub use crate::interposer::{INTERPOSER, begin_run, take_escape};
    pub use crate::parallel::{ThreadRefused, spawn_workers};
    pub use crate::real_io::without_real_changes;
}

/// The filesystem that a store is written against.
pub use afterimage_fs as fs;
pub use disk::Profile;
#[cfg(feature = "explore")]
pub use explore::{Acks, Explore, Inconsistent};
