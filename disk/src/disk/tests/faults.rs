//! Tests of injected errors, and of the usual errors of a filesystem. `mod.rs` explains the
//! scripts, and contents such as `f=A512 .512` (512 `A`, then 512 zeros). Its `check` takes a
//! script, contents that a power cut may then leave, and contents that it must not leave.
//!
//! `fail(pattern, nth, fault)` hits the `nth` operation that matches `kind` or `kind:file`.
//! `rig.fail(line, pattern, fault)` injects such a fault into one line of a script.

use super::*;

/// As on ext4 with data=journal or data_err=abort.
#[test]
fn an_error_may_make_the_filesystem_read_only_until_the_power_is_off() {
    let mut rig = Rig::after("create f; write f A512; sync f; create g; sync_dir");
    rig.run("write f @0 B1024; write g C100; rename g h; create i");
    let file = rig.open("f");
    rig.disk.arm_fail(fail("sync:f", 1, FaultKind::Erofs));
    assert!(is_injected(&file.sync(SyncMode::Data).unwrap_err()));
    let cached = "f=B1024; h=C100; i=";
    for restart in ["", "kill"] {
        rig.run(restart);
        for line in [
            "create j",
            "mkdir d",
            "write f D9",
            "set_len f 3",
            "allocate f 9999",
            "sync f",
            "sync h",
            "rename h g",
            "unlink h",
            "sync_dir",
        ] {
            let error = rig.step(line).expect_err(line);
            assert_eq!(error.kind(), ErrorKind::ReadOnlyFilesystem, "{line}");
            assert!(is_injected(&error), "{line}");
        }
        // An operation that would change nothing gets the usual answer.
        let exists = rig.step("create h").unwrap_err();
        assert_eq!(exists.kind(), ErrorKind::AlreadyExists);
        assert_eq!(rig.fs.list(Path::new("")).unwrap().len(), 3);
        rig.run("sync; evict"); // Even a sync of the whole disk changes nothing.
        assert_eq!(rig.cached(), cached);
    }
    // No unsynced change reaches the disk, even if the power cut is told to keep all.
    assert!(rig.disk.pending().is_empty());
    let predicted = rig.disk.outcome_hash(&Fates::KeepAll);
    let report = rig.disk.power_cut(&Fates::KeepAll);
    assert_eq!(rig.disk.image_hash(), predicted);
    assert_eq!((report.kept, report.keep), (0, Keep::default()));
    assert_eq!(rig.durable(), "f=A512; g=");
    let mut rig = Rig::on(rig.disk);
    rig.run("write f E1; sync f; rename g h; sync_dir");
    assert_eq!(rig.left_by(&Fates::Lose), "f=A512 E1; h=");
}

#[test]
fn a_directory_sync_may_turn_it_read_only_too() {
    let mut rig = Rig::after("create f; sync f");
    rig.fail("sync_dir", "sync_dir", FaultKind::Erofs);
    assert!(rig.disk.fork().is_read_only());
    assert!(rig.can_leave("") && !rig.can_leave("f="));
    assert_eq!(rig.disk.outcomes(&[], /* limit */ 9).unwrap().len(), 1);
    assert_eq!(rig.left_by(&Fates::KeepAll), "");
}

/// After an error, the caller does not know whether the operation was done.
#[test]
fn an_operation_may_be_done_and_report_an_error() {
    let check_both = |line: &str, pattern: &str, not_done: &str, done: &str| {
        for (fault, expected) in [(FaultKind::Eio, not_done), (FaultKind::EioDone, done)] {
            let mut rig = Rig::after("create f; write f A9; sync f; create g; sync_dir");
            rig.fail(line, pattern, fault);
            assert_eq!(rig.cached(), expected, "{line}");
            rig.run("sync_dir");
            assert!(rig.disk.disk.state().open.is_empty()); // No handle has leaked.
        }
    };
    check_both("rename f g", "rename:g", "f=A9; g=", "g=A9");
    check_both("rename f h", "rename", "f=A9; g=", "g=; h=A9");
    check_both("unlink f", "unlink", "f=A9; g=", "g=");
    check_both("create h", "create", "f=A9; g=", "f=A9; g=; h=");
    check_both("set_len f 3", "set_len", "f=A9; g=", "f=A3; g=");
    let mut rig = Rig::after("create f; write f A9");
    rig.fail("sync_dir", "sync_dir", FaultKind::EioDone);
    assert_eq!(rig.left_by(&Fates::Lose), "f=");
}

/// A caller that appends at the end of the file after a failed append leaves a hole of zeros. No
/// later sync removes it.
#[test]
fn a_failed_append_may_leave_zeros() {
    let seen = over_seeds(60, |rig| {
        rig.run("create f; write f A512; sync f; sync_dir");
        rig.disk.arm_fail(fail("write", 1, FaultKind::Eio));
        let error = rig.step("write f B1024").unwrap_err();
        assert!(is_injected(&error) && error.kind() == ErrorKind::Other);
        rig.run("write f C100; sync f");
        rig.disk.power_cut(&Fates::Lose);
        rig.durable()
    });
    let possible = [
        "f=A512 .1024 C100",
        "f=A512 B1024 C100",
        "f=A512 B512 .512 C100",
        "f=A512 C100",
    ];
    assert_eq!(seen, possible);
}

#[test]
fn failures_hit_the_operation_they_wait_for_and_change_nothing() {
    let mut rig = Rig::after("create f; write f A9");
    for pattern in [
        "open:f", "rename:g", "unlink", "list", "create:h", "set_len", "allocate",
    ] {
        rig.disk.arm_fail(fail(pattern, 1, FaultKind::Eio));
    }
    for line in [
        "open f",
        "rename f g",
        "unlink f",
        "create h",
        "set_len f 3",
        "allocate f 99",
    ] {
        let error = rig.step(line).expect_err(line);
        assert!(is_injected(&error), "{line}: {error}");
    }
    assert!(is_injected(&rig.fs.list(Path::new("")).unwrap_err()));
    assert_eq!(rig.cached(), "f=A9");
    rig.disk.arm_fail(fail("read:f", 2, FaultKind::Eio));
    rig.disk.arm_fail(fail("read:g", 1, FaultKind::Eio));
    let file = rig.open("f");
    let mut read = [0; 20];
    assert_eq!(file.read_at(&mut read, 0).unwrap(), 9);
    assert!(is_injected(&file.read_at(&mut read, 0).unwrap_err()));
    assert_eq!(rig.disk.disarm_fails(), 1); // Only `read:g` has not fired.
}

#[test]
fn short_operations_handle_at_least_a_byte_and_go_on() {
    let rig = Rig::after("create f");
    let file = rig.open("f");
    rig.disk.arm_fail(fail("write", 1, FaultKind::Short));
    let written = file.write_at(&[b'A'; 100], 0).unwrap();
    assert!((1..100).contains(&written));
    assert_eq!(file.len().unwrap(), written as u64);

    rig.disk.short_io("1/2".parse().unwrap());
    rig.disk.record_ops(true);
    for n in 0..50 {
        file.write_all_at(&[b'A'; 100], n * 100).unwrap();
    }
    assert_eq!(rig.cached(), "f=A5000");
    let is_short = |op: &OpRecord| op.outcome == OpOutcome::Injected(FaultKind::Short);
    assert!(rig.disk.take_ops().into_iter().filter(is_short).count() > 20);
    assert_eq!(file.write_at(b"B", 0).unwrap(), 1);
    assert_eq!(file.write_at(b"", 0).unwrap(), 0);
}

#[test]
fn a_full_disk_refuses_what_needs_space_and_only_that() {
    let mut rig = Rig::after("create f; create g; write f A1024");
    rig.disk.limit_space(Some(1024));
    let full = |result: io::Result<()>| {
        let error = result.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::StorageFull);
        assert!(is_injected(&error));
    };
    let file = rig.open("g");
    assert_eq!(file.write_at(&[b'B'; 2000], 100).unwrap(), 1024 - 100);
    full(file.write_at(b"C", 1024).map(drop));
    full(rig.step("create h"));
    full(rig.step("allocate g 4096"));
    rig.run("write f @0 D1024; set_len g 9000; rename g h; sync_dir; sync f");
    // Removing the name of a closed file frees the space, and so does removing the bytes.
    drop(file);
    rig.run("unlink h; write f E1024");
    full(rig.step("write f E1"));
    rig.run("set_len f 512; write f F1000");
    rig.disk.limit_space(None);
    rig.run("write f G90000");
}

#[test]
fn an_injected_lack_of_space_can_hit_a_sync() {
    let rig = Rig::after("create f; sync_dir; write f A9");
    let file = rig.open("f");
    rig.disk.arm_fail(fail("sync", 1, FaultKind::Enospc));
    let error = file.sync(SyncMode::Data).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::StorageFull);
    file.sync(SyncMode::Data).unwrap();
    assert_eq!(rig.left_by(&Fates::Lose), "f=.9");
}

#[test]
fn list_shows_one_directory_in_no_order() {
    let rig = Rig::after("mkdir d; create d/x; create a; create b; create c; create d-e");
    let mut orders = BTreeSet::new();
    for _ in 0..20 {
        let mut names = rig.fs.list(Path::new("./")).unwrap();
        orders.insert(names.clone());
        names.sort();
        assert_eq!(names, ["a", "b", "c", "d", "d-e"]);
    }
    assert!(orders.len() > 5, "{orders:?}");
    assert_eq!(rig.fs.list(Path::new("/d")).unwrap(), ["x"]);
}

#[test]
fn an_unlinked_file_lives_on_in_its_handles() {
    let mut rig = Rig::after("create f; write f A9");
    let file = rig.open("f");
    rig.run("unlink f; sync_dir; create f");
    let mut read = [0; 9];
    assert_eq!(file.read_at(&mut read, 0).unwrap(), 9);
    file.write_at(b"B", 0).unwrap();
    file.sync(SyncMode::All).unwrap();
    assert_eq!(rig.cached(), "f=");
    assert_eq!(rig.disk.disk.state().inodes.len(), 2);
    drop(file);
    assert_eq!(rig.disk.disk.state().inodes.len(), 1);
}

#[test]
fn a_write_through_makes_only_its_own_range_durable() {
    for (profile, durable) in [
        (Profile::POSIX_WORST, "f=A4608 C512 A3072"),
        (Profile::XFS, "f=A4096 B512 C512 A3072"),
    ] {
        let script = "create f; write f A8192; sync; write f @0 B4608";
        let rig = Rig::after_on(profile, script);
        rig.disk.direct_io(true);
        let file = rig.fs.open(Path::new("f")).unwrap();
        let bytes = [vec![b'C'; 512], vec![b'A'; 3072]].concat();
        file.write_through(&bytes, 4608).unwrap().unwrap();
        assert_eq!(rig.left_by(&Fates::Lose), durable, "{profile}");
    }
}

#[test]
fn a_write_through_zeroes_the_rest_of_its_block() {
    let rig = Rig::after("create f; write f A5000; sync");
    rig.disk.direct_io(true);
    let file = rig.fs.open(Path::new("f")).unwrap();
    file.write_through(b"BB", 10).unwrap().unwrap();
    assert_eq!(rig.durable(), "f=A10 B2 .4084 A904");
}

#[test]
fn an_unlinked_file_keeps_its_space_while_it_is_open() {
    let mut rig = Rig::after("create f; write f A1024; sync");
    let file = rig.fs.open(Path::new("f")).unwrap();
    rig.disk.limit_space(Some(0));
    rig.run("unlink f; sync");
    assert_eq!(rig.fs.free_space(Path::new("")), Some(0));
    drop(file);
    assert_eq!(rig.fs.free_space(Path::new("")), Some(1024));
}
