//! The example's protocol over TCP: each request and each reply is one line of JSON.

use std::io;
use std::time::Duration;

use openraft::alias::{SnapshotMetaOf, VoteOf};
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, StreamAppendResult, VoteRequest, VoteResponse,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use crate::Types;
use crate::machine::{Map, Put};

#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
pub enum Request {
    // --- between nodes
    Append(AppendEntriesRequest<Types>),
    Vote(VoteRequest<Types>),
    PreVote(VoteRequest<Types>),
    /// Begins a snapshot transfer. `Piece`s follow on the same connection, then `Install`.
    Snapshot(SnapshotMetaOf<Types>),
    Piece(Vec<u8>),
    Install(VoteOf<Types>),
    // --- from clients
    /// Forms a cluster of the members that the node was started with.
    Initialize,
    Put(Put),
    /// A linearizable read of the whole map.
    Read,
    /// This node's own map, which may be stale, and its applied index.
    Peek,
    Status,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(bound = "")]
pub enum Reply {
    Append(StreamAppendResult<Types>),
    Vote(VoteResponse<Types>),
    Install(SnapshotResponse<Types>),
    Done,
    Map {
        map: Map,
        applied: u64,
    },
    Status {
        leader: Option<u64>,
    },
    /// The request failed, but may still have taken effect.
    Failed(String),
}

/// A connection, made when it is needed and made again after a failure.
pub struct Connection {
    address: String,
    stream: Option<BufReader<TcpStream>>,
}

impl Connection {
    pub fn to(address: &str) -> Self {
        Connection {
            address: address.to_owned(),
            stream: None,
        }
    }

    /// Sends a request and waits for its reply. After an error, the request may still have taken
    /// effect.
    pub async fn call(&mut self, request: &Request, within: Duration) -> io::Result<Reply> {
        let called = tokio::time::timeout(within, self.exchange(request));
        called.await.map_err(|_| io::ErrorKind::TimedOut)?
    }

    async fn exchange(&mut self, request: &Request) -> io::Result<Reply> {
        let mut stream = if let Some(stream) = self.stream.take() {
            stream
        } else {
            let stream = TcpStream::connect(&self.address).await?;
            stream.set_nodelay(true)?;
            BufReader::new(stream)
        };
        send(&mut stream, request).await?;
        let reply = receive(&mut stream).await?;
        let reply = reply.ok_or(io::ErrorKind::UnexpectedEof)?;
        // Reuse the stream only after success, or a late reply could answer the next request.
        self.stream = Some(stream);
        Ok(reply)
    }
}

pub async fn send<T: Serialize>(stream: &mut BufReader<TcpStream>, value: &T) -> io::Result<()> {
    let mut line = serde_json::to_vec(value)?;
    line.push(b'\n');
    stream.get_mut().write_all(&line).await
}

/// `None`: the other side has hung up.
pub async fn receive<T: DeserializeOwned>(
    stream: &mut BufReader<TcpStream>,
) -> io::Result<Option<T>> {
    let mut line = Vec::new();
    match stream.read_until(b'\n', &mut line).await? {
        0 => Ok(None),
        _ => Ok(Some(serde_json::from_slice(&line)?)),
    }
}
