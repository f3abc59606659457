//! Runs a user's client as an *adapter*: a process that reads one request of the simulator per line, and
//! prints its answer. `docs/workloads.md` describes those lines.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::error::Error;
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use serde::Deserialize;
use serde_json::{Value, json};

use crate::node::Node;

/// The result of an operation. After an error, the outcome of a write is unknown, unless the error is
/// [`NoEffect`]. The client is then dropped, and the next operation makes a new one.
pub type ClientResult<T> = Result<T, Box<dyn Error + Send + Sync>>;

/// The error of a write that certainly had no effect, and never will. The text is for the log.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct NoEffect(pub String);

/// A mistake of the test, which ends it without a verdict.
#[derive(Debug, thiserror::Error)]
pub enum ClientMistake {
    #[error("`operations` has `{0}`, but the client does not implement that method")]
    Unimplemented(&'static str),
    #[error("`transact` must return one list for each read, but has returned {lists} for {reads}")]
    ListCount { reads: usize, lists: usize },
}

/// One step of a transaction on lists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TransactionPart {
    Append { key: u64, value: String },
    Read { key: u64 },
}

#[derive(Deserialize)]
pub struct Request {
    #[serde(rename = "f")]
    pub operation: String,
    node: String,
    #[serde(default)]
    pub key: String,
    #[serde(default)]
    pub value: Value,
    #[serde(default)]
    pub from: u64,
}

/// Clients get and return text, so that a corrupt value reaches the checker, and not a parser.
pub fn text(value: &Value) -> String {
    (value.as_str()).map_or_else(|| value.to_string(), str::to_owned)
}

impl Request {
    pub fn transaction(&self) -> Vec<TransactionPart> {
        let parts = Vec::<(String, u64, Value)>::deserialize(&self.value);
        let parts = parts.expect("the simulator sends transactions as triples");
        let part = |(kind, key, value): (String, u64, Value)| match kind.as_str() {
            "r" => TransactionPart::Read { key },
            _ => TransactionPart::Append {
                key,
                value: text(&value),
            },
        };
        parts.into_iter().map(part).collect()
    }

    /// The transaction, with these lists as the results of its reads.
    pub fn with_lists(&self, lists: Vec<Vec<String>>) -> Result<Value, ClientMistake> {
        let mut parts = self.value.clone();
        let all = parts.as_array_mut().into_iter().flatten();
        let reads = Vec::from_iter(all.filter(|part| part[0] == "r"));
        if reads.len() != lists.len() {
            return Err(ClientMistake::ListCount {
                reads: reads.len(),
                lists: lists.len(),
            });
        }
        for (read, list) in reads.into_iter().zip(lists) {
            read[2] = list.into();
        }
        Ok(parts)
    }
}

/// What an operation without an error has given.
pub enum Answer {
    Done,
    Found(Value),
    /// Where a log has put the entry, if it says so.
    Placed(Option<u64>),
    /// The condition of a write did not hold.
    Declined,
}

/// A client of the data model `Model`.
#[expect(async_fn_in_trait, reason = "an adapter has one thread")]
pub trait Perform<Model, Style> {
    const NEEDS_RUNTIME: bool;

    async fn perform(&mut self, request: &Request) -> ClientResult<Answer>;
}

/// What the closure that makes a client returns. `Shape` only keeps implementations from overlapping.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is no client of this model",
    note = "implement the model's trait, such as `RegisterClient` or `blocking::RegisterClient`, and \
            return the client, a `Result` of it, or a future of either"
)]
#[expect(async_fn_in_trait, reason = "an adapter has one thread")]
pub trait Connection<Model, Shape> {
    type Style;
    type Client: Perform<Model, Self::Style>;
    const NEEDS_RUNTIME: bool = <Self::Client as Perform<Model, Self::Style>>::NEEDS_RUNTIME;

    async fn established(self) -> ClientResult<Self::Client>;
}

pub struct Direct<Style>(Style);
pub struct Fallible<Style>(Style);
pub struct Awaited<Shape>(Shape);

impl<Model, Style, C: Perform<Model, Style>> Connection<Model, Direct<Style>> for C {
    type Style = Style;
    type Client = C;

    async fn established(self) -> ClientResult<C> {
        Ok(self)
    }
}

impl<Model, Style, C, E> Connection<Model, Fallible<Style>> for Result<C, E>
where
    C: Perform<Model, Style>,
    E: Into<Box<dyn Error + Send + Sync>>,
{
    type Style = Style;
    type Client = C;

    async fn established(self) -> ClientResult<C> {
        self.map_err(Into::into)
    }
}

impl<Model, Shape, F, C> Connection<Model, Awaited<Shape>> for F
where
    F: Future<Output = C>,
    C: Connection<Model, Shape>,
{
    type Style = C::Style;
    type Client = C::Client;
    const NEEDS_RUNTIME: bool = true;

    async fn established(self) -> ClientResult<C::Client> {
        self.await.established().await
    }
}

/// Performs the simulator's requests, on one client for each node.
pub fn serve<Model, Shape, C: Connection<Model, Shape>>(
    any_node: Node,
    connect: impl FnMut(Node) -> C,
) -> io::Result<()> {
    let work = answer_requests(any_node, connect);
    if C::NEEDS_RUNTIME {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        return runtime.enable_all().build()?.block_on(work);
    }
    // A blocking library may have a runtime of its own, which tokio refuses to start within another.
    match pin!(work).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result,
        Poll::Pending => unreachable!("a blocking client awaits nothing"),
    }
}

async fn answer_requests<Model, Shape, C: Connection<Model, Shape>>(
    any_node: Node,
    mut connect: impl FnMut(Node) -> C,
) -> io::Result<()> {
    let mut answers = take_standard_output()?;
    let mut clients = BTreeMap::new();
    for line in io::stdin().lines() {
        let request: Request = serde_json::from_str(&line?)?;
        let node = any_node.all().find(|node| node.host() == request.node);
        let node = node.expect("the simulator names a node of the cluster");
        let client = match clients.entry(node.id()) {
            Entry::Occupied(known) => Ok(known.into_mut()),
            Entry::Vacant(place) => (connect(node).established().await).map(|it| place.insert(it)),
        };
        let is_connected = client.is_ok();
        let result = match client {
            Ok(client) => client.perform(&request).await,
            Err(error) => Err(error),
        };
        let answer = match result {
            Ok(Answer::Done) => json!({ "type": "ok" }),
            Ok(Answer::Found(value)) => json!({ "type": "ok", "value": value }),
            Ok(Answer::Placed(position)) => json!({ "type": "ok", "position": position }),
            Ok(Answer::Declined) => json!({ "type": "fail" }),
            Err(error) if error.is::<ClientMistake>() => json!({ "error": error.to_string() }),
            Err(error) => {
                // Each write is a system call, and `eprintln` makes one for each argument.
                let note = format!("{} at {}: {error}\n", request.operation, request.node);
                io::stderr().write_all(note.as_bytes())?;
                clients.remove(&node.id());
                let is_read = matches!(request.operation.as_str(), "read" | "get");
                let is_certain = is_read || !is_connected || error.is::<NoEffect>();
                json!({ "type": if is_certain { "fail" } else { "info" } })
            }
        };
        answers.write_all(format!("{answer}\n").as_bytes())?;
    }
    Ok(())
}

/// Sends what the client prints to the log, so that a line of JSON is not taken for an answer or an order.
#[allow(unsafe_code)]
pub fn take_standard_output() -> io::Result<File> {
    io::stdout().flush()?;
    let answers = io::stdout().as_fd().try_clone_to_owned()?;
    // SAFETY: no pointer is passed, and both descriptors stay open.
    match unsafe { libc::dup2(libc::STDERR_FILENO, libc::STDOUT_FILENO) } {
        -1 => Err(io::Error::last_os_error()),
        _ => Ok(answers.into()),
    }
}
