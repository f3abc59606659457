//! Nodes of madsim that call SQLite and `std::fs` directly.

use std::time::Duration;

use afterimage_libc::mount;
use afterimage_madsim::{Crash, DiskConfig, Error, NodeDisk, Profile, Test, fs, stop_faults};
use madsim::runtime::Handle;
use madsim::time::sleep;

use crate::{EXTRA, FULL, Table, WAL};

/// Each process adds a key, and is killed with its database open.
async fn scenario(pragmas: &'static str) {
    let handle = Handle::current();
    let (id, mut acked) = (handle.create_node().build().id(), Vec::new());
    for key in 1..=6 {
        if key == 6 {
            stop_faults();
        }
        let put = handle.get_node(id).unwrap().spawn(async move {
            let table = Table::open("/sim/db", pragmas)?;
            let found = table.keys()?;
            table.put(key)?;
            madsim::task::spawn(hold(table));
            // As a reply would: a task that has met a crash point runs on until it awaits.
            sleep(Duration::from_millis(1)).await;
            Ok::<_, rusqlite::Error>(found)
        });
        match put.await {
            Ok(Ok(found)) => {
                assert!(
                    acked.iter().all(|key| found.contains(key)),
                    "a commit is lost"
                );
                acked.push(key);
            }
            failed => assert!(key < 6, "it does not recover: {failed:?}"),
        }
        handle.kill(id);
        handle.restart(id);
    }
}

async fn hold<T>(_value: T) {
    std::future::pending::<()>().await;
}

/// Without random I/O errors, two of which SQLite ignores: see the next test.
fn faulty() -> Test {
    Test::new().seeds(40).disks(
        DiskConfig::faulty()
            .io_errors(0.0)
            .profile(Profile::EXT4_ORDERED),
    )
}

#[test]
fn sqlite_ignores_two_io_errors_and_then_loses_a_commit() {
    let _mount = mount("/sim");
    let disks = DiskConfig::faulty().profile(Profile::EXT4_ORDERED);
    let finds = |pragmas, fault: &str| {
        (0..400).any(|seed| {
            let test = Test::new().disks(disks.clone()).first_seed(seed).seeds(1);
            let text = test
                .try_run(|| scenario(pragmas))
                .err()
                .map(|error| error.to_string());
            text.is_some_and(|text| text.contains("a commit is lost") && text.contains(fault))
        })
    };
    // It then leaves out the directory's sync.
    assert!(finds(EXTRA, "open       .  FAULT"));
    // It then takes a hot journal for missing, and a later start rolls that back.
    assert!(finds(WAL, "len        db-journal  FAULT"));
}

#[test]
fn a_connection_that_another_run_has_leaked_changes_nothing() {
    let _mount = mount("/sim");
    let before = faulty().run(|| scenario(EXTRA));
    Test::new().allow_unfired_faults().seeds(1).run(|| async {
        let leak = async { std::mem::forget(Table::open("/sim/db", EXTRA).unwrap()) };
        Handle::current()
            .create_node()
            .build()
            .spawn(leak)
            .await
            .unwrap();
    });
    assert_eq!(faulty().run(|| scenario(EXTRA)), before);
}

#[test]
fn safe_settings_pass_with_the_same_bytes_in_another_process() {
    let _mount = mount("/sim");
    let test = faulty().check_determinism();
    let reports = [EXTRA, WAL].map(|pragmas| test.run(|| scenario(pragmas)));
    crate::assert_same_in_another_process(reports);
}

#[test]
fn the_default_loses_a_commit_at_a_named_line() {
    let _mount = mount("/sim");
    let text = faulty().try_run(|| scenario(FULL)).unwrap_err().to_string();
    let words = ["=> lost", "unlink", "db-journal", &Table::put_place()];
    assert!(
        text.lines()
            .any(|line| words.iter().all(|it| line.contains(it))),
        "{text}"
    );
}

#[test]
fn sqlite_loses_commits_on_the_worst_filesystem_that_posix_permits() {
    let _mount = mount("/sim");
    let test = Test::new()
        .first_seed(150)
        .seeds(1000)
        .disks(DiskConfig::faulty().io_errors(0.0));
    for (pragmas, cause) in [
        (EXTRA, "db-journal @0+512 garbage"),
        (WAL, "sync_dir   .  FAULT"),
    ] {
        let text = test.try_run(|| scenario(pragmas)).unwrap_err().to_string();
        assert!(text.contains(cause), "{text}");
    }
}

#[test]
fn both_interfaces_see_the_nodes_own_files() {
    let _mount = mount("/sim");
    Test::new().allow_unfired_faults().seeds(3).run(|| async {
        for _ in 0..2 {
            let task = Handle::current().create_node().build().spawn(async {
                assert!(!std::fs::exists("/sim/file").unwrap());
                fs::write("/sim/file", "x").await.unwrap();
                assert_eq!(std::fs::read("/sim/file").unwrap(), b"x");
            });
            task.await.unwrap();
        }
    });
}

#[test]
fn destructors_of_a_killed_process_do_not_reach_the_next() {
    struct RemovesOnDrop;
    impl Drop for RemovesOnDrop {
        fn drop(&mut self) {
            let _fenced = std::fs::remove_file("/sim/file");
        }
    }
    let _mount = mount("/sim");
    Test::new().seeds(20).run(|| async {
        let handle = Handle::current();
        let node = handle.create_node().init(|| async {
            std::fs::write("/sim/file", "x").unwrap();
            hold(RemovesOnDrop).await;
        });
        let id = node.build().id();
        for _ in 0..3 {
            sleep(Duration::from_secs(1)).await;
            assert!(NodeDisk::of(id).files().contains_key("file"));
            NodeDisk::of(id).kill(Crash::Process);
            handle.restart(id);
        }
    });
}

#[test]
fn data_that_no_power_cut_would_reach_fails_the_seed() {
    let mount = mount("/sim");
    let real = concat!(env!("CARGO_TARGET_TMPDIR"), "/escaped");
    for (in_closure, in_task, reason) in [
        ("/dev/null", real, "real disk"),
        ("/sim/a", "/sim/b", "no node"),
    ] {
        let result = Test::new().try_run(|| async move {
            let handle = Handle::current();
            let node = handle.create_node().init(move || {
                let _ignored = std::fs::write(in_closure, "x");
                async move {
                    let _ignored = std::fs::write(in_task, "x");
                    fs::write("other", "x").await.unwrap();
                }
            });
            node.build();
            sleep(Duration::from_secs(1)).await;
        });
        assert!(
            matches!(&result, Err(Error::Failed(it)) if it.message.contains(reason)),
            "{result:?}"
        );
        assert_eq!(mount.take_escapes().len(), 1);
    }
}
