//! Tests the transfer of a snapshot to a *straggler*: a follower that needs purged entries.
//!
//! A `Lab` is a cluster driven by hand, whose oracle checks Raft's invariants. `heartbeat` also
//! delivers all messages. `step` delivers one `message(from, to, term, body)`. `propose(id, bytes)`
//! adds one entry. `append` takes the previous (index, term), the commit index and the entries.

use afterimage_engine::Role;
use afterimage_engine::raft::Body;

use crate::raft::lab::{
    ELECTION_TICKS, Lab, accepted, append, elected, entry, message, vote_request,
};

/// A cluster of three in which 3 needs the snapshot of 1.
fn lab_with_a_straggler() -> Lab {
    let mut lab = elected(3);
    lab.isolate(&[3]);
    for _ in 0..20 {
        lab.propose(1, 4);
        lab.deliver_all();
    }
    lab.save_snapshot(1);
    lab.save_snapshot(2);
    lab.heal();
    lab
}

fn is_up_to_date(lab: &Lab, id: u64) -> bool {
    let leader = lab.core(1);
    let core = lab.core(id);
    core.commit_index() == leader.commit_index() && core.durable_index() == core.commit_index()
}

#[test]
fn a_straggler_gets_the_snapshot_and_goes_on() {
    let mut lab = lab_with_a_straggler();
    for _ in 0..3 {
        lab.heartbeat(1);
    }
    assert_eq!(lab.oracle.installs, 1);
    assert!(is_up_to_date(&lab, 3));
    lab.propose(1, 4);
    lab.deliver_all();
    lab.heartbeat(1);
    assert!(is_up_to_date(&lab, 3));
    assert_eq!(lab.oracle.installs, 1);
}

#[test]
fn a_transfer_survives_a_restart_and_a_newer_snapshot() {
    let mut lab = lab_with_a_straggler();
    let pieces_requested = |lab: &Lab| {
        let sent = lab.sent_by(3);
        let wanted = |body: &&Body| matches!(body, Body::SnapshotWanted { .. });
        sent.iter().filter(wanted).count()
    };
    lab.tick(1, 2);
    while pieces_requested(&lab) == 0 {
        lab.deliver(|_| true);
    }
    // The receiver restarts in mid-transfer. While it is down, the leader saves a newer snapshot.
    lab.crash(3);
    lab.deliver_all();
    lab.propose(1, 4);
    lab.deliver_all();
    lab.save_snapshot(1);
    lab.start(3);
    for _ in 0..ELECTION_TICKS {
        lab.heartbeat(1);
    }
    assert_eq!(lab.member(3).view.snapshot, lab.member(1).view.snapshot);
    assert_eq!(lab.oracle.installs, 1);
    assert!(is_up_to_date(&lab, 3));
}

#[test]
fn a_snapshot_that_tells_nothing_new_is_answered_with_progress() {
    let mut lab = lab_with_a_straggler();
    let (meta, data) = lab.member(1).view.snapshot.clone().unwrap();
    let last = meta.last_index;
    let body = Body::Snapshot {
        meta,
        offset: 0,
        data,
        done: true,
    };
    // Member 2 has all these entries, but after a restart does not know that they are committed.
    lab.crash(2);
    lab.start(2);
    lab.step(message(1, 2, 1, body));
    assert_eq!(lab.sent_by(2), [accepted(last.0)]);
    assert_eq!(lab.oracle.installs, 0);
}

#[test]
fn pieces_of_two_leaders_do_not_make_one_snapshot() {
    let mut lab = lab_with_a_straggler();
    let (meta, data) = lab.member(1).view.snapshot.clone().unwrap();
    let piece = |offset: usize| Body::Snapshot {
        meta: meta.clone(),
        offset: offset as u64,
        data: data[offset..offset + 4].to_vec(),
        done: false,
    };
    let wanted = |offset| Body::SnapshotWanted {
        last_index: meta.last_index,
        offset,
    };
    lab.step(message(1, 3, 1, piece(0)));
    lab.step(message(1, 3, 1, piece(4)));
    assert_eq!(lab.sent_by(3), [wanted(4), wanted(8)]);
    lab.wire.clear();
    lab.step(message(2, 3, 2, piece(8)));
    lab.step(message(2, 3, 2, piece(0)));
    assert_eq!(lab.sent_by(3), [wanted(0), wanted(4)]);
}

#[test]
fn a_member_that_is_finishing_an_install_only_votes() {
    let mut lab = lab_with_a_straggler();
    lab.holds_installs = true;
    lab.heartbeat(1);
    let before = lab.terms(3);
    // While its install is held at the last piece, 3 neither campaigns nor accepts entries ...
    lab.tick(3, 3 * ELECTION_TICKS);
    assert_eq!(lab.core(3).role(), Role::Follower);
    lab.step(message(2, 3, 2, append((1, 1), 1, vec![entry(2, 2)])));
    assert_eq!(lab.sent_by(3), []);
    assert_eq!(lab.terms(3), before);
    // ... but it votes.
    lab.tick(3, ELECTION_TICKS);
    lab.step(message(2, 3, 3, vote_request(30, 2)));
    assert_eq!(lab.sent_by(3), [Body::VoteReply { granted: true }]);
    lab.finish_install(3);
    let (meta, _) = lab.member(3).view.snapshot.clone().unwrap();
    assert_eq!(lab.core(3).commit_index(), meta.last_index);
    assert_eq!(lab.core(3).durable_index(), meta.last_index);
}

#[test]
fn a_late_snapshot_leaves_a_longer_log_alone() {
    late_snapshot();
}

/// Shows that the test above detects this planted bug, which random cluster runs do not find.
#[cfg(feature = "mutants")]
#[test]
#[should_panic(expected = "leader-completeness")]
fn a_late_snapshot_in_the_place_of_a_longer_log_is_found() {
    let _broken = afterimage_engine::rule::Rule::InstallsKeepALongerLog.broken();
    late_snapshot();
}

/// 1 and 2 commit an entry after the snapshot. Then 2 restarts, receives that snapshot, and is
/// elected. The oracle panics if 2 has lost the entry.
fn late_snapshot() {
    let mut lab = lab_with_a_straggler();
    let (meta, data) = lab.member(1).view.snapshot.clone().unwrap();
    lab.isolate(&[3]);
    lab.propose(1, 4);
    lab.deliver_all();
    assert!(lab.core(1).commit_index() > meta.last_index);
    let late = Body::Snapshot {
        meta,
        offset: 0,
        data,
        done: true,
    };
    lab.crash(2);
    lab.start(2);
    lab.step(message(1, 2, 1, late));
    lab.heal();
    lab.isolate(&[1]);
    lab.elect(2);
}
