//! The arguments of `afterimage test`, `record`, `kill` and `explore`, which crash-test a user's
//! program. `explore` also takes the built-in workloads for the engine's store. The doc comments of
//! fields are the texts of `--help`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use afterimage_disk::disk::Profile;
use afterimage_disk::shard::Shard;
use afterimage_sim::explore::Level;
use clap::Args;

use super::options::{
    JsonOption, MutantOption, duration, job_numbers, profile_names, workload_or_file,
};

#[derive(Debug, Args)]
pub struct TestArgs {
    #[command(flatten)]
    pub checks: CrashCheckArgs,
    #[command(flatten)]
    pub search: SearchArgs,
    /// Prepare the directory with this shell command. What it leaves there is durable
    #[arg(long, value_name = "CMD")]
    pub setup: Option<String>,
    /// The program and its arguments. It runs in a directory of its own. With {} in the
    /// arguments it runs here, and gets the directory's path instead
    #[arg(trailing_var_arg = true, required = true, value_name = "PROGRAM")]
    pub program: Vec<OsString>,
}

#[derive(Debug, Args)]
pub struct RecordArgs {
    /// Where the recording goes
    #[arg(short, long, value_name = "FILE")]
    pub out: PathBuf,
    /// Prepare the directory with this shell command. What it leaves there is durable
    #[arg(long, value_name = "CMD")]
    pub setup: Option<String>,
    /// The program and its arguments, as for `test`
    #[arg(trailing_var_arg = true, required = true, value_name = "PROGRAM")]
    pub program: Vec<OsString>,
}

#[derive(Debug, Args)]
pub struct KillArgs {
    /// The number of the file operation, as reports have it: it does not happen any more
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub at: u32,
    /// The program and its arguments
    #[arg(trailing_var_arg = true, required = true, value_name = "PROGRAM")]
    pub program: Vec<OsString>,
}

#[derive(Debug, Args)]
pub struct ExploreArgs {
    /// Workloads of one store, or a recorded program [default: all workloads]
    #[arg(value_name = "SCENARIO|FILE", value_parser = workload_or_file)]
    pub scenarios: Vec<String>,
    #[command(flatten)]
    pub checks: CrashCheckArgs,
    #[command(flatten)]
    pub search: SearchArgs,
    #[command(flatten)]
    pub planted: MutantOption,
    /// Where the plans of a workload's violations go
    #[arg(long, value_name = "DIR", default_value = "target/afterimage")]
    pub out: PathBuf,
}

/// What says whether the files of a program are sound after a crash.
#[derive(Debug, Args)]
pub struct CrashCheckArgs {
    /// Runs as `CMD DIR ACKS` on the files of each crash. ACKS is a file with the lines
    /// that the program had printed by then. Status 0: all is well; else its last line
    /// says what is wrong [default: the program must start again]
    #[arg(long, value_name = "CMD", conflicts_with = "server")]
    pub check: Option<String>,
    /// The same, started once: reads lines `DIR<TAB>ACKS`, answers each with `ok` or with
    /// what is wrong. A hundred times as fast
    #[arg(long, value_name = "CMD")]
    pub server: Option<String>,
    /// Accept any earlier state of the files, but no mixture of several: for programs that
    /// promise no durability
    #[arg(long)]
    pub integrity: bool,
    /// A check that takes longer has failed
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "20s")]
    pub check_limit: Duration,
    /// Set a known failure aside: what the check says has this text in it
    #[arg(long, value_name = "TEXT")]
    pub known: Vec<String>,
}

/// How far to search the crashes of a program.
#[derive(Debug, Args)]
pub struct SearchArgs {
    /// What kind of filesystem the disk has [default for a program: ext4-ordered, then what
    /// only POSIX permits; for a workload: posix-worst]
    #[arg(long, value_name = "P", value_parser = profile_names())]
    pub profile: Option<Profile>,
    /// 1: prefixes of what is pending; 2: with two exceptions; 3: and writes torn at every
    /// sector; 4: all subsets [default: 2 for a program, 3 for a workload]
    #[arg(long, value_name = "1..4")]
    pub level: Option<Level>,
    /// Crashes in a row: 2 also cuts the power in the recovery from the first [default: 1
    /// for a program, 2 for a workload]
    #[arg(long, value_name = "D", value_parser = clap::value_parser!(u32).range(1..=9))]
    pub depth: Option<u32>,
    /// Checks at a time [default: one a core]
    #[arg(long, value_name = "J", value_parser = job_numbers())]
    pub jobs: Option<usize>,
    /// Cut the power only at every N-th crash point, from the K-th on: the N searches with K from
    /// 0 to N-1 are this one, and `merge` adds up their reports
    #[arg(long, value_name = "K/N")]
    pub shard: Option<Shard>,
    /// Stop the search after this long [default: 60s for a program]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub time: Option<Duration>,
    /// Write one page that explains what was found in a program: what is lost, which sync is
    /// missing, what happened, and the files after the power cut
    #[arg(long, value_name = "FILE")]
    pub html: Option<PathBuf>,
    #[command(flatten)]
    pub json: JsonOption,
}
