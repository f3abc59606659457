//! Errors, latency and profiles, set for one node or drawn from the seed.

use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use afterimage_madsim::{
    CrashPoint, DiskConfig, FaultKind, NodeDisk, Profile, Test, blocking, compute, disk, fs, spend,
    stop_faults,
};
use madsim::time::{TimeHandle, sleep, timeout};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::crashes::outcomes;
use crate::service::save;
use crate::{Node, failure};

#[test]
fn an_armed_failure_hits_one_operation_of_one_node() {
    Test::new().seeds(3).run(|| async {
        let (node, other, dir) = (Node::new(), Node::new(), Path::new("."));
        node.disk.fail_nth(FaultKind::Eio, "sync:*.tmp", 2);
        for (counter, is_ok) in [(1, true), (2, false), (3, true)] {
            assert_eq!(node.run(save(dir, counter, None)).await.is_ok(), is_ok);
            other.run(save(dir, counter, None)).await.unwrap();
        }
        node.disk.fail(FaultKind::Eio, "read");
        assert!(node.run(fs::read("counter")).await.is_err());
        let stats = node.disk.stats();
        assert_eq!((stats.sync_errors, stats.io_errors), (1, 1));
    });
}

#[test]
fn a_range_sync_covers_only_its_pages_and_can_fail() {
    use afterimage_fs::{FileExt, SyncMode};
    Test::new().seeds(1).run(|| async {
        let node = Node::new();
        node.disk.fail_nth(FaultKind::Eio, "sync:file", 2);
        node.run(async {
            let file = disk().await.create_new(Path::new("file")).unwrap();
            disk().await.sync_dir(Path::new(".")).unwrap();
            file.write_all_at(&[1; 8192], 0).unwrap();
            file.sync_pages(SyncMode::Data, 0..1).unwrap();
            file.sync_pages(SyncMode::Data, 0..1).unwrap_err();
        })
        .await;
        assert_eq!(node.disk.durable_files()["file"], [1; 4096]);
    });
}

#[test]
fn a_disk_is_full_until_the_limit_is_lifted() {
    Test::new().seeds(3).run(|| async {
        let node = Node::new();
        node.disk.limit_space(Some(1024));
        let error = node.run(fs::write("file", [1; 2000])).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::StorageFull);
        assert_eq!(node.disk.files()["file"], [1; 1024]);
        node.disk.limit_space(None);
        node.run(fs::write("file", [1; 2000])).await.unwrap();
    });
}

#[test]
fn a_hang_holds_up_operations_until_it_ends() {
    const LONG: Duration = Duration::from_secs(1000);
    Test::new().allow_unfired_faults().seeds(3).run(|| async {
        let node = Node::new();
        let ends: [&dyn Fn(); 2] = [&|| node.disk.thaw(), &stop_faults];
        for end in ends {
            node.disk.hang();
            let mut write = node.spawn(fs::write("file", "data"));
            node.run(blocking(|| "work without the disk")).await;
            timeout(LONG, &mut write).await.unwrap_err();
            end();
            write.await.unwrap().unwrap();
        }
    });
}

#[test]
fn synchronous_work_takes_the_time_that_it_spends() {
    const SECOND: Duration = Duration::from_secs(1);
    Test::new().allow_unfired_faults().seeds(1).run(|| async {
        fs::write("file", "data").await.unwrap();
        compute(|| [SECOND; 2].map(spend)).await;
        assert_eq!(TimeHandle::current().elapsed().as_secs(), 2);
        blocking(|| spend(SECOND)).await;
        assert_eq!(TimeHandle::current().elapsed().as_secs(), 3);
    });
    let on_the_runtime = Test::new().seeds(1).try_run(|| async { spend(SECOND) });
    assert!(
        failure(on_the_runtime)
            .message
            .contains("outside `blocking`")
    );
}

#[test]
fn a_random_full_disk_lasts_for_the_outage() {
    let outage = Duration::from_secs(5);
    Test::new().seeds(3).run(|| async {
        let node = Node::new();
        let write = || node.run(fs::write("file", [1; 5000]));
        let config = DiskConfig::new().outage(outage..=outage);
        node.disk.configure(config.full_disk(1.0));
        assert!(write().await.is_err());
        node.disk.configure(DiskConfig::new());
        sleep(Duration::from_secs(4)).await;
        assert!(write().await.is_err());
        sleep(Duration::from_secs(2)).await;
        write().await.unwrap();
    });
}

#[test]
fn stop_faults_stops_all_of_them() {
    let test = Test::new().disks(DiskConfig::new().io_errors(1.0));
    test.seeds(3).allow_unfired_faults().run(|| async {
        let node = Node::new();
        node.disk.crash_at(CrashPoint::Before, "*");
        node.disk.fail(FaultKind::Eio, "*");
        node.disk.limit_space(Some(0));
        stop_faults();
        node.disk.crashed().await;
        for node in [node, Node::new()] {
            node.run(save(Path::new("."), 1, None)).await.unwrap();
        }
    });
}

#[test]
fn the_seed_draws_every_profile() {
    let drawn = outcomes(|| async {
        let node = Node::new();
        node.disk.configure(DiskConfig::new().random_profile());
        node.run(fs::write("file", "")).await.unwrap();
        node.disk.profile().name
    });
    assert_eq!(drawn.len(), Profile::ALL.len());
}

/// The simulated time of `work`, in whole milliseconds.
async fn millis(work: impl Future<Output = std::io::Result<()>>) -> u128 {
    let start = TimeHandle::current().now_instant();
    work.await.unwrap();
    start.elapsed().as_millis()
}

#[test]
fn operations_take_simulated_time() {
    let exactly = |micros| Duration::from_micros(micros)..=Duration::from_micros(micros);
    let disks = DiskConfig::new().latency(exactly(1000));
    let disks = disks.sync_latency(exactly(100_000));
    Test::new()
        .allow_unfired_faults()
        .seeds(3)
        .disks(disks)
        .run(|| async {
            let file = fs::File::create("a").await.unwrap();
            assert_eq!(millis(fs::rename("a", "b")).await, 1);
            assert_eq!(millis(file.sync_all()).await, 100);
            let disk = disk().await;
            let work = blocking(move || {
                disk.create_dir(Path::new("dir"))?;
                disk.sync_dir(Path::new("."))
            });
            assert_eq!(millis(work).await, 1 + 1 + 100);

            // Less than the millisecond that madsim's `sleep` takes.
            let config = DiskConfig::new().latency(exactly(100));
            NodeDisk::of(madsim::plugin::node()).configure(config);
            assert_eq!(millis(fs::rename("b", "c")).await, 0);
        });
}

#[test]
fn a_cancelled_call_is_still_carried_out() {
    let latency = Duration::from_secs(1);
    let disks = DiskConfig::new().latency(latency..=latency);
    Test::new()
        .allow_unfired_faults()
        .seeds(10)
        .disks(disks)
        .run(|| async {
            let short = Duration::from_millis(1);
            assert!(timeout(short, fs::write("file", "abcdef")).await.is_err());
            sleep(3 * latency).await;

            let mut options = fs::OpenOptions::new();
            let mut file = options.read(true).write(true).open("file").await.unwrap();
            assert!(timeout(short, file.read(&mut [0; 4])).await.is_err());
            // No byte of that read is skipped, by the next read or by a write.
            assert_eq!(file.read_u8().await.unwrap(), b'a');
            file.write_all(b"X").await.unwrap();
            drop(file);
            sleep(2 * latency).await;
            assert_eq!(fs::read("file").await.unwrap(), b"aXcdef");
        });
}

#[test]
fn misuse_is_explained() {
    let check = |expected: &str, misuse: fn(&NodeDisk)| {
        let failure = failure(Test::new().try_run(|| async {
            let node = Node::new();
            node.run(fs::write("file", "")).await.unwrap();
            misuse(&node.disk);
        }));
        assert!(failure.message.contains(expected), "{failure}");
        assert!(failure.message.contains("simulated/faults.rs"), "{failure}");
    };
    check("not a file operation: \"fsync\"", |disk| {
        disk.fail(FaultKind::Eio, "fsync");
    });
    check("has no crash point", |disk| {
        disk.crash_at(CrashPoint::Before, "read");
    });
    check("before the node runs", |disk| {
        disk.configure(DiskConfig::new().profile(Profile::XFS));
    });
    check("not NaN", |disk| {
        disk.configure(DiskConfig::new().io_errors(f64::NAN));
    });
    check("start above zero", |disk| {
        disk.configure(DiskConfig::new().latency(Duration::ZERO..=Duration::ZERO));
    });
    check("own node can't crash", |_| {
        NodeDisk::of(madsim::plugin::node()).crash_at(CrashPoint::Before, "*");
    });
}

#[test]
#[should_panic = "instead of `#[madsim::test]`"]
fn a_plain_madsim_runtime_is_explained() {
    drop(madsim::runtime::Runtime::new().block_on(fs::read("file")));
}
