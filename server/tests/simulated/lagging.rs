//! Followers whose state machines are slower than the leader's. However long that has lasted, one of
//! them must soon serve in the leader's place, and a single one must slow nobody down.

use std::time::Duration;

use afterimage_server::NodeId;
use afterimage_server::engine::rule::Rule;
use afterimage_server::simulation::parts::now;
use madsim::net::NetSim;
use madsim::runtime::Handle;
use madsim::time::sleep;

use crate::overload::{Cluster, Kind, LONG, Limping, SERVERS, load_at, run};
use crate::small::{self, ELECTION_TIMEOUT, Met};

const COMMAND: Duration = Duration::from_millis(4);
const QUERY: Duration = Duration::from_millis(60);
const LOAD_TIME: Duration = ELECTION_TIMEOUT.saturating_mul(20);
/// An election, perhaps a handover, and the successor's backlog.
const SUCCESSION_TIME: Duration = ELECTION_TIMEOUT.saturating_mul(8);

#[derive(Debug, Clone, Copy)]
enum Burden {
    StaleReadsAt(&'static [u64]),
    SlowFollowers,
    /// Server 2 is so far behind that it takes no more entries than it applies.
    FullBacklog,
}

#[derive(Debug, Clone, Copy)]
enum Succession {
    Failover,
    Transfer,
}

/// With the share of its time that server 1 must still spend on commands while it leads.
const CASES: [(Burden, Succession, f64); 5] = [
    (Burden::StaleReadsAt(&[2, 3]), Succession::Failover, 0.4),
    (Burden::StaleReadsAt(&[2, 3]), Succession::Transfer, 0.4),
    (Burden::StaleReadsAt(&[2]), Succession::Failover, 0.9),
    (Burden::SlowFollowers, Succession::Failover, 0.08),
    (Burden::FullBacklog, Succession::Failover, 0.9),
];

async fn replace_the_leader(cluster: Cluster) -> Met {
    let case = CASES[Handle::current().seed() as usize % CASES.len()];
    let (burden, succession, share_min) = case;
    cluster.get().backlog_max = matches!(burden, Burden::FullBacklog).then_some(50);
    cluster.start().await;
    match burden {
        Burden::StaleReadsAt(followers) => {
            for follower in followers {
                load_at(&[*follower], Kind::StaleRead, 2, QUERY);
            }
        }
        Burden::SlowFollowers => cluster.get().limping = Limping::AllBut(1),
        Burden::FullBacklog => load_at(&[2], Kind::StaleRead, 2, QUERY),
    }
    load_at(&SERVERS, Kind::Command, 16, COMMAND);
    sleep(LOAD_TIME).await;
    let share = cluster.spent(1, Kind::Command).div_duration_f64(LOAD_TIME);
    assert!(share >= share_min, "the writes get {share:.2}: {case:?}");

    let began = now();
    match succession {
        Succession::Failover => NetSim::current().clog_node(cluster.get().machines[&1]),
        Succession::Transfer => {
            let mut operator = small::client(&SERVERS, SUCCESSION_TIME, LONG);
            let transferred = operator.transfer_leadership(NodeId(2)).await;
            transferred.unwrap_or_else(|error| panic!("no successor serves: {error}"));
        }
    }
    let mut writer = small::client(&SERVERS[1..], 3 * LONG, ELECTION_TIMEOUT);
    let mut write = async || {
        let answer = writer.propose(Kind::Command.body(COMMAND)).await;
        answer.unwrap_or_else(|error| panic!("no successor serves: {error}"));
    };
    write().await;
    let took = now() - began;
    println!("{case:?}: the writes got {share:.2}, and a successor served after {took:?}");
    assert!(
        took < SUCCESSION_TIME,
        "no successor serves for {took:?}: {case:?}"
    );
    // A follower that is far behind may now belong to the majority.
    for _ in 0..3 {
        let began = now();
        write().await;
        let took = now() - began;
        assert!(took < SUCCESSION_TIME, "a write takes {took:?}: {case:?}");
    }
    Met::new()
}

#[test]
fn a_successor_serves_soon_however_long_the_followers_were_slow() {
    small::campaign(CASES.len() as u64, &[], || run(replace_the_leader));
}

#[test]
fn seeded_bugs_are_detected() {
    for (bug, seed) in [
        (Rule::ProposalsFollowAMajority, 0),
        (Rule::NeededFollowersTakeTheLog, 4),
    ] {
        small::detect(bug, seed, "no successor serves", || run(replace_the_leader));
    }
}
