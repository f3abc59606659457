//! Tests of which names survive a power cut: moved directories, hard links, unnamed files. `mod.rs`
//! explains the scripts; a bare `sync` makes everything before it durable. `f=B4 C5` is a file of
//! four `B`s and five `C`s.

use super::*;

/// All paths, sorted. `d/` is a directory, `f#2` a file with two hard links, `s->f` a symbolic
/// link, `p|` a FIFO, and `q~` a socket.
fn tree(disk: &SimFs) -> String {
    let entries = disk.entries();
    let links = |id: u64| entries.iter().filter(|entry| entry.id == id).count();
    let shown = entries.iter().map(|entry| {
        let path = &entry.path;
        match &entry.kind {
            Kind::Dir => format!("{path}/"),
            Kind::File { .. } if links(entry.id) > 1 => format!("{path}#{}", links(entry.id)),
            Kind::File { .. } => path.clone(),
            Kind::Symlink { target } => format!("{path}->{target}"),
            Kind::Fifo => format!("{path}|"),
            Kind::Socket => format!("{path}~"),
        }
    });
    shown.collect::<Vec<_>>().join(" ")
}

/// Checks that a power cut after the script may leave exactly these trees.
#[track_caller]
fn check(script: &str, expected: &[&str]) {
    check_on(Profile::POSIX_WORST, script, expected);
}

#[track_caller]
fn check_on(profile: Profile, script: &str, expected: &[&str]) {
    let disk = Rig::after_on(profile, script).disk;
    let left = |keep| tree(&after_cut(&disk, &Fates::Explicit(keep)));
    let trees: BTreeSet<String> = subsets(&disk.pending()).map(left).collect();
    assert_eq!(Vec::from_iter(trees), expected, "{script}");
}

#[test]
fn a_directory_moves_with_all_that_is_in_it() {
    let script = "mkdir a; mkdir a/b; create a/b/f; sync; rename a c; create c/b/g";
    let rig = Rig::after(script);
    assert_eq!(tree(&rig.disk), "c/ c/b/ c/b/f c/b/g");
    let old_or_new = [
        "a/ a/b/ a/b/f",
        "a/ a/b/ a/b/f a/b/g",
        "c/ c/b/ c/b/f",
        "c/ c/b/ c/b/f c/b/g",
    ];
    check(script, &old_or_new);
    // The move changes the parent directory, so only a sync of the parent makes it durable.
    check(&format!("{script}; sync_dir c"), &old_or_new);
    check(
        &format!("{script}; sync_dir"),
        &["c/ c/b/ c/b/f", "c/ c/b/ c/b/f c/b/g"],
    );
}

/// Otherwise two directories could end up inside each other, and no path would lead to them.
#[test]
fn directories_persist_their_moves_in_order() {
    let script = "mkdir a; mkdir b; sync; rename a b/a; rename b/a c; rename b c/b";
    check(script, &["a/ b/", "b/ b/a/", "b/ c/", "c/ c/b/"]);
}

#[test]
fn a_moved_durable_file_always_keeps_a_path() {
    // A move into a new directory persists only with the name of that directory.
    check(
        "create f; sync; mkdir d; mkdir d/e; rename f d/e/f",
        &["d/ d/e/ d/e/f", "d/ d/e/ f", "d/ f", "f"],
    );
    // A move out of a directory persists before the removal of that directory.
    check(
        "mkdir d; create d/f; sync; rename d/f f; rmdir d",
        &["d/ d/f", "d/ f", "f"],
    );
    // But a file that was only created in a new directory is lost with it.
    check("mkdir d; create d/f; sync d/f; sync_dir d", &["", "d/ d/f"]);
}

#[test]
fn an_exchange_changes_both_names_or_none() {
    check(
        "create f; mkdir d; create d/g; sync; exchange f d",
        &["d f/ f/g", "d/ d/g f"],
    );
    let rig = Rig::after(
        "create f; write f A3; create g; write g B4; sync; exchange f g; write f C5; sync f",
    );
    assert_eq!(rig.cached(), "f=B4 C5; g=A3");
    assert_eq!(rig.left_by(&Fates::Lose), "f=A3; g=B4 C5");
}

#[test]
fn a_file_lives_as_long_as_it_has_a_name() {
    let rig = Rig::after("create f; write f A600; link f g; write g @0 B512; unlink f; rename g h");
    assert_eq!(rig.cached(), "h=B512 A88");
    check(
        "create f; sync; link f g; unlink f",
        &["", "f", "f#2 g#2", "g"],
    );
    // Both names lead to the same file: nothing happens.
    check("create f; link f g; sync; rename f g", &["f#2 g#2"]);
    check(
        "create f; link f g; sync; unlink f; unlink g",
        &["", "f", "f#2 g#2", "g"],
    );
}

#[test]
fn both_names_of_a_file_show_the_same_after_a_crash() {
    let rig = Rig::after("create f; link f g; sync; write f A1024; write g @0 B512");
    for seed in 0..200 {
        let left = files_after(&rig.disk, &Fates::Random(seed));
        assert_eq!(left["f"], left["g"], "seed {seed}");
    }
    assert!(rig.can_leave("f=B512 A512; g=B512 A512"));
    assert!(!rig.can_leave("f=B512 A512; g=A1024"));
}

#[test]
fn a_file_without_a_name_is_gone_after_a_crash() {
    let mut rig = Rig::new();
    let file = rig.fs.create_unnamed().unwrap();
    file.write_all_at(b"data", 0).unwrap();
    file.sync(SyncMode::All).unwrap();
    assert_eq!(tree(&rig.disk), "");
    assert_eq!(tree(&rig.disk.fork()), "");
    rig.fs.link_file(&file, Path::new("f")).unwrap();
    assert_eq!(rig.cached(), "f=d1 a1 t1 a1");
    assert_eq!(rig.left_by(&Fates::Lose), "");
    rig.run("sync_dir");
    assert_eq!(rig.left_by(&Fates::Lose), "f=d1 a1 t1 a1");
    // A deleted file can't get a name again.
    rig.run("unlink f");
    let error = rig.fs.link_file(&file, Path::new("f")).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NotFound);
    drop(file);
    rig.run("sync_dir");
    assert_eq!(rig.disk.disk.state().inodes.len(), 0);
}

#[test]
fn links_fifos_and_sockets_are_names_like_others() {
    let script = "symlink d/f s; fifo p; sync; rename s t; socket q; unlink p";
    let mut rig = Rig::after(script);
    assert_eq!(tree(&rig.disk), "q~ t->d/f");
    rig.run("sync_dir");
    rig.disk.power_cut(&Fates::Lose);
    assert_eq!(tree(&rig.disk), "q~ t->d/f");
    check(
        script,
        &[
            "p| q~ s->d/f",
            "p| q~ t->d/f",
            "p| s->d/f",
            "p| t->d/f",
            "q~ s->d/f",
            "q~ t->d/f",
            "s->d/f",
            "t->d/f",
        ],
    );
    // Unlike hard links, two symbolic links to one path are distinct: the rename takes effect.
    check(
        "symlink x s; symlink x t; sync; rename s t",
        &["s->x t->x", "t->x"],
    );
}

#[test]
fn a_sync_of_the_filesystem_is_an_operation() {
    let mut rig = Rig::new();
    rig.disk.record_ops(true);
    rig.run("mkdir d; create d/f; write d/f A600; link d/f g; sync_all");
    assert_eq!(rig.disk.take_ops().last().unwrap().n, 5);
    assert_eq!(rig.disk.pending(), []);
    assert_eq!(rig.left_by(&Fates::Lose), "d/f=A600; g=A600");
    let seen = over_seeds(60, |rig| {
        rig.run("create f; create g; sync_dir; write f A9; write g B9");
        rig.disk.arm_crash(crash("sync_all", 1, CrashPoint::Mid));
        assert!(is_power_lost(&rig.step("sync_all").unwrap_err()));
        rig.disk.power_cut(&Fates::Lose);
        rig.durable()
    });
    assert_eq!(seen, ["f=; g=", "f=; g=B9", "f=A9; g=", "f=A9; g=B9"]);
}

#[test]
fn with_a_log_names_of_all_kinds_persist_in_order() {
    let script = "mkdir d; create d/f; sync; rename d e; link e/f g; exchange g e";
    for profile in [Profile::EXT4_ORDERED, Profile::EXT4_JOURNAL, Profile::XFS] {
        check_on(
            profile,
            script,
            &["d/ d/f", "e#2 g/ g/f#2", "e/ e/f", "e/ e/f#2 g#2"],
        );
    }
}

#[test]
fn operations_answer_as_on_linux() {
    fn check(line: &str, expected: ErrorKind) {
        let mut rig =
            Rig::after("create f; mkdir d; mkdir d/e; create d/e/g; mkdir x; symlink f s");
        let before = tree(&rig.disk);
        assert_eq!(rig.error_of(line), expected, "{line}");
        assert_eq!(tree(&rig.disk), before);
        assert_eq!(rig.cached(), "d/e/g=; f=");
    }
    use ErrorKind::*;
    check("create f", AlreadyExists);
    check("create d", AlreadyExists);
    check("create .", AlreadyExists);
    check("create y/f", NotFound);
    check("create f/f", NotADirectory);
    check("create ../f", InvalidInput);
    check("mkdir d", AlreadyExists);
    check("mkdir .", AlreadyExists);
    check("sync g", NotFound);
    check("sync d", IsADirectory);
    check("sync_dir y", NotFound);
    check("sync_dir f", NotADirectory);
    check("set_len f 9999999999999", FileTooLarge);
    check("unlink g", NotFound);
    check("rename g f", NotFound);
    check("rename f y/f", NotFound);
    check("rename d f", NotADirectory);
    check("rename f x", IsADirectory);
    check("rename x d", DirectoryNotEmpty);
    check("rename d d/e/d", InvalidInput);
    check("rename d d/e", InvalidInput);
    check("rename d/e d", DirectoryNotEmpty);
    check("rename . x", ResourceBusy);
    check("rename x .", ResourceBusy);
    check("exchange d d/e", InvalidInput);
    check("exchange d/e d", InvalidInput);
    check("exchange f g", NotFound);
    check("rmdir f", NotADirectory);
    check("rmdir d", DirectoryNotEmpty);
    check("rmdir .", DirectoryNotEmpty);
    check("rmdir y", NotFound);
    check("unlink d", IsADirectory);
    check("link d y", PermissionDenied);
    check("link f s", AlreadyExists);
    check("link y z", NotFound);
    check("symlink f s", AlreadyExists);
    check("sync s", Unsupported);
    let rig = Rig::after(
        "mkdir d; mkdir x; create x/f; rename x d; rename d d; link d/f g; rename g d/f",
    );
    assert_eq!(tree(&rig.disk), "d/ d/f#2 g#2");
}
