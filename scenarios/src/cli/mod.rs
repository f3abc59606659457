//! The list of commands, and how a command line is parsed. Names and defaults are a contract:
//! scripts depend on them. The doc comments of commands and arguments are the texts of `--help`.

pub mod manual;
mod options;
mod programs;
mod shell;
mod simulation;
mod tools;

pub use programs::*;
pub use shell::{
    base_name, command_line, option, program_name, replay_command, shell_path, shell_word,
};
pub use simulation::*;
pub use tools::*;

use std::ffi::OsString;
use std::num::NonZeroUsize;
use std::process::ExitCode;

use afterimage_sim::run::SCENARIOS;
use clap::error::ErrorKind;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::error;
use crate::status::Status;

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
                error::print(&one_line(&self.0.render().to_string()));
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
            None if is_a_catalogue(line) => "(`list` has them all)".to_owned(),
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
    let command = Cli::command().bin_name(base_name());
    let matches = command.try_get_matches_from(args).map_err(Stop)?;
    let cli = Cli::from_arg_matches(&matches).map_err(Stop)?;
    Ok(cli.command.unwrap_or(Command::Run(cli.run)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seed::Seed;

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
