// The example in the README uses `std_fs`.
#![cfg_attr(unix, doc = include_str!("../README.md"))]
//!
//! # What is here
//!
//! - [`explore::Explore`] cuts the power at each file operation of a store, and reopens the store
//!   on the disk states that may result. The store uses [`fs::Fs`], or [`std_fs`] in place of
//!   `std::fs`.
//! - [`disk::SimFs`] is the simulated disk, for tests that choose their own crashes and faults.
//! - [`explain`] finds out which sync is missing in a recorded run of a store or program.

mod choices;
mod data_file;
mod diagnostic;
pub mod disk;
pub mod explain;
pub mod explore;
mod health;
mod interposer;
#[doc(hidden)]
pub mod lines;
pub mod litmus;
#[doc(hidden)]
pub mod numbers;
#[doc(hidden)]
pub mod panics;
#[doc(hidden)]
pub mod parallel;
mod real_io;
pub mod recording;
mod refusal;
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

    /// Moves back the modification time of what has this `Entry::id`, if that time is known.
    pub fn backdate(disk: &crate::disk::SimFs, id: u64, seconds: i64) {
        disk.change_attributes(id, |attributes| {
            if let Some(stat) = &mut attributes.stat {
                stat.mtime.0 = stat.mtime.0.saturating_sub(seconds);
            }
        });
    }

    pub use crate::diagnostic::{
        Diagnostic, Emphasis, EvidenceLine, PLAIN, Paint, Topic, labelled, render_all, safe_line,
    };
    pub use crate::disk::callers::Callers;
    pub use crate::disk::entries::entries_at;
    pub use crate::disk::error::has_failed_operation;
    pub use crate::disk::expiry::{AgeLimits, FLUSH_EVERY_US, date_operations, expire_changes};
    pub use crate::disk::inserted_sync::{SyncTarget, next_number};
    pub use crate::disk::lost_errors::lose_errors_on_close;
    pub use crate::disk::page_cache::{cached_len, pages_of_failed_syncs, write_buffered};
    pub use crate::disk::preexisting::persist_entry;
    pub use crate::disk::report::{Effect, FateRow, power_cut_with_rows};
    pub use crate::disk::spoil::{Spoiled, saves_only_names};
    pub use crate::disk::unverified::{
        Save, changed_paths, ignored_kind, kind_of, saves_of_each_kind,
    };
    pub use crate::explain::entries::{destination, is_within};
    pub use crate::explain::fixes::Fixes;
    pub use crate::explain::outcome::suppressed_images;
    pub use crate::explain::remedy::{Remedy, is_named_like_a_lock};
    pub use crate::explain::replacement::abandoned_rewrite;
    pub use crate::explain::text::groups;
    pub use crate::explain::timeline::pending_before;
    pub use crate::explore::own::allows_real_io;
    pub use crate::explore::own::launcher::{
        Access, Caller, Deed, EncodedAck, Launch, Launched, Launcher, Report, SwitchPoint,
        ThreadReport, Timers, Tracing,
    };
    pub use crate::explore::own::saved::SavedResult;
    pub use crate::explore::own::schedule::{Schedule, Switch};
    pub use crate::explore::own::schedules::{ScheduleOptions, explore_schedules, forwarding_acks};
    pub use crate::explore::own::store::StopKind;
    pub use crate::health::{Ailment, HealthRecord};
    pub use crate::interposer::{
        INTERPOSER, Interposer, begin_run, report_escape, take_escape, write_back_maps,
    };
    #[cfg(all(
        target_os = "linux",
        any(target_arch = "x86_64", target_arch = "aarch64")
    ))]
    pub use crate::real_io::calls::{CopyGuard, Entrance};
    pub use crate::real_io::{RealIoGuard, without_real_changes};
    pub use crate::recording::logs::{appends, torn_logs};
    pub use crate::recording::names::LOCKED;
    pub use crate::recording::origin::Origin;
    pub use crate::recording::stacks::{Stacks, on_behalf_of};
    pub use crate::refusal::{ThreadRefused, spawn_workers};

    #[cfg(unix)]
    pub mod raw {
        pub use crate::std_fs::raw::*;
    }
}

/// The filesystem that a store is written against.
pub use afterimage_fs as fs;
