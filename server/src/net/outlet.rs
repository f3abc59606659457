//! The writing half of the connection to a peer. While the link's task has nothing to do, the thread
//! that has a message writes it itself, which spares it a switch to the runtime. It never waits: what
//! the socket does not take at once is left to the task.

use std::sync::Mutex;
use std::sync::atomic::Ordering::Relaxed;

use afterimage_engine::Entry;
use afterimage_engine::raft::Body;
use afterimage_engine::repair::Envelope;
use futures_util::FutureExt;
use tokio::io::WriteHalf;
use tokio::sync::{Notify, mpsc};

use super::{Shared, Stream};
use crate::cluster::Origin;
use crate::lock;
use crate::wire::{Field, Framed, WireError};

/// Messages that are queued together are written together, up to about this many bytes.
pub const WRITE_BYTES: usize = 64 << 10;

/// Whether `Field::ReadyUpto` and `Field::Headway` go with this envelope. That includes the greetings
/// of a new process, which come before any message of it that counts.
pub fn tells_readiness(envelope: &Envelope) -> bool {
    envelope
        .message()
        .is_none_or(|it| matches!(it.body, Body::HeartbeatReply { .. }))
}

pub struct Outlet {
    pub writer: Framed<WriteHalf<Stream>>,
    pub announced: Origin,
}

impl Outlet {
    pub fn push(&mut self, shared: &Shared, message: Envelope) {
        let is_wanted = match message.message().map(|message| &message.body) {
            Some(Body::PreVote { .. } | Body::Vote { .. }) => shared.cluster.may_campaign(),
            _ => true,
        };
        if is_wanted {
            let mut fields = shared.cluster.announce(&mut self.announced);
            if tells_readiness(&message) {
                fields = fields.with(Field::ReadyUpto, &Some(shared.ready_upto.load(Relaxed)));
                fields = shared.headways.tell(*lock(&shared.applied), fields);
            }
            if let Some(Body::Heartbeat { .. }) = message.message().map(|message| &message.body) {
                fields = shared.headways.tell_need(message.receiver(), fields);
            }
            self.writer.push_envelope(message, fields);
            shared.counters.messages_sent.add(1);
        }
    }

    /// The core's lock is held meanwhile, so nothing large.
    fn takes_directly(&self, message: &Envelope) -> bool {
        let bytes = self.writer.unflushed_bytes() + Entry::bytes_of(message.entries());
        message
            .message()
            .is_some_and(|it| !matches!(it.body, Body::Snapshot { .. }))
            && bytes <= WRITE_BYTES
    }
}

/// Where the task leaves the outlet while it waits.
#[derive(Default)]
pub struct Rack {
    parked: Mutex<Option<Parked>>,
    needs_task: Notify,
}

struct Parked {
    outlet: Outlet,
    /// No earlier message waits for the task, so a direct one overtakes none.
    is_free: bool,
    failure: Option<WireError>,
}

impl Rack {
    /// Returns `false` if the message was dropped. Call [`Rack::flush`] after the last one.
    pub fn send(&self, shared: &Shared, message: Envelope, queue: &mpsc::Sender<Envelope>) -> bool {
        let mut guard = lock(&self.parked);
        if let Some(parked) = &mut *guard {
            parked.is_free &= parked.outlet.takes_directly(&message);
            if parked.is_free {
                parked.outlet.push(shared, message);
                return true;
            }
        }
        // Under the lock, under which the task also sees whether its queue is empty.
        queue.try_send(message).is_ok()
    }

    pub fn flush(&self) {
        if let Some(parked) = &mut *lock(&self.parked)
            && parked.is_free
            && parked.outlet.writer.unflushed_bytes() > 0
            && let unfinished @ (None | Some(Err(_))) = parked.outlet.writer.flush().now_or_never()
        {
            (parked.is_free, parked.failure) = (false, unfinished.and_then(Result::err));
            self.needs_task.notify_one();
        }
    }

    /// Lends the outlet until the queue has a message, or is closed.
    pub async fn wait(
        &self,
        mut outlet: Outlet,
        queue: &mut mpsc::Receiver<Envelope>,
    ) -> Result<(Outlet, Option<Envelope>), WireError> {
        let _clear = ClearOnDrop(self);
        loop {
            {
                let mut parked = lock(&self.parked);
                let is_free = queue.is_empty();
                *parked = Some(Parked {
                    outlet,
                    is_free,
                    failure: None,
                });
            }
            let next = tokio::select! {
                biased;
                () = self.needs_task.notified() => None,
                message = queue.recv() => Some(message),
            };
            let parked = lock(&self.parked).take().expect("only the task takes it");
            parked.failure.map_or(Ok(()), Err)?;
            outlet = parked.outlet;
            match next {
                Some(message) => return Ok((outlet, message)),
                None => outlet.writer.flush().await?,
            }
        }
    }
}

/// Closes a connection whose task ends while the outlet is lent.
struct ClearOnDrop<'a>(&'a Rack);

impl Drop for ClearOnDrop<'_> {
    fn drop(&mut self) {
        lock(&self.0.parked).take();
    }
}
