#![doc = include_str!("../README.md")]
#![cfg(target_os = "linux")]
#![allow(clippy::disallowed_methods)] // Real programs, real files.

mod call;
mod caller;
pub mod changes;
pub mod contacts;
pub mod filter;
pub mod handover;
pub mod privileges;
pub mod seccomp;
pub mod sys;
mod watch;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use call::{Call, HERE, NO_FOLLOW, in_modern_form};
pub use caller::{Caller, Map, parse_map};
pub use watch::{Watcher, serve, serve_call};

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
