//! Tests of the recorder. They do file operations in a recorded directory, and check the recording.
#![allow(clippy::disallowed_methods)] // These tests use real files.

mod asynchronous;
mod fidelity;
mod hook;
mod operations;
mod programs;
mod real_directory;
mod signals;
pub mod support;
mod traced;
