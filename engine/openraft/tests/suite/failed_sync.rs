//! After a failed sync in the OpenRaft `LogStore`, the waiting call and all later writes fail. Data
//! that was acknowledged before is still there after a restart.

use std::io;
use std::path::Path;

use afterimage_openraft::LogStore;
use afterimage_sim::disk::{FailTrigger, Fates, FaultKind, SimFs};
use openraft::entry::RaftEntry;
use openraft::storage::RaftLogStorage;
use openraft::vote::RaftVote;
use openraft::{RaftLogReader, Vote};

use crate::{Types, entries, open_log, run};

type Log = LogStore<Types>;

fn vote(term: u64) -> Vote<openraft::impls::leader_id_std::LeaderId<u64, u64>> {
    let leader = openraft::impls::leader_id_std::LeaderId { term, voted_for: 1 };
    let is_committed = false;
    Vote::from_leader_id(leader, is_committed)
}

async fn append(log: &mut Log, index: u64) -> io::Result<()> {
    crate::append(log, entries(1, index..index + 1, 9)).await
}

fn open(disk: &SimFs) -> Log {
    open_log(&disk.boot(), Path::new("/")).expect("it opens")
}

/// Makes only the next sync of a file that matches this pattern fail.
pub fn fail_next_sync(disk: &SimFs, file: &str, fault: FaultKind) {
    disk.arm_fail(FailTrigger {
        pattern: format!("sync:{file}").parse().expect("a pattern"),
        nth: 1,
        fault,
    });
}

/// The indexes of the log's entries, and the term of its vote.
async fn contents(log: &mut Log) -> (Vec<u64>, Option<u64>) {
    let mut reader = log.get_log_reader().await;
    let entries = reader.try_get_log_entries(0..).await.unwrap();
    let vote = reader.read_vote().await.unwrap();
    (
        entries.iter().map(|e| e.index()).collect(),
        vote.map(|vote| vote.leader_id().term),
    )
}

#[test]
fn a_failed_sync_of_the_log_fails_everything_after_it() {
    for fault in [FaultKind::Eio, FaultKind::Enospc] {
        for evicts in [false, true] {
            run(async {
                let disk = SimFs::new(7);
                let mut log = open(&disk);
                log.save_vote(&vote(1)).await.unwrap();
                append(&mut log, 0).await.unwrap();
                append(&mut log, 1).await.unwrap();
                // The segment file got its final name with the first append, so this matches it.
                fail_next_sync(&disk, "log-*", fault);
                append(&mut log, 2).await.unwrap_err();
                assert_eq!(disk.disarm_fails(), 0, "the fault was met");
                append(&mut log, 3).await.unwrap_err();
                log.save_vote(&vote(9)).await.unwrap_err();
                log.truncate_after(None).await.unwrap_err();
                drop(log);

                // After a kill, the page cache may still show entry 2, unless it is evicted.
                disk.kill();
                if evicts {
                    disk.evict();
                }
                let mut log = open(&disk);
                let (indexes, term) = contents(&mut log).await;
                assert!(indexes == [0, 1] || indexes == [0, 1, 2], "{indexes:?}");
                assert_eq!(term, Some(1));
                // All that the reopened log shows must survive a power cut.
                let next = indexes.len() as u64;
                append(&mut log, next).await.unwrap();
                drop(log);
                disk.power_cut(&Fates::Lose);
                let (after, _) = contents(&mut open(&disk)).await;
                assert_eq!(after, (0..=next).collect::<Vec<_>>());
            });
        }
    }
}

#[test]
fn a_failed_sync_of_the_vote_fails_later_writes_and_keeps_the_old_vote() {
    run(async {
        let disk = SimFs::new(7);
        let mut log = open(&disk);
        log.save_vote(&vote(1)).await.unwrap();
        append(&mut log, 0).await.unwrap();
        fail_next_sync(&disk, "hardstate", FaultKind::Eio);
        log.save_vote(&vote(2)).await.unwrap_err();
        append(&mut log, 1).await.unwrap_err();
        drop(log);
        disk.power_cut(&Fates::Lose);
        assert_eq!(contents(&mut open(&disk)).await, (vec![0], Some(1)));
    });
}
