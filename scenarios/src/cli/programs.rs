//! The arguments of `afterimage test`, `record`, `kill` and `explore`, which crash-test a user's
//! program. `explore` also takes the built-in workloads for the engine's store. The doc comments of
//! fields are the texts of `--help`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use afterimage_disk::disk::Profile;
use afterimage_disk::shard::Shard;
use afterimage_engine_sim::explore::Level;
use clap::Args;

use super::options::{
    JsonOption, JunitOption, MutantOption, duration, job_numbers, profile_names, workload_or_file,
};
use super::{CompareArgs, CopyArgs, StorageArgs};

#[derive(Debug, Args)]
pub struct TestArgs {
    #[command(flatten)]
    pub checks: CrashCheckArgs,
    #[command(flatten)]
    pub search: SearchArgs,
    /// Shell command that prepares the directory; its files count as durable
    #[arg(long, value_name = "CMD")]
    pub setup: Option<String>,
    #[command(flatten)]
    pub acks: super::AckArgs,
    #[command(flatten)]
    pub copy: CopyArgs,
    #[command(flatten)]
    pub home: super::HomeArgs,
    #[command(flatten)]
    pub storage: StorageArgs,
    #[command(flatten)]
    pub recorder: super::RecorderArgs,
    /// Run the check and the program on the files of a resumed recording that you did not make on
    /// this machine
    #[arg(long, requires = "resume")]
    pub trust_recording: bool,
    /// The program and its arguments. It runs in a new, recorded directory. If an argument
    /// contains {}, it runs in the current directory and {} is replaced by the recorded one.
    /// {{}} is a literal {}
    #[arg(trailing_var_arg = true, required = true, value_name = "PROGRAM")]
    pub program: Vec<OsString>,
}

#[derive(Debug, Args)]
pub struct RecordArgs {
    /// Save the recording to this file, or in this directory
    #[arg(short, long, value_name = "FILE|DIR/")]
    pub out: PathBuf,
    /// Shell command that prepares the directory; its files count as durable
    #[arg(long, value_name = "CMD")]
    pub setup: Option<String>,
    #[command(flatten)]
    pub acks: super::AckArgs,
    #[command(flatten)]
    pub copy: CopyArgs,
    #[command(flatten)]
    pub home: super::HomeArgs,
    #[command(flatten)]
    pub storage: StorageArgs,
    #[command(flatten)]
    pub recorder: super::RecorderArgs,
    #[command(flatten)]
    pub sandbox: SandboxArgs,
    /// The program and its arguments, as for `test`
    #[arg(trailing_var_arg = true, required = true, value_name = "PROGRAM")]
    pub program: Vec<OsString>,
}

#[derive(Debug, Args)]
pub struct KillArgs {
    /// Kill the program just before file operation N, as numbered in reports
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub at: u32,
    /// The program and its arguments
    #[arg(trailing_var_arg = true, required = true, value_name = "PROGRAM")]
    pub program: Vec<OsString>,
}

#[derive(Debug, Args)]
pub struct ExploreArgs {
    /// Built-in storage workloads, or one recording of a program [default: all workloads]. The
    /// defaults below are for a recording. Workloads have --profile posix-worst, --level 3,
    /// --depth 2 and no time limit
    #[arg(value_name = "SCENARIO|FILE", value_parser = workload_or_file)]
    pub scenarios: Vec<String>,
    #[command(flatten)]
    pub checks: CrashCheckArgs,
    #[command(flatten)]
    pub search: SearchArgs,
    #[command(flatten)]
    pub storage: StorageArgs,
    /// Trust a recording that you did not make on this machine: run your check on its files. Its
    /// stored command runs too: without a check, with --faults, and unless you pass --no-later-saves
    #[arg(long)]
    pub trust_recording: bool,
    /// Open the workloads' store with `Store::open`, and not as a cluster's member does
    #[arg(long)]
    pub plain: bool,
    #[command(flatten)]
    pub planted: MutantOption,
}

/// How the files of a program are checked after a crash.
#[derive(Debug, Args)]
pub struct CrashCheckArgs {
    /// Run `CMD DIR ACKS` on each crash state. DIR has the files, and ACKS is a file with the
    /// lines printed before the crash (acknowledgements). Exit status 0 passes [default: restart
    /// the program]
    #[arg(long, value_name = "CMD", conflicts_with = "server")]
    pub check: Option<String>,
    /// A faster --check that is started once per job: it reads lines `DIR<TAB>ACKS` and answers
    /// each with `ok` or an error message
    #[arg(long, value_name = "CMD")]
    pub server: Option<String>,
    #[command(flatten)]
    pub compare: CompareArgs,
    /// Test consistency but not durability: a state passes if the check accepts it with any
    /// prefix of ACKS. Without a check, only the restart is tested
    #[arg(long)]
    pub integrity: bool,
    /// Timeout of one check. A check that times out is repeated once before it counts as failed
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "20s")]
    pub check_limit: Duration,
    /// Give each check a network of its own with only a loopback interface, so that parallel
    /// checks can use the same port
    #[arg(long)]
    pub private_network: bool,
    /// Suppress failures whose result contains TEXT; may be repeated
    #[arg(long, value_name = "TEXT")]
    pub known: Vec<String>,
}

impl CrashCheckArgs {
    /// Whether the user has chosen how the files are checked.
    pub fn has_check(&self) -> bool {
        let commands = [&self.check, &self.server, &self.compare.observe];
        commands.iter().any(|it| it.is_some()) || self.compare.old_or_new
    }

    pub fn is_old_or_new(&self, has_copies: bool) -> bool {
        self.compare.old_or_new || has_copies && !self.has_check()
    }
}

/// Which of the user's real files a test may change, and whether it may reach real servers.
#[derive(Debug, Args)]
pub struct SandboxArgs {
    /// Let checks, restarts and runs with faults change this real file or directory, which holds no
    /// data to test; may be repeated. All other files outside of the tested directory are read-only for them
    #[arg(long, value_name = "PATH")]
    pub allow_write: Vec<PathBuf>,
    /// Let checks, restarts and runs with faults reach any server, which may then get simulated
    /// damage. Otherwise they reach only the servers that they start themselves
    #[arg(long)]
    pub allow_network: bool,
    /// Run checks, restarts and runs with faults unprotected, as a kernel without Landlock requires.
    /// They may then pass simulated damage to any of your files and servers, and signal your processes
    #[arg(long)]
    pub no_sandbox: bool,
}

/// How far to search the crashes of a program.
#[derive(Debug, Args)]
pub struct SearchArgs {
    /// Filesystem to simulate [default: ext4-ordered, then what only POSIX permits]
    #[arg(long, value_name = "P", value_parser = profile_names())]
    pub profile: Option<Profile>,
    /// Which unsynced changes persist. 1: prefixes; 2: prefixes with up to two exceptions; 3: also
    /// writes torn at every sector; 4: all subsets [default: 2]
    #[arg(long, value_name = "1..4")]
    pub level: Option<Level>,
    /// Number of crashes in a row: 2 also cuts the power during recovery [default: 1]
    #[arg(long, value_name = "D", value_parser = clap::value_parser!(u32).range(1..=9))]
    pub depth: Option<u32>,
    /// Number of checks to run in parallel [default: one per core]
    #[arg(long, value_name = "J", value_parser = job_numbers())]
    pub jobs: Option<usize>,
    /// Run shard K of N, counted from 0; combine the reports with `merge`
    #[arg(long, value_name = "K/N")]
    pub shard: Option<Shard>,
    #[command(flatten)]
    pub rule: super::OldOrNewArgs,
    #[command(flatten)]
    pub io: super::FaultArgs,
    /// Do not test what is saved after a crash: the program is not run again, and a check
    /// of a log need not save
    #[arg(long)]
    pub no_later_saves: bool,
    #[command(flatten)]
    pub sandbox: SandboxArgs,
    /// Time limit of the search; checks that are running then may finish [default: 60s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub time: Option<Duration>,
    /// Resume an interrupted search from its checkpoint file
    #[arg(long, value_name = "FILE")]
    pub resume: Option<PathBuf>,
    /// End a program's search as soon as N findings are explained [default: 40]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    pub max_findings: Option<u16>,
    /// Exit with status 3 also if the search was only a sample, for example because of --time
    #[arg(long)]
    pub require_complete: bool,
    /// Also show what only POSIX permits, and all remarks on the search of a program
    #[arg(short, long)]
    pub verbose: bool,
    /// Write a program's findings as a self-contained HTML report
    #[arg(long, value_name = "FILE")]
    pub html: Option<PathBuf>,
    #[command(flatten)]
    pub json: JsonOption,
    #[command(flatten)]
    pub junit: JunitOption,
    /// Directory for the files that reproduce a finding or resume the search
    #[arg(short, long, value_name = "DIR", default_value = "target/afterimage")]
    pub out: PathBuf,
}
