//! A client that finds the leader and retries.

mod attempts;
mod dials;
mod found;
mod operator;
mod pin;
mod session;
mod shared;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex};

pub use self::found::Founded;
pub use self::shared::SharedClient;

use self::attempts::BACKOFF_MAX;
use self::pin::ClusterPin;
use self::session::Sessions;
use crate::call::{Call, validate_body};
use crate::net::{Line, Lines};
use crate::{ClientConfig, Error, Freshness, NodeId, rt};

/// One session with a cluster, over one connection. For concurrent calls, use a [`SharedClient`].
///
/// A call is retried until [`ClientConfig::timeout`]. However often a command is sent, it takes
/// effect at most once. A call may be cancelled: its outcome is then unknown.
///
/// A client stays with the cluster that has served it first, other than with a stale read. After a
/// restore or a recovery, which makes another cluster, its calls fail: make a new client.
pub struct Client {
    config: ClientConfig,
    /// The configured members, and the leaders that they have named.
    members: BTreeMap<NodeId, String>,
    /// The server to ask next.
    target: NodeId,
    /// The last server that was asked without being named by another.
    turn: NodeId,
    /// How often the client has turned away from each server: see `Target::failures`.
    failures: BTreeMap<NodeId, usize>,
    leader: Option<NodeId>,
    /// The lock only makes the client `Sync`, which madsim's streams are not.
    connection: Mutex<Option<(NodeId, Line)>>,
    /// The connections of a `SharedClient`.
    lines: Option<Arc<Lines>>,
    /// For `read_any`, which stays with a member of its own.
    reader: Option<Box<Client>>,
    pin: ClusterPin,
    sessions: Sessions,
    /// The last command, while its outcome is unknown.
    unsettled: Option<Unsettled>,
    /// The last attempt at a command has failed, so the next may be refused too.
    expects_overload: bool,
}

struct Unsettled {
    body: Vec<u8>,
    /// The call that may have had effect. Only that may be sent again.
    sent: Option<Call>,
    /// The cluster has said that no retry will get the answer.
    is_lost: bool,
}

impl Client {
    /// Checks the settings. It connects at the first call.
    pub fn new(config: ClientConfig) -> Result<Self, Error> {
        config.validate()?;
        Ok(Client::on(config, None, ClusterPin::default()))
    }

    fn on(config: ClientConfig, lines: Option<Arc<Lines>>, pin: ClusterPin) -> Self {
        let members = config.members.clone();
        let first = *members.keys().next().expect("validated");
        Client {
            target: first,
            turn: first,
            failures: BTreeMap::new(),
            members,
            config,
            leader: None,
            connection: Mutex::default(),
            sessions: Sessions::new(),
            unsettled: None,
            expects_overload: false,
            lines,
            reader: None,
            pin,
        }
    }

    /// Replicates a command, and returns the state machine's answer once it is durable on a quorum.
    ///
    /// After [`Error::Unknown`], call [`Client::retry`] to learn the outcome. Proposing the command
    /// anew may apply it twice.
    pub async fn propose(&mut self, command: impl Into<Vec<u8>>) -> Result<Vec<u8>, Error> {
        let body = command.into();
        self.unsettled = None;
        validate_body(&body).map_err(Error::Refused)?;
        self.unsettled = Some(Unsettled {
            body,
            sent: None,
            is_lost: false,
        });
        self.retry().await
    }

    /// Sends the last command again, after it ended with [`Error::Unknown`] or was cancelled. It
    /// takes effect now or has done so before, and the answer is the same either way.
    ///
    /// If the cluster has forgotten the command meanwhile, this and every further retry fail with
    /// [`Error::Unknown`]: see [`Client::can_retry`].
    pub async fn retry(&mut self) -> Result<Vec<u8>, Error> {
        let Some(unsettled) = &self.unsettled else {
            return Err(Error::Refused(
                "no command has an unknown outcome".to_owned(),
            ));
        };
        if unsettled.is_lost {
            // A caller that retries until it gets an answer must not block its runtime.
            rt::sleep(BACKOFF_MAX).await;
            return Err(Error::Unknown(
                "the cluster has forgotten the command".to_owned(),
            ));
        }
        let result = self.call(None).await;
        if !matches!(result, Err(Error::Unknown(_))) {
            self.unsettled = None;
        }
        result
    }

    /// Whether the outcome of the last command is unknown, and [`Client::retry`] may still learn
    /// it. Once the cluster has forgotten the command, only a read of your own state can.
    pub fn can_retry(&self) -> bool {
        self.unsettled.as_ref().is_some_and(|last| !last.is_lost)
    }

    /// Queries the state machine. The answer reflects every command that was answered before.
    pub async fn read(&mut self, query: impl Into<Vec<u8>>) -> Result<Vec<u8>, Error> {
        self.call(Some(&Call::Read(query.into()))).await
    }

    /// Like [`Client::read`], but any member answers, which spreads the load. A client picks one of
    /// its `members` at random, and stays with it while it answers.
    pub async fn read_any(
        &mut self,
        query: impl Into<Vec<u8>>,
        freshness: Freshness,
    ) -> Result<Vec<u8>, Error> {
        let reader = self.reader.get_or_insert_with(|| {
            let mut reader = Client::on(self.config.clone(), self.lines.clone(), self.pin.clone());
            for _ in 0..rt::random() % reader.members.len() as u64 {
                reader.target = reader.member_after(reader.target);
            }
            Box::new(reader)
        });
        reader.call(Some(&freshness.call(query.into()))).await
    }

    /// Adds a server that was started on an empty directory. It receives the
    /// log but does not vote. The cluster stores its `host:port`.
    ///
    /// Like the other changes, this returns once the change is committed, and succeeds if there is
    /// nothing to change.
    pub async fn add_learner(
        &mut self,
        id: NodeId,
        address: impl Into<String>,
    ) -> Result<(), Error> {
        let call = Call::AddLearner(id.0, address.into());
        self.call(Some(&call)).await.map(drop)
    }

    /// Makes a learner a voter, as soon as it has caught up.
    pub async fn promote(&mut self, id: NodeId) -> Result<(), Error> {
        self.call(Some(&Call::Promote(id.0))).await.map(drop)
    }

    /// Removes a voter or a learner, which may be the leader. Shut that server down afterwards.
    pub async fn remove(&mut self, id: NodeId) -> Result<(), Error> {
        self.call(Some(&Call::Remove(id.0))).await.map(drop)
    }

    /// Hands the leadership to a voter once its state machine has caught up, and returns when it leads.
    pub async fn transfer_leadership(&mut self, to: NodeId) -> Result<(), Error> {
        let call = Call::TransferLeadership(to.0);
        self.call(Some(&call)).await.map(drop)
    }

    /// The server that has answered the last successful call to the leader. `None` with
    /// [`ClientConfig::through`].
    pub fn leader(&self) -> Option<NodeId> {
        self.leader.filter(|_| !self.config.is_balanced)
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client")
            .field("cluster", &self.config.cluster)
            .field("leader", &self.leader)
            .finish_non_exhaustive()
    }
}
