//! Members whose states differ.
#![allow(
    clippy::disallowed_types,
    reason = "a hash set is what is not canonical"
)]

use std::collections::{BTreeSet, HashSet};
use std::io::{self, Cursor, Write};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use afterimage_server::engine::format::parse_segment_name;
use afterimage_server::{
    Client, Config, Error, Freshness, InMemory, Index, NodeId, SnapshotSource, State, StateMachine,
    Survivor, Verdict,
};
use serde::{Deserialize, Serialize};

use crate::admin::admin;
use crate::cluster::Cluster;

const IDS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// Concatenates its commands, where the test can change them. `reset` leaves the
/// state for `restored` to replace.
#[derive(Clone, Default)]
struct Exposed {
    text: Arc<Mutex<Vec<u8>>>,
    arriving: Vec<u8>,
    has_bug: bool,
}

impl Exposed {
    fn flip(&self, bits: u8) {
        self.text.lock().unwrap()[0] ^= bits;
    }
}

impl StateMachine for Exposed {
    fn apply(&mut self, _: Index, command: &[u8]) -> Vec<u8> {
        self.text.lock().unwrap().extend(command);
        self.flip(self.has_bug.into());
        Vec::new()
    }
    fn query(&self, _: &[u8]) -> Vec<u8> {
        self.text.lock().unwrap().clone()
    }
    fn snapshot(&self) -> Box<dyn SnapshotSource> {
        Box::new(Cursor::new(self.query(b"")))
    }
    fn reset(&mut self) {
        self.arriving.clear();
    }
    fn restore(&mut self, piece: &[u8]) {
        self.arriving.extend(piece);
    }
    fn restored(&mut self) -> Result<(), String> {
        *self.text.lock().unwrap() = std::mem::take(&mut self.arriving);
        Ok(())
    }
}

/// Each member has applied the commands on return.
async fn start(
    machines: [impl StateMachine; 3],
    commands: &[String],
    adjust: impl Fn(&mut Config),
) -> Cluster {
    let mut cluster = Cluster::stopped(3);
    for (id, machine) in IDS.into_iter().zip(machines) {
        let mut config = cluster.config(id);
        config.compare_every = Some(Duration::MAX);
        // A peer that is silent for two of these is left out of a comparison.
        config.election_timeout = Duration::from_millis(500);
        adjust(&mut config);
        cluster.start_with(config, machine).await;
    }
    let mut client = cluster.client();
    for command in commands {
        client.propose(&**command).await.unwrap();
    }
    let last = cluster
        .until(client.leader().unwrap(), |_| true)
        .await
        .commit_index;
    for id in IDS {
        cluster.until(id, |it| it.applied_index >= last).await;
    }
    cluster
}

async fn restart(cluster: &mut Cluster, id: NodeId) {
    let mut config = cluster.config(id);
    config.compare_every = Some(Duration::MAX);
    config.election_timeout = Duration::from_millis(500);
    cluster.start(config).await;
}

/// Writes enough to purge the log.
async fn fill(client: &mut Client) {
    for _ in 0..45 {
        client.propose("a".repeat(300)).await.unwrap();
    }
}

async fn compare(cluster: &Cluster) -> (i32, String) {
    admin(&IDS.map(|id| cluster.address(id)), "--timeout 1m compare").await
}

fn client_of(cluster: &Cluster, member: NodeId) -> Client {
    let mut config = cluster.client_config();
    config.members.retain(|id, _| *id == member);
    Client::new(config).unwrap()
}

async fn state_after_rebuild(cluster: &Cluster, id: NodeId) -> Vec<u8> {
    cluster
        .until(id, |it| {
            it.metrics.state_rebuilds == 1 && it.state_alarm.is_none()
        })
        .await;
    cluster.servers[&id]
        .read_local("", Freshness::Stale)
        .await
        .unwrap()
}

#[tokio::test]
async fn an_outvoted_leader_rebuilds_from_its_log_or_from_a_peer() {
    for count in [1, 45] {
        let (machines, commands) = (<[Exposed; 3]>::default(), vec!["a".repeat(300); count]);
        let cluster = start(machines.clone(), &commands, |_| {}).await;
        assert_eq!(compare(&cluster).await.0, 0);
        cluster.client().transfer_leadership(IDS[0]).await.unwrap();
        machines[0].flip(1);
        cluster.servers[&IDS[0]].snapshot().await.unwrap();
        let (status, printed) = compare(&cluster).await;
        let differ = Vec::from_iter(printed.lines().filter(|line| line.contains("DIFFERS")));
        assert!(
            status == 1 && matches!(differ[..], [line] if line.starts_with("node 1")),
            "{printed}"
        );
        assert_eq!(
            state_after_rebuild(&cluster, IDS[0]).await,
            commands.concat().as_bytes()
        );
        assert_eq!(compare(&cluster).await.0, 0);

        let (kept, mut other) = (
            cluster.config(IDS[0]).dir.join("outvoted-1"),
            Cluster::stopped(1),
        );
        let survivor = Survivor::examine(kept).await.unwrap();
        survivor
            .recover_accepting_loss(other.config(IDS[0]).dir)
            .await
            .unwrap();
        other.start(other.config(IDS[0])).await;
        let outvoted = commands.concat().replacen('a', "`", 1);
        assert_eq!(other.client().read("").await.unwrap(), outvoted.as_bytes());
    }
}

#[tokio::test]
async fn a_difference_is_found_without_a_command() {
    let machines = <[Exposed; 3]>::default();
    let often = |config: &mut Config| config.compare_every = Some(Duration::from_millis(200));
    let cluster = start(machines.clone(), &["a".into()], often).await;
    machines[2].flip(1);
    assert_eq!(state_after_rebuild(&cluster, IDS[2]).await, b"a");
}

#[tokio::test]
async fn a_wrong_state_gives_no_backup() {
    let machines = <[Exposed; 3]>::default();
    let cluster = start(machines.clone(), &["a".into()], |_| {}).await;
    let (mut client, file) = (
        client_of(&cluster, IDS[2]),
        cluster.dir.path().join("backup"),
    );
    machines[2].flip(1);
    let error = client.backup(&file).await.unwrap_err();
    assert!(error.to_string().contains("sends no backup"), "{error}");
    assert_eq!(state_after_rebuild(&cluster, IDS[2]).await, b"a");
    client.backup(&file).await.unwrap();
}

#[tokio::test]
async fn without_a_majority_there_is_only_the_alarm() {
    let machines = <[Exposed; 3]>::default();
    let cluster = start(machines.clone(), &["a".into()], |_| {}).await;
    machines[1].flip(2);
    machines[2].flip(3);
    assert_eq!(compare(&cluster).await.0, 1);
    for (id, state) in IDS.into_iter().zip([b"a", b"c", b"b"]) {
        cluster.until(id, |it| it.state_alarm.is_some()).await;
        assert_eq!(
            cluster.servers[&id]
                .read_local("", Freshness::Stale)
                .await
                .unwrap(),
            state
        );
    }
    let (_, printed) = admin(&[cluster.address(IDS[0])], "status").await;
    assert!(printed.contains("no majority agrees"), "{printed}");

    machines[1].flip(2);
    cluster.client().compare_states().await.unwrap();
    assert_eq!(state_after_rebuild(&cluster, IDS[2]).await, b"a");
    cluster.until(IDS[0], |it| it.state_alarm.is_none()).await;
}

#[tokio::test]
async fn a_member_that_differs_again_stops_and_its_next_start_rebuilds() {
    let mut machines = <[Exposed; 3]>::default();
    machines[2].has_bug = true;
    let mut cluster = start(machines, &["a".into()], |_| {}).await;
    cluster.client().compare_states().await.unwrap();
    let error = cluster.servers[&IDS[2]].stopped().await.unwrap_err();
    assert!(matches!(&error, Error::Machine(why) if why.to_string().contains("also differs")));
    let refusal = Survivor::examine(cluster.config(IDS[2]).dir)
        .await
        .unwrap_err();
    assert!(refusal.to_string().contains("outvoted"), "{refusal}");
    restart(&mut cluster, IDS[2]).await;
    assert_eq!(state_after_rebuild(&cluster, IDS[2]).await, b"a");
}

#[tokio::test]
async fn members_of_another_version_or_without_the_setting_are_not_compared() {
    let machines = <[Exposed; 3]>::default();
    let mixed = |config: &mut Config| {
        config.state_version = config.id.0 as u32;
        config.compare_every.take_if(|_| config.id == IDS[2]);
    };
    let cluster = start(machines.clone(), &["a".into()], mixed).await;
    machines[0].flip(1);
    let (status, printed) = compare(&cluster).await;
    assert!(
        status == 1 && printed.contains("node 3: not compared"),
        "{printed}"
    );
    let status = cluster.until(IDS[0], |_| true).await;
    assert_eq!(
        (status.comparisons[0].verdict, status.state_alarm),
        (Verdict::Unconfirmed, None)
    );
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Unordered(HashSet<Vec<u8>>);

impl State for Unordered {
    fn apply(&mut self, _: Index, command: &[u8]) -> Vec<u8> {
        vec![self.0.insert(command.into()).into()]
    }
    fn query(&self, key: &[u8]) -> Vec<u8> {
        vec![self.0.contains(key).into()]
    }
    fn write_canonical(&self, to: &mut dyn Write) -> io::Result<()> {
        assert!(
            !self.0.contains(&b"panic"[..]),
            "the test has asked for this panic"
        );
        write!(to, "{:?}", BTreeSet::from_iter(&self.0))
    }
}

#[tokio::test]
async fn a_state_with_a_hash_set_raises_no_false_alarm() {
    let commands = Vec::from_iter((0..15).map(|number| number.to_string()));
    let cluster = start(<[InMemory<Unordered>; 3]>::default(), &commands, |_| {}).await;
    let (status, printed) = compare(&cluster).await;
    assert_eq!(status, 0, "{printed}");
}

#[tokio::test]
async fn a_digest_that_panics_is_an_alarm_and_stops_no_member() {
    let cluster = start(
        <[InMemory<Unordered>; 3]>::default(),
        &["panic".into()],
        |_| {},
    )
    .await;
    assert_eq!(compare(&cluster).await.0, 1);
    for id in IDS {
        let alarm = cluster
            .until(id, |it| it.state_alarm.is_some())
            .await
            .state_alarm;
        assert!(alarm.unwrap().contains("asked for this panic"));
    }
    cluster.client().propose("a").await.unwrap();
}

#[tokio::test]
#[allow(clippy::disallowed_methods, reason = "a test's own files are real")]
async fn a_copy_of_the_leader_settles_no_dispute_but_the_operator_does() {
    let machines = <[Exposed; 3]>::default();
    let mut cluster = start(machines.clone(), &["a".into()], |_| {}).await;
    let ([wrong, right, away], mut client) = (IDS, cluster.client());
    cluster.stop(away).await;
    machines[0].flip(1);
    fill(&mut client).await;
    client.transfer_leadership(wrong).await.unwrap();
    restart(&mut cluster, away).await;
    // The copy asks for the comparison itself.
    for id in IDS {
        cluster
            .until(id, |_| cluster.config(id).dir.join("disputed").exists())
            .await;
    }
    // Neither a restart nor falling behind makes the right member give up its state.
    cluster.stop(right).await;
    fill(&mut client).await;
    for id in [wrong, away] {
        cluster.stop(id).await;
    }
    for id in IDS {
        restart(&mut cluster, id).await;
    }
    client.transfer_leadership(right).await.unwrap();
    let (_, printed) = compare(&cluster).await;
    let status = cluster
        .until(right, |it| {
            it.comparisons
                .last()
                .is_some_and(|it| it.verdict != Verdict::Pending)
        })
        .await;
    assert_eq!(
        status.comparisons.last().unwrap().verdict,
        Verdict::Disputed,
        "{printed}"
    );
    let file = cluster.dir.path().join("backup");
    let mut hasty = cluster.client_config();
    hasty.timeout = Duration::from_secs(3);
    let error = Client::new(hasty).unwrap().backup(&file).await.unwrap_err();
    assert!(error.to_string().contains("no majority agrees"), "{error}");

    for id in [wrong, away] {
        cluster.stop(id).await;
        std::fs::write(cluster.config(id).dir.join("outvoted"), "").unwrap();
    }
    for id in [wrong, away] {
        restart(&mut cluster, id).await;
    }
    for id in [wrong, away] {
        assert_eq!(state_after_rebuild(&cluster, id).await[0], b'a');
    }
    cluster.until(right, |it| it.state_alarm.is_none()).await;
    client_of(&cluster, away).backup(&file).await.unwrap();
    let kept = std::fs::read_dir(cluster.config(wrong).dir.join("outvoted-1")).unwrap();
    let bases = kept.filter_map(|it| parse_segment_name(it.unwrap().file_name().to_str()?));
    assert!(
        bases.min().unwrap().0 > Index(60),
        "the copy has the log that the dispute has held"
    );
}

#[tokio::test]
async fn a_copy_that_has_agreed_votes_again_also_after_a_restart() {
    let machines = <[Exposed; 3]>::default();
    let mut cluster = start(machines.clone(), &["a".into()], |_| {}).await;
    cluster.stop(IDS[2]).await;
    fill(&mut cluster.client()).await;
    restart(&mut cluster, IDS[2]).await;
    let mark = cluster.config(IDS[2]).dir.join("confirmed");
    cluster
        .until(IDS[2], |it| {
            it.metrics.snapshots_installed > 0 && mark.exists()
        })
        .await;
    cluster.stop(IDS[2]).await;
    machines[0].flip(1);
    cluster.client().compare_states().await.unwrap();
    cluster.until(IDS[0], |it| it.state_alarm.is_some()).await;
    restart(&mut cluster, IDS[2]).await;
    assert_eq!(state_after_rebuild(&cluster, IDS[0]).await[0], b'a');
}

#[tokio::test]
async fn a_new_program_does_not_repeat_the_comparison_of_the_old_one() {
    let mut cluster = start(<[Exposed; 3]>::default(), &["a".into()], |_| {}).await;
    assert_eq!(compare(&cluster).await.0, 0);
    let last = cluster.until(IDS[0], |_| true).await.applied_index;
    cluster.stop(IDS[0]).await;
    restart(&mut cluster, IDS[0]).await;
    assert_eq!(
        cluster
            .until(IDS[0], |it| it.applied_index >= last)
            .await
            .comparisons,
        []
    );
}

#[tokio::test]
#[allow(clippy::disallowed_methods, reason = "a test's own files are real")]
async fn a_member_that_has_missed_the_end_of_its_dispute_catches_up() {
    let mut cluster = start(<[Exposed; 3]>::default(), &["a".into()], |_| {}).await;
    cluster.stop(IDS[2]).await;
    std::fs::write(cluster.config(IDS[2]).dir.join("disputed"), "").unwrap();
    fill(&mut cluster.client()).await;
    restart(&mut cluster, IDS[2]).await;
    cluster
        .until(IDS[2], |it| {
            it.applied_index.0 > 45 && it.state_alarm.is_none()
        })
        .await;
}

#[tokio::test]
#[allow(clippy::disallowed_methods, reason = "a test's own files are real")]
async fn a_sole_voter_overwrites_no_learner_that_disputes_its_state() {
    let (mut cluster, [voter, learner, _]) = (Cluster::stopped(1), IDS);
    restart(&mut cluster, voter).await;
    restart(&mut cluster, learner).await;
    let mut client = cluster.client();
    client
        .add_learner(learner, cluster.address(learner))
        .await
        .unwrap();
    cluster
        .until(learner, |it| it.membership.learners == [learner])
        .await;
    cluster.stop(learner).await;
    std::fs::write(cluster.config(learner).dir.join("disputed"), "").unwrap();
    fill(&mut client).await;
    client.compare_states().await.unwrap();
    restart(&mut cluster, learner).await;
    // It has then answered the heartbeats of several election timeouts.
    let status = cluster
        .until(learner, |it| it.metrics.messages_sent > 60)
        .await;
    assert!(
        status.state_alarm.is_some() && status.metrics.snapshots_installed == 0,
        "{status:?}"
    );
}
