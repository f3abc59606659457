//! A client that finds the leader and retries.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Mutex;
use std::time::Duration;

use crate::addresses::PEERS_MAX;
use crate::call::{Answer, Call, Session};
use crate::net::{Stream, connect};
use crate::wire::{self, Framed, Hello, WireError};
use crate::{ClientConfig, Error, NodeId, Status, lock, rt};

const BACKOFF_MIN: Duration = Duration::from_millis(2);
const BACKOFF_MAX: Duration = Duration::from_millis(50);

/// One session with a cluster, over one connection. For concurrent calls, make several.
///
/// A call is retried until [`ClientConfig::timeout`]. However often a command is sent, it takes
/// effect at most once. A call may be cancelled: its outcome is then unknown.
pub struct Client {
    config: ClientConfig,
    /// The configured members, and the leaders that they have named.
    members: BTreeMap<NodeId, String>,
    /// The server to ask next.
    target: NodeId,
    leader: Option<NodeId>,
    /// The lock only makes the client `Sync`, which madsim's streams are not.
    connection: Mutex<Option<(NodeId, Framed<Stream>)>>,
    session: Session,
    /// The last command, while its outcome is unknown.
    unsettled: Option<Call>,
}

/// An attempt that got no answer.
struct Failure {
    /// The server may have received the call.
    was_sent: bool,
    why: WireError,
}

impl Client {
    /// Checks the settings. It connects at the first call.
    pub fn new(config: ClientConfig) -> Result<Self, Error> {
        config.validate()?;
        let members = config.members.clone();
        Ok(Client {
            target: *members.keys().next().expect("validated"),
            members,
            config,
            leader: None,
            connection: Mutex::default(),
            session: Session::new(),
            unsettled: None,
        })
    }

    /// Replicates a command, and returns the state machine's answer once it is durable on a quorum.
    ///
    /// After [`Error::Unknown`], call [`Client::retry`] to learn the outcome. Proposing the command
    /// anew may apply it twice.
    pub async fn propose(&mut self, command: impl Into<Vec<u8>>) -> Result<Vec<u8>, Error> {
        let call = Call::Command {
            session: self.session.advance(),
            body: command.into(),
        };
        self.settle(call, false).await
    }

    /// Sends the last command again, after it ended with [`Error::Unknown`] or was cancelled. It
    /// takes effect now or has done so before, and the answer is the same either way.
    pub async fn retry(&mut self) -> Result<Vec<u8>, Error> {
        let Some(call) = self.unsettled.take() else {
            return Err(Error::Refused(
                "no command has an unknown outcome".to_owned(),
            ));
        };
        self.settle(call, true).await
    }

    async fn settle(&mut self, call: Call, was_sent: bool) -> Result<Vec<u8>, Error> {
        self.unsettled = Some(call.clone());
        let result = self.call(&call, was_sent).await;
        if !matches!(result, Err(Error::Unknown(_))) {
            self.unsettled = None;
        }
        result
    }

    /// Queries the state machine. The answer reflects every command that was answered before.
    pub async fn read(&mut self, query: impl Into<Vec<u8>>) -> Result<Vec<u8>, Error> {
        self.call(&Call::Read(query.into()), false).await
    }

    /// Adds a server that was started with [`Config::joins`](crate::Config::joins). It receives the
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
        self.call(&call, false).await.map(drop)
    }

    /// Makes a learner a voter, as soon as it has caught up.
    pub async fn promote(&mut self, id: NodeId) -> Result<(), Error> {
        self.call(&Call::Promote(id.0), false).await.map(drop)
    }

    /// Removes a voter or a learner, which may be the leader. Shut that server down afterwards.
    pub async fn remove(&mut self, id: NodeId) -> Result<(), Error> {
        self.call(&Call::Remove(id.0), false).await.map(drop)
    }

    /// Hands the leadership to a voter, and returns once that one leads.
    pub async fn transfer_leadership(&mut self, to: NodeId) -> Result<(), Error> {
        let call = Call::TransferLeadership(to.0);
        self.call(&call, false).await.map(drop)
    }

    /// Asks one server for its state and counters, once.
    pub async fn status(&mut self, id: NodeId) -> Result<Status, Error> {
        if !self.members.contains_key(&id) {
            return Err(Error::Refused(format!("node {id} has no known address")));
        }
        let limit = self.config.attempt_timeout.min(self.config.timeout);
        // The connection may have ended long ago, which says nothing about the server.
        *lock(&self.connection) = None;
        let why = match self.attempt(id, &Call::Status, limit).await {
            Ok(Answer::Status(status)) => return Ok(*status),
            Ok(_) => "it is stopping".to_owned(),
            Err(failure) => failure.why.to_string(),
        };
        Err(Error::Unavailable(format!("node {id}: {why}")))
    }

    /// The server that has answered the last successful call.
    pub fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    async fn call(&mut self, call: &Call, mut may_have_effect: bool) -> Result<Vec<u8>, Error> {
        call.validate().map_err(Error::Refused)?;
        let began = rt::now();
        let mut backoff = BACKOFF_MIN;
        let mut problems = BTreeMap::new();
        let mut patience = BTreeMap::new();
        let mut may_follow_at_once = true;
        while let Some(left) = self.time_left(began) {
            let asked = self.target;
            let patience = patience.entry(asked).or_insert(self.config.attempt_timeout);
            let limit = left.min(*patience);
            let mut is_redirected = false;
            let problem = match self.attempt(asked, call, limit).await {
                Ok(Answer::NotLeader(leader, address)) => {
                    let leader = leader.map(NodeId);
                    is_redirected = self.follow(leader, address);
                    Error::NotLeader { leader }.to_string()
                }
                Ok(Answer::Busy(why)) => why,
                Ok(Answer::Unknown(why)) => {
                    may_have_effect = true;
                    why
                }
                // The refusal is that of this attempt, and says nothing about an earlier one.
                Ok(Answer::Refused(why)) if may_have_effect => return Err(call.unanswered()(why)),
                Ok(answer) => {
                    self.leader = Some(asked);
                    return answer.into_result(call.unanswered());
                }
                Err(Failure { was_sent, why }) => {
                    may_have_effect |= was_sent;
                    self.target = self.member_after(asked);
                    // Or a leader that is slower than one attempt would never be heard.
                    if matches!(why, WireError::TimedOut(_)) {
                        *patience = patience.saturating_mul(2);
                    }
                    // An attempt that the call's own deadline has cut short explains little.
                    if self.time_left(began).is_none() && problems.contains_key(&asked) {
                        break;
                    }
                    why.to_string()
                }
            };
            problems.insert(asked, problem);
            // Not twice in a row: two servers may name each other.
            may_follow_at_once = !(is_redirected && may_follow_at_once);
            if may_follow_at_once {
                rt::sleep(backoff.min(left)).await;
                backoff = (2 * backoff).min(BACKOFF_MAX);
            }
        }
        let each = problems
            .iter()
            .map(|(id, why)| format!("; node {id}: {why}"));
        let why = format!(
            "no answer in {:?}{}",
            self.config.timeout,
            each.collect::<String>()
        );
        Err(if may_have_effect {
            call.unanswered()(why)
        } else {
            Error::Unavailable(why)
        })
    }

    fn time_left(&self, began: rt::Instant) -> Option<Duration> {
        let left = self.config.timeout.saturating_sub(began.elapsed());
        (!left.is_zero()).then_some(left)
    }

    /// Chooses whom to ask after a server has said that it does not lead. Returns whether that is
    /// the leader that it has named.
    fn follow(&mut self, leader: Option<NodeId>, address: Option<String>) -> bool {
        if let (Some(leader), Some(address)) = (leader, address)
            && !self.config.members.contains_key(&leader)
        {
            if self.members.len() >= self.config.members.len() + PEERS_MAX {
                self.members = self.config.members.clone();
            }
            self.members.insert(leader, address);
        }
        let leader = leader.filter(|id| self.members.contains_key(id));
        self.target = leader.unwrap_or_else(|| self.member_after(self.target));
        leader.is_some()
    }

    fn member_after(&self, id: NodeId) -> NodeId {
        let later = self.members.keys().find(|other| **other > id);
        *later.or(self.members.keys().next()).expect("validated")
    }

    async fn attempt(
        &mut self,
        to: NodeId,
        call: &Call,
        limit: Duration,
    ) -> Result<Answer, Failure> {
        // It is put back only after an answer, so a late answer never meets another call.
        let connection = lock(&self.connection).take().filter(|(id, _)| *id == to);
        let mut was_sent = false;
        let exchange = async {
            let mut framed = if let Some((_, framed)) = connection {
                framed
            } else {
                let hello = Hello {
                    cluster: self.config.cluster.clone(),
                    to: to.0,
                    from: None,
                };
                connect(&self.config.security, &self.members[&to], &hello).await?
            };
            framed.allow(wire::FRAME_BYTES_MAX);
            framed.push(call);
            was_sent = true;
            framed.flush().await?;
            let (answer, fields) = framed.receive::<Answer>().await?;
            Ok((answer.complete(&fields)?, framed))
        };
        let result = rt::timeout(limit, exchange).await;
        let (answer, framed) = result
            .unwrap_or(Err(WireError::TimedOut("waiting for an answer")))
            .map_err(|why| Failure { was_sent, why })?;
        *lock(&self.connection) = Some((to, framed));
        Ok(answer)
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
