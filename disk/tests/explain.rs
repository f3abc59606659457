//! Tests the reports of `explain` on small programs with known bugs.
//!
//! A test records a program, and `explain` runs the test's check on the crash states of that
//! recording. Each `tape.print` is a *promise* that the work so far is durable.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use afterimage_disk::diagnostic::render_all;
use afterimage_disk::disk::{Profile, SimFs};
use afterimage_disk::explain::{CrashChecker, FindingsText, Fixes, Missing, Options, explain};
use afterimage_disk::explore::Level;
use afterimage_disk::fs::{File, FileExt, Fs, FsExt, SyncMode};
use afterimage_disk::recording::{By, Op, Outline, Recording, Tape};
use afterimage_disk::shard::Shard;

use crate::lines::unnumbered;
use crate::programs;

/// A program. The tape records what it does.
type Run = fn(&Tape) -> io::Result<()>;

/// Checks the files after a crash, given the number of promises that were made before it.
pub type Check = fn(&dyn Fs, usize) -> Result<(), String>;

struct Checker(Check);

impl CrashChecker for Checker {
    fn check(&self, disk: &SimFs, promised: usize) -> Result<(), String> {
        (self.0)(&*disk.boot(), promised)
    }
}

fn recorded(program: Run) -> Recording {
    let tape = Tape::new(SimFs::new(1).boot());
    program(&tape).unwrap();
    tape.take()
}

/// The report on a program, and how much was searched.
fn report_on(program: Run, check: Check, profile: Profile) -> String {
    report_on_recording(&recorded(program), check, profile)
}

fn options(profile: Profile) -> Options {
    Options {
        profile,
        findings_max: 40,
        ..Options::default()
    }
}

fn report_on_recording(recording: &Recording, check: Check, profile: Profile) -> String {
    let explained = explain(recording, options(profile), &Checker(check)).unwrap();
    let fixes = Fixes::of_syncs(&explained, profile);
    let report = render_all(fixes.diagnostics(recording, &explained.findings));
    let text = format!(
        "{report}\ncomplete: {}, {:?}, {} checks",
        explained.complete, explained.proof, explained.progress.checks
    );
    unnumbered(&text)
}

fn create(fs: &dyn Fs, path: &str) -> io::Result<Box<dyn File>> {
    fs.create_new(Path::new(path))
}

pub fn ensure(holds: bool, otherwise: &str) -> Result<(), String> {
    holds.then_some(()).ok_or_else(|| otherwise.to_owned())
}

const FILE_SYNC: bool = true;
const NO_FILE_SYNC: bool = false;
const DIR_SYNC: bool = true;
const NO_DIR_SYNC: bool = false;

/// Writes versions 1 to 3 of `settings.json`, each by a rename. A correct program needs both syncs.
fn settings(tape: &Tape, sync_file: bool, sync_dir: bool) -> io::Result<()> {
    for version in 1..=3 {
        let file = create(tape, "settings.tmp")?;
        file.write_all_at(&[b'0' + version; 700], 0)?;
        if sync_file {
            file.sync(SyncMode::All)?;
        }
        tape.rename(Path::new("settings.tmp"), Path::new("settings.json"))?;
        if sync_dir {
            tape.sync_dir(Path::new("."))?;
        }
        tape.print(version.to_string());
    }
    Ok(())
}

fn settings_are_whole(fs: &dyn Fs, promised: usize) -> Result<(), String> {
    let found = match fs.read(Path::new("settings.json")) {
        Ok(found) => found,
        Err(_) if promised == 0 => return Ok(()),
        Err(error) => return Err(format!("settings.json: {error}")),
    };
    match found.first() {
        Some(first @ b'1'..) if found == [*first; 700] => match (first - b'0') as usize {
            version if version >= promised => Ok(()),
            _ => Err(format!("version {promised} is gone")),
        },
        _ => Err("settings.json can not be read".to_owned()),
    }
}

#[test]
fn a_file_is_renamed_before_it_is_synced() {
    let program: Run = |tape| settings(tape, NO_FILE_SYNC, DIR_SYNC);
    let text = report_on(program, settings_are_whole, Profile::POSIX_WORST);
    insta::assert_snapshot!(text);
}

#[test]
fn a_rename_is_not_synced() {
    let program: Run = |tape| settings(tape, FILE_SYNC, NO_DIR_SYNC);
    let text = report_on(program, settings_are_whole, Profile::EXT4_ORDERED);
    insta::assert_snapshot!(text);
}

#[test]
fn both_syncs_are_enough() {
    let program: Run = |tape| settings(tape, FILE_SYNC, DIR_SYNC);
    let text = report_on(program, settings_are_whole, Profile::POSIX_WORST);
    insta::assert_snapshot!(text);
}

#[test]
fn neither_is_synced() {
    let program: Run = |tape| settings(tape, NO_FILE_SYNC, NO_DIR_SYNC);
    let text = report_on(program, settings_are_whole, Profile::EXT4_NOAUTODA);
    insta::assert_snapshot!(text);
}

#[test]
fn a_file_is_changed_in_place() {
    fn program(tape: &Tape) -> io::Result<()> {
        let file = create(tape, "settings.json")?;
        tape.sync_dir(Path::new("."))?;
        for version in 1..=3 {
            file.set_len(0)?;
            file.write_all_at(&[b'0' + version; 700], 0)?;
            file.sync(SyncMode::All)?;
            tape.print(version.to_string());
        }
        Ok(())
    }
    fn check(fs: &dyn Fs, promised: usize) -> Result<(), String> {
        if promised == 0 {
            Ok(())
        } else {
            settings_are_whole(fs, promised)
        }
    }
    insta::assert_snapshot!(report_on(program, check, Profile::EXT4_ORDERED));
}

/// Three records, each in a file of its own.
#[test]
fn a_new_segment_has_no_durable_name() {
    fn program(tape: &Tape) -> io::Result<()> {
        for n in 1..=3 {
            let file = create(tape, &format!("log-{n}"))?;
            file.write_all_at(&[n; 100], 0)?;
            file.sync(SyncMode::Data)?;
            tape.print(n.to_string());
        }
        Ok(())
    }
    fn check(fs: &dyn Fs, promised: usize) -> Result<(), String> {
        (1..=promised).try_for_each(|n| match fs.read(Path::new(&format!("log-{n}"))) {
            Ok(found) if found == [n as u8; 100] => Ok(()),
            _ => Err(format!("record {n} is gone")),
        })
    }
    insta::assert_snapshot!(report_on(program, check, Profile::POSIX_WORST));
}

/// One sync of a directory serves all its new names, so it is proposed after the last of them.
#[test]
fn the_sync_of_a_directory_is_proposed_after_its_new_fifo() {
    let mut recording = recorded(|tape| {
        create(tape, "lock")?;
        create(tape, "pipe")?;
        tape.print("ready".to_owned());
        Ok(())
    });
    // A tape can't create a FIFO.
    let (path, mode) = ("pipe".to_owned(), 0o644);
    recording.events[1].op = Op::Fifo { path, mode };
    let check = Checker(|fs, promised| {
        ensure(promised == 0 || fs.open("lock".as_ref()).is_ok(), "no lock")
    });
    let explained = explain(&recording, options(Profile::POSIX_WORST), &check).unwrap();
    assert_eq!(explained.findings[0].missing[0].after, 1);
}

/// A log whose reader refuses an unfinished record.
#[test]
fn a_torn_record_stops_the_recovery() {
    fn program(tape: &Tape) -> io::Result<()> {
        let file = create(tape, "log")?;
        tape.sync_dir(Path::new("."))?;
        for n in 1..=3u8 {
            file.write_all_at(&[n; 1200], u64::from(n - 1) * 1200)?;
            file.sync(SyncMode::Data)?;
            tape.print(n.to_string());
        }
        Ok(())
    }
    fn check(fs: &dyn Fs, promised: usize) -> Result<(), String> {
        let Ok(found) = fs.read(Path::new("log")) else {
            return ensure(promised == 0, "no log");
        };
        let records: Vec<&[u8]> = found.chunks(1200).collect();
        let whole = (1u8..)
            .zip(&records)
            .all(|(n, record)| **record == [n; 1200]);
        ensure(whole && records.len() >= promised, "bad checksum")
    }
    insta::assert_snapshot!(report_on(program, check, Profile::EXT4_ORDERED));
}

/// The copy is the fallback for a torn original, so the check fails only if both are damaged.
#[test]
fn a_copy_is_not_synced_before_the_original_is_overwritten() {
    fn program(tape: &Tape) -> io::Result<()> {
        let original = create(tape, "state")?;
        original.write_all_at(&[1; 2000], 0)?;
        original.sync(SyncMode::All)?;
        let copy = create(tape, "copy")?;
        tape.sync_dir(Path::new("."))?;
        tape.print("1".to_owned());
        for version in 2..=3 {
            copy.write_all_at(&[version - 1; 2000], 0)?;
            original.write_all_at(&[version; 2000], 0)?;
            original.sync(SyncMode::All)?;
            tape.print(version.to_string());
        }
        Ok(())
    }
    fn check(fs: &dyn Fs, promised: usize) -> Result<(), String> {
        let whole = |path| match fs.read(Path::new(path)) {
            Ok(found) if found.len() == 2000 && found == [found[0]; 2000] => Some(found[0]),
            _ => None,
        };
        match whole("state").or_else(|| whole("copy")) {
            Some(version) if usize::from(version) >= promised => Ok(()),
            None if promised == 0 => Ok(()),
            _ => Err("neither the state nor its copy is whole".to_owned()),
        }
    }
    insta::assert_snapshot!(report_on(program, check, Profile::EXT4_ORDERED));
}

/// Pages of a memory map become durable in any order. The check fails if the first page (the
/// header) is new and the second is old.
#[test]
fn two_pages_of_a_map_are_written_back_together() {
    const PAGE: usize = 4096;
    fn program(tape: &Tape) -> io::Result<()> {
        let file = create(tape, "db")?;
        file.write_all_at(&[1; 2 * PAGE], 0)?;
        file.sync(SyncMode::Data)?;
        tape.sync_dir(Path::new("."))?;
        tape.print("created".to_owned());
        file.write_all_at(&[2; PAGE], 0)?;
        file.write_all_at(&[2; PAGE], PAGE as u64)?;
        file.sync(SyncMode::Data)
    }
    fn check(fs: &dyn Fs, promised: usize) -> Result<(), String> {
        match fs.read(Path::new("db")) {
            Ok(found) if found.first() == Some(&2) && found[PAGE] == 1 => {
                Err("the header is too new".into())
            }
            Err(error) if promised > 0 => Err(error.to_string()),
            _ => Ok(()),
        }
    }
    let mut recording = recorded(program);
    for event in &mut recording.events {
        if let Op::Write { by, data, .. } = &mut event.op
            && data.len() == PAGE
        {
            *by = By::Map;
        }
    }
    insta::assert_snapshot!(report_on_recording(
        &recording,
        check,
        Profile::EXT4_ORDERED
    ));
}

/// Two bugs overlap. While `state` is being recreated, a mere kill fails the check. A promise that
/// is made in that window must still count later, and expose the unsynced `log`.
#[test]
fn a_promise_is_made_while_a_kill_is_fatal() {
    fn program(tape: &Tape) -> io::Result<()> {
        let log = create(tape, "log")?;
        let fill = |n, while_empty: &dyn Fn()| {
            let state = create(tape, "state")?;
            while_empty();
            state.write_all_at(&[n; 100], 0)?;
            state.sync(SyncMode::All)?;
            tape.sync_dir(Path::new("."))
        };
        log.write_all_at(&[1; 100], 0)?;
        log.sync(SyncMode::All)?;
        fill(1, &|| ())?;
        tape.print("1".to_owned());
        log.write_all_at(&[2; 100], 100)?;
        tape.unlink(Path::new("state"))?;
        fill(2, &|| tape.print("2".to_owned()))?;
        Ok(())
    }
    fn check(fs: &dyn Fs, promised: usize) -> Result<(), String> {
        let len = |path| fs.read(Path::new(path)).map_or(0, |found| found.len());
        match (len("state"), len("log") / 100) {
            _ if promised == 0 => Ok(()),
            (0, _) => Err("there is no state".to_owned()),
            (_, records) if records < promised => Err("a record is gone".to_owned()),
            _ => Ok(()),
        }
    }
    let text = report_on(program, check, Profile::EXT4_ORDERED);
    assert!(text.contains("fix: fsync log"), "{text}");
    insta::assert_snapshot!(text);
}

/// The lock file is never deleted, so a kill at any later point blocks the next process.
#[test]
fn a_kill_does_harm_until_the_end() {
    fn program(tape: &Tape) -> io::Result<()> {
        create(tape, "lock")?;
        let file = create(tape, "data")?;
        file.write_all_at(&[1; 100], 0)
    }
    fn check(fs: &dyn Fs, _: usize) -> Result<(), String> {
        match fs.read(Path::new("lock")) {
            Ok(_) => Err("it is locked".to_owned()),
            Err(_) => Ok(()),
        }
    }
    let text = report_on(program, check, Profile::EXT4_ORDERED);
    for part in ["right after creating lock (1)", "any later crash fails too"] {
        assert!(text.contains(part), "{text}");
    }
}

/// The file had content before the write that makes it longer.
#[test]
fn a_file_that_is_written_again_from_its_start_keeps_its_old_length() {
    fn program(tape: &Tape) -> io::Result<()> {
        let file = create(tape, "state")?;
        file.write_all_at(&[1; 100], 0)?;
        file.sync(SyncMode::All)?;
        tape.sync_dir(Path::new("."))?;
        tape.print("1".to_owned());
        file.write_all_at(&[1; 200], 0)?;
        tape.print("2".to_owned());
        Ok(())
    }
    let text = report_on(program, state_is_long_enough, Profile::EXT4_ORDERED);
    assert!(text.contains("leave state without its new end"), "{text}");
}

/// Neither the write to the old file nor the rename of the new one is synced.
#[test]
fn a_replaced_file_is_described_by_its_own_length() {
    fn program(tape: &Tape) -> io::Result<()> {
        let (old, new) = (create(tape, "state")?, create(tape, "new")?);
        new.write_all_at(&[1; 100], 0)?;
        new.sync(SyncMode::All)?;
        tape.sync_dir(Path::new("."))?;
        old.write_all_at(&[1; 100], 0)?;
        tape.rename(Path::new("new"), Path::new("state"))?;
        tape.print("1".to_owned());
        Ok(())
    }
    let (options, check) = (options(Profile::POSIX_WORST), Checker(state_is_long_enough));
    let findings = explain(&recorded(program), options, &check)
        .unwrap()
        .findings;
    assert_eq!(findings[0].lost[0].state, "is empty", "{findings:?}");
}

/// Each promise is for 100 bytes.
fn state_is_long_enough(fs: &dyn Fs, promised: usize) -> Result<(), String> {
    let len = fs.read(Path::new("state")).map_or(0, |found| found.len());
    ensure(len >= promised * 100, "it is too short")
}

#[test]
fn the_same_recording_is_explained_alike_by_any_number_of_jobs() {
    let recording = recorded(|tape| settings(tape, NO_FILE_SYNC, NO_DIR_SYNC));
    let with = |jobs| {
        let options = Options {
            level: Level::Torn,
            jobs,
            ..options(Profile::POSIX_WORST)
        };
        let explained = explain(&recording, options, &Checker(settings_are_whole)).unwrap();
        format!("{explained:?}")
    };
    assert_eq!(with(1), with(2));
}

fn is_sync(op: &Op) -> bool {
    matches!(op, Op::Sync { .. } | Op::SyncDir { .. })
}

/// For each sync: its event index, and a copy of the recording without it.
fn each_without_a_sync(whole: &Recording) -> impl Iterator<Item = (usize, Recording)> {
    let syncs = (0..whole.events.len()).filter(|at| is_sync(&whole.events[*at].op));
    syncs.map(|at| {
        let mut recording = whole.clone();
        recording.events.remove(at);
        // Details refer to events by position, and ext4's rule would hide some missing syncs.
        recording.details.clear();
        recording.auto_da_alloc = false;
        (at, recording)
    })
}

#[test]
fn the_shards_of_a_search_find_what_the_whole_search_finds() {
    for program in programs::ALL {
        for (at, recording) in each_without_a_sync(&program.recorded()) {
            let missing = |shard: Shard| {
                let options = Options {
                    shard,
                    ..options(Profile::POSIX_WORST)
                };
                let explained = explain(&recording, options, &Checker(program.check)).unwrap();
                assert!(explained.complete);
                let findings = explained.findings.into_iter();
                let syncs = findings.flat_map(|found| found.missing);
                syncs.map(|sync| sync.path).collect::<BTreeSet<_>>()
            };
            let shards = (0..3).map(|number| Shard { number, of: 3 });
            let of_shards: BTreeSet<_> = shards.flat_map(missing).collect();
            assert_eq!(of_shards, missing(Shard::ALL), "{} {at}", program.name);
        }
    }
}

/// Each program is right; then each of its syncs is left out in turn, and must be named.
#[test]
fn each_sync_that_is_left_out_is_named() {
    let mut left_out = 0;
    let mut wrong = Vec::new();
    for program in programs::ALL {
        let whole = program.recorded();
        let (options, checker) = (options(Profile::POSIX_WORST), Checker(program.check));
        let explained = |recording: &Recording| explain(recording, options, &checker).unwrap();
        let sound = explained(&whole);
        if !sound.findings.is_empty() || !sound.complete {
            wrong.push(format!("{}: {:?}", program.name, sound.findings));
            continue;
        }
        let outline = Outline::of(&whole);
        for (at, recording) in each_without_a_sync(&whole) {
            left_out += 1;
            let findings = explained(&recording).findings;
            let named: Vec<_> = findings.iter().flat_map(|found| &found.missing).collect();
            // The report must ask for a sync of the same path, due before that path's next sync.
            let path = &outline.steps[at].path;
            let next = (at + 1..whole.events.len()).find(|next| {
                is_sync(&whole.events[*next].op) && outline.steps[*next].path == *path
            });
            let window = at..next.unwrap_or(whole.events.len());
            let is_expected =
                |missing: &&Missing| missing.path == *path && window.contains(&missing.before);
            if !matches!(&named[..], [missing] if is_expected(missing)) {
                let step = outline.refer(&whole, at);
                wrong.push(format!("{}: {step} of {path}: {named:?}", program.name));
            }
        }
    }
    assert!(
        wrong.is_empty(),
        "{} of {left_out}: {wrong:#?}",
        wrong.len()
    );
    assert!(left_out > 50, "{left_out} syncs");
}

/// A record is appended, and a mark in its first sector then commits it. Without the mark, the
/// check can't cope with a record that is all zeros: no sync prevents that. With the mark, the
/// second sector may be missing: a sync does prevent that, although the same write is lost.
#[test]
fn a_torn_record_does_not_hide_a_missing_sync_before_its_commit_mark() {
    fn program(tape: &Tape) -> io::Result<()> {
        let file = create(tape, "log")?;
        tape.sync_dir(Path::new("."))?;
        // The header allocates the block. Only then can its sectors persist one by one.
        file.write_all_at(&[9; 100], 0)?;
        file.sync(SyncMode::Data)?;
        file.write_all_at(&[1; 700], 100)?;
        file.write_all_at(&[2], 100)?;
        file.sync(SyncMode::Data)?;
        tape.print("committed".to_owned());
        Ok(())
    }
    fn check(fs: &dyn Fs, _: usize) -> Result<(), String> {
        let found = fs.read(Path::new("log")).unwrap_or_default();
        let found = found.get(100..).unwrap_or_default();
        match found.first() {
            Some(2) => ensure(found[1..] == [1; 699], "bad"),
            _ => ensure(found != [0; 700], "bad"),
        }
    }
    let report = report_on(program, check, Profile::EXT4_ORDERED);
    assert!(report.contains("fix: fsync log"), "{report}");
    assert!(report.contains("no fsync helps"), "{report}");
}

/// Both writes have one stack, as in a library whose frames are not known.
#[test]
fn two_syncs_of_one_commit_stay_two_findings_even_with_one_stack() {
    let mut recording = recorded(|tape| {
        let file = create(tape, "db")?;
        file.write_all_at(&[9; 8192], 0)?;
        file.sync(SyncMode::All)?;
        file.write_all_at(&[1], 4096)?;
        file.write_all_at(&[1], 0)?;
        tape.print("committed".to_owned());
        Ok(())
    });
    recording.events[4].stack = recording.events[3].stack;
    let check: Check = |fs, promised| {
        let bytes = fs.read(Path::new("db")).unwrap_or_default();
        let [header, data] = [0, 4096].map(|at| bytes.get(at) == Some(&1));
        ensure(if header { data } else { promised == 0 }, "bad")
    };
    let report = report_on_recording(&recording, check, Profile::EXT4_ORDERED);
    assert_eq!(report.matches("= fix: fsync db").count(), 2, "{report}");
}

/// Writes a new file, and promises that it exists.
fn new_file(tape: &Tape, sync_file: bool) -> io::Result<()> {
    let file = create(tape, "log")?;
    file.write_all_at(b"record", 0)?;
    if sync_file {
        file.sync(SyncMode::All)?;
    }
    tape.print("saved".to_owned());
    Ok(())
}

fn new_file_exists(fs: &dyn Fs, promised: usize) -> Result<(), String> {
    ensure(promised == 0 || fs.read(Path::new("log")).is_ok(), "no log")
}

#[test]
fn the_html_report_shows_no_write_to_a_missing_file_as_kept() {
    let fates = |program: Run| {
        let (recording, checker) = (&recorded(program), Checker(new_file_exists));
        let explained = explain(recording, options(Profile::POSIX_WORST), &checker).unwrap();
        let findings = &explained.findings;
        let data = FindingsText {
            recording,
            findings,
        }
        .data()
        .unwrap();
        data["findings"][0]["fates"].to_string()
    };
    assert_eq!(
        fates(|tape| new_file(tape, NO_FILE_SYNC)),
        r#"[[0,1,"lost"]]"#
    );
    assert_eq!(
        fates(|tape| new_file(tape, FILE_SYNC)),
        r#"[[0,0,"lost"],[1,1,"gone"]]"#
    );
}

#[test]
fn the_progress_does_not_count_what_only_posix_permits() {
    let recording = recorded(|tape| new_file(tape, FILE_SYNC));
    let counts = |profile| {
        let options = Options {
            then_posix: true,
            ..options(profile)
        };
        let explained = explain(&recording, options, &Checker(new_file_exists)).unwrap();
        (explained.progress.findings, explained.findings.len())
    };
    assert_eq!(counts(Profile::EXT4_ORDERED), (0, 1));
    assert_eq!(counts(Profile::POSIX_WORST), (1, 1));
}
