//! Old changes become durable without a sync.

use super::*;
use crate::disk::AgeLimits;

const SECOND_US: u64 = 1_000_000;

impl Rig {
    fn run_at(&mut self, second: u64, script: &str) {
        self.run(script);
        self.disk.date_operations(second * SECOND_US);
    }

    fn worst_at(&self, now_us: u64) -> String {
        self.disk.expire_changes(now_us);
        self.left_by(&Fates::Lose)
    }
}

#[test]
fn an_entry_and_its_data_last_from_their_limits_on_and_no_sooner() {
    for (profile, entry_s, data_s) in [
        (Profile::EXT4_ORDERED, 6, 41),
        (Profile::EXT4_WRITEBACK, 6, 41),
        (Profile::EXT4_NOAUTODA, 6, 41),
        (Profile::EXT4_JOURNAL, 6, 6),
        (Profile::XFS, 32, 67),
        (Profile::BTRFS, 32, 67),
    ] {
        let mut rig = Rig::after_on(profile, "");
        rig.run_at(100, "mkdir d; create d/f; write d/f A5000");
        let (entry_us, data_us) = ((100 + entry_s) * SECOND_US, (100 + data_s) * SECOND_US);
        assert_eq!(rig.worst_at(entry_us - 1), "", "{profile}");
        if data_s > entry_s {
            assert_eq!(rig.worst_at(entry_us), "d/f=", "{profile}");
            assert_eq!(rig.worst_at(data_us - 1), "d/f=", "{profile}");
        }
        assert_eq!(rig.worst_at(data_us), "d/f=A5000", "{profile}");
        assert_eq!(rig.disk.pending(), []);
    }
}

#[test]
fn a_replaced_file_is_written_early_where_the_filesystem_does_that() {
    for (profile, truncated_s, renamed_s) in [
        (Profile::EXT4_ORDERED, 6, 6),
        (Profile::EXT4_NOAUTODA, 41, 41),
        (Profile::XFS, 32, 67),
        (Profile::BTRFS, 32, 32),
    ] {
        for (is_renamed, limit_s) in [(false, truncated_s), (true, renamed_s)] {
            let mut rig = Rig::after_on(profile, "");
            rig.run_at(0, "create f; write f A5; sync");
            if is_renamed {
                rig.run("create t; write t B5000; rename t f");
            } else {
                let file = rig.open("f");
                file.set_len(0).unwrap();
                file.write_all_at(&[b'B'; 5000], 0).unwrap();
            }
            rig.run_at(100, "write f C5");
            let limit_us = (100 + limit_s) * SECOND_US;
            assert!(!rig.worst_at(limit_us - 1).contains('B'), "{profile}");
            let left = rig.worst_at(limit_us);
            assert!(left.starts_with("f=B5000"), "{profile}: {left}");
            assert_eq!(left.contains('C'), limit_s > 32, "{profile}: {left}");
        }
    }
}

#[test]
fn an_early_write_back_needs_a_replacement_and_counts_from_the_close() {
    let mut rig = Rig::after_on(Profile::EXT4_ORDERED, "");
    rig.run_at(0, "create f; write f A5; sync");
    let file = rig.open("f");
    file.set_len(0).unwrap();
    file.write_all_at(b"B", 0).unwrap();
    rig.run_at(0, "create t; write t C5; rename t g");
    assert_eq!(rig.worst_at(20 * SECOND_US), "f=; g=");
    drop(file);
    assert_eq!(rig.worst_at(21 * SECOND_US), "f=; g=");
    assert_eq!(rig.worst_at(27 * SECOND_US - 1), "f=; g=");
    assert_eq!(rig.worst_at(27 * SECOND_US), "f=B1; g=");

    let mut rig = Rig::after_on(Profile::XFS, "");
    rig.run_at(0, "create f; sync");
    let empty = rig.open("f");
    empty.set_len(0).unwrap();
    empty.write_all_at(b"B", 0).unwrap();
    drop(empty);
    assert_eq!(rig.worst_at(SECOND_US), "f=");
    assert_eq!(rig.worst_at(60 * SECOND_US), "f=");
}

#[test]
fn ext4_and_xfs_write_early_only_if_a_block_is_not_allocated_yet() {
    let left = |profile, prepare: &str, is_renamed: bool, len: usize, age_s: u64| {
        let mut rig = Rig::after_on(profile, "");
        rig.run_at(0, "create f; write f A5; create t; sync");
        let name = if is_renamed { "t" } else { "f" };
        let file = rig.open(name);
        file.set_len(0).unwrap();
        match prepare {
            "allocate" => file.allocate(0, 4096).unwrap(),
            _ => file.write_all_at(&[b'C'; 4096], 0).unwrap(),
        }
        rig.disk.sync_all();
        file.write_all_at(&vec![b'B'; len], 0).unwrap();
        drop(file);
        if is_renamed {
            rig.run("rename t f");
        }
        rig.disk.date_operations(0);
        rig.worst_at(age_s * SECOND_US)
    };
    for (profile, is_renamed, early_s, late_s) in [
        (Profile::EXT4_ORDERED, true, 6, 41),
        (Profile::EXT4_ORDERED, false, 6, 41),
        (Profile::XFS, false, 32, 67),
    ] {
        for prepare in ["allocate", "write"] {
            let has_data =
                |len, age_s| left(profile, prepare, is_renamed, len, age_s).contains('B');
            let case = format!("{profile}, {prepare}, {is_renamed}");
            assert!(!has_data(4096, late_s - 1), "{case}");
            assert!(has_data(4096, late_s), "{case}");
            assert!(has_data(4097, early_s), "{case}");
        }
    }
    assert!(left(Profile::BTRFS, "allocate", true, 4096, 32).contains('B'));
}

#[test]
fn btrfs_does_not_write_a_file_early_that_replaces_an_empty_one() {
    let mut rig = Rig::after_on(Profile::BTRFS, "");
    rig.run_at(0, "create f; sync");
    rig.run_at(0, "create t; write t B5; rename t f");
    assert_eq!(rig.worst_at(66 * SECOND_US), "f=");
    assert_eq!(rig.worst_at(67 * SECOND_US), "f=B5");
}

#[test]
fn nothing_expires_on_posix_worst_or_after_an_error() {
    let mut rig = Rig::new();
    rig.run_at(0, "create f; write f A5");
    assert_eq!(rig.worst_at(u64::MAX), "");

    let mut rig = Rig::after_on(Profile::EXT4_ORDERED, "create f; write f A5; sync");
    rig.run_at(0, "write f @0 B5; fail_sync f");
    assert_eq!(rig.worst_at(999 * SECOND_US), "f=A5");
    rig.run_at(999, "create g");
    rig.fail("create h", "create", FaultKind::Erofs);
    rig.disk.expire_changes(u64::MAX);
    assert_eq!(rig.durable(), "f=A5");
}

#[test]
fn a_later_change_of_an_old_file_stays_pending_across_a_kill() {
    let mut rig = Rig::after_on(Profile::EXT4_ORDERED, "");
    rig.run_at(0, "create f; write f A5");
    rig.run_at(20, "kill; write f B5; write f @0 C1");
    assert_eq!(rig.worst_at(50 * SECOND_US), "f=A5");
    rig.run_at(50, "rename f g");
    let rows = rig.disk.power_cut(&Fates::Lose).fates;
    let times = BTreeSet::from_iter(rows.iter().map(|row| row.made_us));
    assert_eq!(times, [20, 50].map(|s| Some(s * SECOND_US)).into());
    // The numbers of the operations begin again, and must not get the times of earlier ones.
    rig.run_at(51, "kill; write f D5");
    // The journal has the length of an append within a block before its data.
    assert_eq!(rig.worst_at(90 * SECOND_US), "f=A5 .5");
}

#[test]
fn an_expiry_leaves_what_a_sync_at_that_age_could_have_left() {
    let steps = [
        "create f; write f A5000",
        "create t; write t B600",
        "rename t f",
        "write f C5000",
        "set_len f 100",
        "write f @50 D9000; mkdir d",
        "rename f d/f; punch d/f @4096 4096",
        "create g; allocate g 8192; write g @0 E10",
        "unlink d/f",
    ];
    let limited = Profile::ALL.map(|profile| Some((profile, AgeLimits::of(&profile)?)));
    for (profile, limits) in limited.into_iter().flatten() {
        for gap_s in [3, 11, 25] {
            let mut timed = Rig::after_on(profile, "");
            for (number, step) in (0..).zip(steps) {
                timed.run_at(number * gap_s, step);
                timed.disk.expire_changes(number * gap_s * SECOND_US);
                let mut synced = Rig::after_on(profile, "");
                for (earlier, step) in (0..=number).zip(steps) {
                    synced.run(step);
                    let age_us = (number - earlier) * gap_s * SECOND_US;
                    if age_us >= limits.data_us {
                        synced.run("sync");
                    } else if age_us >= limits.journal_us {
                        let is_late = [Profile::EXT4_NOAUTODA, Profile::XFS].contains(&profile);
                        if step == "rename t f" && !is_late {
                            synced.run("sync f");
                        }
                        synced.run("mkdir commit; rmdir commit; sync_dir");
                    }
                }
                assert_eq!(timed.cached(), synced.cached());
                let left = files_after(&timed.disk, &Fates::Lose);
                let is_possible = synced.disk.can_leave(&left, &[]);
                assert!(is_possible, "{profile}, {gap_s}, {step}: {}", show(&left));
            }
        }
    }
}
