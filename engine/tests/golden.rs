//! The *golden* directories in `golden/` were written by each version of the format. They must
//! always open, and hold what the text file next to each (its *listing*) says.
//!
//! `AFTERIMAGE_GOLDEN=write cargo test -p afterimage-engine-tests golden::` writes the missing
//! directories. Existing ones are never rewritten: a change of the format gets a new version
//! number and new directories.

#![allow(clippy::disallowed_methods, reason = "a test's own files are real")]

use std::collections::BTreeMap;
use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use afterimage_engine::format::{SECTOR, VERSION};
use afterimage_engine::fs::{OsFs, OsReadOnly};
use afterimage_engine::host::CountingEnv;
use afterimage_engine::inspect::Inspector;
use afterimage_engine::raft::LogView;
use afterimage_engine::store::{Options, Store};
use afterimage_engine::{
    Entry, EntryKind, Env, Error, Event, HardState, Host, Index, Membership, NodeId, SnapshotMeta,
    Term,
};
use afterimage_testing::{StoreExt, files_in, finish, seal, segments};

/// The directories, each with the version of the format that its files need.
const DIRECTORIES: [(u32, &str); 17] = [
    (1, "empty"),
    (1, "segments"),
    (1, "truncated"),
    (1, "snapshot-gap"),
    (1, "hard-states"),
    (1, "torn"),
    (1, "commit-hint"),
    (1, "trail"),
    (1, "snapshot-chunks"),
    (2, "unsynced"),
    (2, "unsynced-torn"),
    (3, "member"),
    (3, "member-with-opens"),
    (3, "member-with-terms"),
    (3, "member-with-end"),
    (4, "member-of-many-terms"),
    (5, "strict"),
];

const HARD_STATE: &str = "hardstate";
const VERSION_IN_HEADER: std::ops::Range<usize> = 8..12;

/// A fixed time and a counter for randomness, so that the same bytes are written each time.
#[derive(Default)]
struct FixedEnv(CountingEnv);

impl Env for FixedEnv {
    fn now_ms(&self) -> i64 {
        1_700_000_000_000
    }
    fn random(&self) -> u64 {
        self.0.random()
    }
    fn observe(&self, _: Event) {}
}

fn open(dir: &Path) -> Result<(Store, afterimage_engine::store::Report), Error> {
    let (host, options) = host_and_options();
    Store::open(host, dir, options).run()
}

fn host_and_options() -> (Host, Options) {
    let host = Host {
        fs: Arc::new(OsFs),
        env: Arc::new(FixedEnv::default()),
    };
    // One set of options serves all directories, although each needs only some of them.
    let options = Options {
        segment_bytes: 1500,
        chunk_bytes: 512,
        trailing_entries: 8,
        commit_hint_every: 10,
        ..Options::default()
    };
    (host, options)
}

fn version_dir(version: u32) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("golden/v{version}"))
}

/// A copy to work on: opening changes a directory.
fn copy(from: &Path) -> tempfile::TempDir {
    let to = tempfile::tempdir().unwrap();
    copy_files(from, to.path());
    to
}

fn copy_files(from: &Path, to: &Path) {
    for file in files_in(from) {
        fs::copy(&file, to.join(file.file_name().unwrap())).unwrap();
    }
}

/// Opens the store in `dir`, and describes its content as text.
fn listing(dir: &Path) -> String {
    let (store, report) = open(dir).unwrap();
    let mut out = String::new();
    let HardState { term, vote } = report.hard_state;
    writeln!(out, "term {term} vote {vote:?}").unwrap();
    writeln!(out, "log {}..={}", report.first_index, report.last_index).unwrap();
    writeln!(out, "proven {}", report.proven_index).unwrap();
    writeln!(out, "torn {}", report.torn_tail.is_some()).unwrap();
    if report.commit_hint > Index(0) {
        writeln!(out, "committed {}", report.commit_hint).unwrap();
    }
    if let Some((meta, data)) = store.read_snapshot().unwrap() {
        let (len, crc) = (data.len(), crc32fast::hash(&data));
        writeln!(out, "snapshot {meta:?} {len} bytes {crc:08x}").unwrap();
    }
    for entry in store.read_log(0).unwrap() {
        let (len, print) = (entry.data.len(), entry.fingerprint());
        let (index, term, kind) = (entry.index, entry.term, entry.kind);
        writeln!(out, "{index} term {term} {kind:?} {len} bytes {print:08x}").unwrap();
    }
    out
}

/// Produces the golden directory `name` in `dir`, with the current code.
fn write(name: &str, dir: &Path) {
    if ["member-with-terms", "member-with-end"].contains(&name) {
        return crate::repair::write_member(dir);
    }
    if name == "member-of-many-terms" {
        return crate::repair::write_member_of_many_terms(dir);
    }
    let (host, options) = host_and_options();
    let open = if name == "strict" {
        Store::open_strict
    } else {
        Store::open
    };
    let (store, _) = open(host, dir, options).run().unwrap();
    match name {
        "empty" => {}
        "strict" => {
            append(&store, 1, 1..=2);
            let data = vec![0; 1100].into();
            store.write(vec![Entry {
                data,
                ..entry(1, 3)
            }]);
        }
        "segments" => append(&store, 1, 1..=30),
        "truncated" => {
            append(&store, 1, 1..=20);
            append(&store, 2, 12..=15);
            append(&store, 3, 6..=14);
        }
        "snapshot-gap" => {
            append(&store, 1, 1..=12);
            // Save a local snapshot, then install one from a leader, which discards the log.
            store.save(meta(8), vec![8; 700]);
            finish(&mut store.receive(meta(40), vec![40; 1300]));
            append(&store, 7, 41..=45);
        }
        "hard-states" => {
            for (term, vote) in [(1, Some(3)), (2, None), (5, Some(u64::MAX))] {
                let vote = vote.map(NodeId);
                let term = Term(term);
                store.write(HardState { term, vote });
            }
        }
        "torn" => append(&store, 1, 1..=9),
        "commit-hint" => {
            append(&store, 1, 1..=16);
            store.write_hint(12);
            append(&store, 1, 17..=24);
            // Too little progress for another hint.
            store.write_hint(20);
        }
        "trail" => {
            append(&store, 1, 1..=30);
            store.save(meta(24), vec![24; 40]);
            store.clean();
            // The start of the log is purged, but the 8 trailing entries (17 to 24) stay.
            assert!((Index(2)..=Index(17)).contains(&store.first_index()));
        }
        "snapshot-chunks" => {
            append(&store, 1, 1..=3);
            // No two chunks are alike, and the last one is not whole.
            let data = (0..5 * 512 + 100).map(|i| (i / 100) as u8);
            store.save(meta(3), data.collect());
        }
        "unsynced" | "unsynced-torn" => {
            append(&store, 1, 1..=5);
            for index in 6..=30 {
                store.write_unsynced(vec![entry(1, index)]);
            }
        }
        _ => panic!("unknown directory {name}"),
    }
    drop(store);
    if name == "unsynced-torn" {
        let mut segments = segments(dir);
        assert!(segments.len() > 3, "{segments:?}");
        let third = segments.swap_remove(2);
        fs::remove_file(third).unwrap(); // as if a crash had lost its unsynced name
    }
    if name == "torn" {
        let segment = segments(dir).pop().unwrap();
        let file = fs::OpenOptions::new().write(true).open(&segment).unwrap();
        file.set_len(file.metadata().unwrap().len() - 60).unwrap(); // part of the last record
    }
    fs::remove_file(dir.join("LOCK")).unwrap();
}

/// Writes entries one by one. They replace any that the log has from the first index on.
fn append(store: &Store, term: u64, indexes: std::ops::RangeInclusive<u64>) {
    for index in indexes {
        store.write(vec![entry(term, index)]);
    }
}

fn entry(term: u64, index: u64) -> Entry {
    Entry {
        index: Index(index),
        term: Term(term),
        kind: [EntryKind::Blank, EntryKind::Command, EntryKind::Membership][index as usize % 3],
        timestamp_ms: 1000 * index as i64,
        data: [index as u8, term as u8].repeat(index as usize * 3).into(),
    }
}

fn meta(last: u64) -> SnapshotMeta {
    SnapshotMeta {
        last_index: Index(last),
        last_term: Term(1),
        membership: Membership {
            voters: vec![NodeId(1), NodeId(2), NodeId(3)],
            learners: vec![NodeId(9)],
        },
    }
}

#[test]
fn directories_of_every_version_open_and_hold_what_they_did() {
    if std::env::var("AFTERIMAGE_GOLDEN").is_ok_and(|v| v == "write") {
        write_golden();
    }
    let mut bytes = 0;
    for (version, name) in DIRECTORIES {
        let golden = version_dir(version);
        let expected = fs::read_to_string(golden.join(format!("{name}.txt"))).unwrap();
        let copy = copy(&golden.join(name));
        let verified = Inspector::open(Arc::new(OsReadOnly), copy.path())
            .and_then(|inspector| inspector.verify())
            .unwrap();
        let torn = name.ends_with("torn");
        assert_eq!(verified.is_clean(), !torn, "v{version} {name}");
        let expected_lines = stable_lines(&expected);
        // The first open changes the directory. A second one must still find the same.
        for _ in 0..2 {
            let found = listing(copy.path());
            assert_eq!(stable_lines(&found), expected_lines, "v{version} {name}");
            assert!(torn || !found.contains("torn true"), "v{version} {name}");
        }
        for file in files_in(&golden.join(name)) {
            bytes += file.metadata().unwrap().len();
        }
    }
    assert!(bytes < 120_000, "too large for the repository: {bytes}");
}

/// The released OpenRaft adapter has written plain segments, whose torn record may look like damage.
#[test]
fn a_strict_open_refuses_a_bad_last_record_only_in_its_own_segment() {
    for (version, name, opens) in [(1, "segments", true), (5, "strict", false)] {
        let dir = copy(&version_dir(version).join(name));
        let segment = segments(dir.path()).pop().unwrap();
        let mut bytes = fs::read(&segment).unwrap();
        let last = bytes.iter().rposition(|byte| *byte != 0).unwrap();
        bytes[last - 8] ^= 1;
        fs::write(segment, bytes).unwrap();
        let inspector = Inspector::open(Arc::new(OsReadOnly), dir.path()).unwrap();
        let verified = inspector.verify().unwrap();
        assert_eq!(
            (verified.opens.is_ok(), verified.problems.len()),
            (opens, 1),
            "{verified:?}"
        );
        let repair = inspector.propose().unwrap();
        assert!(repair.is_possible() && repair.loss.is_some(), "{repair:?}");
        drop(inspector);
        let (host, options) = host_and_options();
        match Store::open_strict(host, dir.path(), options).run() {
            Ok((_, report)) => assert!(opens && report.ambiguous_tail, "{name}"),
            Err(error) => {
                assert!(!opens && error.is_damage(), "{name}: {error}");
                let reason = "damaged in a way that a torn write does not explain";
                assert!(error.to_string().contains(reason), "{error}");
            }
        }
    }
}

/// A listing without the lines that an open changes: it cuts a `torn` tail, and syncs the rest,
/// which can raise the index that is `proven` to be durable.
fn stable_lines(listing: &str) -> Vec<&str> {
    let is_stable = |line: &&str| !line.starts_with("proven") && !line.starts_with("torn");
    listing.lines().filter(is_stable).collect()
}

#[test]
fn this_version_still_writes_what_its_directories_hold() {
    // Their files `member` have zeros where this version lists the last opens or terms.
    for (version, name) in DIRECTORIES
        .into_iter()
        .filter(|(_, name)| !["member", "member-with-opens"].contains(name))
    {
        let dir = tempfile::tempdir().unwrap();
        write(name, dir.path());
        let path = version_dir(version).join(format!("{name}.txt"));
        let expected = fs::read_to_string(path).unwrap();
        // The files are compared byte by byte, except for the hard state. Each of its two slots now
        // holds the CRC of the other, and the older directories were written without that field.
        let golden = version_dir(version).join(name);
        let (mut found, mut pinned) = (files(dir.path()), files(&golden));
        assert_ne!(found.remove(HARD_STATE), None);
        assert_ne!(pinned.remove(HARD_STATE), None);
        assert_eq!(newest_version(&found), version, "{name}");
        // Their files `member` have a zero where this version has the end of the log.
        if ["member-with-terms", "member-of-many-terms"].contains(&name) {
            assert!(found.remove("member").is_some() && pinned.remove("member").is_some());
        }
        assert_eq!(found, pinned, "{name}");
        assert_eq!(listing(dir.path()), expected, "{name}");
    }
}

fn files(dir: &Path) -> BTreeMap<String, Vec<u8>> {
    let mut files = BTreeMap::new();
    for path in files_in(dir) {
        let name = path.file_name().unwrap().to_str().unwrap();
        files.insert(name.to_owned(), fs::read(&path).unwrap());
    }
    files.remove("reserve.tmp"); // It only holds back space for a full disk.
    files
}

/// The highest format version in the headers of these files.
fn newest_version(files: &BTreeMap<String, Vec<u8>>) -> u32 {
    let fields = files.values().filter_map(|f| f.get(VERSION_IN_HEADER));
    let versions = fields.map(|bytes| u32::from_le_bytes(bytes.try_into().unwrap()));
    versions.max().unwrap_or(1)
}

fn write_golden() {
    for (version, name) in DIRECTORIES {
        let to = version_dir(version);
        let golden = to.join(name);
        if golden.exists() {
            continue;
        }
        let dir = tempfile::tempdir().unwrap();
        write(name, dir.path());
        fs::create_dir_all(&golden).unwrap();
        for (name, bytes) in files(dir.path()) {
            fs::write(golden.join(name), bytes).unwrap();
        }
        let listing = listing(copy(&golden).path());
        fs::write(to.join(format!("{name}.txt")), listing).unwrap();
    }
}

/// Sets the version in one header sector to `VERSION + 1`, and recomputes its checksum.
fn raise_version(file: &Path, sector: usize) {
    let mut bytes = fs::read(file).unwrap();
    let sector = &mut bytes[sector * SECTOR..][..SECTOR];
    sector[VERSION_IN_HEADER].copy_from_slice(&(VERSION + 1).to_le_bytes());
    seal(sector);
    fs::write(file, bytes).unwrap();
}

#[test]
fn a_newer_version_is_refused_by_name_and_left_alone() {
    let gap = version_dir(1).join("snapshot-gap");
    let hinted = version_dir(1).join("commit-hint");
    let newest = segments(&gap).pop().unwrap();
    let newest = newest.file_name().unwrap().to_str().unwrap();
    for (golden, name, sector) in [
        (&gap, "hardstate", 0),
        (&gap, "hardstate", 1),
        (&gap, "snapshot", 0),
        (&gap, newest, 0),
        (&hinted, "commit", 0),
    ] {
        let copy = copy(golden);
        let file = copy.path().join(name);
        raise_version(&file, sector);
        let before = fs::read(&file).unwrap();
        let refused = open(copy.path()).unwrap_err();
        assert!(
            matches!(&refused, Error::Version { path, found, known }
                if *path == file && *found == VERSION + 1 && *known == VERSION),
            "{refused:?}"
        );
        let message = refused.to_string();
        for part in [name, &format!("version {}", VERSION + 1), "newer build"] {
            assert!(message.contains(part), "{message}");
        }
        assert_eq!(fs::read(&file).unwrap(), before);
        // The inspector reports the version too, and proposes no repair.
        let inspector = Inspector::open(Arc::new(OsReadOnly), copy.path()).unwrap();
        let problems = inspector.verify().unwrap().problems;
        assert!(
            problems[0].what.to_string().contains("version"),
            "{problems:?}"
        );
        assert!(!inspector.propose().unwrap().is_possible());
    }
}
