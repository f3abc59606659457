//! Tests how `Threads`, which runs a store in production, handles errors and limits of the
//! operating system. An error that endangers durability fails all waiting callers (`poisoned`).
//! After any other error the work is retried later (`put_off`). This file has the shared helpers.

mod child;
mod env;
mod full;
mod limits;
mod paths;
mod poisoned;
mod put_off;

use std::ops::RangeInclusive;
use std::path::Path;

use afterimage_engine::Host;
use afterimage_engine::store::{Options, Store};
use afterimage_engine::threads::Threads;
use afterimage_testing::batch;

fn open(host: Host, dir: &Path) -> Store {
    let options = Options {
        segment_bytes: 16 << 10,
        commit_hint_every: 10,
        ..Options::default()
    };
    Store::open(host, dir, options).run().unwrap().0
}

fn start(host: Host, dir: &Path) -> Threads {
    Threads::start(open(host, dir)).unwrap()
}

/// Appends entries with this many bytes of data, and waits for each one.
fn append(threads: &Threads, indexes: RangeInclusive<u64>, bytes: usize) {
    for index in indexes {
        let ticket = threads.append(batch(index, bytes)).unwrap();
        threads.wait(ticket).unwrap();
    }
}
