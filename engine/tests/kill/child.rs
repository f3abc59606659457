//! The process that `main.rs` kills. It appends, replaces entries and saves snapshots. It prints
//! what became durable, so that the parent can check the store after the kill.

use std::io::Write;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc;

use afterimage_engine::fs::OsFs;
use afterimage_engine::raft::LogView;
use afterimage_engine::store::{Batch, Options, Report, Store};
use afterimage_engine::threads::Threads;
use afterimage_engine::{Index, Membership, NodeId, Result, SnapshotMeta};
use afterimage_testing::{open_on, source, vote};

use super::{draw, entry};

pub fn open(dir: &Path) -> Result<(Store, Report)> {
    let options = Options {
        segment_bytes: 64 << 10,
        chunk_bytes: 4096,
        ..Options::default()
    };
    open_on(OsFs, dir, options)
}

/// The data of the snapshot that ends at `index`.
pub fn snapshot_data(index: u64) -> Vec<u8> {
    vec![index as u8; 9000 + (index % 5000) as usize]
}

/// Prints a line in one write, so that a kill leaves all of it or nothing.
fn print_line(line: &str) {
    let mut out = std::io::stdout().lock();
    out.write_all(format!("{line}\n").as_bytes())
        .and_then(|()| out.flush())
        .expect("the parent reads to the end");
}

/// Works until it is killed. Prints `replace FROM TERM` before the new entries are submitted, and
/// `ack FROM TERM COUNT` only after entries are durable.
pub fn run(dir: &Path, seed: u64) {
    let (store, report) = open(dir).expect("it opens");
    print_line(&format!("open {}", report.last_index));
    let threads = Arc::new(Threads::start(store).expect("threads"));
    // A second thread waits for each batch and prints its lines, so that several are in flight.
    let (to_waiter, queue) = mpsc::sync_channel::<(u64, Vec<String>)>(16);
    let waiter = threads.clone();
    let waiter_thread = std::thread::Builder::new().spawn(move || {
        for (ticket, lines) in queue {
            waiter.wait(ticket).expect("no I/O error");
            for line in &lines {
                print_line(line);
            }
        }
    });
    let mut term = report.hard_state.term.0.max(1);
    let mut next = report.last_index.0 + 1;
    // The lines for unsynced batches. They are printed after the next sync.
    let mut unsynced: Vec<String> = Vec::new();
    for step in 0.. {
        // Each choice of this step is derived from this one number.
        let random = draw((seed << 32) | step);
        let snapshot = threads.store().snapshot().map_or(0, |s| s.last_index.0);
        let from = next.saturating_sub((random >> 40) % 5);
        if random.is_multiple_of(11) && from < next && from > snapshot + 1 {
            // A new leader replaces the end of the log.
            term += 1;
            next = from;
            print_line(&format!("replace {next} {term}"));
        }
        if random.is_multiple_of(37) && next > snapshot + 60 {
            save(&threads, next - 40);
        }
        let count = 1 + (random >> 8) % 8;
        let voted = vote(term, term % 3);
        let hard_state = (threads.store().hard_state() != voted).then_some(voted);
        let entries = (next..next + count).map(|i| entry(term, i)).collect();
        unsynced.push(format!("ack {next} {term} {count}"));
        next += count;
        // With an even seed only about one batch in 200 is synced, so whole segments stay unsynced.
        if seed.is_multiple_of(2) && hard_state.is_none() && !(random >> 48).is_multiple_of(200) {
            threads.append_unsynced(entries).expect("no I/O error");
            continue;
        }
        let batch = Batch {
            hard_state,
            entries,
        };
        let ticket = threads.append(batch).expect("no I/O error");
        let lines = std::mem::take(&mut unsynced);
        if to_waiter.send((ticket, lines)).is_err() {
            break; // the other thread panicked
        }
    }
    waiter_thread
        .expect("a thread")
        .join()
        .expect("no I/O error");
}

fn save(threads: &Threads, upto: u64) {
    let store = threads.store();
    if store.durable_index() < Index(upto) || store.first_index() > Index(upto) {
        return;
    }
    let meta = SnapshotMeta {
        last_index: Index(upto),
        last_term: store.term(Index(upto)).expect("it is in the log"),
        membership: Membership::of([NodeId(0), NodeId(1), NodeId(2)]),
    };
    let saved = threads.save_snapshot(meta, source(snapshot_data(upto)));
    if saved.expect("no I/O error") {
        print_line(&format!("snapshot {upto}"));
    }
}
