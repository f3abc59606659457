//! Crash-tests a small key-value store that is written for `std::fs`, and compiled unchanged with
//! the simulated `std_fs`. `Explore::run` takes a workload, and a check for each crash state.

use std::path::Path;
use std::sync::Arc;

use afterimage_disk::explore::{Acks, Explore, Explored, Outcome};
use afterimage_disk::fs::OsFs;
use afterimage_disk::std_fs;

use crate::std_fs::real;
use crate::std_fs::simulated::store::Store;

const DIR: &str = "/db";
/// What the check writes after recovery.
const NEW_KEY: u8 = 9;
const NEW_VALUE: u8 = 9;

/// A step that the store can be told to skip (`forgets`), to plant a bug.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Step {
    /// The bytes of a checkpoint are durable before it gets its name.
    SyncCheckpoint,
    /// The name of a new file is durable before the store relies on it.
    SyncNames,
    /// The half of a record that a crash left is cut off before the next one is appended.
    CutTornTail,
}

fn fill(forgets: Option<Step>, acks: &Acks<(u8, u8)>) -> Outcome {
    let mut store = Store::open(Path::new(DIR), forgets)?;
    for (key, value) in [(1, 1), (2, 2), (1, 3)] {
        store.put(key, value)?;
        acks.ack((key, value));
        if key == 2 {
            store.checkpoint()?;
        }
    }
    Ok(())
}

/// Checks that each key in `put` has its last value there, or a later one: values only grow.
fn check_values(store: &Store, put: &[(u8, u8)]) -> Outcome {
    for (key, _) in put {
        let last_put = put.iter().rfind(|(other, _)| other == key);
        let last = last_put.map(|(_, value)| *value);
        let found = store.get(*key);
        if found < last {
            return Err(format!("{key}: put {last:?}, found {found:?}").into());
        }
    }
    Ok(())
}

fn explore(forgets: Option<Step>) -> Explored {
    Explore::new().run(
        |_, acks| fill(forgets, acks),
        |_, acked| {
            let mut store = Store::open(Path::new(DIR), forgets)?;
            check_values(&store, acked)?;
            store.put(NEW_KEY, NEW_VALUE)?;
            drop(store);
            let store = Store::open(Path::new(DIR), forgets)?;
            check_values(&store, acked)?;
            check_values(&store, &[(NEW_KEY, NEW_VALUE)])
        },
    )
}

/// Asserts that the bug's explanation contains `says`, and points to `function` in `store.rs`.
#[track_caller]
fn check(forgets: Step, says: &str, function: &str) {
    let failure = explore(Some(forgets)).failure.expect("it forgets a step");
    let explanation = failure.explanation;
    assert!(explanation.contains(says), "{explanation}");
    let in_source = |line: &str| line.contains("store.rs:") && line.contains(function);
    assert!(explanation.lines().any(in_source), "{explanation}");
}

#[test]
fn the_store_without_bugs_loses_nothing() {
    let explored = explore(None);
    explored.assert();
    assert!(explored.counts.recoveries > 50, "{:?}", explored.counts);
}

#[test]
fn a_checkpoint_that_is_renamed_before_its_sync_is_found() {
    check(
        Step::SyncCheckpoint,
        "fsync db/checkpoint.tmp",
        "in checkpoint",
    );
}

#[test]
fn a_name_that_is_never_synced_is_found() {
    check(Step::SyncNames, "fsync the directory \"db\"", "in open");
}

/// The acknowledged records lie before the torn tail, and survive. Only records appended after
/// recovery are lost, so the check must open the store a second time to notice.
#[test]
fn a_log_that_appends_after_a_torn_tail_is_found_by_opening_it_again() {
    let forgets = Some(Step::CutTornTail);
    let opens_once = Explore::new().run(
        |_, acks| fill(forgets, acks),
        |_, acked| {
            let mut store = Store::open(Path::new(DIR), forgets)?;
            check_values(&store, acked)?;
            store.put(NEW_KEY, NEW_VALUE)?;
            Ok(())
        },
    );
    let what = opens_once
        .failure
        .expect("nothing reads the new record")
        .what;
    assert!(what.starts_with("vacuous: "), "{what}");
    let failure = explore(forgets).failure.expect("the torn tail stays");
    assert_eq!(failure.what, "9: put Some(9), found None");
}

/// The store works on real files both with `std::fs`, and with `std_fs` on top of `OsFs`.
#[test]
fn the_same_store_works_on_a_real_disk() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("db");
    let open = || real::store::Store::open(&dir, None).unwrap();
    let mut store = open();
    store.put(1, 1).unwrap();
    store.checkpoint().unwrap();
    store.put(2, 2).unwrap();
    drop(store);
    let expected = [Some(1), Some(2), None];
    assert_eq!([1, 2, 3].map(|key| open().get(key)), expected);
    std_fs::on(Arc::new(OsFs), || {
        let store = Store::open(&dir, None).unwrap();
        assert_eq!([1, 2, 3].map(|key| store.get(key)), expected);
    });
}
