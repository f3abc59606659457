//! What operators do around a restore. `simulated/restores.rs` varies the order and adds crashes.
#![allow(clippy::disallowed_methods, reason = "these tests change real files")]

use std::fs;

use afterimage_server::{
    Admin, Backup, Client, ClientConfig, Error, Freshness, NodeId, SharedClient, Status, Survivor,
};
use clap::Parser;

use crate::cluster::{Cluster, PATIENCE, found_if_missing};

const IDS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

fn client_of(cluster: &Cluster, id: NodeId) -> Client {
    let mut config = cluster.client_config();
    config.members.retain(|other, _| *other == id);
    Client::new(config).unwrap()
}

async fn join(cluster: &mut Cluster, id: NodeId) {
    cluster.join(cluster.config(id)).await;
}

/// Lets each lead in turn, after which they all remember each other.
async fn rotate(client: &mut Client, ids: &[NodeId]) {
    for id in ids {
        client.transfer_leadership(*id).await.unwrap();
        client.propose("").await.unwrap();
    }
}

/// A stopped cluster that had elections after its backup, with its last term. Its directories are
/// moved to `old-1` and so on.
async fn lost_cluster() -> (Cluster, Backup, u64) {
    let mut cluster = Cluster::started(3).await;
    let (mut client, top) = (cluster.client(), cluster.dir.path().to_owned());
    client.propose("a").await.unwrap();
    let backup = client.backup(top.join("backup")).await.unwrap();
    rotate(&mut client, &IDS.repeat(2)).await;
    let term = cluster.until(IDS[2], |_| true).await.term;
    for id in IDS {
        cluster.stop(id).await;
        fs::rename(cluster.config(id).dir, top.join(format!("old-{id}"))).unwrap();
    }
    (cluster, backup, term.0)
}

#[tokio::test]
async fn no_client_moves_between_clusters_from_one_backup() {
    let (mut cluster, backup, _) = lost_cluster().await;
    for id in IDS {
        backup.restore(id, cluster.config(id).dir).await.unwrap();
    }
    join(&mut cluster, IDS[0]).await;
    let mut balanced = ClientConfig::through("test", IDS.map(|id| cluster.address(id)));
    balanced.timeout = PATIENCE;
    let mut clients = Vec::new();
    for config in [cluster.client_config(), balanced] {
        let mut single = Client::new(config.clone()).unwrap();
        single.read("").await.unwrap();
        let shared = SharedClient::new(config).unwrap();
        shared.propose("b").await.unwrap();
        clients.extend([single, shared.session()]);
    }
    cluster.stop(IDS[0]).await;
    join(&mut cluster, IDS[1]).await;
    join(&mut cluster, IDS[2]).await;
    let path = cluster.dir.path().join("another");
    for client in &mut clients {
        for result in [
            client.propose("c").await.map(drop),
            client.read_any("", Freshness::Stale).await.map(drop),
            client.snapshot(IDS[1]).await.map(drop),
            client.backup(&path).await.map(drop),
        ] {
            assert!(
                matches!(&result, Err(Error::Unavailable(why)) if why.contains("make a new client")),
                "{result:?}"
            );
        }
    }
    join(&mut cluster, IDS[0]).await;
    for client in &mut clients {
        assert_eq!(client.read("").await.unwrap(), b"abb");
    }
}

#[tokio::test]
async fn a_client_that_connects_before_the_cluster_has_an_id_is_pinned_too() {
    let mut cluster = Cluster::started(1).await;
    let mut single = cluster.client();
    let mut shared = SharedClient::new(cluster.client_config())
        .unwrap()
        .session();
    tokio::try_join!(single.propose("a"), shared.propose("a")).unwrap();
    cluster.stop(IDS[0]).await;
    fs::remove_dir_all(cluster.config(IDS[0]).dir).unwrap();
    found_if_missing(&cluster.config(IDS[0])).await;
    cluster.start(cluster.config(IDS[0])).await;
    cluster.client().propose("b").await.unwrap();
    for mut client in [single, shared] {
        let why = client.read("").await.unwrap_err().to_string();
        assert!(why.contains("make a new client"), "{why}");
    }
}

#[tokio::test]
async fn the_term_rises_with_each_restore_and_by_its_margin() {
    #[derive(Parser)]
    struct Program {
        #[command(flatten)]
        admin: Admin,
    }
    const MARGIN: u64 = 1 << 45;
    let (mut cluster, _, mut last) = lost_cluster().await;
    let dir = cluster.config(IDS[0]).dir;
    for (command, source, margin) in [
        ("restore --id 1", "backup", 0),
        ("recover --accept-loss", "old-1", 0),
        ("restore --id 1", "backup", MARGIN),
        ("recover --accept-loss", "old-1", 2 * MARGIN),
    ] {
        let line = format!("admin {command} --term-margin {margin} --to");
        let paths = [dir.clone(), cluster.dir.path().join(source)];
        let program = Program::parse_from(line.split(' ').map(Into::into).chain(paths));
        program.admin.run(None, Vec::new()).await.unwrap();
        join(&mut cluster, IDS[0]).await;
        let term = cluster.until(IDS[0], |it| it.leader.is_some()).await.term.0;
        assert!(term > last.max(margin), "{line}: {term} after {last}");
        last = term;
        cluster.stop(IDS[0]).await;
        fs::remove_dir_all(&dir).unwrap();
    }
}

#[tokio::test]
async fn a_joiner_that_an_old_member_has_called_joins_the_recovered_cluster() {
    let (mut cluster, backup, _) = lost_cluster().await;
    let ([heir, old, joiner], top) = (IDS, cluster.dir.path().to_owned());
    let survivor = Survivor::examine(top.join("old-1")).await.unwrap();
    let recovered = survivor.recover_accepting_loss(cluster.config(heir).dir);
    recovered.await.unwrap();
    fs::rename(top.join("old-2"), cluster.config(old).dir).unwrap();
    for id in IDS {
        join(&mut cluster, id).await;
    }
    // The doubt may come before the ID.
    let is_misled = |it: &Status| it.repair.doubt.is_some() && it.cluster_id.is_some();
    let misled = cluster.until(joiner, is_misled).await;
    assert_eq!(misled.cluster_id, backup.cluster_id);

    let (mut client, address) = (client_of(&cluster, heir), cluster.address(joiner));
    client.add_learner(joiner, address).await.unwrap();
    client.promote(joiner).await.unwrap();
    rotate(&mut client, &[joiner]).await;
    assert_eq!(cluster.client().read("").await.unwrap(), b"a");
    assert_eq!(
        cluster.until(old, |_| true).await.cluster_id,
        backup.cluster_id
    );
}

#[tokio::test]
async fn a_wiped_member_is_repaired_although_its_members_are_not_the_founders() {
    let mut cluster = Cluster::started(3).await;
    let (mut client, ids) = (cluster.client(), [1, 2, 4].map(NodeId));
    client.propose("a").await.unwrap();
    join(&mut cluster, ids[2]).await;
    let address = cluster.address(ids[2]);
    client.add_learner(ids[2], address).await.unwrap();
    client.promote(ids[2]).await.unwrap();
    client.remove(IDS[2]).await.unwrap();
    cluster.stop(IDS[2]).await;
    for id in [ids[1], ids[2]] {
        rotate(&mut client, &ids).await;
        cluster.stop(id).await;
        let mut config = cluster.config(id);
        fs::remove_dir_all(&config.dir).unwrap();
        config.members = ids.map(|id| (id, cluster.address(id))).into();
        cluster.start(config).await;
        let repaired = cluster.until(id, |it| it.metrics.repairs_done > 0).await;
        assert_eq!(repaired.membership.voters, ids);
    }
    rotate(&mut client, &ids).await;
    assert_eq!(client.read("").await.unwrap(), b"a");
}

#[tokio::test]
async fn a_stale_read_at_the_last_member_of_a_lost_cluster_pins_no_client() {
    let mut cluster = Cluster::started(3).await;
    cluster.client().propose("a").await.unwrap();
    let backup = cluster
        .client()
        .backup(cluster.dir.path().join("backup"))
        .await
        .unwrap();
    cluster
        .until(IDS[2], |it| it.applied_index >= backup.index)
        .await;
    cluster.stop(IDS[0]).await;
    cluster.stop(IDS[1]).await;
    let mut client = cluster.client();
    assert_eq!(client.read_any("", Freshness::Stale).await.unwrap(), b"a");

    fs::remove_dir_all(cluster.config(IDS[0]).dir).unwrap();
    backup
        .restore(IDS[0], cluster.config(IDS[0]).dir)
        .await
        .unwrap();
    join(&mut cluster, IDS[0]).await;
    client.propose("b").await.unwrap();
    assert_eq!(client.read_any("", Freshness::Stale).await.unwrap(), b"ab");
}
