//! Host names with several addresses, lookups that fail, and members whose addresses change.

use std::time::Duration;

use afterimage_madsim::{Crash, NodeDisk};
use afterimage_server::engine::rule::Rule;
use afterimage_server::simulation::parts::set_name;
use afterimage_server::{Client, ClientConfig, Freshness, NodeId};
use madsim::net::NetSim;
use madsim::runtime::Handle;
use madsim::time::sleep;

use crate::small::{self, ELECTION_TIMEOUT, Ledger, Met, address, pick};

const SERVERS: [u64; 3] = [1, 2, 3];
const LONG: Duration = Duration::from_secs(5);

fn point(name: &str, hosts: &[u64]) {
    let addresses = hosts.iter().map(|host| address(*host).parse().unwrap());
    set_name(name, Ok(addresses.collect()));
}

async fn write(servers: &[u64]) {
    let mut client = small::client(servers, LONG, 2 * ELECTION_TIMEOUT);
    client.propose("a").await.unwrap();
}

/// One name has the addresses of all members, and one of those hangs or is cut off from its peers.
async fn share_a_name(ledger: Ledger) -> Met {
    let machines = SERVERS.map(|id| ledger.start(id, move || small::config(id, &SERVERS)).id());
    point("all:7000", &SERVERS);
    write(&SERVERS).await;
    let victim = pick(&[machines[0], machines[0], machines[2]]);
    let met = pick(&["a member that hangs", "a member that is cut off"]);
    if met == "a member that hangs" {
        Handle::current().pause(victim);
    } else {
        for peer in machines {
            NetSim::current().clog_link(peer, victim);
            NetSim::current().clog_link(victim, peer);
        }
    }
    sleep(6 * ELECTION_TIMEOUT).await;
    let mut config = ClientConfig::through("sim", ["all:7000"]);
    config.timeout = 5 * ELECTION_TIMEOUT;
    let written = Client::new(config).unwrap().propose("b").await;
    written.expect("a client stays with one address");
    vec![met]
}

/// The members know each other by name. One restarts, and all lookups of its name fail.
async fn lose_the_resolver(ledger: Ledger) -> Met {
    let name = |id| format!("node-{id}:7000");
    let machines = SERVERS.map(|id| {
        point(&name(id), &[id]);
        let config = move || {
            let mut config = small::config(id, &SERVERS);
            config.members = SERVERS.map(|id| (NodeId(id), name(id))).into();
            config.listen = Some(address(id));
            config
        };
        ledger.start(id, config).id()
    });
    write(&SERVERS).await;
    sleep(2 * ELECTION_TIMEOUT).await;
    set_name(&name(3), Err("no server".to_owned()));
    for machine in [machines[1], machines[2]] {
        NodeDisk::of(machine).kill(Crash::Process);
    }
    Handle::current().restart(machines[2]);
    let written = small::client(&[1, 3], LONG, LONG).propose("b").await;
    written.expect("a failed lookup parts two members");
    vec!["a lookup that fails"]
}

/// Member 4 is added at a wrong address. That is corrected while member 3 is down, and 4 then leads.
async fn correct_an_address(ledger: Ledger) -> Met {
    let machines = SERVERS.map(|id| ledger.start(id, move || small::config(id, &SERVERS)).id());
    ledger.join(4, || small::config(4, &[1, 2, 3, 4]));
    let (mut operator, added) = (small::client(&SERVERS, LONG, ELECTION_TIMEOUT), NodeId(4));
    operator.add_learner(added, address(9)).await.unwrap();
    sleep(2 * ELECTION_TIMEOUT).await;
    NodeDisk::of(machines[2]).kill(Crash::PowerCut);
    operator.remove(added).await.unwrap();
    operator.add_learner(added, address(4)).await.unwrap();
    operator.promote(added).await.unwrap();
    operator.transfer_leadership(added).await.unwrap();
    write(&[4]).await;
    Handle::current().restart(machines[2]);
    let mut reader = small::client(&[3], LONG, LONG);
    let read = reader.read_any("", Freshness::Linearizable).await;
    read.expect("a member stays with one address");
    vec!["a corrected address"]
}

async fn run<F: Future<Output = Met> + Send + 'static>(episode: fn(Ledger) -> F) -> Met {
    let ledger = Ledger::default();
    let met = small::client_machine(1).spawn(episode(ledger.clone()));
    let met = met.await.unwrap();
    ledger.close();
    met
}

#[test]
fn a_client_tries_each_address_of_a_name() {
    let required = ["a member that hangs", "a member that is cut off"];
    small::campaign(6, &required, || run(share_a_name));
    let bug = Rule::AddressesAreTriedInTurn;
    small::detect(bug, 4, "stays with one address", || run(share_a_name));
}

#[test]
fn members_outlast_their_resolver() {
    small::campaign(2, &[], || run(lose_the_resolver));
    let bug = Rule::FailedLookupsKeepTheAnswer;
    small::detect(bug, 0, "parts two members", || run(lose_the_resolver));
}

#[test]
fn a_member_that_has_missed_a_correction_catches_up() {
    small::campaign(2, &[], || run(correct_an_address));
    let bug = Rule::AddressesAreTriedInTurn;
    small::detect(bug, 4, "stays with one address", || run(correct_an_address));
}
