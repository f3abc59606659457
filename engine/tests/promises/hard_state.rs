//! Tests of the hard state (term and vote). It is written alternately into two sectors of one file,
//! its *slots*. The one with the higher sequence number is current. A `Rig` (`mod.rs`) is a store
//! in a temporary directory with the events `seen` so far; `vote(term, node)` makes a hard state.

use afterimage_engine::Corruption;
use afterimage_engine::format::Slot;
use afterimage_engine::fs::FileExt;

use super::*;

fn slots(rig: &Rig) -> [Slot; 2] {
    let bytes = OsFs.read(&rig.dir.path().join("hardstate")).unwrap();
    assert_eq!(bytes.len(), 2 * 512);
    [0, 1].map(|n| Slot::decode(&bytes.as_chunks().0[n]).unwrap().unwrap())
}

fn overwrite(rig: &Rig, offset: usize, bytes: &[u8]) {
    let file = OsFs.open(&rig.dir.path().join("hardstate")).unwrap();
    file.write_all_at(bytes, offset as u64).unwrap();
}

#[test]
fn a_hard_state_never_overwrites_the_newest() {
    let rig = Rig::new();
    for term in 1..6 {
        let before = slots(&rig);
        let newest = before.iter().max_by_key(|slot| slot.sequence).unwrap();
        rig.store.write(vote(term, term));
        let after = slots(&rig);
        assert!(after.contains(newest), "one to fall back to");
        let written = after.iter().max_by_key(|slot| slot.sequence).unwrap();
        assert_eq!(written.sequence, newest.sequence + 1);
        assert_eq!(written.hard_state.term, Term(term));
    }
}

/// Imitates a torn write: only the first `len` bytes of the slot for term 7 reach the disk.
/// That never includes the CRC in its last four bytes. The newest slot has recorded the old CRC
/// (`other_crc`), so the open can tell the torn write from damage.
#[test]
fn a_hard_state_write_that_stopped_anywhere_leaves_the_newest() {
    for len in [8, 24, 96, 504] {
        let rig = Rig::new();
        rig.store.write(vote(5, 5));
        rig.store.write(vote(6, 6));
        let slots = slots(&rig);
        let older = usize::from(slots[1].sequence < slots[0].sequence);
        let newest = slots[1 - older];
        let next = Slot {
            sequence: newest.sequence + 1,
            other_crc: u32::from_le_bytes(*newest.encode().last_chunk().unwrap()),
            hard_state: vote(7, 2),
            ..slots[older]
        };
        overwrite(&rig, older * 512, &next.encode()[..len]);
        assert_eq!(rig.reopened().store.hard_state().term, Term(6), "{len}");
    }
}

/// The newest slot is damaged after it was acknowledged, so its vote is lost. The store opens only
/// with `accept_bad_slot`. Each open then reports the loss until a newer hard state is written.
#[test]
fn a_damaged_slot_is_reported_until_the_next_hard_state() {
    let rig = Rig::new();
    rig.store.write(vote(5, 5));
    rig.store.write(vote(6, 6));
    let newest = (0..2).max_by_key(|&n| slots(&rig)[n].sequence).unwrap();
    overwrite(&rig, newest * 512 + 60, &[0xff]);
    let Rig { store, seen, dir } = rig;
    drop(store);
    let refused = open(Arc::new(OsFs), dir.path(), &seen, options());
    assert!(matches!(
        refused,
        Err(Error::Corrupt {
            what: Corruption::HardStateSlot,
            ..
        })
    ));
    let accepting = Options {
        accept_bad_slot: true,
        ..options()
    };
    let store = open(Arc::new(OsFs), dir.path(), &seen, accepting).unwrap();
    let rig = Rig { store, seen, dir };
    assert!(rig.has_seen(reports_bad_slot));
    let rig = rig.reopened();
    assert!(rig.has_seen(reports_bad_slot));
    assert_eq!(rig.store.hard_state().term, Term(5));
    rig.store.write(vote(7, 7));
    assert!(!rig.reopened().has_seen(reports_bad_slot));
}

fn reports_bad_slot(event: &Event) -> bool {
    matches!(event, Event::Recovered(report) if report.bad_hard_state_slot)
}
