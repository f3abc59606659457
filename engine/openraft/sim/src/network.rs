//! OpenRaft's RPCs over the simulated network. A request and its response are separate messages,
//! matched by a request number.
//!
//! An RPC fails after an election timeout without a response, as if a keepalive had found the peer
//! gone. OpenRaft recommends keepalives over a deadline for each RPC, and does not itself limit
//! replication. The deadline that it offers for an append is its heartbeat interval, and a plan's
//! round trip may be longer than that.

use std::future::Future;
use std::time::Duration;

use afterimage_openraft::SnapshotData;
use afterimage_sim::member::NodeId;
use openraft::alias::{SnapshotOf, VoteOf};
use openraft::async_runtime::AsyncRuntime;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{AnyError, BasicNode, OptionalSend};
use tokio::sync::oneshot;

use crate::Types;
use crate::message::{Data, Message, Response};
use crate::runtime::Runtime;
use crate::shared::Shared;

/// The connection to one other member.
#[derive(Debug, Clone)]
pub struct Link {
    pub shared: Shared,
    pub to: NodeId,
    pub election_timeout: Duration,
}

impl RaftNetworkFactory<Types> for Link {
    type Network = Link;

    async fn new_client(&mut self, target: u64, _node: &BasicNode) -> Link {
        Link {
            to: NodeId(target),
            ..self.clone()
        }
    }
}

fn unreachable(why: impl ToString) -> Unreachable<Types> {
    Unreachable::new(&AnyError::error(why))
}

impl Link {
    /// Sends `message(number)` and awaits the response. A lost message shows only as a timeout.
    async fn ask(
        &self,
        option: RPCOption,
        message: impl FnOnce(u64) -> Message,
    ) -> Result<Response, Unreachable<Types>> {
        let (sender, answer) = oneshot::channel();
        let number = {
            let mut shared = self.shared.lock();
            shared.last_rpc += 1;
            let number = shared.last_rpc;
            shared.waiters.insert(number, sender);
            shared.out.send(self.to, message(number));
            number
        };
        // A snapshot may be allowed more time.
        let timeout = option.soft_ttl().max(self.election_timeout);
        let answered = Runtime::timeout(timeout, answer).await;
        self.shared.lock().waiters.remove(&number);
        match answered {
            Ok(Ok(answer)) => Ok(answer),
            _ => Err(unreachable("no answer")),
        }
    }
}

/// Unwraps a response of the expected variant. Any other variant is an error.
macro_rules! of_kind {
    ($answer:expr, $kind:pat => $inner:expr) => {
        match $answer {
            $kind => Ok($inner),
            other => Err(unreachable(format!("an unexpected answer: {other:?}")).into()),
        }
    };
}

impl RaftNetworkV2<Types> for Link {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let answer = self.ask(option, |number| Message::Append(number, rpc));
        of_kind!(answer.await?, Response::Append(answer, ..) => answer)
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let answer = self.ask(option, |number| Message::Vote(number, rpc));
        of_kind!(answer.await?, Response::Vote(answer) => answer)
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        snapshot: SnapshotOf<Types, SnapshotData>,
        _cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let mut data = Vec::new();
        loop {
            let piece = snapshot.snapshot.read::<Types>(data.len() as u64).await;
            let piece = piece.map_err(unreachable)?;
            if piece.is_empty() {
                break;
            }
            data.extend(piece);
        }
        let answer = self.ask(option, |number| {
            Message::Snapshot(number, vote, snapshot.meta, Data(data.into()))
        });
        of_kind!(answer.await?, Response::Snapshot(answer) => answer)
    }

    async fn transfer_leader(
        &mut self,
        rpc: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let answer = self.ask(option, |number| Message::TransferLeader(number, rpc));
        of_kind!(answer.await?, Response::TransferLeader(answer) => answer)
    }
}
