#![doc = include_str!("../README.md")]
#![cfg(target_os = "linux")]
#![allow(clippy::disallowed_methods)] // Real programs, real files.

mod call;
mod caller;
pub mod changes;
pub mod filter;
pub mod seccomp;
pub mod sys;
mod watch;

pub use call::{Call, HERE, NO_FOLLOW, in_modern_form};
pub use caller::{Caller, Map, parse_map};
pub use watch::{Watcher, serve_call};
