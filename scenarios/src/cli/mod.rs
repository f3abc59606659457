//! The list of commands, and how a command line is parsed. Names and defaults are a contract:
//! scripts depend on them. The doc comments of commands and arguments are the texts of `--help`.

mod cluster;
mod compare;
mod faults;
mod help;
pub mod manual;
mod options;
mod programs;
mod recorder;
mod seed;
mod shell;
mod simulation;
mod storage;
mod tools;

use std::ffi::OsString;
use std::num::NonZeroUsize;
use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{FromArgMatches, Parser, Subcommand};

use crate::out;
use crate::status::Status;
use crate::subject::SCENARIOS;
pub use cluster::{CatalogueArgs, ClusterArgs, ClusterOption, ComposeArgs, Consent, TrustOption};
pub use compare::{AckArgs, CompareArgs, CopyArgs, HomeArgs, OldOrNewArgs};
pub use faults::FaultArgs;
pub use options::{JsonOption, openraft_scenario};
pub use programs::*;
pub use recorder::RecorderArgs;
pub use seed::{PACKED_PREFIX, Seed, SeedOrFile};
pub use shell::{
    base_name, command_line, option, program_name, replay_command, shell_path, shell_word,
};
pub use simulation::*;
pub use storage::{LimitArgs, StorageArgs};
pub use tools::*;

/// Deterministic simulation testing and crash-consistency testing.
///
/// Without any argument, it takes a first look: a short campaign against Afterimage's own engine.
/// With options but no command, it is `run`.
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
    /// Record a program, simulate power cuts, and report missing syncs
    Test(TestArgs),
    /// Record a program's file operations, for `explore`
    Record(RecordArgs),
    /// Run a program on real files and kill it just before file operation N
    Kill(KillArgs),
    /// Run a campaign: simulate many seeds and check the invariants (default)
    Run(RunArgs),
    /// Run unmodified servers and clients under simulated faults
    Cluster(ClusterArgs),
    /// Write ready-made cluster files for etcd, Redis, PostgreSQL and others
    Catalogue(CatalogueArgs),
    /// Write a cluster file from a compose file
    Compose(ComposeArgs),
    /// Combine the JSON reports of the shards of `run`, `cluster`, `test` or `explore`
    Merge(MergeArgs),
    /// Replay a seed or a plan, or write out a recording's files after a crash
    Replay(ReplayArgs),
    /// Check the crash states of a recording or of the engine's workloads
    Explore(ExploreArgs),
    /// Reduce a failure to a minimal plan that breaks the same rule
    Shrink(ShrinkArgs),
    /// Shrink a failure and save it as a regression test
    Keep(KeepArgs),
    /// Run the regression tests in a directory of seed files
    Regress(RegressArgs),
    /// Find a plan for a regression test that no longer reaches its seeded bug
    Renew(RenewArgs),
    /// Enable each seeded bug in turn and measure how soon it is detected
    Mutants(MutantsArgs),
    /// Check a client history for linearizability, lost elements or isolation
    Check(CheckArgs),
    /// Validate disk profiles against crash states recorded on real filesystems
    Litmus(LitmusArgs),
    /// List scenarios, disk profiles, faults, rules and seeded bugs
    List(ListArgs),
    /// Dump, verify or repair a log directory of the engine
    #[command(subcommand)]
    Log(LogCommand),
    /// Print a shell completion script
    Completions(CompletionsArgs),
    /// Write a manual page for each command
    Man(ManArgs),
    /// One run for the `--twice` of another process
    #[command(hide = true)]
    Again(AgainArgs),
}

/// The scenarios that were named, or the default ones if none was. They come in the order of
/// [`SCENARIOS`], so that a campaign's digest does not depend on the order of the arguments.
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

/// The number of threads: one for each core, unless `--jobs` says otherwise.
pub fn jobs(asked: Option<usize>) -> usize {
    asked.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, NonZeroUsize::get))
}

/// The name of the first option that the user gave. Each pair is (name, was given).
pub fn first_given<'a>(options: &[(&'a str, bool)]) -> Option<&'a str> {
    options
        .iter()
        .find_map(|(name, is_given)| is_given.then_some(*name))
}

/// Parsing gave no command to run: the user asked for help or the version, or made a mistake.
pub struct Stop(clap::Error);

impl Stop {
    pub fn is_mistake(&self) -> bool {
        self.0.use_stderr()
    }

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
                out::print_error(&one_line(&self.0.render().to_string()));
                Status::Usage.into()
            }
        }
    }
}

/// Turns clap's text of an error into one line: what is wrong, and its tips.
fn one_line(rendered: &str) -> String {
    let message = rendered
        .lines()
        .map(str::trim)
        .take_while(|line| !line.starts_with("Usage:") && !line.starts_with("For more"))
        .filter(|line| !line.is_empty())
        .map(|line| match line.strip_prefix("tip: ") {
            Some(tip) => format!("({tip})"),
            None if is_a_catalogue(line) => "(`list` prints the valid names)".to_owned(),
            None => line.to_owned(),
        })
        .collect::<Vec<_>>()
        .join(" ");
    message.trim_start_matches("error: ").to_owned() + "; see --help"
}

/// Whether the line lists all scenarios or mutants: too many names for an error.
fn is_a_catalogue(line: &str) -> bool {
    line.starts_with("[possible values:") && line.split(',').count() > 10
}

pub fn parse(args: impl IntoIterator<Item = OsString>) -> Result<Command, Stop> {
    let command = help::command(&base_name());
    let args = Vec::from_iter(args);
    let matches = command.try_get_matches_from(&args).map_err(Stop)?;
    let mut cli = Cli::from_arg_matches(&matches).map_err(Stop)?;
    cli.run.is_bare = args.len() == 1;
    Ok(cli.command.unwrap_or(Command::Run(cli.run)))
}

/// The argument that names the seed, the seed file or the directory of seed files, for the commands
/// that have one. It is found even if `--mutant` names a seeded bug of another program.
pub fn seed_argument(args: &[OsString]) -> Option<(&str, OsString)> {
    let name = args.get(1)?.to_str()?;
    let id = match name {
        "replay" | "shrink" | "keep" => "seed_or_file",
        "regress" => "dir",
        "renew" => "files",
        _ => return None,
    };
    let any_mutant = |arg: clap::Arg| match arg.get_id().as_str() {
        "mutant" => arg.value_parser(clap::value_parser!(OsString)),
        _ => arg,
    };
    let command = help::command(name).find_subcommand(name)?.clone();
    let matches = command
        .mut_args(any_mutant)
        .try_get_matches_from(&args[1..]);
    Some((name, matches.ok()?.get_raw(id)?.next()?.to_owned()))
}

#[cfg(test)]
mod tests {
    use afterimage_disk::disk::Profile;
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn run_is_the_default_command_and_takes_its_options() {
        for line in ["afterimage --seeds 7", "afterimage run --seeds 7"] {
            let Ok(Command::Run(args)) = parse(line.split(' ').map(OsString::from)) else {
                panic!("`{line}` is a run");
            };
            assert_eq!(args.seeds, Some(7));
            assert_eq!(args.first_seed, Seed::Number(1));
        }
    }

    #[test]
    fn only_a_command_line_without_arguments_is_bare() {
        for line in ["afterimage", "afterimage run", "afterimage --jobs 2"] {
            let Ok(Command::Run(args)) = parse(line.split(' ').map(OsString::from)) else {
                panic!("`{line}` is a run");
            };
            assert_eq!(args.is_bare, line == "afterimage");
        }
    }

    #[test]
    fn names_are_case_insensitive_and_ext4_is_ext4_ordered() {
        let parsed = |line: &str| match parse(line.split(' ').map(OsString::from)) {
            Ok(command) => command,
            Err(stop) => panic!("{line}: {}", stop.0),
        };
        let Command::Run(args) = parsed("afterimage --profile ext4") else {
            panic!("it is a run");
        };
        assert_eq!(args.profile, Some(Profile::EXT4_ORDERED));
        for line in [
            "afterimage run --profile XFS --scenario Raft-3,STORE --mutant Vote-Twice",
            "afterimage test --profile EXT4 true",
            "afterimage explore APPEND --profile Ext4-Journal",
            "afterimage mutants --only Hard-State-Purged",
            "afterimage list Profiles",
            "afterimage check - --model KV",
            "afterimage completions BASH",
        ] {
            let debug = |line: &str| format!("{:?}", parsed(line));
            assert_eq!(debug(line), debug(&line.to_lowercase()));
        }
    }

    #[test]
    fn the_derived_definition_is_consistent() {
        Cli::command().debug_assert();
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
