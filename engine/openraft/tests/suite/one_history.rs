//! One call of a log reader must never return a mixture of two logs. The test pauses a read
//! halfway, replaces most entries with those of a new leader, and lets the read finish.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::channel;
use std::sync::{Arc, Mutex};

use afterimage_engine::fs::{Fs, OsFs};
use afterimage_testing::{Op, hooked};
use openraft::RaftLogReader;
use openraft::entry::RaftEntry;
use openraft::storage::RaftLogStorage;

use crate::{append, entries, log_id, open_log};

#[test]
fn entries_that_are_read_at_once_are_of_one_log() {
    const LAST: u64 = 1000;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .build();
    let (reached, is_reached) = channel();
    let (go, may_go) = channel();
    // The file read that takes `reads_left` to 0 signals `reached`, then waits for `go`.
    let reads_left = Arc::new(AtomicUsize::new(usize::MAX));
    let (left, may_go) = (reads_left.clone(), Mutex::new(may_go));
    let fs: Arc<dyn Fs> = Arc::new(hooked(Arc::new(OsFs), move |call| {
        if call.op == Op::Read && left.fetch_sub(1, Ordering::SeqCst) == 1 {
            reached.send(()).unwrap();
            may_go.lock().unwrap().recv().unwrap();
        }
        Ok(())
    }));
    let dir = tempfile::tempdir().unwrap();
    runtime.unwrap().block_on(async {
        let mut log = open_log(&fs, dir.path()).unwrap();
        append(&mut log, entries(1, 0..LAST, 1000)).await.unwrap();
        let mut reader = log.get_log_reader().await;
        // Pause at the eighth file read: some of the entries are read by then, but not all.
        reads_left.store(8, Ordering::SeqCst);
        let read = tokio::spawn(async move { reader.try_get_log_entries(0..LAST).await });
        tokio::task::spawn_blocking(move || is_reached.recv().unwrap())
            .await
            .unwrap();
        let kept = log_id(1, 99);
        log.truncate_after(Some(kept)).await.unwrap();
        append(&mut log, entries(2, 100..LAST, 1000)).await.unwrap();
        go.send(()).unwrap();
        let read = read.await.unwrap().unwrap();
        let terms: Vec<_> = read.iter().map(|e| e.log_id().leader_id.term).collect();
        let all_of_term = |at: u64| terms[100..].iter().all(|&term| term == at);
        assert!(
            all_of_term(1) || all_of_term(2),
            "entry 100 is of term {}, the last of {}",
            terms[100],
            terms[terms.len() - 1]
        );
        assert_eq!(read.len() as u64, LAST);
    });
}
