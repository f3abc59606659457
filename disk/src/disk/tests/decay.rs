//! Tests of media damage: bit rot, unreadable sectors, lost and misdirected writes. `mod.rs`
//! explains the scripts, and contents such as `f=A512 .512` (512 `A`, then 512 zeros).

use super::*;

/// A flipped bit. For `*` or `None`, `SimFs::damage` chooses by its second argument.
fn rot(file: &str, sector: Option<u32>, bit: Option<u32>) -> Damage {
    Damage {
        kind: DamageKind::Rot,
        file: file.to_owned(),
        sector,
        bit,
    }
}

fn unreadable(file: &str, sector: u32) -> Damage {
    Damage {
        kind: DamageKind::Unreadable,
        ..rot(file, Some(sector), None)
    }
}

/// A disk whose file `f` has two durable sectors of `A`.
fn durable() -> Rig {
    Rig::after("create f; write f A1024; sync f; sync_dir")
}

/// Flipping this bit turns `A` (0x41) into `@` (0x40). So `@1` in a file's contents is one rotten
/// byte. In a script, `@512` is an offset.
const BIT_0: u32 = 0;

#[test]
fn a_rotten_bit_shows_once_the_cache_is_gone() {
    let check = |script: &str, shown: &str| {
        let mut rig = durable();
        rig.disk.damage(&rot("f", Some(1), Some(BIT_0)), 0).unwrap();
        rig.run(script);
        assert_eq!(rig.cached(), shown, "{script}");
    };
    check("", "f=A1024");
    check("kill; sync f", "f=A1024");
    check("evict", "f=A512 @1 A511");
    // A write of any part replaces the whole damaged sector with the cached one.
    check("write f @512 B512; evict", "f=A512 B512");
    check("write f @600 B8; evict; sync f; evict", "f=A600 B8 A416");
    let rig = durable();
    rig.disk.damage(&rot("f", Some(1), Some(BIT_0)), 0);
    rig.disk.power_cut(&Fates::Lose);
    assert_eq!(rig.cached(), "f=A512 @1 A511");
    assert_eq!(rig.durable(), "f=A512 @1 A511");
}

#[test]
fn after_a_power_cut_nothing_is_cached() {
    let rig = durable();
    rig.disk.power_cut(&Fates::Lose);
    rig.disk.damage(&rot("f", Some(0), Some(BIT_0)), 0);
    assert_eq!(rig.cached(), "f=@1 A1023");
}

#[test]
fn unspecified_damage_is_drawn_and_returned() {
    let mut rig = durable();
    rig.run("create g; allocate g 4096; write g @512 B512; sync g; sync_dir");
    rig.run("create h; write h C512");
    let mut hit = BTreeSet::new();
    for draw in 0..200 {
        let fork = rig.disk.fork();
        let drawn = fork.damage(&rot("*", None, None), draw).unwrap();
        // `drawn` names file, sector and bit, so another random number gives the same damage.
        let again = rig.disk.fork();
        assert_eq!(again.damage(&drawn, 99), Some(drawn.clone()));
        assert_eq!(again.image_hash(), fork.image_hash());
        assert_ne!(fork.image_hash(), rig.disk.image_hash());
        hit.insert(format!("{} {}", drawn.file, drawn.sector.unwrap()));
    }
    // Sectors of zeros and sectors that are not durable are never hit.
    assert_eq!(Vec::from_iter(hit), ["f 0", "f 1", "g 1"]);
}

#[test]
fn damage_that_hits_nothing_has_no_effect() {
    let mut rig = durable();
    rig.run("create g; write g B100");
    let before = rig.disk.image_hash();
    for damage in [
        rot("x", None, None),
        rot("f", Some(2), None),
        rot("g", None, None),
        unreadable("g", 0),
    ] {
        assert_eq!(rig.disk.damage(&damage, 7), None, "{damage:?}");
    }
    assert_eq!(rig.disk.image_hash(), before);
}

#[test]
fn an_unreadable_sector_fails_until_it_is_overwritten() {
    let mut rig = durable();
    rig.disk.damage(&unreadable("f", 1), 0).unwrap();
    let read = |rig: &Rig, at: u64| rig.open("f").read_at(&mut [0; 100], at);
    let fails = |result: io::Result<usize>| {
        let error = result.unwrap_err();
        assert!(is_injected(&error));
        assert_eq!(error.to_string(), "the sector at offset 512 is unreadable");
    };
    assert_eq!(read(&rig, 0).unwrap(), 100);
    // A read stops short of the bad sector, and the next one fails.
    assert_eq!(read(&rig, 412 + 1).unwrap(), 99);
    assert_eq!(read(&rig, 511).unwrap(), 1);
    fails(read(&rig, 512));
    fails(read(&rig, 900));
    assert_eq!(read(&rig, 1024).unwrap(), 0);
    // To change a part of the sector, the rest must be read first.
    fails(rig.open("f").write_at(b"B", 600));
    rig.run("kill");
    fails(read(&rig, 900));
    // An overwrite repairs the sector for good only once it is durable.
    rig.run("write f @512 B512");
    assert_eq!(read(&rig, 900).unwrap(), 100);
    let lost = rig.disk.fork();
    lost.power_cut(&Fates::Lose);
    fails(read(&Rig::on(lost), 900));
    rig.run("write f @600 C1; sync f");
    rig.disk.power_cut(&Fates::Lose);
    let rig = Rig::on(rig.disk);
    assert_eq!(read(&rig, 900).unwrap(), 100);
}

#[test]
fn a_lost_write_is_acknowledged_but_not_on_the_disk() {
    let left = over_seeds(40, |rig| {
        rig.run("create f; write f A512; sync f; sync_dir; write f @0 B1024");
        rig.disk.arm_fail(fail("sync:f", 1, FaultKind::Lost));
        rig.run("sync f");
        assert_eq!(rig.cached(), "f=B1024");
        // The next sync does not notice it either.
        rig.run("sync f; evict");
        let shown = rig.cached();
        rig.disk.power_cut(&Fates::KeepAll);
        assert_eq!(rig.durable(), shown);
        shown
    });
    assert_eq!(left, ["f=A512 B512", "f=B512 .512"]);
}

#[test]
fn a_misdirected_write_spoils_two_places() {
    let left = over_seeds(40, |rig| {
        rig.run("create f; write f A512; sync f; create g; write g C1024; sync g; sync_dir");
        rig.run("write f @0 B512");
        rig.disk.arm_fail(fail("sync:f", 1, FaultKind::Misdirected));
        rig.run("sync f");
        assert_eq!(rig.cached(), "f=B512; g=C1024");
        rig.disk.power_cut(&Fates::KeepAll);
        rig.durable()
    });
    assert_eq!(left, ["f=A512; g=B512 C512", "f=A512; g=C512 B512"]);
}

#[test]
fn a_sync_with_nothing_to_write_loses_nothing() {
    let mut rig = durable();
    rig.disk.record_ops(true);
    rig.disk.arm_fail(fail("*", 1, FaultKind::Lost));
    rig.run("sync_dir; sync f");
    let ops = rig.disk.take_ops();
    assert!(ops.iter().all(|op| op.outcome == OpOutcome::Ok));
    assert_eq!(rig.disk.disarm_fails(), 0); // the fault has fired, but found no sector to lose
}
