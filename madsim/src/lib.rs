#![doc = include_str!("../README.md")]
#![warn(missing_docs)]

#[cfg(madsim)]
pub mod fs;
#[cfg(not(madsim))]
mod real;
#[cfg(madsim)]
mod sim;

#[cfg(madsim)]
pub use afterimage_disk::disk::{CrashPoint, CrashReport, Damage, DamageKind, FaultKind, Profile};
pub use afterimage_fs::Fs;
#[cfg(not(madsim))]
pub use real::*;
#[cfg(madsim)]
pub use sim::{
    Crash, DiskConfig, DiskCopy, Error, FailedSeed, LostOperation, NodeDisk, Report, Shrunk, Stats,
    Test, blocking, compute, compute_on_disk, disk, quietly, reads, spend, step, stop_faults, test,
};

#[cfg(all(doctest, madsim))]
#[doc = include_str!("../../docs/madsim.md")]
struct Guide;
