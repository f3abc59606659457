//! Runs a test from its recording to its report, for [`Test`] and for the command line alike.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use afterimage_disk::explain::Progress;
use afterimage_disk::shard::Shard;

use super::Test;
use crate::check::{Check, LaterSaves};
use crate::error::TestError;
use crate::explore::search;
use crate::faults::FaultSearch;
use crate::home::has_home;
use crate::inputs::Inputs;
use crate::recording::Recording;
use crate::report::TestResult;
use crate::resume::Resume;
use crate::run::{Program, RecordError, record};

/// How far a test has got.
pub enum Stage<'a> {
    Crashes(&'a Progress),
    Faults { tried: u64, all: u64 },
}

/// A [`Test`], with the settings that only the command line offers.
pub struct Runner<'a> {
    test: Test,
    earlier: Resume,
    inputs: Option<Arc<Inputs>>,
    stop: &'a AtomicBool,
}

impl<'a> Runner<'a> {
    /// The work ends early when `stop` becomes true.
    pub fn new(test: Test, stop: &'a AtomicBool) -> Self {
        let earlier = Resume::default();
        Runner {
            test,
            earlier,
            inputs: None,
            stop,
        }
    }

    pub fn server(mut self, command: &str) -> Self {
        self.test = self.test.with_check(Check::Server(command.to_owned()));
        self
    }

    /// The user has not asked for the test's [`Test::old_or_new`].
    pub fn imply_old_or_new(mut self) -> Self {
        self.test.checking.is_implied = true;
        self
    }

    /// The test's program comes from a recording that the user has not trusted, and must not run.
    pub fn distrust_program(mut self) -> Self {
        if let later_saves @ LaterSaves::Of(_) = &mut self.test.checking.later_saves {
            *later_saves = LaterSaves::Untrusted;
        }
        self
    }

    pub fn shard(mut self, shard: Shard) -> Self {
        self.test.explore.options.shard = shard;
        self
    }

    pub fn findings_max(mut self, findings_max: usize) -> Self {
        self.test.explore.options.findings_max = findings_max;
        self
    }

    /// Runs this program with the faults, in place of the test's own.
    pub fn program(mut self, program: Program) -> Self {
        self.test.program = program;
        self
    }

    pub fn resume(mut self, earlier: Resume) -> Self {
        self.earlier = earlier;
        self
    }

    /// Has `inputs` collect what the checks of the crash states look up.
    pub fn watch_inputs(mut self, inputs: Arc<Inputs>) -> Self {
        self.inputs = Some(inputs);
        self
    }

    pub fn record(&self) -> Result<Recording, RecordError> {
        let mut program = self.test.program.clone();
        program.sandbox = self.test.checking.sandbox.clone();
        record(&program, self.stop)
    }

    /// Searches the crashes, and then the I/O faults. Also returns the recording of each finding
    /// that needs a fault.
    pub fn search<'r>(
        &self,
        recording: &'r Recording,
        on_progress: &(dyn Fn(Stage<'_>) + Sync),
    ) -> Result<(TestResult<'r>, Vec<Recording>), TestError> {
        let (test, explore) = (&self.test, &self.test.explore);
        // A part of a recording has no notes, so each check is told what the whole one says.
        let mut checking = test.checking.clone();
        checking.isolation.has_home = has_home(recording);
        checking.sandbox.has_home = checking.isolation.has_home;
        let faults = test.faults.as_ref();
        let faults = faults.map(|it| FaultSearch::new(it, &test.program, explore, &checking));
        let first = faults.map_or_else(|| explore.clone(), |faults| faults.first_search());
        let go_on = |done: &Progress| {
            on_progress(Stage::Crashes(done));
            !self.stop.load(Ordering::Relaxed) && done.findings < explore.options.findings_max
        };
        // No checkpoint has a verdict of a run with a fault.
        let mut watched = checking.clone();
        watched.sandbox.inputs.clone_from(&self.inputs);
        let mut result = search(recording, &first, &watched, &self.earlier, &go_on)?;
        let on_fault = &mut |tried, all| on_progress(Stage::Faults { tried, all });
        let runs = faults.map(|faults| faults.run(&mut result, self.stop, on_fault));
        Ok((result, runs.transpose()?.unwrap_or_default()))
    }
}
