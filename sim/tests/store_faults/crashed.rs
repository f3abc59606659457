//! The directories that `reopen.rs` opens: one for each kind of state that a crash leaves. A `Rig`
//! is a simulated disk with store options; `Rig::hinted` enables commit hints and trailing entries.

use std::collections::BTreeSet;

use afterimage_engine::raft::LogView;
use afterimage_engine::store::{Options, Store};
use afterimage_engine::{Index, Step};
use afterimage_sim::disk::{CrashPoint, Fates};
use afterimage_testing::{MORE_PIECES, StoreExt, finish, meta, vote};

use crate::store_faults::rig::{Acked, Rig, install, save, submit, write};

/// A directory after the end of its process, and what the store had acknowledged.
pub struct Crashed {
    pub name: &'static str,
    pub rig: Rig,
    pub acked: Acked,
}

pub fn crashed_dirs() -> Vec<Crashed> {
    let mut all = Vec::from(never_opened());
    let mut add = |name, rig: Rig, workload: fn(&Rig) -> Acked, end: fn(&Rig)| {
        let acked = workload(&rig);
        end(&rig);
        all.push(Crashed { name, rig, acked });
    };
    add("torn", Rig::new(), used_log, tear);
    add("torn, hint and trail", Rig::hinted(), used_log, tear);
    add("torn, written through", Rig::hinted(), used_log, |rig| {
        tear(rig);
        rig.disk.direct_io(true); // from now on, the store can write and sync in one operation
    });
    add("killed", Rig::hinted(), used_log, |rig| rig.disk.kill());
    add("all kept", Rig::hinted(), used_log, |rig| {
        rig.disk.power_cut(&Fates::KeepAll);
    });
    add("discarded", Rig::new(), discarded_log, tear);
    add("discarded, killed", Rig::hinted(), discarded_log, |rig| {
        rig.disk.kill();
    });
    add("no hint", Rig::hinted(), used_log, |rig| {
        rig.disk.power_cut(&Fates::KeepAll);
        rig.rot("commit", 0); // flips a bit in sector 0 of the commit hint's file
    });
    let accepting = Options {
        accept_bad_slot: true,
        ..Rig::hinted().options
    };
    add("a bad slot", Rig::with(accepting), used_log, |rig| {
        rig.disk.power_cut(&Fates::KeepAll);
        // Recovery reports only the newer of the hard state's two slots as bad, so find that one.
        let sector = (0..2).find(|&sector| {
            let rotten = rig.fork();
            rotten.rot("hardstate", sector);
            let (_, report) = rotten.opening().run().unwrap();
            report.bad_hard_state_slot
        });
        rig.rot("hardstate", sector.unwrap());
    });
    all
}

/// An empty disk, and one whose first open ended before the hard state had its name.
fn never_opened() -> [Crashed; 2] {
    let cut_off = Rig::new();
    cut_off.arm_cut("rename:hardstate", 1, CrashPoint::Before);
    assert!(cut_off.open().is_err());
    cut_off.disk.power_cut(&Fates::KeepAll);
    assert!(has_file(&cut_off, "hardstate-", ".tmp"));
    [("nothing", Rig::new()), ("no first open", cut_off)].map(|(name, rig)| Crashed {
        name,
        rig,
        acked: Acked::default(),
    })
}

fn has_file(rig: &Rig, prefix: &str, suffix: &str) -> bool {
    let files = rig.disk.cached_files();
    let mut names = files.keys().filter_map(|path| path.strip_prefix("raft/"));
    names.any(|name| name.starts_with(prefix) && name.ends_with(suffix))
}

/// Ends a store with unsynced entries, a part of a leader's snapshot, and a prepared segment.
fn abandon(store: Store) {
    let next = store.last_index().0 + 1;
    store.prepare();
    let mut install = store.install(meta(9, next + 50));
    assert!(install.push(0, vec![5; 1500], MORE_PIECES));
    while install.has_work() {
        install.step().unwrap();
    }
    let unsynced: Vec<_> = (next..next + 6).map(|index| (7, index)).collect();
    submit(&store, &unsynced).unwrap();
    // Step the writer through its write, and stop before its sync.
    let mut writer = store.writer();
    while store.status().queued > 0 {
        assert_eq!(writer.step().unwrap(), Step::Ran);
    }
}

/// A log with a truncation, a vote, a snapshot and a commit hint, which was never cleaned.
fn used_log(rig: &Rig) -> Acked {
    let store = rig.open().unwrap();
    let mut acked = Acked::default();
    // Entries are (term, index). Those of term 2 replace the whole last segment.
    let first = (1..=24).map(|index| (1, index));
    let then = (11..=18).map(|index| (2, index));
    let all: Vec<_> = first.chain(then).collect();
    for entries in all.chunks(2) {
        write(&store, entries);
    }
    // Twice, so that it is in both slots: either may rot.
    for _ in 0..2 {
        store.write(vote(3, 2));
    }
    acked.set_hard_state(vote(3, 2));
    assert!(save(&store, 2, 16).unwrap());
    acked.set_snapshot(16);
    store.write_hint(17);
    acked.add_log(&store);
    abandon(store);
    acked
}

/// A log that a leader's snapshot replaced, with two new entries after that snapshot.
fn discarded_log(rig: &Rig) -> Acked {
    let store = rig.open().unwrap();
    let mut acked = Acked::default();
    for index in 1..=16 {
        write(&store, &[(1, index)]);
    }
    let mut install = install(&store, 4, 30);
    finish(&mut install);
    acked.set_snapshot(30);
    write(&store, &[(5, 31), (5, 32)]);
    acked.add_log(&store);
    abandon(store);
    acked
}

/// Cuts the power so that the last write is torn: some records are whole, and none is proven
/// durable. Tries seeds on copies until one does that and keeps the temporary files of `abandon`.
fn tear(rig: &Rig) {
    for seed in 0..1000 {
        let torn = rig.fork();
        torn.disk.power_cut(&Fates::Random(seed));
        let has_tmps = has_file(&torn, "snapshot-", ".tmp") && has_file(&torn, "segment-", ".tmp");
        let (_, report) = torn.opening().run().unwrap();
        if has_tmps && report.ambiguous_tail && report.last_index > report.proven_index {
            rig.disk.power_cut(&Fates::Random(seed));
            return;
        }
    }
    panic!("no power cut tears the last write");
}

/// Guards the fixtures: together they must contain every leftover that `reopen.rs` means to test.
#[test]
fn the_directories_hold_each_kind_of_leftover() {
    let mut kinds = BTreeSet::new();
    for crashed in crashed_dirs() {
        let tmps = ["hardstate-", "snapshot-", "segment-"];
        kinds.extend(
            tmps.into_iter()
                .filter(|tmp| has_file(&crashed.rig, tmp, ".tmp")),
        );
        let (store, report) = crashed.rig.fork().opening().run().unwrap();
        crashed.acked.check(&store, crashed.name);
        let snapshot = store.snapshot();
        let has_trail = snapshot.is_some_and(|s| report.first_index <= s.last_index);
        let seen = [
            (report.torn_tail.is_some(), "torn tail"),
            (report.bad_hard_state_slot, "bad slot"),
            (report.commit_hint > Index(0), "commit hint"),
            (report.snapshot.is_some(), "snapshot"),
            (has_trail, "trail"),
        ];
        kinds.extend(seen.iter().filter(|(is, _)| *is).map(|(_, kind)| kind));
        // Recovery's notes on replaced and discarded segments, unproven records and a bad hint.
        let decisions = report.decisions.join("\n");
        let words = [": hidden", ": dead", "written again", "hint: torn"];
        kinds.extend(words.into_iter().filter(|word| decisions.contains(word)));
    }
    let expected = [
        ": dead",
        ": hidden",
        "bad slot",
        "commit hint",
        "hardstate-",
        "hint: torn",
        "segment-",
        "snapshot",
        "snapshot-",
        "torn tail",
        "trail",
        "written again",
    ];
    assert!(kinds.iter().eq(expected.iter()), "{kinds:?}");
}
