//! Builds two of the crash states by hand, without the simulator. `strace` shows that no sync rules them
//! out: sled never syncs `conf`, and jammdb syncs a commit only after it has written the new root.

use std::{fs, panic};

#[test]
fn sled_does_not_open_with_half_of_its_conf() {
    let [dir, copy] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let db = sled::open(&dir).unwrap();
    db.insert([1], &[1]).unwrap();
    db.flush().unwrap();
    fs::copy(dir.path().join("db"), copy.path().join("db")).unwrap();
    // The checksum is a write of its own.
    let conf = fs::read(dir.path().join("conf")).unwrap();
    fs::write(copy.path().join("conf"), &conf[..conf.len() - 4]).unwrap();
    let error = sled::open(&copy).unwrap_err();
    assert!(matches!(error, sled::Error::Corruption { .. }), "{error}");
}

#[test]
fn jammdb_loses_an_earlier_commit_if_only_the_new_root_is_written() {
    const ROOTS: usize = 2 * 4096;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("db");
    let [mut before, after] = [1, 2].map(|key| {
        let db = jammdb::DB::open(&path).unwrap();
        let transaction = db.tx(true).unwrap();
        let bucket = transaction.get_or_create_bucket("b").unwrap();
        bucket.put([key], [key]).unwrap();
        drop(bucket);
        transaction.commit().unwrap();
        fs::read(&path).unwrap()
    });
    let has_the_first = |bytes: &[u8]| {
        fs::write(&path, bytes).unwrap();
        let read = panic::catch_unwind(|| {
            let db = jammdb::DB::open(&path).unwrap();
            let transaction = db.tx(false).unwrap();
            let bucket = transaction.get_bucket("b").unwrap();
            bucket.get([1]).is_some()
        });
        matches!(read, Ok(true))
    };
    assert!(has_the_first(&before) && has_the_first(&after));
    before[..ROOTS].copy_from_slice(&after[..ROOTS]);
    assert!(!has_the_first(&before));
}
