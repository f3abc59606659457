//! Tests of an open that finds a large temporary (*unfinished*) file of the previous process. It
//! unlinks the file but keeps it open, and leaves the slow freeing of the space to the cleaner
//! task, unless it needs that space itself.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use afterimage_engine::fs::{Fs, OsFs};
use afterimage_engine::raft::LogView;
use afterimage_engine::store::{Options, Store};
use afterimage_engine::{Index, Step};
use afterimage_testing::{Op, StoreExt, batch, hooked, open_on};

const SEGMENT_BYTES: u64 = 8 << 20;
const UNFINISHED: &str = "segment-0123456789abcdef.tmp";

/// The real disk, with a hook that sets `held` to the bytes that the unfinished file occupies while
/// it is open. `is_full`: no file can grow until they are freed.
fn watched(held: &Arc<AtomicU64>, is_full: bool) -> impl Fs + use<> {
    let held = held.clone();
    hooked(Arc::new(OsFs), move |call| {
        let is_unfinished = call.path.ends_with(UNFINISHED);
        let before = held.load(Ordering::SeqCst);
        match call.op {
            Op::Open if is_unfinished => held.store(SEGMENT_BYTES, Ordering::SeqCst),
            Op::SetLen if is_unfinished => {
                assert!(before - call.range.end <= 2 << 20, "freed in pieces");
                held.store(call.range.end, Ordering::SeqCst);
            }
            Op::Close if is_unfinished => held.store(0, Ordering::SeqCst),
            Op::Write if is_full && before > 0 && call.range.end > call.file.unwrap().len()? => {
                return Err(ErrorKind::StorageFull.into());
            }
            _ => {}
        }
        Ok(())
    })
}

fn open(dir: &Path, fs: impl Fs + 'static) -> Store {
    let options = Options {
        segment_bytes: SEGMENT_BYTES,
        ..Options::default()
    };
    open_on(fs, dir, options).unwrap().0
}

/// A log with one entry, which an open has to write again, and an unfinished file.
fn dir_with_unfinished_file() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), OsFs);
    store.write(batch(1, 300));
    let zeros = vec![0; SEGMENT_BYTES as usize];
    std::fs::write(dir.path().join(UNFINISHED), zeros).unwrap();
    dir
}

#[test]
fn a_large_unfinished_file_loses_its_name_at_once_and_its_space_by_the_cleaner() {
    let dir = dir_with_unfinished_file();
    let held = Arc::new(AtomicU64::new(0));
    let store = open(dir.path(), watched(&held, /* is_full */ false));
    assert!(!dir.path().join(UNFINISHED).exists());
    assert_eq!(held.load(Ordering::SeqCst), SEGMENT_BYTES);
    store.clean();
    assert_eq!(held.load(Ordering::SeqCst), 0);
}

/// The cleaner frees it even if it has nothing else to do, because a writer may wait for the space.
#[test]
fn an_otherwise_idle_cleaner_frees_the_space() {
    let dir = tempfile::tempdir().unwrap();
    drop(open(dir.path(), OsFs));
    let zeros = vec![0; SEGMENT_BYTES as usize];
    std::fs::write(dir.path().join(UNFINISHED), zeros).unwrap();
    let held = Arc::new(AtomicU64::new(0));
    let store = open(dir.path(), watched(&held, /* is_full */ false));
    assert_eq!(held.load(Ordering::SeqCst), SEGMENT_BYTES);
    assert_eq!(store.status().garbage, 0); // no name is left to unlink
    let mut cleaner = store.cleaner();
    assert!(cleaner.has_work());
    assert_eq!(cleaner.step().unwrap(), Step::Ran);
    assert_eq!(held.load(Ordering::SeqCst), 0);
    assert!(!cleaner.has_work());
}

#[test]
fn an_open_that_needs_the_space_gives_it_back_at_once() {
    let dir = dir_with_unfinished_file();
    let held = Arc::new(AtomicU64::new(0));
    let store = open(dir.path(), watched(&held, /* is_full */ true));
    assert_eq!(held.load(Ordering::SeqCst), 0);
    assert_eq!(store.last_index(), Index(1));
    assert_eq!(store.entries(Index(1), 1).unwrap().len(), 1);
}
