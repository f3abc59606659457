#![doc = include_str!("../README.md")]

// The stages of a run. Each imports only those above it: see `tests/structure.rs`.
mod model;

pub mod generate;

pub mod check;

pub mod execute;

pub mod explain;

pub mod shrink;

pub mod search;

pub mod campaign;

#[doc(hidden)]
pub mod __private;
#[doc(hidden)]
pub mod runner {
    pub use crate::explain::page;
}

#[cfg(unix)]
pub use afterimage_disk::std_fs;
pub use afterimage_disk::{disk, fs, rng};
use afterimage_disk::{numbers, panics, recording};
pub use afterimage_history as linear;

pub use self::campaign::{Campaign, Campaigned, Failure};
pub use self::generate::Fault;
pub use self::model::member::{Input, Member, Out, Start};
pub mod run {
    pub use crate::campaign::scenario::is_known;
    pub use crate::model::run::*;
}
pub use self::model::{
    fault_model, kv, member, mutants, plan, protocol, report, trace, user_files, verdict,
    walkthrough,
};
