//! Many callers on one connection. Each call borrows a [`Client`], and so has a session to itself.

use std::fmt;
use std::sync::{Arc, Mutex};

use tokio::sync::{Semaphore, SemaphorePermit};

use super::{Client, ClusterPin};
use crate::net::{CALLS_MAX, Lines};
use crate::{ClientConfig, Error, Freshness, lock, rt};

/// A client for concurrent calls. Its clones share one connection to each server that they use.
///
/// Calls are retried as those of a [`Client`], and each command takes effect at most once. Calls that
/// overlap take effect in any order. Beyond 256 at once, a call first waits for its turn.
#[derive(Clone)]
pub struct SharedClient(Arc<Inner>);

struct Inner {
    config: ClientConfig,
    lines: Arc<Lines>,
    pin: ClusterPin,
    idle: Mutex<Vec<Client>>,
    turns: Semaphore,
}

/// It goes back also if its call is cancelled, or each such call would cost a session.
struct Borrowed<'a> {
    client: Option<Client>,
    idle: &'a Mutex<Vec<Client>>,
    _turn: SemaphorePermit<'a>,
}

impl Borrowed<'_> {
    fn client(&mut self) -> &mut Client {
        self.client.as_mut().expect("until it is dropped")
    }
}

impl Drop for Borrowed<'_> {
    fn drop(&mut self) {
        self.client().unsettled = None;
        lock(self.idle).extend(self.client.take());
    }
}

impl SharedClient {
    /// Checks the settings. It connects at the first call.
    pub fn new(config: ClientConfig) -> Result<Self, Error> {
        config.validate()?;
        Ok(SharedClient(Arc::new(Inner {
            lines: Arc::new(Lines::new(config.attempt_timeout / 2)),
            config,
            pin: ClusterPin::default(),
            idle: Mutex::default(),
            turns: Semaphore::new(CALLS_MAX),
        })))
    }

    /// See [`Client::propose`]. [`Error::Unknown`] is final here: to retry after the timeout, use
    /// [`SharedClient::session`].
    pub async fn propose(&self, command: impl Into<Vec<u8>>) -> Result<Vec<u8>, Error> {
        self.borrow().await?.client().propose(command).await
    }

    /// See [`Client::read`].
    pub async fn read(&self, query: impl Into<Vec<u8>>) -> Result<Vec<u8>, Error> {
        self.borrow().await?.client().read(query).await
    }

    /// See [`Client::read_any`].
    pub async fn read_any(
        &self,
        query: impl Into<Vec<u8>>,
        freshness: Freshness,
    ) -> Result<Vec<u8>, Error> {
        self.borrow()
            .await?
            .client()
            .read_any(query, freshness)
            .await
    }

    /// A [`Client`] on the same connections, which stays with the same cluster.
    pub fn session(&self) -> Client {
        Client::on(
            self.0.config.clone(),
            Some(self.0.lines.clone()),
            self.0.pin.clone(),
        )
    }

    async fn borrow(&self) -> Result<Borrowed<'_>, Error> {
        let Inner {
            config,
            idle,
            turns,
            ..
        } = &*self.0;
        let Ok(Ok(_turn)) = rt::timeout(config.timeout, turns.acquire()).await else {
            return Err(Error::Unavailable(format!(
                "{CALLS_MAX} calls of this client are waiting"
            )));
        };
        let client = lock(idle).pop().or_else(|| Some(self.session()));
        Ok(Borrowed {
            client,
            idle,
            _turn,
        })
    }
}

impl fmt::Debug for SharedClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedClient")
            .field("cluster", &self.0.config.cluster)
            .finish_non_exhaustive()
    }
}
