//! Tests your state machine on the real server, under simulated faults. It needs `--cfg madsim`.
//! `docs/raft-tutorial.md` lists what it finds.

// A run (`run`) starts 3 or 5 servers and a spare one (`world`), with finite `resources`. Clients
// (`workload`, `load`, `overload`, `probes`) and an `operator` use them while faults strike (`nemesis`). Every
// eighth seed damages disks instead (`repair`). Each state machine is wrapped (`checked`). A run
// fails if `replicas` differ, even a `late` one, if no serial order explains the `history`, if Raft's invariants break
// (`monitor`), or if healthy servers do not serve (`availability`).
mod availability;
mod checked;
mod dice;
mod divergence;
mod health;
mod history;
mod late;
mod load;
#[allow(missing_docs, reason = "`parts` exports it, for our own tests")]
mod machine_faults;
#[allow(missing_docs, reason = "`parts` exports it, for our own tests")]
mod monitor;
mod nemesis;
mod operator;
mod overload;
mod probes;
mod relay;
mod repair;
mod replicas;
#[allow(missing_docs, reason = "`parts` exports it, for our own tests")]
mod resources;
#[allow(missing_docs, reason = "`parts` exports it, for our own tests")]
mod run;
mod service;
mod workload;
#[allow(missing_docs, reason = "`parts` exports it, for our own tests")]
mod world;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use std::{fmt, io};

pub use afterimage_madsim::{Error, Fs, Report, Test};

pub use self::dice::Dice;
pub use self::history::Call;

use self::monitor::Seen;
use self::service::{Check, Generator, Inspection, Open, Service, Subject};
use crate::{DiskMachine, StateMachine};

/// One run takes seconds without optimization, and shrinking wants hundreds.
const SHRINK_TIME: Duration = Duration::from_secs(20);

/// The parts of a simulated run, from which the server's own tests script particular faults. A test
/// of a state machine needs only [`Simulation`].
pub mod parts {
    pub use super::divergence::diverge;
    pub use super::health::Ailment;
    pub use super::machine_faults::{MachineFault, POISON};
    pub use super::monitor::{Coverage, Seen};
    pub use super::relay::{Link, run as relay};
    pub use super::resources::{CROWD, Resources, SLOW_CALL, Slow};
    pub use super::run::{Wanted, narrate, run};
    pub use super::world::{ELECTION_TIMEOUT, World, address, now};
    pub use crate::compare::model::explore_comparisons;
    pub use crate::net::names::simulated::set_name;

    /// The state machine and the workload, as [`World::start`] and [`run`] take them.
    pub fn service<M: 'static>(simulation: &super::Simulation<M>) -> super::Service {
        simulation.service()
    }
}

/// A state machine and its workload. [`Simulation::run`] is the whole test.
#[must_use = "a simulation does nothing until `run`"]
pub struct Simulation<M> {
    open: Open<M>,
    wrap: fn(M, Inspection<M>) -> Box<dyn Subject>,
    is_durable: bool,
    inspection: Inspection<M>,
    commands: Option<Generator>,
    queries: Option<Generator>,
    history_checks: Vec<Check<[Call]>>,
    test: Test,
}

impl<M: 'static> Simulation<M> {
    /// `new` makes the state machine at each start of a server.
    pub fn new(new: impl Fn() -> M + Send + Sync + 'static) -> Self
    where
        M: StateMachine,
    {
        Simulation::of(Arc::new(move |_| Ok(new())), service::plain)
    }

    /// `open` gets the server's simulated disk, on which the directory `raft` is taken.
    pub fn durable(open: impl Fn(Arc<dyn Fs>) -> io::Result<M> + Send + Sync + 'static) -> Self
    where
        M: DiskMachine,
    {
        Simulation {
            is_durable: true,
            ..Simulation::of(Arc::new(open), service::durable)
        }
    }

    fn of(open: Open<M>, wrap: fn(M, Inspection<M>) -> Box<dyn Subject>) -> Self {
        Simulation {
            open,
            wrap,
            is_durable: false,
            inspection: Inspection {
                invariants: Vec::new(),
                views: Vec::new(),
            },
            commands: None,
            queries: None,
            history_checks: Vec::new(),
            test: Test::new(),
        }
    }

    /// Draws a command. Required.
    pub fn commands<B: Into<Vec<u8>>>(
        mut self,
        draw: impl Fn(&mut Dice) -> B + Send + Sync + 'static,
    ) -> Self {
        self.commands = Some(Arc::new(move |dice| draw(dice).into()));
        self
    }

    /// Draws a query. Required. Replicas are compared by their answers to some of these.
    pub fn queries<B: Into<Vec<u8>>>(
        mut self,
        draw: impl Fn(&mut Dice) -> B + Send + Sync + 'static,
    ) -> Self {
        self.queries = Some(Arc::new(move |dice| draw(dice).into()));
        self
    }

    /// Adds a check that runs after each command and each restore, and panics if it fails.
    pub fn invariant(mut self, check: impl Fn(&M) + Send + Sync + 'static) -> Self {
        self.inspection.invariants.push(Arc::new(check));
        self
    }

    /// Also compares replicas by this value, for state that no query shows.
    pub fn compare<V: PartialEq + fmt::Debug + Send + 'static>(
        mut self,
        view: impl Fn(&M) -> V + Send + Sync + 'static,
    ) -> Self {
        self.inspection
            .views
            .push(Arc::new(move |machine| Box::new(view(machine))));
        self
    }

    /// Adds a check of all commands and linearizable reads of a run, which panics if it fails.
    pub fn check_history(mut self, check: impl Fn(&[Call]) + Send + Sync + 'static) -> Self {
        self.history_checks.push(Arc::new(check));
        self
    }

    /// Chooses the seeds, and how long a failure is shrunk. Default: `Test::new()`, 100 seeds.
    /// Unless it has a [`Test::shrink_time`], that is 20 s.
    pub fn with(mut self, test: Test) -> Self {
        self.test = test;
        self
    }

    /// Runs all seeds, and prints what they have covered. A failure is printed at once, and then shrunk.
    ///
    /// # Panics
    ///
    /// With the shrunk failure and the command that replays it.
    #[track_caller]
    pub fn run(&self) -> Report {
        match self.run_as(self.test.clone().show_progress()) {
            Ok(report) => {
                eprintln!("{report}");
                report
            }
            Err(error) => panic!("{error}"),
        }
    }

    /// Like [`Simulation::run`], but returns the failure and does not print it.
    ///
    /// # Panics
    ///
    /// Without a generator, or if no command has changed anything that is compared.
    #[track_caller]
    pub fn try_run(&self) -> Result<Report, Error> {
        self.run_as(self.test.clone())
    }

    #[track_caller]
    fn run_as(&self, test: Test) -> Result<Report, Error> {
        let test = test.default_shrink_time(SHRINK_TIME);
        let (service, has_changed) = (self.service(), AtomicBool::new(false));
        // Each seed draws only some kinds of faults.
        let report = test.allow_unfired_faults().try_run(|| async {
            let coverage = run::run(service.clone(), &|_| true).await;
            has_changed.fetch_or(coverage.contains_key(&Seen::StateChanged), Relaxed);
        })?;
        assert!(
            has_changed.into_inner() || run::is_replay(),
            "vacuous: no command has changed the answer to any query. Check that the state machine \
             understands the generated ones, or call `compare`"
        );
        Ok(report)
    }

    #[track_caller]
    fn service(&self) -> Service {
        let (open, wrap, inspection) = (self.open.clone(), self.wrap, self.inspection.clone());
        Service {
            open: Arc::new(move |fs| Ok(wrap(open(fs)?, inspection.clone()))),
            is_durable: self.is_durable,
            commands: self
                .commands
                .clone()
                .expect("call `Simulation::commands` first"),
            queries: self
                .queries
                .clone()
                .expect("call `Simulation::queries` first"),
            history_checks: self.history_checks.clone(),
        }
    }
}

impl<M> fmt::Debug for Simulation<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Simulation")
            .field("test", &self.test)
            .finish_non_exhaustive()
    }
}
