//! A small world for the campaigns about one subject each: servers with any settings,
//! and a ledger of what each has applied.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Cursor;
use std::net::{IpAddr, Ipv4Addr};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use afterimage_madsim::{Error as TestError, Test};
use afterimage_server::engine::rule::Rule;
use afterimage_server::{
    Client, ClientConfig, Config, Error, Index, NodeId, Security, Server, SnapshotSource,
    StateMachine, found,
};
use madsim::rand::{Rng, thread_rng};
use madsim::runtime::{Handle, NodeHandle};
use madsim::time::sleep;

pub const ELECTION_TIMEOUT: Duration = Duration::from_millis(200);

pub fn draw(range: Range<u64>) -> u64 {
    thread_rng().gen_range(range)
}

pub fn pick<T: Clone>(choices: &[T]) -> T {
    choices[draw(0..choices.len() as u64) as usize].clone()
}

pub async fn sleep_ms(range: Range<u64>) {
    sleep(Duration::from_millis(draw(range))).await;
}

pub fn address(id: u64) -> String {
    format!("10.0.0.{id}:7000")
}

fn members(ids: &[u64]) -> impl Iterator<Item = (NodeId, String)> {
    ids.iter().map(|&id| (NodeId(id), address(id)))
}

pub fn config(id: u64, founders: &[u64]) -> Config {
    let mut config = Config::new("sim", NodeId(id), "raft", members(founders));
    config.security = Security::Plaintext;
    config.election_timeout = ELECTION_TIMEOUT;
    config.snapshot_every = pick(&[10, 40, 1000]);
    config.store.segment_bytes = 8192;
    config.store.trailing_entries = 0;
    config.store.reserve_bytes = 0;
    config
}

/// Makes a server a founder with all its `members`, unless it has a directory.
pub async fn found_if_empty(config: &Config) {
    let founders = config.members.keys().copied();
    match found(&config.cluster, config.id, &config.dir, founders).await {
        Ok(()) | Err(Error::Refused(_)) => {}
        Err(error) => panic!("{error}"),
    }
}

pub fn client_config(
    servers: &[u64],
    timeout: Duration,
    attempt_timeout: Duration,
) -> ClientConfig {
    let mut config = ClientConfig::new("sim", members(servers));
    (config.timeout, config.attempt_timeout) = (timeout, attempt_timeout);
    config
}

pub fn client(servers: &[u64], timeout: Duration, attempt_timeout: Duration) -> Client {
    Client::new(client_config(servers, timeout, attempt_timeout)).unwrap()
}

/// The machine at [`address`], which runs `program` at each start.
pub fn server_machine<F: Future<Output = ()> + 'static>(
    id: u64,
    program: impl Fn() -> F + Send + Sync + 'static,
) -> NodeHandle {
    let ip = IpAddr::V4(Ipv4Addr::new(10, 0, 0, id as u8));
    Handle::current().create_node().ip(ip).init(program).build()
}

pub fn client_machine(number: u8) -> NodeHandle {
    let ip = IpAddr::V4(Ipv4Addr::new(10, 0, 1, number));
    Handle::current().create_node().ip(ip).build()
}

/// What the servers of a run have done, across their restarts.
#[derive(Clone, Default)]
pub struct Ledger(Arc<Mutex<Records>>);

#[derive(Default)]
pub struct Records {
    /// Who has applied each command, and at which index.
    pub applied: BTreeMap<String, BTreeSet<(u64, Index)>>,
    pub running: BTreeMap<u64, Server>,
    /// The servers that have stopped for good.
    pub stopped: BTreeMap<u64, Error>,
}

impl Ledger {
    pub fn get(&self) -> MutexGuard<'_, Records> {
        self.0.lock().unwrap()
    }

    /// The indexes at which a command has taken effect.
    pub fn indexes(&self, command: &str) -> BTreeSet<Index> {
        let applied = self.get().applied.get(command).cloned();
        applied.iter().flatten().map(|(_, at)| *at).collect()
    }

    /// Starts a founder on a new machine, with the settings that `config` gives at each start.
    pub fn start(
        &self,
        id: u64,
        config: impl Fn() -> Config + Send + Sync + 'static,
    ) -> NodeHandle {
        self.launch(id, /* is_founder */ true, config)
    }

    /// Like `start`, for a server on an empty directory.
    pub fn join(&self, id: u64, config: impl Fn() -> Config + Send + Sync + 'static) -> NodeHandle {
        self.launch(id, /* is_founder */ false, config)
    }

    fn launch(
        &self,
        id: u64,
        is_founder: bool,
        config: impl Fn() -> Config + Send + Sync + 'static,
    ) -> NodeHandle {
        // Weak, or the runtime and the ledger would keep each other alive.
        let weak = Arc::downgrade(&self.0);
        server_machine(id, move || {
            Ledger(weak.upgrade().unwrap()).serve(config(), is_founder)
        })
    }

    /// A state machine that reports to this ledger.
    pub fn machine(&self, id: u64) -> impl StateMachine + use<> {
        Reporter(id, self.clone())
    }

    async fn serve(self, config: Config, is_founder: bool) {
        let id = config.id.0;
        if is_founder {
            found_if_empty(&config).await;
        }
        let server = Server::start(config, self.machine(id)).await.unwrap();
        self.get().running.insert(id, server.clone());
        let error = server.stopped().await.unwrap_err();
        self.get().running.remove(&id);
        self.get().stopped.insert(id, error);
    }

    /// Ends the run: the servers' handles refer to the ledger.
    pub fn close(&self) {
        let running = std::mem::take(&mut self.get().running);
        drop(running);
    }
}

/// Has no state, and answers a command with its index.
struct Reporter(u64, Ledger);

impl StateMachine for Reporter {
    fn apply(&mut self, index: Index, command: &[u8]) -> Vec<u8> {
        let command = String::from_utf8(command.to_vec()).unwrap();
        let applied = &mut self.1.get().applied;
        applied.entry(command).or_default().insert((self.0, index));
        index.to_string().into()
    }
    fn query(&self, _: &[u8]) -> Vec<u8> {
        Vec::new()
    }
    fn snapshot(&self) -> Box<dyn SnapshotSource> {
        Box::new(Cursor::new(Vec::new()))
    }
    fn reset(&mut self) {}
    fn restore(&mut self, _: &[u8]) {}
    fn restored(&mut self) -> Result<(), String> {
        Ok(())
    }
}

/// What a run has met.
pub type Met = Vec<&'static str>;

fn simulate<F: Future<Output = Met>>(
    seeds: Range<u64>,
    bug: Option<Rule>,
    run: fn() -> F,
) -> Result<(u64, BTreeMap<&'static str, u64>), TestError> {
    let total = Mutex::new(BTreeMap::new());
    let test = Test::new().first_seed(seeds.start);
    let test = test.seeds(seeds.end - seeds.start).allow_unfired_faults();
    let test = if bug.is_some() {
        test.shrink_runs(0)
    } else {
        test
    };
    let report = test.try_run(|| async {
        let _bug = bug.map(Rule::broken);
        for met in run().await {
            *total.lock().unwrap().entry(met).or_default() += 1;
        }
    })?;
    Ok((report.seeds, total.into_inner().unwrap()))
}

/// Runs this many seeds, unless the `MADSIM_TEST_*` variables choose others. Together they must
/// meet all that is `required`.
pub fn campaign<F: Future<Output = Met>>(seeds: u64, required: &[&str], run: fn() -> F) {
    let (ran, total) = simulate(0..seeds, None, run).unwrap_or_else(|error| panic!("{error}"));
    println!("in {ran} seeds: {total:#?}");
    for name in required {
        assert!(ran < seeds || total.contains_key(name), "never met: {name}");
    }
}

/// Checks that `seed`, or after a change of the runs a later one, fails with this `message` when
/// the rule is broken, and passes when it is kept.
pub fn detect<F: Future<Output = Met>>(bug: Rule, seed: u64, message: &str, run: fn() -> F) {
    let Err(TestError::Failed(failure)) = simulate(seed..seed + 200, Some(bug), run) else {
        panic!("200 seeds do not detect a broken {bug:?}");
    };
    println!("{bug:?}: seed {}: {}", failure.seed, failure.message);
    assert!(failure.message.contains(message), "{}", failure.message);
    if let Err(error) = simulate(failure.seed..failure.seed + 1, None, run) {
        panic!("the seed fails without {bug:?} too: {error}");
    }
}
