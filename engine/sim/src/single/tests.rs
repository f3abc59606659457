//! Tests the rows of "Where a check stands down" in `docs/internals/fault-model.md` that concern a store's tasks.
//! No seeded bug waits without a cause at a chosen step, so these tests report such a wait themselves.

use afterimage_engine::store::Batch;
use afterimage_engine::{Index, Step, Term};
use afterimage_sim::plan::{StoreEntry, StoreOp};
use afterimage_sim::run::RunOptions;

use super::{Single, WAIT_REPORTED_LATE, entry};
use crate::driver::Task;

/// A member's store with an unsynced entry, after these further steps.
fn store_after(steps: &str) -> Single {
    let text = format!(
        "plan 4\nscenario member-store\ncluster segment_bytes=1024\n\
        s1 append 1/1:13\ns2 append 1/2:400\ns3 append unsynced 1/3:0\ns4 prepare\n{steps}"
    );
    let mut single = Single::new(&text.parse().unwrap(), &RunOptions::default());
    single.run_plan();
    single
}

/// The writer has decided that a truncation must wait for room. It has synced the segment of entry 3,
/// and has yet to sync the directory.
fn about_to_wait() -> Single {
    let mut single = store_after("s5 full bytes=512");
    let store = single.up.as_ref().unwrap().store();
    store.truncate_suffix(Index(1)).unwrap();
    assert_eq!(single.step(Task::Writer), Some(Step::Ran));
    single
}

fn give_space(single: &mut Single) {
    single.disk.limit_space(None);
    single.is_space_limited = false;
}

#[track_caller]
fn report_wait(single: &mut Single) {
    assert_eq!(single.step(Task::Writer), Some(Step::Ran));
    assert_eq!(single.step(Task::Writer), Some(Step::Stalled));
}

#[track_caller]
fn assert_wait_fails(mut single: Single) {
    assert_eq!(single.recorder.violation(), None);
    single.expect_done(Task::Writer, Step::Stalled);
    let found = single.recorder.violation().expect("the wait has no cause");
    assert!(
        found.detail.contains("on a disk that is not full"),
        "{found:?}"
    );
}

#[test]
fn a_wait_that_is_reported_after_space_returns_is_excused_and_counted() {
    for has_space in [true, false] {
        let mut single = about_to_wait();
        if has_space {
            give_space(&mut single);
        }
        report_wait(&mut single);
        let report = single.report();
        assert_eq!(report.violation, None);
        assert_eq!(report.faults.contains_key(WAIT_REPORTED_LATE), has_space);
    }
}

#[test]
fn a_lack_of_room_excuses_no_second_wait_and_none_after_a_restart() {
    let mut single = about_to_wait();
    give_space(&mut single);
    report_wait(&mut single);
    assert_wait_fails(single);

    let mut single = about_to_wait();
    give_space(&mut single);
    single.operate(0, StoreOp::Restart).unwrap();
    assert_wait_fails(single);
}

#[test]
fn a_lack_of_room_excuses_no_wait_of_a_later_group() {
    let mut single = store_after("s5 full bytes=512");
    let store = single.up.as_ref().unwrap().store();
    let ticket = store.submit(Batch::default()).unwrap();
    while single.up.as_ref().unwrap().store().persisted() < ticket {
        assert_eq!(single.step(Task::Writer), Some(Step::Ran));
    }
    give_space(&mut single);
    assert_wait_fails(single);
}

#[test]
fn a_lack_of_room_excuses_no_wait_of_a_group_that_went_ahead() {
    let mut single = store_after("s5 full bytes=512");
    let store = single.up.as_ref().unwrap().store();
    let next = StoreEntry {
        term: Term(1),
        index: Index(4),
        bytes: 0,
    };
    store.submit_unsynced(vec![entry(&next)]).unwrap();
    assert_eq!(single.step(Task::Writer), Some(Step::Ran));
    give_space(&mut single);
    assert_wait_fails(single);
}

#[test]
fn a_sync_on_a_limited_disk_with_room_excuses_no_wait() {
    let mut single = store_after("s5 full bytes=1000000");
    let store = single.up.as_ref().unwrap().store();
    store.submit(Batch::default()).unwrap();
    assert_eq!(single.step(Task::Writer), Some(Step::Ran));
    assert_wait_fails(single);
}
