//! Makes the disks that the tests inspect. A store does random appends, truncations, snapshots and
//! installs, and is ended by a kill or by a power cut at any operation, up to three times.

use afterimage_engine::raft::LogView;
use afterimage_engine::store::{Batch, Options, Report, Store};
use afterimage_engine::{Entry, Index, Membership, NodeId, Result, SnapshotMeta, Term};
use afterimage_engine_sim::driver::{Driver, Task};
use afterimage_sim::disk::{CrashPoint, CrashTrigger, Fates, SimFs};
use afterimage_sim::rng::SimRng;
use afterimage_testing::{LAST_PIECE, open_seeded, source, vote};

pub const DIR: &str = "/raft";

pub fn options(segment_bytes: u64) -> Options {
    Options {
        segment_bytes,
        chunk_bytes: 512,
        commit_hint_every: 2,
        reserve_bytes: 0,
        ..Options::default()
    }
}

/// The store's random numbers come from a counter that starts at `salt`: keep the salts far apart.
pub fn open_store(disk: &SimFs, salt: u64) -> Result<(Store, Report)> {
    open_seeded(disk.boot(), salt, DIR, options(1500))
}

/// An entry whose content follows from its term and index.
pub fn entry(term: u64, index: u64) -> Entry {
    let len = (index * 37 + term * 11) % 150;
    let data = [term as u8, index as u8].repeat(len as usize);
    Entry {
        timestamp_ms: 7,
        ..Entry::command(Index(index), Term(term), data)
    }
}

fn meta(term: u64, last: u64) -> SnapshotMeta {
    SnapshotMeta {
        last_index: Index(last),
        last_term: Term(term),
        membership: Membership {
            voters: vec![NodeId(1), NodeId(2)],
            learners: vec![NodeId(3)],
        },
    }
}

/// The disk after this seed's random history, which ends with a power cut or a kill.
pub fn crashed(seed: u64) -> SimFs {
    let mut rng = SimRng::new(seed, "history");
    let disk = SimFs::new(seed);
    let boots = rng.between(1, 3);
    for nth_boot in 0..boots {
        if rng.below(4) > 0 {
            // Favour the log's writes and syncs, because a crash there can tear its tail.
            let (pattern, nth_max) =
                *rng.pick(&[("*", 150), ("sync:log-*", 15), ("write:log-*", 15)]);
            disk.arm_crash(CrashTrigger {
                pattern: pattern.parse().expect("a pattern"),
                nth: rng.between(1, nth_max),
                point: *rng.pick(&CrashPoint::ALL),
            });
        }
        // Errors are expected: the armed crash may hit the open or the work.
        if let Ok((store, report)) = open_store(&disk, (seed << 20) + (nth_boot << 16)) {
            let _ = work_at_random(&store, report.commit_hint.0, &mut rng);
        }
        if disk.crash_fired() || rng.below(3) > 0 {
            drop(disk.power_cut(&Fates::Random(rng.next_u64())));
        } else {
            disk.kill();
        }
        disk.disarm_crash();
    }
    disk
}

/// Does up to 25 random operations. Entries up to `committed` are never replaced.
fn work_at_random(store: &Store, mut committed: u64, rng: &mut SimRng) -> Result<()> {
    let mut driver = Driver::new(store.clone());
    let mut term = store.hard_state().term.0.max(1);
    let unsynced_in_ten = *rng.pick(&[0, 0, 7, 10]);
    for _ in 0..rng.between(1, 25) {
        let (first, last) = (store.first_index().0, store.last_index().0);
        let snapshot = store.snapshot().map_or(0, |s| s.last_index.0);
        // The last four entries stay uncommitted if possible, so that they can be replaced.
        committed = committed.max(snapshot).max(last.saturating_sub(4));
        store.hint_commit(Index(committed));
        driver.run(Task::CommitHintWriter)?;
        match rng.below(12) {
            0..6 if rng.below(10) < unsynced_in_ten => {
                let entries = entries(store, last + 1, rng.between(1, 6), term);
                store.submit_unsynced(entries)?;
            }
            0..6 => append(store, last + 1, rng.between(1, 6), term)?,
            6 | 7 if last > committed => {
                term += 1;
                let from = rng.between(committed + 1, last);
                match rng.below(3) {
                    0 => drop(store.truncate_suffix(Index(from))?),
                    _ => append(store, from, rng.between(1, 4), term)?,
                }
            }
            8 => {
                term += 1;
                store.submit(Batch::from(vote(term, term % 3)))?;
            }
            9 if last > snapshot && last >= first => {
                driver.run(Task::Writer)?;
                let upto = rng.between(first.max(snapshot + 1), last);
                let last_term = store.term(Index(upto))?.0;
                let data = vec![upto as u8; rng.below(2000) as usize];
                store
                    .save_snapshot(meta(last_term, upto), source(data))
                    .run()?;
            }
            10 => {
                driver.run(Task::Writer)?;
                let upto = (last + rng.below(5)).max(1);
                let mut install = store.install(meta(term, upto));
                install.push(0, vec![upto as u8; rng.below(2000) as usize], LAST_PIECE);
                driver.install = Some(install);
                driver.run(Task::Install)?;
            }
            11 => _ = driver.run(Task::Cleaner)?,
            _ => _ = driver.run(Task::Preallocator)?,
        }
        driver.run(Task::Writer)?;
    }
    Ok(())
}

fn append(store: &Store, from: u64, count: u64, term: u64) -> Result<()> {
    store.submit(Batch::from(entries(store, from, count, term)))?;
    Ok(())
}

fn entries(store: &Store, from: u64, count: u64, term: u64) -> Vec<Entry> {
    let previous = store.term(Index(from - 1)).map_or(term, |found| found.0);
    let term = term.max(previous); // A store refuses a term below that of the previous entry.
    (from..from + count).map(|i| entry(term, i)).collect()
}
