//! A verified fix works when a program does what its text says, and nothing more.

use afterimage_prerequisites::{program, require};

use super::Shell;
use super::reports::{assert_has, failure};
use crate::machine::recorder;

/// On this profile, no sync saves anything but its own file or directory.
const STRICT: &str = "--jobs 1 --level 1 --profile posix-worst --copy .";
const EXCHANGE: &str = "import ctypes, sys
a, b = map(str.encode, sys.argv[1:])
sys.exit(ctypes.CDLL(None).renameat2(-100, a, -100, b, 2))";

fn shell() -> Shell {
    let shell = Shell::new();
    let files = "mkdir -p d/s; echo a > d/a; echo b > d/s/b; echo 1 > f; echo 22 > g; echo 333 > h
        chmod 700 f; ln -s d link; mkfifo fifo";
    shell.run_expecting(files, 0);
    shell.script("exchange.py", EXCHANGE);
    shell
}

/// The report on a script that fails, in one line.
#[track_caller]
fn report(shell: &Shell, options: &str, script: &str) -> String {
    let (text, _) = failure(shell, &format!("{STRICT} {options} -- sh -ec '{script}'"));
    Vec::from_iter(text.split_whitespace()).join(" ")
}

/// `fixed` has alternatives such as `[words|with|without]`: the program does `with` only if a fix
/// for `broken` has these words. It must pass, and fail if any one of these steps is left out.
#[track_caller]
fn follow(options: &str, broken: &str, fixed: &str) {
    let shell = shell();
    let text = report(&shell, options, broken);
    let fixes = String::from_iter(text.split(" = ").filter(|it| it.starts_with("fix: ")));
    assert_has(&text, &["= verified: ", "!other failures remain"]);
    let parts = Vec::from_iter(
        fixed
            .split(['[', ']'])
            .map(|it| Vec::from_iter(it.split('|'))),
    );
    let script = |skipped: Option<usize>| {
        String::from_iter(parts.iter().enumerate().map(|(at, part)| match part[..] {
            [words, with, _] if fixes.contains(words) && skipped != Some(at) => with,
            _ => part[part.len() - 1],
        }))
    };
    let line = format!(
        "afterimage test {STRICT} {options} -- sh -ec '{}'",
        script(None)
    );
    let output = shell.run(&line);
    assert!(output.status.success(), "{text}\n{line}\n{output:?}");
    for step in (1..parts.len()).step_by(2) {
        report(&shell, options, &script(Some(step)));
    }
}

#[test]
fn the_fix_for_a_link_covers_its_whole_target_and_new_parents() {
    require!(recorder());
    let fill = "mkdir -p r/2/s; echo new > r/2/s/b";
    follow(
        "--old-or-new",
        &format!("{fill}; rm link; ln -s r/2 link"),
        &format!(
            "{fill}; sync r/2 [every file|r/2/s/b|] [and directory in it|r/2/s|] \
             [each directory above it|r .|]; [Do not delete link||rm link;] \
             ln -s r/2 t; mv -T t link; sync ."
        ),
    );
}

#[test]
fn each_fix_says_what_becomes_of_the_old_version() {
    require!(recorder());
    require!(program("flock"));
    let replace = "echo 4 > t; sync t; mv t f; sync .";
    let backup = "[hard-link it to a temporary name|ln f u; mv u old|mv f old]";
    follow("", "mv f old; echo 4 > f", &format!("{backup}; {replace}"));
    follow(
        "--old-or-new",
        "flock f mv f old; echo 4 > f",
        &format!("flock f.lock true; {backup}; {replace}"),
    );
    follow(
        "",
        "rm f; echo 4 > f",
        &format!("[Do not delete f||rm f;] {replace}"),
    );
    follow(
        "--old-or-new",
        "mv link old; ln -s g link",
        "[(cp -a)|cp -a link u; mv -T u old|mv link old]; sync g .; ln -s g t; mv -T t link; sync .",
    );
    follow(
        "",
        "rm fifo; mkfifo fifo",
        "[Do not delete fifo||rm fifo;] mkfifo t; mv t fifo; sync .",
    );
    follow(
        "",
        "{ mv t f; echo 4; } > t",
        "echo 4 > t; [fsync it|sync t;|] mv t f; sync .",
    );
    follow(
        "--observe 'test -x f && cat f'",
        "echo 4 > f; echo saved",
        ": > t; [old permissions|chmod 700 t;|] echo 4 > t; sync t; mv t f; \
         [fsync the directory|sync .;|] chmod 700 f; echo saved",
    );
}

#[test]
fn the_fix_for_a_directory_covers_what_it_takes_over_or_links_to() {
    require!(recorder());
    require!(program("python3"));
    let exchange = "python3 exchange.py t d; sync .; rm -r t";
    follow(
        "",
        "mv d x; mkdir d; mv x/s d; echo 4 > d/a; rm -r x",
        &format!(
            "mkdir t; [(cp -al)|cp -al|mv] d/s t; echo 4 > t/a; \
             sync [fsync it and|t|] t/a t/s/b [and directory in it|t/s|]; {exchange}"
        ),
    );
    follow(
        "--observe 'cat d/a' --no-later-saves",
        "mkdir n; echo 4 > n/a; rm -r d; ln -s n d",
        &format!("mkdir n; echo 4 > n/a; [link's target|sync n n/a .;|] ln -s n t; {exchange}"),
    );
}

#[test]
fn a_fix_names_each_file_and_each_repeat() {
    require!(recorder());
    let save = "save() { echo $1 > $2.t; sync $2.t; mv $2.t $2; sync $(dirname $2); }";
    follow(
        "",
        "echo 4 > g; echo 5 > d/s/b; echo 4 > f; echo 6 > f; rm f; echo 7 > f",
        &format!(
            "{save}; save 4 g; [likewise for d/s/b, f|save 5|echo 5 >] d/s/b; save 4 f; \
             [each time|save 6|echo 6 >] f; [Do not delete f||rm f;] save 7 f"
        ),
    );
    follow(
        "--observe 'cat p/q/r/n 2> /dev/null || true'",
        "mkdir -p p/q/r; echo 4 > p/q/r/t; sync p/q/r/t; mv p/q/r/t p/q/r/n; sync p/q/r .; echo ok",
        "mkdir -p p/q/r; echo 4 > p/q/r/t; sync p/q/r/t; mv p/q/r/t p/q/r/n; \
         sync p/q/r . [\"p\"|p|] [p/q|p/q|]; echo ok",
    );
}

#[test]
fn a_sync_beside_a_rewrite_has_the_deadline_that_was_verified() {
    require!(recorder());
    let check = r#"--no-later-saves --check 'cd "$1"; grep -q "[14]" f && { test -e n || test -e g; }; exit $?; :'"#;
    follow(
        check,
        "ln g n; : > f; rm g; echo 4 >> f",
        "ln g n; : > t; [before the delete|sync .; rm g|rm g; sync .]; \
         echo 4 >> t; sync t; mv t f; sync .",
    );
}

#[test]
fn a_rotation_is_called_data_loss_only_if_it_loses_data() {
    require!(recorder());
    let shell = shell();
    let shift = "sync .; mv g h; sync .; mv f g; sync .";
    for safe in [
        format!("mv h i; {shift}; : > f"),
        format!("rm h; {shift}; : > f"),
    ] {
        // A reader may still need each path, so only the user can accept the gap.
        let parts = ["crash bug: ", "--allow-backups accepts", "!data loss"];
        assert_has(&report(&shell, "", &safe), &parts);
        shell.test(
            &format!("{STRICT} --allow-backups"),
            &format!("sh -ec '{safe}'"),
            0,
        );
    }
    for lossy in [
        "mv g i; cp f g; : > f",
        // A copy is no move, and the successor of h is not that of f.
        "rm h; cp g h",
        "rm h f; mv g h; echo 4 > f",
        "mv f i; echo 4 > f; rm i",
        "mv h i; mv g h; echo 4 > f; : > g",
    ] {
        for options in ["", "--allow-backups"] {
            assert_has(&report(&shell, options, lossy), &["data loss: "]);
        }
    }
}

/// ZODB packs its file in this way.
#[test]
fn the_missing_sync_of_a_new_version_is_in_the_fix_of_its_rewrite_or_a_finding() {
    require!(recorder());
    let shell = shell();
    let pack = "echo 2 > f.pack; mv f f.old; mv f.pack f";
    let report = |read: &str| {
        let check = format!("#!/bin/sh\ncd \"$1\"; case $({read}) in 1|2) ;; *) exit 1; esac");
        shell.script("valid", &check);
        let options = "--jobs 1 --level 1 --profile ext4 --copy f --check ./valid";
        let (text, _) = failure(&shell, &format!("{options} -- sh -ec '{pack}'"));
        Vec::from_iter(text.split_whitespace()).join(" ")
    };
    let fix = "fix: write a temporary file beside f, fsync it, rename it";
    assert_has(&report("cat f"), &["1 finding on", fix, "= verified: "]);
    // For a reader that falls back to the old version, only the sync is missing.
    let fix = "fix: fsync f.pack after the write";
    assert_has(&report("cat f || cat f.old"), &["1 finding on", fix]);
}

#[test]
fn an_update_in_two_steps_does_not_hide_that_its_last_step_is_unsynced() {
    require!(recorder());
    let (shell, steps) = (shell(), "rm f; sync .; rm g");
    let text = report(&shell, "--observe ls", &format!("{steps}; echo ok"));
    assert_has(
        &text,
        &["2 findings on", "after the delete (3), before printing"],
    );
    let text = report(&shell, "--observe ls", &format!("{steps}; sync .; echo ok"));
    assert_has(&text, &["1 finding on", "!= fix"]);
    // This check does not ask for the update to be durable.
    let text = report(
        &shell,
        "--check 'cd \"$1\"; test -e f || test ! -e g; exit $?; :'",
        &format!("{steps}; echo ok"),
    );
    assert_has(&text, &["1 finding on", "!= fix"]);
}

#[test]
fn one_report_has_all_that_sqlite_needs() {
    require!(recorder());
    require!(program("sqlite3"));
    let (shell, insert) = (Shell::new(), "insert into t values(1);");
    shell.run_expecting("mkdir x y; sqlite3 x/db 'create table t(k)'; cp x/db y", 0);
    let observe = "--observe 'sqlite3 x/db .dump \".open y/db\" .dump'";
    let twice = format!("sqlite3 x/db \"{insert} {insert}\"; echo ok");
    let parts = [
        "= missing: one transaction",
        "= fix: run PRAGMA synchronous=EXTRA",
    ];
    assert_has(&report(&shell, observe, &twice), &parts);
    let each = format!("for d in x y; do sqlite3 $d/db \"{insert}\"; echo ok; done");
    let text = report(&shell, observe, &each);
    let fixes = String::from_iter(text.split(" = ").filter(|it| it.starts_with("fix: ")));
    assert_has(&fixes, &["x/db", "y/db", "!fsync"]);
}
