//! Tests of what each profile does after a failed sync. `mod.rs` explains the scripts, which run on
//! `posix-worst` unless a test names a profile.

use super::*;

/// After a failed sync, the cache considers the page written although it is not on the disk.
#[test]
fn after_a_failed_sync_the_next_one_succeeds_without_the_data() {
    let script = "create f; write f A512; sync f; sync_dir; write f @0 B512; write f C512
                  fail_sync f; sync f";
    let mut rig = Rig::after(script);
    assert_eq!(rig.cached(), "f=B512 C512");
    assert_eq!(rig.durable(), "f=A512 .512");
    // The sync that returned `Ok` persisted the length, but no data. Some sectors may have been
    // written before the error.
    check(
        script,
        &["f=A512 .512", "f=B512 .512", "f=A512 C512", "f=B512 C512"],
        &["f=A512"],
    );
    rig.run("evict");
    assert_eq!(rig.cached(), "f=A512 .512");
    check(
        &format!("{script}; evict"),
        &["f=A512 .512"],
        &["f=B512 .512", "f=A512 C512"],
    );
}

#[test]
fn the_page_of_a_failed_sync_survives_a_kill_but_no_power_cut() {
    let script = "create f; sync_dir; write f A600; fail_sync f; kill; sync f";
    let rig = Rig::after(script);
    let mut read = [0; 600];
    assert_eq!(rig.open("f").read_at(&mut read, 0).unwrap(), 600);
    assert_eq!(read, [b'A'; 600]);
    assert_eq!(rig.left_by(&Fates::Lose), "f=.600");
}

#[test]
fn truncated_bytes_do_not_return_after_a_failed_sync_and_an_eviction() {
    let rig = Rig::after(
        "create f; write f A1024; sync f; set_len f 100; fail_sync f; evict; set_len f 1024",
    );
    assert_eq!(rig.cached(), "f=A100 .924");
}

#[test]
fn after_a_failed_sync_only_sectors_written_again_are_synced() {
    check(
        "create f; sync_dir; write f A600; fail_sync f; write f @0 B100; sync f",
        &["f=B100 A412 .88", "f=B100 A500"],
        &["f=.600", "f=A600"],
    );
    let rig = Rig::after("create f; sync_dir; write f A600; fail_sync f; write f @0 B100; evict");
    // The first sector was written again, so all of its 512 bytes stay. The other 88 are lost.
    assert_eq!(rig.cached(), "f=B100 A412 .88");
}

#[test]
fn a_failed_sync_is_reported_once_by_each_open_handle() {
    let rig = Rig::after("create f; write f A1");
    let (one, other) = (rig.open("f"), rig.open("f"));
    rig.disk.arm_fail(fail("sync", 1, FaultKind::Eio));
    assert!(is_injected(&one.sync(SyncMode::Data).unwrap_err()));
    one.sync(SyncMode::Data).unwrap();
    assert!(is_injected(&other.sync(SyncMode::Data).unwrap_err()));
    other.sync(SyncMode::Data).unwrap();
    rig.open("f").sync(SyncMode::Data).unwrap();
}

#[test]
fn a_failed_directory_sync_leaves_the_names_pending() {
    let mut rig = Rig::after("create f");
    rig.fail("sync_dir", "sync_dir", FaultKind::Eio);
    assert_eq!(rig.left_by(&Fates::Lose), "");
    assert_eq!(rig.left_by(&Fates::KeepAll), "f=");
    rig.run("sync_dir");
    assert_eq!(rig.left_by(&Fates::Lose), "f=");
}

#[test]
fn the_profile_decides_how_much_of_a_failed_page_a_later_write_saves() {
    let script = "create f; sync_dir; write f A5000; fail_sync f; write f B100; sync f";
    for (profile, durable) in [
        (Profile::POSIX_WORST, "f=.4608 A392 B100"),
        (Profile::EXT4_ORDERED, "f=.4096 A904 B100"),
        (Profile::EXT4_WRITEBACK, "f=.4096 A904 B100"),
        (Profile::EXT4_NOAUTODA, "f=.4096 A904 B100"),
        (Profile::XFS, "f=.4096 A904 B100"),
        (Profile::BTRFS, "f=.5000 B100"),
    ] {
        let mut rig = Rig::after_on(profile, script);
        assert_eq!(rig.left_by(&Fates::Lose), durable, "{profile}");
        rig.run("evict");
        assert_eq!(rig.cached(), durable, "{profile}");
    }
}

#[test]
fn btrfs_reverts_the_writes_of_a_failed_sync_but_no_truncation() {
    for (changes, left) in [
        ("write f @0 B600", "f=A1024"),
        ("set_len f 100; write f @0 B600", "f=A100 .500"),
    ] {
        let script = format!("create f; write f A1024; sync f; {changes}; fail_sync f");
        let mut rig = Rig::after_on(Profile::BTRFS, &script);
        assert_eq!(rig.cached(), left);
        assert_eq!(rig.left_by(&Fates::KeepAll), left);
        rig.run("sync f");
        assert_eq!(rig.left_by(&Fates::Lose), left);
    }
}

#[test]
fn a_failed_commit_of_journaled_data_makes_the_filesystem_read_only() {
    let script = "create f; write f A9; sync f; write f B9";
    for (line, pattern) in [("sync f", "sync"), ("sync_dir", "sync_dir")] {
        let mut rig = Rig::after_on(Profile::EXT4_JOURNAL, script);
        rig.fail(line, pattern, FaultKind::Eio);
        rig.run("kill; sync");
        assert!(rig.disk.is_read_only());
        assert_eq!(rig.error_of("sync f"), ErrorKind::ReadOnlyFilesystem);
        assert_eq!(rig.cached(), "f=A9 B9");
        assert!(rig.can_leave("f=A9") && rig.can_leave("f=A9 B9"));
        rig.disk.power_cut(&Fates::Lose);
        Rig::on(rig.disk).run("write f C1; sync f");
    }
    let mut rig = Rig::after_on(Profile::EXT4_JOURNAL, script);
    rig.fail("sync f", "sync", FaultKind::Enospc);
    assert!(!rig.disk.is_read_only());
}
