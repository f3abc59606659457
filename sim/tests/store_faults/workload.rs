//! One fixed workload that uses everything a store does, with a fault, a full disk or a power cut
//! at each of its file operations. What was acknowledged must survive.
//!
//! `Acked` is the model of what must survive. Before a request runs, the workload withdraws from it
//! what the request may replace. Once the request is durable, it adds the result. An entry is
//! written as (term, index).

use afterimage_engine::raft::LogView;
use afterimage_engine::store::{Batch, Store};
use afterimage_engine::{Error, HardState, Index, Step};
use afterimage_engine_sim::driver::{Driver, Task};
use afterimage_sim::disk::{CrashPoint, Fates, FaultKind, OpOutcome, SimFs};
use afterimage_testing::vote;

use crate::store_faults::rig::{
    Acked, Rig, check_works, install, reported_faults, save, submit, terms,
};

struct Workload<'a> {
    store: &'a Store,
    disk: &'a SimFs,
    acked: &'a mut Acked,
    driver: Driver,
}

impl Workload<'_> {
    fn write(&mut self, entries: &[(u64, u64)]) -> Result<(), Error> {
        submit(self.store, entries)?;
        self.acked.withdraw_from(entries[0].1);
        self.run_writer()?;
        self.acked.add_log(self.store);
        self.clean()
    }

    fn truncate(&mut self, from: u64) -> Result<(), Error> {
        self.store.truncate_suffix(Index(from))?;
        self.acked.withdraw_from(from);
        self.run_writer()?;
        self.acked.add_log(self.store);
        self.clean()
    }

    fn vote(&mut self, hard_state: HardState) -> Result<(), Error> {
        self.store.submit(Batch::from(hard_state))?;
        self.acked.allow_hard_state(hard_state);
        self.run_writer()?;
        self.acked.set_hard_state(hard_state);
        Ok(())
    }

    /// Runs the writer. If the disk is full and cleaning does not help, the limit is lifted.
    fn run_writer(&mut self) -> Result<(), Error> {
        while self.driver.run(Task::Writer)? == Step::Stalled {
            self.clean()?;
            if self.driver.run(Task::Writer)? == Step::Stalled {
                self.disk.limit_space(None);
            }
        }
        Ok(())
    }

    fn clean(&mut self) -> Result<(), Error> {
        // A removal that failed is tried once more.
        if self.driver.run(Task::Cleaner)? == Step::Stalled {
            self.driver.run(Task::Cleaner)?;
        }
        Ok(())
    }

    /// No acknowledgement depends on the prepared file, so the workload goes on if this stalls.
    fn prepare(&mut self) -> Result<Step, Error> {
        self.driver.run(Task::Preallocator)
    }

    /// No acknowledgement depends on the commit hint, either.
    fn write_hint(&mut self, index: u64) -> Result<Step, Error> {
        self.store.hint_commit(Index(index));
        self.driver.run(Task::CommitHintWriter)
    }

    fn save(&mut self, term: u64, last: u64) -> Result<(), Error> {
        match save(self.store, term, last) {
            Ok(true) => self.acked.set_snapshot(last),
            Err(e) if !e.is_no_space() => return Err(e),
            // The snapshot was not newer, or the disk is full: go on without it.
            _ => {}
        }
        self.clean()
    }

    fn install(&mut self, term: u64, last: u64) -> Result<(), Error> {
        self.driver.install = Some(install(self.store, term, last));
        self.acked.withdraw_from(last + 1);
        match self.driver.run(Task::Install) {
            Ok(step) => {
                assert_eq!(step, Step::Idle);
                self.acked.set_snapshot(last);
                self.acked.add_log(self.store);
            }
            Err(e) if e.is_no_space() => {}
            Err(e) => return Err(e),
        }
        Ok(())
    }
}

/// Appends, votes, truncations, rolls, a save, an install, commit hints and cleaning.
fn run_workload(store: &Store, disk: &SimFs, acked: &mut Acked) -> Result<(), Error> {
    let mut work = Workload {
        store,
        disk,
        acked,
        driver: Driver::new(store.clone()),
    };
    work.vote(vote(1, 1))?;
    work.write(&[(1, 1), (1, 2), (1, 3)])?;
    work.prepare()?;
    work.write_hint(3)?;
    work.write(&[(1, 4), (1, 5), (1, 6), (1, 7), (1, 8)])?;
    work.vote(vote(2, 3))?;
    work.write(&[(2, 6), (2, 7)])?;
    let group: Vec<_> = (8..=15).map(|index| (2, index)).collect();
    work.write(&group)?;
    work.write_hint(9)?;
    work.write(&[(2, 16), (2, 17), (2, 18)])?;
    work.save(2, 12)?;
    work.write(&[(3, 18), (3, 19)])?;
    work.truncate(19)?;
    work.write_hint(17)?;
    work.install(4, 18)?; // entry 18 is of term 3, so this discards the log
    let next = store.last_index().0 + 1;
    work.write(&[(4, next), (4, next + 1)])?;
    work.write_hint(next)?;
    work.vote(vote(5, 2))
}

/// The plain store, and one with commit hints and direct I/O, which does other file operations.
fn setups() -> [Rig; 2] {
    let direct = Rig::hinted();
    direct.disk.direct_io(true);
    [Rig::new(), direct]
}

/// The number of file operations of the workload without faults.
fn operations(setup: &Rig) -> u64 {
    let fault_free = setup.fork();
    let store = fault_free.open().unwrap();
    run_workload(&store, &fault_free.disk, &mut Acked::default()).unwrap();
    drop(store);
    fault_free.disk.op_count()
}

#[test]
fn a_fault_at_any_single_operation_breaks_no_promise() {
    for (i, setup) in setups().iter().enumerate() {
        let ops = operations(setup);
        assert!(ops >= 80, "{ops}");
        for fault in reported_faults() {
            let mut fired = 0;
            for nth in 1..=ops {
                for evicts in [false, true] {
                    let rig = setup.fork();
                    let mut acked = Acked::default();
                    rig.fail("*", nth, fault);
                    let opened = rig.open();
                    let ran = opened.and_then(|store| run_workload(&store, &rig.disk, &mut acked));
                    let what = format!("setup {i}, {fault} at {nth} ({ran:?})");
                    if rig.disk.disarm_fails() > 0 {
                        continue; // the fault did not occur
                    }
                    fired += 1;
                    if rig.disk.is_read_only() {
                        // Only a reboot helps, which `rig.kill` does in this case.
                        rig.disk.kill();
                        assert!(rig.open().is_err(), "{what}");
                    }
                    // `evicts` drops the cache, so that reads show what a failed sync left.
                    rig.kill(evicts);
                    let store = rig.open().unwrap_or_else(|e| panic!("{what}: {e}"));
                    check_works(&rig, store, &acked, &what);
                }
            }
            assert!(fired > 0, "setup {i}: {fault} never occurred");
        }
    }
}

/// Once the store is open, a full disk only delays it: a batch waits, and a snapshot, a prepared
/// segment or a commit hint is skipped. Direct I/O is left out, because there a failed write stops
/// the store like a failed sync.
#[test]
fn a_full_disk_of_any_size_only_delays_the_workload() {
    for (i, setup) in [Rig::new(), Rig::hinted()].iter().enumerate() {
        for sectors in 0.. {
            let what = format!("setup {i}, room for {sectors} sectors");
            let rig = setup.fork();
            rig.disk.limit_space(Some(512 * sectors));
            rig.disk.record_ops(true);
            let store = match rig.open() {
                Ok(store) => store,
                Err(e) => {
                    assert!(e.is_no_space(), "{what}: {e}");
                    rig.disk.limit_space(None);
                    rig.open().unwrap()
                }
            };
            let mut acked = Acked::default();
            run_workload(&store, &rig.disk, &mut acked).unwrap_or_else(|e| panic!("{what}: {e}"));
            assert_eq!(terms(&store).last(), Some(&4), "{what}");
            rig.disk.limit_space(None);
            let full = OpOutcome::Injected(FaultKind::Enospc);
            let was_full = rig.disk.take_ops().iter().any(|op| op.outcome == full);
            check_works(&rig, store, &acked, &what);
            if !was_full {
                assert!(sectors > 15, "{what}: it needs more than that");
                break;
            }
        }
    }
}

/// The terms of every recovered log are a prefix of one of these: `run_workload`
/// replaces a suffix twice, and discards the log once.
const LOGS: [&[u64]; 4] = [
    &[1, 1, 1, 1, 1, 1, 1, 1],
    &[1, 1, 1, 1, 1, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2],
    &[1, 1, 1, 1, 1, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 3, 3],
    // After the installed snapshot. The zeros stand for the entries that it covers.
    &[0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 4, 4],
];

fn check_is_no_mixture(store: &Store, what: &str) {
    let first = store.first_index().0 as usize - 1;
    let found = terms(store);
    let is_prefix = |log: &&[u64]| log.get(first..).is_some_and(|log| log.starts_with(&found));
    assert!(
        found.is_empty() || LOGS.iter().any(is_prefix),
        "{what}: {found:?} from {}",
        first + 1
    );
}

/// Cuts the power at the first operation of an open, at the second of the next open, and so on,
/// until an open completes.
fn open_through_cuts(rig: &Rig, seed: u64) -> Store {
    for nth in 1.. {
        let point = CrashPoint::ALL[(seed + nth) as usize % CrashPoint::ALL.len()];
        rig.arm_cut("*", nth, point);
        let opened = rig.open();
        if !rig.disk.crash_fired() {
            rig.disk.disarm_crash();
            return opened.unwrap();
        }
        drop(opened);
        rig.disk.power_cut(&Fates::Random(seed * 100 + nth));
    }
    unreachable!()
}

#[test]
fn a_power_cut_at_any_operation_and_in_each_open_after_it_breaks_no_promise() {
    let mut cuts = 0;
    for nth in 1.. {
        let mut fired = false;
        for point in CrashPoint::ALL {
            let rig = Rig::new();
            let mut acked = Acked::default();
            rig.arm_cut("*", nth, point);
            let _ = rig
                .open()
                .and_then(|store| run_workload(&store, &rig.disk, &mut acked));
            if !rig.disk.crash_fired() {
                continue;
            }
            fired = true;
            let extremes = [Fates::Lose, Fates::KeepAll];
            let all_fates = extremes.into_iter().chain((0..30).map(Fates::Random));
            for (seed, fates) in (0..).zip(all_fates) {
                let after = rig.fork();
                after.disk.power_cut(&fates);
                let what = format!("{point} {nth}, {fates:?}");
                let twin = after.fork();
                let store = after.open().unwrap_or_else(|e| panic!("{what}: {e}"));
                acked.check(&store, &what);
                check_is_no_mixture(&store, &what);
                let again = open_through_cuts(&twin, seed);
                assert_eq!(terms(&store), terms(&again), "{what}: opened through cuts");
                assert_eq!(store.first_index(), again.first_index(), "{what}");
                acked.check(&again, &what);
                assert_eq!(store.hard_state(), again.hard_state(), "{what}");
                assert_eq!(store.snapshot(), again.snapshot(), "{what}");
                cuts += 1;
            }
        }
        if !fired {
            break;
        }
    }
    assert!(cuts > 5000, "{cuts}");
}
