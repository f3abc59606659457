//! The benchmark's command line; clap prints the doc comments in `--help`. A *contestant* is a log
//! implementation being measured. The *bare loop*, plain file I/O, is the baseline.

use std::path::PathBuf;

use clap::Parser;

/// The engine against bare loops and against other logs, in one interleaved run.
#[derive(Parser)]
pub struct Settings {
    /// Where the logs go: on the disk to measure, since a tmpfs syncs nothing
    #[arg(long, default_value = concat!(env!("CARGO_MANIFEST_DIR"), "/../../target"))]
    pub dir: PathBuf,
    /// The workloads; dev/bench/README.md describes them
    #[arg(long, value_name = "NAMES", value_delimiter = ',', value_parser = WORKLOADS,
          default_values = &WORKLOADS[..9])]
    pub only: Vec<String>,
    /// Only contestants with one of these in their names, besides the bare loop [default: all]
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub among: Vec<String>,
    /// The figures are medians of so many rounds
    #[arg(long, value_name = "N", default_value = "21")]
    pub rounds: usize,
    /// The size of the logs that are large, in MiB
    #[arg(long, value_name = "N", default_value = "2048")]
    pub mib: u64,
}

/// All but the last are run by default.
const WORKLOADS: [&str; 10] = [
    "w1", "w2", "w3", "w4", "w5", "w6", "w7", "snapshot", "verify", "failures",
];

impl Settings {
    pub fn wants(&self, name: &str) -> bool {
        self.among.is_empty() || self.among.iter().any(|part| name.contains(&**part))
    }
}
