//! Which lines are acknowledgements. Where they may stand for data that comes later, the test is blind.

use afterimage_prerequisites::require;

use super::reports::assert_has;
use super::restarts::{OBSERVE, REPLACE, shell, test};
use super::{Shell, recorders};
use crate::machine::recorder;

const ONLY_FIRST_RUN: &str = "--observe ./show --no-later-saves";

/// Prints these words, and saves before each that has a `+`. A `_` is a space.
fn printing(words: &str) -> Shell {
    let lines = words.split(' ').map(|word| match word.strip_prefix('+') {
        Some(word) => format!("{REPLACE}; echo {}", word.replace('_', " ")),
        None => format!("echo {}", word.replace('_', " ")),
    });
    shell("cat log", &Vec::from_iter(lines).join("\n"))
}

#[test]
fn data_that_may_belong_to_earlier_lines_is_a_blind_gap() {
    require!(recorder());
    for (words, unclear) in [
        ("saved saved +done", "done"),
        ("saved +done", "done"),
        ("INFO_saved INFO_saved +INFO_done", "INFO done"),
        ("+saved +saved +db_flushed db_closed", "db flushed"),
        ("+saved +saved +closed", "closed"),
        ("+saved +closed bye", "closed"),
        ("+INFO_saved +INFO_closed", "INFO closed"),
        ("saved +flushed saved +flushed", "flushed"),
    ] {
        let program = printing(words);
        let (text, _) = test(&program, ONLY_FIRST_RUN, 3);
        assert_has(&text, &[&format!("the line \"{unclear}\""), "--ack"]);
        // If those are the acknowledgements, the data is late. If only the other is, it is not.
        test(&program, &format!("{ONLY_FIRST_RUN} --ack saved"), 3);
    }
    let both = format!("{ONLY_FIRST_RUN} --ack saved --ack done");
    test(&printing("saved saved +done"), &both, 3);
    test(&printing("+saved +saved +done"), &both, 0);
    test(
        &printing("working working +saved"),
        &format!("{ONLY_FIRST_RUN} --ack saved"),
        0,
    );
}

#[test]
fn lines_that_leave_no_doubt_need_no_option() {
    require!(recorder());
    for words in [
        "+saved done",
        "hello +saved +saved done",
        "+put +deleted +put",
        "+commit changed +commit changed",
        "+4fa1 +b77c",
        "0 +1 +2",
        "+saved saved +saved",
    ] {
        test(&printing(words), ONLY_FIRST_RUN, 0);
    }
}

#[test]
fn a_line_may_name_its_data() {
    require!(recorder());
    let save =
        |data: &str, line: &str| format!("{}; echo {line}", REPLACE.replace("echo new", data));
    for (data, line, status) in [
        ("echo user bob", "bob", 0),
        ("echo user bob; echo age of alice", "bob", 3),
        ("echo age of alice", "closed after alice", 3),
    ] {
        let program = format!("{}; {}", save("echo user alice", "alice"), save(data, line));
        test(&shell("cat log", &program), ONLY_FIRST_RUN, status);
    }
}

#[test]
fn data_must_not_arrive_in_a_batch_or_after_the_line_that_names_it() {
    require!(recorder());
    // Each step is the records that are saved, and the line that follows.
    let steps = |steps: &[(&str, &str)]| {
        let steps = steps.iter().map(|(records, line)| {
            let save = REPLACE.replace("echo new", &format!("printf '%s\\n' {records}"));
            let save = if records.is_empty() { ":" } else { &save };
            format!("{save}; echo {line}")
        });
        shell("cat log", &Vec::from_iter(steps).join("\n"))
    };
    let idle = ("", "saved");
    let (alice, dave) = (("alice", "saved alice"), ("dave", "saved dave"));
    let bob_is_late = [alice, ("", "saved bob"), ("bob eve", "saved eve"), dave];
    for late in [
        &[idle, ("a b", "saved")][..],
        &[idle, ("a b", "saved"), idle, ("c d", "saved")],
        &[("a", "put"), idle, ("b", "saved"), ("c", "put")],
        &bob_is_late,
    ] {
        let (text, _) = test(&steps(late), ONLY_FIRST_RUN, 3);
        assert_has(&text, &["(blind): durability"]);
    }
    for in_time in [
        &[("a b", "saved"), idle, ("c d", "saved")][..],
        &[alice, ("bob", "saved bob")],
        &[alice, ("", "saved nothing"), dave],
        &[
            ("a", "put a"),
            ("", "put a"),
            ("b", "put b"),
            ("c", "got c"),
        ],
    ] {
        test(&steps(in_time), ONLY_FIRST_RUN, 0);
    }
}

#[test]
fn data_that_vanishes_and_comes_back_is_a_finding_unless_a_line_deletes_it() {
    require!(recorder());
    let program = |line: &str| {
        let hide = format!("data=$(cat log); : > t; mv t log; sync log .; echo {line}");
        let save = "{ echo \"$data\"; echo new; } > t; sync t; mv t log; sync .; echo saved";
        shell("cat log", &format!("for i in 1 2; do {hide}; {save}; done"))
    };
    let (text, _) = test(&program("compacting"), ONLY_FIRST_RUN, 3);
    assert_has(&text, &["gone at the line \"compacting\"", "--ack"]);
    let saved = format!("{ONLY_FIRST_RUN} --ack saved");
    test(&program("compacting"), &saved, 1);
    test(&program("cleared"), &format!("{saved} --ack cleared"), 0);
}

#[test]
fn other_lines_promise_nothing_in_any_run() {
    require!(recorder());
    let program = format!(
        "{}; echo saved",
        REPLACE.replace("sync .", "echo renamed; sync .")
    );
    let shell = shell("cat log", &program);
    test(&shell, ONLY_FIRST_RUN, 1);
    for recorder in recorders() {
        let (_, report) = test(
            &shell,
            &format!("{OBSERVE} --ack saved --recorder {recorder}"),
            0,
        );
        assert_eq!(report["coverage"]["acknowledgements"], 1);
        assert_ne!(report["later_saves"]["tried"], 0);
    }
    shell.run_expecting(
        "afterimage record --ack saved --copy log -o r.rec -- ./program",
        0,
    );
    let explore = format!("afterimage explore r.rec --level 1 {OBSERVE} --require-complete");
    shell.run_expecting(&format!("{explore} --faults eio"), 0);
}

#[test]
fn a_text_that_no_line_has_is_a_blind_gap() {
    require!(recorder());
    let (text, _) = test(
        &printing("+saved"),
        &format!("{ONLY_FIRST_RUN} --ack saved --ack svaed"),
        3,
    );
    assert_has(&text, &["no line that has the text \"svaed\""]);
}
