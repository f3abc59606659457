//! The calling end of a connection: a caller's own, or one that many share. On a shared one each
//! call has a number, and the answers come in any order.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt;
use tokio::sync::{mpsc, oneshot};

use super::{Dial, Stream, Working};
use crate::call::{Answer, Call};
use crate::rt::{self, Task};
use crate::wire::{self, Field, Fields, Framed, Version, WireError};
use crate::{NodeId, lock};

/// The most calls of one shared connection that a server works on.
pub const CALLS_MAX: usize = 256;
const WRITE_BYTES: usize = 64 << 10;

/// What the server has said about its cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum NamedCluster {
    /// It was not asked, or is too old to say.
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

    pub fn version(&self) -> Version {
        match self {
            Line::Own(framed, _) => framed.version,
            Line::Shared(shared) => shared.version,
        }
    }

    pub fn check_has(&self, call: &Call) -> Result<(), WireError> {
        if call.version() > self.version() {
            return Err(WireError::Refused("it is too old for this call".to_owned()));
        }
        Ok(())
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
        self.exchange_reporting(call, None).await
    }

    pub async fn exchange_reporting(
        &mut self,
        call: &Call,
        working: Option<&Working>,
    ) -> Result<Answer, WireError> {
        self.check_has(call)?;
        match self {
            Line::Shared(shared) => shared.exchange(call.clone(), working.cloned()).await,
            Line::Own(framed, cluster) => {
                framed.allow(wire::FRAME_BYTES_MAX);
                framed.push(call);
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
type Queued = (Call, Waiter);

pub struct Multiplexer {
    version: Version,
    patience: Duration,
    queue: mpsc::Sender<Queued>,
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

impl Multiplexer {
    fn new(framed: Framed<Stream>, cluster: NamedCluster, patience: Duration) -> Self {
        let (calls, (queue, mut queued)) =
            (Arc::<Mutex<Calls>>::default(), mpsc::channel(CALLS_MAX));
        lock(&calls).cluster = cluster;
        let hang_up = HangUp(calls.clone());
        Multiplexer {
            version: framed.version,
            patience,
            queue,
            calls,
            _task: Task::spawn(async move {
                let ended = carry(framed, &mut queued, &hang_up.0).await;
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

    async fn exchange(&self, call: Call, working: Option<Working>) -> Result<Answer, WireError> {
        let (sender, answer) = oneshot::channel();
        // A closed queue drops the sender.
        drop(self.queue.send((call, (sender, working))).await);
        answer.await.map_err(|_| {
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
    calls: &Mutex<Calls>,
) -> Result<(), WireError> {
    framed.allow(wire::FRAME_BYTES_MAX);
    let (mut reader, mut writer) = framed.split();
    let write = async {
        let mut number = 0u64;
        while let Some((call, (sender, working))) = queued.recv().await {
            if !sender.is_closed() {
                number += 1;
                writer.push_with(&call, &Fields::default().with(Field::CallNumber, &number));
                let mut calls = lock(calls);
                calls.waiting.insert(number, (sender, working));
                calls.silent_since.get_or_insert_with(rt::now);
            }
            if writer.unflushed_bytes() >= WRITE_BYTES || queued.is_empty() {
                writer.flush().await?;
            }
        }
        Ok(())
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

    /// A server that is too old to share a connection gives each caller its own.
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
            Ok(match dial.connect().await? {
                (framed, cluster) if framed.version < Version::V4 => Line::Own(framed, cluster),
                (framed, cluster) => Line::Shared(
                    place
                        .insert(Arc::new(Multiplexer::new(framed, cluster, patience)))
                        .clone(),
                ),
            })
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
