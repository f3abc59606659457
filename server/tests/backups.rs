//! Snapshots on demand, backups, and new clusters from a backup or a survivor.
#![allow(clippy::disallowed_methods, reason = "these tests change real files")]

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use afterimage_server::{Backup, Error, Freshness, NodeId, Survivor, engine};

use crate::cluster::Cluster;

const ID: NodeId = NodeId(1);
const OTHER: NodeId = NodeId(2);
const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden");

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    paths
        .map(|path| (path.clone(), fs::read(path).unwrap()))
        .collect()
}

/// A founder and a member that has joined, which only the cluster's ID tells from a new one.
async fn old_cluster(commands: usize) -> Cluster {
    let mut cluster = Cluster::started(1).await;
    cluster.start(cluster.config(OTHER)).await;
    let mut client = cluster.client();
    client
        .add_learner(OTHER, cluster.address(OTHER))
        .await
        .unwrap();
    client.promote(OTHER).await.unwrap();
    for _ in 0..commands {
        client.propose([7; 100]).await.unwrap();
    }
    let identity = cluster.config(OTHER).dir.join("identity");
    cluster
        .until(OTHER, |_| {
            fs::read_to_string(&identity)
                .unwrap()
                .contains("cluster-id")
        })
        .await;
    cluster
}

/// Starts the new cluster, which must refuse the old member and take a new one with its ID.
async fn check_new_cluster(mut new: Cluster, old: &Cluster, commands: usize) {
    new.start(new.config(ID)).await;
    let mut client = new.client();
    assert_eq!(client.read("").await.unwrap(), vec![7; 100 * commands]);
    assert_eq!(mode(&new.config(ID).dir), 0o700);
    let old_id = old.until(OTHER, |_| true).await.cluster_id.unwrap();
    let traces = [
        old_id.to_le_bytes().into(),
        postcard::to_vec(&old_id).unwrap(),
        old.address(OTHER).into_bytes(),
    ];
    new.stop(ID).await;
    for (path, bytes) in files(&new.config(ID).dir) {
        let has = |trace: &Vec<u8>| bytes.windows(trace.len()).any(|it| it == trace);
        assert!(!traces.iter().any(has), "{path:?}");
    }

    let mut patient = new.config(ID);
    // The leader waits half of this for the handshake.
    patient.election_timeout *= 10;
    new.start(patient).await;
    let refusal = client
        .add_learner(OTHER, old.address(OTHER))
        .await
        .unwrap_err();
    assert!(
        refusal.to_string().contains("has the cluster ID"),
        "{refusal}"
    );
    new.start(new.config(OTHER)).await;
    client.add_learner(OTHER, new.address(OTHER)).await.unwrap();
    client.propose([7; 100]).await.unwrap();
    let last = new.until(ID, |_| true).await.last_index;
    new.until(OTHER, |it| it.applied_index >= last).await;
    let copy = new.servers[&OTHER].read_local("", Freshness::Stale).await;
    assert_eq!(copy.unwrap(), vec![7; 100 * (commands + 1)]);
}

#[tokio::test]
async fn a_backup_starts_a_new_cluster() {
    let (old, new) = (old_cluster(30).await, Cluster::stopped(1));
    let path = new.dir.path().join("größe 1.backup");
    let backup = old.client().backup(&path).await.unwrap();
    old.client().propose("too late").await.unwrap();
    let again = old.client().backup(&path).await.unwrap_err();
    assert!(again.to_string().contains("exists already"), "{again}");
    assert_eq!(Backup::verify(&path).await.unwrap(), backup);
    assert_eq!((mode(&path), mode(&old.config(ID).dir)), (0o600, 0o700));
    assert_eq!(files(new.dir.path()).len(), 1);

    let in_use = backup.restore(ID, old.config(ID).dir).await.unwrap_err();
    assert!(in_use.to_string().contains("is not empty"), "{in_use}");
    fs::create_dir(new.config(ID).dir).unwrap();
    backup
        .restore(ID, new.config(ID).dir.join(""))
        .await
        .unwrap();
    check_new_cluster(new, &old, 30).await;
}

#[tokio::test]
async fn a_survivor_starts_a_new_cluster_and_is_not_changed() {
    // Without a snapshot and with one.
    for commands in [3, 45] {
        let (mut old, new) = (old_cluster(commands).await, Cluster::stopped(1));
        let dir = old.config(ID).dir;
        let running = Survivor::examine(&dir).await;
        assert!(matches!(
            running,
            Err(Error::Store(engine::Error::Locked { .. }))
        ));
        old.stop(ID).await;
        let before = files(&dir);
        let survivor = Survivor::examine(&dir).await.unwrap();
        assert_eq!(survivor.membership.voters, [ID, OTHER]);
        survivor
            .recover_accepting_loss(new.config(ID).dir)
            .await
            .unwrap();
        assert!(before == files(&dir));
        check_new_cluster(new, &old, commands).await;
    }
}

#[tokio::test]
async fn a_survivor_whose_snapshot_has_no_members_shows_the_founders() {
    let mut cluster = Cluster::started(1).await;
    cluster.client().propose("one").await.unwrap();
    cluster.stop(ID).await;
    let config = cluster.config(ID);
    let host = engine::Host {
        fs: Arc::new(engine::fs::OsFs),
        env: Arc::new(engine::host::CountingEnv::default()),
    };
    let opening = engine::store::Store::open(host, &config.dir, config.store);
    let (store, report) = opening.run().unwrap();
    let of_a_joiner = engine::SnapshotMeta {
        last_index: report.last_index,
        last_term: report.hard_state.term,
        membership: Default::default(),
    };
    let saving = store.save_snapshot(of_a_joiner, Box::new(std::io::empty()));
    assert!(saving.run().unwrap());
    drop(store);
    let survivor = Survivor::examine(&config.dir).await.unwrap();
    assert_eq!(survivor.membership.voters, [ID]);
}

#[tokio::test]
async fn a_damaged_survivor_is_refused() {
    let mut cluster = Cluster::started(1).await;
    cluster.client().propose([7; 1000]).await.unwrap();
    let applied = cluster.until(ID, |_| true).await.applied_index;
    assert_eq!(cluster.servers[&ID].snapshot().await.unwrap(), applied);
    assert_eq!(cluster.client().snapshot(ID).await.unwrap(), applied);
    assert_eq!(
        cluster
            .until(ID, |it| it.metrics.snapshots_saved > 0)
            .await
            .metrics
            .snapshots_saved,
        1
    );
    cluster.stop(ID).await;
    let path = cluster.config(ID).dir.join("snapshot");
    let mut bytes = fs::read(&path).unwrap();
    bytes[1800] ^= 1;
    fs::write(path, bytes).unwrap();
    let error = Survivor::examine(cluster.config(ID).dir).await.unwrap_err();
    assert!(error.to_string().contains("snapshot is corrupt"), "{error}");
}

#[tokio::test]
async fn the_directory_of_a_released_server_is_recovered() {
    let mut cluster = Cluster::stopped(1);
    let mut config = cluster.config(ID);
    config.cluster = "golden".to_owned();
    let survivor = Survivor::examine(format!("{GOLDEN}/v1/node-1"))
        .await
        .unwrap();
    let last = survivor.last_index;
    survivor.recover_accepting_loss(&config.dir).await.unwrap();
    cluster.start(config).await;
    let status = cluster
        .until(ID, |it| it.has_sessions && it.applied_index > last)
        .await;
    assert_eq!(status.membership, afterimage_server::Membership::of([ID]));
}

#[tokio::test]
async fn the_golden_backup_is_restored_and_no_damaged_form_of_it() {
    let mut cluster = Cluster::stopped(1);
    let (golden, path) = (
        fs::read(format!("{GOLDEN}/backup-1")).unwrap(),
        cluster.dir.path().join("backup"),
    );
    fs::write(&path, &golden).unwrap();
    let backup = Backup::verify(&path).await.unwrap();
    let flipped = |at: usize| [&golden[..at], &[golden[at] ^ 2], &golden[at + 1..]].concat();
    let places = (0..golden.len()).filter(|at| *at < 60 || at % 61 == 0 || at + 6 > golden.len());
    let forms = places.flat_map(|at| [golden[..at].to_vec(), flipped(at)]);
    for bytes in [golden.repeat(2)].into_iter().chain(forms) {
        fs::write(&path, &bytes).unwrap();
        let error = Backup::verify(&path).await.unwrap_err();
        assert!(matches!(error, Error::Backup { .. }), "{error}");
        assert_eq!(error.to_string().contains("version 3"), bytes == flipped(8));
    }
    // The file has changed since it was verified.
    let dir = cluster.config(ID).dir;
    assert!(matches!(
        backup.restore(ID, &dir).await,
        Err(Error::Backup { .. })
    ));
    assert!(!dir.exists());
    assert!(!dir.with_extension("afterimage-partial").exists());

    fs::write(&path, &golden).unwrap();
    backup.restore(ID, dir).await.unwrap();
    cluster.start(cluster.config(ID)).await;
    assert_eq!(cluster.client().read("").await.unwrap(), [7; 3000]);
}

#[tokio::test]
async fn a_failed_backup_leaves_no_file() {
    let (cluster, dir) = (Cluster::started(1).await, tempfile::tempdir().unwrap());
    let mut config = cluster.client_config();
    config.cluster = "other".to_owned();
    let mut client = afterimage_server::Client::new(config).unwrap();
    let result = client.backup(dir.path().join("backup")).await;
    assert!(
        matches!(result, Err(Error::Unavailable(why)) if why.contains("this is cluster `test`"))
    );
    assert_eq!(files(dir.path()).len(), 0);
}

#[tokio::test]
async fn an_empty_directory_is_made_private_and_a_used_one_is_not() {
    let mut cluster = Cluster::stopped(1);
    let dir = cluster.config(ID).dir;
    fs::create_dir(&dir).unwrap();
    for expected in [0o700, 0o755] {
        fs::set_permissions(&dir, fs::Permissions::from_mode(0o755)).unwrap();
        cluster.start(cluster.config(ID)).await;
        cluster.stop(ID).await;
        assert_eq!(mode(&dir), expected);
    }
}
