//! Runs small programs in simulated machines.
#![cfg(all(target_os = "linux", target_arch = "x86_64"))]
#![allow(clippy::disallowed_methods)] // Real programs, real files.

mod aio;
mod clocks;
mod descriptors;
mod faults;
mod file_calls;
mod files;
mod isolation;
mod passing;
mod processes;
mod scheduling;
mod stores;
mod support;
mod tcp;
mod threads;
