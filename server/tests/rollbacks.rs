//! Directories that go back in time, and repairs for which no leader can be elected.
#![allow(clippy::disallowed_methods, reason = "these tests change real files")]

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use afterimage_server::engine::fs::OsFs;
use afterimage_server::engine::host::CountingEnv;
use afterimage_server::engine::inspect::Inspector;
use afterimage_server::engine::store::{Batch, Store};
use afterimage_server::engine::{Entry, HardState, Host, Step};
use afterimage_server::{Client, Config, Error, NodeId, Server, Status, Survivor};
use tokio::time::timeout;

use crate::cluster::{Chain, Cluster, PATIENCE, Port, found_if_missing};

const ONE: NodeId = NodeId(1);
const TWO: NodeId = NodeId(2);
const THREE: NodeId = NodeId(3);
const IDS: [NodeId; 3] = [ONE, TWO, THREE];

/// The server may run, if it has nothing to write.
fn copy(cluster: &Cluster, id: NodeId) -> PathBuf {
    let copy = cluster.dir.path().join(format!("copy-{id}"));
    fs::create_dir(&copy).unwrap();
    for entry in fs::read_dir(cluster.config(id).dir).unwrap() {
        let entry = entry.unwrap();
        match fs::copy(entry.path(), copy.join(entry.file_name())) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            copied => drop(copied.unwrap()),
        }
    }
    copy
}

fn roll_back(cluster: &Cluster, id: NodeId, copy: &Path) {
    let dir = cluster.config(id).dir;
    fs::remove_dir_all(&dir).unwrap();
    fs::rename(copy, dir).unwrap();
}

/// Returns the leader's status, once all running servers have applied the command.
async fn replicate(cluster: &Cluster, client: &mut Client, command: &str) -> Status {
    client.propose(command).await.unwrap();
    let leader = cluster.until(client.leader().unwrap(), |_| true).await;
    for id in cluster.servers.keys() {
        let has_it = |it: &Status| it.has_sessions && it.applied_index >= leader.commit_index;
        cluster.until(*id, has_it).await;
    }
    leader
}

fn without_snapshots(cluster: &Cluster, id: NodeId) -> Config {
    let mut config = cluster.config(id);
    config.snapshot_every = u64::MAX;
    config
}

#[tokio::test]
async fn a_rollback_is_noticed_behind_a_long_tail_of_an_older_term() {
    let mut cluster = Cluster::stopped(3);
    for id in IDS {
        cluster.start(without_snapshots(&cluster, id)).await;
    }
    let mut client = cluster.client();
    client.transfer_leadership(THREE).await.unwrap();
    replicate(&cluster, &mut client, "a").await;
    let copy = copy(&cluster, ONE);
    client.transfer_leadership(TWO).await.unwrap();
    let leader = replicate(&cluster, &mut client, "b").await;
    let has_told = |it: &Status| {
        let of_one = it.members.iter().find(|member| member.id == ONE);
        it.leader != Some(TWO) || of_one.is_some_and(|it| it.match_index >= leader.commit_index)
    };
    cluster.until(TWO, has_told).await;
    cluster.stop(ONE).await;

    // As if it had led with a tail that nobody got, and had just heard of the new term.
    let host = Host {
        fs: Arc::new(OsFs),
        env: Arc::new(CountingEnv::default()),
    };
    let (store, report) = (Store::open(host, &copy, cluster.config(ONE).store).run()).unwrap();
    let old_term = report.hard_state.term;
    let tail = (1..=30).map(|n| Entry::command(report.last_index + n, old_term, vec![7]));
    let batch = Batch {
        hard_state: Some(HardState {
            term: leader.term,
            vote: None,
        }),
        entries: tail.collect(),
    };
    store.submit(batch).unwrap();
    let mut writer = store.writer();
    while writer.step().unwrap() == Step::Ran {}
    assert!(old_term < leader.term && store.durable_index() > leader.last_index);
    drop((writer, store));

    roll_back(&cluster, ONE, &copy);
    cluster.start(without_snapshots(&cluster, ONE)).await;
    cluster.until(ONE, |it| it.metrics.repairs_done > 0).await;
    client.transfer_leadership(ONE).await.unwrap();
    assert_eq!(client.read("").await.unwrap(), b"ab");
}

/// The learner's address is only in the snapshots.
#[tokio::test]
async fn voters_that_have_lost_their_snapshots_fetch_that_of_a_learner() {
    let (mut cluster, learner) = (Cluster::started(3).await, NodeId(4));
    cluster.start(cluster.config(learner)).await;
    let mut client = cluster.client();
    let address = cluster.address(learner);
    client.add_learner(learner, address).await.unwrap();
    let command = "#".repeat(500);
    for _ in 0..40 {
        replicate(&cluster, &mut client, &command).await;
    }
    for id in IDS {
        let dir = cluster.config(id).dir;
        let is_purged = |_: &Status| {
            let mut names = fs::read_dir(&dir)
                .unwrap()
                .map(|it| it.unwrap().file_name());
            let first = "log-00000000000000000001-";
            !names.any(|name| name.to_string_lossy().starts_with(first))
        };
        cluster.until(id, is_purged).await;
    }
    for id in [ONE, TWO, THREE, learner] {
        cluster.stop(id).await;
    }
    for id in IDS {
        let path = cluster.config(id).dir.join("snapshot");
        let mut bytes = fs::read(&path).unwrap();
        bytes[2000] ^= 1;
        fs::write(path, bytes).unwrap();
    }
    for id in [ONE, TWO, THREE, learner] {
        cluster.start(cluster.config(id)).await;
    }
    assert!(client.read("").await.unwrap() == command.repeat(40).as_bytes());
    for id in IDS {
        cluster.until(id, |it| it.metrics.repairs_done > 0).await;
    }
}

#[tokio::test]
async fn after_an_accepted_loss_the_best_log_wins_although_it_starts_last() {
    let mut cluster = Cluster::started(3).await;
    let mut client = cluster.client();
    client.transfer_leadership(ONE).await.unwrap();
    replicate(&cluster, &mut client, "a").await;
    let mut copies = Vec::new();
    for id in [TWO, THREE] {
        cluster.stop(id).await;
        copies.push((id, copy(&cluster, id)));
        cluster.start(cluster.config(id)).await;
    }
    replicate(&cluster, &mut client, "b").await;
    for (id, _) in &copies {
        cluster.stop(*id).await;
    }
    for (id, copy) in &copies {
        roll_back(&cluster, *id, copy);
        cluster.start(cluster.config(*id)).await;
        cluster.until(*id, |it| it.repair.doubt.is_some()).await;
    }
    for id in IDS {
        cluster.until(id, |it| it.repair.holdings.len() == 3).await;
    }
    for id in IDS {
        cluster.stop(id).await;
    }
    for id in [TWO, THREE] {
        let inspector = Inspector::open_to_repair(Arc::new(OsFs), &cluster.config(id).dir);
        let accepted = inspector.unwrap().accept_loss(&CountingEnv::default());
        accepted.unwrap();
        cluster.start(cluster.config(id)).await;
    }
    let waiting = cluster.until(TWO, |it| it.repair.holdings.len() == 2).await;
    assert!(waiting.leader.is_none() && waiting.repair.doubt.is_some());
    cluster.start(cluster.config(ONE)).await;
    assert_eq!(client.read("").await.unwrap(), b"ab");
}

/// Node 1 has founded the cluster with "a", has added two voters before "b", and is stopped. Returns
/// a copy of its directory from when it was alone.
async fn grown_from_one() -> (Cluster, PathBuf) {
    let mut cluster = Cluster::started(1).await;
    cluster.ports.insert(THREE, Port::new());
    let mut client = cluster.client();
    replicate(&cluster, &mut client, "a").await;
    cluster.stop(ONE).await;
    let copy = copy(&cluster, ONE);
    cluster.start(cluster.config(ONE)).await;
    for id in [TWO, THREE] {
        cluster.start(cluster.config(id)).await;
        client.add_learner(id, cluster.address(id)).await.unwrap();
        client.promote(id).await.unwrap();
    }
    replicate(&cluster, &mut client, "b").await;
    client.transfer_leadership(TWO).await.unwrap();
    cluster.stop(ONE).await;
    (cluster, copy)
}

async fn diverges(cluster: &mut Cluster) {
    let server = cluster.servers.remove(&ONE).unwrap();
    let error = timeout(PATIENCE, server.stopped()).await.unwrap();
    let error = error.unwrap_err();
    let has_remedy = error.to_string().contains("Choose a history");
    assert!(
        matches!(error, Error::Diverged { .. }) && has_remedy,
        "{error}"
    );
}

async fn follow_the_remedy(cluster: &mut Cluster) {
    let config = cluster.config(ONE);
    fs::remove_dir_all(&config.dir).unwrap();
    cluster.start(config).await;
    leads_with_the_clusters_state(cluster).await;
}

async fn leads_with_the_clusters_state(cluster: &Cluster) {
    let is_voter = |it: &Status| it.metrics.repairs_done > 0 && it.membership.voters == IDS;
    cluster.until(ONE, is_voter).await;
    let mut client = cluster.client();
    client.transfer_leadership(ONE).await.unwrap();
    assert_eq!(client.read("").await.unwrap(), b"ab");
}

#[tokio::test]
async fn a_sole_founder_that_is_rolled_back_is_repaired_if_a_peer_reaches_it_in_time() {
    let (mut cluster, copy) = grown_from_one().await;
    roll_back(&cluster, ONE, &copy);
    let mut config = cluster.config(ONE);
    config.election_timeout *= 20;
    cluster.start(config).await;
    leads_with_the_clusters_state(&cluster).await;
}

#[tokio::test]
async fn a_late_witness_stops_for_good_and_its_history_can_be_recovered() {
    let mut cluster = Cluster::started(3).await;
    replicate(&cluster, &mut cluster.client(), "a").await;
    for id in IDS {
        cluster.stop(id).await;
    }
    let copy = copy(&cluster, TWO);
    for id in [ONE, TWO] {
        cluster.start(cluster.config(id)).await;
    }
    replicate(&cluster, &mut cluster.client(), "b").await;
    // Its commit index is then durable, should a split vote give the two histories different terms.
    cluster.client().snapshot(ONE).await.unwrap();
    for id in [ONE, TWO] {
        cluster.stop(id).await;
    }
    roll_back(&cluster, TWO, &copy);
    for id in [TWO, THREE] {
        cluster.start(cluster.config(id)).await;
    }
    for command in ["c", "d"] {
        replicate(&cluster, &mut cluster.client(), command).await;
    }

    for _ in 0..2 {
        let started = Server::start_on(
            cluster.ports[&ONE].listen(),
            cluster.config(ONE),
            Chain::default(),
        );
        let stopped = timeout(PATIENCE, async { started.await?.stopped().await })
            .await
            .unwrap();
        assert!(
            matches!(stopped, Err(Error::Diverged { .. })),
            "{stopped:?}"
        );
    }
    for id in [TWO, THREE] {
        cluster.stop(id).await;
    }
    let mut config = cluster.config(ONE);
    let survivor = Survivor::examine(&config.dir).await.unwrap();
    assert_eq!(survivor.doubt, None);
    config.dir = cluster.dir.path().join("recovered");
    survivor.recover_accepting_loss(&config.dir).await.unwrap();
    cluster.start(config).await;
    assert_eq!(cluster.client().read("").await.unwrap(), b"ab");
}

#[tokio::test]
async fn a_sole_founder_that_has_led_alone_again_never_rejoins_with_its_state() {
    for is_wiped in [false, true] {
        let (mut cluster, copy) = grown_from_one().await;
        for id in [TWO, THREE] {
            // A peer saves what it remembers of the founder in the background.
            let path = cluster.config(id).dir.join("member");
            let before = fs::read(&path).unwrap();
            let mut client = cluster.client_config();
            client.members.insert(TWO, cluster.address(TWO));
            Client::new(client).unwrap().propose("").await.unwrap();
            cluster
                .until(id, |_| fs::read(&path).unwrap() != before)
                .await;
        }
        for id in [TWO, THREE] {
            cluster.stop(id).await;
        }
        roll_back(&cluster, ONE, &copy);
        if is_wiped {
            fs::remove_dir_all(cluster.config(ONE).dir).unwrap();
            found_if_missing(&cluster.config(ONE)).await;
        }
        cluster.start(cluster.config(ONE)).await;
        replicate(&cluster, &mut cluster.client(), "alone").await;
        for id in [TWO, THREE] {
            cluster.start(cluster.config(id)).await;
        }
        diverges(&mut cluster).await;
        follow_the_remedy(&mut cluster).await;
    }
}
