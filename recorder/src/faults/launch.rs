//! Runs the program again, with one fault or none, and then restarts it on the same page cache.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use afterimage_disk::disk::FailedSync;
use afterimage_disk::numbers::plural;

use super::inject::Injector;
use super::target::{Planned, Target, can_fail, is_sync};
use super::{FaultSearch, Stop, describe};
use crate::capture::{CallKind, Decision, FaultHook, FileCall};
use crate::check::{Budget, SearchOptions, Trouble};
use crate::lock;
use crate::recording::{Frame, Op, Recording};
use crate::run::{Program, RecordError, Recorder, Run, RunOptions, Session};
use crate::sandbox::Sandbox;
use crate::sys::now;

/// A run that takes ten times as long as without a fault, and this much more, may hang. It is then
/// repeated with the user's limit.
const SUSPICIOUS: Duration = Duration::from_secs(2);

pub(super) struct Launcher<'a> {
    program: &'a Program,
    explore: &'a SearchOptions,
    budget: &'a Budget<'a>,
    stop: &'a AtomicBool,
    recorder: &'a Recorder,
    /// How long the program takes without a fault.
    usual: Duration,
    /// False if a restart hangs even without a fault.
    restarts: bool,
    checks_restarts: bool,
    /// The stacks that have been resolved so far.
    stacks: RefCell<Vec<Vec<Frame>>>,
    sandbox: Option<Arc<Sandbox>>,
}

/// A run of the program and its restart, in one recording.
pub(super) struct FaultRun {
    pub recording: Recording,
    pub first: Run,
    pub restart: Option<Run>,
    /// `None` in a run that only shows what happens without a fault.
    pub fault: Option<Struck>,
    pub has_waited_for_space: bool,
    pub time_limit: Duration,
}

/// A fault that was injected.
pub(super) struct Struck {
    pub target: Target,
    pub call: FileCall,
    pub decision: Decision,
    /// This one included. A full disk refuses more than one call.
    pub failed_calls: u64,
    /// See [`Injector::failed_writes`].
    pub failed_writes: BTreeMap<String, usize>,
}

impl Struck {
    /// The first event of what the program did next.
    pub fn next_event(&self, recording: &Recording) -> usize {
        let own = recording.events.get(self.call.event).is_some_and(|event| {
            let is_short = matches!(self.decision, Decision::Short(_)) && !self.call.continues;
            is_short
                || matches!(event.op, Op::SyncFailed { .. }) && self.call.kind == CallKind::Sync
        });
        self.call.event + usize::from(own)
    }
}

impl FaultRun {
    pub fn struck(&self) -> &Struck {
        self.fault.as_ref().expect("it is a run with a fault")
    }

    /// The events from `start` up to the next acknowledgement or the end of the first process.
    pub fn until_acknowledged(&self, start: usize) -> Range<usize> {
        let end = self.first.events.end;
        let is_print = |event: &usize| self.recording.events[*event].op.is_print();
        start.min(end)..(start..end).find(is_print).unwrap_or(end)
    }

    /// The events between the fault and the next acknowledgement, if they change any file.
    pub fn error_handling(&self) -> Option<Range<usize>> {
        let range = self.until_acknowledged(self.struck().next_event(&self.recording));
        let mut events = self.recording.events[range.clone()].iter();
        events.any(|event| event.op.is_numbered()).then_some(range)
    }
}

impl<'a> Launcher<'a> {
    pub fn new(
        search: &FaultSearch<'a>,
        recorder: &'a Recorder,
        sandbox: Option<Arc<Sandbox>>,
        budget: &'a Budget<'a>,
        stop: &'a AtomicBool,
    ) -> Self {
        Launcher {
            program: search.program,
            explore: search.explore,
            budget,
            stop,
            recorder,
            usual: Duration::ZERO,
            restarts: true,
            checks_restarts: search.checking.may_restart(),
            stacks: RefCell::default(),
            sandbox,
        }
    }

    pub fn restarts(&self) -> bool {
        self.restarts
    }

    /// Whether the check applies to the states of a restart. Old-or-new only compares its result.
    pub fn checks_restarts(&self) -> bool {
        self.checks_restarts
    }

    fn has_timed_out(&self, run: &FaultRun) -> bool {
        let restart = run.restart.as_ref().filter(|_| self.checks_restarts);
        run.first.timed_out || restart.is_some_and(|it| it.timed_out)
    }

    /// Runs the program as `recorded`, and lists its calls. This comes before all other runs.
    pub fn without_fault(
        &mut self,
        recorded: &Recording,
        with_reads: bool,
    ) -> Result<(FaultRun, Vec<FileCall>), Stop> {
        let calls: Arc<Mutex<Vec<FileCall>>> = Arc::default();
        let seen = calls.clone();
        let list = move |call: &FileCall| {
            let mut calls = lock(&seen);
            let is_start =
                |start: &&mut FileCall| start.kind == call.kind && start.site == call.site;
            if !call.continues {
                calls.push(call.clone());
            } else if let Some(start) = calls.iter_mut().rfind(is_start) {
                start.blocks_added += call.blocks_added;
            }
            Decision::Proceed
        };
        let (mut session, began) = (self.prepare(Box::new(list), with_reads)?, now());
        let first = self.start(&mut session, self.explore.time)?;
        let usual = began.elapsed();
        if first.timed_out {
            return Err(Stop::Stopped);
        }
        if first.end != recorded.end {
            return Err(Stop::NotRepeatable(describe::ending(&first, usual)));
        }
        self.usual = usual;
        let (short, long) = self.time_limits();
        let time_limit = if self.checks_restarts { long } else { short };
        let restart = self.restart(&mut session, time_limit)?;
        let recording = session.finish_in_memory()?;
        // Too few calls would make a pass mean little. Some programs vary, so this is lenient.
        let (now, then) = (first.events.len(), recorded.events.len());
        if 2 * now < then {
            return Err(Stop::NotRepeatable(format!(
                "it has {} and acknowledgements instead of {then}. If it reads its standard input, \
                 redirect that from a file",
                plural(now as u64, "operation")
            )));
        }
        self.restarts = !restart.timed_out;
        let run = FaultRun {
            recording,
            first,
            restart: Some(restart),
            fault: None,
            has_waited_for_space: false,
            time_limit,
        };
        Ok((run, std::mem::take(&mut lock(&calls))))
    }

    /// One more run without a fault, and without a restart.
    pub fn again(&self) -> Result<Recording, Stop> {
        let mut session =
            self.prepare(Box::new(|_| Decision::Proceed), /* with_reads */ false)?;
        self.start(&mut session, self.time_limits().1)?;
        Ok(session.finish_in_memory()?)
    }

    /// A run without a fault, and its restart. With `kill_after`, the first process is killed at its
    /// first call after so many events.
    pub fn twice(&self, kill_after: Option<usize>) -> Result<FaultRun, Stop> {
        let hook = move |call: &FileCall| match kill_after {
            Some(events) if call.event >= events && can_fail(call.kind) => Decision::Kill,
            _ => Decision::Proceed,
        };
        let mut session = self.prepare(Box::new(hook), /* with_reads */ false)?;
        let time_limit = self.time_limits().1;
        let first = self.start(&mut session, time_limit)?;
        let restart = Some(self.restart(&mut session, time_limit)?);
        Ok(FaultRun {
            recording: session.finish_in_memory()?,
            first,
            restart,
            fault: None,
            has_waited_for_space: false,
            time_limit,
        })
    }

    /// A run in which the program does and prints nothing after the fault, until it is restarted.
    /// `None` if it does not make the call.
    pub fn stopping_at(&self, target: Target) -> Result<Option<FaultRun>, Stop> {
        let injector = Injector::new(target, self.explore.options.profile).stopping();
        let mut run = self.run(target, injector, self.time_limits().1)?;
        let Some(fault) = &run.fault else {
            return Ok(None);
        };
        // The hook is not asked before a line is printed.
        let removed = run
            .recording
            .remove_prints(fault.call.event..run.first.events.end);
        run.first.events.end -= removed;
        if let Some(Run { events, .. }) = &mut run.restart {
            *events = events.start - removed..events.end - removed;
        }
        Ok(Some(run))
    }

    /// `None` if the program does not make the call. Unless it `is_patient`, a run that takes
    /// suspiciously long counts as a hang at once.
    pub fn with_fault(
        &self,
        planned: &Planned,
        is_patient: bool,
    ) -> Result<Option<FaultRun>, Stop> {
        let (short, long) = self.time_limits();
        let profile = self.explore.options.profile;
        for target in std::iter::once(planned.target).chain(planned.fallback) {
            let mut run = self.run(target, Injector::new(target, profile), short)?;
            if self.has_timed_out(&run) && run.fault.is_some() && is_patient && short < long {
                run = self.run(target, Injector::new(target, profile), long)?;
            }
            if run.fault.is_some() {
                return Ok(Some(run));
            }
        }
        Ok(None)
    }

    /// A run in which the program is killed at the target. What fails after that needs no fault.
    pub fn with_kill(&self, target: Target) -> Result<FaultRun, Stop> {
        let injector = Injector::new(target, self.explore.options.profile).killing();
        self.run(target, injector, self.time_limits().1)
    }

    /// Adds the source lines, which only a finding needs.
    pub fn with_stacks(&self, mut run: FaultRun) -> FaultRun {
        let used = run.recording.events.iter().map(|event| event.stack);
        let last = used.chain([run.struck().call.stack]).flatten().max();
        let mut stacks = self.stacks.borrow_mut();
        if last.is_some_and(|last| last as usize >= stacks.len()) {
            *stacks = self.recorder.stacks();
        }
        run.recording.stacks.clone_from(&stacks);
        run
    }

    fn time_limits(&self) -> (Duration, Duration) {
        let long = self.explore.check_limit.saturating_add(2 * self.usual);
        (long.min(SUSPICIOUS + 10 * self.usual), long)
    }

    fn run(&self, target: Target, injector: Injector, limit: Duration) -> Result<FaultRun, Stop> {
        let injector = Arc::new(Mutex::new(injector));
        let shared = injector.clone();
        let hook = move |call: &FileCall| lock(&shared).decide(call);
        let mut session = self.prepare(Box::new(hook), target.kind == CallKind::Read)?;
        let mut first = self.start(&mut session, limit)?;
        let struck = lock(&injector).struck.take();
        let may_restart = struck.is_some() && !first.timed_out && self.restarts;
        // After a failed sync, btrfs reverts the pages and ext4 with data=journal is read-only. So
        // no process builds on the page cache.
        let keeps_cache = matches!(struck, Some((_, Decision::Kill)))
            || !is_sync(target.kind)
            || matches!(
                self.explore.options.profile.failed_sync(),
                FailedSync::KeepsSectors | FailedSync::KeepsPages
            );
        let restart = (may_restart && keeps_cache).then(|| self.restart(&mut session, limit));
        let mut restart = restart.transpose()?;
        let recording = session.finish_in_memory()?;
        // As in the messages of checks: the path differs from run to run.
        if let Some(dir) = recording.directory() {
            for process in std::iter::once(&mut first).chain(&mut restart) {
                process.stderr = process.stderr.replace(&*dir.to_string_lossy(), "DIR");
            }
        }
        let injector = lock(&injector);
        Ok(FaultRun {
            recording,
            first,
            restart,
            fault: struck.map(|(call, decision)| Struck {
                target,
                call,
                decision,
                failed_calls: injector.failed_calls,
                failed_writes: injector.failed_writes.clone(),
            }),
            has_waited_for_space: injector.has_waited_for_space,
            time_limit: limit,
        })
    }

    fn prepare(&self, hook: FaultHook, with_reads: bool) -> Result<Session<'a>, Stop> {
        if !self.budget.has_time() {
            return Err(Stop::Stopped);
        }
        let session = self.recorder.prepare(self.program, self.stop);
        self.require_no_refusal()?;
        let mut session = session?.ok_or(Stop::Stopped)?;
        session.set_hook(hook, with_reads);
        Ok(session)
    }

    /// Whatever a program does after a refused call is not its answer to a fault.
    fn require_no_refusal(&self) -> Result<(), Stop> {
        let refusal = self.sandbox.as_ref().and_then(|sandbox| sandbox.refusal());
        let who = "the program or its setup";
        refusal.map_or(Ok(()), |refusal| {
            Err(Trouble::WritesOutside { who, refusal }.into())
        })
    }

    /// The disk is healthy again, and has space.
    fn restart(&self, session: &mut Session<'_>, limit: Duration) -> Result<Run, Stop> {
        session.set_hook(Box::new(|_| Decision::Proceed), /* with_reads */ false);
        self.start(session, limit)
    }

    fn start(&self, session: &mut Session<'_>, limit: Duration) -> Result<Run, Stop> {
        let options = RunOptions {
            time_limit: Some(limit),
            quiet: true,
            stderr: None,
            stdin: Some(crate::run::repeated_input().map_err(RecordError::Io)?),
        };
        let run = session.run(self.program, options, self.stop)?;
        self.require_no_refusal()?;
        // Ctrl-C reaches the program too, which must not look like its answer to the fault.
        if self.budget.is_cancelled() {
            return Err(Stop::Stopped);
        }
        Ok(run)
    }
}
