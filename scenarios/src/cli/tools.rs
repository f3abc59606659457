//! The arguments of `merge`, `check`, `litmus`, `list`, `log`, `completions` and `man`. clap prints
//! the doc comments of fields and variants in `--help`.

use std::path::PathBuf;

use afterimage_disk::disk::Profile;
use afterimage_history::{Isolation, ModelName};
use clap::{Args, Subcommand, ValueEnum};

use super::options::{JsonOption, JunitOption, profile_names};

#[derive(Debug, Args)]
pub struct MergeArgs {
    /// Reports written by `run`, `cluster`, `explore` or `test` with `--shard K/N --json FILE`, one per shard
    #[arg(required = true, value_name = "FILE")]
    pub files: Vec<PathBuf>,
    /// Exit with status 3 unless the reports show that a crash search left nothing out
    #[arg(long)]
    pub require_complete: bool,
    /// Also show what only POSIX permits, and all remarks on the search of a program
    #[arg(short, long)]
    pub verbose: bool,
    #[command(flatten)]
    pub json: JsonOption,
    #[command(flatten)]
    pub junit: JunitOption,
}

#[derive(Debug, Args)]
pub struct CheckArgs {
    /// History in JSON, in EDN or as Jepsen's text log (`-` for standard input)
    pub file: PathBuf,
    /// Data model of the operations: register, kv, set, queue, log or list-append
    #[arg(long, value_name = "M")]
    pub model: ModelName,
    /// Level that list-append is checked for: read-committed, snapshot-isolation, serializable or strict-serializable
    #[arg(long, value_name = "LEVEL")]
    pub isolation: Option<Isolation>,
    /// Take a failed cas as proof that the register held another value than the expected one
    #[arg(long)]
    pub strict_cas: bool,
    /// Value of a register before the first write, in JSON [default: null]
    #[arg(long, value_name = "VALUE", allow_negative_numbers = true)]
    pub initial: Option<String>,
    #[command(flatten)]
    pub json: JsonOption,
}

#[derive(Debug, Args)]
pub struct LitmusArgs {
    /// JSON file with the litmus tests and their observed outcomes
    pub file: PathBuf,
    /// Validate this profile [default: each filesystem's own profile, and posix-worst]
    #[arg(long, value_name = "P", value_parser = profile_names())]
    pub profile: Option<Profile>,
    #[command(flatten)]
    pub json: JsonOption,
}

#[derive(Debug, Args)]
pub struct ListArgs {
    /// Section to print [default: all]
    #[arg(ignore_case = true)]
    pub kind: Option<Kind>,
    #[command(flatten)]
    pub json: JsonOption,
}

#[derive(Debug, Subcommand)]
pub enum LogCommand {
    /// Print the hard state, the snapshot, the segments and their records
    Dump(LogArgs),
    /// Check every file and report each problem; exit with status 1 if there is one
    Verify(LogArgs),
    /// Show how the log would be repaired and what would be lost; with --yes, repair it
    Repair(LogRepairArgs),
    /// Say that a member's directory is an old copy, so that the member does not vote until it is repaired
    MarkRestored(LogMarkArgs),
}

#[derive(Debug, Args)]
pub struct LogMarkArgs {
    /// The member's directory; its server must not have run on it since the restore
    pub dir: PathBuf,
}

#[derive(Debug, Args)]
pub struct LogArgs {
    /// Log directory; it must not be open in a store
    pub dir: PathBuf,
    #[command(flatten)]
    pub json: JsonOption,
}

#[derive(Debug, Args)]
pub struct LogRepairArgs {
    #[command(flatten)]
    pub log: LogArgs,
    /// Back up the directory to DIR.before-repair, then repair it
    #[arg(long)]
    pub yes: bool,
    /// For a cluster's member: give up what no member has, so that it votes again once all of them
    /// are up. Acknowledged writes may be lost: without --yes, this shows which
    #[arg(long)]
    pub accept_loss: bool,
}

#[derive(Debug, Args)]
pub struct CompletionsArgs {
    /// Shell to generate the script for
    #[arg(ignore_case = true)]
    pub shell: clap_complete::Shell,
}

#[derive(Debug, Args)]
pub struct ManArgs {
    /// Directory for the manual pages
    pub dir: PathBuf,
}

/// The sections of `list`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Kind {
    Scenarios,
    Profiles,
    Faults,
    Rules,
    Invariants,
    Mutants,
}
