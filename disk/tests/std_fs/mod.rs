//! Tests that `std_fs`, the stand-in for `std::fs` on a simulated disk, behaves like the original.
//! `real` and `simulated` compile the same source files with each; the other modules are the tests.

#![allow(clippy::duplicate_mod, reason = "two files are compiled twice")]

mod explored;
mod real;
mod same_as_std;
mod scope;
mod simulated;
