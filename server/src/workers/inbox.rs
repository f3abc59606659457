//! The bounded queues into the threads. A sender waits while one is full, and with it its socket.

use std::sync::Arc;

use afterimage_engine::raft::Body;
use afterimage_engine::repair::Envelope;
use afterimage_engine::store::SnapshotReader;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

use super::lanes::{Kind, Lanes};
use crate::buffers::Held;
use crate::call::{Answer, Call};
use crate::caller::{Caller, Remote};
use crate::{Error, rt};

const QUEUE_MAX: usize = 1024;
/// The most data in each queue, in bytes. It is above the largest frame.
const QUEUE_BYTES_MAX: usize = 32 << 20;

pub enum Work {
    Call(Call, Caller),
    /// With the way to close its connection, and say why. The box keeps the far more frequent calls small.
    Message(Box<Envelope>, mpsc::Sender<String>),
    /// With the way to say that it was taken.
    Tick(oneshot::Sender<()>),
    /// For a backup.
    OpenSnapshot(oneshot::Sender<Option<SnapshotReader>>),
    /// Another thread has left work in the node or the store.
    Wake,
}

fn body(envelope: &Envelope) -> Option<&Body> {
    Some(&envelope.message()?.body)
}

impl Work {
    fn needs_sync(&self) -> bool {
        match self {
            Work::Call(call, _) => call.is_command(),
            Work::Message(envelope, _) => matches!(body(envelope), Some(Body::Append { .. })),
            Work::Tick(_) | Work::OpenSnapshot(_) | Work::Wake => false,
        }
    }

    fn bytes(&self) -> usize {
        match self {
            Work::Call(call, _) => call.body().len(),
            Work::Message(envelope, _) => match body(envelope) {
                Some(Body::Snapshot { data, .. }) => data.len(),
                _ => afterimage_engine::Entry::bytes_of(envelope.entries()),
            },
            _ => 0,
        }
    }
}

/// Work, with its share of the queue's bytes.
pub type Queued = (Work, Option<OwnedSemaphorePermit>);

struct Sender {
    queue: mpsc::Sender<Queued>,
    bytes: Arc<Semaphore>,
    kind: Kind,
}

pub struct Inbox {
    log: Sender,
    control: Sender,
    lanes: Arc<Lanes>,
}

/// The receiving ends. They are closed when this is dropped.
pub struct Queues(pub Arc<Lanes>);

impl Drop for Queues {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// Tells the threads of queued work when it is dropped, and so also if the sender is cancelled.
struct Announcement<'a>(&'a Lanes, Kind);

impl Drop for Announcement<'_> {
    fn drop(&mut self) {
        self.0.announce(self.1);
    }
}

impl Inbox {
    pub fn new() -> (Inbox, Queues) {
        let channel = |kind| {
            let (queue, receiver) = mpsc::channel(QUEUE_MAX);
            let bytes = Semaphore::new(QUEUE_BYTES_MAX).into();
            (Sender { queue, bytes, kind }, receiver)
        };
        let ((to_log, log), (to_control, control)) = (channel(Kind::Log), channel(Kind::Control));
        let lanes = Arc::new(Lanes::new(log, control));
        let inbox = Inbox {
            log: to_log,
            control: to_control,
            lanes: lanes.clone(),
        };
        (inbox, Queues(lanes))
    }

    pub async fn send(&self, work: Work) -> Result<(), Error> {
        self.enqueue(work).await.map(drop)
    }

    async fn enqueue(&self, work: Work) -> Result<Announcement<'_>, Error> {
        let to = if work.needs_sync() {
            &self.log
        } else {
            &self.control
        };
        let bytes = work.bytes().min(QUEUE_BYTES_MAX) as u32;
        let share = to.bytes.clone().acquire_many_owned(bytes).await.ok();
        let sent = to.queue.send((work, share)).await;
        sent.map_err(|_| Error::Stopped)?;
        Ok(Announcement(&self.lanes, to.kind))
    }

    /// The error means that the call was not taken.
    pub async fn call(&self, call: Call, remote: Option<Remote<'_>>) -> Result<Held, Error> {
        let (caller, answer) = Caller::new(&call, remote);
        let announcement = self.enqueue(Work::Call(call, caller)).await?;
        // The runtime first reads the other clients' calls that have arrived. A thread that was
        // woken now would spend a sync, and a message to each follower, on this one alone.
        if remote.is_some() && self.lanes.is_parked(announcement.1) {
            rt::yield_now().await;
        }
        drop(announcement);
        let stopped = |_| Held(Answer::Unknown("the server has stopped".to_owned()), None);
        Ok(answer.await.unwrap_or_else(stopped))
    }

    // If a queue is full or closed, its thread needs no waking.
    pub fn wake_log(&self) {
        let _ = self.log.queue.try_send((Work::Wake, None));
        self.lanes.announce(Kind::Log);
    }

    pub fn wake_control(&self) {
        let _ = self.control.queue.try_send((Work::Wake, None));
        self.lanes.announce(Kind::Control);
    }
}
