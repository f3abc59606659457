//! Programs that once got a wrong verdict or wrong advice. The check has one message for all.

use afterimage_disk::diagnostic::PLAIN;
use afterimage_disk::disk::{Profile, SimFs};
use afterimage_disk::explain::{
    CheckError, CheckRequest, Coverage, CrashState, FindingKind, FindingsText, Fixes, Options,
    SearchError, SearchOutcome, StateChecker, Verdict, search_recording,
};
use afterimage_disk::explore::Level;
use afterimage_disk::fs::FsExt;
use afterimage_disk::recording::{DataFile, FileId, Op, Spilled, finished, prepare};
use afterimage_disk::shard::Shard;

use super::program::Program;
use super::runner::Reached;
use super::truth::is_true;
use super::{Check, Passes, files, on};

fn read(disk: &SimFs, path: &str) -> Vec<u8> {
    disk.fork().boot().read(path.as_ref()).unwrap_or_default()
}

fn search(program: &Program, passes: Passes<'_>) -> (SearchOutcome, String) {
    let recording = &program.recording;
    let outcome = Check::new(passes).search(recording, Options::default());
    let findings = &outcome.explained.findings;
    let text = FindingsText {
        recording,
        findings,
    }
    .to_string();
    (outcome, text)
}

fn is_to_be_synced(text: &str, path: &str) -> bool {
    let mut notes = text.split("   = ");
    notes.any(|note| note.starts_with("missing: fsync") && note.contains(path))
}

/// Overwrites this many files, and syncs none.
fn overwrites(count: usize) -> Program {
    let mut program = Program::default();
    for n in 0..count {
        program
            .existing(&format!("f{n}"), 1)
            .write(&format!("f{n}"), 0, b'1', 1);
    }
    program.ack();
    program
}

#[test]
fn two_losses_among_the_oldest_of_many_changes_are_found() {
    let kept: Vec<String> = (0..26)
        .filter(|n| ![0, 2].contains(n))
        .map(|n| format!("f{n}"))
        .collect();
    let passes = |disk: &SimFs, _| {
        let files = super::files(disk);
        let new = files["f1"];
        files["f0"] == new
            || files["f2"] == new
            || kept.iter().any(|name| files[name] != new)
            || read(disk, "f1") != b"1"
    };
    // Only the last crash point, which keeps the test quick.
    let options = Options {
        safe_events: 27,
        ..Options::default()
    };
    let outcome = Check::new(&passes).search(&overwrites(26).recording, options);
    assert!(!outcome.explained.findings.is_empty());
}

#[test]
fn a_file_from_before_the_start_counts_as_a_second_file() {
    let mut program = Program::default();
    program.existing("f", 1).append("f.gz", b'z', 1).unlink("f");
    assert!(
        !program
            .recording
            .never_happened()
            .contains(&"a second file")
    );
}

#[test]
fn a_cap_is_reported() {
    let options = Options {
        level: Level::All,
        safe_events: 3,
        ..Options::default()
    };
    let mut program = Program::default();
    program
        .existing("f", 9_000)
        .write("f", 0, b'1', 9_000)
        .ack()
        .ack();
    let coverage = Check::new(&|_, _| true)
        .search(&program.recording, options)
        .coverage;
    assert!(
        coverage.left_out[0].contains("more than 16"),
        "{coverage:?}"
    );
}

#[test]
fn a_lost_block_in_the_middle_of_a_write_is_found() {
    let mut program = Program::default();
    program
        .existing("db", 12_288)
        .write("db", 0, b'x', 12_288)
        .sync("db")
        .ack();
    let (_, text) = search(&program, &|disk, _| {
        let db = read(disk, "db");
        db[0] != b'x' || db[12_287] != b'x' || !db.contains(&b'0')
    });
    assert!(text.contains("db half written"), "{text}");
}

#[test]
fn a_whole_old_file_is_not_half_written() {
    for truncates in [false, true] {
        let mut program = Program::default();
        program.existing("db", 3_000);
        if truncates {
            program.truncate("db");
        }
        // The new version differs from the old one only in its first byte.
        let first_byte = program.recording.data.len();
        program.write("db", 0, b'0', 3_000).ack();
        program.recording.data[first_byte] = b'1';
        let (_, text) = search(&program, &|disk, acks| {
            acks == 0 || read(disk, "db") != [b'0'; 3_000]
        });
        assert!(text.contains("leave db with its old bytes"), "{text}");
        assert!(!text.contains("only a part"), "{text}");
    }
}

#[test]
fn a_whole_new_file_is_not_partly_updated() {
    let report = |second: &str, offset: usize| {
        let mut program = Program::default();
        program.existing("left", 2).existing("right", 2);
        program.write("left", 0, b'1', 1);
        program.write(second, offset, b'1', 1).ack();
        let (_, text) = search(&program, &|disk, _| {
            read(disk, "left")[0] == read(disk, second)[offset]
        });
        text
    };
    let (two_files, one_file) = (report("right", 0), report("left", 1));
    assert!(two_files.contains("a crash right after"), "{two_files}");
    assert!(!two_files.contains("partly updated"), "{two_files}");
    assert!(one_file.contains("left partly updated"), "{one_file}");
}

/// One record in two appends. The second begins in a block that the first one adds.
fn record_in_two_writes() -> Program {
    let mut program = Program::default();
    program
        .existing("log", 1_994)
        .append("log", b'a', 3_861)
        .append("log", b'b', 6_899)
        .sync("log")
        .ack();
    program
}

/// The loader drops a record that lacks one of its three headers or its end, and rejects one that
/// has them all and a wrong checksum.
fn loads_record(disk: &SimFs, acks: usize) -> bool {
    let log = read(disk, "log");
    let is_written = |offset: usize| log.get(offset).is_some_and(|byte| *byte != 0);
    if [1_994, 5_855, 7_000, 12_753].into_iter().all(is_written) {
        !log.contains(&0)
    } else {
        acks == 0
    }
}

#[test]
fn no_sync_is_advised_within_a_record_that_tears_anyway() {
    let (outcome, text) = search(&record_in_two_writes(), &loads_record);
    let kinds = outcome.explained.findings.iter().map(|found| found.kind);
    assert_eq!(Vec::from_iter(kinds), [FindingKind::Torn], "{text}");
}

#[test]
fn a_failure_that_needs_a_write_back_replays() {
    let program = record_in_two_writes();
    let options = Options {
        level: Level::Torn,
        ..Options::default()
    };
    let outcome = Check::new(&loads_record).search(&program.recording, options);
    let findings = outcome.explained.findings;
    assert!(findings.iter().any(|found| found.kind == FindingKind::Torn));
    for found in findings {
        let state = CrashState::of(&program.recording, &found.crash).unwrap();
        assert!(!loads_record(&state.disk, state.promised), "{found:?}");
    }
}

#[test]
fn a_check_that_rejects_the_initial_files_hides_nothing_after_the_setup() {
    let passes = |disk: &SimFs, _| !read(disk, "conf").is_empty();
    let mut program = Program::default();
    program
        .append("t", b'1', 4)
        .sync("t")
        .rename("t", "conf")
        .sync_dir("");
    let (outcome, text) = search(&program, &passes);
    assert!(
        text.is_empty() && outcome.coverage.is_complete() && outcome.suppressed > 0,
        "{text}"
    );
    program
        .truncate("conf")
        .append("conf", b'2', 4)
        .sync("conf");
    assert!(search(&program, &passes).1.contains("changed-in-place"));

    let mut unsynced = Program::default();
    unsynced.append("t", b'1', 4).rename("t", "conf");
    assert!(search(&unsynced, &passes).1.contains("missing: fsync t"));

    let mut undecided = Program::default();
    undecided.append("conf", b'1', 4);
    assert!(!search(&undecided, &passes).0.coverage.is_complete());
}

#[test]
fn an_unrelated_log_does_not_change_the_advice() {
    let mut program = Program::default();
    for _ in 0..6 {
        program.append("log", b'x', 30);
    }
    program
        .append("n.tmp", b'h', 5)
        .rename("n.tmp", "n.txt")
        .append("log", b'x', 30)
        .ack();
    let (_, text) = search(&program, &|disk, acks| {
        acks == 0 || read(disk, "n.txt") == b"hhhhh"
    });
    assert!(
        text.contains("fsync n.tmp") && !text.contains("no fsync") && !text.contains("log"),
        "{text}"
    );
}

#[test]
fn every_file_that_lacks_a_sync_is_named_in_full() {
    let long = "a-name-that-is-longer-than-the-column-of-operations\n";
    for names in [
        ["meta.inf", "meta.sum"],
        ["f1", "f2"],
        [&format!("{long}a"), &format!("{long}b")],
    ] {
        let mut program = Program::default();
        program
            .append(names[0], b'x', 8)
            .append(names[1], b'x', 8)
            .ack();
        let passes = |disk: &SimFs, acks| {
            acks == 0 || names.iter().all(|name| read(disk, name) == [b'x'; 8])
        };
        let (_, text) = search(&program, &passes);
        for name in names {
            assert!(is_to_be_synced(&text, &name.replace('\n', "\\n")), "{text}");
        }
        assert!(text.contains(", 8 bytes"), "{text}");
    }
}

#[test]
fn a_failure_without_time_to_explain_it_is_unexplained() {
    let (program, passes) = (overwrites(1), |disk: &SimFs, acks| {
        acks == 0 || read(disk, "f0") == b"1"
    });
    let mut kinds = (0..10).filter_map(|checks_max| {
        let check = Check {
            checks_max,
            ..Check::new(&passes)
        };
        let explained = check
            .search(&program.recording, Options::default())
            .explained;
        explained.findings.first().map(|found| found.kind_name())
    });
    assert_eq!(
        (kinds.next(), kinds.next_back()),
        (Some("unexplained"), Some("missing-sync"))
    );
}

#[test]
fn an_error_of_the_check_is_returned_and_is_no_pass() {
    struct Broken;
    impl StateChecker for Broken {
        fn check(&self, _: &CheckRequest<'_>) -> Result<Verdict, CheckError> {
            Err("no such command".into())
        }
    }
    let outcome = search_recording(&overwrites(1).recording, Options::default(), &Broken);
    assert!(matches!(outcome.error, Some(SearchError::Check(_))));
    assert!(outcome.coverage.tested_nothing() && outcome.explained.findings.is_empty());
}

#[test]
fn the_coverage_of_shards_adds_up_through_json() {
    let mut program = overwrites(2);
    program.append("f0", b'2', 1).ack().ack();
    let mut merged = Coverage::default();
    for number in 0..3 {
        let options = Options {
            shard: Shard { number, of: 3 },
            ..on(Profile::XFS)
        };
        let coverage = Check::new(&|_, _| true)
            .search(&program.recording, options)
            .coverage;
        assert!(coverage.acknowledgements_tested < 3 && !coverage.tested_nothing());
        merged.merge(&serde_json::from_value(serde_json::to_value(coverage).unwrap()).unwrap());
    }
    assert_eq!(
        (merged.acknowledgements, merged.acknowledgements_tested),
        (3, 3)
    );
}

#[test]
fn a_failure_whose_smallest_form_is_intermittent_is_still_reported() {
    let mut program = Program::default();
    program.existing("a", 10).existing("b", 10);
    let before = files(&prepare(&program.recording, Profile::EXT4_ORDERED).unwrap());
    program.write("a", 0, 1, 10).write("b", 0, 1, 10).ack();
    // Two replicas. If one has lost the write, the outcome depends on which is elected.
    let elections = std::sync::Mutex::new(std::collections::BTreeSet::new());
    let passes = |disk: &SimFs, acks: usize| {
        let found = files(disk);
        match before
            .iter()
            .filter(|(name, old)| found[*name] == **old)
            .count()
        {
            _ if acks == 0 => true,
            1 => !elections.lock().unwrap().insert(disk.image_hash()),
            lost => lost == 0,
        }
    };
    let outcome = Check::new(&passes).search(&program.recording, on(Profile::EXT4_ORDERED));
    let found = &outcome.explained.findings[0];
    assert_eq!(found.lost.len(), 2);
    assert_eq!(
        (found.kind_name(), found.missing.len()),
        ("missing-sync", 2)
    );
    assert!(outcome.explained.proof.is_none() && !outcome.coverage.is_complete());
}

#[test]
fn a_sync_between_two_stores_is_reported_beside_another_sync() {
    let mut program = Program::default();
    program
        .existing("db", 8_192)
        .store("db", &[1, 0], b'x')
        .ack();
    // The header in page 0 points to the data in page 1.
    let (outcome, text) = search(&program, &|disk, acks| {
        let db = read(disk, "db");
        let (has_header, has_data) = (db[0] == b'x', db[4_096] == b'x');
        if has_header { has_data } else { acks == 0 }
    });
    let findings = outcome.explained.findings.iter();
    let among_pages = Vec::from_iter(findings.map(|found| found.missing[0].pages));
    assert!(
        among_pages.contains(&true) && among_pages.contains(&false),
        "{text}"
    );
}

#[test]
fn garbage_is_not_blamed_on_an_unrelated_log() {
    let mut program = Program::default();
    program.existing("log", 10);
    program.append("db", b'a', 600).append("log", b'l', 10);
    program.write("db", 0, b'b', 10).ack();
    // The first sector shows what its block held before, which is zeros here.
    let passes = |disk: &SimFs, _| {
        let db = read(disk, "db");
        db.first() != Some(&0) || db.last() != Some(&b'a')
    };
    let outcome = Check::new(&passes).search(&program.recording, on(Profile::EXT4_WRITEBACK));
    let findings = outcome.explained.findings;
    let mut syncs = findings.iter().flat_map(|found| &found.missing);
    assert!(
        !findings.is_empty() && syncs.all(|sync| &*sync.path != "log"),
        "{findings:?}"
    );
    for found in &findings {
        is_true(&program.recording, found, &passes, &mut Reached::new()).unwrap();
    }
}

#[test]
fn a_file_of_a_series_that_is_renamed_before_its_sync_is_named() {
    let mut program = Program::default();
    program.existing("wal-1", 10).existing("wal-2", 10);
    program.write("wal-1", 0, b'x', 10).sync("wal-1");
    program.rename("wal-1", "last").sync_dir("");
    program
        .write("last", 0, b'y', 10)
        .write("wal-2", 0, b'y', 10)
        .ack();
    let (_, text) = search(&program, &|disk, acks| {
        acks == 0
            || ["last", "wal-2"]
                .iter()
                .all(|name| read(disk, name) == [b'y'; 10])
    });
    assert!(
        is_to_be_synced(&text, "wal-2") && is_to_be_synced(&text, "last"),
        "{text}"
    );
}

#[test]
fn a_failure_that_only_posix_permits_leaves_the_search_complete() {
    let mut program = Program::default();
    program
        .existing_dir("dir")
        .existing("dir/f", 10)
        .existing("log", 10);
    program.rename("dir/f", "f").append("log", b'l', 10).ack();
    // Without a journal, a sync of only the new directory may leave the file in both.
    let passes = |disk: &SimFs, acks| {
        let [is_old, is_new] = ["dir/f", "f"].map(|path| files(disk).contains_key(path));
        is_old != is_new && (is_new || acks == 0)
    };
    let options = Options {
        then_posix: true,
        ..Options::default()
    };
    let SearchOutcome {
        explained,
        coverage,
        ..
    } = Check::new(&passes).search(&program.recording, options);
    assert!(
        explained.proof.is_some() && coverage.is_complete(),
        "{coverage:?}"
    );
    let in_both = explained
        .findings
        .iter()
        .find(|found| found.profile == Profile::POSIX_WORST);
    let in_both = in_both.expect("a finding");
    assert_eq!(&*in_both.missing[0].path, "dir");
    is_true(&program.recording, in_both, &passes, &mut Reached::new()).unwrap();
}

#[test]
fn no_sync_is_advised_for_a_file_of_a_series_that_the_check_does_not_read() {
    let mut program = Program::default();
    program
        .existing("wal-1", 4_096)
        .write("wal-1", 0, b'x', 10)
        .ack();
    // On ext4, a sync of the second file would commit the length of the first.
    program.write("wal-1", 10, b'y', 10).truncate("wal-1");
    program.append("wal-2", b'z', 10).ack();
    let (_, text) = search(&program, &|disk, acks| {
        let wal = read(disk, "wal-1");
        acks == 0 || wal.is_empty() || acks == 1 && wal[0] == b'x'
    });
    assert!(
        is_to_be_synced(&text, "wal-1") && !is_to_be_synced(&text, "wal-2"),
        "{text}"
    );
}

#[test]
fn a_file_in_both_directories_is_found_right_after_the_sync_of_the_new_one() {
    let mut program = Program::default();
    program.existing_dir("dir").existing("dir/f", 10);
    program
        .rename("dir/f", "f")
        .sync_dir("")
        .sync_dir("dir")
        .ack();
    let passes = |disk: &SimFs, _| files(disk).len() == 1;
    let outcome = Check::new(&passes).search(&program.recording, on(Profile::BTRFS));
    assert!(!outcome.explained.findings.is_empty());
}

#[test]
fn one_sync_is_not_called_enough_for_three_stores_in_order() {
    let mut program = Program::default();
    program.existing("db", 12_288).store("db", &[0, 1, 2], b'x');
    // Each page points to the next in this order.
    for order in [
        [0, 1, 2],
        [0, 2, 1],
        [1, 0, 2],
        [1, 2, 0],
        [2, 0, 1],
        [2, 1, 0],
    ] {
        let passes = |disk: &SimFs, _| {
            let db = read(disk, "db");
            order.map(|page| db[page * 4_096] == b'x').is_sorted()
        };
        let (outcome, text) = search(&program, &passes);
        let findings = &outcome.explained.findings;
        let needs_more = findings.iter().any(|it| it.kind == FindingKind::Logic);
        assert!(needs_more, "{order:?}: {text}");
        for found in findings {
            is_true(&program.recording, found, &passes, &mut Reached::new()).unwrap();
        }
    }
}

#[test]
fn the_posix_pass_tears_a_write_before_its_rename() {
    let mut program = Program::default();
    program.append("tmp", b'x', 12_288).rename("tmp", "cache");
    // A file without its header is dropped.
    let passes = |disk: &SimFs, _| {
        let cache = read(disk, "cache");
        cache.first() != Some(&b'x') || cache == [b'x'; 12_288]
    };
    let options = Options {
        then_posix: true,
        ..Options::default()
    };
    let outcome = Check::new(&passes).search(&program.recording, options);
    let found = outcome.explained.findings.first().expect("a finding");
    assert_eq!(&*found.missing[0].path, "tmp");
}

#[test]
fn a_scratch_file_that_cannot_be_read_is_an_error_and_no_verdict() {
    let mut program = Program::default();
    program.existing("old", 1 << 20).mkdir("new");
    let scratch = tempfile::tempfile().unwrap();
    let file = DataFile::new(scratch.try_clone().unwrap());
    file.append(&std::mem::take(&mut program.recording.data))
        .unwrap();
    let mut recording = program.recording;
    recording.spilled = Some(Spilled::new(file.into(), u64::MAX));
    let passes = |disk: &SimFs, _| {
        scratch.set_len(0).unwrap();
        read(disk, "old").len() == 1 << 20
    };
    let outcome = search_recording(&recording, Options::default(), &Check::new(&passes));
    let error = outcome.error.expect("an error").to_string();
    assert!(error.contains("cannot read the scratch file"), "{error}");
}

#[test]
fn a_recorded_failed_sync_follows_the_rule_of_the_profile() {
    let mut program = Program::default();
    program.existing("log", 0).append("log", b'a', 5_000);
    program
        .failed_sync("log")
        .append("log", b'b', 100)
        .sync("log");
    for (profile, lost) in [
        (Profile::POSIX_WORST, 4_608),
        (Profile::EXT4_ORDERED, 4_096),
        (Profile::EXT4_JOURNAL, 4_096),
        (Profile::BTRFS, 5_000),
    ] {
        let log = &finished(&program.recording, profile)
            .unwrap()
            .durable_files()["log"];
        assert_eq!(
            log.iter().position(|byte| *byte != 0),
            Some(lost),
            "{profile}"
        );
    }
}

#[test]
fn a_write_back_in_a_crash_id_follows_the_profile_and_must_fit_the_recording() {
    let mut program = Program::default();
    program.append("log", b'a', 600).append("log", b'b', 600);
    let left = |id: &str| CrashState::of(&program.recording, &id.parse().unwrap());
    let len = |id: &str| read(&left(id).unwrap().disk, "log").len();
    assert_eq!((len("3-1-2"), len("3-1-2+2f1")), (0, 600));
    // Only a journal persists the entry with the file.
    assert_eq!((len("3-0-2+2f1"), len("3-0-2+2f1@posix-worst")), (600, 0));
    assert_eq!(len("3-0-2+2f1+2d0@posix-worst"), 600);
    for wrong in ["3+9f1", "3+2f9", "3+2o1", "3+2m1"] {
        assert!(left(wrong).is_err(), "{wrong}");
    }
}

#[test]
fn a_disk_whose_scratch_file_cannot_be_read_shows_no_zeros() {
    let mut program = Program::default();
    program.existing("old", 1 << 20);
    let scratch = tempfile::tempfile().unwrap();
    let file = DataFile::new(scratch.try_clone().unwrap());
    file.append(&std::mem::take(&mut program.recording.data))
        .unwrap();
    let mut recording = program.recording;
    recording.spilled = Some(Spilled::new(file.into(), u64::MAX));
    let disk = prepare(&recording, Profile::EXT4_ORDERED).unwrap().fork();
    scratch.set_len(0).unwrap();
    // The second read finds the sectors in memory.
    for _ in 0..2 {
        let error = disk.boot().read("old".as_ref()).map(drop).unwrap_err();
        assert!(error.to_string().contains("cannot read the scratch file"));
    }
    assert!(std::panic::catch_unwind(|| disk.cached_files()).is_err());
}

/// The program erases a backup that is a hard link to the live file, and then links that file again.
#[test]
fn a_rewrite_through_a_hard_link_names_the_other_link() {
    let mut program = Program::default();
    program.existing("backup", 10);
    let mut live = program.recording.before[0].clone();
    live.path = "live".to_owned();
    program.recording.before.insert(0, live);
    program
        .write("backup", 0, 1, 10)
        .sync("backup")
        .unlink("backup");
    let path = "backup".to_owned();
    program.op(Op::Link {
        file: FileId(0),
        path,
    });
    program
        .append("new", b'0', 10)
        .sync("new")
        .rename("new", "live");
    let recording = &program.recording;
    let intact = files(&prepare(recording, Profile::EXT4_ORDERED).unwrap())["live"];
    let is_intact = |disk: &SimFs, _| files(disk).get("live") == Some(&intact);
    let check = Check::new(&is_intact);
    let options = on(Profile::EXT4_ORDERED);
    let mut outcome = check.search(recording, options);
    let fixes = Fixes::verify(recording, options, &check, &mut outcome);
    let text = fixes.diagnostics(recording, &outcome.explained.findings)[0].render(PLAIN);
    assert!(
        text.contains("backup and live are hard links to one file"),
        "{text}"
    );
    assert!(!text.contains("could not be tried"), "{text}");
}
