//! Compiles `calls.rs` and `store.rs` with `fs` bound to the real `std::fs`. They are also compiled
//! with the simulated `std_fs`, so that the tests can compare the two.

#![allow(clippy::disallowed_methods, reason = "std::fs is the reference")]

use std::fs;

#[path = "calls.rs"]
pub mod calls;
#[path = "store.rs"]
pub mod store;
