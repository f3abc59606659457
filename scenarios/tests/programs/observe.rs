//! `--observe`: what it finds, what it accepts, and the observers that would pass anything.

use afterimage_prerequisites::{program, require};
use afterimage_recorder::{Test, TestOutcome};
use serde_json::Value;

use super::Shell;
use crate::machine::recorder;

/// A quick search.
const QUICK: &str = "--jobs 1 --profile ext4-ordered";
/// Defines `save TEXT`, which replaces the file `f` safely.
const SAVE: &str = "save() { echo $1 > new; sync new; mv new f; sync .; }";

fn observe(shell: &Shell, options: &str, script: &str, status: i32) -> Value {
    shell.script("program", &format!("#!/bin/sh\n{SAVE}\n{script}\n"));
    shell.test(&format!("{QUICK} {options}"), "./program", status)
}

fn texts(causes: &Value, pointer: &str) -> Vec<String> {
    let causes = causes.as_array().expect("a list").iter();
    let texts = causes.filter_map(|cause| cause.pointer(pointer)?.as_str());
    texts.map(str::to_owned).collect()
}

#[test]
fn both_syncs_are_found_by_any_number_of_jobs_and_shards() {
    require!(recorder());
    let shell = Shell::new();
    shell.run_expecting("afterimage record -o a.rec -- ./save : :", 0);
    let explore = "afterimage explore a.rec --observe 'cat settings' --profile ext4-ordered";
    let one = shell.json(&format!("{explore} --jobs 1 --json -"), 1);
    assert_eq!(texts(&one["causes"], "/missing/sync"), ["new", "."]);
    assert_eq!(one["comparison"], "observe");
    assert_eq!(one["restarts"], false);
    let three = shell.json(&format!("{explore} --jobs 3 --json -"), 1);
    assert_eq!(one["causes"], three["causes"]);
    for shard in 0..2 {
        shell.run(&format!("{explore} --shard {shard}/2 --json {shard}.json"));
    }
    let merged = shell.json("afterimage merge 0.json 1.json --json -", 1);
    assert_eq!(merged["comparison"], "observe");
    let syncs = texts(&merged["causes"], "/missing/sync");
    assert!(syncs.contains(&"new".into()) && syncs.contains(&".".into()));
    shell.run(&format!("{explore} --in-between --shard 1/2 --json 1.json"));
    shell.run_expecting("afterimage merge 0.json 1.json", 2);
}

/// The file with `1` in it passes before `2` is printed, and the same file fails afterwards.
#[test]
fn a_verdict_is_not_reused_after_the_next_acknowledgement() {
    require!(recorder());
    let shell = Shell::new();
    let script = "echo 1; echo 2 > new; sync new; mv new f; echo 2";
    let options = "--setup 'echo 1 > f' --observe 'cat f'";
    let report = observe(&shell, options, script, 1);
    let says = "the output differs from that at the last acknowledgement:\n@@ line 1: -expected +found @@\n-2\n+1";
    assert_eq!(texts(&report["causes"], "/says"), [says]);
    observe(&shell, &format!("{options} --integrity"), script, 0);
    let known = observe(&shell, &format!("{options} --known '+[1]'"), script, 0);
    assert_ne!(known["set_aside"], 0);
}

#[test]
fn sqlite_needs_to_sync_its_directory() {
    require!(recorder());
    require!(program("sqlite3"));
    let shell = Shell::new();
    let options =
        "--setup 'sqlite3 db \"create table t(k)\"' --observe 'sqlite3 db .dump' --level 1";
    let script =
        |mode| format!("sqlite3 db 'pragma synchronous={mode}; insert into t values(7)' && echo 7");
    let report = observe(&shell, options, &script("FULL"), 1);
    assert_eq!(texts(&report["causes"], "/missing/sync"), ["."]);
    assert!(texts(&report["causes"], "/says")[0].ends_with("\n-INSERT INTO t VALUES(7);"));
    assert_eq!(
        observe(&shell, options, &script("EXTRA"), 0)["complete"],
        true
    );
}

#[test]
fn several_commits_per_line_need_an_option_that_excuses_no_emptied_file() {
    require!(recorder());
    let shell = Shell::new();
    let strict = "--setup 'echo 0 > f' --observe 'cat f'";
    let lenient = format!("{strict} --in-between");
    let commits = "save 1; save 2; echo 2";
    let report = observe(&shell, strict, commits, 1);
    assert!(report["warnings"].to_string().contains("--in-between"));
    observe(&shell, &lenient, commits, 0);
    // Once the line is printed, the first commit is not enough.
    observe(
        &shell,
        &lenient,
        "save 1; echo 2 > n; sync n; mv n f; echo 2",
        1,
    );
    for rewrite in ["echo 1 > f", "rm f; echo 1 > f", "(echo 1; echo 2) > f"] {
        let rewrite = format!("{rewrite}; sync f .; echo 1");
        let report = observe(&shell, strict, &rewrite, 1);
        assert_eq!(report["warnings"], serde_json::json!([]), "{rewrite}");
        observe(&shell, &lenient, &rewrite, 1);
    }
    // On btrfs a write is atomic, so only the moments in between show these.
    let options = "--setup 'echo old > f' --observe 'cat f' --in-between --profile btrfs";
    for rewrite in [
        ": > f; sync f; echo 1 >> f",
        "echo 1 1<> f; truncate -s 2 f",
    ] {
        shell.test(options, &format!("sh -c '{rewrite}; sync f; echo 1'"), 1);
    }
}

#[test]
fn an_observer_that_would_pass_anything_is_refused() {
    require!(recorder());
    let shell = Shell::new();
    for (observer, why) in [
        ("true", "prints nothing for the program's files and for an"),
        ("cat nothing | sort", "prints nothing"),
        ("cat settings >&2; true", "prints nothing"),
        ("pwd", "prints the same"),
        (
            "cat nothing",
            "fails in the directory as the program left it",
        ),
        ("cat settings; false", "it ends with status 1"),
        ("cat settings; date +%N", "varies between two looks"),
    ] {
        let line = format!("test {QUICK} --observe '{observer}' -- ./save sync sync");
        shell.refuses(&line, 2, why);
    }
}

/// It changes only after the first looks, as the time of day does.
#[test]
fn output_that_varies_slowly_is_no_finding() {
    require!(recorder());
    let shell = Shell::new();
    let late = shell.path().join("late").display().to_string();
    let script = format!("[ -e new ] && echo late > {late}; cat settings {late}; true");
    shell.script("dump", &format!("#!/bin/sh\n{script}\n"));
    let line = format!("test {QUICK} --allow-write . --observe ./dump -- ./save sync sync");
    shell.refuses(&line, 2, "varies between two looks");
}

#[test]
fn a_missing_file_at_the_start_does_not_excuse_a_damaged_one() {
    require!(recorder());
    let shell = Shell::new();
    let dump = "[ -e f ] || { echo no file >&2; exit 1; }; grep . f || { echo empty >&2; exit 1; }";
    // It is found beside the user, although it runs in the directory.
    shell.script("dump", dump);
    let options = "--observe 'sh dump'";
    let report = observe(&shell, options, "echo 1 > f; sync f .; echo 1", 1);
    let says = texts(&report["causes"], "/says");
    assert_eq!(says, ["it ends with status 1: empty"]);
    observe(&shell, options, "save 1; echo 1", 0);
}

#[test]
fn a_pass_says_what_the_observer_could_not_show() {
    require!(recorder());
    let shell = Shell::new();
    let options = "--setup 'echo 0 > f' --observe 'cat f'";
    let constant = observe(&shell, options, "echo 1 > other; echo 1", 3);
    assert!(
        constant["coverage"]["blind"]
            .to_string()
            .contains("prints the same")
    );
    observe(
        &shell,
        &format!("{options} --integrity"),
        "echo 1 > other; echo 1",
        0,
    );
    let early = observe(&shell, options, "echo 1; save 1; echo 2; save 2", 3);
    let left_out = early["coverage"]["left_out"].to_string();
    assert!(left_out.contains("before it saves"), "{early}");
    let batch = observe(&shell, options, "echo 1; save 2; echo 2", 0);
    assert_eq!(batch["complete"], true);
    assert!(batch["notes"].to_string().contains("1 of 2"), "{batch}");
    observe(&shell, options, "echo 1 > new; mv new f", 1);
    observe(&shell, options, "echo 1 > new; sync new; mv new f", 0);
    let output = shell.run_expecting(&format!("afterimage test {options} -- ./program"), 0);
    assert!(String::from_utf8_lossy(&output.stdout).contains("Not tested: durability"));
}

#[test]
fn the_observer_is_the_recovery_that_a_second_crash_interrupts() {
    require!(recorder());
    let shell = Shell::new();
    let options =
        "--setup 'echo 0 > old' --observe './dump | sort' --depth 2 --level 1 --integrity";
    let script = "echo 1 > other; sync other .";
    for (sync, status) in [(":", 1), ("sync", 0)] {
        let upgrade = format!("if [ -e old ]; then cat old > f; {sync} f .; rm old; fi");
        shell.script("dump", &format!("#!/bin/sh\n{upgrade}\ncat f\n"));
        let report = observe(&shell, options, script, status);
        assert_eq!(report["causes"], serde_json::json!([]));
        assert_ne!(report["recoveries"], 0);
    }
    // The observer fails on the initial files, which is no gap in the search.
    let report = observe(&shell, "--observe 'cat f' --depth 2", "save 1; echo 1", 0);
    assert_eq!(report["complete"], true);
}

#[test]
fn a_test_has_the_options_of_the_command_line() {
    require!(recorder());
    let test = |sync: &str| {
        let script = format!("echo 2 > new; sync new; mv new $NAME; {sync}; echo 2");
        let test = Test::new(["sh", "-c", &script]).env("NAME", "f");
        test.setup("echo 1 > $NAME").observe("cat $NAME")
    };
    let report = |test: Test| test.report().expect("it runs").0;
    assert_eq!(report(test(":")).outcome(true), TestOutcome::Failed);
    assert_eq!(
        report(test(":").integrity()).outcome(true),
        TestOutcome::Passed
    );
    assert_ne!(report(test(":").known("+[1]")).set_aside, 0);
    let twice = "sync .; echo 3 > new; sync new; mv new f; sync .";
    assert_eq!(report(test(twice)).outcome(true), TestOutcome::Failed);
    assert_eq!(
        report(test(twice).in_between()).outcome(true),
        TestOutcome::Passed
    );
    // On ext4, the sync of a new file also persists its directory entry.
    let create = || Test::new(["sh", "-c", "touch f; sync f; echo 1"]).observe("ls");
    assert!(report(create()).posix_only.is_empty());
    assert_eq!(report(create().posix_pass()).posix_only.len(), 1);
    let hangs = create().observe("tail -f f");
    let error = hangs
        .check_limit(std::time::Duration::from_millis(10))
        .run();
    assert!(error.unwrap_err().to_string().contains("within 10ms"));
}

#[test]
fn what_a_run_with_a_fault_leaves_is_not_taken_as_right() {
    require!(recorder());
    let shell = Shell::new();
    let options = "--setup 'echo 0 > f' --observe 'cat f' --level 1 --faults full";
    let steps = |write: &str| {
        format!("for v in 1 2; do {write} sync n && mv n f && sync . && echo $v || echo no; done")
    };
    // It goes on after an error, and says so on standard output.
    let careful = observe(&shell, options, &steps("cat f f > n &&"), 0);
    assert_eq!(careful["complete"], true, "{careful}");
    assert_ne!(careful["io_faults"]["tried"], 0);
    let careless = observe(&shell, options, &steps("cat f f > n;"), 1);
    assert_eq!(careless["causes"], serde_json::json!([]));
    assert!(texts(&careless["io_faults"]["findings"], "/says")[0].contains("the output differs"));
}

#[test]
fn lines_that_vary_do_not_keep_faults_from_being_tried() {
    require!(recorder());
    let shell = Shell::new();
    let options = "--setup 'echo 0 > f' --observe 'cat f' --level 1 --faults full";
    let save = "sync n && mv n f && sync . && echo saved $PWD/f as $$ || echo no";
    let careful = observe(&shell, options, &format!("echo 1 > n && {save}"), 0);
    assert_eq!(careful["complete"], true, "{careful}");
    assert_ne!(careful["io_faults"]["tried"], 0);
    observe(&shell, options, &format!("echo 1 > n; {save}"), 1);
}

#[test]
fn a_loss_that_the_restart_keeps_is_no_sign_of_a_flaky_observer() {
    require!(recorder());
    let options = "--setup 'echo a > f' --observe 'cat f' --level 1 --faults full";
    let script = "tr a b < f > n; sync n; mv n f; sync .";
    let report = observe(&Shell::new(), options, script, 1);
    assert_eq!(report["io_faults"]["findings"][0]["kind"], "wrong-result");
}

#[test]
fn the_reader_of_a_cache_finds_a_damaged_entry() {
    require!(recorder());
    let shell = Shell::new();
    let options = "--observe '[ -e f ] || echo 1 > f; cat f' --level 1";
    observe(&shell, options, "echo 1 > n; mv n f", 1);
    let safe = observe(&shell, options, "save 1", 3);
    assert!(safe["coverage"].to_string().contains("only damaged files"));
    let options = format!("{options} --integrity");
    observe(&shell, &options, "echo 1 > n; mv n f", 1);
    observe(&shell, &options, "save 1", 0);
}
