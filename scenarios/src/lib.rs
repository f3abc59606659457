//! The command line `afterimage`. `cli` parses the arguments, and `dispatch` calls the module of
//! the command. Those modules count and print. `afterimage_sim` runs and judges the simulations,
//! and `afterimage_recorder` tests real programs.

mod campaign;
mod catalogue;
mod check;
mod cli;
mod clock;
mod cluster;
mod compose;
mod destinations;
mod diagnostics;
mod earlier_reports;
mod error;
mod explore;
mod files;
mod interrupt;
mod json;
mod junit;
mod list;
mod litmus;
mod log;
mod merge;
mod mutants;
mod openraft;
mod out;
mod program;
mod replay;
mod seed;
mod shrink;
mod status;
mod subject;
mod systems;
mod tested_build;
mod trust;

use std::process::ExitCode;

use afterimage_disk::parallel::ThreadRefused;
use afterimage_recorder::cause as causes;
use afterimage_sim::execute::protocol::UserProtocol;
use afterimage_sim::execute::set_program_name;
use afterimage_sim::member::Member;
use afterimage_sim::run::RunMemory;
use cli::Command;
use error::Error;
use interrupt::OnSignal;
use status::Status;

/// The whole command line for a protocol of your own: `run`, `replay`, `shrink`, `regress`,
/// `mutants` and the rest. Scenarios are named after the protocol and the number of members.
///
/// ```no_run
/// # use afterimage_sim::member::Member;
/// # fn protocol<Register: Member>() -> std::process::ExitCode {
/// // fn main() -> std::process::ExitCode {
/// afterimage::main_of::<Register>()
/// // }
/// # }
/// ```
pub fn main_of<M: Member>() -> ExitCode {
    subject::set(UserProtocol::of::<M>());
    main()
}

/// Parses the arguments, and carries out the command.
///
/// The exit status is 0 if all is well; 1 if something was found, such as a broken invariant, a
/// planted bug that survived or a damaged log; 2 for wrong usage or unreadable input, with one line
/// on standard error; 3 if nothing was found but too little was proven, for example because no
/// fault took effect or a run was nondeterministic; 130 after Ctrl-C, and 143 after SIGTERM.
pub fn main() -> ExitCode {
    let args: Vec<_> = std::env::args_os().collect();
    let parsed = cli::parse(args.clone());
    earlier_reports::withdraw(&args, &parsed);
    // The OpenRaft scenario is a separate program, which gets the same arguments.
    let done = match openraft::is_requested(&args) {
        Ok(true) => openraft::hand_over(&args[1..]),
        Ok(false) => match parsed {
            Ok(command) => {
                diagnostics::install().and_then(|()| ThreadRefused::caught(|| dispatch(command))?)
            }
            Err(stop) => return stop.exit(),
        },
        Err(error) => Err(error),
    };
    match done {
        Ok(_) if interrupt::requested() => interrupt::status().into(),
        Ok(Status::Ok | Status::Unproven) if out::is_any_lost() => Status::Usage.into(),
        Ok(status) => status.into(),
        Err(error) => {
            out::print_error(&error.to_string());
            Status::Usage.into()
        }
    }
}

fn dispatch(command: Command) -> Result<Status, Error> {
    destinations::check(&command)?;
    RunMemory::from_env().map_err(Error::RunMemory)?;
    set_program_name(cli::program_name());
    match command {
        // Ctrl-C does not reach `again`, the child process of `--twice`.
        Command::Again(_) | Command::Log(_) | Command::Kill(_) => {}
        Command::Check(_) | Command::Litmus(_) => interrupt::install(OnSignal::Exit)?,
        _ => interrupt::install(OnSignal::Report)?,
    }
    match command {
        Command::Test(args) => program::test(&args),
        Command::Record(args) => program::record(&args),
        Command::Kill(args) => program::kill(&args),
        Command::Run(args) => campaign::commands::run(&args),
        Command::Cluster(args) => campaign::commands::cluster(&args),
        Command::Compose(args) => compose::compose(&args),
        Command::Catalogue(args) => catalogue::catalogue(&args),
        Command::Merge(args) => merge::merge(&args),
        Command::Replay(args) => replay::replay(&args),
        Command::Explore(args) => explore::explore(&args),
        Command::Shrink(args) => shrink::command(&args),
        Command::Keep(args) => seed::keep::keep(&args),
        Command::Regress(args) => seed::regress::regress(&args),
        Command::Renew(args) => seed::renew::renew(&args),
        Command::Mutants(args) => mutants::mutants(&args),
        Command::Check(args) => check::check(&args),
        Command::Litmus(args) => litmus::litmus(&args),
        Command::List(args) => list::list(&args),
        Command::Log(command) => log::log(&command),
        Command::Completions(args) => cli::manual::completions(&args),
        Command::Man(args) => cli::manual::man(&args),
        Command::Again(args) => campaign::twice::again(&args),
    }
}

/// The example in the README is compiled and run.
#[cfg(doctest)]
#[doc = include_str!("../../README.md")]
struct Readme;
