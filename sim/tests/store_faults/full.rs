//! Tests that a store recovers from filling its own disk: it opens, saves a snapshot, purges the
//! log and appends again. For that it holds some space back in a file, the *reserve*.
//!
//! From `rig.rs`: a `Rig` is a simulated disk with store options (`Rig::new`: no reserve). `Acked`
//! is what must survive. `drain` runs the writer, and returns `true` if it stalls on a full disk.
//! Entries are given as (term, index).

use afterimage_engine::Step;
use afterimage_engine::raft::LogView;
use afterimage_engine::store::{Options, Store, Writer};
use afterimage_sim::disk::{CrashPoint, Fates, FaultKind};
use afterimage_sim::plan::Plan;
use afterimage_sim::run::{Detail, RunOptions};
use afterimage_testing::{MORE_PIECES, StoreExt, meta};

use crate::store_faults::rig::{Acked, Rig, check_works, drain, entry, save, submit, terms, write};

/// Appends one entry after the other until the log waits for space.
fn fill(store: &Store, writer: &mut Writer, what: &str) {
    for _ in 0..100_000 {
        submit(store, &[(1, store.last_index().0 + 1)]).unwrap();
        if drain(writer).unwrap() {
            return;
        }
    }
    panic!("{what}: the disk is never full");
}

/// In each of four rounds, a store fills the disk, saves a snapshot, purges and appends again. It
/// is killed between these phases, `kills + 1` times each. The error says where it got stuck.
fn fill_and_recover(sectors: u64, options: &Options, kills: usize) -> Result<(), String> {
    let rig = Rig::with(options.clone());
    rig.disk.limit_space(Some(sectors * 512));
    let mut acked = Acked::default();
    for round in 0..4 {
        let what = format!("{sectors} sectors, {kills} kills, round {round}");
        let stuck = |when: &str, e| format!("{what}, {when}: {e}");
        for _ in 0..=kills {
            let store = rig.open().map_err(|e| stuck("open", e))?;
            acked.check(&store, &what);
            // An open deletes the reserve and creates it again. The log must never get that space.
            fill(&store, &mut store.writer(), &what);
            acked.add_log_up_to(&store, store.durable_index());
            drop(store);
            rig.disk.kill();
        }
        let store = rig.open().map_err(|e| stuck("open", e))?;
        let mut writer = store.writer();
        fill(&store, &mut writer, &what);
        let last = store.durable_index();
        assert!(
            save(&store, 1, last.0).map_err(|e| stuck("save", e))?,
            "{what}"
        );
        acked.set_snapshot(last.0);
        acked.add_log_up_to(&store, last);
        drop((store, writer));
        for _ in 0..kills {
            rig.disk.kill();
            let store = rig.open().map_err(|e| stuck("open after the save", e))?;
            acked.check(&store, &what);
        }
        rig.disk.kill();
        let store = rig.open().map_err(|e| stuck("open after the save", e))?;
        let mut writer = store.writer();
        submit(&store, &[(1, last.0 + 1)]).unwrap();
        drain(&mut writer).unwrap();
        store.clean();
        if drain(&mut writer).unwrap() || store.durable_index() <= last {
            return Err(format!("{what}: still waits"));
        }
        acked.add_log_up_to(&store, store.durable_index());
        drop((store, writer));
        rig.disk.kill();
    }
    Ok(())
}

/// Tries each size in a range, so that the disk fills up at many different operations.
#[test]
fn a_log_that_has_filled_its_disk_is_purged_and_goes_on() {
    for sectors in 120..220 {
        for kills in [0, 5] {
            fill_and_recover(sectors, &Options::default(), kills).unwrap();
        }
    }
}

#[test]
fn a_log_without_a_reserve_gets_stuck() {
    let no_reserve = Options {
        reserve_bytes: 0,
        ..Options::default()
    };
    for sectors in 120..220 {
        assert!(
            fill_and_recover(sectors, &no_reserve, 0).is_err(),
            "{sectors} sectors"
        );
    }
}

/// The disk fills up right after an unsynced batch has created a new segment. The process is killed
/// while the cleaner removes that segment, and the power fails during the next open.
#[test]
fn a_segment_that_a_full_disk_cut_short_does_not_block_later_opens() {
    let mut cuts = 0;
    for cleaned in 0..4 {
        let rig = Rig::new();
        let mut acked = Acked::default();
        let store = rig.open().unwrap();
        let mut writer = store.writer();
        let entries: Vec<_> = (1..=16).map(|index| (1, index)).collect();
        write(&store, &entries); // fills the first segment
        acked.add_log(&store);
        // Room for the header, and for nothing after it.
        rig.disk.limit_space(Some(512));
        store.submit_unsynced(vec![entry(1, 17)]).unwrap();
        assert!(drain(&mut writer).unwrap());
        let mut cleaner = store.cleaner();
        for _ in 0..cleaned {
            cleaner.step().unwrap();
        }
        drop((store, writer, cleaner));
        rig.disk.kill();
        rig.disk.limit_space(None);
        for nth in 1.. {
            let cut = rig.fork();
            cut.arm_cut("*", nth, CrashPoint::Before);
            drop(cut.open());
            if !cut.disk.crash_fired() {
                break;
            }
            for seed in 0..20 {
                let what = format!("{cleaned} steps cleaned, cut before {nth}, seed {seed}");
                let after = cut.fork();
                after.disk.power_cut(&Fates::Random(seed));
                let store = after.open().unwrap_or_else(|e| panic!("{what}: {e}"));
                check_works(&after, store, &acked, &what);
                cuts += 1;
            }
        }
    }
    assert!(cuts > 200, "{cuts}");
}

/// An unsynced batch runs out of space in a new segment, and the process is killed at each step.
/// The log that the next open finds must still be the same after a power cut.
#[test]
fn a_batch_that_met_a_full_disk_does_not_come_back_after_an_open_without_it() {
    for room in [512, 1024, 2048] {
        for steps in 1.. {
            let rig = Rig::new();
            let store = rig.open().unwrap();
            let mut writer = store.writer();
            let entries: Vec<_> = (1..=16).map(|index| (1, index)).collect();
            write(&store, &entries); // fills the first segment
            rig.disk.limit_space(Some(room));
            let batch = (17..=40).map(|index| entry(1, index)).collect();
            store.submit_unsynced(batch).unwrap();
            let is_last_case = (0..steps).any(|_| writer.step().unwrap() == Step::Stalled);
            drop((store, writer));
            rig.disk.kill();
            rig.disk.limit_space(None);
            let store = rig.open().unwrap();
            let found = terms(&store);
            drop(store);
            for seed in 0..40 {
                let after = rig.fork();
                after.disk.power_cut(&Fates::Random(seed));
                let what = format!("room for {room} bytes, {steps} steps, seed {seed}");
                assert_eq!(terms(&after.open().unwrap()), found, "{what}");
            }
            if is_last_case {
                break;
            }
        }
    }
}

/// Shrinking the reserve to make room for a snapshot fails once. The next save must try again.
#[test]
fn a_reserve_that_could_not_be_lent_is_lent_the_next_time() {
    let rig = Rig::with(Options::default());
    rig.disk.limit_space(Some(150 * 512));
    let store = rig.open().unwrap();
    fill(&store, &mut store.writer(), "one fault");
    rig.fail("set_len:reserve*", 1, FaultKind::Eio);
    let last = store.durable_index().0;
    let save = || save(&store, 1, last);
    assert!(save().is_err());
    store.clean();
    assert!(save().unwrap());
}

/// An install takes space from the reserve, and is dropped after each possible number of steps.
#[test]
fn a_snapshot_that_is_given_up_returns_what_it_took_from_the_reserve() {
    for steps in 0.. {
        let rig = Rig::with(Options::default());
        rig.disk.limit_space(Some(150 * 512));
        let store = rig.open().unwrap();
        let mut writer = store.writer();
        let what = format!("given up after {steps} steps");
        fill(&store, &mut writer, &what);
        let mut install = store.install(meta(1, 10_000));
        assert!(install.push(0, vec![5; 8000], MORE_PIECES));
        let is_last_case = (0..steps).any(|_| install.step().unwrap() == Step::Idle);
        drop(install);
        store.clean();
        fill(&store, &mut writer, &what);
        let last = store.durable_index();
        assert!(save(&store, 1, last.0).unwrap_or_else(|e| panic!("{what}: {e}")));
        store.clean();
        drain(&mut writer).unwrap();
        store.clean();
        assert!(!drain(&mut writer).unwrap(), "{what}: still waits");
        if is_last_case {
            assert!(steps > 5, "{steps}");
            break;
        }
    }
}

/// A plan also passes if a full disk fails its last open, so this looks for the step `check`.
#[track_caller]
fn assert_opens(plan: &str) {
    let plan: Plan = plan.parse().unwrap();
    let options = RunOptions::default().traced(Detail::Story);
    let runner = afterimage_engine_sim::runner(None);
    let report = runner.run_with(&plan, options);
    let trace = report.trace.unwrap();
    assert_eq!(report.violation, None, "{trace}");
    assert!(trace.contains("FAULT enospc"), "{trace}");
    assert!(trace.contains("read back"), "{trace}");
}

#[test]
fn a_member_with_a_bad_sector_in_its_own_file_opens_on_a_full_disk() {
    assert_opens(
        "plan 4\nscenario member-store\n\
         s1 append 1/1:8\ns2 save upto=1\ns3 restart\ns4 rot file=member sector=1 bit=300\n\
         s5 full bytes=0\ns6 cut keep=none\ns7 restart\ns8 check",
    );
}

/// The copy needs the free space and also that of the prepared segment, which is freed late.
#[test]
fn the_second_attempt_to_copy_a_tail_gets_the_space_of_the_first() {
    assert_opens(
        "plan 4\nscenario store\ncluster segment_bytes=8192\nlimits free_bytes=1000\n\
         s1 append 1/1:8\ns2 append 1/2:9000\ns3 prepare\ns4 kill\n\
         s5 full bytes=4096\ns6 restart\ns7 check",
    );
}
