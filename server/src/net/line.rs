//! The calling end of a connection: a caller's own, or one that many share. On a shared one each
//! call has a number, and the answers come in any order.
//!
//! The server must learn of a caller that gives up. An own connection is then closed, and on a shared
//! one the call is withdrawn.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt;
use tokio::sync::{mpsc, oneshot};

use super::{Dial, Stream, Working};
use crate::call::{Answer, Call};
use crate::deadline::Deadline;
use crate::rt::{self, Task};
use crate::wire::{self, Field, Fields, Framed, WireError};
use crate::{NodeId, lock};

/// The most calls of one shared connection that a server works on.
pub const CALLS_MAX: usize = 256;
const WRITE_BYTES: usize = 64 << 10;

/// What the server has said about its cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum NamedCluster {
    /// It was not asked.
    #[default]
    Never,
    NotYet,
    Id(u64),
}

impl NamedCluster {
    pub fn of_welcome(fields: &Fields) -> Result<Self, WireError> {
        if !fields.get::<bool>(Field::NamesCluster)? {
            return Ok(NamedCluster::Never);
        }
        NamedCluster::NotYet.after(fields)
    }

    fn after(self, fields: &Fields) -> Result<Self, WireError> {
        Ok(match (self, fields.get(Field::ClusterId)?) {
            (NamedCluster::NotYet, Some(id)) => NamedCluster::Id(id),
            _ => self,
        })
    }
}

pub enum Line {
    Own(Framed<Stream>, NamedCluster),
    Shared(Arc<Multiplexer>),
}

impl Line {
    pub async fn connect(dial: Dial) -> Result<Line, WireError> {
        let (framed, cluster) = dial.connect().await?;
        Ok(Line::Own(framed, cluster))
    }

    pub fn cluster(&self) -> NamedCluster {
        match self {
            Line::Own(_, cluster) => *cluster,
            Line::Shared(shared) => lock(&shared.calls).cluster,
        }
    }

    /// A command that is sent after the server has hung up would have an unknown outcome.
    pub fn is_usable(&mut self) -> bool {
        match self {
            Line::Own(framed, _) => framed.next_len().now_or_never().is_none(),
            Line::Shared(shared) => shared.is_usable(),
        }
    }

    /// Later calls get a new connection. Those that wait on this one still get their answers.
    pub fn retire(&self) {
        if let Line::Shared(shared) = self {
            lock(&shared.calls).is_retired = true;
        }
    }

    /// If this fails or is cancelled, drop the line: a late answer must not meet another call.
    pub async fn exchange(&mut self, call: &Call) -> Result<Answer, WireError> {
        self.exchange_reporting(call, None, None).await
    }

    pub async fn exchange_reporting(
        &mut self,
        call: &Call,
        deadline: Option<Deadline>,
        working: Option<&Working>,
    ) -> Result<Answer, WireError> {
        match self {
            Line::Shared(shared) => {
                shared
                    .exchange(call.clone(), deadline, working.cloned())
                    .await
            }
            Line::Own(framed, cluster) => {
                framed.allow(wire::FRAME_BYTES_MAX);
                let (call, fields) = call.to_frame(Deadline::to_fields(deadline));
                framed.push_with(call, &fields);
                framed.flush().await?;
                loop {
                    match framed.receive::<Answer>().await? {
                        (Answer::Working, _) => working.into_iter().for_each(Working::report),
                        (answer, fields) => {
                            *cluster = cluster.after(&fields)?;
                            return answer.complete(&fields);
                        }
                    }
                }
            }
        }
    }
}

type Waiter = (oneshot::Sender<Answer>, Option<Working>);

struct Queued {
    number: u64,
    call: Call,
    deadline: Option<Deadline>,
    waiter: Waiter,
}

pub struct Multiplexer {
    patience: Duration,
    queue: mpsc::Sender<Queued>,
    /// The numbers of the calls whose callers have left. Each has been through `queue`, which bounds them.
    abandoned: mpsc::UnboundedSender<u64>,
    last_number: AtomicU64,
    calls: Arc<Mutex<Calls>>,
    _task: Task,
}

#[derive(Default)]
struct Calls {
    waiting: BTreeMap<u64, Waiter>,
    /// Since when calls have waited, and no answer has come.
    silent_since: Option<rt::Instant>,
    is_retired: bool,
    cluster: NamedCluster,
    failure: Option<String>,
}

/// Tells the callers that wait, also if the runtime drops the task.
struct HangUp(Arc<Mutex<Calls>>);

impl Drop for HangUp {
    fn drop(&mut self) {
        lock(&self.0).waiting.clear();
    }
}

/// A call whose answer has not come yet.
struct Awaited<'a> {
    number: u64,
    answer: oneshot::Receiver<Answer>,
    abandoned: &'a mpsc::UnboundedSender<u64>,
}

impl Drop for Awaited<'_> {
    fn drop(&mut self) {
        if !self.answer.is_terminated() {
            // First, so that a call which is still queued is not sent after its withdrawal.
            self.answer.close();
            // If this fails, the connection has ended.
            let _ = self.abandoned.send(self.number);
        }
    }
}

impl Multiplexer {
    fn new(framed: Framed<Stream>, cluster: NamedCluster, patience: Duration) -> Self {
        let (calls, (queue, mut queued)) =
            (Arc::<Mutex<Calls>>::default(), mpsc::channel(CALLS_MAX));
        let (abandoned, mut to_withdraw) = mpsc::unbounded_channel();
        lock(&calls).cluster = cluster;
        let hang_up = HangUp(calls.clone());
        Multiplexer {
            patience,
            queue,
            abandoned,
            last_number: AtomicU64::new(0),
            calls,
            _task: Task::spawn(async move {
                let ended = carry(framed, &mut queued, &mut to_withdraw, &hang_up.0).await;
                lock(&hang_up.0).failure = ended.err().map(|error| error.to_string());
                drop((queued, hang_up));
            }),
        }
    }

    /// After a partition or a power cut, TCP alone may take minutes to give up.
    fn is_usable(&self) -> bool {
        let calls = lock(&self.calls);
        let is_silent = calls
            .silent_since
            .is_some_and(|since| since.elapsed() > self.patience);
        !(calls.is_retired || is_silent || self.queue.is_closed())
    }

    async fn exchange(
        &self,
        call: Call,
        deadline: Option<Deadline>,
        working: Option<Working>,
    ) -> Result<Answer, WireError> {
        let (sender, answer) = oneshot::channel();
        let number = self.last_number.fetch_add(1, Relaxed) + 1;
        let queued = Queued {
            number,
            call,
            deadline,
            waiter: (sender, working),
        };
        // A closed queue drops the sender.
        drop(self.queue.send(queued).await);
        let mut awaited = Awaited {
            number,
            answer,
            abandoned: &self.abandoned,
        };
        (&mut awaited.answer).await.map_err(|_| {
            lock(&self.calls)
                .failure
                .clone()
                .map_or(WireError::Closed, WireError::Refused)
        })
    }
}

async fn carry(
    mut framed: Framed<Stream>,
    queued: &mut mpsc::Receiver<Queued>,
    abandoned: &mut mpsc::UnboundedReceiver<u64>,
    calls: &Mutex<Calls>,
) -> Result<(), WireError> {
    framed.allow(wire::FRAME_BYTES_MAX);
    let (mut reader, mut writer) = framed.split();
    let write = async {
        loop {
            tokio::select! {
                biased;
                Some(number) = abandoned.recv() => {
                    if lock(calls).waiting.contains_key(&number) {
                        writer.push(&Call::Withdraw(number));
                    }
                }
                next = queued.recv() => match next {
                    Some(next) => push_call(&mut writer, next, calls),
                    None => return Ok(()),
                },
            }
            if writer.unflushed_bytes() >= WRITE_BYTES
                || (queued.is_empty() && abandoned.is_empty())
            {
                writer.flush().await?;
            }
        }
    };
    let read = async {
        loop {
            let (answer, fields) = reader.receive::<Answer>().await?;
            let (number, answer) = (fields.get(Field::CallNumber)?, answer.complete(&fields)?);
            let mut calls = lock(calls);
            calls.cluster = calls.cluster.after(&fields)?;
            if let (Answer::Working, Some((_, working))) = (&answer, calls.waiting.get(&number)) {
                working.iter().for_each(Working::report);
                calls.silent_since = Some(rt::now());
                continue;
            }
            let Some((caller, _)) = calls.waiting.remove(&number) else {
                return Err(WireError::Garbage("it answers no call".to_owned()));
            };
            calls.silent_since = (!calls.waiting.is_empty()).then(rt::now);
            // The caller may have given up.
            drop(caller.send(answer));
        }
    };
    tokio::select! {
        biased;
        ended = read => ended,
        ended = write => ended,
    }
}

fn push_call<S>(writer: &mut Framed<S>, queued: Queued, calls: &Mutex<Calls>) {
    let (sender, _) = &queued.waiter;
    if sender.is_closed() {
        return;
    }
    let fields = Deadline::to_fields(queued.deadline).with(Field::CallNumber, &queued.number);
    let (call, fields) = queued.call.to_frame(fields);
    writer.push_with(call, &fields);
    let mut calls = lock(calls);
    calls.waiting.insert(queued.number, queued.waiter);
    calls.silent_since.get_or_insert_with(rt::now);
}

/// It is locked while a caller connects.
type Place = tokio::sync::Mutex<Option<Arc<Multiplexer>>>;

/// One shared connection to each server that is called.
pub struct Lines {
    /// A connection that answers nothing for this long is replaced.
    patience: Duration,
    by_server: Mutex<BTreeMap<NodeId, Arc<Place>>>,
}

impl Lines {
    pub fn new(patience: Duration) -> Self {
        Lines {
            patience,
            by_server: Mutex::default(),
        }
    }

    pub fn get(&self, id: NodeId) -> Option<Line> {
        usable(&*lock(&self.by_server).get(&id)?.try_lock().ok()?)
    }

    pub async fn connect(&self, mut dial: Dial) -> Result<Line, WireError> {
        dial.purpose.is_shared = true;
        let (place, patience) = (
            lock(&self.by_server).entry(dial.to).or_default().clone(),
            self.patience,
        );
        let connect = async move {
            let mut place = place.lock().await;
            if let Some(line) = usable(&place) {
                return Ok(line);
            }
            *place = None;
            let (framed, cluster) = dial.connect().await?;
            let shared = Arc::new(Multiplexer::new(framed, cluster, patience));
            Ok(Line::Shared(place.insert(shared).clone()))
        };
        // In a task, because this caller may turn to another server while the others wait for it.
        let (sender, connected) = oneshot::channel();
        let _task = Task::spawn(async move { drop(sender.send(connect.await)) });
        connected.await.unwrap_or(Err(WireError::Closed))
    }

    pub fn close(&self) {
        lock(&self.by_server).clear();
    }
}

fn usable(place: &Option<Arc<Multiplexer>>) -> Option<Line> {
    place
        .clone()
        .filter(|shared| shared.is_usable())
        .map(Line::Shared)
}
