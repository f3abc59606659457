//! Hosts of turmoil that use files in tokio's blocking tasks, as `tokio::fs` does.

use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use afterimage_libc::{HostDisk, mount};
use tokio::fs::{self, File};
use tokio::io::AsyncWriteExt;
use tokio::task::{spawn_blocking, spawn_local};
use tokio::time::sleep;

/// Linux has the same value on x86-64 and AArch64.
const O_DSYNC: i32 = 0o10000;

fn steps(sim: &mut turmoil::Sim<'_>, count: u64) {
    for _ in 0..count {
        sim.step().unwrap();
    }
}

/// The call that makes a record durable.
#[derive(Debug, Clone, Copy)]
enum Commit {
    FileSync,
    DirSync,
    SyncedWrite,
}

/// Adds one byte to the log at a time.
async fn append(commit: Commit, acks_early: bool, acked: Rc<Cell<usize>>) -> io::Result<()> {
    let mut options = File::options();
    if let Commit::SyncedWrite = commit {
        options.custom_flags(O_DSYNC);
    }
    let mut log = options.create(true).append(true).open("/sim/log").await?;
    let dir = File::open("/sim").await?;
    dir.sync_all().await?;
    for len in 1.. {
        if let Commit::DirSync = commit {
            fs::write("/sim/new", vec![1; len]).await?;
            File::open("/sim/new").await?.sync_all().await?;
            fs::rename("/sim/new", "/sim/log").await?;
        } else {
            log.write_all(&[1]).await?;
        }
        if acks_early {
            acked.set(len);
        }
        match commit {
            Commit::FileSync => log.sync_data().await?,
            Commit::DirSync => dir.sync_all().await?,
            Commit::SyncedWrite => log.flush().await?,
        }
        acked.set(len);
        sleep(Duration::from_millis(1)).await;
    }
    Ok(())
}

#[test]
fn a_power_cut_loses_what_is_acknowledged_before_its_commit_and_nothing_else() {
    let _mount = mount("/sim").allow_threads();
    for commit in [Commit::FileSync, Commit::DirSync, Commit::SyncedWrite] {
        let loses = |seed: u64, acks_early| {
            let (mut sim, disk) = (turmoil::Builder::new().build(), HostDisk::new(seed));
            let acked = Rc::new(Cell::new(0));
            let shared = acked.clone();
            let software = move || {
                let appends = append(commit, acks_early, shared.clone());
                async { Ok(appends.await?) }
            };
            sim.host("a", disk.host(software));
            steps(&mut sim, 1 + seed);
            sim.crash("a");
            disk.fs().cached_files()["log"].len() < acked.get()
        };
        assert!((0..20).any(|seed| loses(seed, true)), "{commit:?}");
        assert!(!(0..20).any(|seed| loses(seed, false)), "{commit:?}");
    }
}

/// When each save of three tasks on two hosts has ended, and what the crashes leave.
fn concurrent_saves(seed: u64) -> (Vec<(Duration, String)>, [u64; 2]) {
    let mut sim = turmoil::Builder::new().enable_tokio_io().build();
    let saves = Rc::new(RefCell::new(Vec::new()));
    let disks = [("a", seed), ("b", seed + 100)].map(|(host, seed)| {
        let (disk, saves) = (HostDisk::new(seed), saves.clone());
        let software = move || {
            for task in ["wal", "snapshot", "index"] {
                let saves = saves.clone();
                spawn_local(async move {
                    for number in 0.. {
                        let path = format!("/sim/{host}-{task}-{number}");
                        fs::write(&path, task).await.unwrap();
                        File::open(&path).await.unwrap().sync_all().await.unwrap();
                        saves.borrow_mut().push((turmoil::elapsed(), path));
                    }
                });
            }
            std::future::pending()
        };
        sim.host(host, disk.host(software));
        disk
    });
    steps(&mut sim, 8);
    sim.bounce("a");
    steps(&mut sim, 12);
    sim.crash("a");
    sim.crash("b");
    (saves.take(), disks.map(|disk| disk.fs().image_hash()))
}

#[test]
fn concurrent_syncs_end_at_the_same_times_in_each_run() {
    let mount = mount("/sim").allow_threads();
    let first = concurrent_saves(1);
    assert!(first.0.len() >= 12, "{first:?}");
    for _ in 0..2 {
        assert_eq!(concurrent_saves(1), first);
        assert_eq!(mount.guarded(|| concurrent_saves(1)), first);
    }
    assert_ne!(concurrent_saves(2).0, first.0);
}

#[test]
fn a_loss_names_the_line_that_has_asked_for_it() {
    let _mount = mount("/sim").allow_threads();
    let line = line!();
    let wal = |round| async move { fs::write(format!("/sim/wal{round}"), "x").await };
    let index = |round| async move { fs::write(format!("/sim/index{round}"), "x").await };
    let own = |round| move || std::fs::write(format!("/sim/own{round}"), "x");
    let (mut sim, disk) = (turmoil::Builder::new().build(), HostDisk::new(1));
    let software = move || async move {
        // The first round starts the pool's threads, and the others wake them.
        for round in 0..8 {
            spawn_blocking(|| ());
            let tasks = [spawn_local(wal(round)), spawn_local(index(round))];
            for task in tasks.into_iter().chain([spawn_blocking(own(round))]) {
                task.await??;
            }
        }
        std::future::pending().await
    };
    sim.host("a", disk.host(software));
    steps(&mut sim, 2);
    sim.crash("a");
    let losses = disk.losses();
    for (name, line) in ["wal", "index", "own"].into_iter().zip(line + 1..) {
        let has_name = |row: &&String| row.split("  at ").next().unwrap().contains(name);
        let rows = Vec::from_iter(losses.iter().filter(has_name));
        let place = format!("turmoil_blocking.rs:{line}");
        assert!(rows.len() > 2, "{losses:#?}");
        assert!(rows.iter().all(|row| row.ends_with(&place)), "{rows:#?}");
    }
}

#[test]
fn syncs_keep_the_clock_of_the_host_in_step_with_the_simulation() {
    let _mount = mount("/sim").allow_threads().allow_unfired_faults();
    for step_ms in [1, 4] {
        let beats = Rc::new(Cell::new(0));
        let mut builder = turmoil::Builder::new();
        let mut sim = builder
            .tick_duration(Duration::from_millis(step_ms))
            .build();
        let software = || {
            spawn_local(append(Commit::FileSync, false, Rc::default()));
            let beats = beats.clone();
            async move {
                loop {
                    beats.set(beats.get() + 1);
                    sleep(Duration::from_millis(1)).await;
                }
            }
        };
        sim.host("a", HostDisk::new(1).host(software));
        steps(&mut sim, 40 / step_ms);
        assert_eq!(beats.get(), 40);
    }
}

#[test]
fn a_task_can_block_on_a_mutex_that_is_held_during_a_sync() {
    let _mount = mount("/sim").allow_threads().allow_unfired_faults();
    let seen = Rc::new(Cell::new(0));
    let mut sim = turmoil::Builder::new().build();
    let software = || {
        let seen = seen.clone();
        async move {
            let syncs = Arc::new(Mutex::new(0));
            let shared = syncs.clone();
            spawn_blocking(move || {
                let mut syncs = shared.lock().unwrap();
                for _ in 0..3 {
                    std::fs::File::open("/sim").unwrap().sync_all().unwrap();
                    *syncs += 1;
                }
            });
            sleep(Duration::from_millis(1)).await;
            assert!(syncs.try_lock().is_err(), "the syncs took no time");
            seen.set(*syncs.lock().unwrap());
            Ok(())
        }
    };
    sim.host("a", HostDisk::new(1).host(software));
    steps(&mut sim, 3);
    assert_eq!(seen.get(), 3);
}
