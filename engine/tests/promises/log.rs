//! Which batches and truncations a store refuses, and which batches it writes together, as a
//! *group* with one sync. `Rig::with_ten_entries` is a store with durable entries 1 to 10 of term
//! 2, 100 bytes each. `entry`, `entries` and `meta` (of a snapshot) take the term, then the index.

use super::*;

#[test]
fn invalid_batches_are_refused_and_the_store_stays_usable() {
    let rig = Rig::with_ten_entries();
    rig.store.save(meta(2, 4), vec![7; 10]);
    let before = rig.store.status();
    let submit = |batch| rig.store.submit(batch);
    assert_misuse(submit(entries(2, 12..=12)), "gap after the log");
    assert_misuse(submit(entries(3, 4..=5)), "snapshot covers");
    assert_misuse(submit(entries(1, 11..=11)), "below that of the one before");
    let gap = vec![entry(2, 11, 1), entry(2, 13, 1)];
    assert_misuse(submit(Batch::from(gap)), "have a gap");
    let back = vec![entry(3, 11, 1), entry(2, 12, 1)];
    assert_misuse(submit(Batch::from(back)), "decrease");
    assert_eq!(rig.store.status(), before);
    rig.store.write(vec![entry(2, 11, 1), entry(3, 12, 1)]);
    rig.store.write(entries(4, 5..=5));
    assert_eq!(rig.store.last_index(), Index(5));
    assert!(!rig.store.is_poisoned());
    assert_eq!(rig.reopened().terms(5..=5), [4]);
}

#[test]
fn a_truncation_goes_down_to_the_snapshot_and_no_further() {
    let rig = Rig::with_ten_entries();
    rig.store.save(meta(2, 4), vec![7; 10]);
    let truncate = |from| rig.store.truncate_suffix(Index(from));
    assert_misuse(truncate(0), "no entry 0");
    assert_misuse(truncate(1), "snapshot covers");
    assert_misuse(truncate(4), "snapshot covers");
    for beyond in [11, 12, 1000] {
        rig.write_up_to(truncate(beyond).unwrap());
        assert_eq!(rig.store.last_index(), Index(10), "nothing to drop");
    }
    rig.write_up_to(truncate(10).unwrap());
    assert_eq!(rig.store.last_index(), Index(9));
    rig.write_up_to(truncate(5).unwrap());
    assert_eq!(rig.store.last_index(), Index(4));
    assert_eq!(rig.store.status().cached_bytes, 400);
    assert_eq!(rig.reopened().store.last_index(), Index(4));
}

/// Unlike above, the install discards the log, so the terms of the covered entries are unknown.
#[test]
fn a_truncation_below_an_installed_snapshot_is_refused() {
    let rig = Rig::with_ten_entries();
    let mut install = rig.store.receive(meta(9, 20), vec![1; 10]);
    finish(&mut install);
    for from in [1, 10, 20] {
        assert_misuse(rig.store.truncate_suffix(Index(from)), "snapshot covers");
    }
    rig.write_up_to(rig.store.truncate_suffix(Index(21)).unwrap());
    assert_eq!(rig.store.last_index(), Index(20));
}

/// Batches that wait for the writer form one group, and take effect in their order.
#[test]
fn queued_batches_are_written_together() {
    let rig = Rig::with_ten_entries();
    rig.seen.lock().unwrap().clear();
    let mut last = Ticket::default();
    for batch in [
        entries(2, 11..=13),
        vote(3, 3).into(),
        entries(3, 12..=14),
        vote(4, 4).into(),
        entries(4, 9..=9),
        entries(4, 10..=12),
    ] {
        last = rig.store.submit(batch).unwrap();
    }
    assert_eq!(rig.store.durable_index(), Index(8), "the rest was replaced");
    rig.write_up_to(last);
    assert_eq!(group_ends(&rig), [12]);
    assert_eq!(rig.store.durable_index(), Index(12));
    let rig = rig.reopened();
    assert_eq!(rig.terms(8..=12), [2, 4, 4, 4, 4]);
    assert_eq!(rig.store.hard_state().term, Term(4));
    assert_eq!(rig.store.last_index(), Index(12));
}

/// The durable index after each group.
fn group_ends(rig: &Rig) -> Vec<u64> {
    let end = |event: &Event| match event {
        Event::Durable { index } => Some(index.0),
        _ => None,
    };
    rig.seen.lock().unwrap().iter().filter_map(end).collect()
}

/// A group's size is limited, so that the first batch does not wait for all later ones.
#[test]
fn large_batches_are_not_all_one_group() {
    let rig = Rig::new();
    let mebibytes = |index, n: usize| Batch::from(vec![entry(1, index, n << 20)]);
    for (index, n) in [(1, 3), (2, 3), (3, 1), (4, 9), (5, 1)] {
        rig.store.submit(mebibytes(index, n)).unwrap();
    }
    rig.store.write_submitted();
    // Groups of at most 4 MiB here: 3, 3 + 1, 9 (a batch is never split), 1.
    assert_eq!(group_ends(&rig), [1, 3, 4, 5]);
}

/// Entries 13 and 14 are replaced while they are written, so they must not be reported durable.
#[test]
fn what_is_being_replaced_is_not_called_durable() {
    let rig = Rig::with_ten_entries();
    let mut writer = rig.store.writer();
    let first = rig.store.submit(entries(2, 11..=14)).unwrap();
    assert_eq!(writer.step().unwrap(), Step::Ran, "under way");
    rig.store.submit(entries(3, 13..=13)).unwrap();
    while rig.store.persisted() < first {
        writer.step().unwrap();
    }
    assert_eq!(rig.store.durable_index(), Index(12));
    while writer.step().unwrap() == Step::Ran {}
    assert_eq!(rig.store.durable_index(), Index(13));
}
