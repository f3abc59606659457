//! A handover, a removal and a save that something else interrupts.

use std::time::Duration;

use afterimage_madsim::{Crash, DiskConfig, NodeDisk};
use afterimage_server::NodeId;
use afterimage_server::engine::rule::Rule;
use afterimage_server::simulation::parts::{ELECTION_TIMEOUT, diverge};
use madsim::runtime::Handle;
use madsim::time::sleep;

use crate::machine_faults::{LEADER, check, fill};

/// The successor was chosen for a state that it has to load again.
#[test]
fn a_handover_ends_if_its_successor_restarts() {
    check(3, &[], |world, mut client| async move {
        let (successor, machine) = (NodeId(2), world.machine(NodeId(2)));
        // The handover waits, because the successor lacks an entry.
        NodeDisk::of(machine).kill(Crash::Process);
        client.propose("work 0 missed ").await.unwrap();
        let term = client.status(LEADER).await.unwrap().term;
        let leader = world.handles.lock().unwrap()[&LEADER].clone();
        let restart = async {
            sleep(ELECTION_TIMEOUT / 20).await;
            Handle::current().restart(machine);
        };
        let (transferred, ()) =
            tokio::join!(biased; leader.transfer_leadership(successor), restart);
        assert!(transferred.is_err(), "the restarted successor leads");
        sleep(2 * ELECTION_TIMEOUT).await;
        let status = client.status(successor).await.unwrap();
        assert_eq!((status.leader, status.term), (Some(LEADER), term));
    });
}

/// The leader has given the member up and has purged its log, so only the member's pre-votes bring the news.
#[test]
fn a_founder_that_has_just_begun_learns_of_its_removal() {
    let rules = [(Rule::RemovedMembersAreTold, "removal")];
    check(2, &rules, |world, mut client| async move {
        let (removed, machine) = (NodeId(3), world.machine(NodeId(3)));
        while client.status(removed).await.unwrap().applied_index.0 == 0 {}
        NodeDisk::of(machine).kill(Crash::Process);
        client.remove(removed).await.unwrap();
        fill(&mut client, 90).await;
        sleep(20 * ELECTION_TIMEOUT).await;
        Handle::current().restart(machine);
        sleep(10 * ELECTION_TIMEOUT).await;
        let handle = world.handles.lock().unwrap()[&removed].clone();
        let status = handle.status().await.unwrap();
        assert!(status.is_removed, "it has missed its removal: {status:?}");
    });
}

/// A save that is dropped between its rename and the sync of the directory poisons the store.
#[test]
fn a_save_that_is_cut_short_stops_no_rebuild() {
    check(8, &[], |world, mut client| async move {
        let sync = Duration::from_millis(20);
        let slow = DiskConfig::new().sync_latency(sync..=sync);
        NodeDisk::of(world.machine(LEADER)).configure(slow);
        let saves = madsim::task::spawn(async move {
            for number in 0..u32::MAX {
                // Both may fail while the member rebuilds its state.
                drop(client.propose(format!("work 0 save{number} ")).await);
                drop(client.snapshot(LEADER).await);
                sleep(Duration::from_millis(1)).await;
            }
        });
        diverge(&world, LEADER, /* spreads */ false).await;
        saves.abort();
    });
}
