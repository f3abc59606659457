//! A written check also judges the run after a kill. Each wrong program has a correct twin.

use std::os::unix::fs::PermissionsExt;

use afterimage_prerequisites::require;
use serde_json::json;

use super::Shell;
use super::reports::assert_has;
use super::restarts::{REPLACE, shell, test};
use crate::machine::recorder;

const CHECK: &str = "--check ./check";
const READS_AHEAD: &str = "only with the line of that save";
/// The old record is there, and a new one for each line.
pub const COUNTS: &str = "grep -q old $1/log && [ $(grep -c new $1/log) -ge $(wc -l < $2) ]";

fn checked(check: &str, program: &str) -> Shell {
    let shell = shell(":", program);
    shell.script("check", &format!("#!/bin/sh\n{check}\n"));
    shell
}

#[test]
fn a_recovery_beside_a_leftover_is_crashed() {
    require!(recorder());
    let wiping = |is_old: &str| {
        let wipe = format!("wipe() {{ if {is_old}; then : > old; sync old; fi; rm old; }}");
        let save = "ln log old; { echo \"$data\"; echo new; } > t; sync t; mv t log; sync .";
        let start = "data=$(cat log); [ ! -e old ] || wipe";
        checked(
            COUNTS,
            &format!("{wipe}; {start}; {save}; wipe; echo saved"),
        )
    };
    let (text, report) = test(&wiping("true"), CHECK, 1);
    assert_eq!(report["causes"], json!([]), "{text}");
    assert_has(&text, &["in the run after a crash, "]);
    test(&wiping("true"), &format!("{CHECK} --no-later-saves"), 0);
    let (_, report) = test(&wiping("! [ old -ef log ]"), CHECK, 0);
    let starts = report["later_saves"]["starts"].to_string();
    assert_has(&starts, &["a kill that leaves old", "leaves . unsynced"]);
}

#[test]
fn what_a_killed_run_has_not_synced_is_still_unsynced() {
    require!(recorder());
    let once = |if_found: &str| {
        let found = format!("if grep -q new log; then {if_found}; echo saved; exit; fi");
        checked(COUNTS, &format!("{found}; {REPLACE}; echo saved"))
    };
    assert_has(
        &test(&once(":"), CHECK, 1).0,
        &["in the run after a crash, "],
    );
    test(&once(":"), &format!("{CHECK} --integrity"), 0);
    test(&once("sync ."), CHECK, 0);
}

#[test]
fn the_check_gets_a_line_that_begins_with_a_new_key() {
    require!(recorder());
    let check = "for key in $(cat $2); do [ \"$(cat $1/$key)\" = $key ] || exit; done";
    for key in ["id$$", "$(echo $$ | tr 0-9 a-j)$(date +%N | tr 0-9 a-j)"] {
        let saving = |into: &str| {
            let save = format!("echo $key {into} t; sync t; mv t $key; sync .");
            checked(check, &format!("key={key}; {save}; echo $key"))
        };
        test(&saving(">>"), CHECK, 1);
        test(&saving(">"), CHECK, 0);
    }
    // Only the second line of one save shows the leftover's harm.
    let keys = "a=$(date +%N | tr 0-9 a-j); b=z$a";
    let save = "echo $a > $a; echo $b >> t; sync $a t; mv t $b; sync .; echo $a; echo $b";
    test(&checked(check, &format!("{keys}; {save}")), CHECK, 1);
}

#[test]
fn a_line_that_may_begin_with_a_new_key_is_not_withheld_in_silence() {
    require!(recorder());
    let check = "for key in $(sed -n 's/ saved//p' $2); do grep -qx $key $1/$key || exit; done";
    let after_a_kill = |sync: &str| {
        let start = format!("s=sync; [ ! -e running ] || s={sync}; : > running; sync .");
        let key = "key=$(date +%N | tr 0-9 a-j)";
        let save = "echo $key > $key; $s $key .; echo $key saved";
        checked(
            check,
            &format!(
                "{start}; for i in 1 2; do {key}; {save}; done; rm running; sync .; echo done"
            ),
        )
    };
    assert_has(
        &test(&after_a_kill(":"), CHECK, 3).0,
        &["is an acknowledgement"],
    );
    test(&after_a_kill(":"), &format!("{CHECK} --ack saved"), 1);
    test(&after_a_kill("sync"), CHECK, 0);
}

#[test]
fn a_loss_after_any_kill_is_no_pass() {
    require!(recorder());
    let check = "for key in $(cat $2); do grep -qx $key $1/$key || exit; done";
    let recovering = |wipe: &str, end: &str| {
        let save = "key=id$(date +%N); echo $key > $key; sync $key .; echo $key";
        let start = format!("[ -e clean ] || {{ {wipe}; sync .; }}");
        checked(
            check,
            &format!("{start}; {save}; echo 1 > index; sync index; {end}"),
        )
    };
    let (mark, save) = (
        ": > clean; sync .",
        "echo $key-2 > $key-2; sync $key-2 .; echo $key-2",
    );
    let (text, _) = test(&recovering("rm -f id*", mark), CHECK, 1);
    assert_has(&text, &["in the run after a crash, "]);
    // No kill has the lines of the clean exit and other files, so nothing proves a loss.
    let (text, _) = test(
        &recovering("rm -f id*", &format!("{mark}; {save}")),
        CHECK,
        3,
    );
    assert_has(&text, &["but not one after a clean exit"]);
    test(&recovering(":", mark), CHECK, 0);
}

#[test]
fn a_check_that_knows_only_one_run_raises_no_alarm() {
    require!(recorder());
    // After a kill between a save and its line, the next run makes it two saves without a line.
    let at_most_one = "[ $(grep -c new $1/log) -le $(($(wc -l < $2) + 1)) ]";
    let program = format!("{REPLACE}; echo saved");
    let strict = checked(&format!("{COUNTS} && {at_most_one}"), &program);
    assert_has(&test(&strict, CHECK, 0).0, &[READS_AHEAD]);
    let (text, _) = test(&checked(COUNTS, &program), CHECK, 0);
    assert!(!text.contains(READS_AHEAD), "{text}");
    let one_line = checked(
        &format!("{COUNTS} && [ $(wc -l < $2) -le 1 ] && ! grep -zq 'new.new' $1/log"),
        &program,
    );
    assert_has(&test(&one_line, CHECK, 3).0, &["knows only one run"]);
    test(&one_line, &format!("{CHECK} --no-later-saves"), 0);
    // The leftover commits the save. Without the comparison, a recovery can repeat it.
    let intending = |is_due: &str| {
        let redo = format!("if {is_due}; then echo new >> log; fi; sync log; rm pending; sync .");
        let intent = format!("if [ -s pending ]; then {redo}; fi");
        let announce = "wc -l < log > pending; sync pending .";
        let program = format!("{intent}; {announce}; {intent}; echo saved");
        checked(&format!("{COUNTS} && {at_most_one}"), &program)
    };
    let on_btrfs = format!("{CHECK} --profile btrfs");
    test(
        &intending("[ $(wc -l < log) = $(cat pending) ]"),
        &on_btrfs,
        0,
    );
    test(&intending("true"), &on_btrfs, 3);
    let tidies = format!("if [ -e t ]; then rm t; echo tidied; fi; {program}");
    // That line may acknowledge a deletion.
    test(&checked(COUNTS, &tidies), CHECK, 3);
    test(
        &checked(COUNTS, &tidies),
        &format!("{CHECK} --ack saved"),
        0,
    );
    let of_keys = "for key in $(cat $2); do grep -qx $key $1/$key || exit; done";
    let save = "key=$(date +%N | tr 0-9 a-j); echo $key > t; sync t; mv t $key; sync .; echo $key";
    let announces = format!("[ ! -e t ] || echo recovering; {save}");
    test(&checked(of_keys, &announces), CHECK, 0);
}

#[test]
fn the_run_after_the_clean_exit_is_crashed() {
    require!(recorder());
    let check = "for key in $(cat $2); do grep -qx $key $1/log || exit; done";
    // Each kill that leaves something of its own lies in the first save.
    let opening = |again: &str, key: &str| {
        let start = format!("into=log; from=log; if grep -q id log; then {again}; fi");
        let save =
            "{ cat $from; echo $key; } > t; sync t; mv t $into; sync .; echo $key; from=$into";
        let shell = checked(
            check,
            &format!("{start}; for i in 1 2; do key={key}; {save}; done"),
        );
        shell.script("show", "#!/bin/sh\ncat log\n");
        shell
    };
    let new_key = "id$(date +%N)";
    let in_place = "data=$(cat log); echo \"$data\" > log; sync log";
    let wipe = "echo old > t; sync t; mv t log; sync .";
    let forgets = "from=/dev/null";
    let elsewhere = "into=other; : > other; sync .";
    for (again, key) in [
        (in_place, new_key),
        (elsewhere, new_key),
        (wipe, new_key),
        (wipe, "id$i"),
        (forgets, "id$i"),
        (&format!("{wipe}; exit 7"), new_key),
    ] {
        let (text, _) = test(&opening(again, key), CHECK, 3);
        assert_has(&text, &["a restart can lose data"]);
    }
    test(&opening(in_place, new_key), "--observe ./show", 1);
    test(&opening(":", new_key), "--observe ./show", 0);
    test(&opening(":", new_key), CHECK, 0);
    let (text, _) = test(&opening(forgets, new_key), "--observe ./show", 3);
    assert_has(&text, &["the saves of the first run add up"]);
    // Only the run after a kill loses data, and its refusal is no excuse.
    let refuses = format!("[ ! -e busy ] || {{ {wipe}; }}; echo refused >&2; exit 7");
    let shell = opening(&refuses, "id$i");
    shell.run_expecting("echo 'echo > busy; sync .; rm busy; sync .' >> program", 0);
    test(&shell, &format!("{CHECK} --known refused"), 3);
}

#[test]
fn a_workload_may_start_over_if_each_save_replaces_the_last() {
    require!(recorder());
    let check = "[ ! -s $2 ] || [ \"$(cat $1/log)\" -ge $(wc -l < $2) ]";
    let counting = |again: &str| {
        let start = format!("s=sync; if ! grep -q old log; then {again}; fi");
        let save = "echo $i > t; $s t; mv t log; sync .; echo $i";
        checked(check, &format!("{start}; for i in 1 2 3; do {save}; done"))
    };
    assert_has(&test(&counting(":"), CHECK, 0).0, &["starts over"]);
    test(&counting(":"), "--observe 'cat log'", 0);
    test(&counting("s=:"), CHECK, 1);
    test(&counting("rm log; sync ."), CHECK, 3);
    test(&counting("cp log t; cat t > log; sync log"), CHECK, 3);
}

#[test]
fn a_count_does_not_hide_that_a_store_forgets_its_records() {
    require!(recorder());
    let adding = |load: &str, key: &str, saves: &str| {
        let save = "echo $all $(echo $all | wc -w) > t; sync t; mv t db; sync .; echo saved";
        let program = format!("{load}; for i in {saves}; do all=\"$all {key}\"; {save}; done");
        checked(
            "[ $(grep -so id $1/db | wc -l) -ge $(wc -l < $2) ]",
            &program,
        )
    };
    let (loads, new_key) = ("all=$(grep -so 'id[0-9]*' db || :)", "id$(date +%N)");
    let observe = "--observe 'grep -sa id db; true'";
    for (key, saves) in [(new_key, "1 2"), ("id$i", "1 2"), (new_key, "1")] {
        test(&adding(":", key, saves), CHECK, 3);
        test(&adding(loads, key, saves), CHECK, 0);
    }
    let drops_the_last = "all=$(grep -so 'id[0-9]*' db | head -n -1)";
    for (load, saves) in [(":", "1 2"), (drops_the_last, "1 2 3"), (":", "1")] {
        let (text, _) = test(&adding(load, new_key, saves), observe, 3);
        assert_has(&text, &["removes more data"]);
    }
    let drops_a_number = "all=$(grep -so '1[0-9]\\{9\\}' db | head -n -1)";
    let shows_a_sum =
        "--observe 'echo sum and size $(cat db 2> /dev/null | cksum); cat db 2> /dev/null; true'";
    test(
        &adding(drops_a_number, "1$(date +%N)", "1 2 3"),
        shows_a_sum,
        3,
    );
    test(&adding(loads, new_key, "1 2"), shows_a_sum, 0);
    // One save can't show that each save replaces the count, and no record.
    let (text, _) = test(&adding(loads, new_key, "1"), observe, 3);
    assert_has(&text, &["as in a second save"]);
    let three_keys = [new_key; 3].join(" ");
    test(&adding(drops_the_last, &three_keys, "1"), observe, 3);
}

#[test]
fn a_deletion_that_has_not_begun_excuses_no_loss() {
    require!(recorder());
    let check = r#"cd $1; while read op key; do case $op in
        put) grep -qxE "(del|release) $key" $2 || [ -e $key.gone ] || grep -qx $key $key;;
        del) [ ! -e $key ];; esac || exit; done < $2"#;
    let deleting = |again: &str, delete: &str| {
        let start = format!("s=sync; ! ls | grep -q id || s={again}");
        let put = "put() { key=id$(date +%N); echo $key > $key; $1 $key .; echo put $key; }";
        checked(
            check,
            &format!("{start}; {put}; put sync; put $s; {delete}"),
        )
    };
    let delete = ": > $key.gone; sync .; rm $key; sync .; echo del $key";
    test(&deleting(":", delete), CHECK, 1);
    test(&deleting(":", "echo release $key"), CHECK, 1);
    test(&deleting("sync", delete), CHECK, 0);
}

#[test]
fn an_announcement_that_was_never_printed_excuses_no_loss() {
    require!(recorder());
    let check = r#"while read op key; do
        [ $op != put ] || grep -q "taking $key" $2 || grep -qx $key $1/log || exit; done < $2"#;
    let save = "save() { echo \"$1\" > t; sync t; mv t log; sync .; }";
    let put = "put() { key=id$(date +%N); save \"$(cat log; echo $key)\"; echo put $key; }";
    let take = ": > mark; echo taking $key; save \"$(grep -v $key log)\"; rm mark";
    let program = format!("{save}; {put}; [ ! -e mark ] || save old; put; {take}; put");
    test(&checked(check, &program), CHECK, 1);
}

#[test]
fn a_new_file_that_the_second_run_overwrites_is_no_pass() {
    require!(recorder());
    let check = "[ ! -s $2 ] || grep -qx data $1/a";
    for (save, statuses) in [
        ("echo data > a; sync a .", [3, 1]),
        ("echo data > t; sync t; mv t a; sync .", [0, 0]),
    ] {
        let shell = checked(check, &format!("{save}; echo saved"));
        test(&shell, CHECK, statuses[0]);
        test(&shell, "--observe 'grep -sx data a; true'", statuses[1]);
    }
}

#[test]
fn a_text_of_ack_may_be_that_of_a_recovery() {
    require!(recorder());
    let check = "grep -q old $1/log && [ $(grep -c new $1/log) -ge $(grep -c saved $2) ]";
    let tidies = format!("if [ -e t ]; then rm t; echo tidied; fi; {REPLACE}; echo saved");
    let shell = checked(check, &tidies);
    test(&shell, &format!("{CHECK} --ack saved --ack tidied"), 0);
    let (text, _) = test(&shell, &format!("{CHECK} --ack saved --ack tidyed"), 3);
    assert_has(&text, &["no line that has the text \"tidyed\""]);
}

#[test]
fn a_sync_that_only_later_runs_omit_is_a_finding() {
    require!(recorder());
    let check = "for key in $(cat $2); do grep -qx $key $1/store/$key || exit; done";
    let later = |sync: &str| {
        let start = format!("s=sync; [ ! -e store ] || s={sync}; mkdir -p store; sync .");
        let save = "key=id$(date +%N); echo $key > store/$key; $s store/$key store; echo $key";
        checked(check, &format!("{start}; {save}"))
    };
    test(&later(":"), CHECK, 1);
    test(&later("sync"), CHECK, 0);
}

#[test]
fn a_next_run_without_a_verdict_is_in_the_report() {
    require!(recorder());
    let once = |again: &str| {
        let program = format!("if grep -q new log; then {again}; fi; {REPLACE}; echo saved");
        checked(COUNTS, &program)
    };
    let (text, _) = test(&once("exit 7"), CHECK, 3);
    assert_has(&text, &["run again on undamaged files"]);
    test(&once("exit 7"), &format!("{CHECK} --no-later-saves"), 0);
    let refuses = "if grep -q new log && ! [ -e clean ]; then echo unclean end >&2; exit 7; fi";
    let marks = checked(
        COUNTS,
        &format!("{refuses}; {REPLACE}; echo saved; : > clean; sync ."),
    );
    assert_has(&test(&marks, CHECK, 3).0, &["but not after a clean exit"]);
    test(&marks, &format!("{CHECK} --known 'unclean end'"), 0);
    let elsewhere = once("echo > $(dirname $0)/t; rm $(dirname $0)/t");
    assert_has(&test(&elsewhere, CHECK, 3).0, &["are read-only"]);
    let hangs = once("exec tail -f /dev/null");
    let (text, _) = test(&hangs, &format!("{CHECK} --check-limit 3s"), 3);
    assert_has(&text, &["the next run does not end in time"]);
}

#[test]
fn the_whole_output_of_a_long_failure_is_in_a_private_file() {
    require!(recorder());
    let program = "echo new >> log; echo saved";
    let long = checked(&format!("{COUNTS} || {{ seq 100; exit 1; }}"), program);
    let (text, report) = test(&long, CHECK, 1);
    let file = report["output_file"].as_str().unwrap();
    assert_has(&text, &["whole output", file]);
    let crash = report["causes"][0]["crash"].as_str().unwrap();
    let lines = String::from_iter((1..=100).map(|line| format!("{line}\n")));
    assert_eq!(long.read(file), format!("==> --crash {crash} <==\n{lines}"));
    let mode = long
        .path()
        .join(file)
        .metadata()
        .unwrap()
        .permissions()
        .mode();
    assert_eq!(mode & 0o077, 0);
    let short = checked(&format!("{COUNTS} || {{ echo lost; exit 1; }}"), program);
    assert_eq!(test(&short, CHECK, 1).1["output_file"], json!(null));
}
