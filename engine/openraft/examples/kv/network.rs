//! Implements OpenRaft's network traits for the example: each RPC becomes a request of `wire.rs`.

use std::future::Future;
use std::io;
use std::time::Duration;

use afterimage_openraft::SnapshotData;
use openraft::alias::{SnapshotOf, VoteOf};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::network::v2::RaftNetworkV2;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{BasicNode, OptionalSend, RaftNetworkFactory};

use crate::Types;
use crate::wire::{Connection, Reply, Request};

/// OpenRaft offers its heartbeat interval as the deadline of an append. If a round trip and a sync
/// take longer than the deadline, replication stalls.
const APPEND_TIMEOUT_MIN: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub struct Network;

impl RaftNetworkFactory<Types> for Network {
    type Network = Peer;

    async fn new_client(&mut self, _: u64, node: &BasicNode) -> Peer {
        Peer(Connection::to(&node.addr))
    }
}

/// The client for another node.
pub struct Peer(Connection);

fn to_unreachable(error: io::Error) -> Unreachable<Types> {
    Unreachable::new(&error)
}

fn unexpected(reply: &Reply) -> io::Error {
    io::Error::other(format!("an unexpected reply: {reply:?}"))
}

impl Peer {
    async fn call(
        &mut self,
        request: Request,
        timeout: Duration,
    ) -> Result<Reply, Unreachable<Types>> {
        let reply = self.0.call(&request, timeout).await;
        match reply.map_err(to_unreachable)? {
            Reply::Failed(why) => Err(to_unreachable(io::Error::other(why))),
            reply => Ok(reply),
        }
    }

    /// Sends the metadata, the data in pieces, and then `Install`. `timeout` is per request.
    async fn send_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        snapshot: SnapshotOf<Types, SnapshotData>,
        timeout: Duration,
    ) -> Result<SnapshotResponse<Types>, Unreachable<Types>> {
        self.call(Request::Snapshot(snapshot.meta), timeout).await?;
        let mut offset = 0;
        loop {
            let piece = snapshot.snapshot.read::<Types>(offset).await;
            let piece = piece.map_err(to_unreachable)?;
            if piece.is_empty() {
                break;
            }
            offset += piece.len() as u64;
            self.call(Request::Piece(piece), timeout).await?;
        }
        match self.call(Request::Install(vote), timeout).await? {
            Reply::Install(response) => Ok(response),
            other => Err(to_unreachable(unexpected(&other))),
        }
    }
}

impl RaftNetworkV2<Types> for Peer {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let timeout = option.hard_ttl().max(APPEND_TIMEOUT_MIN);
        match self.call(Request::Append(rpc), timeout).await? {
            Reply::Append(response) => Ok(response.map_err(Into::into)),
            other => Err(to_unreachable(unexpected(&other)).into()),
        }
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        match self.call(Request::Vote(rpc), option.hard_ttl()).await? {
            Reply::Vote(response) => Ok(response),
            other => Err(to_unreachable(unexpected(&other)).into()),
        }
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        match self.call(Request::PreVote(rpc), option.hard_ttl()).await? {
            Reply::Vote(response) => Ok(response),
            other => Err(to_unreachable(unexpected(&other)).into()),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        snapshot: SnapshotOf<Types, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        tokio::select! {
            sent = self.send_snapshot(vote, snapshot, option.hard_ttl()) => Ok(sent?),
            closed = cancel => Err(closed.into()),
        }
    }
}
