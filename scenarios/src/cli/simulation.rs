//! The arguments of the simulation commands: `RunArgs` for `afterimage run`, and so on. clap prints
//! the fields' doc comments in `--help`. A *scenario* generates a plan from each seed.

use std::path::PathBuf;
use std::time::Duration;

use afterimage_disk::disk::Profile;
use afterimage_disk::explain::Crash;
use afterimage_disk::shard::Shard;
use afterimage_sim::mutants::MutantInfo;
use clap::Args;

use super::options::{
    JsonOption, MutantOption, duration, job_numbers, known_bugs, mutant_names, profile_names,
    runnable_names, scenario_names,
};
use crate::seed::{Seed, SeedOrFile};

#[derive(Debug, Args)]
pub struct RunArgs {
    /// Run these scenarios, separated by commas: `list scenarios` has their names [default: raft-3,
    /// raft-5, membership-5, swarm and store]
    #[arg(long, value_name = "NAME", value_parser = runnable_names(), hide_possible_values = true,
          value_delimiter = ',')]
    pub scenario: Vec<String>,
    /// Seeds of each scenario [default: 300, or without limit if --time is given]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub seeds: Option<u64>,
    /// The first seed: a number, or any string to be hashed
    #[arg(long, value_name = "S", default_value = "1")]
    pub first_seed: Seed,
    /// Start no seed after this long: 90s, 5m, 1h30m
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub time: Option<Duration>,
    /// Seeds at a time [default: one a core]
    #[arg(long, value_name = "J", value_parser = job_numbers())]
    pub jobs: Option<usize>,
    /// Disks of this filesystem [default: posix-worst]
    #[arg(long, value_name = "P", value_parser = profile_names())]
    pub profile: Option<Profile>,
    #[command(flatten)]
    pub planted: MutantOption,
    /// Let any number of disks go bad, and ask for safety alone
    #[arg(long)]
    pub unbounded: bool,
    /// Go on after a failure
    #[arg(long)]
    pub keep_going: bool,
    /// Leave the plans of failing seeds as they are
    #[arg(long)]
    pub no_shrink: bool,
    /// Run each seed again in a fresh process and compare the digests
    #[arg(long)]
    pub twice: bool,
    /// Also print how often each fault and each rare situation came up
    #[arg(long)]
    pub stats: bool,
    /// Run only every N-th seed, from the K-th on: the N campaigns with K from 0 to N-1 are
    /// this one, and `merge` adds up their reports
    #[arg(long, value_name = "K/N")]
    pub shard: Option<Shard>,
    /// Where the plans of failing seeds go
    #[arg(long, value_name = "DIR", default_value = "target/afterimage")]
    pub out: PathBuf,
    #[command(flatten)]
    pub json: JsonOption,
    /// Write a report in JUnit's XML (`-`: to standard output)
    #[arg(long, value_name = "FILE")]
    pub junit: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct ReplayArgs {
    /// A file if it has a `/` or a `.` in it, else a number, else a string to be hashed
    pub seed_or_file: SeedOrFile,
    /// Of a recorded program: this crash, as a report names it
    #[arg(long, value_name = "ID", requires = "into", conflicts_with_all = [
        "scenario", "profile", "mutant", "trace", "html", "events", "perfetto", "history", "json"])]
    pub crash: Option<Crash>,
    /// Where the files go that the crash leaves: a new directory
    #[arg(long, value_name = "DIR", requires = "crash")]
    pub into: Option<PathBuf>,
    /// The scenario of a seed [default: raft-3]; a file names its own
    #[arg(long, value_name = "NAME", value_parser = runnable_names(), hide_possible_values = true)]
    pub scenario: Option<String>,
    /// On disks of this filesystem [default: the file's, else posix-worst]
    #[arg(long, value_name = "P", value_parser = profile_names())]
    pub profile: Option<Profile>,
    #[command(flatten)]
    pub planted: MutantOption,
    /// Print what happened, event by event
    #[arg(long)]
    pub trace: bool,
    /// Write one page that explains the run: its story, a diagram, logs, disks, all events
    #[arg(long, value_name = "FILE")]
    pub html: Option<PathBuf>,
    /// Write all events as JSON lines, the run first
    #[arg(long, value_name = "FILE")]
    pub events: Option<PathBuf>,
    /// Write all events as a trace for ui.perfetto.dev
    #[arg(long, value_name = "FILE")]
    pub perfetto: Option<PathBuf>,
    /// Write what the clients saw, as JSON lines for `check --model kv`
    #[arg(long, value_name = "FILE")]
    pub history: Option<PathBuf>,
    #[command(flatten)]
    pub json: JsonOption,
}

#[derive(Debug, Args)]
pub struct ShrinkArgs {
    /// A file if it has a `/` or a `.` in it, else a number, else a string to be hashed
    pub seed_or_file: SeedOrFile,
    /// The scenario of a seed [default: raft-3]; a file names its own
    #[arg(long, value_name = "NAME", value_parser = scenario_names(), hide_possible_values = true)]
    pub scenario: Option<String>,
    /// Plant this known bug [default: none, or what a file expects to fail]
    #[arg(long, value_name = "M", value_parser = mutant_names(), hide_possible_values = true)]
    pub mutant: Option<&'static MutantInfo>,
    /// Where the smallest plan goes [default: target/afterimage/NAME-shrunk.toml]
    #[arg(short, long, value_name = "FILE")]
    pub out: Option<PathBuf>,
    /// Candidates to try at the most
    #[arg(long, value_name = "N", default_value = "2000",
          value_parser = clap::value_parser!(u64).range(1..))]
    pub budget: u64,
    /// Candidates at a time [default: one a core]
    #[arg(long, value_name = "J", value_parser = job_numbers())]
    pub jobs: Option<usize>,
    #[command(flatten)]
    pub json: JsonOption,
}

#[derive(Debug, Args)]
pub struct KeepArgs {
    /// A seed or a file, as for `replay`; or `-`: the log of a failing campaign, from standard
    /// input
    pub seed_or_file: String,
    /// The scenario of a seed [default: raft-3]; a file names its own
    #[arg(long, value_name = "NAME", value_parser = scenario_names(), hide_possible_values = true)]
    pub scenario: Option<String>,
    /// On disks of this filesystem [default: the file's, else posix-worst]
    #[arg(long, value_name = "P", value_parser = profile_names())]
    pub profile: Option<Profile>,
    /// The bug that was planted (`list mutants` has their names)
    #[arg(long, value_name = "M", value_parser = mutant_names(), hide_possible_values = true)]
    pub mutant: Option<&'static MutantInfo>,
    /// Where regression seeds are
    #[arg(long, value_name = "DIR", default_value = "seeds")]
    pub dir: PathBuf,
    /// Candidates that shrinking may try
    #[arg(long, value_name = "N", default_value = "2000",
          value_parser = clap::value_parser!(u64).range(1..))]
    pub budget: u64,
    /// Candidates at a time [default: one a core]
    #[arg(long, value_name = "J", value_parser = job_numbers())]
    pub jobs: Option<usize>,
}

#[derive(Debug, Args)]
pub struct RegressArgs {
    /// The directory of *.toml files
    #[arg(default_value = "seeds")]
    pub dir: PathBuf,
    /// Files at a time [default: one a core]
    #[arg(long, value_name = "J", value_parser = job_numbers())]
    pub jobs: Option<usize>,
    #[command(flatten)]
    pub json: JsonOption,
}

#[derive(Debug, Args)]
pub struct MutantsArgs {
    /// Only this bug (`list mutants` has their names)
    #[arg(long, value_name = "NAME", value_parser = known_bugs(), hide_possible_values = true)]
    pub only: Vec<String>,
    /// Seeds until a bug counts as survived [default: 2000, for a rare bug more]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub seeds: Option<u64>,
    /// What kind of filesystem the disks have [default: posix-worst]
    #[arg(long, value_name = "P", value_parser = profile_names())]
    pub profile: Option<Profile>,
    /// Seeds at a time [default: one a core]
    #[arg(long, value_name = "J", value_parser = job_numbers())]
    pub jobs: Option<usize>,
    #[command(flatten)]
    pub json: JsonOption,
}

// Internal: `run --twice` starts `afterimage again` to repeat one seed in a fresh process.
#[derive(Debug, Args)]
pub struct AgainArgs {
    #[arg(long, value_parser = scenario_names())]
    pub scenario: String,
    #[arg(long)]
    pub seed: u64,
    #[arg(long, value_parser = profile_names())]
    pub profile: Option<Profile>,
    #[arg(long, value_parser = mutant_names(), hide_possible_values = true)]
    pub mutant: Option<&'static MutantInfo>,
    #[arg(long)]
    pub unbounded: bool,
    #[arg(long)]
    pub trace: bool,
}
