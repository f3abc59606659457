//! Servers whose directories are damaged, wiped or rolled back. `cargo sim` has far more cases.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use afterimage_server::engine::fs::OsFs;
use afterimage_server::engine::host::CountingEnv;
use afterimage_server::engine::inspect::Inspector;
use afterimage_server::engine::repair::Doubt;
use afterimage_server::{Index, NodeId, Role, Status};

use super::cluster::{Cluster, FOUNDERS, propose, read};
use super::node::Settings;

const COMMANDS: [&[u8]; 4] = [b"command-0", b"command-1", b"command-2", b"command-3"];
const ONE: NodeId = NodeId(1);
const TWO: NodeId = NodeId(2);
const THREE: NodeId = NodeId(3);

/// All members have the four commands. Returns the index of the last one.
async fn start(settings: Settings) -> (Cluster, Index) {
    let mut cluster = Cluster::new(Settings {
        election_ms: Some(150),
        reserve_bytes: Some(0),
        ..settings
    })
    .await;
    cluster.start(&FOUNDERS).await;
    let mut client = cluster.client();
    for command in COMMANDS {
        propose(&mut client, command).await;
    }
    let leader = cluster.leader().await;
    let last = cluster.status(leader).await.commit_index;
    await_sound(&mut cluster, last).await;
    (cluster, last)
}

async fn await_sound(cluster: &mut Cluster, applied: Index) {
    let is_sound = |it: &Status| it.applied_index >= applied && it.repair.doubt.is_none();
    for id in FOUNDERS {
        cluster.until(id, "a repair", is_sound).await;
    }
}

fn files(dir: &Path, prefix: &str) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let is_wanted = |path: &PathBuf| {
        path.file_name()
            .unwrap()
            .to_string_lossy()
            .starts_with(prefix)
    };
    paths.filter(is_wanted).collect()
}

fn flip(path: &Path, offset: u64) {
    let file = fs::File::options()
        .read(true)
        .write(true)
        .open(path)
        .unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).unwrap();
    file.write_all_at(&[byte[0] ^ 4], offset).unwrap();
}

/// In each of its copies: an open writes the log's end again.
fn flip_command(dir: &Path, command: &[u8]) {
    let mut copies = 0;
    for path in files(dir, "log-") {
        let mut start = vec![0; 8192];
        fs::File::open(&path)
            .unwrap()
            .read_at(&mut start, 0)
            .unwrap();
        if let Some(at) = start
            .windows(command.len())
            .position(|bytes| bytes == command)
        {
            flip(&path, at as u64);
            copies += 1;
        }
    }
    assert!(copies > 0, "no {command:?} in {dir:?}");
}

/// Four bits for each member say which of its copies are damaged.
async fn damage_all(cluster: &mut Cluster, case: u32) {
    cluster.kill(&FOUNDERS).await;
    for (bit, command) in (0..12).zip(COMMANDS.iter().cycle()) {
        if case >> bit & 1 == 1 {
            flip_command(&cluster.of(FOUNDERS[bit / 4]).dir, command);
        }
    }
    cluster.start(&FOUNDERS).await;
}

#[tokio::test]
async fn one_intact_copy_of_each_entry_is_enough() {
    // The last entry on a majority; a member that has nothing; no log with two in a row; each
    // member with only what the others lack.
    for case in [0x088, 0x21f, 0x5a5, 0x3de] {
        let (mut cluster, last) = start(Settings::default()).await;
        damage_all(&mut cluster, case).await;
        assert_eq!(read(&mut cluster.client()).await, 4, "{case:03x}");
        await_sound(&mut cluster, last).await;
        let done = |it: &Status| it.metrics.repairs_done == 1 && it.metrics.damaged_files > 0;
        cluster.until(ONE, "the counters", done).await;
        assert!(!files(&cluster.of(ONE).dir, "damaged-").is_empty());
    }
}

#[tokio::test]
async fn without_a_copy_the_cluster_names_the_entry_and_waits_for_an_operator() {
    let (mut cluster, last) = start(Settings::default()).await;
    damage_all(&mut cluster, 0x445).await;
    let third = last.prev();
    for id in FOUNDERS {
        let names_it =
            |it: &Status| it.repair.holdings.len() == 3 && it.repair.missing == [(third, third)];
        assert_eq!(
            cluster.until(id, "the lost entry", names_it).await.leader,
            None
        );
    }
    cluster.kill(&FOUNDERS).await;
    for id in FOUNDERS {
        let inspector = Inspector::open_to_repair(Arc::new(OsFs), &cluster.of(id).dir).unwrap();
        assert!(inspector.member().unwrap().unwrap().doubt.is_some());
        inspector.accept_loss(&CountingEnv::default()).unwrap();
    }
    cluster.start(&FOUNDERS).await;
    assert!(propose(&mut cluster.client(), b"next").await <= 3);
    await_sound(&mut cluster, third).await;
}

#[tokio::test]
async fn a_wiped_member_helps_no_candidate_that_lacks_acknowledged_writes() {
    let (mut cluster, _) = start(Settings::default()).await;
    cluster.kill(&[THREE]).await;
    assert_eq!(propose(&mut cluster.client(), b"only on two").await, 5);
    cluster.kill(&[ONE, TWO]).await;
    fs::remove_dir_all(&cluster.of(TWO).dir).unwrap();
    cluster.start(&[TWO, THREE]).await;
    let waits = |it: &Status| {
        it.repair
            .holdings
            .get(&TWO)
            .is_some_and(|it| it.doubt == Some(Doubt::Votes))
    };
    let sent = cluster
        .until(THREE, "the doubt", waits)
        .await
        .metrics
        .messages_sent;
    let later = |it: &Status| it.metrics.messages_sent > sent + 40;
    assert_ne!(
        cluster.until(THREE, "elections", later).await.role,
        Role::Leader
    );

    cluster.start(&[ONE]).await;
    assert_eq!(read(&mut cluster.client()).await, 5);
    await_sound(&mut cluster, Index(1)).await;
    cluster.kill(&[ONE]).await;
    assert_eq!(propose(&mut cluster.client(), b"it counts again").await, 6);
}

#[tokio::test]
async fn running_members_find_their_damage_and_go_on() {
    let (mut cluster, _) = start(Settings {
        purges_early: true,
        state_bytes: 5000,
        ..Settings::default()
    })
    .await;
    let mut client = cluster.client();
    for _ in 0..100 {
        propose(&mut client, b"more").await;
    }
    // Only their memory has the state now.
    for id in FOUNDERS {
        cluster
            .until(id, "a snapshot", |it| it.snapshot_index > Index(0))
            .await;
        flip(&cluster.of(id).dir.join("snapshot"), 3000);
    }
    for id in FOUNDERS {
        let has_found = |it: &Status| it.metrics.damaged_files > 0 && it.metrics.scrubbed_bytes > 0;
        cluster.until(id, "the scrub", has_found).await;
    }
    assert_eq!(read(&mut client).await, 104);

    // A member that is down can only get the state from its peers.
    cluster.kill(&[ONE]).await;
    let dir = cluster.of(ONE).dir.clone();
    flip(&dir.join("snapshot"), 3000);
    flip(&dir.join("identity"), 30);
    cluster.start(&[ONE]).await;
    cluster
        .until(ONE, "a snapshot", |it| it.metrics.repairs_done == 1)
        .await;
    cluster.move_leader(ONE).await;
    assert_eq!(read(&mut client).await, 104);
    assert_eq!(
        fs::read(dir.join("identity")).unwrap(),
        fs::read(dir.join("identity.copy")).unwrap()
    );
}

#[tokio::test]
async fn a_flipped_bit_in_each_segments_header_loses_nothing() {
    let (mut cluster, last) = start(Settings::default()).await;
    cluster.kill(&FOUNDERS).await;
    for id in FOUNDERS {
        for path in files(&cluster.of(id).dir, "log-") {
            flip(&path, 42);
        }
    }
    cluster.start(&FOUNDERS).await;
    assert_eq!(read(&mut cluster.client()).await, 4);
    await_sound(&mut cluster, last).await;
}

/// A majority that met this damage only at its next start would wait for ever.
#[tokio::test]
async fn running_members_restore_their_votes_from_memory() {
    let (mut cluster, last) = start(Settings::default()).await;
    for (count, name) in [(1, "hardstate"), (2, "member")] {
        for id in [ONE, TWO] {
            // A new file, so that no write of the server undoes the damage.
            let path = cluster.of(id).dir.join(name);
            fs::write(path.with_extension("new"), [7; 2048]).unwrap();
            fs::rename(path.with_extension("new"), path).unwrap();
        }
        for id in [ONE, TWO] {
            let has_found = |it: &Status| it.metrics.damaged_files == count;
            let status = cluster.until(id, "the scrub", has_found).await;
            assert_eq!(status.metrics.repairs_begun, 0);
        }
    }
    cluster.kill(&FOUNDERS).await;
    cluster.start(&FOUNDERS).await;
    await_sound(&mut cluster, last).await;
}

#[tokio::test]
async fn a_running_server_without_peers_saves_its_state_and_goes_on() {
    let mut cluster = Cluster::new(Settings {
        election_ms: Some(150),
        reserve_bytes: Some(0),
        ..Settings::default()
    })
    .await;
    cluster.of(ONE).members.truncate(1);
    cluster.start(&[ONE]).await;
    for command in COMMANDS {
        propose(&mut cluster.client(), command).await;
    }
    flip_command(&cluster.of(ONE).dir, COMMANDS[1]);
    let has_found = |it: &Status| it.metrics.damaged_files == 1;
    cluster.until(ONE, "the scrub", has_found).await;
    cluster.kill(&[ONE]).await;
    cluster.start(&[ONE]).await;
    assert_eq!(read(&mut cluster.client()).await, 4);
}
