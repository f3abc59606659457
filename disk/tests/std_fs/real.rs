//! Compiles the calls and the store with `std::fs`.

#![allow(clippy::disallowed_methods, reason = "this is about them")]

use std::fs;

#[path = "calls.rs"]
pub mod calls;
#[path = "store.rs"]
pub mod store;
