//! Tests opening a store with a *commit hint*: the file `commit`, which says how far the log was
//! committed and durable. The helpers are in `mod.rs`; `log()` has entries 1..=9.

use afterimage_engine::format::CommitHint;

use super::*;

#[test]
fn a_log_that_ends_before_its_commit_hint_is_refused() {
    let dir = log();
    open(dir.path()).unwrap().0.write_hint(9);
    let (_, report) = open_expecting(dir.path(), "commit hint: 9");
    assert_eq!(report.commit_hint, Index(9));
    let last = remove_last_segment(dir.path());
    let file = dir.path().join("commit");
    let lost = Corruption::Committed {
        from: last.next(),
        to: Index(9),
    };
    assert_refused(dir.path(), &file, 24, lost); // 24: the offset of the hint's index field
    // Without the hint, the loss can't be detected.
    fs::remove_file(file).unwrap();
    assert_eq!(open(dir.path()).unwrap().1.last_index, last);
}

/// A hint file that belongs to another log, is zeroed, or is empty counts as no hint.
#[test]
fn an_invalid_commit_hint_is_ignored_and_overwritten() {
    let dir = log();
    let file = dir.path().join("commit");
    let foreign = CommitHint {
        log_id: 1,
        index: Index(1000),
    };
    for bytes in [foreign.encode().to_vec(), vec![0; SECTOR], Vec::new()] {
        fs::write(&file, bytes).unwrap();
        let (store, report) = open_expecting(dir.path(), "commit hint: torn, none");
        assert_eq!(report.commit_hint, Index(0));
        // The next hint replaces the invalid one.
        store.write_hint(3);
        drop(store);
        assert_eq!(open(dir.path()).unwrap().1.commit_hint, Index(3));
    }
}

#[test]
fn a_commit_hint_is_never_ahead_of_what_is_durable() {
    let dir = log();
    let (store, _) = open(dir.path()).unwrap();
    store.submit(batch(10, DATA)).unwrap(); // submitted, but never written
    store.write_hint(10);
    drop(store);
    assert_eq!(open(dir.path()).unwrap().1.commit_hint, Index(9));
}
