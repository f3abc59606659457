//! Tests of the two ways to a new snapshot: a *save* of the local state, and an *install* of the
//! leader's, which arrives by `push(offset, data, is_last)`. `Rig::with_ten_entries` is a store
//! with the durable entries 1 to 10 of term 2. `meta(term, index)` names a snapshot's last entry.

use afterimage_engine::format::SegmentHeader;
use afterimage_engine::{Membership, SnapshotMeta};
use afterimage_testing::{LAST_PIECE, MORE_PIECES};

use super::*;

#[test]
fn the_pieces_of_an_install_come_in_order() {
    let rig = Rig::with_ten_entries();
    let mut install = rig.store.install(meta(9, 20));
    assert_eq!(install.meta(), &meta(9, 20));
    assert!(!install.push(1, vec![1; 10], MORE_PIECES), "not the first");
    assert!(install.push(0, vec![1; 600], MORE_PIECES));
    assert_eq!(install.wanted(), 600);
    for not_wanted in [0, 599, 601] {
        assert!(!install.push(not_wanted, vec![9; 10], LAST_PIECE));
    }
    while install.step().unwrap() == Step::Ran {}
    assert!(!install.has_work(), "it waits for the next");
    assert!(install.push(600, vec![2; 2], MORE_PIECES));
    assert!(install.has_work(), "one that is not the last");
    while install.step().unwrap() == Step::Ran {}
    assert!(install.push(602, vec![2; 3], LAST_PIECE));
    assert!(
        !install.push(605, vec![9; 10], LAST_PIECE),
        "that was the last"
    );
    assert!(install.has_work());
    finish(&mut install);
    assert!(!install.has_work());
    let (_, data) = rig.store.read_snapshot().unwrap().unwrap();
    assert_eq!(data, [vec![1; 600], vec![2; 5]].concat());
    // The first segment after the snapshot records the snapshot's term as the previous one.
    rig.store.write(entries(9, 21..=21));
    let headers = rig.files("seg").into_iter().map(|path| {
        let bytes = OsFs.read(&path).unwrap();
        SegmentHeader::decode(bytes.first_chunk().unwrap()).unwrap()
    });
    let newest = headers.map(Option::unwrap).max_by_key(|header| header.base);
    assert_eq!(newest.unwrap().prev.term, Term(9));
}

fn tmp_files(rig: &Rig) -> usize {
    rig.files("tmp").len()
}

#[test]
fn an_install_that_is_dropped_gives_its_space_back() {
    let rig = Rig::with_ten_entries();
    let mut install = rig.store.install(meta(9, 20));
    install.push(0, vec![1; 6000], MORE_PIECES);
    while install.step().unwrap() == Step::Ran {}
    drop(install);
    assert_eq!((rig.store.status().garbage, tmp_files(&rig)), (1, 1));
    rig.store.clean();
    assert_eq!(tmp_files(&rig), 0);
    assert!(!rig.has_seen(|e| matches!(e, Event::Purged { .. })));
    assert_eq!(rig.store.last_index(), Index(10));
}

/// A snapshot that is no newer than the current one is not taken, and its file is garbage.
#[test]
fn only_a_newer_snapshot_is_taken() {
    let rig = Rig::with_ten_entries();
    rig.store.save(meta(2, 9), vec![7; 10]);
    assert_eq!(rig.store.status().garbage, 0);
    for last in [9, 8] {
        let save = rig.store.save_snapshot(meta(2, last), source(vec![8; 10]));
        assert!(!save.run().unwrap());
        assert_eq!((rig.store.status().garbage, tmp_files(&rig)), (1, 1));
        rig.store.clean();
        assert_eq!(tmp_files(&rig), 0);
    }
    rig.store.save(meta(2, 10), vec![7; 10]);
    assert_eq!(rig.store.status().snapshot_index, Index(10));
}

/// Otherwise the log would end before the snapshot does, and could not go on.
#[test]
fn a_save_past_the_end_of_the_log_is_refused() {
    let rig = Rig::with_ten_entries();
    let save = rig.store.save_snapshot(meta(2, 11), source(vec![8; 10]));
    assert_misuse(save.run(), "not durable");
    rig.store.write(entries(2, 11..=11));
    rig.store.save(meta(2, 11), vec![7; 10]);
}

/// A membership may take 1 MiB: 8 bytes per voter, and a few for the counts. Any accepted size must
/// survive a reopen.
#[test]
fn a_membership_beyond_the_limit_is_refused() {
    let members = |voters: u64| SnapshotMeta {
        membership: Membership::of((1..=voters).map(NodeId)),
        ..meta(2, 9)
    };
    let most = (1 << 20) / 8;
    let mut accepted = 0;
    for voters in most - 3..=most + 1 {
        let rig = Rig::with_ten_entries();
        let data = source(vec![8; 10]);
        match rig.store.save_snapshot(members(voters), data).run() {
            Ok(taken) => {
                assert!(taken);
                accepted = voters;
                let snapshot = rig.reopened().store.open_snapshot().unwrap().unwrap();
                assert_eq!(snapshot.meta(), &members(voters));
            }
            refused => assert_misuse(refused, "1 MiB"),
        }
    }
    assert!((most - 3..most).contains(&accepted), "{accepted}");
}

/// Between the rename and the sync of the directory it is unknown which snapshot a crash would
/// leave.
#[test]
fn a_save_dropped_after_its_rename_poisons_the_store() {
    let rig = Rig::with_ten_entries();
    let has_name = || OsFs.open(&rig.dir.path().join("snapshot")).is_ok();
    let mut save = rig.store.save_snapshot(meta(2, 9), source(vec![8; 10]));
    while !has_name() {
        assert!(!rig.store.is_poisoned());
        assert!(save.step().is_none());
    }
    assert!(!rig.store.is_poisoned());
    drop(save);
    assert!(rig.store.is_poisoned());
    let store = rig.reopened().store;
    assert_eq!(store.status().snapshot_index, Index(9));
}

/// An install decides whether to keep the log only after all earlier batches are durable. Until
/// then it has no work, so a host that polls `has_work` does not spin.
#[test]
fn an_install_waits_for_what_was_submitted() {
    let rig = Rig::with_ten_entries();
    let mut install = rig.store.receive(meta(9, 12), vec![1; 10]);
    let ticket = rig.store.submit(entries(9, 11..=14)).unwrap();
    for _ in 0..100 {
        install.step().unwrap();
    }
    assert!(install.outcome().is_none() && !install.has_work());
    assert_eq!(install.step().unwrap(), Step::Idle);
    rig.write_up_to(ticket);
    assert!(install.has_work());
    finish(&mut install);
    assert!(install.outcome().unwrap().kept_suffix, "12 is the leader's");
    assert_eq!(rig.terms(13..=14), [9, 9]);
    drop(install);
    rig.store.save(meta(9, 13), vec![7; 10]);
    assert_eq!(rig.reopened().store.last_index(), Index(14));
}

/// Once the install has announced that it discards the log, those entries no longer count as
/// durable. A reader of them gets an error.
#[test]
fn what_an_install_discards_is_not_called_durable() {
    let rig = Rig::with_ten_entries();
    let mut reader = rig.store.reader(Index(1)).unwrap();
    reader.read(100).unwrap();
    let mut install = rig.store.receive(meta(9, 8), vec![1; 10]);
    let is_announced = |e: &Event| matches!(e, Event::TruncateRequested { from: Index(9) });
    let mut steps = 0;
    while install.outcome().is_none() {
        install.step().unwrap();
        if rig.has_seen(is_announced) {
            assert!(rig.store.durable_index() <= Index(8));
            steps += 1;
        }
    }
    assert!(steps > 1, "the rename comes later");
    assert!(!install.outcome().unwrap().kept_suffix);
    assert_eq!(rig.store.last_index(), Index(8));
    // The last term must be the snapshot's, because Raft compares it before granting a vote.
    assert_eq!(rig.store.term(Index(8)).unwrap(), install.meta().last_term);
    let purged = reader.read(100);
    assert!(matches!(purged, Err(Error::Purged { first: Index(9) })));
}
