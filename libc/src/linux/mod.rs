//! `hooks` defines libc's functions, and `trap` catches the system calls that bypass them. Both
//! describe what they got as a `call`. `route` decides whether it is real, simulated or an `escape`.
//! `paths` and `files` carry it out with `std_fs`, which alone knows what files do. `threads` is the
//! scheduler.
//!
//! A call that passes through neither allocates nor locks, because allocators and signal handlers
//! make such calls. The exceptions are a path with a mount's name, and a node's write.
#![allow(unsafe_code)]

mod call;
mod descriptors;
mod escape;
mod files;
mod hooks;
mod links;
mod locks;
mod maps;
pub mod mount;
mod node;
mod paths;
mod record_locks;
mod route;
mod sqlite;
mod status;
mod task;
#[cfg_attr(not(target_arch = "x86_64"), path = "threads/absent.rs")]
pub mod threads;
mod trap;
#[cfg(feature = "turmoil")]
pub mod turmoil;
#[cfg_attr(not(feature = "turmoil"), path = "turns/absent.rs")]
mod turns;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Ignores poisoning: a test that failed must not take the others with it.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
