//! Runs a store's threads one at a time, in an order that a seed decides.
//!
//! A simulated process is a real one, because that is the only way to end its threads and reset its
//! statics. The test (`explore`, `launcher`) starts itself again as a `template`, which forks a
//! `process` for each run. That process has no disk: `remote` sends each operation back to the test,
//! over a `channel`.
//!
//! In the process, `kernel` traps the system calls that wait, or that tell the time or a random
//! number, and `calls` and `events` simulate them. At each such call, each file call and some `atomics`,
//! the `scheduler` asks its `strategy` for the next thread, and the present one passes the `baton`. The
//! `watchdog` finds a thread that has none of those. `blocked` looks for a deadlock among the threads that
//! outlive their closure.

mod atomics;
mod baton;
mod blocked;
mod calls;
mod channel;
mod events;
mod explore;
mod holders;
mod kernel;
mod launcher;
mod panics;
mod polling;
mod process;
mod record;
mod remote;
mod scheduler;
mod strategy;
mod stuck;
mod symbols;
mod template;
mod transcript;
mod watchdog;

pub(super) use atomics::uncounted;
pub(super) use baton::{create, file_call};
pub(super) use calls::{check_path, system_call};
pub use explore::ExploreThreads;
pub(super) use process::{disk, end_with};
