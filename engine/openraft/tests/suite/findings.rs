//! What the simulation has found in OpenRaft itself, without the simulator: on tokio and real files.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use afterimage_engine::fs::{Fs, OsFs};
use afterimage_openraft::{LogStore, SnapshotData};
use futures_util::stream;
use openraft::alias::{EntryOf, SnapshotOf, VoteOf};
use openraft::entry::RaftEntry;
use openraft::errors::{ForwardToLeader, RPCError, ReplicationClosed, StreamingError};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::storage::{RaftSnapshotBuilder, RaftStateMachine};
use openraft::{BasicNode, Config, Membership, OptionalSend, Raft, ServerState};
use tokio::time::sleep;

use crate::{Machine, Types, entries, host, log_id, open_log, open_machine, options, run};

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
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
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

/// A follower gets its leader's log up to `last`, and then its snapshot up to 4. It must apply
/// all of that log once it hears that the log is committed.
async fn install_after_appending(last: u64) {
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
        enable_elect: false,
        ..Config::default()
    });
    let (log, machine) = (open_log(&fs, dir.path()), open_machine(&fs, dir.path()));
    let follower = Raft::new(2, config.unwrap(), Silent, log.unwrap(), machine.unwrap());
    let follower = follower.await.unwrap();
    let vote = VoteOf::<Types>::new_committed(1, 1);
    let append = follower.append_entries(AppendEntriesRequest {
        vote,
        prev_log_id: None,
        entries: log_up_to(last),
        leader_commit: None,
    });
    assert_eq!(append.await.unwrap(), Ok(Some(log_id(1, last))));
    follower
        .install_full_snapshot(vote, snapshot)
        .await
        .unwrap();

    let heartbeat = follower.append_entries(AppendEntriesRequest {
        vote,
        prev_log_id: Some(log_id(1, last)),
        entries: Vec::new(),
        leader_commit: Some(log_id(1, last)),
    });
    assert!(heartbeat.await.unwrap().is_ok());
    let waiting = follower.wait(Some(Duration::from_secs(60)));
    waiting
        .applied_index(Some(last), "it applies")
        .await
        .unwrap();
}

#[test]
fn a_follower_goes_on_after_a_snapshot_behind_the_same_leaders_entries() {
    for last in [4, 5] {
        run(install_after_appending(last));
    }
}

/// Members in one process, which call each other directly.
#[derive(Clone, Default)]
struct Cluster {
    members: Arc<Mutex<BTreeMap<u64, Raft<Types, Machine>>>>,
}

impl Cluster {
    async fn start(&self, id: u64, dir: &Path) {
        const STEP_INTERVAL: Duration = Duration::from_millis(5);

        let fs: Arc<dyn Fs> = Arc::new(OsFs);
        // A task writes the log. The paused clock would not wait for a thread, and time out.
        let (log, stepper) =
            LogStore::<Types>::open_stepped(host(&fs).unwrap(), &dir.join("log"), options())
                .unwrap();
        tokio::spawn(async move {
            loop {
                while stepper.has_work() {
                    stepper.step().unwrap();
                }
                sleep(STEP_INTERVAL).await;
            }
        });
        let config = afterimage_openraft::safe(Config::default()).unwrap();
        let machine = open_machine(&fs, dir).unwrap();
        let raft = Raft::new(id, config, self.clone(), log, machine)
            .await
            .unwrap();
        self.members.lock().unwrap().insert(id, raft);
    }

    fn member(&self, id: u64) -> Raft<Types, Machine> {
        self.members.lock().unwrap()[&id].clone()
    }
}

impl RaftNetworkFactory<Types> for Cluster {
    type Network = Link;

    async fn new_client(&mut self, target: u64, _: &BasicNode) -> Link {
        Link {
            target: self.member(target),
        }
    }
}

struct Link {
    target: Raft<Types, Machine>,
}

impl RaftNetworkV2<Types> for Link {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        Ok(self.target.append_entries(request).await.unwrap())
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        Ok(self.target.vote(request).await.unwrap())
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        _: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        Ok(self.target.handle_transfer_leader(request).await.unwrap())
    }

    async fn full_snapshot(
        &mut self,
        _: VoteOf<Types>,
        _: SnapshotOf<Types, SnapshotData>,
        _: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        unreachable!("no log is purged")
    }
}

/// `current_leader` comes from a member's own vote, and no later vote reaches a removed member.
#[test]
fn a_removed_leader_names_itself_after_it_has_stepped_down() {
    /// Many times the default timeouts of an election and of stepping down.
    const SETTLING_TIME: Duration = Duration::from_secs(10);

    let dirs = [1, 2, 3].map(|id| (id, tempfile::tempdir().unwrap()));
    run(async {
        let cluster = Cluster::default();
        for (id, dir) in &dirs {
            cluster.start(*id, dir.path()).await;
        }
        let removed = cluster.member(1);
        let founders = BTreeMap::from([1, 2, 3].map(|id| (id, BasicNode::default())));
        removed.initialize(founders).await.unwrap();
        sleep(SETTLING_TIME).await;
        assert!(removed.is_leader());

        let keep_as_learner = false;
        let removal = removed.change_membership(BTreeSet::from([2, 3]), keep_as_learner);
        removal.await.unwrap();
        sleep(SETTLING_TIME).await;

        let successor = cluster.member(2).current_leader().await.unwrap();
        assert_ne!(successor, 1);
        let write = cluster.member(successor).client_write("x".into()).await;
        write.unwrap();

        let stepped_down = removed.wait(Some(SETTLING_TIME));
        stepped_down
            .state(ServerState::Learner, "it steps down")
            .await
            .unwrap();
        assert_eq!(removed.current_leader().await, Some(1));
        // Unlike `current_leader`, OpenRaft's own redirect names nobody.
        let refusal = removed.client_write("x".into()).await.unwrap_err();
        assert_eq!(refusal.forward_to_leader(), Some(&ForwardToLeader::empty()));
    });
}
