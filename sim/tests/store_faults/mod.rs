//! Injects single faults into one store on a simulated disk, and checks that acknowledged data
//! survives. `Rig` (`rig.rs`) holds the disk: `rig.fail(pattern, n, fault)` fails the n-th matching
//! operation, and `rig.cut_power()` loses all unsynced data. Entries are given as `(term, index)`.
//! `drain` runs the writer, and returns whether it stalled for lack of space.

mod crashed;
mod follower;
mod full;
mod reopen;
mod rig;
mod workload;

use std::path::Path;

use afterimage_engine::store::{Options, Store};
use afterimage_engine::{Corruption, Error, Index, Step};
use afterimage_sim::disk::{Fates, FaultKind};
use afterimage_testing::{LAST_PIECE, MORE_PIECES, StoreExt, meta, source};

use rig::{Rig, drain, install, submit, terms, write};

#[test]
fn a_directory_is_durable_in_its_parent_before_anything_is_promised() {
    // The first open creates the directory, and then fails to sync its parent.
    let rig = Rig::new();
    rig.fail("sync_dir:.", 1, FaultKind::Eio);
    assert!(rig.open().is_err());
    let store = rig.open().unwrap();
    write(&store, &[(1, 1), (1, 2)]);
    assert_eq!(store.durable_index(), Index(2));
    rig.cut_power();
    assert_eq!(terms(&rig.open().unwrap()), [1, 1]);
}

/// The log has three entries of term 1. The install of a snapshot that ends at `(2, 2)` has stopped
/// just after its rename. The terms conflict, so the next open may discard the log. Checks that a
/// fourth entry is not acknowledged, or else survives.
fn check_next_append(rig: &Rig, store: Store, what: &str) {
    let acked = submit(&store, &[(1, 4)]).and_then(|_| drain(&mut store.writer()));
    let acked = acked.is_ok() && store.durable_index() == Index(4);
    drop(store);
    rig.disk.kill();
    let found = terms(&rig.open().unwrap());
    assert!(!acked || found == [1, 1, 1, 1], "{what}: left {found:?}");
}

#[test]
fn a_failed_directory_sync_in_an_install_poisons_the_store() {
    for fault in [FaultKind::Enospc, FaultKind::Eio] {
        let rig = Rig::new();
        let store = rig.open().unwrap();
        write(&store, &[(1, 1), (1, 2), (1, 3)]);
        rig.fail("sync_dir:raft", 1, fault);
        let mut install = install(&store, 2, 2);
        while install.step().is_ok() {
            assert!(install.outcome().is_none());
        }
        drop(install);
        check_next_append(&rig, store, fault.as_str());
    }
}

/// The log's sync fails after each step of a save in turn, up to the save's rename.
#[test]
fn a_poisoned_store_publishes_no_snapshot() {
    for steps in 0.. {
        let rig = Rig::new();
        let has_snapshot = || rig.disk.cached_files().contains_key("raft/snapshot");
        let store = rig.open().unwrap();
        write(&store, &[(1, 1)]);
        let mut save = store.save_snapshot(meta(1, 1), source(vec![9]));
        (0..steps).for_each(|_| drop(save.step()));
        if has_snapshot() {
            break;
        }
        rig.fail("sync:log-*", 1, FaultKind::Eio);
        submit(&store, &[(1, 2)]).unwrap();
        assert!(drain(&mut store.writer()).is_err());
        assert!(save.run().is_err() && !has_snapshot(), "after {steps}");
    }
}

#[test]
fn an_install_dropped_after_its_rename_poisons_the_store() {
    let rig = Rig::new();
    let store = rig.open().unwrap();
    write(&store, &[(1, 1), (1, 2), (1, 3)]);
    let mut install = install(&store, 2, 2);
    while !rig.disk.cached_files().contains_key("raft/snapshot") {
        install.step().unwrap();
    }
    drop(install);
    check_next_append(&rig, store, "dropped");
}

#[test]
fn terms_that_go_back_are_refused_where_entries_are_replaced_too() {
    let rig = Rig::new();
    let store = rig.open().unwrap();
    write(&store, &[(1, 1), (5, 2), (5, 3)]);
    let mut writer = store.writer();
    let refused = submit(&store, &[(4, 3)]);
    drain(&mut writer).unwrap();
    let promised = terms(&store);
    drop((store, writer));
    rig.disk.kill();
    assert_eq!(terms(&rig.open().unwrap()), promised);
    assert!(matches!(refused, Err(Error::Misuse(_))), "{refused:?}");
}

#[test]
fn an_install_does_not_hold_the_space_that_the_writer_waits_for() {
    let rig = Rig::new();
    let store = rig.open().unwrap();
    let mut writer = store.writer();
    write(&store, &[(1, 1)]);
    let mut install = store.install(meta(1, 9));
    assert!(install.push(0, vec![5; 4096], MORE_PIECES));
    while install.has_work() {
        install.step().unwrap();
    }
    rig.disk.limit_space(Some(0));
    submit(&store, &[(1, 2), (1, 3), (1, 4), (1, 5), (1, 6)]).unwrap();
    assert!(drain(&mut writer).unwrap(), "the disk is full");
    assert!(install.push(4096, vec![5; 10], LAST_PIECE));
    let failed = (0..1000).find_map(|_| {
        let _ = drain(&mut writer).unwrap();
        install.step().err()
    });
    assert!(failed.is_some_and(|e| e.is_no_space()), "it never ends");
    drop(install);
    store.clean();
    assert!(!drain(&mut writer).unwrap(), "the space is back");
    assert_eq!(store.durable_index(), Index(6));
}

/// `EioDone`: the create returns an error, but the file exists.
#[test]
fn a_commit_hint_whose_file_is_there_after_an_error_is_written_in_the_end() {
    let rig = Rig::with(Options {
        commit_hint_every: 1,
        reserve_bytes: 0,
        ..Options::default()
    });
    let store = rig.open().unwrap();
    write(&store, &[(1, 1)]);
    store.hint_commit(Index(1));
    let mut hint_writer = store.hint_writer();
    rig.fail("create:commit", 1, FaultKind::EioDone);
    while hint_writer.step().unwrap() != Step::Stalled {}
    while hint_writer.has_work() {
        assert_eq!(hint_writer.step().unwrap(), Step::Ran);
    }
    drop((store, hint_writer));
    rig.disk.kill();
    let (_, report) = rig.opening().run().unwrap();
    assert_eq!(report.commit_hint, Index(1));
}

/// The hard state's two slots are written in turn, so a corrupt one may have held the latest vote.
/// The open refuses it, unless it is known to be the older slot or `accept_bad_slot` is set.
#[test]
fn a_bad_slot_of_the_hard_state_is_refused_by_default() {
    // After the first open, slot 0 is the newer one.
    for (slot, must_refuse) in [(0, true), (1, false)] {
        let mut rig = Rig::new();
        drop(rig.open().unwrap());
        rig.disk.power_cut(&Fates::KeepAll);
        rig.rot("hardstate", slot);
        let before = rig.disk.image_hash();
        match rig.open() {
            Err(Error::Corrupt { path, offset, what }) => {
                assert_eq!(path, Path::new("/raft/hardstate"));
                assert_eq!(offset, u64::from(slot) * 512);
                assert_eq!(what, Corruption::HardStateSlot);
            }
            Ok(_) if !must_refuse => continue,
            other => panic!("slot {slot}: {other:?}"),
        }
        rig.disk.kill();
        assert_eq!(rig.disk.image_hash(), before, "slot {slot}");
        rig.options.accept_bad_slot = true;
        let (_store, report) = rig.opening().run().unwrap();
        assert!(report.bad_hard_state_slot, "slot {slot}");
        // That open has rewritten the slot, so the option is no longer needed.
        rig.options.accept_bad_slot = false;
        assert!(rig.open().is_ok(), "slot {slot}");
    }
}
