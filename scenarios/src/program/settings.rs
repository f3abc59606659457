//! Turns the arguments of `test`, `record` and `explore` into the settings of the library.

use std::ffi::OsString;

use afterimage_recorder::{Runner, Test};

use crate::cli::{
    self, CopyArgs, CrashCheckArgs, OldOrNewArgs, SandboxArgs, SearchArgs, StorageArgs,
};
use crate::interrupt;
use crate::out::note;

/// A report has at most this many causes.
const FINDINGS_MAX: u16 = 40;

pub trait Setters: Sized {
    /// Calls a setter with each value of an option.
    fn with<T>(self, values: impl IntoIterator<Item = T>, set: fn(Self, T) -> Self) -> Self {
        values.into_iter().fold(self, set)
    }

    fn when(self, flag: bool, set: fn(Self) -> Self) -> Self {
        if flag { set(self) } else { self }
    }
}

impl Setters for Test {}
impl Setters for Runner<'_> {}

pub fn program(command: &[OsString], copy: &CopyArgs, storage: &StorageArgs) -> Test {
    Test::new(command)
        .limits(storage.limits())
        .with(&storage.disks, Test::disk)
        .with(&copy.paths, Test::copy)
}

pub fn sandbox(test: Test, args: &SandboxArgs) -> Test {
    test.with(&args.allow_write, Test::allow_write)
        .when(args.allow_network, Test::allow_network)
        .when(args.no_sandbox, Test::no_sandbox)
}

/// `rule`: that of `--old-or-new`, if it is the check.
pub fn runner(
    mut test: Test,
    checks: &CrashCheckArgs,
    rule: Option<&OldOrNewArgs>,
    args: &SearchArgs,
) -> Runner<'static> {
    if args.depth > Some(2) {
        note("a program is crashed at most twice in a row, as with --depth 2");
    }
    if let Some(rule) = rule {
        if args.depth > Some(1) {
            note("--old-or-new runs no recovery, so there is no second crash");
        }
        test = test
            .old_or_new()
            .when(rule.allow_backups, Test::allow_backups)
            .with(&rule.caches, Test::caches);
    }
    let test = test
        .with(&checks.check, Test::check_command)
        .with(&checks.compare.observe, Test::observe)
        .when(checks.compare.in_between, Test::in_between)
        .when(checks.integrity, Test::integrity)
        .when(checks.private_network, Test::private_network)
        .check_limit(checks.check_limit)
        .with(&checks.known, Test::known)
        .with(args.profile, Test::profile)
        .when(args.profile.is_none(), Test::posix_pass)
        .with(args.level, Test::level)
        .with(args.depth, Test::depth)
        .with(args.time, Test::time)
        .when(args.no_later_saves, Test::no_later_saves)
        .with([&args.sandbox], sandbox)
        .with(args.io.faults.clone(), Test::faults)
        .jobs(cli::jobs(args.jobs));
    Runner::new(test, interrupt::flag())
        .with(checks.server.as_deref(), Runner::server)
        .when(!checks.has_check(), Runner::imply_old_or_new)
        .with(args.shard, Runner::shard)
        .findings_max(args.max_findings.unwrap_or(FINDINGS_MAX).into())
}
