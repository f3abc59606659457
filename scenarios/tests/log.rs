//! Runs `afterimage log dump|verify|repair` as a user would, on real directories. `shell.json` and
//! `shell.text` take a command line and its expected exit status. In `log dump log`, the second
//! `log` is the directory.
#![allow(clippy::disallowed_methods, reason = "a test's own files are real")]

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use afterimage_engine::fs::{Fs, OsFs};
use afterimage_engine::store::{Batch, Options, Store};
use afterimage_engine::threads::SystemEnv;
use afterimage_engine::{Entry, HardState, Host, Index, NodeId, Step, Term};
use serde_json::Value;

use crate::shell::{Shell, check_error};

const ENTRIES: u64 = 40;

impl Shell {
    /// A shell whose directory `log` holds a closed store: `ENTRIES` entries in several segments.
    fn with_log() -> Self {
        let shell = Shell::new();
        let host = Host {
            fs: Arc::new(OsFs),
            env: Arc::new(SystemEnv::unobserved().expect("entropy")),
        };
        let options = Options {
            segment_bytes: 2000,
            reserve_bytes: 0,
            ..Options::default()
        };
        let (store, _) = Store::open(host, &shell.path("log"), options)
            .run()
            .expect("opens");
        let mut writer = store.writer();
        for index in 1..=ENTRIES {
            let term = Term(1 + index / 20);
            let entry = Entry::command(Index(index), term, vec![index as u8; 100]);
            let hard_state = Some(HardState {
                term,
                vote: Some(NodeId(2)),
            });
            let entries = vec![entry];
            store
                .submit(Batch {
                    hard_state,
                    entries,
                })
                .expect("it fits");
            while writer.step().expect("the disk is well") == Step::Ran {}
        }
        shell
    }

    fn with_member() -> Self {
        let shell = Shell::new();
        let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("../engine/tests/golden/v3/member");
        fs::create_dir(shell.path("log")).unwrap();
        for file in afterimage_testing::files_in(&golden) {
            fs::copy(&file, shell.path("log").join(file.file_name().unwrap())).unwrap();
        }
        shell
    }

    /// What `verify` prints for a damaged log. `dump` and `repair` must say the same.
    fn problems(&self) -> String {
        let text = self.text("log verify log", 1);
        assert!(self.text("log dump log", 0).ends_with(&text));
        let repair = self.text("log repair log", 1);
        assert!(
            repair.starts_with(&text) && !repair.contains("nothing to repair"),
            "{repair}"
        );
        let report = self.json("log verify log", 1);
        assert!(report["problems"][0].is_object());
        assert_eq!(
            self.json("log dump log", 0)["verify"]["problems"],
            report["problems"]
        );
        text
    }

    /// The contents of the files in `dir` by name, except the lock file.
    fn files(&self, dir: &str) -> BTreeMap<String, Vec<u8>> {
        fs::read_dir(self.path(dir))
            .expect("a directory")
            .map(|entry| entry.expect("a name").path())
            .filter(|path| !path.ends_with("LOCK"))
            .map(|path| {
                let name = path.file_name().expect("a name").to_string_lossy();
                (name.into_owned(), fs::read(&path).expect("readable"))
            })
            .collect()
    }

    /// The file name of the log's `nth` segment, counted from 0.
    fn segment(&self, nth: usize) -> String {
        let names = self.files("log").into_keys();
        names
            .filter(|name| name.ends_with(".seg"))
            .nth(nth)
            .expect("a segment")
    }

    fn flip_bit(&self, name: &str, offset: usize) {
        let path = self.path("log").join(name);
        let mut bytes = fs::read(&path).expect("readable");
        bytes[offset] ^= 0x10;
        fs::write(&path, bytes).expect("written");
    }
}

#[test]
fn a_dump_has_everything_in_text_and_in_one_document() {
    let shell = Shell::with_log();
    let before = shell.files("log");
    let dump = shell.json("log dump log", 0);
    let slots = dump["hard_state"].as_array().expect("slots");
    assert_eq!(slots.len(), 2);
    let current_slot = slots.iter().find(|slot| slot["counts"] == true);
    assert_eq!(current_slot.expect("one of them")["vote"], 2);
    assert_eq!(dump["snapshot"], Value::Null);
    let segments = dump["segments"].as_array().expect("segments");
    assert!(segments.len() > 2, "{dump}");
    let records = segments
        .iter()
        .flat_map(|s| s["records"].as_array().expect("records"));
    let indexes: Vec<_> = records
        .filter(|record| record["what"] == "record")
        .map(|record| record["index"].as_u64().expect("a number"))
        .collect();
    assert_eq!(indexes, (1..=ENTRIES).collect::<Vec<_>>());
    assert_eq!(segments[0]["base"], 1);
    assert_eq!(segments[0]["until"], segments[1]["base"]);

    let text = shell.text("log dump log", 0);
    assert!(text.contains(&shell.segment(1)), "{text}");
    assert!(text.lines().count() > ENTRIES as usize, "{text}");
    assert_eq!(shell.files("log"), before);
}

#[test]
fn damage_is_reported_and_repaired_after_a_backup() {
    let shell = Shell::with_log();
    let clean = shell.json("log verify log", 0);
    assert_eq!(clean["clean"], true);
    assert_eq!(clean["last_index"], ENTRIES);
    assert_eq!(clean["records"], ENTRIES);

    // Damage the data of a segment's second record. The header has 512 bytes, a record 144.
    let name = shell.segment(1);
    shell.flip_bit(&name, 512 + 144 + 60);
    let before = shell.files("log");
    let report = shell.json("log verify log", 1);
    let problem = &report["problems"][0];
    let file = problem["file"].as_str().expect("a path");
    assert!(file.ends_with(&name), "{problem}");
    assert_eq!(problem["offset"], 512 + 144);
    assert_eq!(problem["effect"], "lurks"); // the store opens, and fails when it reads the record
    assert!(problem["remedy"].as_str().unwrap().contains("backup"));

    let proposal = shell.json("log repair log", 1);
    let first_lost = proposal["loss"]["from"].as_u64().expect("a loss");
    assert_eq!(proposal["done"], false);
    assert_eq!(proposal["loss"]["to"], ENTRIES);
    assert_eq!(proposal["actions"][0]["before"], first_lost);
    assert_eq!(
        shell.files("log"),
        before,
        "it changed something without --yes"
    );
    let text = shell.text("log repair log", 1);
    for part in ["may have been acknowledged", "nothing was changed", "--yes"] {
        assert!(text.contains(part), "{text}");
    }

    let done = shell.json("log repair log --yes", 0);
    assert_eq!(done["done"], true);
    assert_eq!(done["after"]["clean"], true);
    assert_eq!(done["after"]["last_index"], first_lost - 1);
    assert_eq!(shell.files("log.before-repair"), before);
    let backup = done["backup"].as_str().expect("a path");
    assert!(backup.ends_with("log.before-repair"), "{backup}");
    assert_eq!(
        shell.json("log verify log", 0)["last_index"],
        first_lost - 1
    );
    // A second repair has nothing to do. After new damage, it refuses to overwrite the backup.
    assert_eq!(
        shell.json("log repair log --yes", 0)["actions"],
        Value::Array(Vec::new())
    );

    shell.flip_bit(&shell.segment(0), 600);
    let before = shell.files("log");
    check_error(
        &shell.run("log repair log --yes --json x"),
        "log.before-repair",
    );
    assert_eq!(shell.files("log"), before, "there was no backup of this");
}

#[test]
fn an_impossible_repair_changes_nothing() {
    let shell = Shell::with_log();
    // Damage both slots (copies) of the term and vote.
    shell.flip_bit("hardstate", 3);
    shell.flip_bit("hardstate", 600);
    let before = shell.files("log");
    let report = shell.json("log verify log", 1);
    assert_eq!(report["opens"], false);
    let report = shell.json("log repair log --yes", 1);
    assert_eq!(report["possible"], false);
    assert_eq!(report["done"], false);
    assert_eq!(shell.files("log"), before);
    assert!(!shell.path("log.before-repair").exists());
}

#[test]
fn a_locked_empty_or_missing_directory_is_status_2() {
    let shell = Shell::with_log();
    let me = format!("process {}", std::process::id());
    let lock = OsFs
        .lock(&shell.path("log").join("LOCK"))
        .expect("it is free");
    for line in [
        "log dump log",
        "log verify log",
        "log repair log",
        "log repair log --yes",
    ] {
        shell.refuses(line, &me);
    }
    drop(lock);
    fs::create_dir(shell.path("empty")).expect("created");
    for line in [
        "log dump empty",
        "log verify empty",
        "log repair empty --yes",
    ] {
        shell.refuses(line, "not a log directory");
    }
    shell.refuses("log verify nowhere", "nowhere");
    shell.refuses("log verify", "DIR");
    assert!(is_empty(&shell.path("empty")), "not even a lock file");
}

fn is_empty(dir: &Path) -> bool {
    fs::read_dir(dir).expect("a directory").next().is_none()
}

#[test]
fn a_member_is_left_in_doubt_unless_its_loss_is_accepted() {
    let shell = Shell::new();
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("../engine/tests/golden/v3/member");
    fs::create_dir(shell.path("log")).expect("a directory");
    for file in fs::read_dir(golden).expect("a directory") {
        let file = file.expect("a file");
        let mut bytes = fs::read(file.path()).expect("a file");
        if let Some(at) = bytes.windows(8).position(|it| it == b"the last") {
            bytes[at] ^= 1;
        }
        fs::write(shell.path("log").join(file.file_name()), bytes).expect("a file");
    }
    assert!(
        shell
            .text("log verify log", 1)
            .contains("Restore no backup")
    );
    assert!(
        shell
            .text("log repair log --yes", 0)
            .contains("start the member instead")
    );
    let doubt = "member    2 of a cluster, which may have lost entries";
    assert!(shell.text("log verify log", 1).contains(doubt));

    fs::remove_dir_all(shell.path("log.before-repair")).expect("a backup");
    assert!(
        shell
            .text("log repair log --accept-loss", 1)
            .contains("nothing was changed")
    );
    shell.text("log repair log --accept-loss --yes", 0);
    assert!(!shell.text("log verify log", 0).contains(doubt));
}

#[test]
fn a_member_that_has_stopped_for_a_fork_is_not_clean() {
    const IS_DIVERGED_AT: usize = 248;
    let shell = Shell::with_member();
    fs::create_dir(shell.path("log/outvoted-1")).unwrap();
    assert!(
        shell
            .text("log verify log", 0)
            .contains("outvoted-1: a server's copy")
    );
    let mut bytes = fs::read(shell.path("log/member")).unwrap();
    for sector in bytes.chunks_mut(512).take(2) {
        sector[IS_DIVERGED_AT] = 1;
        afterimage_testing::seal(sector);
    }
    fs::write(shell.path("log/member"), bytes).unwrap();
    assert!(
        shell
            .text("log verify log", 1)
            .contains("its history has forked")
    );
}

#[test]
fn a_missing_segment_is_blamed_on_no_other() {
    let shell = Shell::with_log();
    fs::remove_file(shell.path("log").join(shell.segment(1))).unwrap();
    let text = shell.problems();
    assert!(
        text.contains("1 problem") && text.contains("are missing") && !text.contains(".seg"),
        "{text}"
    );
    shell.text("log repair log --yes", 0);
}

#[test]
fn a_foreign_hard_state_does_not_cost_the_log() {
    let (shell, other) = (Shell::with_log(), Shell::with_log());
    fs::copy(other.path("log/hardstate"), shell.path("log/hardstate")).unwrap();
    let (text, before) = (shell.problems(), shell.files("log"));
    assert!(!text.contains(".seg"), "{text}");
    shell.text("log repair log --yes", 1);
    assert_eq!(shell.files("log"), before);
}

#[test]
fn a_member_that_lacks_files_is_not_clean() {
    for (lost, expected) in [
        (&["log-"][..], "the end of the log is missing"),
        (&["member"], "member: the file is missing"),
        (&["log-", "hardstate", "snapshot"], "are all missing"),
    ] {
        let shell = Shell::with_member();
        for name in shell.files("log").keys() {
            if lost.iter().any(|it| name.starts_with(it)) {
                fs::remove_file(shell.path("log").join(name)).unwrap();
            }
        }
        let text = shell.problems();
        assert!(
            text.contains(expected) && text.contains(", and may have"),
            "{text}"
        );
    }
}
