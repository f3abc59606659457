//! The commands and their arguments. Names and defaults are a contract: scripts depend on them. The
//! doc comments of arguments are the texts that `--help` shows.

pub mod manual;

use std::ffi::OsString;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use afterimage_disk::disk::Profile;
use afterimage_disk::explain::Crash;
use afterimage_disk::shard::Shard;
use afterimage_sim::explore::{self, Level};
use afterimage_sim::linear;
use afterimage_sim::mutants::{self, MutantInfo};
use afterimage_sim::run::{SCENARIOS, is_known};
use clap::builder::{PossibleValuesParser, RangedU64ValueParser};
use clap::error::ErrorKind;
use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::error;
use crate::files;
use crate::list::Kind;
use crate::openraft;
use crate::seed::{Seed, SeedOrFile};
use crate::status::Status;

/// Seeds of each scenario in a campaign: well under a minute on two cores.
pub const SEEDS_DEFAULT: u64 = 300;

/// Finds the bugs that lose data, before the power cut does.
///
/// `test -- PROGRAM` is for any program. Without a command it runs a campaign of simulated
/// clusters: `run` with its defaults.
#[derive(Debug, Parser)]
#[command(name = "afterimage", version, args_conflicts_with_subcommands = true)]
pub struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    run: RunArgs,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Any program: record what it does to its files, cut its power everywhere, and
    /// name the missing sync
    Test(TestArgs),
    /// Only record a program
    Record(RecordArgs),
    /// Run a program in this directory, without any recording, and kill it at its N-th
    /// file operation
    Kill(KillArgs),
    /// Run many seeds and judge each
    Run(RunArgs),
    /// Add up the JSON reports of the shards of a campaign or a search
    Merge(MergeArgs),
    /// One run again, with its trace; or the files of a program after one crash
    Replay(ReplayArgs),
    /// Every crash point of a workload or of a recorded program, with every state that a
    /// crash may leave
    Explore(ExploreArgs),
    /// Find the smallest plan that breaks the same invariant
    Shrink(ShrinkArgs),
    /// Make a failure a regression seed: shrunk, with what it must come to
    Keep(KeepArgs),
    /// Run every file of a directory of regression seeds, and compare
    Regress(RegressArgs),
    /// Plant each known bug in turn and count the seeds until it is caught
    Mutants(MutantsArgs),
    /// Is a client history linearizable?
    Check(CheckArgs),
    /// Hold the profiles of the disk against what real filesystems left
    Litmus(LitmusArgs),
    /// Name the scenarios, profiles, invariants and planted bugs
    List(ListArgs),
    /// Look into a real log directory, check it, or mend it
    #[command(subcommand)]
    Log(LogCommand),
    /// Print what a shell needs to complete this command's words
    Completions(CompletionsArgs),
    /// Write manual pages, one for each command
    Man(ManArgs),
    /// One run for the `--twice` of another process
    #[command(hide = true)]
    Again(AgainArgs),
}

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
    #[arg(long, value_name = "DURATION", value_parser = time, default_value = "20s")]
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
    pub profile: Option<String>,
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
    #[arg(long, value_name = "DURATION", value_parser = time)]
    pub time: Option<Duration>,
    /// Write one page that explains what was found in a program: what is lost, which sync is
    /// missing, what happened, and the files after the power cut
    #[arg(long, value_name = "FILE")]
    pub html: Option<PathBuf>,
    /// Write a report in JSON (`-`: to standard output)
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
}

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
    #[arg(long, value_name = "DURATION", value_parser = time)]
    pub time: Option<Duration>,
    /// Seeds at a time [default: one a core]
    #[arg(long, value_name = "J", value_parser = job_numbers())]
    pub jobs: Option<usize>,
    /// Disks of this filesystem [default: posix-worst]
    #[arg(long, value_name = "P", value_parser = profile_names())]
    pub profile: Option<String>,
    /// Plant this known bug (`list mutants` has their names)
    #[arg(long, value_name = "M", value_parser = mutant_names(), hide_possible_values = true)]
    pub mutant: Option<String>,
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
    /// Write a report in JSON (`-`: to standard output)
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
    /// Write a report in JUnit's XML (`-`: to standard output)
    #[arg(long, value_name = "FILE")]
    pub junit: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct ReplayArgs {
    /// A file if it has a `/` or a `.` in it, else a number, else a string to be hashed
    pub seed_or_file: SeedOrFile,
    /// Of a recorded program: this crash, as a report names it
    #[arg(long, value_name = "ID", requires = "into")]
    pub crash: Option<Crash>,
    /// Where the files go that the crash leaves: a new directory
    #[arg(long, value_name = "DIR", requires = "crash")]
    pub into: Option<PathBuf>,
    /// The scenario of a seed [default: raft-3]; a file names its own
    #[arg(long, value_name = "NAME", value_parser = runnable_names(), hide_possible_values = true)]
    pub scenario: Option<String>,
    /// On disks of this filesystem [default: the file's, else posix-worst]
    #[arg(long, value_name = "P", value_parser = profile_names())]
    pub profile: Option<String>,
    /// Plant this known bug (`list mutants` has their names)
    #[arg(long, value_name = "M", value_parser = mutant_names(), hide_possible_values = true)]
    pub mutant: Option<String>,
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
    /// Write a report in JSON (`-`: to standard output)
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct ExploreArgs {
    /// Workloads of one store, or a recorded program [default: all workloads]
    #[arg(value_name = "SCENARIO|FILE", value_parser = explored)]
    pub scenarios: Vec<String>,
    #[command(flatten)]
    pub checks: CrashCheckArgs,
    #[command(flatten)]
    pub search: SearchArgs,
    /// Plant this known bug (`list mutants` has their names)
    #[arg(long, value_name = "M", value_parser = mutant_names(), hide_possible_values = true)]
    pub mutant: Option<String>,
    /// Where the plans of violations go
    #[arg(long, value_name = "DIR", default_value = "target/afterimage")]
    pub out: PathBuf,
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
    pub mutant: Option<String>,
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
    /// Write a report in JSON (`-`: to standard output)
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct MergeArgs {
    /// The reports: what `run`, `explore` or `test` wrote with `--shard K/N --json FILE`, for each K
    #[arg(required = true, value_name = "FILE")]
    pub files: Vec<PathBuf>,
    /// Write a report in JSON (`-`: to standard output)
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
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
    pub profile: Option<String>,
    /// The bug that was planted (`list mutants` has their names)
    #[arg(long, value_name = "M", value_parser = mutant_names(), hide_possible_values = true)]
    pub mutant: Option<String>,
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
    /// Write a report in JSON (`-`: to standard output)
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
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
    pub profile: Option<String>,
    /// Seeds at a time [default: one a core]
    #[arg(long, value_name = "J", value_parser = job_numbers())]
    pub jobs: Option<usize>,
    /// Write a report in JSON (`-`: to standard output)
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct CheckArgs {
    /// The history: JSON lines, as docs/histories.md has them (`-`: standard input)
    pub file: PathBuf,
    /// What the operations work on: register or kv
    #[arg(long, value_name = "M")]
    pub model: linear::Model,
    /// Write a report in JSON (`-`: to standard output)
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct LitmusArgs {
    /// The tests, and what was observed
    pub file: PathBuf,
    /// Against this profile [default: that of each filesystem's name, and posix-worst]
    #[arg(long, value_name = "P", value_parser = profile_names())]
    pub profile: Option<String>,
    /// Write a report in JSON (`-`: to standard output)
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct ListArgs {
    /// Only these [default: all]
    pub kind: Option<Kind>,
    /// Write it in JSON (`-`: to standard output)
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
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
    /// Write it in JSON (`-`: to standard output)
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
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

#[derive(Debug, Args)]
pub struct AgainArgs {
    #[arg(long, value_parser = scenario_names())]
    pub scenario: String,
    #[arg(long)]
    pub seed: u64,
    #[arg(long, value_parser = profile_names())]
    pub profile: Option<String>,
    #[arg(long, value_parser = mutant_names(), hide_possible_values = true)]
    pub mutant: Option<String>,
    #[arg(long)]
    pub unbounded: bool,
    #[arg(long)]
    pub trace: bool,
}

/// Each job is a thread, so a mistyped number must not ask for millions.
fn job_numbers() -> RangedU64ValueParser<usize> {
    RangedU64ValueParser::new().range(1..=1024)
}

fn scenario_names() -> PossibleValuesParser {
    PossibleValuesParser::new(SCENARIOS.iter().map(|scenario| scenario.name))
}

/// Includes a scenario that has no plans. It can be run, but not shrunk or explored.
fn runnable_names() -> PossibleValuesParser {
    let planned = SCENARIOS.iter().map(|scenario| scenario.name);
    PossibleValuesParser::new(planned.chain(openraft::name()))
}

/// A workload, or the path of a recording: that has a `/` or a `.` in it.
fn explored(text: &str) -> Result<String, String> {
    let mut names = explore::SCENARIOS.iter().map(|scenario| scenario.name);
    if text.contains(['/', '.']) || names.any(|name| name == text) {
        Ok(text.to_owned())
    } else {
        let names: Vec<&str> = explore::SCENARIOS.iter().map(|s| s.name).collect();
        Err(format!(
            "no workload of that name; there are {}",
            names.join(", ")
        ))
    }
}

fn profile_names() -> PossibleValuesParser {
    PossibleValuesParser::new(Profile::ALL.iter().map(|profile| profile.name))
}

/// The profile of this name, which the parser has already looked up; without
/// one, the default.
pub fn profile(name: Option<&str>) -> Profile {
    let known = |name| Profile::by_name(name).expect("the parser takes known names only");
    name.map_or(Profile::default(), known)
}

fn mutant_names() -> PossibleValuesParser {
    PossibleValuesParser::new(mutants::catalogue().map(|mutant| mutant.name))
}

/// Includes the bugs that cannot be planted.
fn known_bugs() -> PossibleValuesParser {
    let planted = mutants::catalogue().map(|mutant| mutant.name);
    PossibleValuesParser::new(planted.chain(mutants::impossible().iter().map(|bug| bug.name)))
}

fn time(text: &str) -> Result<Duration, String> {
    match humantime::parse_duration(text) {
        Ok(time) if time.is_zero() => Err("no time to run in".to_owned()),
        Ok(time) => Ok(time),
        Err(error) => Err(format!("{error}; write 90s, 5m or 1h30m")),
    }
}

/// The planted bug of this name, which the parser has already looked up.
pub fn mutant(name: Option<&str>) -> Option<&'static MutantInfo> {
    name.map(|name| mutants::find(name).expect("the parser takes known names only"))
}

/// The scenarios to run, each once, in the order of [`SCENARIOS`], whatever the
/// order they were named in: the digest of a campaign follows it.
pub fn scenarios(named: &[String]) -> Vec<&'static str> {
    SCENARIOS
        .iter()
        .filter(|scenario| match named {
            [] => scenario.default,
            named => named.iter().any(|name| name == scenario.name),
        })
        .map(|scenario| scenario.name)
        .collect()
}

/// How many seeds to run at a time.
pub fn jobs(asked: Option<usize>) -> usize {
    asked.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, NonZeroUsize::get))
}

/// The command with which cargo starts this program: in this repository there is an alias.
fn alias() -> &'static str {
    if is_known("raft-3") {
        "cargo sim"
    } else {
        "cargo run --"
    }
}

/// How this program was started, for the commands that it prints.
pub fn called() -> String {
    match std::env::var_os("CARGO") {
        Some(_) => alias().to_owned(),
        None => std::env::args()
            .next()
            .unwrap_or_else(|| "afterimage".to_owned()),
    }
}

/// The same without a path: for the help, and for commands that another machine carries out.
pub fn name() -> String {
    let called = called();
    match Path::new(&called).file_name() {
        Some(name) => name.to_string_lossy().into_owned(),
        None => called,
    }
}

/// This command as a shell reads it.
pub fn again() -> String {
    let words = std::env::args_os().skip(1);
    let words = words.map(|word| files::shell_word(&word.to_string_lossy()));
    std::iter::once(called())
        .chain(words)
        .collect::<Vec<_>>()
        .join(" ")
}

/// There is nothing to do: help was asked for, or the arguments are wrong.
pub struct Stop(clap::Error);

impl Stop {
    /// Prints the help, or one line that says what is wrong.
    pub fn exit(self) -> ExitCode {
        match self.0.kind() {
            ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => match self.0.print() {
                Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => {
                    Status::Usage.into()
                }
                _ => Status::Ok.into(),
            },
            _ => {
                error::complain(&usage(&self.0.render().to_string()));
                Status::Usage.into()
            }
        }
    }
}

/// clap's drawing of an error as one line: what is wrong, and its tips.
fn usage(rendered: &str) -> String {
    let mut message = rendered
        .lines()
        .map(str::trim)
        .take_while(|line| !line.starts_with("Usage:") && !line.starts_with("For more"))
        .filter(|line| !line.is_empty())
        .map(|line| match line.strip_prefix("tip: ") {
            Some(tip) => format!("({tip})"),
            None if is_a_catalogue(line) => "(`list` has them all)".to_owned(),
            None => line.to_owned(),
        })
        .collect::<Vec<_>>()
        .join(" ");
    if let Some(rest) = message.strip_prefix("error: ") {
        message = rest.to_owned();
    }
    message + "; see --help"
}

/// Whether the line lists all scenarios or mutants: too many names for an error.
fn is_a_catalogue(line: &str) -> bool {
    line.starts_with("[possible values:") && line.split(',').count() > 10
}

pub fn parse(args: impl IntoIterator<Item = OsString>) -> Result<Command, Stop> {
    let command = Cli::command().bin_name(name());
    let matches = command.try_get_matches_from(args).map_err(Stop)?;
    let cli = Cli::from_arg_matches(&matches).map_err(Stop)?;
    Ok(cli.command.unwrap_or(Command::Run(cli.run)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Result<Command, String> {
        parse(line.split_whitespace().map(OsString::from))
            .map_err(|stop| usage(&stop.0.render().to_string()))
    }

    #[test]
    fn run_is_the_default_command_and_takes_its_options() {
        for line in ["afterimage --seeds 7", "afterimage run --seeds 7"] {
            let Ok(Command::Run(args)) = parsed(line) else {
                panic!("`{line}` is a run");
            };
            assert_eq!(args.seeds, Some(7));
            assert_eq!(args.first_seed, Seed::Number(1));
        }
    }

    #[test]
    fn the_derived_definition_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn a_wrong_argument_is_one_line() {
        #[track_caller]
        fn check(line: &str, expected: &str) {
            let message = parsed(line).expect_err("wrong usage");
            assert!(!message.contains('\n'), "{message}");
            assert!(message.contains(expected), "{message}");
        }
        check("afterimage --seeds 0", "'--seeds <N>': 0 is not in 1..");
        check("afterimage --jobs 0", "'--jobs <J>': 0 is not in 1..");
        check("afterimage --jobs 1000000", "not in 1..=1024");
        check("afterimage --time soon", "5m");
        check("afterimage --time 0s", "no time");
        check(
            "afterimage --scenario raft-33",
            "a similar value exists: 'raft-3'",
        );
        check(
            "afterimage --mutant no-such-bug",
            "'--mutant <M>' (`list` has them all)",
        );
        check("afterimage --sedes 5", "similar argument");
        check("afterimage repaly 5", "'replay'");
        check("afterimage replay", "<SEED_OR_FILE>");
    }

    #[test]
    fn scenarios_do_not_depend_on_the_order_of_arguments() {
        let named = |names: &[&str]| {
            let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
            scenarios(&names)
        };
        assert_eq!(named(&["raft-5", "raft-3", "raft-5"]), ["raft-3", "raft-5"]);
        assert_eq!(named(&["raft-5"]), ["raft-5"]);
        assert_eq!(
            named(&[]).len(),
            SCENARIOS.iter().filter(|s| s.default).count()
        );
    }
}
