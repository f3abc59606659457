//! An open store keeps its directory and its lock, whatever happens to their paths. A hundred
//! entries of 1000 bytes fill several segments, so the store has to create files after the change.

use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use afterimage_engine::fs::{Fs, OsFs};
use afterimage_engine::raft::LogView;
use afterimage_engine::store::Options;
use afterimage_engine::{Error, Index};
use afterimage_testing::{host, open_on};

use crate::host::child::{in_child, is_child};
use crate::host::{append, open, start};

fn last_index(dir: &Path) -> Index {
    open(host(OsFs), dir).last_index()
}

#[test]
fn a_store_whose_directory_is_renamed_goes_on_in_it() {
    let root = tempfile::tempdir().unwrap();
    let (before, after) = (root.path().join("before"), root.path().join("after"));
    let threads = start(host(OsFs), &before);
    append(&threads, 1..=10, 1000);
    OsFs.rename(&before, &after).unwrap();
    let other = start(host(OsFs), &before);
    append(&other, 1..=5, 1000);
    append(&threads, 11..=100, 1000);
    threads.close().unwrap();
    other.close().unwrap();
    assert_eq!(last_index(&after), Index(100));
    assert_eq!(last_index(&before), Index(5));
}

/// Reruns itself in a child process, because changing the working directory affects all threads.
#[test]
fn a_store_with_a_relative_path_stays_where_it_is() {
    if !is_child() {
        assert!(
            in_child(
                "host::paths::a_store_with_a_relative_path_stays_where_it_is",
                &[]
            )
            .success()
        );
        return;
    }
    let root = tempfile::tempdir().unwrap();
    for name in ["a", "b"] {
        std::fs::create_dir(root.path().join(name)).unwrap();
        std::env::set_current_dir(root.path().join(name)).unwrap();
        let threads = start(host(OsFs), Path::new("log"));
        std::env::set_current_dir(root.path()).unwrap();
        append(&threads, 1..=100, 1000);
        threads.close().unwrap();
        assert_eq!(last_index(&root.path().join(name).join("log")), Index(100));
    }
}

#[test]
fn a_store_is_locked_also_when_the_lock_file_was_removed() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(host(OsFs), dir.path());
    OsFs.unlink(&dir.path().join("LOCK")).unwrap();
    let again = open_on(OsFs, dir.path(), Options::default());
    assert!(matches!(again, Err(Error::Locked { .. })), "{again:?}");
    drop(store);
    open(host(OsFs), dir.path());
}

/// Between `fork` and `exec` a child shares its parent's file descriptors, including that of the
/// lock. Closing a store must release the lock all the same.
#[test]
fn a_process_that_starts_others_can_open_its_store_again() {
    let dir = tempfile::tempdir().unwrap();
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Ordering::SeqCst) {
                assert!(Command::new("true").status().unwrap().success());
            }
        });
        let error = (0..300).find_map(|_| open_on(OsFs, dir.path(), Options::default()).err());
        is_over.store(true, Ordering::SeqCst);
        assert!(error.is_none(), "{error:?}");
    });
}
