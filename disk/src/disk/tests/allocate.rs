//! Tests of the modes of `fallocate`: what a process reads, and what a power cut leaves.
//!
//! `Rig::after` runs a script on a new disk (syntax in `mod.rs`; `A9` is nine `A`s, `.9` nine
//! zeros). `check` takes a script, contents that a power cut may leave, and impossible ones.

use super::*;

#[test]
fn each_mode_changes_what_a_process_reads() {
    let file = "create f; write f A4096; write f B4096; write f C4096; write f D100";
    let after = |line: &str| Rig::after(&format!("{file}; {line}")).cached();
    assert_eq!(after("keep_len f @0 99999"), "f=A4096 B4096 C4096 D100");
    assert_eq!(after("punch f @4000 200"), "f=A4000 .200 B3992 C4096 D100");
    assert_eq!(after("punch f @4096 99999"), "f=A4096 .8292");
    assert_eq!(after("zero f @12300 1000"), "f=A4096 B4096 C4096 D12 .1000");
    assert_eq!(after("collapse f @4096 4096"), "f=A4096 C4096 D100");
    assert_eq!(after("collapse f @0 8192"), "f=C4096 D100");
    assert_eq!(
        after("insert f @4096 8192"),
        "f=A4096 .8192 B4096 C4096 D100"
    );
    assert_eq!(
        after("insert f @0 4096; write f @0 E1"),
        "f=E1 .4095 A4096 B4096 C4096 D100"
    );
}

#[test]
fn moving_bytes_needs_whole_blocks_of_the_file() {
    fn assert_refused(line: &str) {
        let mut rig = Rig::after("create f; write f A9000");
        assert_eq!(rig.error_of(line), ErrorKind::InvalidInput, "{line}");
        assert_eq!(rig.cached(), "f=A9000");
    }
    assert_refused("collapse f @0 100");
    assert_refused("collapse f @100 4096");
    assert_refused("collapse f @4096 8192");
    assert_refused("insert f @12288 4096");
    assert_refused("punch f @0 0");
}

/// Like a truncation, a hole persists sector by sector, or atomically if there is a journal.
#[test]
fn a_hole_persists_like_a_truncation() {
    let script = "create f; write f A8192; sync; punch f @0 8192";
    check(script, &["f=A8192", "f=.8192", "f=.512 A7680"], &["f="]);
    let one_block = "f=.4096 A4096";
    for profile in [Profile::EXT4_ORDERED, Profile::XFS, Profile::BTRFS] {
        let rig = Rig::after_on(profile, script);
        let leaves = |content: &str| rig.can_leave(content);
        assert!(leaves("f=A8192") && leaves("f=.8192"), "{profile}");
        assert!(!leaves(one_block) && !leaves("f=.512 A7680"), "{profile}");
    }
    let synced = format!("{script}; sync f");
    check(&synced, &["f=.8192"], &["f=A8192", one_block]);
}

#[test]
fn moved_bytes_persist_at_once_where_there_is_a_log() {
    for line in ["collapse f @0 4096", "insert f @0 4096"] {
        let script = format!("create f; write f A4096; write f B4096; write f C9; sync; {line}");
        let moved = Rig::after(&script).cached();
        for profile in [Profile::EXT4_ORDERED, Profile::EXT4_JOURNAL, Profile::XFS] {
            let mut rig = Rig::after_on(profile, &script);
            let outcomes = rig.disk.outcomes(&[], 10).unwrap();
            assert_eq!(outcomes.len(), 2, "{profile} {line}");
            assert!(rig.can_leave(&moved), "{profile} {line}");
            // Syncing another file commits the journal, which includes this change.
            rig.run("create g; write g D9; sync g");
            let all = format!("{moved}; g=D9");
            assert_eq!(rig.left_by(&Fates::Lose), all, "{profile} {line}");
        }
    }
}

/// `keep_len` reserves space without changing the length. There is room for 512 + 8192 bytes.
#[test]
fn reserved_space_counts_once() {
    let mut rig = Rig::after("create f; write f A512");
    rig.disk.limit_space(Some(8192));
    rig.run("keep_len f @0 4096; write f @512 B3584; keep_len f @0 4096");
    rig.run("keep_len f @4096 4096; write f @4096 B4096");
    rig.run("write f @8192 C512");
    assert_eq!(rig.error_of("write f @8704 C1"), ErrorKind::StorageFull);
    rig.run("punch f @0 4096; write f @8704 C1");
}

/// On ext4, a data sync after an overwrite does not write the journal, so the rename is lost. If
/// the block counted as a new one, the sync would write the journal and make the rename durable.
#[test]
fn a_reserved_block_whose_data_survived_a_power_cut_is_overwritten_in_place() {
    let rig = Rig::after_on(
        Profile::EXT4_ORDERED,
        "create a; create f; allocate f 4096; sync; write f @0 A4096",
    );
    rig.disk.power_cut(&Fates::KeepAll);
    let mut rig = Rig::on(rig.disk);
    rig.run("rename a b; write f @0 B4096; sync f");
    assert_eq!(rig.left_by(&Fates::Lose), "a=; f=B4096");
}

/// With data=writeback, ext4 may show bytes of a deleted file in a new block, but not in one that
/// was reserved.
#[test]
fn a_reserved_block_shows_old_bytes_only_after_it_was_freed() {
    let old = "create old; write old O4096; create f; allocate f 4096; sync; unlink old; sync_dir";
    // Whether a power cut after the script may leave the bytes of `old` in `f`.
    let leaks = |script: &str| {
        let mut rig = Rig::after_on(Profile::EXT4_WRITEBACK, old);
        for line in script.split(';') {
            let fates = match line.trim() {
                "cut: lose all" => Fates::Lose,
                "cut: keep all" => Fates::KeepAll,
                line => {
                    rig.run(line);
                    continue;
                }
            };
            rig.disk.power_cut(&fates);
            rig = Rig::on(rig.disk);
        }
        rig.can_leave("f=O4096")
    };
    assert!(!leaks("write f @0 A4096"));
    for free in ["set_len f 0", "punch f @0 4096"] {
        assert!(leaks(&format!("{free}; write f @0 A4096")));
        assert!(leaks(&format!("{free}; sync f; write f @0 A4096")));
        // The only write came while the block was still reserved.
        assert!(!leaks(&format!("write f @0 A4096; {free}")));
        let after_cut = |cut: &str| format!("{free}; cut: {cut} all; write f @0 A4096");
        assert!(leaks(&after_cut("keep")));
        assert!(!leaks(&after_cut("lose")));
        // The freed block is reserved again before the last write.
        for sync in ["", "sync f"] {
            let again = format!("{free}; {sync}; allocate f 4096; {sync}; write f @0 A4096");
            assert!(!leaks(&again));
            assert!(!leaks(&format!("write f @0 B4096; {sync}; {again}")));
        }
    }
    assert!(!leaks("zero f @0 4096; sync f; write f @0 A4096"));
    assert!(!leaks(
        "write f @0 B4096; sync f; zero f @0 4096; sync f; write f @0 A4096"
    ));
}

/// The hole covers the reserved sectors, but only a part of their block. So the block is not freed.
#[test]
fn a_block_at_the_edge_of_a_hole_stays_reserved() {
    let mut rig = Rig::after_on(
        Profile::EXT4_WRITEBACK,
        "create old; write old O4096; create f; set_len f 8192; keep_len f @2048 2048; sync",
    );
    rig.run("unlink old; sync_dir; punch f @1024 7168; sync f; write f @0 A4096");
    assert!(!rig.can_leave("f=O4096 .4096"));
}
