//! The correct service passes under every fault, and each seeded bug is caught.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use afterimage_madsim::{Crash, DiskConfig, FailedSeed, Test, fs, stop_faults};
use madsim::rand::random;
use madsim::runtime::Handle;
use madsim::time::sleep;
use tokio::io::{AsyncSeekExt, AsyncWriteExt};

use crate::failure;
use crate::service::{Bug, load, save};

/// Counts up, and checks at each start that the last acknowledged value has survived.
async fn serve(acknowledged: Arc<AtomicU64>, bug: Option<Bug>) {
    let dir = Path::new(".");
    loop {
        let Ok(found) = load(dir).await else { continue };
        let acked = acknowledged.load(SeqCst);
        assert!(found >= acked, "acknowledged {acked}, found {found}");
        for counter in found + 1.. {
            if save(dir, counter, bug).await.is_err() {
                sleep(Duration::from_millis(10)).await;
                break;
            }
            acknowledged.store(counter, SeqCst);
        }
    }
}

pub async fn scenario(bug: Option<Bug>) {
    with_kills(3, bug).await;
}

/// Kills the service at random times. Once the faults stop, it must make progress.
async fn with_kills(kills: u32, bug: Option<Bug>) {
    let handle = Handle::current();
    let acknowledged = Arc::new(AtomicU64::new(0));
    let shared = acknowledged.clone();
    let node = handle.create_node();
    let node = node.init(move || serve(shared.clone(), bug)).build().id();
    for _ in 0..kills {
        sleep(Duration::from_micros(random::<u64>() % 100_000)).await;
        handle.kill(node);
        handle.restart(node);
    }
    stop_faults();
    let before = acknowledged.load(SeqCst);
    sleep(Duration::from_millis(50)).await;
    assert!(acknowledged.load(SeqCst) > before, "no progress");
}

/// The first failure of the bug on these disks, where the correct service passes.
fn caught(bug: Bug, disks: DiskConfig) -> FailedSeed {
    let test = Test::new().disks(disks);
    test.run(|| scenario(None));
    failure(test.try_run(|| scenario(Some(bug))))
}

fn has_event(failure: &FailedSeed, words: [&str; 2]) -> bool {
    let mut lines = failure.events.iter().flat_map(|event| event.lines());
    lines.any(|line| words.iter().all(|word| line.contains(word)))
}

#[test]
fn the_correct_service_survives_every_fault() {
    for disks in [DiskConfig::faulty(), DiskConfig::faulty().random_profile()] {
        let stats = Test::new().disks(disks).run(|| scenario(None)).stats;
        let counts = [
            stats.power_cuts,
            stats.lost_changes,
            stats.torn_files,
            stats.process_crashes,
            stats.crash_points,
            stats.sync_errors,
            stats.io_errors,
            stats.full_disk_errors,
        ];
        assert!(counts.iter().all(|count| *count > 0), "{stats:?}");
    }
}

#[test]
fn a_missing_file_sync_is_caught() {
    let failure = caught(Bug::NoFileSync, DiskConfig::new());
    assert!(failure.message.contains("corrupt"), "{failure}");
    assert!(has_event(&failure, ["lost ", "sector"]), "{failure}");
}

#[test]
fn a_missing_directory_sync_is_caught() {
    let failure = caught(Bug::NoDirSync, DiskConfig::new());
    assert!(failure.message.contains("acknowledged"), "{failure}");
    assert!(has_event(&failure, ["lost ", "rename"]), "{failure}");
    let guide = include_str!("../../../docs/madsim.md");
    let (_, excerpt) = guide.split_once("```text\n").unwrap();
    let (excerpt, _) = excerpt.split_once("...").unwrap();
    assert!(failure.to_string().contains(excerpt), "{failure}");
}

#[test]
fn an_ignored_sync_error_is_caught() {
    let bug = Bug::IgnoredSyncError;
    let failure = caught(bug, DiskConfig::new().sync_errors(0.1));
    assert!(failure.message.contains("corrupt"), "{failure}");
    assert!(has_event(&failure, ["sync ", "FAULT"]), "{failure}");
    // Power cuts alone don't reveal it.
    Test::new().seeds(30).run(|| scenario(Some(bug)));
}

#[test]
fn a_missing_flush_is_caught() {
    let failure = caught(Bug::NoFlush, DiskConfig::new().full_disk(0.1));
    assert!(failure.message.contains("corrupt"), "{failure}");
    assert!(has_event(&failure, ["write ", "FAULT enospc"]), "{failure}");
}

#[test]
fn process_crashes_do_not_reveal_missing_syncs() {
    let disks = DiskConfig::new().on_kill(Crash::Process);
    let test = Test::new().seeds(30).disks(disks.process_crashes(0.02));
    for bug in [Bug::NoFileSync, Bug::NoDirSync] {
        let stats = test.run(|| scenario(Some(bug))).stats;
        assert!(stats.process_crashes > 30 && stats.crash_points > 0);
        assert_eq!(stats.power_cuts, 0);
    }
}

/// Appends pages to a log. With `trusts_cache`, a start syncs the log that it finds, and takes it
/// for durable. Otherwise it writes the log again first.
async fn append(acknowledged: &AtomicU64, trusts_cache: bool) -> std::io::Result<()> {
    const PAGE: [u8; 4096] = [1; 4096];
    let mut log = fs::File::options()
        .write(true)
        .create(true)
        .open("log")
        .await?;
    fs::File::open(".").await?.sync_all().await?;
    let bytes = fs::read("log").await?;
    let found = bytes
        .chunks(PAGE.len())
        .take_while(|page| *page == PAGE)
        .count();
    assert!(found as u64 >= acknowledged.load(SeqCst), "a page is lost");
    let intact = &bytes[..found * PAGE.len()];
    if trusts_cache {
        log.seek(std::io::SeekFrom::Start(intact.len() as u64))
            .await?;
    } else {
        log.write_all(intact).await?;
    }
    for pages in found + 1..found + 4 {
        log.write_all(&PAGE).await?;
        log.flush().await?;
        log.sync_all().await?;
        acknowledged.store(pages as u64, SeqCst);
    }
    std::future::pending().await
}

#[test]
fn trust_in_the_page_cache_is_caught_whether_the_service_panics_or_exits() {
    let scenario = |end: &'static str, trusts_cache| async move {
        let (handle, acknowledged) = (Handle::current(), Arc::new(AtomicU64::new(0)));
        let node = handle.create_node().restart_on_panic_matching("disk error");
        let node = node.init(move || {
            let acknowledged = acknowledged.clone();
            async move {
                let error = append(&acknowledged, trusts_cache).await.unwrap_err();
                assert!(end == "exit", "disk error: {error}");
            }
        });
        let node = node.build().id();
        for _ in 0..4 {
            sleep(Duration::from_secs(60)).await;
            handle.restart(node);
        }
    };
    let test = Test::new()
        .seeds(40)
        .disks(DiskConfig::faulty())
        .allow_unfired_faults();
    for end in ["panic", "exit"] {
        test.run(|| scenario(end, false));
        let text = failure(test.try_run(|| scenario(end, true))).to_string();
        let survives = format!("{end}: the page cache survives");
        for expected in [
            "a page is lost",
            "sync       log  FAULT",
            &survives,
            "=> lost",
        ] {
            assert!(text.contains(expected), "{text}");
        }
    }
}

#[test]
#[ignore = "a row of `just bench-interfaces`"]
fn benchmark() {
    let kills = std::env::var("KILLS").map_or(3, |text| text.parse().unwrap());
    let bug = std::env::var_os("BROKEN").map(|_| Bug::NoFileSync);
    Test::new().run(|| with_kills(kills, bug));
}
