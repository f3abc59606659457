//! The half of a server that runs on the runtime: connections and the clock's ticks.
//!
//! Each server opens one connection to each peer and only sends on it (`link`). What others open
//! is read in `inbound`.

mod clients;
mod descriptors;
pub mod forward;
mod handshake;
mod headways;
mod inbound;
mod line;
mod link;
pub mod names;
mod outlet;
mod security;
mod slots;
mod succession;
mod tcp;
mod throttle;
mod vet;
mod working;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use afterimage_engine::rule::Rule;
use futures_util::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{Notify, Semaphore, mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use tracing::warn;

pub use self::handshake::{Dial, Purpose};
pub use self::headways::{Headway, Headways};
pub use self::line::{CALLS_MAX, Line, Lines, NamedCluster};
pub use self::link::{Links, NewLink};
pub use self::tcp::{Target, connect_timed_out};
pub use self::working::{Working, unless_silent};

use self::descriptors::Descriptors;
use self::slots::Slots;
use self::throttle::Throttle;
use crate::activity::Activities;
use crate::addresses::Addresses;
use crate::buffers::{Buffers, Held};
use crate::call::{Answer, Call};
use crate::caller::Remote;
use crate::cluster::{Cluster, Origin};
use crate::compare::{self, Comparisons};
use crate::config::STUCK_TICKS;
use crate::rt::{self, Task, TcpListener};
use crate::status::Counters;
use crate::telemetry::Telemetry;
use crate::wire::WireError;
use crate::workers::{Inbox, Work};
use crate::{Config, Error, Index, Leadership, NodeId, Status, lock};

const THROTTLE_PERIOD: Duration = Duration::from_secs(10);

pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// TCP, with or without TLS.
pub type Stream = Box<dyn Duplex>;

pub type Errand = Box<dyn FnOnce(Arc<Shared>) -> BoxFuture<'static, ()> + Send>;

/// What all parts of one server share.
pub struct Shared {
    pub config: Config,
    pub addresses: Arc<Addresses>,
    pub cluster: Arc<Cluster>,
    pub buffers: Arc<Buffers>,
    pub counters: Arc<Counters>,
    pub activities: Arc<Activities>,
    pub comparisons: Arc<Comparisons>,
    pub failed_entry: OnceLock<Index>,
    /// This server leads, and can't work or lags.
    pub needs_successor: Notify,
    /// The state machine has been applying entries for `machine_timeout` without catching up.
    pub is_apply_slow: AtomicBool,
    pub inbox: Inbox,
    pub errands: mpsc::Sender<Errand>,
    pub telemetry: Telemetry,
    /// For the calls that this server forwards.
    pub lines: Lines,
    /// A permit for each backup that may be sent at once.
    pub backups: Arc<Semaphore>,
    pub applied: Mutex<Index>,
    /// The applied index, or 0 while this server can't work.
    pub ready_upto: AtomicU64,
    /// The last `ready_upto` of each peer.
    pub peers_ready: Mutex<BTreeMap<NodeId, Index>>,
    pub headways: Headways,
    /// The server itself waits on no `watch` channel: that wakes its tasks in an order which
    /// madsim's seed does not decide.
    pub applied_changed: Notify,
    pub leadership_changed: Notify,
    /// Where calls go. The user's channel differs while this server leads and can't work.
    pub raft_leadership: Mutex<Leadership>,
    pub leadership: watch::Receiver<Leadership>,
    /// `None` once the server stops, which closes the channel.
    pub announcer: Mutex<Option<watch::Sender<Leadership>>>,
    pub warnings: Mutex<Throttle>,
    pub stop: CancellationToken,
}

impl Shared {
    /// Makes a call, for a client or else for this server. The error means that the call was not taken.
    pub async fn call(&self, call: Call, remote: Option<Remote<'_>>) -> Result<Held, Error> {
        let objection = match call.validate() {
            // A backup begins with it, and then goes to another member.
            Ok(()) if call == Call::CatchUp => self.comparisons.alarm().map(Answer::Elsewhere),
            Ok(()) => vet::objection(self, &call).await?,
            Err(why) => Some(Answer::Refused(why)),
        };
        if let Some(answer) = objection {
            return Ok(Held(answer, None));
        }
        let (began, histogram) = (
            rt::now(),
            match call {
                _ if call.is_command() => Some(&self.telemetry.command),
                _ => call.is_read().then_some(&self.telemetry.read),
            },
        );
        let call = match call {
            Call::ReadHere(_) | Call::CatchUp if !self.is_leader() => {
                let caught_up =
                    self.on_runtime(|shared| async move { forward::catch_up(&shared).await });
                match (caught_up.await?, call) {
                    (Ok(index), Call::ReadHere(query)) => Call::ReadAfter(index, query),
                    (result, _) => {
                        return Ok(Held(
                            result.map_or_else(Answer::Elsewhere, Answer::Index),
                            None,
                        ));
                    }
                }
            }
            call => call,
        };
        let is_read = call.is_read();
        let held = self.inbox.call(call, remote).await?;
        if let (true, Answer::Refused(why)) = (is_read, &held.0) {
            self.counters.query_panics.add(1);
            if lock(&self.warnings).allows(why) {
                warn!(node = self.config.id.0, "{why}");
            }
        }
        if let (Some(histogram), Answer::Done(_)) = (histogram, &held.0) {
            histogram.record(began.elapsed());
        }
        Ok(held)
    }

    /// A server's handle may be used outside the runtime, where it has no sockets and timers.
    pub async fn on_runtime<F: Future<Output: Send> + Send + 'static>(
        &self,
        work: impl FnOnce(Arc<Shared>) -> F + Send + 'static,
    ) -> Result<F::Output, Error> {
        self.begin_errand(work)
            .await?
            .await
            .map_err(|_| Error::Stopped)
    }

    /// The work is cancelled if the receiver of its result is dropped.
    pub async fn begin_errand<F: Future<Output: Send> + Send + 'static>(
        &self,
        work: impl FnOnce(Arc<Shared>) -> F + Send + 'static,
    ) -> Result<oneshot::Receiver<F::Output>, Error> {
        let (mut sender, result) = oneshot::channel();
        let errand: Errand = Box::new(|shared| {
            Box::pin(async move {
                tokio::select! {
                    biased;
                    () = sender.closed() => {}
                    output = work(shared) => drop(sender.send(output)),
                }
            })
        });
        self.errands
            .send(errand)
            .await
            .map_err(|_| Error::Stopped)?;
        Ok(result)
    }

    pub fn redirect(&self, leader: Option<NodeId>) -> Answer {
        let address = leader.and_then(|id| Some(self.addresses.target(id)?.address));
        Answer::NotLeader(leader.map(|id| id.0), address)
    }

    pub fn is_leader(&self) -> bool {
        lock(&self.raft_leadership).is_leader
    }

    pub fn set_leadership(&self, mut now: Leadership, can_work: bool) {
        if std::mem::replace(&mut *lock(&self.raft_leadership), now) != now {
            self.leadership_changed.notify_waiters();
        }
        if now.is_leader && !can_work && Rule::StuckServersClaimNoLeadership.is_kept() {
            (now.leader, now.is_leader) = (None, false);
        }
        if let Some(announcer) = &*lock(&self.announcer) {
            announcer.send_if_modified(|last| std::mem::replace(last, now) != now);
        }
    }

    /// For when the core no longer reports. A thread that hangs may keep it so for ever.
    fn withdraw_leadership(&self) {
        let term = lock(&self.raft_leadership).term;
        self.set_leadership(
            Leadership {
                term,
                ..Leadership::default()
            },
            false,
        );
        self.telemetry.publish_stop();
    }

    pub async fn status(&self) -> Result<Status, Error> {
        match self.inbox.call(Call::Status, None).await?.0 {
            Answer::Status(status) => Ok(*status),
            _ => Err(Error::Stopped),
        }
    }

    /// Checks what a peer says about itself, and stops a founder that must not go on.
    fn meet(&self, peer: NodeId, origin: &Origin, is_leader: bool) -> Result<(), WireError> {
        if let Some(correction) = self.cluster.correction(origin, is_leader) {
            self.cluster.corrections.begin(correction);
            // No refusal, which would fail the call that adds this server. The peer calls again.
            return Err(WireError::Closed);
        }
        let met = self.cluster.meet(peer, origin);
        if self.cluster.mismatch().is_some() || self.cluster.has_founded_again() {
            self.stop.cancel();
        }
        met.map_err(WireError::Incompatible)
    }
}

/// Runs until the server stops. All its sockets are closed on return.
pub async fn run(
    shared: Arc<Shared>,
    listener: TcpListener,
    mut links: mpsc::Receiver<NewLink>,
    mut errands: mpsc::Receiver<Errand>,
) {
    let descriptors = reserve_descriptors(&shared.config);
    let slots = Arc::new(Slots::new(shared.config.clients_max, descriptors));
    let mut tasks = vec![
        Task::spawn(tick(shared.clone())),
        Task::spawn(report_suppressed(shared.clone())),
        Task::spawn(succession::run(shared.clone())),
    ];
    if let Some(every) = shared.config.compare_every {
        tasks.push(Task::spawn(compare::rounds::run(shared.clone(), every)));
    }
    #[cfg(feature = "tls")]
    if let crate::Security::Tls(tls) = &shared.config.security {
        let period = 5 * shared.config.election_timeout;
        tasks.push(Task::spawn(tls.clone().watch(shared.config.id, period)));
    }
    loop {
        let task = tokio::select! {
            biased;
            () = shared.stop.cancelled() => break,
            Some(link) = links.recv() => spawn_connection(&shared, link::run(shared.clone(), link)),
            Some(errand) = errands.recv() => Task::spawn(errand(shared.clone())),
            accepted = listener.accept() => match accepted {
                Ok((stream, from)) => {
                    let is_reserved = descriptors.is_reserved(rt::descriptor_of(&stream));
                    let serve = inbound::serve(shared.clone(), slots.clone(), stream, from);
                    let task = spawn_connection(&shared, serve);
                    if is_reserved {
                        // Or a burst would fill the reserve before any of its handshakes is refused.
                        rt::yield_now().await;
                    }
                    task
                }
                // For example, no file descriptor is left until a connection ends.
                Err(error) => {
                    if lock(&shared.warnings).allows(&error.to_string()) {
                        warn!(node = shared.config.id.0, "can't accept a connection: {error}");
                    }
                    rt::sleep(shared.config.tick()).await;
                    continue;
                }
            },
        };
        if tasks.len() == tasks.capacity() {
            tasks.retain(|task| !task.is_finished());
        }
        tasks.push(task);
    }
    drop(listener);
    if let Some(announcer) = lock(&shared.announcer).take() {
        announcer.send_modify(|last| (last.leader, last.is_leader) = (None, false));
    }
    for task in tasks {
        task.cancel().await;
    }
    shared.withdraw_leadership();
    shared.lines.close();
}

fn reserve_descriptors(config: &Config) -> Descriptors {
    let limit = rt::descriptor_limit();
    let descriptors = Descriptors::new(limit, config.store.open_files);
    if descriptors.unreserved() < config.clients_max {
        warn!(
            node = config.id.0,
            "the limit of {limit} open files leaves room for fewer than {} clients, and \
             `clients_max` is {}",
            descriptors.unreserved(),
            config.clients_max
        );
    }
    descriptors
}

fn spawn_connection(
    shared: &Shared,
    connection: impl Future<Output = ()> + Send + 'static,
) -> Task {
    if shared.cluster.is_used() {
        return Task::spawn(connection);
    }
    let (cluster, connection) = (shared.cluster.clone(), Box::pin(connection));
    Task::spawn(async move { cluster.corrections.interrupt(connection).await })
}

async fn report_suppressed(shared: Arc<Shared>) {
    loop {
        rt::sleep(THROTTLE_PERIOD).await;
        let (node, count) = (shared.config.id.0, lock(&shared.warnings).end_period());
        if count > 0 {
            warn!(
                node,
                "suppressed {count} warnings about connections in {THROTTLE_PERIOD:?}"
            );
        }
    }
}

/// Sends each tick only after the one before was taken. A server that was held up thus does not
/// start an election before it has read the heartbeats that came meanwhile.
async fn tick(shared: Arc<Shared>) {
    loop {
        rt::sleep(shared.config.tick()).await;
        let mut taken = std::pin::pin!(async {
            let (taken, wait) = oneshot::channel();
            shared.inbox.send(Work::Tick(taken)).await?;
            // A node that has met damage drops the tick, and is opened again.
            let _ = wait.await;
            Ok::<(), Error>(())
        });
        let limit = STUCK_TICKS * shared.config.tick();
        let result = if let Ok(result) = rt::timeout(limit, &mut taken).await {
            result
        } else {
            warn!(
                node = shared.config.id.0,
                "its threads have taken no work for {limit:?}"
            );
            shared.withdraw_leadership();
            taken.await
        };
        if result.is_err() {
            return;
        }
    }
}
