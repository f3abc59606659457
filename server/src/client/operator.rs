//! The calls that go to one member: its status, a snapshot, a backup.

use std::path::Path;
use std::time::Duration;

use super::Client;
use super::attempts::NO_ANSWER;
use crate::backup::{Incoming, SNAPSHOT_POLL};
use crate::call::{Answer, Call};
use crate::net::Line;
use crate::wire::WireError;
use crate::{Backup, Error, Index, NodeId, Status, lock, rt};

impl Client {
    /// Asks one server for its state and counters, once.
    pub async fn status(&mut self, id: NodeId) -> Result<Status, Error> {
        let call = if self.config.is_balanced {
            Call::StatusOf(id.0)
        } else {
            Call::Status
        };
        self.ask_status(id, call).await
    }

    pub(crate) async fn ask_status(&mut self, id: NodeId, call: Call) -> Result<Status, Error> {
        // The connection may have ended long ago, which says nothing about the server.
        *lock(&self.connection) = None;
        let (mut line, left) = self.reach(id).await?;
        let why = match within(left, line.exchange(&call)).await {
            Ok(Answer::Status(status)) => return Ok(*status),
            Ok(Answer::Busy(why) | Answer::Elsewhere(why) | Answer::Unknown(why)) => why,
            Ok(_) => "it is stopping, or has too many clients".to_owned(),
            Err(failure) => failure.to_string(),
        };
        Err(Error::Unavailable(format!("node {id}: {why}")))
    }

    /// That of whichever server answers first.
    #[cfg(feature = "admin")]
    pub(crate) async fn any_status(&mut self) -> Result<Status, Error> {
        match self
            .persist(Some(&Call::Status), Error::Unavailable)
            .await?
        {
            Answer::Status(status) => Ok(*status),
            other => Err(other.into_error()),
        }
    }

    /// Has one server save a snapshot of all that it has applied, and returns its last index. This
    /// waits for as long as the server reports that it is saving.
    pub async fn snapshot(&mut self, id: NodeId) -> Result<Index, Error> {
        let mut others = 1..self.members.len();
        loop {
            let (mut line, _) = self.reach(id).await?;
            let saved = match self.pin.check(&line) {
                Ok(()) => save(&mut line, Some(id.0), 0, self.config.timeout).await,
                Err(why) => Err(broken(why)),
            };
            match saved {
                // The member that was to forward the call may be cut off.
                Err(Error::Unavailable(_))
                    if self.config.is_balanced && others.next().is_some() =>
                {
                    self.target = self.member_after(self.target);
                }
                result => return result,
            }
        }
    }

    /// Has the members compare their states, if they have
    /// [`Config::compare_every`](crate::Config::compare_every). Returns the entry after which they do
    /// that. Each then shows its result in [`Status::comparisons`], or that of a later comparison.
    pub async fn compare_states(&mut self) -> Result<Index, Error> {
        match self
            .persist(Some(&Call::Compare), Error::Unavailable)
            .await?
        {
            Answer::Index(index) => Ok(Index(index)),
            other => Err(other.into_error()),
        }
    }

    /// Writes a backup with every command that was answered before. The first member that is up to
    /// date saves a snapshot and sends it. The timeout applies to each piece.
    ///
    /// The file must not exist. It appears once it is complete, verified and durable, and only its
    /// owner can read it.
    pub async fn backup(&mut self, path: impl AsRef<Path>) -> Result<Backup, Error> {
        let mut file = Incoming::create(path.as_ref()).await?;
        // On a connection of its own.
        let mut client = Client::on(self.config.clone(), None, self.pin.clone());
        let limit = self.config.timeout;
        let receive = async {
            let covering = match client
                .persist(Some(&Call::CatchUp), Error::Unavailable)
                .await?
            {
                Answer::Index(index) => index,
                other => return Err(other.into_error()),
            };
            let (_, mut line) = lock(&client.connection).take().expect("it has answered");
            save(&mut line, None, covering, limit).await?;
            let mut call = Call::BeginBackup;
            loop {
                let answer = within(limit, line.exchange(&call)).await.map_err(broken)?;
                let piece = answer.into_result(Error::Unavailable)?;
                if piece.is_empty() || !file.push(piece).await {
                    return Ok(Index(covering));
                }
                call = Call::NextPiece;
            }
        };
        let received = receive.await;
        file.finish(received).await
    }

    /// A new connection on which that server can be asked, and what is left of one attempt's time.
    async fn reach(&mut self, id: NodeId) -> Result<(Line, Duration), Error> {
        let limit = self.config.attempt_timeout.min(self.config.timeout);
        let mut result = Err(Error::Refused(format!("node {id} has no known address")));
        let (before, after) = (
            self.members.range(..self.target),
            self.members.range(self.target..),
        );
        let ids = after.chain(before).map(|(id, _)| *id);
        for to in Vec::from_iter(ids.filter(|to| self.config.is_balanced || *to == id)) {
            let began = rt::now();
            match within(limit, Line::connect(self.dial_to(to, true))).await {
                Ok(line) => {
                    return Ok((line, limit.saturating_sub(began.elapsed())));
                }
                Err(why) => result = Err(Error::Unavailable(format!("node {id}: {why}"))),
            }
        }
        result
    }
}

async fn save(
    line: &mut Line,
    node: Option<u64>,
    mut covering: u64,
    limit: Duration,
) -> Result<Index, Error> {
    loop {
        let call = Call::Snapshot { node, covering };
        match within(limit, line.exchange(&call)).await.map_err(broken)? {
            Answer::Saving(index) => covering = index,
            Answer::Index(index) => return Ok(Index(index)),
            other => return Err(other.into_error()),
        }
        rt::sleep(SNAPSHOT_POLL).await;
    }
}

async fn within<T>(
    limit: Duration,
    work: impl Future<Output = Result<T, WireError>>,
) -> Result<T, WireError> {
    rt::timeout(limit, work).await.unwrap_or(Err(NO_ANSWER))
}

fn broken(why: WireError) -> Error {
    Error::Unavailable(why.to_string())
}
