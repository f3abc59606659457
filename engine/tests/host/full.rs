//! A log fills a small real disk (a tmpfs), and recovers by a snapshot and a purge.

use std::ffi::OsStr;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use afterimage_engine::fs::OsFs;
use afterimage_engine::raft::LogView;
use afterimage_engine::store::{Options, Store};
use afterimage_engine::threads::{Meter, Threads};
use afterimage_prerequisites::require;
use afterimage_testing::{batch, host, meta, source, wait_until};

use crate::host::child::{is_child, run_test};

const MIB: u64 = 1 << 20;

/// Runs `program` in new user and mount namespaces, where it may mount a tmpfs that disappears with
/// it.
fn in_namespaces(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new("unshare");
    command.args(["--map-root-user", "--mount"]).arg(program);
    command
}

/// Whether the system allows that.
fn may_mount() -> Result<(), String> {
    let mut mount = in_namespaces("mount");
    let tried = mount.args(["-t", "tmpfs", "tmpfs", "/tmp"]).output();
    let refusal = match tried {
        Ok(output) if output.status.success() => return Ok(()),
        Ok(output) => String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        Err(error) => format!("unshare: {error}"),
    };
    Err(format!("no tmpfs can be mounted: {refusal}"))
}

fn open(meter: &Arc<Meter>, dir: &Path) -> Threads {
    let options = Options {
        segment_bytes: MIB,
        ..Options::default()
    };
    let (store, _) = Store::open(meter.host(host(OsFs)), dir, options)
        .run()
        .unwrap();
    Threads::start(store).unwrap()
}

/// Appends until the log has waited for space several times in a row. Returns the last durable
/// index.
fn fill(meter: &Meter, threads: &Threads) -> u64 {
    let stalls = || meter.stats(threads.store()).stalls;
    loop {
        let next = threads.store().last_index().0 + 1;
        let ticket = threads.append(batch(next, 50_000)).unwrap();
        let before = stalls();
        let is_durable = || threads.store().persisted() >= ticket;
        wait_until("the batch is durable or the log stalls", || {
            is_durable() || stalls() > before + 2
        });
        if !is_durable() {
            return threads.store().durable_index().0;
        }
    }
}

#[test]
fn a_store_that_has_filled_its_disk_opens_saves_purges_and_goes_on() {
    const TEST: &str =
        "host::full::a_store_that_has_filled_its_disk_opens_saves_purges_and_goes_on";
    if !is_child() {
        require!(may_mount());
        let mut child = in_namespaces(std::env::current_exe().unwrap());
        assert!(run_test(&mut child, TEST).success());
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let size = format!("size={}", 12 * MIB);
    let mount = ["-t", "tmpfs", "-o", &size, "tmpfs"];
    let mounted = Command::new("mount").args(mount).arg(dir.path()).status();
    assert!(mounted.unwrap().success());
    let log = dir.path().join("log");
    let meter = Arc::new(Meter::default());
    let mut snapshot_index = 0;
    for round in 0..3u8 {
        let threads = open(&meter, &log);
        let last = fill(&meter, &threads);
        assert!(last > snapshot_index, "round {round}: nothing fits");
        // The close reports that the waiting batch is not durable.
        assert!(threads.close().unwrap_err().is_no_space());
        let threads = open(&meter, &log);
        assert_eq!(threads.store().durable_index().0, last);
        fill(&meter, &threads); // so that a batch waits for space during the save
        let state = vec![round; MIB as usize];
        let saved = threads.save_snapshot(meta(1, last), source(state));
        assert!(saved.unwrap());
        // The purge after the snapshot frees space, so the waiting batch can be written.
        threads.sync().unwrap();
        threads.close().unwrap();
        snapshot_index = last;
    }
}
