//! The tests that run many searches, record large files, compile a check or start a browser. They
//! would take `cargo test` past its two minutes: run `cargo test --test exhaustive`.
#![allow(clippy::disallowed_methods)] // Real programs, real files.

#[allow(dead_code)] // The other test program uses the rest.
#[path = "../shell/mod.rs"]
mod commands;
mod faults;
mod isolation;
#[allow(dead_code)] // The other test program uses the rest.
#[path = "../machine.rs"]
mod machine;
mod memory;
mod old_or_new;
mod page;
mod servers;
#[path = "../programs/shell.rs"]
mod shell;

use shell::Shell;
