//! Operators found running servers with `Client::found`. Their calls overlap, are held up, lose power
//! and are repeated, while servers crash, are cut off and lose their disks.
//!
//! A run requires that no second history acknowledges a write, unless its receipt is a new one and
//! every directory of the first history was lost. A founding without a loss of disks must succeed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use afterimage_madsim::{Crash, CrashPoint, NodeDisk};
use afterimage_server::engine::rule::Rule;
use afterimage_server::{Error, Founded, NodeId, Status};
use madsim::net::NetSim;
use madsim::runtime::{Handle, NodeHandle};
use madsim::task::JoinHandle;
use madsim::time::sleep;

use crate::small::{self, ELECTION_TIMEOUT, Ledger, Met, draw, pick, sleep_ms};

const LONG: Duration = Duration::from_secs(10);

struct Site {
    ledger: Ledger,
    all: Vec<u64>,
    servers: BTreeMap<u64, NodeHandle>,
    /// Each has a receipt of its own.
    operators: [NodeHandle; 2],
    met: Met,
}

impl Site {
    fn new(servers: u64) -> Self {
        let (ledger, all) = (Ledger::default(), Vec::from_iter(1..=servers));
        let start = |id: &u64| {
            let config = small::config(*id, &all);
            (*id, ledger.join(*id, move || config.clone()))
        };
        Site {
            servers: all.iter().map(start).collect(),
            operators: [2, 3].map(small::client_machine),
            ledger,
            all,
            met: Met::new(),
        }
    }

    fn call(&self, operator: usize) -> JoinHandle<Result<Founded, Error>> {
        let client = small::client(&self.all, LONG, ELECTION_TIMEOUT);
        // A handle from before a restart spawns nothing.
        let machine = Handle::current().get_node(self.operators[operator].id());
        machine
            .unwrap()
            .spawn(async move { client.found("receipt").await })
    }

    fn restart(&self, machine: &NodeHandle) {
        NodeDisk::of(machine.id()).kill(pick(&[Crash::PowerCut, Crash::Process]));
        Handle::current().restart(machine.id());
    }

    fn wipe(&self, ids: &[u64]) {
        for id in ids {
            NodeDisk::of(self.servers[id].id()).wipe();
        }
        for id in ids {
            Handle::current().restart(self.servers[id].id());
        }
    }

    /// Waits until the operator has stored its receipt, and so is about to send.
    async fn until_receipt(&self, operator: usize) {
        let disk = NodeDisk::of(self.operators[operator].id());
        while !disk.durable_files().contains_key("receipt") {
            sleep(Duration::from_micros(100)).await;
        }
    }

    async fn status(&self, id: u64) -> Status {
        let mut client = small::client(&[id], LONG, ELECTION_TIMEOUT);
        loop {
            if let Ok(status) = client.status(NodeId(id)).await {
                return status;
            }
            sleep(ELECTION_TIMEOUT / 10).await;
        }
    }

    async fn serves(&self, timeout: Duration) -> bool {
        let mut client = small::client(&self.all, timeout, ELECTION_TIMEOUT);
        client.propose("write").await.is_ok()
    }

    /// Founds the cluster in spite of crashes, and returns its ID.
    async fn found(&mut self) -> u64 {
        sleep_ms(0..100).await;
        let mut calls = Vec::new();
        for operator in 0..draw(1..3) as usize {
            calls.push(self.call(operator));
            sleep_ms(0..20).await;
        }
        self.met
            .extend((calls.len() > 1).then_some("two calls at once"));
        for id in &self.all {
            if draw(0..3) == 0 {
                let disk = NodeDisk::of(self.servers[id].id());
                disk.crash_at_nth(pick(&CrashPoint::ALL), "*", draw(1..60));
            }
        }
        if pick(&[true, false]) {
            sleep_ms(0..150).await;
            self.restart(&self.operators[0]);
            self.met.push("an interrupted call");
        }
        sleep(2 * ELECTION_TIMEOUT).await;
        afterimage_madsim::stop_faults();
        for server in self.servers.values() {
            self.restart(server);
        }
        let mut ids = BTreeSet::new();
        for call in calls {
            if let Ok(Ok(founded)) = call.await {
                ids.insert(founded.cluster_id);
            }
        }
        let mut repeated = self.call(0).await.unwrap();
        if matches!(&repeated, Err(error) if error.to_string().contains("no intact receipt")) {
            NodeDisk::of(self.operators[0].id()).delete("receipt");
            Handle::current().restart(self.operators[0].id());
            repeated = self.call(0).await.unwrap();
        }
        match repeated {
            Ok(founded) => drop(ids.insert(founded.cluster_id)),
            // The other operator was quicker.
            Err(Error::Refused(why)) if why.contains("belongs to the cluster") => {}
            Err(error) => panic!("the repeated call fails: {error}"),
        }
        assert!(self.serves(LONG).await, "the founding is stuck");
        for id in &self.all {
            ids.extend(self.status(*id).await.cluster_id);
        }
        assert_eq!(ids.len(), 1, "the calls have founded {ids:x?}");
        ids.pop_first().unwrap()
    }

    /// A call has stored its receipt, and is held up until another has founded the cluster and a
    /// majority has lost its disks. The others are down or cut off.
    async fn delay_a_call(&mut self) {
        let late = self.call(1);
        self.until_receipt(1).await;
        Handle::current().pause(self.operators[1].id());
        self.call(0).await.unwrap().ok();
        assert!(self.serves(LONG).await, "the founding is stuck");
        let (lost, kept) = self.all.split_at(self.all.len() / 2 + 1);
        for id in kept {
            NetSim::current().clog_node(self.servers[id].id());
        }
        self.wipe(lost);
        sleep(ELECTION_TIMEOUT).await;
        Handle::current().resume(self.operators[1].id());
        late.await.unwrap().ok();
        let serves = self.serves(10 * ELECTION_TIMEOUT).await;
        assert!(!serves, "a delayed call has begun a second history");
        self.met.push("a delayed call");
    }

    /// One server has become a founder when its operator dies for good.
    async fn abandon_a_call(&mut self) {
        self.call(0);
        self.until_receipt(0).await;
        for id in &self.all[1..] {
            NetSim::current().clog_link(self.operators[0].id(), self.servers[id].id());
        }
        assert!(self.serves(LONG).await, "the founding is stuck");
        self.met.push("a call that reaches one server");
    }

    async fn repeat_after_a_loss(&mut self, cluster_id: u64) {
        sleep(2 * ELECTION_TIMEOUT).await;
        let mut ids = self.all.clone();
        ids.rotate_left(draw(0..self.all.len() as u64) as usize);
        let (lost, kept) = ids.split_at(draw(1..ids.len() as u64 + 1) as usize);
        let is_down = !kept.is_empty() && pick(&[true, false]);
        for id in kept.iter().filter(|_| is_down) {
            NodeDisk::of(self.servers[id].id()).kill(Crash::PowerCut);
        }
        self.wipe(lost);
        for operator in 0..2 {
            let disk = NodeDisk::of(self.operators[operator].id());
            if kept.is_empty() && !disk.files().contains_key("receipt") {
                continue;
            }
            let result = self.call(operator).await.unwrap();
            let is_harmless =
                |founded: &Founded| !founded.is_new && founded.cluster_id == cluster_id;
            assert!(
                result.as_ref().ok().is_none_or(is_harmless),
                "a repeated call has begun a second history: {result:?}"
            );
        }
        for id in kept.iter().filter(|_| is_down) {
            Handle::current().restart(self.servers[id].id());
        }
        let has_majority = kept.len() > lost.len();
        assert_eq!(self.serves(20 * ELECTION_TIMEOUT).await, has_majority);
        self.met.push(match (kept.is_empty(), is_down) {
            (true, _) => "all disks lost",
            (false, true) => "some disks lost, and the others down",
            (false, false) => "some disks lost",
        });
    }
}

async fn scenario() -> Met {
    let mut site = Site::new(pick(&[1, 3, 3, 3, 5]));
    match draw(0..5) {
        0 => site.delay_a_call().await,
        1 => site.abandon_a_call().await,
        _ => {
            let cluster_id = site.found().await;
            site.repeat_after_a_loss(cluster_id).await;
        }
    }
    assert!(site.ledger.get().stopped.is_empty());
    site.ledger.close();
    site.met
}

async fn run() -> Met {
    small::client_machine(1).spawn(scenario()).await.unwrap()
}

#[test]
fn campaign() {
    let required = [
        "two calls at once",
        "an interrupted call",
        "a delayed call",
        "a call that reaches one server",
        "all disks lost",
        "some disks lost",
        "some disks lost, and the others down",
    ];
    small::campaign(40, &required, run);
}

/// A sole founder has no peer that could repair it.
#[test]
fn a_founding_outlasts_a_crash_at_each_operation_of_its_server() {
    async fn scenario() {
        let site = Site::new(1);
        let disk = NodeDisk::of(site.servers[&1].id());
        for nth in 1..60 {
            let receipt = format!("receipt-{nth}");
            let client = small::client(&[1], 3 * ELECTION_TIMEOUT, ELECTION_TIMEOUT);
            site.status(1).await;
            disk.crash_at_nth(pick(&CrashPoint::ALL), "*", nth);
            client.found(receipt.clone()).await.ok();
            afterimage_madsim::stop_faults();
            site.restart(&site.servers[&1]);
            client.found(receipt.clone()).await.unwrap();
            assert!(site.serves(LONG).await, "stuck after operation {nth}");
            site.wipe(&[1]);
        }
        site.ledger.close();
    }
    let test = crate::seeds(0..3).allow_unfired_faults();
    test.run(|| async { small::client_machine(1).spawn(scenario()).await.unwrap() });
}

#[test]
fn seeded_bugs_are_detected() {
    let bug = Rule::FoundingsNameTheirDirectories;
    small::detect(bug, 0, "a delayed call has begun", run);
    let bug = Rule::FoundingsHeedTheirReceipt;
    small::detect(bug, 0, "a repeated call has begun", run);
}
