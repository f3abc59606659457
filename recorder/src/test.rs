//! The library form of `afterimage test`: crash-tests a program from an ordinary `#[test]`.

pub(crate) mod runner;

use std::ffi::OsString;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use afterimage_disk::disk::Profile;
use afterimage_disk::explore::Level;

use crate::check::{Check, Checking, Comparison, LaterSaves, SearchOptions};
use crate::error::{TestError, succeeded};
use crate::faults::Faults;
use crate::limits::Limits;
use crate::report::{TestOutcome, TestReport};
use crate::run::{Backend, Program};
use runner::Runner;

/// Records a program, simulates a power cut at each file operation, and explains what fails.
///
/// ```no_run
/// use afterimage_recorder::Test;
///
/// # macro_rules! env { ($name:expr) => { "kv" } }
/// # struct Store; impl Store { fn open(_: &std::path::Path) -> Result<Self, String> { Ok(Store) }
/// # fn get(&self, _: &str) -> Option<u32> { None } }
/// Test::new([env!("CARGO_BIN_EXE_kv"), "put", "a", "b", "c"])
///     .check(|dir, printed| {
///         let store = Store::open(dir)?;
///         for key in printed {
///             store.get(key).ok_or(format!("{key} was reported as stored, and is gone"))?;
///         }
///         Ok(())
///     })
///     .assert();
/// ```
#[derive(Clone)]
pub struct Test {
    program: Program,
    explore: SearchOptions,
    checking: Checking,
    /// Whether the user has chosen how the files are checked.
    has_check: bool,
    in_between: bool,
    require_complete: bool,
    is_verbose: bool,
    faults: Option<Faults>,
}

impl Test {
    /// The program and its arguments. It runs in an empty directory of its own. If the arguments
    /// contain `{}`, it runs in the current directory instead, and `{}` is replaced by the path of
    /// the empty one. `{{}}` stands for a literal `{}`.
    pub fn new(command: impl IntoIterator<Item = impl Into<OsString>>) -> Self {
        let program: Vec<OsString> = command.into_iter().map(Into::into).collect();
        Test {
            program: Program::new(&program).limits(Limits::default()),
            explore: SearchOptions::new(Check::Restart(program.clone())),
            checking: Checking {
                later_saves: LaterSaves::Of(program),
                ..Checking::default()
            },
            has_check: false,
            in_between: false,
            require_complete: false,
            is_verbose: false,
            faults: None,
        }
    }

    /// Checks the files after each crash: `check` gets their directory, and the lines that the
    /// program had printed by then. A test without any check is blind, unless it has
    /// [`Test::integrity`]: it only runs the program again on the files.
    pub fn check(
        self,
        check: impl Fn(&Path, &[String]) -> Result<(), String> + Send + Sync + 'static,
    ) -> Self {
        self.with_check(Check::Function(Arc::new(check)))
    }

    /// Like [`Test::check`], with a shell command that runs as `COMMAND DIR ACKS`. Unlike a closure,
    /// it is isolated: it sees the files at the path where the program saw them, it has a timeout,
    /// and what it leaves running is killed.
    pub fn check_command(self, command: impl Into<String>) -> Self {
        self.with_check(Check::Command(command.into()))
    }

    fn with_check(mut self, check: Check) -> Self {
        (self.explore.check, self.checking.comparison) = (check, None);
        self.has_check = true;
        self
    }

    /// Takes the place of a check. The shell command runs in the directory and prints its data, as
    /// `sqlite3 db .dump` does. After a crash, its output and status must be those at the last
    /// printed line or the next. The program is also run again after some crashes, and must not lose
    /// what it saves then.
    pub fn observe(mut self, command: impl Into<String>) -> Self {
        self.checking.comparison = Some(Comparison::Observe {
            command: command.into(),
            in_between: self.in_between,
        });
        self.has_check = true;
        self
    }

    /// Says that the printed lines which contain `text` are acknowledgements. May be repeated. All
    /// other lines then promise nothing, and no check gets them.
    pub fn ack(mut self, text: impl Into<String>) -> Self {
        self.program = self.program.ack(text);
        self
    }

    /// Leaves the saves after a crash untested: the program is not run again, and a check of a log need
    /// not save.
    pub fn no_later_saves(mut self) -> Self {
        self.checking.later_saves = LaterSaves::Off;
        self
    }

    /// Makes [`Test::observe`] also accept the states that the program passes through between two
    /// printed lines. This is for programs that make several commits per line.
    pub fn in_between(mut self) -> Self {
        self.in_between = true;
        if let Some(Comparison::Observe { in_between, .. }) = &mut self.checking.comparison {
            *in_between = true;
        }
        self
    }

    /// Takes the place of a check: each file that was there before the program must be the old one
    /// or a completely saved one. If the program moves or deletes it, it must survive under some
    /// name until what replaces it is complete.
    pub fn old_or_new(mut self) -> Self {
        self.checking.comparison = Some(Comparison::OldOrNew);
        self.checking.is_implied = false;
        self.has_check = true;
        self
    }

    /// Makes [`Test::old_or_new`] accept a missing or incomplete file while its data has another
    /// name. This is for programs that restore their own backups.
    pub fn allow_backups(mut self) -> Self {
        self.checking.allow_backups = true;
        self
    }

    /// The names of the files and directories that [`Test::old_or_new`] ignores, in place of the
    /// usual caches such as `__pycache__`.
    pub fn caches(mut self, names: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.checking.caches = Some(names.into_iter().map(Into::into).collect());
        self
    }

    /// Copies a file or a directory into the program's directory, before the setup. A relative path
    /// stays the same there. Without a check, this selects [`Test::old_or_new`], and the test is blind
    /// if the program leaves a new file or prints a line after a change.
    pub fn copy(mut self, path: impl AsRef<Path>) -> Self {
        self.program = self.program.copy(path.as_ref());
        if !self.has_check {
            self.checking.comparison = Some(Comparison::OldOrNew);
            self.checking.is_implied = true;
        }
        self
    }

    /// Makes the program's directory the home of the setup, the program, and a check that is not a
    /// closure. `$HOME` is that directory, and the XDG directories are in it. [`Test::copy`] then
    /// puts a file of your own home at the same place there.
    pub fn home(mut self) -> Self {
        self.program = self.program.home();
        self
    }

    /// Sets a variable for the setup, the program, and a check that is not a closure.
    pub fn env(mut self, name: impl Into<OsString>, value: impl Into<OsString>) -> Self {
        let (name, value) = (name.into(), value.into());
        self.program = self.program.env(&name, &value);
        self.checking.environment.push((name, value));
        self.program.setup_environment = self.checking.environment.clone();
        self
    }

    /// Tests consistency but not durability: a state passes if the check accepts it with any prefix
    /// of the printed lines.
    pub fn integrity(mut self) -> Self {
        self.explore.integrity = true;
        self
    }

    /// Suppresses and counts the failures whose message contains `text`. May be repeated.
    pub fn known(mut self, text: impl Into<String>) -> Self {
        self.explore.known.push(text.into());
        self
    }

    /// The timeout of one check, 20 seconds by default. A closure has none.
    pub fn check_limit(mut self, limit: Duration) -> Self {
        self.explore.check_limit = limit;
        self
    }

    /// Also searches for what only POSIX permits. These findings are in
    /// [`TestReport::posix_only`], and do not fail the test.
    pub fn posix_pass(mut self) -> Self {
        self.explore.options.then_posix = true;
        self
    }

    /// Gives each check a network of its own, with only a loopback interface, so that parallel
    /// checks can use the same port. Where that is not possible, as for a closure, checks run one
    /// at a time on the host's network, and the report says so.
    pub fn private_network(mut self) -> Self {
        self.checking.isolation.private_network = true;
        self
    }

    /// Lets checks, restarts and runs with faults change this real file or directory, which must
    /// exist and holds no data to test. All other files outside of the tested directory are read-only
    /// for them, and the test is blind if the recorded run changes one.
    pub fn allow_write(mut self, path: impl AsRef<Path>) -> Self {
        let path = path.as_ref().to_owned();
        self.checking.sandbox.writable.push(path);
        self
    }

    /// Lets checks, restarts and runs with faults reach any server, which may then get simulated
    /// damage. Otherwise they reach only the servers that they start themselves.
    pub fn allow_network(mut self) -> Self {
        self.checking.sandbox.allows_network = true;
        self
    }

    /// Runs checks, restarts and runs with faults unprotected, as a kernel without Landlock requires.
    /// They may then pass simulated damage to any of your files and servers, and signal your processes.
    pub fn no_sandbox(mut self) -> Self {
        self.checking.sandbox.is_off = true;
        self
    }

    /// A shell command that prepares the directory. What it leaves there is durable.
    pub fn setup(mut self, command: impl Into<String>) -> Self {
        self.program = self.program.setup(command);
        self
    }

    /// Makes a directory inside the program's a disk of its own, as for one node of a cluster. A
    /// sync there persists nothing elsewhere. The power fails on all disks at once, and on each alone.
    pub fn disk(mut self, dir: impl AsRef<Path>) -> Self {
        self.program = self.program.disk(dir.as_ref());
        self
    }

    /// How the program is recorded. The default is `AFTERIMAGE_RECORDER`, or else FUSE where it
    /// can be mounted and ptrace elsewhere.
    pub fn recorder(mut self, backend: Backend) -> Self {
        self.program = self.program.recorder(backend);
        self
    }

    /// Replaces the default limits of memory, written data and unsynced data.
    pub fn limits(mut self, limits: Limits) -> Self {
        self.program = self.program.limits(limits);
        self.checking.limits = limits;
        self
    }

    /// The kind of filesystem on the disk. The default is ext4.
    pub fn profile(mut self, profile: Profile) -> Self {
        self.explore.options.profile = profile;
        self
    }

    /// How many combinations of lost and surviving changes are tried for each power cut.
    pub fn level(mut self, level: Level) -> Self {
        self.explore.options.level = level;
        self
    }

    /// The number of crashes in a row, at most 2. With 2, the power is also cut in the recovery
    /// from the first.
    pub fn depth(mut self, depth: u32) -> Self {
        self.explore.depth = depth;
        self
    }

    /// Also runs the program again for each of its calls, with one I/O fault. These runs get at
    /// least half of the [time](Test::time).
    pub fn faults(mut self, faults: Faults) -> Self {
        self.faults = Some(faults);
        self
    }

    /// How many checks run at the same time. The result does not depend on it.
    pub fn jobs(mut self, jobs: usize) -> Self {
        self.explore.options.jobs = jobs.max(1);
        self
    }

    /// The search ends after this time. The default is one minute.
    pub fn time(mut self, time: Duration) -> Self {
        self.explore.time = time;
        self
    }

    /// Makes the test fail also if the search was only a sample, for example at its time limit.
    pub fn require_complete(mut self) -> Self {
        self.require_complete = true;
        self
    }

    /// Adds all remarks to the text of the report, and what only POSIX permits.
    pub fn verbose(mut self) -> Self {
        self.is_verbose = true;
        self
    }

    /// Runs the test. Returns whether it passed, and the report as text. It does not pass if the
    /// check fails after some crash, or if the test [is blind](TestReport::is_blind) or tested nothing.
    pub fn run(&self) -> Result<(bool, String), TestError> {
        let (report, text) = self.report()?;
        let outcome = report.outcome(self.require_complete);
        Ok((outcome == TestOutcome::Passed, text))
    }

    /// Runs the test. Returns the report as data, and as text with each finding explained.
    pub fn report(&self) -> Result<(TestReport, String), TestError> {
        let stop = AtomicBool::new(false);
        let runner = Runner::new(self.clone(), &stop);
        let recording = runner.record()?;
        succeeded(&recording)?;
        let (result, _) = runner.search(&recording, &|_| ())?;
        let text = if self.is_verbose {
            format!("{result:#}")
        } else {
            result.to_string()
        };
        Ok((result.report, text))
    }

    /// Prints the report, which says how much was searched.
    ///
    /// # Panics
    ///
    /// If the test does not pass, with the report; or if it can't be run.
    #[track_caller]
    pub fn assert(&self) {
        match self.run() {
            Ok((true, report)) => println!("{report}"),
            Ok((false, report)) => panic!("{report}"),
            Err(error) => panic!("{error}"),
        }
    }
}
