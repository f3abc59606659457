//! What an operator sees of a fault: the alerts of the manual fire and clear, and the admin command
//! names the member.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use afterimage_madsim::NodeDisk;
use afterimage_server::{Admin, Error};
use clap::{Args, FromArgMatches};
use madsim::net::NetSim;
use madsim::time::{sleep, timeout};
use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};
use serde_json::Value;

use crate::small::{self, ELECTION_TIMEOUT, Ledger, Met, address, pick};

const IDS: [u64; 3] = [1, 2, 3];

/// The exporters read the processor's clock, which madsim does not simulate.
#[derive(Clone, Default)]
struct Gauges(Arc<Mutex<BTreeMap<Key, Arc<AtomicU64>>>>);

impl Recorder for Gauges {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn register_counter(&self, _: &Key, _: &Metadata<'_>) -> Counter {
        Counter::noop()
    }
    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::from_arc(
            self.0
                .lock()
                .unwrap()
                .entry(key.clone())
                .or_default()
                .clone(),
        )
    }
    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}

impl Gauges {
    /// Each alert that fires, with the member that it is about.
    fn alerts(&self) -> BTreeSet<(&'static str, u64)> {
        let gauges = self.0.lock().unwrap();
        let alert = |(key, bits): (&Key, &Arc<AtomicU64>)| {
            let value = f64::from_bits(bits.load(Relaxed));
            let name = match key.name() {
                "afterimage_has_leader" if value == 0.0 => "no leader",
                "afterimage_member_last_contact_seconds" if value > 1.0 => "no contact",
                "afterimage_member_lag" if value > 0.0 => "lag",
                "afterimage_is_disk_stalled" if value == 1.0 => "disk",
                _ => return None,
            };
            Some((name, key.labels().last()?.value().parse().unwrap()))
        };
        gauges.iter().filter_map(alert).collect()
    }
}

async fn admin(via: u64, command: &str) -> Result<String, Error> {
    let line = format!("admin --cluster sim --servers {} {command}", address(via));
    let parsed =
        Admin::augment_args(clap::Command::new("admin")).try_get_matches_from(line.split(' '));
    let (admin, mut out) = (
        Admin::from_arg_matches(&parsed.unwrap()).unwrap(),
        Vec::new(),
    );
    admin.run(None, &mut out).await?;
    Ok(String::from_utf8(out).unwrap())
}

/// The members for which `status` lists a problem.
async fn troubled(via: u64) -> Vec<u64> {
    let status: Value = serde_json::from_str(&admin(via, "status --json").await.unwrap()).unwrap();
    let members = status["members"].as_array().unwrap().iter();
    let troubled = members.filter(|member| member["problems"][0].is_string());
    troubled
        .map(|member| member["id"].as_u64().unwrap())
        .collect()
}

async fn scenario(gauges: Gauges) -> Met {
    let ledger = Ledger::default();
    let machines = IDS.map(|id| ledger.start(id, move || small::config(id, &IDS)).id());
    let mut client = small::client(&IDS, 50 * ELECTION_TIMEOUT, 2 * ELECTION_TIMEOUT);
    let (leader, victim, hangs) = (pick(&IDS), pick(&IDS), pick(&[true, false]));
    let (via, machine) = (victim % 3 + 1, machines[victim as usize - 1]);
    client.propose("before").await.unwrap();
    admin(via, &format!("transfer {leader}")).await.unwrap();
    sleep(ELECTION_TIMEOUT).await;

    let expected: &[_] = if hangs {
        NodeDisk::of(machine).hang();
        &["disk", "lag"]
    } else {
        NetSim::current().clog_node(machine);
        &["no leader", "no contact", "lag"]
    };
    client.propose("meanwhile").await.unwrap();
    sleep(10 * ELECTION_TIMEOUT).await;
    let alerts = gauges.alerts();
    let are_raised = expected
        .iter()
        .all(|name| alerts.contains(&(*name, victim)));
    assert!(
        are_raised && alerts.iter().all(|(_, id)| *id == victim),
        "node {victim}: {alerts:?}"
    );
    assert_eq!(troubled(via).await, [victim]);

    let transfer = format!("transfer {victim} --timeout 1s");
    let transfer = madsim::task::spawn(async move { admin(via, &transfer).await });
    while !transfer.is_finished() {
        let written = timeout(ELECTION_TIMEOUT / 2, client.propose("during")).await;
        written
            .expect("a hopeless transfer holds up the writes")
            .unwrap();
    }
    transfer.await.unwrap().unwrap_err();

    NodeDisk::of(machine).thaw();
    NetSim::current().unclog_node(machine);
    sleep(10 * ELECTION_TIMEOUT).await;
    assert_eq!((gauges.alerts(), troubled(via).await), Default::default());
    ledger.close();
    vec![CASES[2 * usize::from(hangs) + usize::from(leader == victim)]]
}

const CASES: [&str; 4] = [
    "a follower is cut off",
    "the leader is cut off",
    "a follower's disk hangs",
    "the leader's disk hangs",
];

#[test]
fn campaign() {
    small::campaign(16, &CASES, || async {
        let gauges = Gauges::default();
        let _recording = metrics::set_default_local_recorder(&gauges);
        small::client_machine(1)
            .spawn(scenario(gauges.clone()))
            .await
            .unwrap()
    });
}
