//! An operator founds the servers offline with different founders, starts some late, and founds a
//! majority a second time on empty directories. `founding_calls.rs` founds running servers.
//!
//! Servers that never meet can't help founding two clusters. So a run requires that they stay
//! apart, that a server whose founders leave out a peer that calls it stops, and that a majority of
//! founders serves if nobody contradicts it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use afterimage_madsim::{Crash, FaultKind, NodeDisk};
use afterimage_server::engine::rule::Rule;
use afterimage_server::{Config, Error, NodeId, Server};
use futures_util::FutureExt;
use madsim::runtime::{Handle, NodeHandle};
use madsim::time::sleep;

use crate::small::{self, ELECTION_TIMEOUT, Ledger, Met, draw, pick, sleep_ms};

struct Site {
    ledger: Ledger,
    operator: NodeHandle,
    machines: BTreeMap<u64, NodeHandle>,
    configs: Arc<Mutex<BTreeMap<u64, Config>>>,
    /// Which cluster each server was set up for: its founders, and how often they have founded.
    clusters: BTreeMap<u64, (Vec<u64>, u64)>,
    /// The servers that have acknowledged or applied a command.
    used: BTreeSet<u64>,
    commands: u64,
    met: Met,
}

impl Site {
    /// Founds a server on an empty directory, and starts it.
    fn set_up(&mut self, id: u64, founders: &[u64], founding: u64) {
        let mut config = small::config(id, founders);
        config.dir = format!("raft-{founding}").into();
        self.configs.lock().unwrap().insert(id, config);
        self.clusters.insert(id, (founders.to_vec(), founding));
        self.used.remove(&id);
        if let Some(machine) = self.machines.get(&id) {
            return Handle::current().restart(machine.id());
        }
        let configs = self.configs.clone();
        let config = move || configs.lock().unwrap()[&id].clone();
        self.machines.insert(id, self.ledger.start(id, config));
    }

    /// Proposes a command to these servers, and checks who applies it.
    async fn write(&mut self, servers: &[u64], timeout: Duration) -> bool {
        self.commands += 1;
        let command = self.commands.to_string();
        let mut client = small::client(servers, timeout, ELECTION_TIMEOUT);
        let sent = command.clone();
        let propose = async move { client.propose(sent).await };
        let result = self.operator.spawn(propose).await.unwrap();
        sleep(ELECTION_TIMEOUT).await;
        let applied = self.ledger.get().applied.get(&command).cloned();
        let ids = Vec::from_iter(applied.iter().flatten().map(|(id, _)| *id));
        let clusters = BTreeSet::from_iter(ids.iter().map(|id| &self.clusters[id]));
        assert!(
            clusters.len() <= 1,
            "servers {ids:?} of different clusters have applied one command: {clusters:?}"
        );
        self.used.extend(ids);
        result.is_ok()
    }

    fn has_stopped(&self, id: u64) -> bool {
        match self.ledger.get().stopped.get(&id) {
            None => false,
            Some(Error::OtherCluster(_)) if !self.used.contains(&id) => true,
            Some(error) => panic!("node {id} has stopped: {error}"),
        }
    }

    async fn cluster_id(&self, id: u64) -> Option<u64> {
        let mut client = small::client(&[id], ELECTION_TIMEOUT, ELECTION_TIMEOUT);
        let status = async move { client.status(afterimage_server::NodeId(id)).await };
        let status = self.operator.spawn(status).await.unwrap();
        status.unwrap().cluster_id
    }

    /// Starts the servers one by one, some of them with other founders than `all`.
    async fn found(&mut self, all: &[u64], mistakes_in_8: u64) {
        let mut waiting = all.to_vec();
        // Each server that is called by one which its own founders leave out, with that one.
        let mut doomed = Vec::new();
        while !waiting.is_empty() {
            let id = waiting.remove(draw(0..waiting.len() as u64) as usize);
            let mut founders = all.to_vec();
            if draw(0..8) < mistakes_in_8 {
                let keeps_in_3 = draw(0..3);
                founders.retain(|other| *other == id || draw(0..3) < keeps_in_3);
            }
            let calls = |other: &&u64| {
                let is_left_out = !founders.contains(other) && self.clusters[other].0.contains(&id);
                is_left_out && !self.has_stopped(**other)
            };
            let caller = self.clusters.keys().find(calls).copied();
            self.set_up(id, &founders, 1);
            if let Some(caller) = caller {
                sleep(ELECTION_TIMEOUT / 2).await;
                doomed.extend((!self.has_stopped(caller)).then_some((id, caller)));
            }
            if pick(&[true, false]) {
                sleep_ms(0..300).await;
                continue;
            }
            // The next server is late.
            let agree = self.clusters.values().all(|(other, _)| other == all);
            let must_serve = agree && 2 * self.clusters.len() > all.len();
            let timeout = ELECTION_TIMEOUT * if must_serve { 30 } else { 4 };
            let serves = self.write(&[id], timeout).await;
            assert!(serves || !must_serve, "a majority of the founders is stuck");
            if must_serve && !waiting.is_empty() {
                assert!(self.cluster_id(id).await.is_some(), "no ID was drawn");
                self.met.push("a majority has founded");
            }
        }
        for &id in all {
            self.write(&[id], 4 * ELECTION_TIMEOUT).await;
        }
        for (id, other) in doomed {
            let (own, others) = (&self.clusters[&id].0, &self.clusters[&other].0);
            assert!(
                self.has_stopped(id),
                "of different clusters, node {id} with the founders {own:?} runs beside node {other} with {others:?}"
            );
            self.met.push("an unused server has stopped");
        }
    }

    /// A majority loses its directories while the others are down, and founds the cluster again.
    async fn found_again(&mut self, all: &[u64]) {
        let first = self.cluster_id(all[0]).await;
        for &id in all {
            assert!(first.is_some() && self.cluster_id(id).await == first);
        }
        for machine in self.machines.values() {
            NodeDisk::of(machine.id()).kill(pick(&[Crash::PowerCut, Crash::Process]));
        }
        let (emptied, kept) = all.split_at(all.len() / 2 + 1);
        for &id in emptied {
            self.set_up(id, all, 2);
        }
        for _ in 0..draw(1..12) {
            assert!(self.write(emptied, 30 * ELECTION_TIMEOUT).await);
        }
        for id in kept {
            Handle::current().restart(self.machines[id].id());
        }
        sleep(3 * ELECTION_TIMEOUT).await;
        // If they talked, the others' memory would put the emptied servers in doubt.
        let serves = self.write(emptied, 30 * ELECTION_TIMEOUT).await;
        assert!(serves, "different clusters disturb each other");
        assert_eq!(self.cluster_id(kept[0]).await, first, "different clusters");
        assert_ne!(self.cluster_id(emptied[0]).await, first);
        self.met.push("a second founding");
    }
}

async fn run() -> Met {
    let mut site = Site {
        ledger: Ledger::default(),
        operator: small::client_machine(1),
        machines: BTreeMap::new(),
        configs: Arc::default(),
        clusters: BTreeMap::new(),
        used: BTreeSet::new(),
        commands: 0,
        met: Met::new(),
    };
    let all = Vec::from_iter(1..=pick(&[3, 3, 5]));
    site.found(&all, pick(&[0, 2, 5])).await;
    let stopped = all.iter().filter(|id| site.has_stopped(**id)).count();
    if site.clusters.values().all(|(founders, _)| *founders == all) {
        assert_eq!(stopped, 0, "all have the same founders");
        assert!(site.write(&all, 30 * ELECTION_TIMEOUT).await);
        site.found_again(&all).await;
        assert!(!all.iter().any(|id| site.has_stopped(*id)));
    }
    site.ledger.close();
    site.met
}

#[test]
fn campaign() {
    let required = [
        "a majority has founded",
        "an unused server has stopped",
        "a second founding",
    ];
    small::campaign(24, &required, run);
}

#[test]
fn seeded_bugs_are_detected() {
    small::detect(Rule::FoundersAreCompared, 2, "different clusters", run);
    small::detect(Rule::ClusterIdsAreCompared, 13, "different clusters", run);
}

#[test]
fn a_call_that_is_overtaken_by_an_election_adds_no_server_of_another_cluster() {
    async fn scenario() {
        let ledger = Ledger::default();
        ledger.start(1, || small::config(1, &[1, 2]));
        ledger.start(2, || small::config(2, &[1, 2]));
        ledger.start(3, || small::config(3, &[3]));
        let mut client = small::client(&[1, 2], 50 * ELECTION_TIMEOUT, ELECTION_TIMEOUT);
        client.transfer_leadership(NodeId(2)).await.unwrap();
        let server = ledger.get().running[&1].clone();
        let add = || server.add_learner(NodeId(3), small::address(3));

        // The caller's thread is descheduled at the call's first wait.
        let mut overtaken = Box::pin(add());
        assert!((&mut overtaken).now_or_never().is_none());
        sleep(2 * ELECTION_TIMEOUT).await;
        client.transfer_leadership(NodeId(1)).await.unwrap();
        client.propose("elected").await.unwrap();

        let results = [overtaken.await, add().await];
        ledger.close();
        assert!(
            matches!(
                results,
                [Err(Error::NotLeader { .. }), Err(Error::Refused(_))]
            ),
            "{results:?}"
        );
    }
    let test = crate::seeds(0..5).allow_unfired_faults();
    test.run(|| async { small::client_machine(1).spawn(scenario()).await.unwrap() });
}

/// Without that file, a start that finds the store gone would found the cluster a second time.
#[test]
fn a_founder_does_not_serve_until_it_has_marked_its_directory_as_opened() {
    async fn scenario() {
        let starts = Arc::new(Mutex::new(Vec::new()));
        let results = starts.clone();
        let machine = small::server_machine(1, move || {
            let results = results.clone();
            async move {
                sleep(ELECTION_TIMEOUT).await;
                let config = small::config(1, &[1, 2]);
                small::found_if_empty(&config).await;
                let started = Server::start(config, Ledger::default().machine(1)).await;
                let error = started.as_ref().err().map(Error::to_string);
                results.lock().unwrap().push(error);
            }
        });
        let disk = NodeDisk::of(machine.id());
        disk.fail(FaultKind::Enospc, "create:identity.opened");
        sleep(10 * ELECTION_TIMEOUT).await;
        Handle::current().restart(machine.id());
        sleep(10 * ELECTION_TIMEOUT).await;
        let starts = starts.lock().unwrap();
        let is_refused = |error: &String| error.contains("write the identity of");
        assert!(
            matches!(&starts[..], [Some(error), None] if is_refused(error)),
            "{starts:?}"
        );
        assert!(disk.durable_files().contains_key("raft/identity.opened"));
    }
    crate::seeds(0..2).run(scenario);
}
