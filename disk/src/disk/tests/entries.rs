//! Tests of `SimFs::entries`, which lists all paths, and `SimFs::extents`, which reads a file
//! without its holes. `Rig::after` runs a script on a new disk; `mod.rs` has the syntax.

use std::ops::ControlFlow;

use super::*;

/// The file's data as `(offset, bytes)`, in pieces of at most `max` bytes.
fn extents(disk: &SimFs, path: &str, max: usize) -> Vec<(u64, Vec<u8>)> {
    let entries = disk.entries();
    let entry = entries.iter().find(|entry| entry.path == path).unwrap();
    let mut found = Vec::new();
    let done: ControlFlow<()> = disk.extents(entry.id, max, |offset, bytes| {
        found.push((offset, bytes.to_vec()));
        ControlFlow::Continue(())
    });
    assert!(done.is_continue());
    found
}

#[test]
fn every_path_comes_after_its_directory() {
    let rig = Rig::after(
        "mkdir b; create b/f; write b/f A600; mkdir b-c; link b/f a; fifo b-c/p; symlink b s",
    );
    let entries = rig.disk.entries();
    let paths: Vec<&str> = entries.iter().map(|entry| &*entry.path).collect();
    assert_eq!(paths, ["a", "b", "b/f", "b-c", "b-c/p", "s"]);
    assert_eq!(entries[0].id, entries[2].id);
    assert_eq!(entries[0].kind, entries[2].kind);
    assert!(matches!(entries[0].kind, Kind::File { len: 600, .. }));
    let file = rig.fs.open_file(Path::new("a")).unwrap();
    assert_eq!(file.id(), entries[0].id);
    for entry in &entries {
        assert_eq!(rig.fs.id(Path::new(&entry.path)).unwrap(), entry.id);
    }
}

#[test]
fn a_file_is_read_without_its_holes() {
    let mut rig = Rig::after(
        "create f; write f A1500; write f @5000 B100; allocate f 9000; write f @8000 .600",
    );
    let all = extents(&rig.disk, "f", usize::MAX);
    let ranges: Vec<(u64, usize)> = all.iter().map(|(at, bytes)| (*at, bytes.len())).collect();
    assert_eq!(ranges, [(0, 1536), (4608, 512)]); // whole sectors; written zeros are left out
    let mut file = vec![0; 9000];
    for (at, bytes) in extents(&rig.disk, "f", 512) {
        assert!(bytes.len() <= 512);
        file[at as usize..at as usize + bytes.len()].copy_from_slice(&bytes);
    }
    assert_eq!(file, rig.disk.cached_files()["f"]);
    rig.run("set_len f 5050");
    assert_eq!(extents(&rig.disk, "f", usize::MAX)[1].1.len(), 5050 - 4608);
}

/// Two sparse files of 64 GiB. The loop would not finish if its cost depended on their length.
#[test]
fn a_huge_file_costs_what_is_written() {
    const HUGE: u64 = 64 << 30;
    let rig = Rig::after("create f; create g; sync");
    let (f, g) = (rig.open("f"), rig.fs.open_file(Path::new("g")).unwrap());
    f.set_len(HUGE).unwrap();
    f.write_at(b"end", HUGE - 3).unwrap();
    g.allocate(0, HUGE).unwrap();
    g.allocate_as(Allocate::ZeroRange { keep_len: true }, 4096, HUGE / 2)
        .unwrap();
    for _ in 0..1000 {
        let fork = rig.disk.fork();
        let mut predictor = fork.predictor();
        let kept = vec![true; predictor.units().len()];
        let predicted = predictor.hash(&kept);
        fork.power_cut_unreported(&Fates::KeepAll);
        assert_eq!(fork.image_hash(), predicted);
        assert_eq!(
            extents(&fork, "f", 512),
            [(HUGE - 512, [&[0; 509][..], b"end"].concat())]
        );
    }
    let report = rig.disk.power_cut(&Fates::KeepAll);
    let written = report.keep.to_string();
    assert_eq!(written.parse::<Keep>().unwrap(), report.keep, "{written}");
    assert_eq!(extents(&rig.disk, "g", 512), []);
}
