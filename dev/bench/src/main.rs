//! Benchmarks the engine against plain write-and-sync loops and against other log libraries. The
//! contestants take turns within each round, so that they see the same machine load.
//!
//! `just bench --help` lists the options. `dev/bench/README.md` describes the method and the
//! workloads.

#![allow(
    clippy::disallowed_methods,
    reason = "a benchmark measures real time and files"
)]

mod failing_sync;
mod failures;
mod large;
mod log;
mod memory;
mod open;
mod ours;
mod peers;
mod purge;
mod raft_entry;
mod raw;
mod raw_direct;
mod raw_segments;
mod rounds;
mod settings;
mod snapshot;
mod sync;

#[cfg(feature = "mimalloc")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

use clap::Parser;
use log::Result;
use settings::Settings;

fn main() -> Result<()> {
    // Two workloads run this program again as a child process. Is this such a child?
    if let Some(dir) = open::child_args() {
        return open::run_child(&dir);
    }
    if let Some(task) = failures::child_args() {
        return failures::run_child(task);
    }
    let settings = Settings::parse();
    println!(
        "in {}; medians of {} interleaved rounds; ratio: to the first line, within a round",
        settings.dir.display(),
        settings.rounds
    );
    for name in &settings.only {
        match name.as_str() {
            "w1" | "w2" | "w3" => sync::run(name, &settings)?,
            "w4" | "w6" => large::run(name, &settings)?,
            "w5" => open::run(&settings)?,
            "verify" => open::verify(&settings)?,
            "w7" => purge::run(&settings)?,
            "snapshot" => snapshot::run(&settings)?,
            "failures" => failures::run(&settings)?,
            other => unreachable!("{other}: the parser knows the workloads"),
        }
    }
    Ok(())
}
