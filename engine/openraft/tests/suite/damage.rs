//! The last record is the only one that no later record shows to have been durable.

#![allow(clippy::disallowed_methods, reason = "the test damages a real file")]

use std::fs;
use std::sync::Arc;

use afterimage_engine::fs::{Fs, OsFs};
use openraft::alias::EntryOf;
use openraft::entry::RaftEntry;
use openraft::storage::RaftLogStorage;

use crate::{Types, append, entries, log_id, open_log, run};

#[test]
fn a_damaged_last_record_is_refused_and_a_torn_one_is_cut() {
    run(async {
        let (dir, os) = (tempfile::tempdir().unwrap(), Arc::new(OsFs) as Arc<dyn Fs>);
        let mut log = open_log(&os, dir.path()).unwrap();
        append(&mut log, entries(1, 0..2, 1)).await.unwrap();
        // Unmasked, its zeros would look like a sector that was never written.
        let zeros = EntryOf::<Types>::new_normal(log_id(1, 2), "\0".repeat(1200));
        append(&mut log, vec![zeros]).await.unwrap();
        drop(log);
        let files = fs::read_dir(dir.path().join("log")).unwrap();
        let paths = files.map(|file| file.unwrap().path());
        let segment = paths
            .filter(|path| path.extension().is_some_and(|end| end == "seg"))
            .max()
            .unwrap();
        let intact = fs::read(&segment).unwrap();
        let end = intact.iter().rposition(|byte| *byte != 0).unwrap() + 1;

        for back in 1..=24 {
            let mut flipped = intact.clone();
            flipped[end - back] ^= 4;
            fs::write(&segment, &flipped).unwrap();
            assert!(open_log(&os, dir.path()).is_err(), "{back}");
            assert_eq!(fs::read(&segment).unwrap(), flipped);
        }
        let mut torn = intact;
        torn[end - 8..end].fill(0);
        fs::write(&segment, torn).unwrap();
        let mut log = open_log(&os, dir.path()).unwrap();
        assert_eq!(
            log.get_log_state().await.unwrap().last_log_id,
            Some(log_id(1, 1))
        );
    });
}
