//! With `commit_hint_every`, the log store saves the committed log id, without a sync. So it
//! survives a kill, but a power cut may lose it. `log_id` takes (term, index).

use std::path::Path;
use std::sync::Arc;

use afterimage_engine::fs::Fs;
use afterimage_engine::store::Options;
use afterimage_openraft::LogStore;
use afterimage_sim::disk::{Fates, SimFs};
use openraft::storage::RaftLogStorage;

use crate::{Types, append, entries, host, log_id, options, run};

fn open(fs: &Arc<dyn Fs>) -> LogStore<Types> {
    let options = Options {
        commit_hint_every: 1,
        ..options()
    };
    LogStore::open(host(fs).unwrap(), Path::new("/log"), options).unwrap()
}

#[test]
fn the_committed_log_id_survives_a_kill_but_may_be_lost_in_a_power_cut() {
    run(async {
        let disk = SimFs::new(7);
        let mut log = open(&disk.boot());
        assert_eq!(log.read_committed().await.unwrap(), None);
        append(&mut log, entries(1, 0..10, 1)).await.unwrap();
        log.save_committed(Some(log_id(1, 4))).await.unwrap();
        // Ignored: this log has another term at index 8, and no index 99.
        log.save_committed(Some(log_id(2, 8))).await.unwrap();
        log.save_committed(Some(log_id(1, 99))).await.unwrap();
        // The hint is written in the background.
        while !disk.cached_files().contains_key("log/commit") {
            std::thread::yield_now();
        }
        drop(log);
        disk.kill();
        let mut log = open(&disk.boot());
        assert_eq!(log.read_committed().await.unwrap(), Some(log_id(1, 4)));
        drop(log);
        // The hint was never synced, but the entries were.
        disk.power_cut(&Fates::Lose);
        let mut log = open(&disk.boot());
        assert_eq!(log.read_committed().await.unwrap(), None);
        let last = log.get_log_state().await.unwrap().last_log_id;
        assert_eq!(last, Some(log_id(1, 9)));
    });
}
