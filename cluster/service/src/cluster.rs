//! The builder with which a test describes its nodes, its client and its faults.

use std::cell::Cell;
use std::panic::Location;
use std::path::PathBuf;
use std::process::Termination;
use std::thread;
use std::time::Duration;

use afterimage_disk::disk::Profile;
use afterimage_disk::regressions;
use afterimage_history::Isolation;
use afterimage_sim::Fault;
use toml::Value;
use tracing_subscriber::filter::Targets;

use crate::adapter::{self, Connection};
use crate::budget::{Budget, SEEDS_DEFAULT};
use crate::clients::model;
use crate::description::{Description, Serves, duration_value};
use crate::node::{Node, NodeResult};
use crate::outcome::Outcome;
use crate::programs::{NodeProgram, Programs, hidden_panics, test_name};
use crate::regressions::Regressions;
use crate::script::{self, Script, ScriptBody};
use crate::search::Search;

/// A service and its client, to be simulated under faults.
///
/// Each node and each client is a process that runs the test again from its beginning, up to the first call of
/// [`run`](Cluster::run). So the closures share no memory with each other or with the test, and what precedes
/// `run` must build the same cluster each time.
#[must_use = "nothing is tested until `run` is called"]
pub struct Cluster<'a> {
    programs: Programs<'a>,
    description: Description,
    trusts_panic_hooks: bool,
    profile: Profile,
    seeds: u64,
    jobs: usize,
    regression_dir: Option<PathBuf>,
    report_dir: Option<PathBuf>,
}

impl Default for Cluster<'_> {
    fn default() -> Self {
        Cluster::new()
    }
}

/// The programs.
impl<'a> Cluster<'a> {
    /// A cluster without nodes. It runs 24 seeds with all faults but damage, on the harshest disk that POSIX allows.
    pub fn new() -> Self {
        Cluster {
            programs: Programs::default(),
            description: Description {
                tracing_filter: Some("info".to_owned()),
                ..Description::default()
            },
            trusts_panic_hooks: false,
            profile: Profile::default(),
            seeds: SEEDS_DEFAULT,
            jobs: thread::available_parallelism().map_or(1, usize::from),
            regression_dir: None,
            report_dir: None,
        }
    }

    /// Adds nodes that run `main` at each start. A cluster has up to seven nodes.
    ///
    /// `main` returns what a program's `main` may return, or a future of that, which runs on tokio's multi-threaded
    /// runtime. It must keep running: its end fails the test, unless a fault of its disk explains that.
    #[track_caller]
    pub fn nodes<Style, R: NodeResult<Style>>(
        mut self,
        count: usize,
        main: impl FnOnce(Node) -> R + Send + 'a,
    ) -> Self {
        let main = Box::new(move |node| R::run(|| main(node)));
        (self.programs).add_nodes(count, NodeProgram::Closure(Cell::new(Some(main))));
        self
    }

    /// Adds nodes that run a command, such as `[env!("CARGO_BIN_EXE_kv"), "--id", "{id}", "--dir", "{data}"]`.
    /// `{name}`, `{address}` and `{nodes}` are filled in too.
    #[track_caller]
    pub fn binaries(
        mut self,
        count: usize,
        command: impl IntoIterator<Item: Into<String>>,
    ) -> Self {
        let command = command.into_iter().map(Into::into).collect();
        (self.programs).add_nodes(count, NodeProgram::Command(command));
        self
    }

    /// Promises that each panic hook of the [`binaries`](Cluster::binaries) calls the standard one. Without this, a
    /// test of a binary that can set a hook is inconclusive, because a panic that is not printed can't be seen.
    pub fn trust_panic_hooks(mut self) -> Self {
        self.trusts_panic_hooks = true;
        self
    }

    /// Says when the nodes that were added last must answer clients.
    ///
    /// # Panics
    ///
    /// If there are no nodes yet.
    #[track_caller]
    pub fn serves(mut self, serves: Serves) -> Self {
        let last = self.programs.groups.len().checked_sub(1);
        let last = last.expect("`serves` follows the `nodes` that it is about");
        self.description.serves.insert(last, serves);
        self
    }

    /// Checks the service with the test's own code and assertions, in place of a model and its client.
    ///
    /// `body` runs once in each run, on a machine of its own, as soon as each node has opened a port. It returns `()`,
    /// a [`ScriptResult`](crate::ScriptResult), or a future of either, which runs on tokio's multi-threaded runtime.
    /// Its panic or its error fails the test. The faults of the seed or of the plan strike until it returns, and
    /// it has [`recovery_limit`](Cluster::recovery_limit) to return after them. With `faults([])`, the only faults
    /// are those that it causes through its [`Script`].
    #[track_caller]
    pub fn script<Style, R: ScriptBody<Style>>(
        mut self,
        body: impl FnOnce(Script) -> R + Send + 'a,
    ) -> Self {
        (self.programs).set_client(move |any_node| script::play(any_node, body).report());
        self
    }

    /// Gives a variable to all nodes and clients, which have none of the host's but `PATH`.
    pub fn env(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.description.env.insert(name.into(), value.into());
        self
    }

    /// Chooses the events of `tracing` that go to the logs, such as `"warn,kv=debug"`. The default is `"info"`.
    /// `None` installs no subscriber, for a node that installs its own.
    ///
    /// # Panics
    ///
    /// If the filter can't be parsed.
    #[track_caller]
    pub fn tracing<'f>(mut self, filter: impl Into<Option<&'f str>>) -> Self {
        let filter = filter.into();
        if let Some(Err(why)) = filter.map(str::parse::<Targets>) {
            panic!("invalid filter: {why}");
        }
        self.description.tracing_filter = filter.map(str::to_owned);
        self
    }
}

/// The client. Each of these methods takes a closure that makes a client of one node. It returns the client, a
/// `Result` of it, or a future of either, and is called again after each error.
impl<'a> Cluster<'a> {
    /// Checks the service through a [`RegisterClient`](crate::RegisterClient).
    #[track_caller]
    pub fn register<Shape, C: Connection<model::Register, Shape>>(
        self,
        connect: impl FnMut(Node) -> C + Send + 'a,
    ) -> Self {
        self.client("register", connect)
    }

    /// Checks the service through a [`KvClient`](crate::KvClient).
    #[track_caller]
    pub fn kv<Shape, C: Connection<model::Kv, Shape>>(
        self,
        connect: impl FnMut(Node) -> C + Send + 'a,
    ) -> Self {
        self.client("kv", connect)
    }

    /// Checks the service through a [`SetClient`](crate::SetClient).
    #[track_caller]
    pub fn set<Shape, C: Connection<model::Set, Shape>>(
        self,
        connect: impl FnMut(Node) -> C + Send + 'a,
    ) -> Self {
        self.client("set", connect)
    }

    /// Checks the service through a [`QueueClient`](crate::QueueClient).
    #[track_caller]
    pub fn queue<Shape, C: Connection<model::Queue, Shape>>(
        self,
        connect: impl FnMut(Node) -> C + Send + 'a,
    ) -> Self {
        self.client("queue", connect)
    }

    /// Checks the service through a [`LogClient`](crate::LogClient).
    #[track_caller]
    pub fn log<Shape, C: Connection<model::Log, Shape>>(
        self,
        connect: impl FnMut(Node) -> C + Send + 'a,
    ) -> Self {
        self.client("log", connect)
    }

    /// Checks through a [`ListAppendClient`](crate::ListAppendClient) that transactions have this `isolation`.
    #[track_caller]
    pub fn list_append<Shape, C: Connection<model::ListAppend, Shape>>(
        self,
        isolation: Isolation,
        connect: impl FnMut(Node) -> C + Send + 'a,
    ) -> Self {
        (self.client("list-append", connect)).with_key("isolation", isolation.name())
    }

    #[track_caller]
    fn client<Model, Shape, C: Connection<Model, Shape>>(
        mut self,
        model: &str,
        connect: impl FnMut(Node) -> C + Send + 'a,
    ) -> Self {
        (self.programs).set_client(move |any_node| adapter::serve(any_node, connect).report());
        self.with_key("model", model)
    }

    /// Names all operations of the workload, as in `["read", "write", "cas"]`. By default, it has those that a
    /// client must implement, and a set is read only at the end.
    pub fn operations<'n>(mut self, names: impl IntoIterator<Item = &'n str>) -> Self {
        let names = Vec::from_iter(names);
        (self.description.workload).insert("operations".to_owned(), names.into());
        self
    }

    /// The simulated time after which an operation is given up, with an unknown outcome. The default is 5 s.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        (self.description.workload).insert("timeout".to_owned(), duration_value(timeout));
        self
    }
}

/// The faults, and what the service must do in spite of them.
impl Cluster<'_> {
    /// The kinds of faults from which each seed draws its own, in place of [`Fault::ALL`].
    pub fn faults(self, faults: impl IntoIterator<Item = Fault>) -> Self {
        let names = Value::try_from(Vec::from_iter(faults)).expect("each fault has a name");
        self.with_key("faults", names)
    }

    /// What the nodes' filesystems may leave after a power cut. The default is the worst that POSIX allows.
    pub fn profile(mut self, profile: Profile) -> Self {
        self.profile = profile;
        self
    }

    /// The simulated time in which the first operation must succeed. The default is 60 s.
    pub fn start_limit(self, limit: Duration) -> Self {
        self.with_key("start_limit", duration_value(limit))
    }

    /// The simulated time after the faults in which the service must answer again, and a script must return.
    /// The default is 60 s.
    pub fn recovery_limit(self, limit: Duration) -> Self {
        self.with_key("recovery_limit", duration_value(limit))
    }

    /// Checks during the faults too that a healthy majority takes a write within this simulated time.
    pub fn available_within(self, limit: Duration) -> Self {
        self.with_key("available_within", duration_value(limit))
    }

    /// For a set or a log: lets the nodes' copies lag for this simulated time after the last write.
    pub fn lag_limit(self, limit: Duration) -> Self {
        self.with_key("lag_limit", duration_value(limit))
    }

    fn with_key(mut self, key: &str, value: impl Into<Value>) -> Self {
        self.description.keys.insert(key.to_owned(), value.into());
        self
    }
}

/// The runs.
impl Cluster<'_> {
    /// The number of seeds, unless `AFTERIMAGE_SEEDS` or `AFTERIMAGE_TIME` is set.
    pub fn seeds(mut self, seeds: u64) -> Self {
        self.seeds = seeds;
        self
    }

    /// The number of runs at a time, which changes no result. The default is one for each core.
    pub fn jobs(mut self, jobs: usize) -> Self {
        self.jobs = jobs;
        self
    }

    /// Where the test's regressions are. For the test `NAME` in `tests/kv.rs`, the default is
    /// `tests/kv.regressions/NAME`.
    pub fn regression_dir(mut self, dir: impl Into<PathBuf>) -> Self {
        self.regression_dir = Some(dir.into());
        self
    }

    /// Where the HTML report of a violation is written. The default is `afterimage` in Cargo's target directory.
    pub fn report_dir(mut self, dir: impl Into<PathBuf>) -> Self {
        self.report_dir = Some(dir.into());
        self
    }

    /// Runs the test's regressions and then its seeds, up to the first violation, which is shrunk and explained.
    ///
    /// | Variable | Effect |
    /// |---|---|
    /// | `AFTERIMAGE_SEEDS=1000` | Runs this many seeds. |
    /// | `AFTERIMAGE_TIME=8h` | Starts seeds for this long. |
    /// | `AFTERIMAGE_FIRST_SEED=TEXT` | Begins with this number, or with the hash of this text. |
    /// | `AFTERIMAGE_REPLAY=7` | Runs only this seed, and prints its trace. |
    ///
    /// # Panics
    ///
    /// If the cluster lacks nodes, has neither a client nor a script, a setting or a variable is invalid, a regression can't be read, or
    /// the test has run another `Cluster` before.
    #[track_caller]
    pub fn run(&self) -> Outcome {
        let source = Location::caller().file().as_ref();
        self.simulate(|search| {
            let dir = self.regression_dir.clone();
            let dir = dir.unwrap_or_else(|| regressions::dir_beside(source, search.test));
            search.run(Regressions(dir), &Budget::from_environment(self.seeds)?)
        })
    }

    /// Runs one written plan instead, and prints its trace. If one of its steps has no effect, the outcome is
    /// inconclusive. `docs/plans.md` has the syntax.
    ///
    /// # Panics
    ///
    /// Like [`run`](Cluster::run), and if the plan can't be parsed.
    #[track_caller]
    pub fn run_plan(&self, plan: &str) -> Outcome {
        self.simulate(|search| search.run_written(plan))
    }

    #[track_caller]
    fn simulate(&self, work: impl FnOnce(&Search) -> Result<Outcome, String>) -> Outcome {
        self.programs.play_role_if_given();
        self.programs.require_only_cluster_of_test();
        let test = test_name();
        let outcome = (self.description.load(&self.programs, &test)).and_then(|cluster| {
            let outcome = work(&Search {
                cluster: cluster.clone(),
                test: &test,
                profile: self.profile,
                jobs: self.jobs,
                report_dir: self.report_dir.as_deref(),
            })?;
            let hidden = || hidden_panics(&cluster);
            Ok(if self.trusts_panic_hooks {
                outcome.excusing("trust_panic_hooks", hidden)
            } else {
                outcome.doubting_pass(hidden)
            })
        });
        match outcome {
            Ok(outcome) => outcome,
            Err(why) => panic!("{why}"),
        }
    }
}
