//! Opens directories that a crash left, with an I/O error or a full disk at each operation of the
//! open. A failed open must not change what the next one recovers.
//!
//! A `Rig` holds the simulated disk. `reported_faults` are those that return an error.
//! `check_works` checks that a store has all acknowledged data, and can still be written.
//! `drain` runs the writer until it stops, and returns whether it is waiting for space.

use afterimage_engine::raft::LogView;
use afterimage_engine::store::{Report, Store};
use afterimage_engine::{Error, HardState, Index, SnapshotMeta, Term};
use afterimage_sim::disk::FaultKind;

use crate::store_faults::crashed::crashed_dirs;
use crate::store_faults::rig::{
    Acked, Rig, check_works, drain, entry, reported_faults, submit, terms, write,
};

/// The state that an open recovered.
#[derive(Debug, PartialEq)]
struct Recovered {
    terms: Vec<u64>,
    first_index: Index,
    snapshot: Option<SnapshotMeta>,
    hard_state: HardState,
    commit_hint: Index,
    ambiguous_tail: bool,
    bad_hard_state_slot: bool,
}

fn found((store, report): &(Store, Report)) -> Recovered {
    Recovered {
        terms: terms(store),
        first_index: report.first_index,
        snapshot: report.snapshot.clone(),
        hard_state: report.hard_state,
        commit_hint: report.commit_hint,
        ambiguous_tail: report.ambiguous_tail,
        bad_hard_state_slot: report.bad_hard_state_slot,
    }
}

/// After a failed sync, some data is only in the page cache, and may be evicted between any two
/// steps of an open. The open may then fail or see a torn tail, but must not report corruption.
#[test]
fn what_leaves_the_cache_during_an_open_is_no_corruption() {
    let rig = Rig::new();
    let store = rig.open().unwrap();
    let mut writer = store.writer();
    write(&store, &[(1, 1)]);
    for index in 2..=60 {
        store.submit_unsynced(vec![entry(1, index)]).unwrap();
        drain(&mut writer).unwrap();
    }
    assert!(store.status().segments > 3);
    rig.fail("sync:log-*", 2, FaultKind::Eio);
    submit(&store, &[]).unwrap();
    drain(&mut writer).unwrap_err();
    drop((store, writer));
    rig.disk.kill();
    let (mut failed, mut cut) = (0, 0);
    for steps in 0.. {
        let rig = rig.fork();
        let mut open = rig.opening();
        let early = (0..steps).find_map(|_| open.step());
        if early.is_some() {
            break; // The open finished before the eviction: all steps were tried.
        }
        rig.disk.evict();
        match open.run() {
            Ok((_, report)) => cut += usize::from(report.last_index < Index(60)),
            Err(Error::Io { .. }) => failed += 1,
            Err(e) => panic!("after {steps} steps: {e}"),
        }
        rig.disk.kill();
        let store = rig.open().unwrap();
        assert_eq!(store.term(Index(1)).unwrap(), Term(1), "after {steps}");
    }
    assert!(failed > 0 && cut > 0, "{failed} failed, {cut} cut");
}

/// If the open failed, it must be with an I/O error that matches `fault`, and names a path: in
/// the store's directory `/raft`, or its parent.
fn check_error(opened: &Result<(Store, Report), Error>, fault: FaultKind, what: &str) {
    match opened {
        Ok(_) => {}
        Err(e @ Error::Io { path, .. }) => {
            assert!(
                path.starts_with("/raft") || path.as_os_str() == "/",
                "{what}: {e}"
            );
            assert_eq!(e.is_no_space(), fault == FaultKind::Enospc, "{what}: {e}");
        }
        Err(e) => panic!("{what}: {e}"),
    }
}

#[test]
fn a_fault_at_any_operation_of_an_open_changes_nothing_for_the_next() {
    let mut faults_fired = 0;
    for crashed in crashed_dirs() {
        let fault_free = crashed.rig.fork();
        let before = fault_free.disk.op_count();
        let expected = found(&fault_free.opening().run().unwrap());
        let ops = fault_free.disk.op_count() - before;
        for fault in reported_faults() {
            for nth in 1..=ops {
                for evicts in [false, true] {
                    let what = format!("{}, {fault} at {nth}", crashed.name);
                    let rig = crashed.rig.fork();
                    rig.fail("*", nth, fault);
                    let opened = rig.opening().run();
                    if rig.disk.disarm_fails() > 0 {
                        continue; // The fault did not fire.
                    }
                    faults_fired += 1;
                    check_error(&opened, fault, &what);
                    let is_read_only = rig.disk.is_read_only();
                    drop(opened);
                    rig.kill(evicts);
                    let again = rig.opening().run();
                    let again = again.unwrap_or_else(|e| panic!("{what}: {e}"));
                    // A read-only disk needs a restart of the machine, which loses unsynced data.
                    if !is_read_only {
                        assert_eq!(found(&again), expected, "{what}");
                    }
                    check_works(&rig, again.0, &crashed.acked, &what);
                }
            }
        }
    }
    assert!(faults_fired > 2000, "{faults_fired}");
}

/// Each open fails one operation later than the previous one, on the files that that one left.
#[test]
fn repeated_failed_opens_do_not_change_what_is_recovered() {
    for crashed in crashed_dirs() {
        let fault_free = crashed.rig.fork();
        let before = fault_free.disk.op_count();
        let expected = found(&fault_free.opening().run().unwrap());
        let ops = fault_free.disk.op_count() - before;
        for fault in [FaultKind::Enospc, FaultKind::Eio, FaultKind::EioDone] {
            let what = format!("{}, {fault}", crashed.name);
            let rig = crashed.rig.fork();
            for nth in 1..=ops {
                rig.fail("*", nth, fault);
                check_error(&rig.opening().run(), fault, &what);
                rig.disk.kill();
            }
            rig.disk.disarm_fails();
            let again = rig.opening().run().unwrap();
            assert_eq!(found(&again), expected, "{what}");
            check_works(&rig, again.0, &crashed.acked, &what);
        }
    }
}

/// Opens the store. From the `nth` step of the open on, the disk has only `sectors` free.
fn open_full(rig: &Rig, nth: u64, sectors: u64) -> Result<(Store, Report), Error> {
    let mut opening = rig.opening();
    for _ in 1..nth {
        if let Some(opened) = opening.step() {
            return opened;
        }
    }
    rig.disk.limit_space(Some(512 * sectors));
    opening.run()
}

#[test]
fn an_open_on_a_full_disk_fails_clearly_or_waits_with_its_work() {
    let (mut failed, mut waited) = (0, 0);
    for crashed in crashed_dirs() {
        let expected = found(&crashed.rig.fork().opening().run().unwrap());
        let mut opening = crashed.rig.fork().opening();
        let steps = (1..).find(|_| opening.step().is_some()).unwrap();
        let full_at_each_step = (1..=steps).map(|nth| (nth, 0));
        let nearly_full_at_start = (1..40).map(|sectors| (1, sectors));
        for (nth, sectors) in full_at_each_step.chain(nearly_full_at_start) {
            let what = format!("{}, {sectors} sectors from step {nth} on", crashed.name);
            let rig = crashed.rig.fork();
            // A direct write that lacks space would count as a failed sync, and poison the store.
            rig.disk.direct_io(false);
            let mut opened = open_full(&rig, nth, sectors);
            let files = rig.disk.cached_files().len();
            // Further attempts leave no further files.
            for _ in 0..3 {
                check_error(&opened, FaultKind::Enospc, &what);
                if opened.is_ok() {
                    break;
                }
                failed += 1;
                rig.disk.kill();
                opened = rig.opening().run();
                assert!(rig.disk.cached_files().len() <= files, "{what}: more files");
            }
            let mut acked = crashed.acked.clone();
            let again = if let Ok((store, report)) = opened {
                waited += u32::from(waits_for_space(&rig, &store, &mut acked, &what));
                (store, report)
            } else {
                rig.disk.limit_space(None);
                rig.disk.kill();
                let again = rig.opening().run();
                let again = again.unwrap_or_else(|e| panic!("{what}: {e}"));
                assert_eq!(found(&again), expected, "{what}");
                again
            };
            check_works(&rig, again.0, &acked, &what);
        }
    }
    assert!(failed > 50 && waited > 50, "{failed} {waited}");
}

/// Submits 30 entries to the nearly full disk, then lifts the limit and checks that they become
/// durable. Returns whether the writer had to wait for space.
fn waits_for_space(rig: &Rig, store: &Store, acked: &mut Acked, what: &str) -> bool {
    acked.check(store, what);
    let mut writer = store.writer();
    let next = store.last_index().0 + 1;
    let entries: Vec<_> = (next..next + 30).map(|index| (80, index)).collect(); // in term 80
    submit(store, &entries).unwrap();
    let waited = drain(&mut writer).unwrap();
    assert_eq!(store.status().is_stalled, waited, "{what}");
    rig.disk.limit_space(None);
    assert!(!drain(&mut writer).unwrap(), "{what}");
    acked.add_log(store);
    // The recovered entries must be durable by now, not only the new ones.
    let after = rig.fork();
    after.cut_power();
    acked.check(&after.open().unwrap(), what);
    waited
}
