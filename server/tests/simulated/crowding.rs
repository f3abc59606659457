//! A member is frozen, or idle clients take every slot. New clients and the operator must not
//! notice.

use std::time::Duration;

use afterimage_server::engine::rule::Rule;
use afterimage_server::{NodeId, Role};
use madsim::runtime::Handle;
use madsim::time::{sleep, timeout};

use crate::small::{self, ELECTION_TIMEOUT, Ledger, Met, draw, pick};

const SERVERS: [u64; 3] = [1, 2, 3];
const LONG: Duration = Duration::from_secs(10);

async fn write_past_a_frozen_member(frozen: madsim::task::NodeId) {
    Handle::current().pause(frozen);
    let calls = async {
        // The first may have to wait for an election.
        for limit in [20 * ELECTION_TIMEOUT, 2 * ELECTION_TIMEOUT] {
            let mut client = small::client(&SERVERS, LONG, LONG);
            let result = timeout(limit, client.propose("a")).await;
            result
                .expect("a new client waits for the frozen member")
                .unwrap();
        }
    };
    small::client_machine(1).spawn(calls).await.unwrap();
}

async fn operate_in_a_crowd(slots: u64) {
    let mut operator = small::client(&SERVERS, LONG, ELECTION_TIMEOUT);
    let mut crowd = Vec::new();
    for id in SERVERS {
        let result = operator.transfer_leadership(NodeId(id)).await;
        result.expect("the operator is locked out");
        let status = operator.status(NodeId(id)).await;
        assert_eq!(
            status.expect("the operator is locked out").role,
            Role::Leader
        );
        for _ in 0..slots {
            let mut client = small::client(&[id], LONG, ELECTION_TIMEOUT);
            client.read("").await.unwrap();
            crowd.push(client);
        }
    }
    let result = operator.transfer_leadership(NodeId(pick(&SERVERS))).await;
    result.expect("the operator is locked out");
}

async fn run() -> Met {
    let (ledger, slots) = (Ledger::default(), draw(2..5));
    let servers = SERVERS.map(|id| {
        let mut config = small::config(id, &SERVERS);
        config.clients_max = slots as usize;
        ledger.start(id, move || config.clone())
    });
    sleep(5 * ELECTION_TIMEOUT).await;
    let met = if pick(&[true, false]) {
        write_past_a_frozen_member(pick(&servers).id()).await;
        "a frozen member"
    } else {
        let operator = small::client_machine(1);
        operator.spawn(operate_in_a_crowd(slots)).await.unwrap();
        "a crowd"
    };
    ledger.close();
    vec![met]
}

#[test]
fn campaign() {
    small::campaign(12, &["a frozen member", "a crowd"], run);
}

#[test]
fn seeded_bugs_are_detected() {
    small::detect(Rule::OperatorsNeedNoSlot, 3, "locked out", run);
    small::detect(Rule::ClientsDialPastASilentServer, 11, "frozen member", run);
}
