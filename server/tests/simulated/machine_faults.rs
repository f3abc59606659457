//! State machines and reads that hang, panic or diverge. Each script must fail without its rules.

use std::sync::Arc;

use afterimage_madsim::__private::hang_reads;
use afterimage_madsim::{Crash, Error, NodeDisk, Test};
use afterimage_server::engine::__private::LaterRule;
use afterimage_server::simulation::__private::{
    ELECTION_TIMEOUT, MachineFault, POISON, Resources, SLOW_CALL, World, address, diverge, now,
    service,
};
use afterimage_server::{Client, ClientConfig, Freshness, NodeId, SharedClient};
use madsim::runtime::Handle;
use madsim::time::{sleep, timeout};

use crate::kv;

const LEADER: NodeId = NodeId(1);

/// Each rule comes with a part of the failure's message.
fn check<F>(seeds: u64, rules: &[(LaterRule, &str)], script: fn(Arc<World>, Client) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    let run = |broken: Option<LaterRule>| {
        let test = Test::new()
            .seeds(seeds)
            .allow_unfired_faults()
            .shrink_runs(0);
        test.try_run(|| async move {
            let _bug = broken.map(LaterRule::broken);
            let resources = Resources {
                compares: true,
                ..Resources::default()
            };
            let world = World::start_with(service(&kv::simulation()), 3, resources);
            // The scripts do not record their faults, so any leader may be deposed.
            world.monitor.state().health.operated_at = Some(1000 * ELECTION_TIMEOUT);
            let task = world.add_client_machine().spawn(async move {
                let mut client = world.patient_client();
                client.transfer_leadership(LEADER).await.unwrap();
                client.propose("work 0 first ").await.unwrap();
                script(world.clone(), client).await;
            });
            task.await.unwrap();
        })
    };
    run(None).unwrap_or_else(|error| panic!("{error}"));
    for (rule, symptom) in rules {
        match run(Some(*rule)) {
            Err(Error::Failed(it)) => {
                assert!(it.message.contains(symptom), "{rule:?}: {}", it.message);
            }
            _ => panic!("a broken {rule:?} is not detected"),
        }
    }
}

async fn fill(client: &mut Client, count: u64) {
    for number in 0..count {
        client
            .propose(format!("work 0 {number} {}", "#".repeat(500)))
            .await
            .unwrap();
    }
}

fn hang(world: &World, id: NodeId) {
    world.monitor.state().health.member(id).machine_fault = Some(MachineFault::HangsForGood);
}

#[test]
fn a_leader_whose_machine_hangs_hands_over() {
    check(
        3,
        &[(LaterRule::StuckServersHandOver, "no write")],
        |world, mut client| async move {
            hang(&world, LEADER);
            let write = timeout(5 * ELECTION_TIMEOUT, client.propose("work 0 a ")).await;
            assert!(matches!(write, Ok(Ok(_))), "no write");
            assert!(client.status(LEADER).await.unwrap().stuck.is_some());
        },
    );
}

#[test]
fn a_leader_stays_but_claims_nothing_if_all_machines_hang() {
    check(
        1,
        &[(LaterRule::StuckServersClaimNoLeadership, "claims")],
        |world, mut client| async move {
            for id in world.ids() {
                hang(&world, id);
            }
            client.propose("work 0 a ").await.unwrap_err();
            assert_eq!(client.status(LEADER).await.unwrap().leader, Some(LEADER));
            let seen = *world.handles.lock().unwrap()[&LEADER].leadership().borrow();
            assert!(!seen.is_leader, "it claims {seen:?}");
        },
    );
}

#[test]
fn a_leader_whose_reads_hang_reports_gives_way_and_saves_snapshots() {
    let rules = [
        (LaterRule::ReadsRunOutsideTheNode, "under the core's lock"),
        (LaterRule::StuckServersHandOver, "stays behind"),
    ];
    check(3, &rules, |world, mut client| async move {
        let behind = NodeId(3);
        NodeDisk::of(world.machine(behind)).kill(Crash::PowerCut);
        fill(&mut client, 90).await;
        world.calm_down();
        sleep(ELECTION_TIMEOUT).await;
        hang_reads(&NodeDisk::of(world.machine(LEADER)));
        Handle::current().restart(world.machine(behind));
        // Until the scrub hangs too.
        sleep(15 * ELECTION_TIMEOUT).await;
        let status = client.status(LEADER).await.unwrap();
        assert!(
            client.status(behind).await.unwrap().applied_index.0 > 90,
            "it stays behind"
        );
        assert!(status.stuck.unwrap().contains("a read of the log"));
        assert!(client.snapshot(LEADER).await.unwrap() >= status.applied_index);
    });
}

#[test]
fn a_query_that_panics_stops_no_server() {
    check(
        1,
        &[(LaterRule::QueriesFailAlone, "stops over a panic")],
        |_, mut client| async move {
            assert!(matches!(
                client.read(POISON).await,
                Err(afterimage_server::Error::Refused(_))
            ));
        },
    );
}

#[test]
fn a_slow_query_runs_once_and_holds_up_writes_only_until_the_handover() {
    let rules = [
        (LaterRule::SlowQueriesRunOnce, "runs again"),
        (LaterRule::StuckServersHandOver, "holds up"),
    ];
    check(2, &rules, |world, mut writer| async move {
        let direct = world.client_config(3, 4 * SLOW_CALL, ELECTION_TIMEOUT);
        let mut forwarded = ClientConfig::through("sim", [address(NodeId(2))]);
        forwarded.attempt_timeout = ELECTION_TIMEOUT;
        let shared = SharedClient::new(direct.clone()).unwrap();
        let own = [direct, forwarded].map(|config| Client::new(config).unwrap());
        for (number, mut reader) in (0..).zip(own.into_iter().chain([shared.session()])) {
            writer.transfer_leadership(LEADER).await.unwrap();
            let write = async {
                while world.monitor.state().slow_queries == 2 * number {
                    sleep(ELECTION_TIMEOUT / 20).await;
                }
                let began = now();
                (
                    writer.propose(format!("work 0 {number} ")).await,
                    now() - began,
                )
            };
            let (read, (written, took)) = tokio::join!(biased; reader.read("slow"), write);
            let stale = reader.read_any("slow", Freshness::Stale).await;
            assert_eq!(
                world.monitor.state().slow_queries,
                2 * number + 2,
                "it runs again"
            );
            read.and(stale).and(written).unwrap();
            assert!(
                took < SLOW_CALL - ELECTION_TIMEOUT / 2,
                "it holds up a write for {took:?}"
            );
        }
    });
}

#[test]
fn a_flawed_member_stops_serving_and_rebuilds() {
    let rules = [
        (LaterRule::OutvotedServersDoNotServe, "serves a state"),
        (LaterRule::OutvotedSnapshotsAreSetAside, "stay different"),
        (LaterRule::BackupsAreCompared, "a backup has a wrong"),
    ];
    check(4, &rules, |world, mut client| async move {
        fill(&mut client, 30).await;
        for _ in 0..3 {
            diverge(&world, LEADER).await;
        }
    });
}
