//! Starts a server, and is the handle to it.

use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, OnceLock};

use tokio::sync::{Notify, Semaphore, mpsc, oneshot, watch};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::addresses::Addresses;
use crate::backup::{BACKUPS_MAX, SNAPSHOT_POLL};
use crate::call::{Answer, Call, Session};
use crate::cluster::Cluster;
use crate::compare::Comparisons;
use crate::machine::{OnDisk, User};
use crate::net::{self, Lines, Links, Shared};
use crate::rt::{self, TcpListener};
use crate::status::Counters;
use crate::telemetry::Telemetry;
use crate::workers::{self, Inbox, Parts, Running};
use crate::{
    Config, DiskMachine, Error, Freshness, Index, Leadership, NodeId, Security, StateMachine,
    Status, lock,
};

/// A running member of a cluster. Clones share it, and it stops when the last one is dropped.
///
/// Its calls ask this server once, and fail with [`Error::NotLeader`] unless it leads. They have no
/// timeout: a leader answers, or steps down when it has lost its quorum, unless its disk hangs or
/// is full. A [`Client`](crate::Client) finds the leader, retries and times out.
#[derive(Clone)]
pub struct Server(Arc<Inner>);

struct Inner {
    shared: Arc<Shared>,
    local_addr: SocketAddr,
    /// Sessions that no call is using. Each may have only one command outstanding.
    sessions: Mutex<Vec<Session>>,
    end: Arc<End>,
    _stop_on_drop: DropGuard,
}

#[derive(Default)]
struct End {
    has_come: CancellationToken,
    result: OnceLock<Result<(), Error>>,
}

impl Server {
    /// Listens, recovers the directory and restores `machine`, which must be in its initial state.
    /// It already votes and reports its status during the restore. It does not wait for a leader.
    ///
    /// On an empty directory, the server waits to be [founded](crate::Client::found), added or repaired.
    pub async fn start(config: Config, machine: impl StateMachine) -> Result<Self, Error> {
        Server::start_on(Server::listen(&config).await?, config, machine).await
    }

    /// Like [`Server::start`], for a state machine with its own files. It goes on from the data that
    /// `machine` has committed. Data without a checkpoint is removed.
    pub async fn start_durable(config: Config, machine: impl DiskMachine) -> Result<Self, Error> {
        let (listener, stop) = (Server::listen(&config).await?, CancellationToken::new());
        let machine = User::OnDisk(OnDisk::new(machine, stop.clone()));
        Server::launch(listener, config, machine, stop).await
    }

    async fn listen(config: &Config) -> Result<TcpListener, Error> {
        config.validate()?;
        let address = config
            .listen
            .as_ref()
            .unwrap_or(&config.members[&config.id]);
        let failed = || Error::io(format!("listen on {address}"));
        let resolved = rt::lookup_host(address.as_str()).await.map_err(failed())?;
        let resolved: Vec<SocketAddr> = resolved.collect();
        for candidate in &resolved {
            check_listens_safely(config, *candidate)?;
        }
        let mut listener = Err(std::io::Error::other("the name has no address"));
        for candidate in resolved {
            listener = rt::listen(candidate).await;
            if listener.is_ok() {
                break;
            }
        }
        listener.map_err(failed())
    }

    /// Like [`Server::start`], with a socket that is already bound, for example to port 0. Give
    /// it a long backlog: that of `TcpListener::bind` may be only 128.
    ///
    /// The listener is tokio's, and madsim's only under `--cfg madsim`.
    pub async fn start_on(
        listener: TcpListener,
        config: Config,
        machine: impl StateMachine,
    ) -> Result<Self, Error> {
        config.validate()?;
        let machine = User::Plain(Box::new(machine), None);
        Server::launch(listener, config, machine, CancellationToken::new()).await
    }

    async fn launch(
        listener: TcpListener,
        config: Config,
        machine: User,
        stop: CancellationToken,
    ) -> Result<Self, Error> {
        let local_addr = listener.local_addr().map_err(Error::io("listen"))?;
        check_listens_safely(&config, local_addr)?;
        let (inbox, queues) = Inbox::new();
        let (links, new_links) = Links::new();
        let (errands, new_errands) = mpsc::channel(net::CALLS_MAX);
        let (announcer, leadership) = watch::channel(Leadership::default());
        let telemetry = Telemetry::register(&config);
        let shared = Arc::new(Shared {
            addresses: Arc::new(Addresses::new(config.members.clone())),
            cluster: Arc::new(Cluster::new(config.id)),
            lines: Lines::new(2 * config.election_timeout),
            comparisons: Arc::new(Comparisons::new(&config)),
            activities: Arc::default(),
            needs_successor: Notify::new(),
            is_apply_slow: false.into(),
            failed_entry: OnceLock::new(),
            raft_leadership: Mutex::default(),
            config,
            buffers: Arc::default(),
            counters: Arc::new(Counters::register(&telemetry.labels)),
            inbox,
            errands,
            telemetry,
            backups: Arc::new(Semaphore::new(BACKUPS_MAX)),
            applied: Mutex::default(),
            ready_upto: 0.into(),
            peers_ready: Mutex::default(),
            headways: net::Headways::default(),
            applied_changed: Notify::new(),
            leadership_changed: Notify::new(),
            leadership,
            announcer: Mutex::new(Some(announcer)),
            warnings: Mutex::default(),
            stop,
        });
        // From here on, so that the threads also end if this call is cancelled.
        let stop_on_drop = shared.stop.clone().drop_guard();
        let (restored, is_restored) = oneshot::channel();
        let parts = Parts {
            shared: shared.clone(),
            machine,
            needs_snapshot: None,
            links,
            queues,
            restored: Some(restored),
        };
        let threads = workers::open(parts).await;
        let threads = threads.map_err(|error| error.or_diverged(&shared.config.dir))?;
        let end = Arc::new(End::default());
        let net = net::run(shared.clone(), listener, new_links, new_errands);
        rt::spawn(supervise(shared.clone(), net, threads, end.clone()));
        let server = Server(Arc::new(Inner {
            shared,
            local_addr,
            sessions: Mutex::default(),
            end,
            _stop_on_drop: stop_on_drop,
        }));
        if is_restored.await.is_err() {
            return Err(server.stopped().await.err().unwrap_or(Error::Stopped));
        }
        Ok(server)
    }

    /// Where it listens.
    pub fn local_addr(&self) -> SocketAddr {
        self.0.local_addr
    }

    /// Replicates a command, and returns the state machine's answer once it is durable on a quorum.
    /// After [`Error::Unknown`] there is no safe retry: use a [`Client`](crate::Client) for that.
    pub async fn propose(&self, command: impl Into<Vec<u8>>) -> Result<Vec<u8>, Error> {
        let mut session = lock(&self.0.sessions).pop().unwrap_or_else(Session::new);
        let command = Call::Command {
            session: session.advance(),
            body: command.into(),
        };
        let result = self.call(command).await;
        lock(&self.0.sessions).push(session);
        result
    }

    /// Queries the state machine. The answer reflects every command that was answered before.
    pub async fn read(&self, query: impl Into<Vec<u8>>) -> Result<Vec<u8>, Error> {
        self.call(Call::Read(query.into())).await
    }

    /// Queries this server's own state machine, whether it leads or not.
    pub async fn read_local(
        &self,
        query: impl Into<Vec<u8>>,
        freshness: Freshness,
    ) -> Result<Vec<u8>, Error> {
        self.call(freshness.call(query.into())).await
    }

    /// Saves a snapshot of all that this server has applied, and returns its last index.
    pub async fn snapshot(&self) -> Result<Index, Error> {
        let save = |shared: Arc<Shared>| async move {
            let (node, mut covering) = (None, 0);
            loop {
                match shared
                    .call(Call::Snapshot { node, covering }, None)
                    .await?
                    .0
                {
                    Answer::Saving(index) => covering = index,
                    Answer::Index(index) => return Ok(Index(index)),
                    other => return Err(other.into_error()),
                }
                rt::sleep(SNAPSHOT_POLL).await;
            }
        };
        self.0.shared.on_runtime(save).await?
    }

    /// Follows who leads. The channel ends without a leader when the server stops. A leader that is
    /// cut off learns only later that it was replaced, so this is no lock. Copy the value out: the
    /// server waits while it is borrowed.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.0.shared.leadership.clone()
    }

    /// See [`Client::add_learner`](crate::Client::add_learner).
    pub async fn add_learner(&self, id: NodeId, address: impl Into<String>) -> Result<(), Error> {
        let call = Call::AddLearner(id.0, address.into());
        self.call(call).await.map(drop)
    }

    /// Makes a learner a voter. [`Error::Unavailable`] while it has not caught up.
    pub async fn promote(&self, id: NodeId) -> Result<(), Error> {
        self.call(Call::Promote(id.0)).await.map(drop)
    }

    /// See [`Client::remove`](crate::Client::remove).
    pub async fn remove(&self, id: NodeId) -> Result<(), Error> {
        self.call(Call::Remove(id.0)).await.map(drop)
    }

    /// Hands the leadership to a voter, and returns once that one leads.
    pub async fn transfer_leadership(&self, to: NodeId) -> Result<(), Error> {
        self.call(Call::TransferLeadership(to.0)).await.map(drop)
    }

    /// This server's state and counters, whether it leads or not.
    pub async fn status(&self) -> Result<Status, Error> {
        self.0.shared.status().await
    }

    /// Stops the server, and returns as [`Server::stopped`] does. Calls that still wait end with
    /// [`Error::Unknown`]. To spare the cluster an election timeout, transfer the leadership first.
    pub async fn shutdown(&self) -> Result<(), Error> {
        self.0.shared.stop.cancel();
        self.stopped().await
    }

    /// Waits until the server has stopped, and its port and directory are free. The error is why it
    /// stopped by itself, such as a failed sync.
    pub async fn stopped(&self) -> Result<(), Error> {
        self.0.end.has_come.cancelled().await;
        // Without a result, the runtime was shut down under the server.
        self.0
            .end
            .result
            .get()
            .cloned()
            .unwrap_or(Err(Error::Stopped))
    }

    /// The entry whose `apply` has panicked or failed, if that has stopped the server.
    pub fn failed_entry(&self) -> Option<Index> {
        self.0.shared.failed_entry.get().copied()
    }

    async fn call(&self, call: Call) -> Result<Vec<u8>, Error> {
        let unanswered = call.unanswered();
        let held = self.0.shared.call(call, None).await?;
        held.0.into_result(unanswered)
    }
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server")
            .field("id", &self.0.shared.config.id)
            .field("local_addr", &self.0.local_addr)
            .finish_non_exhaustive()
    }
}

fn check_listens_safely(config: &Config, address: SocketAddr) -> Result<(), Error> {
    if matches!(config.security, Security::Loopback) && !address.ip().to_canonical().is_loopback() {
        return Err(Error::Config(format!(
            "{address} is not a loopback address: set `security` to TLS, or to \
             `Security::Plaintext` if whoever can connect may control the cluster"
        )));
    }
    Ok(())
}

/// Runs the network and the threads until the server stops, and publishes why it has.
fn supervise(
    shared: Arc<Shared>,
    net: impl Future<Output = ()>,
    threads: Running,
    end: Arc<End>,
) -> impl Future<Output = ()> {
    // Outside the future, so that they also act if a runtime drops it before its first poll.
    let guards = [&shared.stop, &end.has_come].map(|token| token.clone().drop_guard());
    async move {
        let _guards = guards;
        let work = async {
            let _stop = shared.stop.clone().drop_guard();
            let error = threads.join().await.err();
            error.map(|error| error.or_diverged(&shared.config.dir))
        };
        let ((), mut cause) = tokio::join!(net, work);
        if shared.cluster.has_founded_again() {
            let dir = shared.config.dir.clone();
            cause.take_if(|cause| matches!(cause, Error::Stopped));
            cause.get_or_insert(Error::Diverged { dir });
        } else if let Some(mismatch) = shared.cluster.mismatch() {
            cause.take_if(|cause| matches!(cause, Error::Stopped));
            cause.get_or_insert(Error::OtherCluster(mismatch));
        }
        if let Some(error) = &cause {
            tracing::error!(node = shared.config.id.0, "the server has stopped: {error}");
        }
        shared.telemetry.publish_stop();
        end.result.get_or_init(|| cause.map_or(Ok(()), Err));
    }
}
