//! The log store on a full disk: it blocks no task, can be dropped, and can be purged.

use std::io::ErrorKind;
use std::path::Path;
use std::pin::pin;
use std::task::{Context, Waker};

use afterimage_openraft::LogStore;
use afterimage_sim::disk::SimFs;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::TypeConfigExt;

use crate::{Types, entries, log_id, open_log, run};

fn open_full() -> LogStore<Types> {
    let disk = SimFs::new(7);
    let log = open_log(&disk.boot(), Path::new("/")).expect("it opens");
    disk.limit_space(Some(0));
    log
}

#[test]
fn a_log_on_a_full_disk_can_be_dropped() {
    run(async {
        let mut log = open_full();
        let (done, flushed) = Types::oneshot();
        let entries = entries(1, 0..1000, 0);
        log.append(entries, IOFlushed::signal(done)).await.unwrap();
        drop(log);
        let error = flushed.await.unwrap().unwrap_err();
        assert_eq!(error.kind(), ErrorKind::StorageFull);
    });
}

/// Even empty entries take memory, so appends must wait at some point. They must do so by returning
/// `Pending`, not by blocking the thread.
#[test]
fn an_append_that_has_to_wait_for_space_does_not_block_the_thread() {
    run(async {
        let mut log = open_full();
        for n in 0..1000 {
            let entries = entries(1, n * 1000..(n + 1) * 1000, 0);
            let append = pin!(log.append(entries, IOFlushed::noop()));
            let mut context = Context::from_waker(Waker::noop());
            if append.poll(&mut context).is_pending() {
                return;
            }
        }
        panic!("it never had to wait");
    });
}

/// A purge must not queue up behind appends that wait for space: it frees that space.
#[test]
fn a_log_that_has_filled_its_disk_can_be_purged() {
    run(async {
        let disk = SimFs::new(7);
        disk.limit_space(Some(64 << 10));
        let mut log = open_log(&disk.boot(), Path::new("/")).expect("it opens");
        let mut flushed = Vec::new();
        for index in 0..100 {
            let (done, is_done) = Types::oneshot();
            let entries = entries(1, index..index + 1, 400);
            log.append(entries, IOFlushed::signal(done)).await.unwrap();
            flushed.push(is_done);
        }
        let waiting = flushed.split_off(40); // the first 40 entries fit on the disk
        for is_done in flushed {
            is_done.await.unwrap().unwrap();
        }
        log.purge(log_id(1, 39)).await.unwrap();
        for is_done in waiting {
            is_done.await.unwrap().unwrap();
        }
    });
}
