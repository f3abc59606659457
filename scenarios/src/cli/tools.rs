//! The arguments of `merge`, `check`, `litmus`, `list`, `log`, `completions` and `man`. clap prints
//! the doc comments of fields and variants in `--help`.

use std::path::PathBuf;

use afterimage_disk::disk::Profile;
use afterimage_sim::linear;
use clap::{Args, Subcommand, ValueEnum};

use super::options::{JsonOption, profile_names};

#[derive(Debug, Args)]
pub struct MergeArgs {
    /// The reports: what `run`, `explore` or `test` wrote with `--shard K/N --json FILE`, for each K
    #[arg(required = true, value_name = "FILE")]
    pub files: Vec<PathBuf>,
    #[command(flatten)]
    pub json: JsonOption,
}

#[derive(Debug, Args)]
pub struct CheckArgs {
    /// The history: JSON lines, as docs/histories.md has them (`-`: standard input)
    pub file: PathBuf,
    /// What the operations work on: register or kv
    #[arg(long, value_name = "M")]
    pub model: linear::Model,
    #[command(flatten)]
    pub json: JsonOption,
}

#[derive(Debug, Args)]
pub struct LitmusArgs {
    /// The tests, and what was observed
    pub file: PathBuf,
    /// Against this profile [default: that of each filesystem's name, and posix-worst]
    #[arg(long, value_name = "P", value_parser = profile_names())]
    pub profile: Option<Profile>,
    #[command(flatten)]
    pub json: JsonOption,
}

#[derive(Debug, Args)]
pub struct ListArgs {
    /// Only these [default: all]
    pub kind: Option<Kind>,
    #[command(flatten)]
    pub json: JsonOption,
}

#[derive(Debug, Subcommand)]
pub enum LogCommand {
    /// Print all that is in it: hard state, snapshot, segments, records
    Dump(LogArgs),
    /// Read all of it and name each problem; 1 if there is one
    Verify(LogArgs),
    /// Say what would mend it and what would be lost; with --yes, back it up and do it
    Repair(LogRepairArgs),
}

#[derive(Debug, Args)]
pub struct LogArgs {
    /// The log directory; no store may be open in it
    pub dir: PathBuf,
    #[command(flatten)]
    pub json: JsonOption,
}

#[derive(Debug, Args)]
pub struct LogRepairArgs {
    #[command(flatten)]
    pub log: LogArgs,
    /// Copy the directory to DIR.before-repair, then do it
    #[arg(long)]
    pub yes: bool,
}

#[derive(Debug, Args)]
pub struct CompletionsArgs {
    pub shell: clap_complete::Shell,
}

#[derive(Debug, Args)]
pub struct ManArgs {
    /// Where they go
    pub dir: PathBuf,
}

/// The sections of `list`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Kind {
    Scenarios,
    Profiles,
    Invariants,
    Mutants,
}
