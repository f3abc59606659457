//! The engine with its real threads and files, as a program for `afterimage test` to crash-test.
//!
//! - `case-engine run MODE COUNT` carries out the next COUNT steps of `model.rs` in ./log, and
//!   prints each step's number once it is durable.
//! - `case-engine check MODE` reads lines `DIR<TAB>ACKS`: the files after a crash, and a file with
//!   the output of `run` until then. It checks the store's contents, and that it still takes
//!   writes.
//! - `case-engine open MODE` does the same without the writes.
//!
//! MODE is `direct` (`OsFs`) or `buffered` (`OsBuffered`).

mod check;
mod model;
mod run;

use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

use afterimage_engine::Host;
use afterimage_engine::fs::{Fs, OsBuffered, OsFs};
use afterimage_engine::store::{Options, Report, Store};
use afterimage_engine::threads::SystemEnv;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// Small segments and chunks, so that a short run has several of each.
const OPTIONS: fn() -> Options = || Options {
    segment_bytes: 32 << 10,
    chunk_bytes: 4 << 10,
    commit_hint_every: 5,
    trailing_entries: 2,
    ..Options::default()
};

fn open(mode: &str, dir: &Path) -> Result<(Store, Report)> {
    let fs: Arc<dyn Fs> = match mode {
        "direct" => Arc::new(OsFs),
        "buffered" => Arc::new(OsBuffered),
        _ => return Err(format!("no such mode: {mode}").into()),
    };
    let env = Arc::new(SystemEnv::unobserved()?);
    Ok(Store::open(Host { fs, env }, dir, OPTIONS()).run()?)
}

fn main() -> Result<ExitCode> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["run", mode, count] => run::run(mode, count.parse()?)?,
        [how @ ("check" | "open"), mode] => check::serve(mode, how == "check")?,
        _ => return Err("run MODE COUNT | check MODE | open MODE".into()),
    }
    Ok(ExitCode::SUCCESS)
}
