//! Kills, restarts and crash points.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use afterimage_madsim::{
    Crash, CrashPoint, DiskConfig, Fs, NodeDisk, Profile, Test, blocking, disk, fs, test,
};
use madsim::rand::random;
use madsim::runtime::Handle;
use madsim::time::sleep;

use crate::service::{load, save};
use crate::{Node, failure};

/// The different results of `body` over the seeds.
pub fn outcomes<T: Ord + Send, F: Future<Output = T>>(body: impl Fn() -> F + Sync) -> Vec<T> {
    let seen = Mutex::new(BTreeSet::new());
    Test::new().allow_unfired_faults().run(|| async {
        let outcome = body().await;
        seen.lock().unwrap().insert(outcome);
    });
    seen.into_inner().unwrap().into_iter().collect()
}

/// Whether a file that was not synced is still there after `stop` and a restart.
fn survives(stop: impl Fn(&Node) + Sync) -> Vec<bool> {
    outcomes(|| async {
        let node = Node::new();
        node.run(fs::write("file", "data")).await.unwrap();
        stop(&node);
        node.restart();
        node.run(fs::read("file")).await.ok() == Some(b"data".into())
    })
}

#[test]
fn a_kill_is_a_power_cut() {
    assert_eq!(survives(Node::kill), [false, true]);
}

#[test]
fn a_restart_without_a_kill_is_a_power_cut_too() {
    assert_eq!(survives(|_| ()), [false, true]);
    let inspected = outcomes(|| async {
        let node = Node::new();
        node.run(fs::write("file", "data")).await.unwrap();
        assert!(node.disk.files().contains_key("file"));
        node.restart();
        node.disk.files().contains_key("file")
    });
    assert_eq!(inspected, [false, true]);
}

#[test]
fn no_destructor_syncs_after_a_restart_without_a_kill() {
    struct SyncsOnDrop(Box<dyn afterimage_fs::File>);
    impl Drop for SyncsOnDrop {
        fn drop(&mut self) {
            self.0.sync(afterimage_fs::SyncMode::All).unwrap_err();
        }
    }
    Test::new().seeds(20).run(|| async {
        let node = Node::new();
        let (written, has_written) = tokio::sync::oneshot::channel();
        node.spawn(async {
            let file = afterimage_madsim::disk().await.create_new("/file".as_ref());
            let file = SyncsOnDrop(file.unwrap());
            file.0.write_at(b"data", 0).unwrap();
            written.send(()).unwrap();
            std::future::pending::<()>().await;
        });
        has_written.await.unwrap();
        node.restart();
        sleep(Duration::from_secs(1)).await;
        assert!(node.disk.files().len() <= 1);
    });
}

#[test]
fn a_node_that_exits_keeps_its_page_cache() {
    Test::new().allow_unfired_faults().run(|| async {
        let handle = Handle::current();
        let init = || async { fs::write("file", "data").await.unwrap() };
        let node = handle.create_node().name("short-lived").init(init).build();
        sleep(Duration::from_secs(1)).await;
        assert!(handle.is_exit(node.id()));
        assert_eq!(NodeDisk::of("short-lived").files()["file"], b"data");
    });
}

#[test]
fn a_process_crash_keeps_the_page_cache_until_the_power_is_cut() {
    assert_eq!(survives(|node| node.disk.kill(Crash::Process)), [true]);
    let by_default = |node: &Node| {
        node.disk
            .configure(DiskConfig::new().on_kill(Crash::Process));
        node.kill();
    };
    assert_eq!(survives(by_default), [true]);
    let both = |node: &Node| {
        by_default(node);
        node.disk.kill(Crash::PowerCut);
    };
    assert_eq!(survives(both), [false, true]);
}

#[test]
fn a_node_whose_journal_has_aborted_is_rebooted_by_any_kill() {
    use afterimage_madsim::{FaultKind, Profile};

    test(|| async {
        let node = Node::new();
        node.disk
            .configure(DiskConfig::new().profile(Profile::EXT4_JOURNAL));
        node.disk.fail(FaultKind::Eio, "sync");
        let sync = async { fs::File::create("file").await?.sync_all().await };
        node.run(sync).await.unwrap_err();
        let refusal = node.run(fs::write("file", "data")).await.unwrap_err();
        assert_eq!(refusal.kind(), std::io::ErrorKind::ReadOnlyFilesystem);
        node.disk.kill(Crash::Process);
        node.restart();
        node.run(fs::write("file", "data")).await.unwrap();
        assert_eq!(node.disk.files()["file"], b"data");
    });
}

#[test]
fn one_restart_is_one_power_cut_however_many_tasks_notice_it() {
    let report = test(|| async {
        let (node, without_files) = (Node::new(), Node::new());
        node.run(fs::write("file", "data")).await.unwrap();
        without_files.kill();
        node.restart();
        let tasks = ["a", "b", "c"].map(|name| node.spawn(fs::write(name, name)));
        for task in tasks {
            task.await.unwrap().unwrap();
        }
        assert_eq!(node.disk.files()["c"], b"c");
    });
    assert_eq!(report.stats.power_cuts, report.seeds);
}

#[test]
fn each_node_has_its_own_disk() {
    Test::new().seeds(10).run(|| async {
        let (one, other) = (Node::new(), Node::new());
        one.run(fs::write("file", "one")).await.unwrap();
        other.run(fs::write("file", "other")).await.unwrap();
        one.kill();
        assert_eq!(other.run(fs::read("file")).await.unwrap(), b"other");
        assert!(other.disk.durable_files().is_empty());
        assert!(other.disk.power_cuts().is_empty());
        assert_eq!(one.disk.power_cuts().len(), 1);
        assert!(!fs::try_exists("file").await.unwrap());
    });
}

#[test]
fn a_crash_point_kills_the_node_at_that_operation() {
    let found = |point, pattern: &'static str| {
        outcomes(|| async move {
            let (node, dir) = (Node::new(), Path::new("."));
            node.disk.crash_at_nth(point, pattern, 2);
            node.run(save(dir, 1, None)).await.unwrap();
            let second = node.spawn(save(dir, 2, None));
            node.disk.crashed().await;
            assert!(second.await.is_err(), "the task never sees a result");
            sleep(Duration::from_secs(60)).await;
            assert!(node.is_down());
            node.restart();
            node.run(load(dir)).await.unwrap()
        })
    };
    assert_eq!(found(CrashPoint::Before, "rename"), [1]);
    assert_eq!(found(CrashPoint::After, "rename:counter"), [1, 2]);
    assert_eq!(found(CrashPoint::Mid, "sync_dir"), [1, 2]);
    assert_eq!(found(CrashPoint::After, "sync_dir"), [2]);
}

#[test]
fn a_power_cut_in_the_middle_of_a_write_tears_it() {
    let sectors = |profile| {
        outcomes(|| async move {
            let node = Node::new();
            node.disk.configure(DiskConfig::new().profile(profile));
            node.disk.crash_at_nth(CrashPoint::Mid, "write", 2);
            node.spawn(async {
                let disk = disk().await;
                let file = disk.create_new(Path::new("file"))?;
                file.write_at(&[1; 1024], 0)?;
                file.sync(afterimage_fs::SyncMode::All)?;
                disk.sync_dir(Path::new("."))?;
                file.write_at(&[2; 1024], 0)
            });
            node.disk.crashed().await;
            assert!(node.is_down());
            let bytes = &node.disk.files()["file"];
            [bytes[0], bytes[512]]
        })
    };
    let any = [[1, 1], [1, 2], [2, 1], [2, 2]];
    assert_eq!(sectors(Profile::POSIX_WORST), any);
    assert_eq!(sectors(Profile::BTRFS), [[1, 1], [2, 2]]);
}

#[test]
fn a_kill_can_come_at_any_moment_of_a_call() {
    let seen = outcomes(|| async {
        let node = Node::new();
        let latency = Duration::from_millis(10);
        let config = DiskConfig::new().latency(latency..=latency);
        node.disk.configure(config.on_kill(Crash::Process));
        node.run(fs::write("file", "old")).await.unwrap();
        let task = node.spawn(fs::write("file", "new"));
        sleep(Duration::from_micros(random::<u64>() % 25_000)).await;
        node.kill();
        let has_returned = task.await.is_ok();
        let text = String::from_utf8(node.disk.files()["file"].clone()).unwrap();
        format!("{text}/{has_returned}")
    });
    assert_eq!(seen, ["/false", "new/false", "new/true", "old/false"]);
}

#[test]
fn destructors_of_a_killed_node_do_not_reach_the_disk() {
    struct CreatesOnDrop(Arc<dyn Fs>, Arc<Mutex<Option<bool>>>);
    impl Drop for CreatesOnDrop {
        fn drop(&mut self) {
            *self.1.lock().unwrap() = Some(self.0.create_new(Path::new("late")).is_ok());
        }
    }
    Test::new().allow_unfired_faults().seeds(10).run(|| async {
        let (node, created) = (Node::new(), Arc::new(Mutex::new(None)));
        let guard = CreatesOnDrop(node.run(disk()).await, created.clone());
        node.spawn(async move {
            let _guard = guard;
            std::future::pending::<()>().await;
        });
        node.disk.kill(Crash::Process);
        node.restart();
        assert!(!node.run(fs::try_exists("late")).await.unwrap());
        assert_eq!(*created.lock().unwrap(), Some(false));
    });
}

#[test]
fn a_panic_in_blocking_work_fails_the_test_unless_the_node_died_first() {
    let scenario = |crashes: bool| async move {
        let node = Node::new();
        if crashes {
            node.disk.crash_at(CrashPoint::Before, "create");
        }
        let task = node.spawn(async {
            let disk = disk().await;
            blocking(move || disk.create_new(Path::new("missing/file")).unwrap()).await;
        });
        assert!(task.await.is_err());
        assert!(node.disk.files().is_empty());
    };
    Test::new().seeds(3).run(|| scenario(true));
    let failure = failure(Test::new().try_run(|| scenario(false)));
    assert!(failure.message.contains("NotFound"), "{failure}");
}

#[test]
fn a_crash_during_a_panic_does_not_excuse_it() {
    struct CreatesOnDrop(Arc<dyn Fs>);
    impl Drop for CreatesOnDrop {
        fn drop(&mut self) {
            drop(self.0.create_new(Path::new("file")));
        }
    }
    let failure = failure(Test::new().try_run(|| async {
        let node = Node::new();
        node.disk.crash_at(CrashPoint::Before, "create");
        let guard = CreatesOnDrop(node.run(disk()).await);
        let work = move || {
            let _guard = guard;
            panic!("a real bug");
        };
        drop::<Result<(), _>>(node.spawn(blocking(work)).await);
    }));
    assert!(failure.message.contains("a real bug"), "{failure}");
    assert_eq!(failure.stats.crash_points, 1);
}

#[test]
fn a_random_crash_ends_in_a_restart_unless_the_test_takes_over() {
    let outage = Duration::from_secs(5);
    let disks = DiskConfig::new().power_cuts(1.0).outage(outage..=outage);
    Test::new().seeds(3).disks(disks).run(|| async {
        let (left_alone, killed) = (Node::new(), Node::new());
        for node in [&left_alone, &killed] {
            assert!(node.spawn(fs::write("file", "")).await.is_err());
        }
        killed.kill();
        sleep(Duration::from_secs(4)).await;
        assert!(left_alone.is_down());
        sleep(Duration::from_secs(2)).await;
        assert!(!left_alone.is_down() && killed.is_down());
        assert!(killed.disk.files().len() <= 1);
        // The test's own node has no random faults.
        fs::write("file", "").await.unwrap();
    });
}

#[test]
fn looking_at_a_disk_changes_nothing() {
    let digest = |looks: bool| {
        let report = Test::new().seeds(20).run(|| async {
            let node = Node::new();
            let look = || looks.then(|| node.disk.files());
            for name in ["a", "b", "c"] {
                node.run(fs::write(name, name)).await.unwrap();
                look();
                node.restart();
                look();
            }
            assert!(node.disk.files().len() <= 3);
        });
        report.digest
    };
    assert_eq!(digest(true), digest(false));
}

#[test]
fn a_task_that_panics_over_its_own_crash_is_excused_and_the_test_goes_on() {
    let failure = failure(Test::new().try_run(|| async {
        let node = Node::new();
        node.disk.crash_at(CrashPoint::Before, "create");
        for path in ["file", "missing/file"] {
            node.spawn(async move { disk().await.create_new(Path::new(path)).unwrap() });
            sleep(Duration::from_secs(1)).await;
            node.restart();
        }
    }));
    assert!(failure.message.contains("NotFound"), "{failure}");
}

#[test]
fn who_waits_for_an_excused_task_learns_that_it_is_gone() {
    Test::new().seeds(10).run(|| async {
        let node = Node::new();
        node.disk.crash_at(CrashPoint::Before, "create");
        let task = node.spawn(async { disk().await.create_new(Path::new("file")).unwrap() });
        assert!(task.await.is_err());
        assert!(node.disk.files().is_empty());
    });
}
