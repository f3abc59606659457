//! One round of the soak: a random fault, and in its midst a call of an operator. The seed chooses
//! both, but not their timing.

use std::fs;
use std::path::Path;

use afterimage_server::{Client, Error, Index, NodeId};
use tokio::process::Command;
use tokio::sync::watch;
use xxhash_rust::xxh3::xxh3_64;

use super::{Cluster, History, NODES, PATIENCE, kill_some, patiently, progress};

#[derive(Debug, Clone, Copy)]
enum Fault {
    Kills,
    Pause,
    Wipe,
    RollBack,
    FlipBit,
    Truncate,
    Delete,
    Outvote,
    Upgrade,
}

pub async fn strike(
    cluster: &mut Cluster,
    history: &watch::Sender<History>,
    round: u64,
    leader: NodeId,
) {
    use Fault::*;
    settle(cluster, history).await;
    let seed = std::env::var("AFTERIMAGE_SEED").unwrap_or_default();
    let flags = cluster.flags;
    let draw = |what: &str, below: usize| {
        xxh3_64(format!("{seed} {flags:?} {round} {what}").as_bytes()) as usize % below
    };
    let faults = [
        Kills, Kills, Pause, Wipe, RollBack, FlipBit, FlipBit, Truncate, Delete, Outvote, Upgrade,
    ];
    let fault = faults[draw("fault", faults.len())];
    let victim = [leader, NODES[draw("victim", 3)]][draw("leader", 2)];
    let (call, at) = (
        ["backup", "compare", "transfer", "snapshot"][draw("call", 4)],
        NODES[draw("at", 3)],
    );
    println!("{flags:?}, round {round}: {fault:?} of node {victim}, {call} at node {at}");

    let (mut operator, backup) = (cluster.client(), cluster.dir.path().join("backup"));
    let operate = async {
        progress(history, draw("delay", 200) as u64).await;
        // The fault may fail the call, but a repetition must succeed in the end.
        let succeeds = async {
            loop {
                let result = match call {
                    "backup" => operator
                        .backup(&backup)
                        .await
                        .map(|_| fs::remove_file(&backup).unwrap()),
                    "compare" => operator.compare_states().await.map(drop),
                    "transfer" => operator.transfer_leadership(at).await,
                    _ => operator.snapshot(at).await.map(drop),
                };
                match result {
                    Err(error @ (Error::Unavailable(_) | Error::Unknown(_))) => {
                        println!("{call} is repeated: {error}");
                        progress(history, 300).await
                    }
                    result => return result.unwrap(),
                };
            }
        };
        patiently(call, succeeds).await;
    };
    let dir = cluster.dir.path().join(format!("kv-data/{victim}"));
    let harm = async {
        let pid = cluster.running[&victim].id().unwrap();
        match fault {
            Kills => kill_some(cluster, history, round, leader).await,
            Pause => {
                shell(&dir, &format!("kill -STOP {pid}")).await;
                progress(history, 300).await;
                shell(&dir, &format!("kill -CONT {pid}")).await;
            }
            Upgrade => upgrade(cluster, victim).await,
            RollBack => {
                cluster.kill(&[victim]).await;
                shell(&dir, "cp -a . ../copy").await;
                settle(cluster, history).await;
                cluster.kill(&[victim]).await;
                fs::remove_dir_all(&dir).unwrap();
                fs::rename(dir.with_file_name("copy"), &dir).unwrap();
            }
            Wipe | FlipBit | Truncate | Delete | Outvote => {
                cluster.kill(&[victim]).await;
                damage(&dir, fault, draw);
                if draw("kill in the repair", 3) == 0 {
                    cluster.start(&[victim]).await;
                    cluster.kill(&[victim]).await;
                }
            }
        }
        cluster.start(&NODES).await;
    };
    tokio::join!(operate, harm);
    settle(cluster, history).await;
    if matches!(fault, Outvote) {
        fs::remove_dir_all(dir.join("outvoted-1")).unwrap();
    }
    for id in NODES {
        assert!(
            !dir.with_file_name(format!("{id}/outvoted-1")).exists(),
            "node {id} was outvoted"
        );
    }
}

fn damage(dir: &Path, fault: Fault, draw: impl Fn(&str, usize) -> usize) {
    let prefix = ["log-", "log-", "snapshot", "hardstate", "member"][draw("kind", 5)];
    let names = fs::read_dir(dir)
        .unwrap()
        .map(|it| it.unwrap().file_name().into_string().unwrap());
    let mut names =
        Vec::from_iter(names.filter(|it| it.starts_with(prefix) && !it.ends_with(".tmp")));
    names.sort();
    // Right after an install, there is no segment.
    let path = dir.join(
        names
            .get(draw("file", names.len().max(1)))
            .map_or("snapshot", String::as_str),
    );
    let mut bytes = fs::read(&path).unwrap();
    let at = draw("offset", bytes.iter().rposition(|byte| *byte != 0).unwrap());
    bytes[at] ^= 1 << draw("bit", 8);
    match fault {
        Fault::Wipe => fs::remove_dir_all(dir),
        Fault::Outvote => fs::write(dir.join("outvoted"), ""),
        Fault::Delete => fs::remove_file(path),
        Fault::Truncate => fs::write(path, &bytes[..at]),
        _ => fs::write(path, bytes),
    }
    .unwrap();
}

/// One member's step of an upgrade, by `docs/operating.md`.
async fn upgrade(cluster: &mut Cluster, id: NodeId) {
    let mut config = cluster.client_config();
    config.timeout = PATIENCE;
    let mut client = Client::new(config).unwrap();
    client
        .transfer_leadership(NodeId(id.0 % 3 + 1))
        .await
        .unwrap();
    // This closes its input, which stops it.
    assert!(
        cluster
            .running
            .remove(&id)
            .unwrap()
            .wait()
            .await
            .unwrap()
            .success()
    );
    cluster.start(&[id]).await;
    client.transfer_leadership(id).await.unwrap();
}

/// Waits until each node runs without a doubt or an alarm, and has a new snapshot. Damage that no node
/// has read is then gone, and does not add up with that of the next round.
async fn settle(cluster: &mut Cluster, history: &watch::Sender<History>) {
    cluster.start(&NODES).await;
    let (mut client, mut goal) = (cluster.client(), Index(0));
    for id in NODES {
        goal = client
            .status(id)
            .await
            .map_or(goal, |it| goal.max(it.last_index));
    }
    for id in NODES {
        let mut last = None;
        let is_sound = async {
            loop {
                assert_eq!(
                    cluster.running.get_mut(&id).unwrap().try_wait().unwrap(),
                    None,
                    "node {id} has ended"
                );
                if let Ok(it) = last.insert(client.status(id).await)
                    && it.snapshot_index > goal
                    && it.repair.doubt.is_none()
                    && it.state_alarm.is_none()
                {
                    return;
                }
                progress(history, 20).await;
            }
        };
        let result = tokio::time::timeout(PATIENCE, is_sound).await;
        assert!(result.is_ok(), "node {id} does not recover: {last:?}");
    }
}

async fn shell(dir: &Path, line: &str) {
    let status = Command::new("sh")
        .args(["-c", line])
        .current_dir(dir)
        .status();
    assert!(patiently(line, status).await.unwrap().success(), "{line}");
}
