//! The tests that run a program once per I/O fault, record large files, or compile a check. They
//! would take `cargo test` past its two minutes: run `cargo test --test exhaustive`.
#![allow(clippy::disallowed_methods)] // Real programs, real files.

mod faults;
#[allow(dead_code)] // The other test program uses the rest.
#[path = "../machine.rs"]
mod machine;
mod memory;
mod servers;
#[path = "../programs/shell.rs"]
mod shell;

use shell::Shell;
