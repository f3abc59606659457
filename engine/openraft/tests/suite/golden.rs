//! `tests/golden/v1` was written with version 1 of the payloads. It must always open, and hold the
//! same entries, vote and snapshot, also after an upgrade of OpenRaft or of postcard.
//!
//! With `AFTERIMAGE_GOLDEN=write` the test writes the directory if it is missing.
#![allow(clippy::disallowed_methods, reason = "a test's own files are real")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::sync::Arc;

use afterimage_engine::fs::{Fs, OsFs};
use futures_util::stream;
use openraft::alias::{EntryOf, VoteOf};
use openraft::entry::RaftEntry;
use openraft::storage::{RaftLogStorage, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{BasicNode, Membership};

use crate::modelled_log::Model;
use crate::{Types, append, entries, log_id, open_log, open_machine, run};

fn joint_membership() -> Membership<u64, BasicNode> {
    let configs = vec![BTreeSet::from([1, 2]), BTreeSet::from([2, 300])];
    let nodes = [1, 2, 4, 300].map(|id| (id, BasicNode::new(format!("node-{id}"))));
    Membership::new(configs, BTreeMap::from(nodes)).unwrap()
}

/// One of each kind. The snapshot has the first three.
fn all_entries() -> Vec<EntryOf<Types>> {
    let mut all = vec![
        EntryOf::<Types>::new_blank(log_id(1, 0)),
        EntryOf::<Types>::new_membership(log_id(1, 1), joint_membership()),
    ];
    all.extend(entries(200, 2..4, 130));
    all
}

fn vote() -> VoteOf<Types> {
    VoteOf::<Types>::new_committed(200, 300)
}

async fn write(fs: &Arc<dyn Fs>, dir: &Path) {
    let mut log = open_log(fs, dir).unwrap();
    log.save_vote(&vote()).await.unwrap();
    append(&mut log, all_entries()).await.unwrap();
    let mut machine = open_machine(fs, dir).unwrap();
    let applied = all_entries().into_iter().take(3).map(|e| Ok((e, None)));
    machine.apply(stream::iter(applied)).await.unwrap();
    let mut builder = machine.try_create_snapshot_builder(true).await.unwrap();
    builder.build_snapshot().await.unwrap();
}

/// Without the lock and the temporary files, among which is the reserve of disk space.
fn copy(from: &Path, to: &Path) {
    for store in ["log", "snapshot"] {
        fs::create_dir_all(to.join(store)).unwrap();
        for file in fs::read_dir(from.join(store)).unwrap().map(Result::unwrap) {
            let name = file.file_name().into_string().unwrap();
            if name != "LOCK" && !name.ends_with(".tmp") {
                fs::copy(file.path(), to.join(store).join(name)).unwrap();
            }
        }
    }
}

#[test]
fn payloads_of_version_1_are_read() {
    let fs: Arc<dyn Fs> = Arc::new(OsFs);
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/v1");
    if std::env::var("AFTERIMAGE_GOLDEN").is_ok_and(|v| v == "write") && !golden.exists() {
        let written = tempfile::tempdir().unwrap();
        run(write(&fs, written.path()));
        copy(written.path(), &golden);
    }
    let dir = tempfile::tempdir().unwrap();
    copy(&golden, dir.path());
    run(async {
        let mut log = open_log(&fs, dir.path()).unwrap();
        let found = Model::read(&mut log).await.unwrap();
        assert_eq!(found.vote, Some(vote()));
        assert_eq!(Vec::from_iter(found.entries.into_values()), all_entries());

        let mut machine = open_machine(&fs, dir.path()).unwrap();
        let meta = machine.get_current_snapshot().await.unwrap().unwrap().meta;
        assert_eq!(meta.last_log_id, Some(log_id(200, 2)));
        assert_eq!(*meta.last_membership.log_id(), Some(log_id(1, 1)));
        assert_eq!(*meta.last_membership.membership(), joint_membership());
        let applied = [0u64, 1, 2].map(u64::to_le_bytes).concat();
        assert_eq!(machine.machine().applied, applied);
    });
}
