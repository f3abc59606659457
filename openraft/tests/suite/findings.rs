//! What the simulation has found in OpenRaft itself, without the simulator: on tokio and real files.

use std::collections::BTreeSet;
use std::sync::Arc;

use afterimage_engine::fs::{Fs, OsFs};
use afterimage_openraft::SnapshotData;
use futures_util::stream;
use openraft::alias::{EntryOf, SnapshotOf, VoteOf};
use openraft::entry::RaftEntry;
use openraft::errors::{Fatal, RPCError, ReplicationClosed, StreamingError};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::storage::{RaftSnapshotBuilder, RaftStateMachine};
use openraft::{BasicNode, Config, Membership, OptionalSend, Raft};

use crate::{Types, entries, log_id, open_log, open_machine, run};

/// A follower that holds no election sends no request.
struct Silent;

impl RaftNetworkFactory<Types> for Silent {
    type Network = Silent;

    async fn new_client(&mut self, _: u64, _: &BasicNode) -> Silent {
        Silent
    }
}

impl RaftNetworkV2<Types> for Silent {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        _: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendEntriesResponse<Types>, RPCError<Types>> {
        unreachable!()
    }

    async fn vote(
        &mut self,
        _: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        unreachable!()
    }

    async fn full_snapshot(
        &mut self,
        _: VoteOf<Types>,
        _: SnapshotOf<Types, SnapshotData>,
        _: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        unreachable!()
    }
}

/// A follower gets its leader's log up to `last`, and then its snapshot up to 4.
async fn install_after_appending(last: u64) -> Result<(), Fatal<Types>> {
    let (dir, fs) = (tempfile::tempdir().unwrap(), Arc::new(OsFs) as Arc<dyn Fs>);
    let log_up_to = |last| {
        let members = Membership::new_with_defaults(vec![BTreeSet::from([1, 2])], []);
        let mut log = vec![EntryOf::<Types>::new_membership(log_id(1, 0), members)];
        log.extend(entries(1, 1..last + 1, 1));
        log
    };
    let other = tempfile::tempdir().unwrap();
    let mut leader = open_machine(&fs, other.path()).unwrap();
    let applied = log_up_to(4).into_iter().map(|entry| Ok((entry, None)));
    leader.apply(stream::iter(applied)).await.unwrap();
    let mut builder = leader.try_create_snapshot_builder(true).await.unwrap();
    let snapshot = builder.build_snapshot().await.unwrap();

    let config = afterimage_openraft::safe(Config {
        enable_tick: false,
        ..Config::default()
    });
    let (log, machine) = (open_log(&fs, dir.path()), open_machine(&fs, dir.path()));
    let follower = Raft::new(2, config.unwrap(), Silent, log.unwrap(), machine.unwrap()).await?;
    let vote = VoteOf::<Types>::new_committed(1, 1);
    let append = follower.append_entries(AppendEntriesRequest {
        vote,
        prev_log_id: None,
        entries: log_up_to(last),
        leader_commit: None,
    });
    assert!(append.await.unwrap().is_success());
    follower.install_full_snapshot(vote, snapshot).await?;
    Ok(())
}

/// The panic is one of OpenRaft's debug assertions.
#[test]
fn a_snapshot_behind_the_same_leaders_entries_stops_a_follower() {
    run(install_after_appending(4)).unwrap();
    assert_eq!(run(install_after_appending(5)), Err(Fatal::Panicked));
}
