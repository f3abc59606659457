//! State machines and reads that hang, panic or diverge. Each script must fail without its rules.

use std::sync::Arc;

use afterimage_madsim::{Crash, Error, NodeDisk, Test};
use afterimage_server::engine::rule::Rule;
use afterimage_server::simulation::parts::{
    Ailment, ELECTION_TIMEOUT, MachineFault, POISON, Resources, SLOW_CALL, Slow, World, address,
    diverge, explore_comparisons, now, service,
};
use afterimage_server::{Client, ClientConfig, Freshness, NodeId, SharedClient};
use madsim::runtime::Handle;
use madsim::time::{sleep, timeout};

use crate::kv;

pub const LEADER: NodeId = NodeId(1);

/// Each rule comes with a part of the failure's message.
pub fn check<F>(seeds: u64, rules: &[(Rule, &str)], script: fn(Arc<World>, Client) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    check_with(None, seeds, rules, script);
}

fn check_with<F>(
    slow: Option<Slow>,
    seeds: u64,
    rules: &[(Rule, &str)],
    script: fn(Arc<World>, Client) -> F,
) where
    F: Future<Output = ()> + Send + 'static,
{
    let run = |broken: Option<Rule>| {
        let test = Test::new()
            .seeds(seeds)
            .allow_unfired_faults()
            .shrink_runs(0);
        test.try_run(|| async move {
            let _bug = broken.map(Rule::broken);
            let resources = Resources {
                compares: true,
                slow,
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

pub async fn fill(client: &mut Client, count: u64) {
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
        &[(Rule::StuckServersHandOver, "no write")],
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
        &[(Rule::StuckServersClaimNoLeadership, "claims")],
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
        (Rule::ReadsRunOutsideTheNode, "under the core's lock"),
        (Rule::StuckServersHandOver, "stays behind"),
    ];
    check(3, &rules, |world, mut client| async move {
        let behind = NodeId(3);
        NodeDisk::of(world.machine(behind)).kill(Crash::PowerCut);
        fill(&mut client, 90).await;
        world.calm_down();
        sleep(ELECTION_TIMEOUT).await;
        NodeDisk::of(world.machine(LEADER)).hang_reads();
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

/// No write waits, so the engine sees no stalled disk. Only the seeds with a small cache read it.
#[test]
fn a_leader_whose_machine_waits_for_a_hung_read_hands_over() {
    let rules = [(Rule::StuckServersHandOver, "no read")];
    check(6, &rules, |world, mut client| async move {
        let base = client.status(LEADER).await.unwrap().commit_index.0;
        let stall = MachineFault::Stalls(3 * ELECTION_TIMEOUT / 2);
        world.monitor.state().health.member(LEADER).machine_fault = Some(stall);
        for number in 0..3 {
            let mut writer = world.patient_client();
            let command = format!("work 0 {number} {}", "#".repeat(2000));
            madsim::task::spawn(async move { writer.propose(command).await });
            sleep(ELECTION_TIMEOUT / 10).await;
        }
        while client.status(NodeId(2)).await.unwrap().applied_index.0 < base + 3 {
            sleep(ELECTION_TIMEOUT / 20).await;
        }
        NodeDisk::of(world.machine(LEADER)).hang_reads();
        let read = timeout(8 * ELECTION_TIMEOUT, client.read("any")).await;
        assert!(matches!(read, Ok(Ok(_))), "no read: {read:?}");
    });
}

#[test]
fn a_query_that_panics_stops_no_server() {
    check(
        1,
        &[(Rule::QueriesFailAlone, "stops over a panic")],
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
        (Rule::SlowQueriesRunOnce, "runs again"),
        (Rule::StuckServersHandOver, "holds up"),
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
            // The stale read may go to the successor. Within five machine timeouts that would make
            // the handover look futile, and defer the next one.
            sleep(10 * ELECTION_TIMEOUT).await;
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
        (Rule::OutvotedServersDoNotServe, "serves a state"),
        (Rule::OutvotedSnapshotsAreSetAside, "stay different"),
        (Rule::BackupsAreCompared, "a backup has a wrong"),
    ];
    check(4, &rules, |world, mut client| async move {
        fill(&mut client, 30).await;
        for _ in 0..3 {
            diverge(&world, LEADER, /* spreads */ false).await;
        }
    });
}

#[test]
fn a_leader_whose_machine_limps_shows_its_lag_and_hands_over() {
    check(
        2,
        &[(Rule::LaggingLeadersHandOver, "still leads")],
        |world, mut client| async move {
            world
                .monitor
                .state()
                .health
                .afflict(LEADER, Ailment::MachineSlow);
            for number in 0..8 {
                let mut writer = world.patient_client();
                madsim::task::spawn(
                    async move { writer.propose(format!("work 0 {number} ")).await },
                );
            }
            sleep(5 * ELECTION_TIMEOUT).await;
            let status = client.status(LEADER).await.unwrap();
            assert!(
                status.stuck.is_none() && status.apply_lag.is_some(),
                "{status:?}"
            );
            assert!(status.leader != Some(LEADER), "it still leads");
        },
    );
}

/// Returns when the member has the leader's log, and is still restoring its snapshot.
async fn restart_slowly(world: &World, client: &mut Client, id: NodeId) {
    sleep(3 * ELECTION_TIMEOUT).await;
    world.calm_down();
    client.snapshot(id).await.unwrap();
    NodeDisk::of(world.machine(id)).kill(Crash::Process);
    Handle::current().restart(world.machine(id));
    sleep(ELECTION_TIMEOUT).await;
}

#[test]
fn a_transfer_waits_for_a_restore() {
    let rules = [(Rule::SuccessorsHaveApplied, "hands over to node 3")];
    check_with(
        Some(Slow::Restore),
        2,
        &rules,
        |world, mut client| async move {
            restart_slowly(&world, &mut client, NodeId(3)).await;
            client.transfer_leadership(NodeId(3)).await.unwrap();
        },
    );
}

#[test]
fn a_leader_that_is_removed_or_stalled_passes_over_a_member_that_restores() {
    let rules = [(Rule::SuccessorsHaveApplied, "hands over to")];
    check_with(
        Some(Slow::Restore),
        4,
        &rules,
        |world, mut client| async move {
            restart_slowly(&world, &mut client, NodeId(3)).await;
            let before = world.monitor.state().leaders.len();
            if Handle::current().seed().is_multiple_of(2) {
                client.remove(LEADER).await.unwrap();
            } else {
                NodeDisk::of(world.machine(LEADER)).hang();
            }
            client.propose("work 0 a ").await.unwrap();
            let next = world.monitor.state().leaders.values().nth(before).copied();
            assert_eq!(
                next,
                Some(NodeId(2)),
                "the leader hands over to a member that can't serve"
            );
        },
    );
}

#[test]
fn one_flipped_bit_outvotes_no_right_state() {
    println!("{} states", explore_comparisons().unwrap());
    let _bug = Rule::CopiesHaveNoVote.broken();
    explore_comparisons().unwrap_err();
}

#[test]
fn snapshots_take_no_flaw_to_all_members() {
    let rules = [
        (Rule::CopiesHaveNoVote, "has reached all"),
        (Rule::DisputesStopSnapshots, "has reached all"),
    ];
    check(8, &rules, |world, _| async move {
        diverge(&world, LEADER, /* spreads */ true).await;
    });
}
