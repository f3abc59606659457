//! The arguments of the simulation commands: `RunArgs` for `afterimage run`, and so on. clap prints
//! the fields' doc comments in `--help`. A *scenario* generates a plan from each seed.

use std::path::PathBuf;
use std::time::Duration;

use afterimage_disk::disk::Profile;
use afterimage_disk::explain::CrashSpec;
use afterimage_disk::shard::Shard;
use afterimage_sim::mutants::MutantInfo;
use clap::{ArgGroup, Args};

use super::options::{
    JsonOption, JunitOption, MutantOption, duration, job_numbers, known_bugs, mutant_names,
    profile_names, runnable_names, scenario_names,
};
use super::{ClusterOption, Seed, SeedOrFile, TrustOption};

#[derive(Debug, Args)]
pub struct RunArgs {
    /// The command line has no argument at all.
    #[arg(skip)]
    pub is_bare: bool,
    /// Scenarios to run, separated by commas (see `list scenarios`) [default: raft-3, raft-5,
    /// membership-5, swarm, serving, repair and store; without --seeds also search and member-store]
    #[arg(long, value_name = "NAME", value_parser = runnable_names(), hide_possible_values = true,
          value_delimiter = ',')]
    pub scenario: Vec<String>,
    /// Number of seeds per scenario [default: 300 of each that is named, 5000 of a search alone, or
    /// unlimited with --time]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub seeds: Option<u64>,
    /// Run the whole default campaign, also with --seeds or --corpus. --seeds then counts its rounds,
    /// in which the search and the short scenarios have many seeds
    #[arg(long, conflicts_with = "scenario")]
    pub full: bool,
    /// First seed: a number, or any other string, which is hashed
    #[arg(long, value_name = "S", default_value = "1")]
    pub first_seed: Seed,
    /// Stop starting new seeds after this time, such as 90s, 5m or 1h30m
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub time: Option<Duration>,
    /// Number of seeds to run in parallel [default: one per core]
    #[arg(long, value_name = "J", value_parser = job_numbers())]
    pub jobs: Option<usize>,
    /// Filesystem to simulate; ext4 means ext4-ordered [default: posix-worst]
    #[arg(long, value_name = "P", value_parser = profile_names())]
    pub profile: Option<Profile>,
    #[command(flatten)]
    pub planted: MutantOption,
    /// Allow faults to corrupt any number of disks, and check safety but not liveness
    #[arg(long)]
    pub unbounded: bool,
    /// Continue after a failure
    #[arg(long)]
    pub keep_going: bool,
    /// Do not shrink failures
    #[arg(long)]
    pub no_shrink: bool,
    /// Check determinism: rerun each seed in a new process and compare the digests
    #[arg(long)]
    pub twice: bool,
    /// Also print how often each fault took effect and each coverage point was reached
    #[arg(long)]
    pub stats: bool,
    /// Run shard K of N, counted from 0; combine the reports with `merge`
    #[arg(long, value_name = "K/N")]
    pub shard: Option<Shard>,
    /// Give the search the plans in this directory, and leave its best plans there. Without --full
    /// or --scenario, only the search runs
    #[arg(long, value_name = "DIR")]
    pub corpus: Option<PathBuf>,
    /// Directory for the seed files and HTML reports of failures
    #[arg(short, long, value_name = "DIR", default_value = "target/afterimage")]
    pub out: PathBuf,
    #[command(flatten)]
    pub json: JsonOption,
    #[command(flatten)]
    pub junit: JunitOption,
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("destination").args(["into", "out"])))]
pub struct ReplayArgs {
    /// A file (if it exists, or contains `/` or `.`), or a seed: a number, or a string to hash
    pub seed_or_file: SeedOrFile,
    /// The ID of the crash to write out, as printed in the report
    #[arg(long, value_name = "ID", requires = "destination", conflicts_with_all = [
        "scenario", "profile", "mutant", "trace", "html", "events", "perfetto", "history", "json", "cluster"])]
    pub crash: Option<CrashSpec>,
    /// New directory for the files that the crash leaves, or for those of each node of a cluster
    /// of programs at its failure or at --until. Can't be combined with --cores
    #[arg(long, value_name = "DIR", conflicts_with_all = [
        "trace", "html", "events", "perfetto", "history", "json"])]
    pub into: Option<PathBuf>,
    /// Stop a cluster of programs at this simulated time, as the reports print it: 362.120ms, 5s
    #[arg(id = "until", long = "until", value_name = "TIME", value_parser = simulated_us, conflicts_with = "crash")]
    pub until_us: Option<u64>,
    /// New directory for core files of a cluster's nodes: at a crash, and at the end or at --until
    #[arg(long, value_name = "DIR", conflicts_with_all = ["crash", "into"])]
    pub cores: Option<PathBuf>,
    /// Directory for the seed file of a failing seed [default: target/afterimage]. With --crash,
    /// the same as --into
    #[arg(short, long, value_name = "DIR")]
    pub out: Option<PathBuf>,
    /// The directories that are disks of their own [default: the recording's]
    #[arg(long = "disk", value_name = "DIR", requires = "crash")]
    pub disks: Vec<PathBuf>,
    #[command(flatten)]
    pub limits: super::LimitArgs,
    /// Scenario of the seed; a file specifies its own [default: raft-3]
    #[arg(long, value_name = "NAME", value_parser = runnable_names(), hide_possible_values = true)]
    pub scenario: Option<String>,
    #[command(flatten)]
    pub cluster: ClusterOption,
    /// Filesystem to simulate; ext4 means ext4-ordered [default: the file's, or posix-worst; for a
    /// seed with --cluster, ext4-ordered]
    #[arg(long, value_name = "P", value_parser = profile_names())]
    pub profile: Option<Profile>,
    #[command(flatten)]
    pub planted: MutantOption,
    /// Print the trace of all events
    #[arg(long)]
    pub trace: bool,
    /// Write an HTML report: explanation, timeline, logs, disks and all events
    #[arg(long, value_name = "FILE")]
    pub html: Option<PathBuf>,
    /// Write all events as JSON lines, after one line that describes the run
    #[arg(long, value_name = "FILE")]
    pub events: Option<PathBuf>,
    /// Write all events as a trace for ui.perfetto.dev
    #[arg(long, value_name = "FILE")]
    pub perfetto: Option<PathBuf>,
    /// Write the client history as JSON lines, for `check`; the engine's model is kv
    #[arg(long, value_name = "FILE")]
    pub history: Option<PathBuf>,
    #[command(flatten)]
    pub json: JsonOption,
}

fn simulated_us(text: &str) -> Result<u64, String> {
    let time = humantime::parse_duration(text)
        .map_err(|_| "give a time with its unit, such as 362.120ms or 5s")?;
    u64::try_from(time.as_micros()).map_err(|_| "no run is that long".to_owned())
}

#[derive(Debug, Args)]
pub struct ShrinkArgs {
    /// A file (if it exists, or contains `/` or `.`), or a seed: a number, or a string to hash
    pub seed_or_file: SeedOrFile,
    /// Scenario of the seed; a file specifies its own [default: raft-3]
    #[arg(long, value_name = "NAME", value_parser = scenario_names(), hide_possible_values = true)]
    pub scenario: Option<String>,
    #[command(flatten)]
    pub cluster: ClusterOption,
    /// Filesystem to simulate; ext4 means ext4-ordered [default: the file's, or posix-worst; for a
    /// seed with --cluster, ext4-ordered]
    #[arg(long, value_name = "P", value_parser = profile_names())]
    pub profile: Option<Profile>,
    /// Enable this seeded bug [default: none, or the one with which the file expects a failure]
    #[arg(long, value_name = "M", value_parser = mutant_names(), hide_possible_values = true)]
    pub mutant: Option<&'static MutantInfo>,
    /// File or directory for the shrunk plan [default: target/afterimage/NAME-shrunk.toml]
    #[arg(short, long, value_name = "FILE|DIR/")]
    pub out: Option<PathBuf>,
    /// Maximum number of candidate plans to try [default: 2000, or 100 for real programs]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub budget: Option<u64>,
    /// Number of candidate plans to run in parallel [default: one per core]
    #[arg(long, value_name = "J", value_parser = job_numbers())]
    pub jobs: Option<usize>,
    #[command(flatten)]
    pub json: JsonOption,
}

#[derive(Debug, Args)]
pub struct KeepArgs {
    /// A seed or a file, as for `replay`; or `-` to read the output of a failed campaign from
    /// standard input
    pub seed_or_file: String,
    /// Scenario of the seed; a file specifies its own [default: raft-3]
    #[arg(long, value_name = "NAME", value_parser = scenario_names(), hide_possible_values = true)]
    pub scenario: Option<String>,
    #[command(flatten)]
    pub cluster: ClusterOption,
    /// Filesystem to simulate; ext4 means ext4-ordered [default: the file's, or posix-worst; for a
    /// seed with --cluster, ext4-ordered]
    #[arg(long, value_name = "P", value_parser = profile_names())]
    pub profile: Option<Profile>,
    /// Enable this seeded bug (see `list mutants`)
    #[arg(long, value_name = "M", value_parser = mutant_names(), hide_possible_values = true)]
    pub mutant: Option<&'static MutantInfo>,
    /// Directory of the regression tests
    #[arg(
        short = 'o',
        long = "out",
        visible_alias = "dir",
        value_name = "DIR",
        default_value = "seeds"
    )]
    pub dir: PathBuf,
    /// Maximum number of candidate plans to try while shrinking [default: 2000, or 100 for real programs]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub budget: Option<u64>,
    /// Number of candidate plans to run in parallel [default: one per core]
    #[arg(long, value_name = "J", value_parser = job_numbers())]
    pub jobs: Option<usize>,
    #[command(flatten)]
    pub json: JsonOption,
}

#[derive(Debug, Args)]
pub struct RegressArgs {
    /// Directory of seed files (*.toml) and plans (*.plan), or one such file
    #[arg(default_value = "seeds")]
    pub dir: PathBuf,
    #[command(flatten)]
    pub trust: TrustOption,
    /// Number of files to run in parallel [default: one per core]
    #[arg(long, value_name = "J", value_parser = job_numbers())]
    pub jobs: Option<usize>,
    #[command(flatten)]
    pub json: JsonOption,
    #[command(flatten)]
    pub junit: JunitOption,
}

#[derive(Debug, Args)]
pub struct RenewArgs {
    /// Seed files in which a seeded bug no longer gives the expected failure, or directories of them
    #[arg(value_name = "FILE", required = true)]
    pub files: Vec<PathBuf>,
    #[command(flatten)]
    pub trust: TrustOption,
    /// Maximum number of plans to try for each file [default: 5000, or 100 for real programs]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub budget: Option<u64>,
    /// Number of plans to run in parallel [default: one per core]
    #[arg(long, value_name = "J", value_parser = job_numbers())]
    pub jobs: Option<usize>,
    #[command(flatten)]
    pub json: JsonOption,
}

#[derive(Debug, Args)]
pub struct MutantsArgs {
    /// Test only this seeded bug; can be repeated (see `list mutants`)
    #[arg(long, value_name = "NAME", value_parser = known_bugs(), hide_possible_values = true,
          visible_alias = "mutant")]
    pub only: Vec<String>,
    /// Number of seeds after which a bug has survived [default: 2000, more for rare bugs]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub seeds: Option<u64>,
    /// First seed: a number, or any other string, which is hashed
    #[arg(long, value_name = "S", default_value = "1")]
    pub first_seed: Seed,
    /// Filesystem to simulate; ext4 means ext4-ordered [default: posix-worst]
    #[arg(long, value_name = "P", value_parser = profile_names())]
    pub profile: Option<Profile>,
    /// Number of seeds to run in parallel [default: one per core]
    #[arg(long, value_name = "J", value_parser = job_numbers())]
    pub jobs: Option<usize>,
    #[command(flatten)]
    pub json: JsonOption,
    #[command(flatten)]
    pub junit: JunitOption,
}

// Internal: `run --twice` starts `afterimage again` to repeat one seed in a fresh process.
#[derive(Debug, Args)]
pub struct AgainArgs {
    #[arg(long, value_parser = scenario_names(), required_unless_present = "cluster")]
    pub scenario: Option<String>,
    #[arg(long)]
    pub cluster: Option<PathBuf>,
    #[arg(long)]
    pub seed: u64,
    #[arg(long, value_parser = profile_names())]
    pub profile: Option<Profile>,
    #[arg(long, value_parser = mutant_names(), hide_possible_values = true)]
    pub mutant: Option<&'static MutantInfo>,
    #[arg(long)]
    pub unbounded: bool,
    #[arg(long)]
    pub plan: Option<SeedOrFile>,
    #[arg(long)]
    pub trace: bool,
}
