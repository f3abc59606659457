//! A healthy majority keeps serving, on real processes, disks and sockets. Each test waits for
//! something that never happens if the server has the fault.

use std::fs::File;
use std::time::Duration;

use afterimage_prerequisites::require;
use afterimage_server::{Error, Index, NodeId, Role, Status};

use super::cluster::{Cluster, FOUNDERS, SPARE, propose, read};
use super::disk::Disk;
use super::node::{Settings, WAIT};
use super::patiently;

const MIB: u64 = 1 << 20;
static LARGE: [u8; 64 << 10] = [1; 64 << 10];
const FIRST: NodeId = FOUNDERS[0];

fn tmpfs_for_each(mib: u64) -> Result<Vec<Disk>, String> {
    FOUNDERS.iter().map(|_| Disk::tmpfs(mib)).collect()
}

/// The first servers are on these disks.
async fn started_on(disks: &[Disk], common: Settings) -> Cluster {
    let mut cluster = Cluster::new(common).await;
    for (id, disk) in FOUNDERS.into_iter().zip(disks) {
        cluster.of(id).dir = disk.path().join("data");
    }
    cluster.start(&FOUNDERS).await;
    cluster
}

/// Writes large commands, and checks that each is applied once.
async fn write_mib(cluster: &Cluster, mib: u64) {
    let mut client = cluster.client();
    let before = read(&mut client).await;
    let after = before + mib * MIB / LARGE.len() as u64;
    for count in before + 1..=after {
        assert_eq!(propose(&mut client, &LARGE).await, count);
    }
    assert_eq!(read(&mut client).await, after);
}

fn others(id: NodeId) -> [NodeId; 2] {
    [1, 2].map(|n| NodeId((id.0 + n - 1) % 3 + 1))
}

#[tokio::test]
async fn with_the_default_settings_the_log_does_not_fill_a_small_disk() {
    let disks = require!(tmpfs_for_each(12));
    let cluster = started_on(&disks, Settings::default()).await;
    write_mib(&cluster, 24).await;
}

#[tokio::test]
async fn a_majority_that_restarts_on_full_disks_makes_room() {
    let disks = require!(tmpfs_for_each(64));
    let common = Settings {
        reserve_bytes: Some(2 * MIB),
        ..Settings::default()
    };
    let mut cluster = started_on(&disks, common).await;
    write_mib(&cluster, 8).await;
    let leader = cluster.leader().await;
    let last = cluster.status(leader).await.last_index;
    for id in FOUNDERS {
        let has_all = |status: &Status| status.applied_index >= last;
        let status = cluster.until(id, "the whole log", has_all).await;
        assert_eq!(status.snapshot_index, Index(0));
    }
    cluster.kill(&FOUNDERS).await;
    for disk in &disks {
        // A start would free the preallocated segment.
        for file in std::fs::read_dir(disk.path().join("data")).unwrap() {
            let file = file.unwrap();
            if file.file_name().to_string_lossy().starts_with("segment-") {
                std::fs::remove_file(file.path()).unwrap();
            }
        }
        disk.fill();
    }
    cluster.start(&FOUNDERS[..2]).await;
    assert_eq!(read(&mut cluster.client()).await, 128);
    write_mib(&cluster, 8).await;
}

#[tokio::test]
async fn a_leader_whose_disk_is_full_gives_way() {
    let disks = [require!(Disk::tmpfs(16))];
    // No snapshot fits, so the server can't make room.
    let common = Settings {
        reserve_bytes: Some(0),
        state_bytes: 4 * MIB as usize,
        ..Settings::default()
    };
    let mut cluster = started_on(&disks, common).await;
    cluster.move_leader(FIRST).await;
    disks[0].fill();
    // It has some preallocated space.
    for _ in 0..16 {
        write_mib(&cluster, 1).await;
        if cluster.status(FIRST).await.is_disk_full {
            break;
        }
    }
    write_mib(&cluster, 1).await;
    let has_given_way = |status: &Status| status.is_disk_full && status.role != Role::Leader;
    cluster.until(FIRST, "a full disk", has_given_way).await;
}

#[tokio::test]
async fn a_leader_whose_disk_hangs_gives_way_and_says_why() {
    let mut disks = [require!(Disk::ext4(64))];
    let mut cluster = started_on(&disks, Settings::default()).await;
    cluster.move_leader(FIRST).await;
    disks[0].set_frozen(true);
    write_mib(&cluster, 1).await;
    let has_given_way = |status: &Status| status.is_disk_stalled && status.role != Role::Leader;
    cluster.until(FIRST, "a stalled disk", has_given_way).await;

    disks[0].set_frozen(false);
    let leader = cluster.leader().await;
    let commit = cluster.status(leader).await.commit_index;
    let has_recovered = |status: &Status| !status.is_disk_stalled && status.applied_index >= commit;
    cluster.until(FIRST, "the log", has_recovered).await;
}

#[tokio::test]
async fn a_distant_follower_catches_up_from_a_snapshot_under_load() {
    let common = Settings {
        state_bytes: MIB as usize,
        purges_early: true,
        ..Settings::default()
    };
    let (mut cluster, far) = (Cluster::new(common).await, FOUNDERS[2]);
    cluster.move_away(far, Duration::from_millis(40)).await;
    cluster.start(&FOUNDERS[..2]).await;
    cluster.load(1);
    for id in others(far) {
        let has_purged = |status: &Status| status.metrics.snapshots_saved >= 2;
        cluster.until(id, "snapshots", has_purged).await;
    }
    cluster.start(&[far]).await;
    patiently("the follower to get entries in place of snapshots", async {
        let mut installs = 0;
        loop {
            let leader = cluster.leader().await;
            // Far enough for the leader to purge again.
            let goal = cluster.status(leader).await.commit_index + 200;
            let status = cluster.until(far, "the log", |s| s.applied_index >= goal);
            let now = status.await.metrics.snapshots_installed;
            assert!(now > 0, "the follower has needed no snapshot");
            if std::mem::replace(&mut installs, now) == now {
                return;
            }
        }
    })
    .await;
}

#[tokio::test]
async fn heartbeats_votes_and_status_do_not_wait_for_the_state_machine() {
    let mut cluster = started_on(&[], Settings::default()).await;
    let gate = File::create(&cluster.of(FIRST).gate).unwrap();
    gate.lock().unwrap();
    let mut client = cluster.client();
    assert_eq!(propose(&mut client, b"first").await, 1);
    let waiting = tokio::spawn(async move { propose(&mut client, WAIT).await });
    let leader = cluster.leader().await;
    // An entry that is committed and not applied, through a few election timeouts.
    patiently("the command that waits", async {
        loop {
            let leader = cluster.leader().await;
            let before = cluster.status(leader).await;
            cluster.heartbeats(leader).await;
            if cluster.status(leader).await.applied_index < before.commit_index {
                return;
            }
        }
    })
    .await;

    cluster.kill(&[leader]).await;
    let successor = cluster.leader().await;
    let commit = cluster.status(successor).await.commit_index;
    // Its replay stops at the same command.
    cluster.start(&[leader]).await;
    let replays = |status: &Status| status.commit_index >= commit;
    let status = cluster.until(leader, "the commit index", replays).await;
    assert!(!waiting.is_finished(), "{status:?}");

    gate.unlock().unwrap();
    assert_eq!(waiting.await.unwrap(), 2);
}

#[tokio::test]
async fn a_live_voter_is_not_removed_in_place_of_a_dead_one() {
    let mut cluster = started_on(&[], Settings::default()).await;
    let mut client = cluster.client();
    assert_eq!(propose(&mut client, b"before").await, 1);
    let leader = cluster.leader().await;
    let [dead, live] = others(leader);
    cluster.kill(&[dead]).await;
    cluster.heartbeats(leader).await;
    let refusal = client.remove(live).await.unwrap_err();
    assert!(matches!(refusal, Error::Refused(_)), "{refusal}");
    let names_the_dead = refusal.to_string().contains(&format!("member {dead}"));
    assert!(names_the_dead, "{refusal}");
    assert_eq!(propose(&mut client, b"refused").await, 2);

    client.remove(dead).await.unwrap();
    assert_eq!(propose(&mut client, b"removed").await, 3);
    cluster.start(&[dead]).await;
    cluster.until(dead, "its removal", |s| s.is_removed).await;
}

#[tokio::test]
async fn a_distant_learner_is_promoted_under_load() {
    // The load must never pause for as long as the delay, or the learner would have no lag.
    let common = Settings {
        election_ms: Some(1500),
        ..Settings::default()
    };
    let mut cluster = started_on(&[], common).await;
    let address = cluster.move_away(SPARE, Duration::from_millis(400)).await;
    cluster.start(&[SPARE]).await;
    let mut client = cluster.client();
    client.add_learner(SPARE, address).await.unwrap();
    cluster.load(8);
    let follows = |status: &Status| status.applied_index > Index(200);
    cluster.until(SPARE, "the load", follows).await;
    client.promote(SPARE).await.unwrap();
    let votes = |status: &Status| status.membership.voters.contains(&SPARE);
    cluster.until(SPARE, "its promotion", votes).await;
}
