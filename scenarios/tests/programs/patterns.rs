//! The update patterns: each is one finding, and a real program that follows its fix passes.

use afterimage_prerequisites::{program, require};

use super::reports::{assert_has, failure};
use super::{Shell, recorders};
use crate::machine::recorder;

const ONE: &str = "\n1 finding on";
const VERIFIED: &str = "= verified: ";
const QUICK: &str = "--jobs 1 --profile ext4 --level 1";
/// Fills the new directory `$n`.
const FILL: &str = "mkdir $n $n/s; echo new > $n/a; echo newer > $n/s/b";

fn shell() -> Shell {
    let shell = Shell::new();
    let files = "mkdir -p d/s old empty; echo a > d/a; echo b > d/s/b; echo o > old/a; echo 1 > f
        echo 22 > g; ln -s d link; ln -s d twin; mkfifo fifo";
    shell.run_expecting(files, 0);
    shell
}

#[track_caller]
fn report(options: &str, script: &str) -> String {
    failure(&shell(), &format!("{QUICK} {options} -- sh -ec '{script}'")).0
}

#[test]
fn old_or_new_holds_for_every_kind_of_entry() {
    require!(recorder());
    for (script, path, fix) in [
        ("rm link; ln -s old link", "link", "create the link under"),
        ("mv link l; ln -s old link", "link", "create the link under"),
        ("rm f; ln -s g f", "f", "create the link under"),
        ("rm link; echo 1 > link", "link", "write a temporary file"),
        ("rm f; ln g f", "f", "write a temporary file"),
        ("rm fifo; mkfifo fifo", "fifo", "create it under"),
        (
            "rmdir empty; mkdir empty",
            "empty",
            "exchange it with empty",
        ),
        ("rm link; mkdir link", "link", "exchange it with link"),
    ] {
        let title = format!("a crash can leave {path} missing");
        assert_has(&report("--copy .", script), &[ONE, &title, fix, VERIFIED]);
    }
    // Another entry that looks the same is no backup.
    for script in ["rm link; ln -s old link", "rmdir empty; mkdir empty"] {
        report("--copy . --allow-backups", script);
    }
    assert_has(
        &report("--copy .", "rm link; ln -s d l"),
        &["link is missing"],
    );
    let named = report("--copy link --copy d", "rm link; ln -s d/s link");
    assert_has(&named, &["link is missing"]);
    let deleted = shell().test("--copy .", "sh -c 'rm link; mv twin moved'", 3);
    assert!(deleted["coverage"].to_string().contains("twin: deleted"));
    shell().test("--copy .", "sh -c 'ln -sf g f; ln -sf d/a f'", 0);
}

#[test]
fn a_link_is_switched_safely_once_what_it_leads_to_is_synced() {
    require!(recorder());
    let script = format!("n=new; {FILL}; sync; ln -s new t; mv -T t link; mv twin moved");
    let options = format!("{QUICK} --copy . --old-or-new --require-complete");
    shell().test(&options, &format!("sh -ec '{script}'"), 0);
    let text = report("--copy .", &script.replace("sync;", ""));
    assert_has(&text, &["link has changed, but new/", "= fix: fsync new/"]);
}

#[test]
fn a_swap_of_a_directory_is_one_finding_with_a_verified_fix() {
    require!(recorder());
    let observe = "--observe 'cat d/a d/s/b'";
    for (options, script) in [
        ("", "n=d; mv d aside; FILL; sync; rm -r aside"),
        ("", "n=new; FILL; mv d aside; mv new d; rm -r aside"),
        ("", "n=d; rm -r d; FILL"),
        ("", "mv d x; mkdir d; mv x/s d; echo 1 > d/a; rm -r x"),
        ("", "n=new; FILL; rm -r d; mv new d"),
        ("", "n=new; FILL; rm -r old; mv d old; mv new d"),
        ("", "n=new; FILL; rm -rv d; cp -rv new d"),
        ("--faults full", "n=d; mv d aside; FILL; sync; rm -r aside"),
        (
            observe,
            "n=d; for i in 1 2; do rm -r d; FILL; echo $i >> d/a; sync; echo $i; done",
        ),
    ] {
        let text = report(
            &format!("--copy . {options}"),
            &script.replace("FILL", FILL),
        );
        assert_has(&text, &[ONE, "= fix: build the new one", VERIFIED]);
        assert!(text.lines().count() <= 24, "{text}");
    }
}

#[test]
fn a_program_that_exchanges_the_directories_passes() {
    require!(recorder());
    require!(program("python3"));
    let shell = shell();
    let call = "ctypes.CDLL(None).renameat2(-100, b'new', -100, b'd', 2)";
    shell.script("swap.py", &format!("import ctypes\nexit({call})\n"));
    let syncs = "sync new/a new/s/b new/s new";
    let script = format!("n=new; {FILL}; {syncs}; python3 swap.py; sync .; rm -r new");
    let options = "--copy . --profile posix-worst --require-complete";
    shell.test(options, &format!("sh -ec '{script}'"), 0);
}

#[test]
fn each_pattern_of_one_run_has_its_own_fix() {
    require!(recorder());
    let script =
        format!("n=d; mv d aside; rm link; {FILL}; ln -s old link; rm -r aside; seq 2 > f");
    let text = report("--copy .", &script);
    assert_has(&text, &[ONE, "can leave f empty", VERIFIED]);
    assert_eq!(text.matches("= fix: ").count(), 3, "{text}");
}

#[test]
fn the_report_leads_with_the_state_in_which_the_data_is_lost() {
    require!(recorder());
    for (script, lost) in [
        ("mv f f~; echo 3 > f; rm f~", "f"),
        ("cp f f~; echo 3 > f; rm f~", "f"),
        ("mv f f~; echo 3 > f; sync; echo 4 > g", "g"),
        ("n=d; mv d aside; FILL; rm -r aside", "d/"),
        ("n=new; FILL; rm -r d; mv new d", "d/"),
    ] {
        let text = report("--copy .", &script.replace("FILL", FILL));
        let result = format!("= result: the old {lost}");
        assert_has(
            &text,
            &[ONE, &result, "!another name", "!0 bytes  <-", VERIFIED],
        );
    }
}

#[test]
fn what_is_said_of_a_file_is_true_of_the_state_shown() {
    require!(recorder());
    let saves = "for n in 100 300; do printf %${n}s > t; mv t f; done";
    assert_has(&report("--copy f", saves), &["has wrong bytes", "!of 300"]);
    let saves = "printf %100s > f; printf %300s > f";
    assert_has(&report("--copy f", saves), &["has 0 bytes", "!of 300"]);
    assert_has(&report("--copy f", "echo 1 > f"), &["has 0 of 2 bytes"]);
    for grows in [
        "{ echo 1; echo 2; echo 3; } 1<> f",
        "echo 2 >> f; sync f; cp f z; sync z; rm f",
    ] {
        assert_has(
            &report("--copy f", grows),
            &["f has its old bytes and", "!is lost"],
        );
    }
}

#[test]
fn a_failing_observer_is_quoted_from_either_stream() {
    require!(recorder());
    for (observer, quote) in [
        ("grep . f || { echo no data; false; }", "output: no data"),
        (
            "echo hi >&2; cat g; grep . f || { echo no data; false; }",
            "output: no data",
        ),
        ("{ grep . f || echo no data >&2; } | sort", "error: no data"),
    ] {
        let options = format!("--copy f --copy g --observe '{observer}'");
        assert_has(&report(&options, "echo 2 > f"), &[quote]);
    }
    shell().refuses(
        "test --observe 'echo bad; false' -- touch a",
        2,
        "output: bad",
    );
}

#[test]
fn no_gap_is_folded_away() {
    require!(recorder());
    let text = report("--copy . --faults full", "echo 2 >> g; date +%N > f");
    assert_has(
        &text,
        &["g: only appended", "Not tested (blind): all I/O faults"],
    );
    let text = report("--copy . --faults fsync", "echo 2 > f");
    assert_has(&text, &["no call was there to fail"]);
}

#[test]
fn a_lock_is_moved_before_its_file_is_replaced() {
    require!(recorder());
    require!(program("flock"));
    require!(program("python3"));
    let lockf = "import fcntl; f = open(\"f\", \"w\"); fcntl.lockf(f, 2); f.write(\"2\")";
    for recorder in recorders() {
        let options = format!("{QUICK} --copy f --recorder {recorder}");
        for command in [
            "--faults full -- flock f sh -c 'seq 3000 > f'".to_owned(),
            format!("-- python3 -c '{lockf}'"),
        ] {
            let (text, json) = failure(&shell(), &format!("{options} {command}"));
            assert_has(&text, &[ONE, "= fix: first move the lock", "!fix: write"]);
            assert_has(&json.to_string(), &["!\"write a temp", "!program locks"]);
        }
        let swap = "--copy d -- flock d sh -c 'rm -r d; mkdir d; echo 1 > d/a'";
        let (text, _) = failure(&shell(), &format!("{options} {swap}"));
        assert_has(&text, &["= fix: first move the lock", "Then build the new"]);
        // The wait for a lock ends with a signal, which the recorder must let through.
        let other = "flock l sh -c 'flock -w 0.01 l true || echo 2 > f'";
        let (text, _) = failure(&shell(), &format!("{options} -- {other}"));
        assert_has(&text, &["= fix: write a temporary", "!lock,"]);
    }
}

#[test]
fn the_user_of_sqlite_is_told_of_its_settings_and_of_transactions() {
    require!(recorder());
    require!(program("sqlite3"));
    let (shell, insert) = (Shell::new(), "insert into t values(zeroblob(5000));");
    for mode in ["delete", "truncate", "persist", "wal", "memory"] {
        let mode = format!("pragma journal_mode={mode};");
        let arguments = |sql: &str| {
            let setup = format!("--setup 'sqlite3 db \"{mode} create table t(k)\"'");
            let observe = "--observe 'sqlite3 db \"pragma integrity_check\" .dump'";
            let script = format!("sqlite3 db \"{mode} {sql}\" > /dev/null; echo saved");
            format!("{QUICK} {setup} {observe} -- sh -c '{script}'")
        };
        let text = |sql: &str| failure(&shell, &arguments(sql)).0;
        let safe = "pragma synchronous=extra;";
        if mode.contains("memory") {
            let parts = [
                ONE,
                "= missing: PRAGMA journal_mode",
                "!rename",
                "!verified",
            ];
            assert_has(&text(&format!("{safe} {insert}")), &parts);
            continue;
        }
        let parts = [
            ONE,
            "= fix: run PRAGMA synchronous=EXTRA",
            VERIFIED,
            "!fix: fsync",
        ];
        assert_has(&text(&format!("pragma synchronous=off; {insert}")), &parts);
        let both = "insert into t values(1); insert into t values(2);";
        let parts = [
            ONE,
            "the database db",
            "= missing: one transaction",
            "!verified",
        ];
        assert_has(&text(&format!("{safe} {both}")), &parts);
        let fixed = arguments(&format!("{safe} begin; {both} commit;"));
        shell.run_expecting(&format!("afterimage test {fixed}"), 0);
    }
    // No setting covers what the program does with the file itself.
    let script = "cp db t; sqlite3 t \"pragma synchronous=extra; delete from t\"; mv t db; echo 1";
    shell.run_expecting("sqlite3 db 'create table t(k); insert into t values(1)'", 0);
    let options = format!("{QUICK} --copy db --observe 'sqlite3 db .dump'");
    let (text, _) = failure(&shell, &format!("{options} -- sh -c '{script}'"));
    assert_has(&text, &["= fix: fsync the directory", "!PRAGMA"]);
}
