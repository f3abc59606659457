//! The admin command with addresses that do not all lead to one healthy cluster.

use afterimage_server::NodeId;
use tokio::process::Command;

use crate::cluster::Cluster;

const ID: NodeId = NodeId(1);
const OTHER: NodeId = NodeId(2);

/// Its exit status, and all that it prints.
pub async fn admin(servers: &[String], command: &str) -> (i32, String) {
    let mut admin = Command::new(env!("CARGO_BIN_EXE_afterimage-admin"));
    admin.args(["--cluster", "test", "--servers", &servers.join(",")]);
    let output = admin.args(command.split(' ')).output().await.unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat());
    (output.status.code().unwrap(), printed.unwrap())
}

#[tokio::test]
async fn the_servers_of_two_clusters_are_refused() {
    let clusters = [Cluster::started(1).await, Cluster::started(1).await];
    for cluster in &clusters {
        cluster.until(ID, |it| it.cluster_id.is_some()).await;
    }
    let servers = clusters.each_ref().map(|cluster| cluster.address(ID));
    for command in ["status", "members remove 7", "snapshot 1"] {
        let (status, printed) = admin(&servers, command).await;
        let names_both = servers
            .iter()
            .all(|at| printed.contains(&format!("is at {at}")));
        assert!(status == 1 && names_both, "{command}: {printed}");
    }
    assert_eq!(
        admin(&servers[..1], "members remove 7").await,
        (0, "node 7 is no member\n".into())
    );
}

#[tokio::test]
async fn a_snapshot_gets_past_a_server_that_can_not_forward() {
    let mut cluster = Cluster::started(1).await;
    cluster.client().propose("a").await.unwrap();
    let mut stranger = cluster.config(OTHER);
    stranger.members.remove(&ID);
    cluster.start(stranger).await;
    let servers = [OTHER, ID].map(|id| cluster.address(id));
    assert_eq!(admin(&servers[..1], "snapshot 1").await.0, 1);
    assert_eq!(admin(&servers, "snapshot 1").await.0, 0);
}

#[tokio::test]
async fn a_status_without_a_leader_has_the_addresses_that_answer() {
    let mut cluster = Cluster::stopped(2);
    cluster.start(cluster.config(ID)).await;
    let (status, printed) = admin(&[cluster.address(ID)], "status").await;
    let row = format!("\n1   {}", cluster.address(ID));
    assert!(status == 1 && printed.contains(&row), "{printed}");
}

#[tokio::test]
async fn the_status_keeps_its_released_fields() {
    let cluster = Cluster::started(1).await;
    cluster.client().propose("a").await.unwrap();
    let (status, printed) = admin(&[cluster.address(ID)], "--timeout 1m status --json").await;
    assert_eq!(status, 0, "{printed}");
    let released = concat!(
        include_str!("golden/v3/status-fields.txt"),
        include_str!("golden/v5/status-fields.txt"),
        include_str!("golden/v5-nonces/status-fields.txt")
    );
    for field in released.split_whitespace() {
        assert!(printed.contains(&format!("\"{field}\": ")), "{field}");
    }
}
