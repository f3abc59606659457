#![doc = include_str!("../README.md")]

mod ambient;
mod blame;
mod campaign;
pub mod check;
mod contents;
mod deprecated;
pub mod driver;
mod engine;
mod env;
pub mod explore;
pub mod kv;
pub mod linear;
pub mod member;
pub mod mutants;
pub mod plan;
mod protocol;
mod recorder;
mod recovery_probe;
pub mod report;
pub mod run;
mod run_options;
mod scenario;
pub mod shrink;
pub mod single;
pub mod trace;
pub mod verdict;
pub mod walkthrough;
mod watchdog;
pub mod world;

pub use afterimage_disk::{disk, fs, rng};
use afterimage_disk::{explain, numbers, panics, parallel, recording};
pub use campaign::{Campaign, Campaigned, Failure};
#[doc(hidden)]
#[allow(deprecated)]
pub use deprecated::litmus;
