#![doc = include_str!("../README.md")]
#![cfg(all(target_os = "linux", target_arch = "x86_64"))]
#![allow(clippy::disallowed_methods)] // Real programs, real files.
#![deny(clippy::undocumented_unsafe_blocks)]

mod boot;
mod breakpoints;
mod call_sites;
mod core_file;
mod cpu;
mod data_dir;
mod harshness;
mod identity;
mod interface;
mod kernel;
mod machine;
mod memory;
mod objects;
mod sandbox;
mod tracee;
mod tracer_thread;
mod vdso;

pub use interface::{
    ASSERTIONS_PATH, Activity, Conditions, Container, Core, Event, GuestError, Layer, LayerEntry,
    LayerLosses, Program, Setup, Site, Stream,
};
pub use machine::Machine;
pub use objects::{ObjectId, Packet, PacketKind};
