//! Clusters whose log would fill their disks, or has filled them.

use afterimage_engine::{Index, NodeId};

use super::small_disks::{COMMAND_BYTES, Cluster, ELECTION_TICKS, KIB, NODES, SNAPSHOT_BYTES};

const DISKS: [u64; 3] = [1200; 3];

/// Logs without a snapshot have filled their disks, and take no further entry after a restart.
fn filled(disk_kib: [u64; 3]) -> Cluster {
    let mut cluster = Cluster::new(disk_kib, 4);
    for seed in 0..100 {
        // An open may free a little, such as the unused end of a segment that it replaces.
        let has_grown = cluster.fill_logs();
        cluster.cut_power(seed);
        if !has_grown {
            return cluster;
        }
    }
    panic!("the logs never get stuck");
}

#[test]
fn a_log_that_would_fill_its_disk_never_waits_for_space() {
    for disk_kib in [300, 1200] {
        let mut cluster = Cluster::new([disk_kib; 3], 4);
        cluster.start(&NODES);
        cluster.write_kib(3 * disk_kib);
        assert_eq!(cluster.stalls, 0);
        assert!(cluster.snapshots() <= 3 * 12, "{}", cluster.snapshots());
    }
}

#[test]
fn on_a_large_disk_snapshots_and_the_trail_follow_bytes() {
    let mut cluster = Cluster::new([1 << 20; 3], 4);
    cluster.start(&NODES);
    cluster.write_kib(3 * SNAPSHOT_BYTES / KIB + 512);
    assert_eq!(cluster.snapshots(), 3 * 3);
    let status = cluster.nodes[&NodeId(1)].store().status();
    let trail_bytes = (status.snapshot_index - status.first_index) * COMMAND_BYTES;
    let expected = SNAPSHOT_BYTES * 3 / 4..SNAPSHOT_BYTES * 9 / 8;
    assert!(expected.contains(&trail_bytes), "{trail_bytes}");
}

#[test]
fn any_majority_of_a_full_cluster_recovers() {
    for disk_kib in [DISKS, [200; 3], [400, 400, 800]] {
        let full = filled(disk_kib);
        for up in [&NODES[..], &NODES[..2], &NODES[1..]] {
            let mut cluster = full.fork();
            cluster.start(up);
            // More than the reserve, so the log has been purged.
            cluster.write_kib(disk_kib[0] / 3);
        }
    }
}

#[test]
fn a_full_cluster_recovers_from_a_power_cut_at_any_step_of_its_recovery() {
    let full = filled([200; 3]);
    for cut_at in 1.. {
        let mut cluster = full.fork();
        cluster.start(&NODES[..2]);
        let mut steps = cut_at;
        while steps > 0 && cluster.done < full.done + 3 {
            let is_done = cluster.write_in_steps(10 * ELECTION_TICKS, &mut steps);
            assert!(is_done || steps == 0);
        }
        if steps > 0 {
            assert!(cluster.snapshots() >= 2 && cut_at > 50, "{cut_at}");
            break;
        }
        cluster.cut_power(cut_at);
        cluster.start(&NODES[..2]);
        cluster.write_kib(20);
    }
}

#[test]
fn a_cluster_goes_on_when_another_program_takes_all_free_space() {
    let mut cluster = Cluster::new([1 << 20; 3], 4);
    cluster.start(&NODES);
    cluster.write_kib(300);
    for disk in cluster.disks.values() {
        disk.limit_space(Some(0));
    }
    cluster.write_kib(1200);
    assert!(cluster.stalls > 0);
}

/// Each snapshot lets the log overdraw the reserve for a purge, which the readers then prevent.
#[test]
#[cfg(feature = "mutants")]
fn a_cluster_that_readers_have_filled_recovers_without_them() {
    use afterimage_engine::sometimes::take_branch;
    for (disk_kib, state_kib) in [(300, 4), (600, 40), (600, 70)] {
        for cuts_power in [false, true] {
            let mut cluster = Cluster::new([disk_kib; 3], state_kib);
            cluster.start(&NODES);
            let readers = NODES.map(|id| cluster.nodes[&id].store().reader(Index(1)).unwrap());
            while take_branch().is_some() {}
            while cluster.write(30 * ELECTION_TICKS) {}
            let branches = Vec::from_iter(std::iter::from_fn(take_branch));
            assert!(branches.contains(&"purge-overdraft"), "{branches:?}");
            assert!(cluster.snapshots() >= 3 && cluster.stalls > 0);
            drop(readers);
            if cuts_power {
                cluster.cut_power(1);
                cluster.start(&NODES);
            }
            cluster.write_kib(disk_kib);
        }
    }
}

#[test]
fn a_state_of_a_third_of_the_disk_is_saved_for_each_quarter_of_its_size() {
    let mut cluster = Cluster::new(DISKS, 400);
    cluster.start(&NODES);
    cluster.write_kib(2400);
    let most = 3 * 2400 / 100;
    assert!(cluster.snapshots() <= most, "{}", cluster.snapshots());
}

#[test]
fn a_state_that_does_not_fit_is_tried_ever_less_often_until_the_disk_grows() {
    let mut cluster = Cluster::new(DISKS, 1000);
    cluster.start(&NODES);
    while cluster.write(10 * ELECTION_TICKS) {}
    let before = cluster.snapshots();
    assert!(!cluster.write(200 * ELECTION_TICKS));
    let attempts = cluster.snapshots() - before;
    assert!((3..=3 * 6).contains(&attempts), "{attempts}");
    for disk in cluster.disks.values() {
        disk.limit_space(Some(2400 * KIB));
    }
    cluster.write_kib(3600);
}

#[cfg(feature = "mutants")]
mod with_a_seeded_bug {
    use afterimage_engine::rule::Rule;

    #[test]
    #[should_panic(expected = "stuck after")]
    fn snapshots_that_ignore_free_space_leave_the_cluster_stuck() {
        let _broken = Rule::SnapshotsFollowFreeSpace.broken();
        super::a_log_that_would_fill_its_disk_never_waits_for_space();
    }

    #[test]
    #[should_panic(expected = "stuck after")]
    fn a_trail_that_ignores_free_space_leaves_the_cluster_stuck() {
        let _broken = Rule::TrailsFollowFreeSpace.broken();
        super::a_log_that_would_fill_its_disk_never_waits_for_space();
    }

    #[test]
    #[should_panic(expected = "stuck after")]
    fn a_full_cluster_stays_stuck_without_the_reserve() {
        let _broken = Rule::FullLogsCanCommit.broken();
        super::any_majority_of_a_full_cluster_recovers();
    }
}
