//! OpenRaft passes a callback with each append, and waits for it. These tests check that it is not
//! left waiting in two rare cases: a purge did the write, or an earlier callback panicked.

use std::io;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use afterimage_openraft::LogStore;
use afterimage_sim::disk::{FaultKind, SimFs};
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::TypeConfigExt;

use crate::failed_sync::fail_next_sync;
use crate::{Types, append, entries, host, log_id, open_log, options, run};

/// On a log without threads, purges an entry that is still queued, so that the purge must write
/// it. `fault` hits the sync of that write. Returns what the append's callback was told.
async fn purge_queued_entry(fault: Option<FaultKind>) -> io::Result<()> {
    let disk = SimFs::new(7);
    let host = host(&disk.boot()).unwrap();
    let (mut log, stepper) =
        LogStore::<Types>::open_stepped(host, Path::new("/log"), options()).unwrap();
    let do_all_work = || while stepper.has_work() && stepper.step().is_ok() {};
    let first = entries(1, 0..1, 9);
    log.append(first, IOFlushed::noop()).await.unwrap();
    do_all_work();

    let (done, flushed) = Types::oneshot();
    let queued = entries(1, 1..3, 9);
    log.append(queued, IOFlushed::signal(done)).await.unwrap();
    if let Some(fault) = fault {
        fail_next_sync(&disk, "log-*", fault);
    }
    assert_eq!(log.purge(log_id(1, 1)).await.is_err(), fault.is_some());
    do_all_work();
    assert!(!stepper.has_work());
    match pin!(flushed).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result.unwrap(),
        Poll::Pending => panic!("there is no work left, and the callback was not called"),
    }
}

#[test]
fn an_append_that_a_purge_wrote_is_reported() {
    run(purge_queued_entry(None)).unwrap();
}

#[test]
fn an_append_that_a_purge_failed_to_write_is_reported() {
    run(purge_queued_entry(Some(FaultKind::Eio))).unwrap_err();
}

struct PanickingWaker;

impl Wake for PanickingWaker {
    fn wake(self: Arc<Self>) {
        panic!("on purpose");
    }
}

#[test]
fn appends_fail_after_a_callback_has_panicked() {
    run(async {
        let mut log = open_log(&SimFs::new(7).boot(), Path::new("/")).unwrap();
        let (done, flushed) = Types::oneshot();
        let (mut flushed, waker) = (pin!(flushed), Arc::new(PanickingWaker).into());
        let mut context = Context::from_waker(&waker);
        assert!(flushed.as_mut().poll(&mut context).is_pending());
        let first = entries(1, 0..1, 9);
        log.append(first, IOFlushed::signal(done)).await.unwrap();

        // The first callback wakes `PanickingWaker`, so this append fails. It exceeds the 16 MiB
        // that may be in flight: unless the failure releases its bytes, the next append waits.
        let large = entries(1, 1..2, 17 << 20);
        append(&mut log, large).await.unwrap_err();
        let next = log.append(entries(1, 2..3, 9), IOFlushed::noop());
        // The clock is paused, so this times out as soon as the append waits.
        let returned = tokio::time::timeout(Duration::from_secs(1), next).await;
        assert!(returned.is_ok(), "the append waits for room");
    });
}
