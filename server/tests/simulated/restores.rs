//! What operators do around a restore: they restore twice, let old members come back, and keep
//! `Config::members` up to date on servers that then lose their disks.

use std::collections::BTreeSet;

use afterimage_madsim::{Crash, CrashPoint, FaultKind};
use afterimage_server::engine::rule::Rule;
use afterimage_server::{
    Backup, Client, ClientConfig, Error, Freshness, NodeId, SharedClient, Status, Survivor,
};
use futures_util::future::join_all;
use madsim::time::sleep;

use crate::disaster::{Machine, add, client, read};
use crate::small::{self, ELECTION_TIMEOUT, Met, address, draw, pick, sleep_ms};

const ALL: [u64; 3] = [1, 2, 3];

async fn status(id: u64) -> Status {
    client(&[id]).status(NodeId(id)).await.unwrap()
}

/// Lets each lead in turn, after which they all remember each other.
async fn rotate(ids: &[u64]) {
    let mut client = client(ids);
    for id in ids {
        client.transfer_leadership(NodeId(*id)).await.unwrap();
        client.propose("put b turn").await.unwrap();
    }
    sleep(4 * ELECTION_TIMEOUT).await;
}

/// A running cluster in the directories `old`. Each machine has a backup.
async fn backed_up() -> [Machine; 3] {
    let machines = ALL.map(Machine::new);
    for machine in machines {
        machine.serve("old", &ALL);
    }
    client(&ALL).propose("put a old").await.unwrap();
    for machine in machines {
        let back_up = async { client(&ALL).backup("backup").await };
        machine.node().spawn(back_up).await.unwrap().unwrap();
    }
    rotate(&ALL).await;
    machines
}

fn stop(machines: &[Machine]) {
    for machine in machines {
        machine.reboot(Crash::PowerCut);
    }
}

/// Makes a new cluster from the machine's backup, or from its directory `old`.
async fn restore(heir: Machine, dir: &'static str) -> Result<(), Error> {
    let found = heir.node().spawn(async move {
        if pick(&[true, false]) {
            let backup = Backup::verify("backup").await?;
            backup.restore(NodeId(heir.0), dir).await
        } else {
            let survivor = Survivor::examine("old").await?;
            survivor.recover_accepting_loss(dir).await
        }
    });
    found.await.unwrap()
}

/// A new cluster of one, whose key `a` has the ID of its member.
async fn start_restored(heir: Machine, dir: &'static str) {
    restore(heir, dir).await.unwrap();
    heir.serve(dir, &[]);
    let put = format!("put a {}", heir.0);
    client(&[heir.0]).propose(put).await.unwrap();
}

/// Makes a call of any kind, and returns the clusters that it has used.
async fn call(
    client: &mut Client,
    key: String,
    running: &[Machine],
    is_pinned: bool,
) -> Vec<String> {
    let answer = match draw(0..4) {
        0 => client.read("a").await,
        1 => client.read_any("a", Freshness::Linearizable).await,
        // Any cluster may answer the stale read of a client that has made no other call.
        2 if !is_pinned => {
            drop(client.read_any("a", Freshness::Stale).await);
            client.read("a").await
        }
        2 => client.read_any("a", Freshness::Stale).await,
        _ => {
            // Whatever the client is told, the effect counts.
            drop(client.propose(format!("put {key} here")).await);
            let mut written = Vec::new();
            for machine in running {
                let value = self::client(&[machine.0]).read(&*key).await.unwrap();
                written.extend((value == b"here").then(|| machine.0.to_string()));
            }
            return written;
        }
    };
    Vec::from_iter(answer.map(|bytes| String::from_utf8(bytes).unwrap()))
}

async fn restored_on_each_machine() -> Met {
    let machines = backed_up().await;
    stop(&machines);
    for machine in machines {
        start_restored(machine, "new").await;
    }
    let direct = ClientConfig::new("sim", ALL.map(|id| (NodeId(id), address(id))));
    let balanced = ClientConfig::through("sim", ALL.map(address));
    let (mut config, route) = pick(&[(direct, "direct"), (balanced, "balanced")]);
    config.timeout = 3 * ELECTION_TIMEOUT;
    let (mut clients, kind) = if pick(&[true, false]) {
        let shared = SharedClient::new(config).unwrap();
        (Vec::from_iter((0..4).map(|_| shared.session())), "shared")
    } else {
        (vec![Client::new(config).unwrap()], "single")
    };
    let mut used = BTreeSet::new();
    for round in 0..6 {
        let mut running = machines.to_vec();
        let down = running.remove(round % 3);
        stop(&[down]);
        let calls = clients.iter_mut().enumerate();
        let calls =
            calls.map(|(n, client)| call(client, format!("k{round}-{n}"), &running, round > 0));
        used.extend(join_all(calls).await.concat());
        assert_eq!(used.len(), 1, "a client has used the clusters {used:?}");
        down.serve("new", &[]);
        read(down.0, Freshness::Linearizable).await;
    }
    for client in &mut clients {
        let own = client.read("a").await.expect("its cluster is back");
        assert!(used.contains(str::from_utf8(&own).unwrap()));
    }
    vec![route, kind]
}

async fn restored_one_after_another() -> Met {
    let machines = backed_up().await;
    let mut last = status(3).await.term;
    for dir in ["second", "third"] {
        stop(&machines);
        let heir = pick(&machines);
        start_restored(heir, dir).await;
        let first = status(heir.0).await.term;
        assert!(first > last, "the term goes back from {last} to {first}");
        for _ in 0..draw(0..4) {
            stop(&[heir]);
            heir.serve(dir, &[]);
            read(heir.0, Freshness::Linearizable).await;
        }
        last = status(heir.0).await.term;
    }
    Met::new()
}

/// Makes the cluster in `dir` a restored one with all three members.
async fn regrow(machines: [Machine; 3], dir: &'static str) {
    stop(&machines);
    start_restored(machines[0], dir).await;
    for machine in &machines[1..] {
        machine.serve(dir, &[]);
        add(&[1], machine.0).await.unwrap();
    }
    rotate(&ALL).await;
}

async fn old_member_returns() -> Met {
    let (machines, mut met) = (backed_up().await, Met::new());
    let old_dir = pick(&["old", "restored"]);
    if old_dir == "restored" {
        met.push("the old cluster was a restored one");
        regrow(machines, old_dir).await;
    }
    let old_id = status(1).await.cluster_id;
    stop(&machines);
    let mut roles = machines;
    roles.rotate_left(draw(0..3) as usize);
    let [heir, old, joiner] = roles;
    restore(heir, "new").await.unwrap();
    let mut starts = vec![(heir, "new"), (old, old_dir), (joiner, "new")];
    while !starts.is_empty() {
        let (machine, dir) = starts.remove(draw(0..starts.len() as u64) as usize);
        let mut config = small::config(machine.0, &ALL);
        config.dir = dir.into();
        machine.serve_with(config);
        sleep_ms(50..1500).await;
    }
    if status(joiner.0).await.cluster_id == old_id {
        met.push("the old member has called first");
    }
    if pick(&[true, false]) {
        let (disk, mut operator) = (joiner.disk(), client(&[heir.0]));
        disk.crash_at_nth(pick(&CrashPoint::ALL), "*", draw(1..25));
        let added = operator.add_learner(NodeId(joiner.0), address(joiner.0));
        added.await.expect("two clusters want the joiner");
        sleep_ms(0..300).await;
        stop(&[joiner]);
        joiner.serve("new", &[]);
        met.push("the joiner has crashed");
    }
    let added = add(&[heir.0], joiner.0).await;
    added.expect("two clusters want the joiner");
    rotate(&[heir.0, joiner.0]).await;
    client(&[heir.0]).propose("put a new").await.unwrap();
    assert_eq!(read(joiner.0, Freshness::Linearizable).await, "new");
    let left = status(old.0).await;
    assert_eq!((left.cluster_id, left.leader), (old_id, None));

    // What the joiner has heard of the old member must not count against its replacement.
    stop(&[old]);
    old.serve("new", &[]);
    add(&[heir.0], old.0).await.unwrap();
    rotate(&ALL).await;
    assert_eq!(status(old.0).await.metrics.repairs_done, 0);
    met
}

async fn wiped_with_todays_members() -> Met {
    let mut machines = backed_up().await;
    let history = pick(&["a replacement", "a restore"]);
    if history == "a restore" {
        regrow(machines, "new").await;
    } else {
        stop(&machines[2..]);
        client(&[1, 2]).remove(NodeId(3)).await.unwrap();
        machines[2] = Machine::new(4);
        machines[2].serve("old", &[]);
        add(&[1, 2], 4).await.unwrap();
    }
    let ids = machines.map(|machine| machine.0);
    for dir in ["wiped", "wiped again"] {
        rotate(&ids).await;
        let (wiped, mut client) = (pick(&machines), client(&ids));
        let leader = NodeId(pick(&ids));
        client.transfer_leadership(leader).await.unwrap();
        client
            .propose(format!("put a {}", dir.len()))
            .await
            .unwrap();
        let mut config = small::config(wiped.0, &ids);
        config.dir = dir.into();
        for _ in 0..draw(1..3) {
            stop(&[wiped]);
            wiped.serve_with(config.clone());
            sleep_ms(0..200).await;
        }
        let value = read(wiped.0, Freshness::Linearizable).await;
        assert_eq!(value, dir.len().to_string());
    }
    rotate(&ids).await;
    vec![history]
}

async fn restore_fails() -> Met {
    let [heir, ..] = backed_up().await;
    stop(&[heir]);
    let (mut nth, mut met) = (0, Met::new());
    while !heir.has("new") {
        nth += draw(1..6);
        heir.disk().fail_nth(FaultKind::Eio, "*", nth);
        if let Err(error) = restore(heir, "new").await {
            met.push("a failure");
            let is_left = heir.has("new.afterimage-partial");
            assert!(!is_left, "a partial directory is left after: {error}");
        }
    }
    met
}

async fn operate(scenario: impl Future<Output = Met> + Send + 'static) -> Met {
    small::client_machine(1).spawn(scenario).await.unwrap()
}

#[test]
fn campaign_of_clients() {
    let required = ["direct", "balanced", "shared", "single"];
    small::campaign(12, &required, || operate(restored_on_each_machine()));
}

#[test]
fn campaign_of_terms() {
    small::campaign(4, &[], || operate(restored_one_after_another()));
}

#[test]
fn campaign_of_old_members() {
    let required = [
        "the old cluster was a restored one",
        "the old member has called first",
        "the joiner has crashed",
    ];
    small::campaign(12, &required, || operate(old_member_returns()));
}

#[test]
fn campaign_of_wiped_members() {
    let required = ["a replacement", "a restore"];
    small::campaign(12, &required, || operate(wiped_with_todays_members()));
}

#[test]
fn campaign_of_failures() {
    small::campaign(4, &["a failure"], || operate(restore_fails()));
}

#[test]
fn seeded_bugs_are_detected() {
    let run = || operate(restored_on_each_machine());
    small::detect(Rule::ClientsPinTheCluster, 0, "used the clusters", run);
    let run = || operate(restored_one_after_another());
    small::detect(Rule::RestoresRaiseTheTerm, 0, "term goes back", run);
    let run = || operate(old_member_returns());
    small::detect(Rule::JoinersFollowTheLeader, 0, "but node", run);
}
