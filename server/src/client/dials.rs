//! The connections that one call is opening. A frozen server accepts a connection and says nothing,
//! so the call does not wait for it alone. A distant one is not given up for a near one either.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use crate::net::{Line, connect_timed_out};
use crate::wire::WireError;
use crate::{NodeId, rt};

pub type Dialed = Result<Line, WireError>;

#[derive(Default)]
pub struct Dials(BTreeMap<NodeId, Pin<Box<dyn Future<Output = Dialed> + Send>>>);

impl Dials {
    /// Returns `false` if that server is being connected to already.
    pub fn start(
        &mut self,
        id: NodeId,
        address: String,
        connect: impl Future<Output = Dialed> + Send + 'static,
        limit: Duration,
    ) -> bool {
        if self.0.contains_key(&id) {
            return false;
        }
        let dial = async move {
            let result = rt::timeout(limit, connect).await;
            result.unwrap_or_else(|_| Err(connect_timed_out(&address)))
        };
        self.0.insert(id, Box::pin(dial));
        true
    }

    /// Waits for the first that succeeds or fails. Nothing is lost if this is cancelled.
    pub async fn next(&mut self) -> (NodeId, Dialed) {
        let (id, dialed) = poll_fn(|context| {
            for (id, dial) in &mut self.0 {
                if let Poll::Ready(dialed) = dial.as_mut().poll(context) {
                    return Poll::Ready((*id, dialed));
                }
            }
            Poll::Pending
        })
        .await;
        self.0.remove(&id);
        (id, dialed)
    }

    pub fn unfinished(&self) -> impl Iterator<Item = NodeId> {
        self.0.keys().copied()
    }
}
