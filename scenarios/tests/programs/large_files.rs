//! The writes to a large file are skipped only while the check ignores that file.

use afterimage_prerequisites::require;

use super::Shell;
use super::reports::assert_has;
use super::restarts::{OBSERVE, shell, test};
use crate::machine::recorder;

const SKIPPED: &str = "not cut between the writes to t";

/// Replaces `log` by so many pieces of 64 KiB.
fn replacing(show: &str, pieces: u32, sync: &str) -> Shell {
    let fill = format!("dd if=/dev/urandom of=t bs=64k count={pieces} status=none");
    let program = format!("{fill}; chmod 640 t; {sync} t; mv t log; sync .; echo saved");
    shell(show, &program)
}

#[test]
fn the_cost_of_a_replacement_does_not_grow_with_its_size() {
    require!(recorder());
    for options in ["--old-or-new", OBSERVE] {
        let [small, large] = [3, 30].map(|pieces| {
            let program = replacing("cksum log", pieces, "sync");
            let (text, report) = test(&program, &format!("{options} --max-unsynced 1M"), 0);
            assert_has(&text, &[SKIPPED]);
            report["states"].as_u64().unwrap()
        });
        assert_eq!(small, large, "{options}");
    }
    let (text, _) = test(&replacing("cksum log", 1, "sync"), "--old-or-new", 0);
    assert_has(&text, &["!not cut"]);
}

#[test]
fn skipped_writes_are_still_lost_later() {
    require!(recorder());
    for options in ["--old-or-new", OBSERVE] {
        let options = format!("{options} --profile posix-worst");
        let (text, report) = test(&replacing("cksum log", 2, ":"), &options, 1);
        assert_has(&text, &[SKIPPED]);
        assert_eq!(report["causes"][0]["missing"]["sync"], "t");
    }
}

#[test]
fn the_limit_on_unsynced_data_is_a_gap_if_a_searched_crash_meets_it() {
    require!(recorder());
    let program = replacing("cksum log", 3, "echo filled; sync");
    let (text, _) = test(&program, "--old-or-new --max-unsynced 64K", 3);
    assert_has(&text, &[SKIPPED, "--max-unsynced"]);
}

#[test]
fn old_or_new_skips_no_write_to_an_old_file_or_to_its_only_copy() {
    require!(recorder());
    let fill = |file: &str| format!("dd if=/dev/urandom of={file} bs=64k count=2 status=none");
    for (program, options) in [
        (format!("{}; sync log", fill("log")), ""),
        (format!("rm log; {}; sync log .", fill("log")), ""),
        (
            format!(
                "cp log t; sync t .; rm log; {}; sync t; mv t log",
                fill("t")
            ),
            "--allow-backups",
        ),
    ] {
        let (text, _) = test(&shell(":", &program), &format!("--old-or-new {options}"), 1);
        assert_has(&text, &["!not cut"]);
    }
}

#[test]
fn a_reader_that_looks_at_the_unfinished_file_gets_all_its_states() {
    require!(recorder());
    let options = format!("{OBSERVE} --no-later-saves");
    for show in [
        "if [ -s t ]; then mv t log; fi; cksum log",
        "if [ -s t ] && [ $(stat -c %s t) -lt 131072 ]; then echo bad; fi; cksum log",
    ] {
        let (text, _) = test(&replacing(show, 2, "sync"), &options, 1);
        assert_has(&text, &["!not cut"]);
    }
    // Only a power cut loses the marker, and only the size after the second of three writes then does harm.
    let is_harmless = "[ $(cat t | wc -c) != 131072 ]";
    let show =
        &format!("if [ -s t ] && [ ! -s marker ]; then {is_harmless} || echo bad; fi; cksum log");
    let program = replacing(show, 3, "sync");
    let script = program
        .read("program")
        .replace("dd if", "echo 1 > marker; dd if");
    program.script("program", &script);
    let (text, _) = test(&program, &options, 1);
    assert_has(&text, &["+bad", "!not cut"]);
    let shard = format!("{options} --shard 0/2");
    assert_has(
        &test(&replacing("cksum log", 2, "sync"), &shard, 0).0,
        &["!not cut"],
    );
}

#[test]
fn an_empty_draft_and_a_filled_one_share_their_run_without_a_leftover() {
    require!(recorder());
    let log = tempfile::NamedTempFile::new().unwrap();
    let path = log.path().display();
    let save = "echo new > t; sync t; mv t log; sync .";
    let program = shell(":", &format!("echo $(ls) >> {path}; {save}"));
    test(&program, &format!("--old-or-new --allow-write {path}"), 0);
    let runs = std::fs::read_to_string(log.path()).unwrap();
    // The first is the recorded run.
    assert_eq!(
        Vec::from_iter(runs.lines()),
        ["log", "log t", "log", "log t"]
    );
}

#[test]
fn a_run_beside_a_leftover_is_compared_beyond_the_first_megabyte() {
    require!(recorder());
    let save = "{ head -c 1100000 /dev/zero; echo $end; } > t; sync t; mv t log; sync .";
    let program = shell(":", &format!("end=a; [ ! -e t ] || end=b; {save}"));
    let (text, _) = test(&program, "--old-or-new", 3);
    assert_has(&text, &["saves other bytes in log"]);
}
