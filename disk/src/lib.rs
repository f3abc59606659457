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
pub mod regressions;
pub mod rng;
pub mod shard;
#[cfg(unix)]
pub mod std_fs;

/// The filesystem that a store is written against.
pub use afterimage_fs as fs;
pub use disk::Profile;
#[cfg(feature = "explore")]
pub use explore::{Acks, Explore, Inconsistent};
