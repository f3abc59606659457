//! Runs the engine's `Threads` and its callers under shuttle, which tries random interleavings,
//! while one disk operation fails. No thread may wait forever, and acknowledged data must survive a
//! power cut. `AFTERIMAGE_ROUNDS` sets the number of interleavings.

mod disk;

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use afterimage_disk::disk::{Fates, SimFs};
use afterimage_engine_shuttle::fs::Fs;
use afterimage_engine_shuttle::host::CountingEnv;
use afterimage_engine_shuttle::raft::LogView;
use afterimage_engine_shuttle::store::{Batch, Options, Report, Store};
use afterimage_engine_shuttle::threads::Threads;
use afterimage_engine_shuttle::{Entry, Host, Index, Membership, NodeId, SnapshotMeta, Term};
use shuttle::rand::{Rng, thread_rng};
use shuttle::scheduler::RandomScheduler;
use shuttle::{Config, Runner, thread};

const SEED: u64 = 1;

fn try_interleavings(rounds: usize, test: impl Fn() + Send + Sync + 'static) {
    let asked = std::env::var("AFTERIMAGE_ROUNDS").ok();
    let rounds = asked.map_or(rounds, |rounds| rounds.parse().expect("a number"));
    let scheduler = RandomScheduler::new_from_seed(SEED, rounds);
    Runner::new(scheduler, Config::new()).run(test);
}

fn open(fs: Arc<dyn Fs>) -> (Store, Report) {
    let host = Host {
        fs,
        env: Arc::new(CountingEnv::default()),
    };
    let options = Options {
        segment_bytes: 1 << 10,
        open_files: 1,
        ..Options::default()
    };
    Store::open(host, Path::new("log"), options).run().unwrap()
}

fn batch(index: u64) -> Batch {
    let entry = Entry::command(Index(index), Term(1), vec![index as u8; 300]);
    Batch::from(vec![entry])
}

fn meta(last: u64) -> SnapshotMeta {
    SnapshotMeta {
        last_index: Index(last),
        last_term: Term(1),
        membership: Membership::of([NodeId(1)]),
    }
}

/// A running store, shared by the test's threads.
struct Workload {
    threads: Threads,
    /// The index of the last entry submitted.
    last: Mutex<u64>,
    /// The highest index that was acknowledged as durable.
    acked: AtomicU64,
}

impl Workload {
    /// Appends the next entry, and waits. Without `wakes`, it may stay queued until the wait.
    fn append(&self, wakes: bool) {
        // Gives up if the mutex is taken: shuttle can't see a std mutex, so blocking would hang.
        let submitted = {
            let Ok(mut last) = self.last.try_lock() else {
                return thread::yield_now();
            };
            let next = batch(*last + 1);
            let ticket = if wakes {
                self.threads.append(next)
            } else {
                self.threads.queue(next)
            };
            ticket.map(|ticket| {
                *last += 1;
                (ticket, *last)
            })
        };
        if let Ok((ticket, index)) = submitted
            && self.threads.wait(ticket).is_ok()
        {
            self.acked.fetch_max(index, Ordering::SeqCst);
        }
    }

    fn save(&self) {
        let last = self.threads.store().durable_index().0;
        let data = Box::new(std::io::Cursor::new([1]));
        if last > 0 && self.threads.save_snapshot(meta(last), data).is_ok() {
            self.acked.fetch_max(last, Ordering::SeqCst);
        }
    }

    /// Installs a leader's snapshot that ends after the log.
    fn install(&self) {
        let last = *self.last.lock().unwrap() + 5;
        let install = self.threads.store().install(meta(last));
        if self.threads.install(install).is_ok() {
            self.acked.fetch_max(last, Ordering::SeqCst);
        }
    }
}

fn run_concurrently(work: &Arc<Workload>, tasks: &[fn(&Workload)]) {
    let run = |&task: &fn(&Workload)| {
        let work = work.clone();
        thread::spawn(move || task(&work))
    };
    let threads: Vec<_> = tasks.iter().map(run).collect();
    for thread in threads {
        thread.join().unwrap();
    }
}

#[test]
fn no_thread_hangs_and_nothing_acknowledged_is_lost() {
    try_interleavings(500, || {
        let disk = SimFs::new(SEED);
        // The countdown is set after the open, so that the open succeeds.
        let ops_until_fault = Arc::new(AtomicU64::new(u64::MAX));
        let is_enospc = thread_rng().gen_bool(0.5);
        let (store, _) = open(disk::boot(&disk, ops_until_fault.clone(), is_enospc));
        ops_until_fault.store(thread_rng().gen_range(0..80), Ordering::SeqCst);
        let work = Arc::new(Workload {
            threads: Threads::start(store).unwrap(),
            last: Mutex::new(0),
            acked: AtomicU64::new(0),
        });
        let appends = |work: &Workload| (0..3).for_each(|n| work.append(n == 1));
        run_concurrently(&work, &[appends, appends, Workload::save, Workload::save]);
        run_concurrently(&work, &[Workload::save, Workload::install]);
        let work = Arc::into_inner(work).expect("all have ended");
        let (last, mut acked) = (*work.last.lock().unwrap(), work.acked.into_inner());
        // End by a drop or by `close`. Only a successful `close` acknowledges all entries.
        if thread_rng().gen_bool(0.5) {
            drop(work.threads);
        } else if work.threads.close().is_ok() {
            acked = acked.max(last);
        }
        disk.power_cut(&Fates::Lose);
        let (store, report) = open(disk.boot());
        assert!(report.last_index.0 >= acked, "{report:?} of {acked}");
        let mut index = report.first_index;
        while index <= store.last_index() {
            assert_eq!(store.entry(index).unwrap(), batch(index.0).entries[0]);
            index = index.next();
        }
    });
}
