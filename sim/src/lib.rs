#![doc = include_str!("../README.md")]

// The tests of the engine's simulator include `check/testing.rs` too. The crate's real name would
// link the library beside its own tests, and both define `clock_gettime`.
#[cfg(test)]
extern crate self as simulator;

// The stages of a run. Each imports only those above it: see `tests/structure.rs`.
mod model;

pub mod generate;

pub mod check;

pub mod execute;

pub mod explain;

pub mod shrink;

pub mod search;

pub mod campaign;

#[cfg(unix)]
pub use afterimage_disk::std_fs;
pub use afterimage_disk::{disk, fs, rng};
use afterimage_disk::{numbers, panics};
pub use afterimage_history as linear;

pub use self::campaign::{Campaign, Campaigned, Failure};
pub use self::generate::Fault;
pub use self::model::member::{Input, Member, Out, Start};
pub use self::model::{
    fault_model, kv, member, mutants, plan, protocol, report, run, trace, user_files, verdict,
    walkthrough,
};
