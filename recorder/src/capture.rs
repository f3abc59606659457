//! What the recorder's back ends have in common. A back end tells a `tree::Tree` what a program
//! does to its directory. The tree keeps the files in memory and adds each operation to its `log`,
//! which numbers them.
//!
//! Before a call takes effect, the back end passes it to `Tree::ask`. That describes it as a
//! [`FileCall`] to the [`FaultHook`], if there is one, which may fail it or kill the program.

pub mod acks;
pub mod affinity;
pub mod content;
pub mod guard;
mod hook;
pub mod log;
pub mod node;
pub mod notes;
mod space;
pub mod tree;

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::recording::{Detail, Event, Owner};

pub use hook::{CallKind, Decision, FaultHook, FileCall};
pub use space::BLOCK;

/// Gets a program's output while it runs, to show it to the user.
pub type Show = Arc<dyn Fn(&[u8]) + Send + Sync>;

/// What was done in a recorded directory.
#[derive(Debug, Clone, Default)]
pub struct Changes {
    /// Paths are relative to the directory.
    pub events: Vec<Event>,
    /// See [`Recording::details`](crate::recording::Recording::details).
    pub details: Vec<Detail>,
    /// All written bytes. Events refer to ranges of them.
    pub data: Vec<u8>,
    /// See [`Recording::owners`](crate::recording::Recording::owners).
    pub owners: BTreeMap<String, Owner>,
    /// What was refused or could not be recorded, and how often.
    pub notes: BTreeMap<String, u64>,
}

/// The owner of the files that the recorder itself creates.
pub fn owner() -> Owner {
    Owner {
        uid: rustix::process::geteuid().as_raw(),
        gid: rustix::process::getegid().as_raw(),
    }
}
