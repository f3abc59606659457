//! How a cluster is founded, and servers that were set up for different clusters of one name.
//! `simulated/founding.rs` varies the order and adds crashes.
#![allow(clippy::disallowed_methods, reason = "these tests change real files")]

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use afterimage_server::engine::fs::OsFs;
use afterimage_server::engine::host::CountingEnv;
use afterimage_server::engine::inspect::Inspector;
use afterimage_server::engine::repair::Doubt;
use afterimage_server::{Client, Config, Error, NodeId, Status, found};
use tokio::time::timeout;

use crate::admin::admin;
use crate::cluster::{Cluster, PATIENCE, found_if_missing};
use crate::refusing::Reasons;

const IDS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

fn alone(cluster: &Cluster, id: NodeId) -> Config {
    let mut config = cluster.config(id);
    config.members.retain(|other, _| *other == id);
    config
}

fn client_of(cluster: &Cluster, ids: &[NodeId]) -> Client {
    let mut config = cluster.client_config();
    config.members.retain(|id, _| ids.contains(id));
    Client::new(config).unwrap()
}

/// Waits until the directory has the cluster's ID, and returns that.
async fn stored_id(cluster: &Cluster, id: NodeId) -> u64 {
    let path = cluster.config(id).dir.join("identity");
    let is_stored = |id| {
        fs::read_to_string(&path)
            .unwrap()
            .contains(&format!("{id:016x}"))
    };
    let status = cluster.until(id, |status| status.cluster_id.is_some_and(is_stored));
    status.await.cluster_id.unwrap()
}

/// Three servers that run on empty directories.
async fn blank() -> Cluster {
    let mut cluster = Cluster::stopped(3);
    for id in IDS {
        cluster.join(cluster.config(id)).await;
    }
    cluster
}

async fn wipe(cluster: &mut Cluster, ids: &[NodeId]) {
    for id in ids {
        cluster.stop(*id).await;
        fs::remove_dir_all(cluster.config(*id).dir).unwrap();
    }
    for id in ids {
        cluster.join(cluster.config(*id)).await;
    }
}

async fn refusal(client: &Client, receipt: &Path) -> String {
    match client.found(receipt).await {
        Err(Error::Refused(why)) => why,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn empty_servers_say_what_they_wait_for_and_one_command_founds_them() {
    let cluster = blank().await;
    let servers = IDS.map(|id| cluster.address(id));
    let (status, printed) = admin(&servers, "status").await;
    assert_eq!(status, 1, "{printed}");
    for address in &servers {
        let row = printed.lines().find(|row| row.contains(address));
        assert!(row.unwrap().contains("afterimage-admin found"), "{printed}");
    }
    let command = format!(
        "--timeout 1m found --receipt {}/receipt",
        cluster.dir.path().display()
    );
    for expected in ["founded the new, empty cluster", "was founded before"] {
        let (status, printed) = admin(&servers, &command).await;
        assert!(status == 0 && printed.contains(expected), "{printed}");
    }
    assert_eq!(cluster.client().propose("a").await.unwrap(), b"1");
}

#[tokio::test]
async fn a_call_that_leaves_out_a_member_or_can_not_reach_it_changes_nothing() {
    let mut cluster = blank().await;
    let receipt = cluster.dir.path().join("receipt");
    let why = refusal(&client_of(&cluster, &IDS[1..]), &receipt).await;
    assert!(why.contains("`members` of node 2 are [1, 2, 3]"), "{why}");

    cluster.stop(IDS[0]).await;
    let mut config = cluster.client_config();
    config.timeout = Duration::from_millis(100);
    let result = Client::new(config).unwrap().found(&receipt).await;
    assert!(matches!(result, Err(Error::Unavailable(_))), "{result:?}");
    assert!(!receipt.exists());

    cluster.join(cluster.config(IDS[0])).await;
    fs::write(&receipt, "").unwrap();
    let why = refusal(&cluster.client(), &receipt).await;
    assert!(why.contains("delete the file"), "{why}");
    fs::remove_file(&receipt).unwrap();
    assert!(cluster.client().found(&receipt).await.unwrap().is_new);
}

#[tokio::test]
async fn a_repeated_call_founds_nothing_after_a_loss_of_disks() {
    let mut cluster = blank().await;
    let [receipt, other] = ["receipt", "other"].map(|name| cluster.dir.path().join(name));
    let mut client = cluster.client();
    let first = client.found(&receipt).await.unwrap();
    // As an editor may save it.
    let text = fs::read_to_string(&receipt).unwrap();
    fs::write(&receipt, text.trim_end().replace('\n', "\r\n")).unwrap();
    client.propose("a").await.unwrap();
    for id in IDS {
        assert_eq!(stored_id(&cluster, id).await, first.cluster_id);
    }
    for lost in [&IDS[2..], &IDS[1..]] {
        wipe(&mut cluster, lost).await;
        let again = client.found(&receipt).await.unwrap();
        assert_eq!((again.cluster_id, again.is_new), (first.cluster_id, false));
        let why = refusal(&client, &other).await;
        assert!(why.contains("node 1 belongs to the cluster"), "{why}");
    }
    for id in &IDS[1..] {
        let status = cluster.until(*id, |_| true).await;
        assert_eq!(status.repair.doubt, Some(Doubt::Votes));
    }

    wipe(&mut cluster, &IDS).await;
    let why = refusal(&client, &receipt).await;
    assert!(why.contains("restore a backup"), "{why}");
    let second = client.found(&other).await.unwrap();
    assert!(second.is_new && second.cluster_id != first.cluster_id);
}

#[tokio::test]
async fn two_correct_founders_serve_beside_one_with_a_typing_error() {
    let mut cluster = Cluster::stopped(3);
    let [one, two, mistyped] = IDS;
    let dir = cluster.config(mistyped).dir;
    found("test", mistyped, &dir, [one, mistyped])
        .await
        .unwrap();
    let identity = fs::read(dir.join("identity")).unwrap();
    for id in [mistyped, one] {
        cluster.start(cluster.config(id)).await;
    }
    let names_both = |status: &Status| {
        let why = status.waiting.as_deref().unwrap_or_default();
        why.contains("founders [1, 2, 3], but node 3 has the founders [1, 3]")
    };
    cluster.until(one, names_both).await;

    cluster.start(cluster.config(two)).await;
    let server = cluster.servers.remove(&mistyped).unwrap();
    let stopped = timeout(PATIENCE, server.stopped()).await.unwrap();
    assert!(
        matches!(stopped, Err(Error::OtherCluster(_))),
        "{stopped:?}"
    );
    assert_eq!(fs::read(dir.join("identity")).unwrap(), identity);
    let mut client = cluster.client();
    client.propose("a").await.unwrap();

    // As the error advises.
    fs::remove_dir_all(dir).unwrap();
    cluster.start(cluster.config(mistyped)).await;
    client.transfer_leadership(mistyped).await.unwrap();
    assert_eq!(client.read("").await.unwrap(), b"a");
}

#[tokio::test]
async fn a_sole_founder_that_a_peer_counts_on_stops_without_an_election() {
    let mut cluster = Cluster::stopped(2);
    for mut config in [cluster.config(IDS[1]), alone(&cluster, IDS[0])] {
        config.election_timeout = 2 * PATIENCE;
        cluster.start(config).await;
    }
    let stopped = timeout(PATIENCE, cluster.servers[&IDS[0]].stopped()).await;
    assert!(
        matches!(stopped, Ok(Err(Error::OtherCluster(_)))),
        "{stopped:?}"
    );
}

#[tokio::test]
async fn a_server_that_has_founded_its_own_cluster_is_not_added() {
    let mut cluster = Cluster::stopped(2);
    for (id, command) in IDS.into_iter().zip(["a", "b"]) {
        let mut config = alone(&cluster, id);
        // The leader waits half of this for the handshake.
        config.election_timeout *= 10;
        cluster.start(config).await;
        client_of(&cluster, &[id]).propose(command).await.unwrap();
    }
    let added = cluster.servers[&IDS[0]]
        .add_learner(IDS[1], cluster.address(IDS[1]))
        .await;
    assert!(
        matches!(&added, Err(Error::Refused(why)) if why.contains("two clusters")),
        "{added:?}"
    );
    assert_eq!(cluster.servers[&IDS[1]].read("").await.unwrap(), b"b");
}

#[tokio::test]
async fn a_cluster_that_is_founded_again_overwrites_nothing_of_the_first() {
    let (reasons, mut cluster) = (Reasons::capture(), Cluster::stopped(3));
    let mut ids = Vec::new();
    for (command, majority) in [("first", [IDS[0], IDS[1]]), ("second", [IDS[1], IDS[2]])] {
        for id in majority {
            found_if_missing(&cluster.config(id)).await;
            cluster.start(cluster.config(id)).await;
        }
        cluster.client().propose(command).await.unwrap();
        ids.push(stored_id(&cluster, majority[0]).await);
        if command == "first" {
            cluster.stop(IDS[0]).await;
            cluster.stop(IDS[1]).await;
            fs::rename(cluster.config(IDS[1]).dir, cluster.dir.path().join("kept")).unwrap();
        }
    }
    assert_ne!(ids[0], ids[1]);
    cluster.start(cluster.config(IDS[0])).await;
    cluster
        .until(IDS[0], |status| status.metrics.connections_refused > 0)
        .await;
    let expected = format!("node 1 has the cluster ID {:016x}", ids[0]);
    let reasons = reasons.take();
    assert!(
        reasons.iter().any(|why| why.contains(&expected)),
        "{reasons:?}"
    );
    assert_eq!(cluster.client().read("").await.unwrap(), b"second");

    cluster.stop(IDS[1]).await;
    cluster.stop(IDS[2]).await;
    let mut config = cluster.config(IDS[1]);
    config.dir = cluster.dir.path().join("kept");
    cluster.start(config).await;
    assert_eq!(cluster.client().read("").await.unwrap(), b"first");
}

#[tokio::test]
async fn emptied_servers_that_meet_a_survivor_do_not_found_again() {
    let mut cluster = Cluster::started(3).await;
    let mut client = cluster.client();
    client.propose("a").await.unwrap();
    let last = cluster
        .until(client.leader().unwrap(), |_| true)
        .await
        .applied_index;
    cluster
        .until(IDS[0], |status| status.applied_index >= last)
        .await;
    stored_id(&cluster, IDS[0]).await;
    for id in IDS {
        cluster.stop(id).await;
    }
    let mut config = cluster.config(IDS[0]);
    // The others would campaign long before it.
    config.election_timeout *= 10;
    cluster.start(config).await;
    for id in [IDS[1], IDS[2]] {
        fs::remove_dir_all(cluster.config(id).dir).unwrap();
        cluster.start(cluster.config(id)).await;
        cluster
            .until(id, |status| {
                status.cluster_id.is_some() && status.repair.doubt.is_some()
            })
            .await;
    }
    // The two may have been the only ones with a write, so only an operator can let them vote.
    cluster
        .until(IDS[0], |status| status.repair.holdings.len() == 3)
        .await;
    for id in [IDS[1], IDS[2]] {
        cluster.stop(id).await;
        let inspector = Inspector::open_to_repair(Arc::new(OsFs), &cluster.config(id).dir);
        inspector
            .unwrap()
            .accept_loss(&CountingEnv::default())
            .unwrap();
        cluster.start(cluster.config(id)).await;
        cluster
            .until(id, |status| status.cluster_id.is_some())
            .await;
    }
    assert_eq!(cluster.client().read("").await.unwrap(), b"a");
}

/// The same settings at each start.
fn joining(cluster: &Cluster, id: NodeId) -> Config {
    let mut config = cluster.config(id);
    // No snapshot must tell a member who the voters are.
    config.snapshot_every = u64::MAX;
    config
}

#[tokio::test]
async fn a_founder_that_has_kept_only_its_identity_founds_nothing() {
    let mut cluster = Cluster::stopped(3);
    let dir = cluster.config(IDS[0]).dir;
    found("test", IDS[0], &dir, IDS).await.unwrap();
    // The cluster has no ID yet, so only the first start may find the store missing.
    for doubt in [None, Some(Doubt::Votes)] {
        cluster.start(joining(&cluster, IDS[0])).await;
        let status = cluster.servers[&IDS[0]].status().await.unwrap();
        assert_eq!(status.repair.doubt, doubt);
        cluster.stop(IDS[0]).await;
        let inspector = Inspector::open_to_repair(Arc::new(OsFs), &dir).unwrap();
        let mut listed = inspector.verify().unwrap().garbage;
        drop(inspector);
        listed.retain(|(_, why)| *why == "a server's identity, which it needs");
        assert_eq!(listed.len(), 3, "{listed:?}");
        for file in fs::read_dir(&dir).unwrap().map(Result::unwrap) {
            if !file.file_name().to_string_lossy().starts_with("identity") {
                fs::remove_file(file.path()).unwrap();
            }
        }
    }
}

#[tokio::test]
async fn a_founder_on_an_empty_directory_becomes_a_voter_again() {
    let mut cluster = Cluster::stopped(3);
    for id in IDS {
        let dir = cluster.config(id).dir;
        found("test", id, &dir, IDS).await.unwrap();
        let again = found("test", id, &dir, IDS).await;
        assert!(matches!(again, Err(Error::Refused(_))), "{again:?}");
        cluster.start(joining(&cluster, id)).await;
    }
    let mut client = cluster.client();
    client.propose("a").await.unwrap();
    for id in IDS {
        client.transfer_leadership(id).await.unwrap();
        client.propose("b").await.unwrap();
    }
    cluster.stop(IDS[0]).await;
    fs::remove_dir_all(cluster.config(IDS[0]).dir).unwrap();
    cluster.start(joining(&cluster, IDS[0])).await;
    let repaired = cluster.until(IDS[0], |status| status.metrics.repairs_done > 0);
    assert_eq!(repaired.await.membership.voters, IDS);

    cluster.stop(IDS[0]).await;
    cluster.start(joining(&cluster, IDS[0])).await;
    client.transfer_leadership(IDS[0]).await.unwrap();
    assert_eq!(client.read("").await.unwrap(), b"abbb");
}

#[tokio::test]
async fn a_sole_founder_does_not_found_again() {
    let mut cluster = Cluster::stopped(1);
    let dir = cluster.config(IDS[0]).dir;
    let stranger = found("test", IDS[1], &dir, [IDS[0]]).await;
    assert!(matches!(stranger, Err(Error::Config(_))) && !dir.exists());
    found("test", IDS[0], &dir, [IDS[0]]).await.unwrap();
    cluster.start(joining(&cluster, IDS[0])).await;
    cluster.client().propose("a").await.unwrap();

    cluster.stop(IDS[0]).await;
    fs::remove_dir_all(dir).unwrap();
    cluster.start(joining(&cluster, IDS[0])).await;
    assert_eq!(cluster.until(IDS[0], |_| true).await.membership.voters, []);
}
