#![doc = include_str!("../README.md")]

// The stages of a run. Each imports only those above it: see `tests/structure.rs`.
mod model;

mod generate;

#[doc(hidden)]
pub mod check;

mod execute;

mod explain;

#[doc(hidden)]
pub mod shrink;

mod search;

mod campaign;

mod compat;

#[doc(hidden)]
pub mod __private;

#[cfg(unix)]
pub use afterimage_disk::std_fs;
pub use afterimage_disk::{disk, fs, rng};
use afterimage_disk::{numbers, panics, recording};

#[doc(hidden)]
pub use afterimage_history as linear;
pub use campaign::{Campaign, Campaigned, Failure};
#[doc(hidden)]
#[allow(deprecated)]
pub use compat::deprecated::litmus;
#[doc(hidden)]
pub use compat::modules::{run, runner, walkthrough, world};
#[doc(hidden)]
pub use execute::{driver, explore, single};
pub use generate::Fault;
#[doc(hidden)]
pub use model::report;
pub use model::{fault_model, kv, member, mutants, plan, trace, verdict};
