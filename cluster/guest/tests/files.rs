//! The data directory behaves like a real one, and is as durable as the simulated disk says.

use std::collections::BTreeSet;
use std::process::Command;

use afterimage_disk::disk::{
    CrashPoint, CrashTrigger, Damage, DamageKind, FailTrigger, Fates, FaultKind, Profile, SimFs,
};
use afterimage_guest::GuestError;
use afterimage_prerequisites::require;

use crate::support::{Node, compiled, machines, program, shell};

#[test]
fn random_calls_give_the_results_of_the_real_kernel() {
    let binary = require!(compiled("files"));
    for seed in (1..=30).map(|seed: u32| seed.to_string()) {
        let dir = tempfile::tempdir_in("/dev/shm").unwrap();
        let real = Command::new(&binary)
            .arg(dir.path())
            .args(["random_calls", &seed])
            .output();
        let real = String::from_utf8(real.unwrap().stdout).unwrap();
        let simulated =
            Node::new(1, 1).output(&program(&binary, &["/data", "random_calls", &seed]));
        assert_eq!((real.lines().count(), simulated.len()), (300, 300));
        for (real, simulated) in real.lines().zip(simulated) {
            assert_eq!(simulated, real, "seed {seed}");
        }
    }
}

/// A machine compares the two when its program ends.
#[test]
fn the_directory_follows_the_disk_through_faults() {
    let binary = require!(compiled("files"));
    let mut results = BTreeSet::new();
    for (seed, profile) in (1..=20).zip(Profile::ALL.iter().cycle()) {
        let mut node = Node::new(1, seed);
        node.disk = SimFs::with_profile(seed, *profile);
        let calls = program(&binary, &["/data", "random_calls", &seed.to_string()]);
        let faults = [
            FaultKind::Eio,
            FaultKind::EioDone,
            FaultKind::Short,
            FaultKind::Enospc,
        ];
        for (nth, fault) in (1..30).zip(faults.into_iter().cycle()) {
            let pattern = "*".parse().unwrap();
            node.disk.arm_fail(FailTrigger {
                pattern,
                nth: nth * 5,
                fault,
            });
        }
        node.disk.limit_space(Some(seed * 2000));
        for _ in 0..2 {
            let lines = node.output(&calls);
            results.extend(
                lines
                    .iter()
                    .map(|it| it.rsplit(' ').next().unwrap().parse::<i64>().unwrap()),
            );
            node.disk.power_cut(&Fates::Random(seed));
        }
    }
    assert!(
        [libc::EIO, libc::ENOSPC]
            .iter()
            .all(|errno| results.contains(&-i64::from(*errno)))
    );
}

#[test]
fn a_kill_loses_nothing_and_a_power_cut_what_was_not_synced() {
    let mut node = Node::new(1, 1);
    node.output(&program(&require!(compiled("files")), &["/data", "syncs"]));
    let list = shell("cd /data; grep -H . *");
    let after_kill = node.output(&list);
    assert!(
        after_kill.len() == 10 && after_kill.iter().all(|it| it.ends_with(":new")),
        "{after_kill:?}"
    );
    node.disk.power_cut(&Fates::Lose);
    let expected = after_kill.iter().map(|it| {
        if it.starts_with("lost") {
            it.replace("new", "old")
        } else {
            it.clone()
        }
    });
    assert_eq!(node.output(&list), Vec::from_iter(expected));
}

#[test]
fn a_write_during_a_sync_may_or_may_not_be_durable() {
    may_be_durable("during_sync");
}

#[test]
fn a_write_with_o_dsync_can_be_read_before_it_is_durable() {
    may_be_durable("during_synced_write");
}

fn may_be_durable(case: &str) {
    let racing = program(&require!(compiled("files")), &["/data", case]);
    let mut durable = BTreeSet::new();
    // One outcome has a chance of 1 in 4, and the seeds that give it differ between machines.
    for seed in 0..128 {
        let mut node = Node::new(1, seed);
        node.output(&racing);
        durable.insert(node.disk.durable_files().remove("file").unwrap());
        if seed >= 15 && durable.len() > 1 {
            break;
        }
    }
    assert_eq!(durable, [b"new".to_vec(), b"old".to_vec()].into());
}

#[test]
fn nothing_runs_after_an_armed_power_cut_and_modes_survive_it() {
    require!(machines());
    let mut node = Node::new(1, 1);
    let pattern = "rename".parse().unwrap();
    node.disk.arm_crash(CrashTrigger {
        pattern,
        nth: 1,
        point: CrashPoint::Before,
    });
    node.run(&shell(
        "cd /data; echo >a; chmod 640 a; sync; echo before; mv a b; echo after",
    ))
    .unwrap();
    node.step(node.now_us + 1_000_000).unwrap();
    assert_eq!(node.stdout, ["before"]);
    node.machine.cut_power(node.now_us).unwrap();
    node.disk.power_cut(&Fates::KeepAll);
    assert_eq!(
        node.output(&shell("stat -c '%n %a' /data/*")),
        ["/data/a 640"]
    );
}

/// Changes `file` on the simulated disk alone, and stops the machine.
fn stop_with_difference(node: &mut Node) -> GuestError {
    let damage = Damage {
        kind: DamageKind::Rot,
        file: "file".into(),
        sector: None,
        bit: None,
    };
    node.disk.damage(&damage, 0).unwrap();
    node.disk.evict();
    node.machine.kill(node.now_us).unwrap_err()
}

#[test]
fn a_difference_between_the_disk_and_the_directory_is_an_error() {
    require!(machines());
    let mut node = Node::new(1, 1);
    node.run(&shell("echo old >/data/file; sync; read never"))
        .unwrap();
    assert!(matches!(
        stop_with_difference(&mut node),
        GuestError::Diverged(_)
    ));
}

#[test]
fn a_name_on_only_one_side_is_an_error() {
    require!(machines());
    for is_added in [false, true] {
        let mut node = Node::new(1, 1);
        node.run(&shell("mkdir /data/old; read never")).unwrap();
        node.disk.power_cut(&if is_added {
            Fates::KeepAll
        } else {
            Fates::Lose
        });
        if is_added {
            node.disk.process().symlink("old", "new".as_ref()).unwrap();
        }
        let error = node.machine.kill(node.now_us).unwrap_err().to_string();
        assert!(
            error.contains(if is_added { "\"new\"" } else { "\"old\"" }),
            "{error}"
        );
    }
}

#[test]
fn a_rename_is_durable_after_the_sync_of_its_directory() {
    require!(machines());
    for (synced, survivor) in [("/data/dir", "new"), ("/tmp", "old")] {
        let mut node = Node::new(1, 1);
        node.output(&shell(&format!(
            "mkdir /data/dir; cd /data/dir; echo >old; sync; mv old new; sync {synced}"
        )));
        node.disk.power_cut(&Fates::Lose);
        assert_eq!(node.output(&shell("ls /data/dir")), [survivor]);
    }
}

#[test]
fn a_program_is_nobody_and_modes_bind_it() {
    require!(machines());
    let script = shell(
        "cd /data; id -u; echo kept >a; chmod 500 a .; stat -c %u a; (echo >a); mkdir b; cat *",
    );
    assert_eq!(Node::new(1, 1).output(&script), ["65534", "65534", "kept"]);
}

#[test]
fn a_store_into_a_map_can_survive_a_power_cut_at_the_next_operation() {
    let stores = program(&require!(compiled("files")), &["/data", "store_and_rename"]);
    let mut node = Node::new(1, 1);
    let pattern = "rename".parse().unwrap();
    node.disk.arm_crash(CrashTrigger {
        pattern,
        nth: 1,
        point: CrashPoint::Before,
    });
    node.run(&stores).unwrap();
    node.machine.cut_power(node.now_us).unwrap();
    node.disk.power_cut(&Fates::KeepAll);
    assert_eq!(node.disk.durable_files()["file"], b"new");
}

#[test]
fn a_failed_write_back_excuses_only_the_mapped_files() {
    let stores = program(&require!(compiled("files")), &["/data", "hole_store"]);
    let mut node = Node::new(1, 1);
    node.disk.limit_space(Some(16 << 10));
    node.run(&stores).unwrap();
    let error = stop_with_difference(&mut node).to_string();
    assert!(error.contains("\"file\" was changed"), "{error}");
}
